//! The plain HTTP endpoints, independent of the transport: maps a method, a path and a query to a response.
//!
//! Apart from `/reachability`, which etcd does not have, paths, bodies and status codes match etcd's,
//! including the quoted `"true"` in `/health`, because probes, load
//! balancers and dashboards parse them. One method differs from etcd: the health endpoints accept `HEAD` as well as
//! `GET`, because load balancers use it.

use evenkeel_proto::etcdserverpb::{AlarmMember, AlarmType};
use serde_json::json;

use crate::member::space::FreeSpace;
use crate::metrics::facts::Facts;
use tonic::codegen::http::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use tonic::codegen::http::{Method, Request, Response, StatusCode};

use crate::release::EVENKEEL;
use crate::service::inspect::Inspect;

/// The port on which a request arrived. Each port exposes only the endpoints that etcd exposes there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    /// All endpoints except `/members` and `/downgrade/enabled`.
    Client,
    /// Health and metrics.
    Metrics,
    /// `/version`, `/members` and `/downgrade/enabled`.
    Peer,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The `Content-Type` of the body.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const DISK_FULL: &str = "this member's disk is full; make room on the file system of its data directory";
const DAMAGED: &str = "this member has found corruption in its data, so reads and backups may fail; see its log";
/// Prometheus' text format.
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

impl Reply {
    fn text(status: u16, body: impl Into<String>) -> Reply {
        Reply { status, content_type: TEXT, body: body.into() }
    }

    fn json(body: &serde_json::Value) -> Reply {
        Reply { status: 200, content_type: JSON, body: body.to_string() }
    }
}

/// Handles a plain HTTP request, that is, one that is not gRPC.
pub async fn plain(request: Request<()>, inspect: Option<&dyn Inspect>, surface: Surface) -> Response<String> {
    let method = request.method();
    let uri = request.uri();
    let reply = respond(inspect, surface, method.as_str(), uri.path(), uri.query()).await;
    let length = reply.body.len();
    let mut response = Response::new(if method == Method::HEAD { String::new() } else { reply.body });
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    *response.status_mut() = StatusCode::from_u16(reply.status).expect("a known status");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(reply.content_type));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    }
    response
}

/// Handles one request. `inspect` is `None` while the member is starting.
pub async fn respond(
    inspect: Option<&dyn Inspect>,
    surface: Surface,
    method: &str,
    path: &str,
    query: Option<&str>,
) -> Reply {
    if method == "OPTIONS" && surface == Surface::Client {
        // A CORS preflight request, which is accepted for any path.
        return Reply::text(200, "");
    }
    let known = matches!(
        (surface, path),
        (Surface::Client | Surface::Peer, "/version")
            | (Surface::Client | Surface::Metrics, "/metrics")
            | (Surface::Client, "/debug/vars" | "/reachability")
            | (Surface::Peer, "/members" | "/downgrade/enabled")
    );
    let of_health = surface != Surface::Peer && (path == "/health" || Checks::find(path).is_some());
    if !known && !of_health {
        return Reply::text(404, "404 page not found\n");
    }
    if !(method == "GET" || path == "/metrics" || of_health && method == "HEAD") {
        return Reply::text(405, "Method Not Allowed\n");
    }
    let query = Query::parse(query.unwrap_or_default());
    let Some(inspect) = inspect else {
        return Reply::text(503, "the member is starting\n");
    };
    match path {
        "/version" => versions(&inspect.facts()),
        "/metrics" => {
            let etcd_peers = inspect.etcd_peers().map_or(0, |peers| peers.current().len());
            inspect.metrics().etcd_peers.set(etcd_peers as i64);
            let body = inspect.metrics().render(&inspect.facts());
            Reply { status: 200, content_type: METRICS, body }
        }
        "/health" => health(inspect, &query).await,
        "/debug/vars" => debug_vars(&inspect.facts()),
        "/reachability" => Reply::json(&json!(inspect.reachability())),
        "/members" => members(&inspect.facts()),
        "/downgrade/enabled" => Reply::text(200, inspect.facts().downgrade_enabled.to_string()),
        _ => Checks::find(path).expect("the path was checked").run(inspect, &query).await,
    }
}

fn versions(facts: &Facts) -> Reply {
    let cluster = facts.cluster_version.as_deref();
    Reply::json(&json!({
        "etcdserver": facts.release.server(),
        "etcdcluster": cluster.unwrap_or("not_decided"),
        "storage": facts.storage_version.unwrap_or("unknown"),
        "evenkeel": EVENKEEL,
    }))
}

fn debug_vars(facts: &Facts) -> Reply {
    Reply::json(&json!({
        "cmdline": ["evenkeel"],
        "raft.status": {
            "id": format!("{:x}", facts.member_id),
            "lead": format!("{:x}", facts.leader),
            "term": facts.raft_term,
            "commit": facts.committed,
            "applied": facts.applied,
        },
    }))
}

fn members(facts: &Facts) -> Reply {
    let member = |member: &evenkeel_proto::etcdserverpb::Member| {
        json!({
            "id": member.id,
            "name": member.name,
            "peerURLs": member.peer_urls,
            "clientURLs": member.client_urls,
            "isLearner": member.is_learner,
        })
    };
    Reply::json(&facts.members.iter().map(member).collect())
}

/// `/health`: checks alarms, this member's data and disk, the leader, and a read, in that order. `exclude=NOSPACE`, as
/// used by probes that restart members, ignores both the NOSPACE alarm and a full disk. Liveness probes also pass
/// `serializable=true`, which ignores corruption of this member's own data, because a restart does not repair it.
async fn health(inspect: &dyn Inspect, query: &Query<'_>) -> Reply {
    let serializable = query.get("serializable") == Some("true");
    let facts = inspect.facts();
    let is_own_damage = |active: &&AlarmMember| {
        facts.damaged && active.member_id == facts.member_id && active.alarm() == AlarmType::Corrupt
    };
    let alarms = facts.alarms.iter().filter(|active| !(serializable && is_own_damage(active)));
    let alarm = alarms.map(|active| alarm_name(active.alarm)).find(|name| !query.excludes(name));
    let reason = if let Some(alarm) = alarm {
        format!("ALARM {alarm}")
    } else if facts.damaged && !serializable && !query.excludes(alarm_name(AlarmType::Corrupt as i32)) {
        format!("CORRUPT DATA: {DAMAGED}")
    } else if facts.room != FreeSpace::Enough && !query.excludes(alarm_name(AlarmType::Nospace as i32)) {
        format!("DISK FULL: {DISK_FULL}")
    } else if !serializable && facts.leader == 0 {
        "RAFT NO LEADER".to_owned()
    } else {
        let abandoned = Abandoned(&inspect.metrics().health_failures);
        let read = inspect.read(serializable).await;
        std::mem::forget(abandoned);
        read.err().map_or_else(String::new, |error| format!("RANGE ERROR:{error}"))
    };
    let healthy = reason.is_empty();
    // An incomplete migration does not make a member unhealthy, but the operator should learn of it.
    let reason = match inspect.etcd_peers().and_then(|peers| peers.notice()) {
        Some(notice) => format!("{reason}{}ETCD MEMBERS: {notice}", if healthy { "" } else { "; " }),
        None => reason,
    };
    let body = format!(r#"{{"health":"{healthy}","reason":{}}}"#, json!(reason));
    if healthy {
        inspect.metrics().health_success.inc();
        Reply::text(200, body)
    } else {
        inspect.metrics().health_failures.inc();
        tracing::warn!(output = body, "/health error");
        Reply::text(503, body + "\n")
    }
}

/// Counts a check as failed if it is dropped, because its caller has given up waiting.
struct Abandoned<'a>(&'a prometheus::IntCounter);

impl Drop for Abandoned<'_> {
    fn drop(&mut self) {
        self.0.inc();
    }
}

fn alarm_name(kind: i32) -> &'static str {
    match AlarmType::try_from(kind) {
        Ok(AlarmType::Nospace) => "NOSPACE",
        Ok(AlarmType::Corrupt) => "CORRUPT",
        _ => "UNKNOWN",
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    /// Listed only while the disk is full, because etcd has no such check.
    DiskSpace,
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner, Check::DiskSpace];

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::DiskSpace => "disk_space",
        }
    }

    async fn run(self, inspect: &dyn Inspect) -> Result<(), String> {
        match self {
            Check::DataCorruption if inspect.facts().alarms.iter().any(|one| one.alarm() == AlarmType::Corrupt) => {
                Err("alarm activated: CORRUPT".into())
            }
            Check::DataCorruption if inspect.facts().damaged => Err(DAMAGED.into()),
            Check::NonLearner if inspect.facts().is_learner => Err("not supported for learner".into()),
            // The member serves all requests until its WAL runs out of space, so it stays ready until then. If the
            // disks of all members are full, some member must still be reachable.
            Check::DiskSpace if inspect.facts().room == FreeSpace::None => Err(DISK_FULL.into()),
            Check::DataCorruption | Check::NonLearner | Check::DiskSpace => Ok(()),
            Check::SerializableRead => inspect.read(true).await,
            Check::LinearizableRead => inspect.read(false).await,
        }
    }
}

/// `/livez` and `/readyz`: either all checks of one kind, or a single check addressed by its own path.
struct Checks {
    kind: &'static str,
    checks: &'static [Check],
    only: Option<Check>,
}

impl Checks {
    fn find(path: &str) -> Option<Checks> {
        let (kind, checks, rest) = if let Some(rest) = path.strip_prefix("/livez") {
            ("/livez", LIVEZ, rest)
        } else {
            ("/readyz", READYZ, path.strip_prefix("/readyz")?)
        };
        if rest.is_empty() {
            return Some(Checks { kind, checks, only: None });
        }
        let name = rest.strip_prefix('/')?;
        let only = checks.iter().copied().find(|check| check.name() == name)?;
        Some(Checks { kind, checks, only: Some(only) })
    }

    async fn run(&self, inspect: &dyn Inspect, query: &Query<'_>) -> Reply {
        let mut report = String::new();
        let mut healthy = true;
        for check in self.checks.iter().copied() {
            let full = check == Check::DiskSpace && inspect.facts().room != FreeSpace::Enough;
            let wanted = match self.only {
                Some(only) => only == check,
                None => !query.excludes(check.name()) && (full || check != Check::DiskSpace),
            };
            if !wanted {
                continue;
            }
            let outcome = check.run(inspect).await;
            self.count(inspect, check, outcome.is_ok());
            match outcome {
                Ok(()) if full => report += &format!("[+]{} ok, but {DISK_FULL}\n", check.name()),
                Ok(()) => report += &format!("[+]{} ok\n", check.name()),
                Err(error) => {
                    report += &format!("[-]{} failed: {error}\n", check.name());
                    healthy = false;
                }
            }
        }
        if !healthy {
            tracing::error!(path = self.kind, reason = report, "Health check error");
            return Reply::text(503, report + "\n");
        }
        let verbose = query.get("verbose").is_some();
        Reply::text(200, if verbose { report + "ok\n" } else { "ok\n".into() })
    }

    fn count(&self, inspect: &dyn Inspect, check: Check, healthy: bool) {
        let kind = self.kind.trim_start_matches('/');
        let metrics = inspect.metrics();
        metrics.healthcheck.with_label_values(&[kind, check.name()]).set(i64::from(healthy));
        let status = if healthy { "success" } else { "error" };
        metrics.healthchecks.with_label_values(&[kind, check.name(), status]).inc();
    }
}

/// The query string of a URL. The names and values used here need no percent-decoding.
struct Query<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Query<'a> {
    fn parse(text: &'a str) -> Query<'a> {
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        Query(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect())
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }

    fn excludes(&self, name: &str) -> bool {
        self.0.contains(&("exclude", name))
    }
}

#[cfg(test)]
mod tests;
