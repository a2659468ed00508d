//! `evenkeel top`, which shows what is wrong with a running cluster, what fills its store and who causes its load.
//!
//! Each member counts only its own clients, so every report combines samples from all members.

mod calls;
mod layout;
mod members;
mod report;
mod verdict;

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::time::Duration;

use crate::cli::connection::{Connection, Login};
use crate::cli::table::printable;
use crate::flags::go;
use evenkeel_client::Client;
use evenkeel_client::raw::Call;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::top::{SampleRequest, SampleResponse};
use evenkeel_server::service::top::{DEPTH_MAX, INTERVAL_MAX, SAMPLE_PATH};
use evenkeel_server::transport::tls::Tls;
use evenkeel_server::transport::{dial, http_client};
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::Code;

use super::reachability;
use super::status::Format;
use layout::Screen;
use report::{Order, Report, Responses};

const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// A member that serves responds to `/version` within this time.
const SILENCE: Duration = Duration::from_secs(2);
/// Moves the cursor to the top left corner, and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(clap::Args)]
pub struct Top {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    login: Login,
    /// Show only the keys that start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: std::ffi::OsString,
    /// Group keys by this many path segments after --prefix [default: 2, or 1 with --prefix]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(DEPTH_MAX)))]
    depth: Option<u32>,
    /// The time that each report covers, such as 500ms or 10s. A plain number means seconds.
    #[arg(long, default_value = "2s", value_parser = interval)]
    interval: Duration,
    /// The timeout for connecting, and the time that a member gets in addition to the interval.
    #[arg(long, default_value = "5s", value_parser = interval)]
    command_timeout: Duration,
    /// The order of the rows [default: size for prefixes, and operations for clients and keys]
    #[arg(long, value_enum)]
    sort: Option<Order>,
    /// The number of prefixes to show. Half as many clients and keys are shown [default: 10, or all in JSON]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rows: Option<u16>,
    /// Exit after this many reports [default: no limit for tables in a terminal, and otherwise 1]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit after one report.
    #[arg(long, conflicts_with = "count")]
    once: bool,
    /// Exit after one report, with 0 if the cluster is healthy, 3 if it is degraded, 4 if it is failing, and 1 if that is unknown.
    #[arg(long, conflicts_with = "count")]
    check: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = go::duration(text).or_else(|| go::duration(&format!("{text}s")));
    let interval = interval.filter(|interval| (INTERVAL_MIN..=INTERVAL_MAX).contains(interval));
    interval.ok_or_else(|| format!("expected a duration from {INTERVAL_MIN:?} to {INTERVAL_MAX:?}"))
}

impl Top {
    pub async fn run(&self, format: Format) -> Result<ExitCode, String> {
        let error = match self.observe(format).await {
            Ok(code) => return Ok(code),
            Err(error) => error,
        };
        let (endpoints, tls) = reachability::http_endpoints(&self.connection)?;
        let silent =
            join_all(endpoints.iter().map(async |url| is_silent(url, &tls).await.then_some(url.as_str()))).await;
        match Vec::from_iter(silent.into_iter().flatten()).join(", ") {
            silent if silent.is_empty() => Err(error),
            silent => Err(format!(
                "{error}\nA member at {silent} accepts connections, but does not respond. After a restart, it does that \
                 until it has a leader.\nNext: Start the other members, or name them in --endpoints. Otherwise read its log."
            )),
        }
    }

    async fn observe(&self, format: Format) -> Result<ExitCode, String> {
        let is_table = matches!(format, Format::Simple | Format::Table);
        let is_live = is_table && std::io::stdout().is_terminal() && !self.once && !self.check;
        let client = self.login.connect(&self.connection, self.command_timeout).await?;
        let request = SampleRequest {
            prefix: self.prefix.as_bytes().to_vec().into(),
            depth: self.depth.unwrap_or(if self.prefix.is_empty() { 2 } else { 1 }),
            interval_ms: self.interval.as_millis() as u32,
        };
        if is_live {
            super::print_stderr(&format!("Observing the cluster for {:?}. Press Ctrl-C to exit.", self.interval));
        }
        let mut members = Members { client, list: Vec::new(), given: self.connection.endpoints(), open: Vec::new() };
        for number in 0..self.count.unwrap_or(if is_live { u64::MAX } else { 1 }) {
            let responses = members.sample(&request, self.interval + self.command_timeout).await;
            let Responses { samples, failures, .. } = &responses;
            if samples.is_empty() && (number == 0 || !is_live) {
                return Err(format!("cannot query any member: {}", failures.join("; ")));
            }
            if samples.is_empty() {
                tokio::time::sleep(self.interval).await;
            }
            if 1 < BTreeSet::from_iter(samples.iter().map(|it| it.header.unwrap_or_default().cluster_id)).len() {
                return Err("the endpoints belong to different clusters; check --endpoints".into());
            }
            let report = Report::new(responses, self.interval, self.sort);
            let rows = self.rows.map(usize::from);
            let screen = if is_live { Screen::of_stdout() } else { Screen::UNLIMITED };
            let text = match format {
                Format::Json => report.json(rows).to_string(),
                Format::Fields => super::directory::fields(&report.json(rows)),
                Format::Simple | Format::Table => report.text(rows.unwrap_or(10), screen),
            };
            let text = format!("{}{text}\n", if is_live { CLEAR_SCREEN } else { "" });
            match std::io::stdout().write_all(text.as_bytes()) {
                _ if self.check => return Ok(report.verdict.health().exit_code().into()),
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => break,
                written => written.map_err(|error| format!("cannot print: {error}"))?,
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Whether the port is open, but nothing serves it.
async fn is_silent(url: &str, tls: &Tls) -> bool {
    let without_tls = url.replacen("https://", "http://", 1);
    let is_open = timeout(SILENCE, dial::connect(&without_tls, None)).await.is_ok_and(|stream| stream.is_ok());
    is_open && timeout(SILENCE, http_client::get(url, "/version", Some(tls))).await.is_err()
}

/// The members of the cluster, and the connections to them.
struct Members {
    client: Client,
    /// The last member list that a member has returned.
    list: Vec<pb::Member>,
    /// The endpoints of the command line. They may work where the advertised URLs do not.
    given: Vec<String>,
    open: Vec<(String, Client)>,
}

impl Members {
    /// Returns the member list. This needs no leader.
    async fn discover(&self) -> Result<Vec<pb::Member>, evenkeel_client::Error> {
        let channel = self.client.channel();
        let read = |path| Call::read(path).with_attempts(self.given.len() as u32 + 1);
        let call = read("/etcdserverpb.Cluster/MemberList");
        let request = pb::MemberListRequest::default();
        let error = match channel.unary::<pb::MemberListResponse>(&call, &request).await {
            Ok(listed) => return Ok(listed.members),
            Err(error) if error.code() == Code::DeadlineExceeded => return Err(error),
            Err(error) => error,
        };
        // A learner refuses that call, and so may a limit on this client. Both allow a sample.
        let request = SampleRequest { depth: 1, interval_ms: INTERVAL_MIN.as_millis() as u32, ..Default::default() };
        let sample = channel.unary::<SampleResponse>(&read(SAMPLE_PATH), &request).await;
        sample.ok().and_then(|sample| sample.status).map(|status| status.members).ok_or(error)
    }

    /// Returns one sample for each member that has responded, and the problems with the others.
    async fn sample(&mut self, request: &SampleRequest, timeout: Duration) -> Responses {
        // If this fails, the previous list stays in use.
        let listed = self.discover().await;
        let unlisted = listed.as_ref().err().map(problem);
        self.list = listed.unwrap_or(std::mem::take(&mut self.list));

        let without_scheme = |url: &str| url.rsplit("://").next().unwrap_or_default().to_owned();
        let given = BTreeSet::from_iter(self.given.iter().map(|url| without_scheme(url)));
        let others =
            self.list.iter().filter(|it| !it.client_urls.iter().any(|url| given.contains(&without_scheme(url))));
        let urls = self.given.iter().chain(others.flat_map(|member| &member.client_urls));
        let connect = |url: &String| {
            let known = self.open.iter().find(|(known, _)| known == url).cloned();
            known.unwrap_or_else(|| (url.clone(), self.client.at(url)))
        };
        self.open = urls.map(connect).collect();

        let call = Call::read(SAMPLE_PATH).with_timeout(timeout);
        let calls = self.open.iter().map(|(_, client)| client.channel().unary::<SampleResponse>(&call, request));
        let mut samples = Vec::new();
        let mut responded = BTreeSet::new();
        let mut failures = Vec::new();
        let mut others = Vec::new();
        for ((url, _), response) in self.open.iter().zip(join_all(calls).await) {
            match response {
                Ok(sample) if responded.insert(sample.header.unwrap_or_default().member_id) => samples.push(sample),
                Ok(_) => {}
                Err(error) => {
                    let is_here = |member: &&pb::Member| {
                        member.client_urls.iter().any(|it| without_scheme(it) == without_scheme(url))
                    };
                    let member = self.list.iter().find(is_here).filter(|_| error.code() == Code::Unimplemented);
                    others.extend(member.map(|member| member.id));
                    failures.push((url, problem(&error)));
                }
            }
        }
        // It does not matter that one URL of a member has failed if another has worked.
        let has_responded =
            |url: &String| self.list.iter().any(|it| responded.contains(&it.id) && it.client_urls.contains(url));
        let failures = failures.into_iter().filter(|(url, _)| !has_responded(url));
        let describe = |(url, problem): (&String, String)| {
            let after_address = problem.split_once(&format!("{}: ", without_scheme(url))).map(|parts| parts.1);
            format!("{url}: {}", after_address.unwrap_or(&problem))
        };
        let mut failures = Vec::from_iter(failures.map(describe));
        let unstarted = self.list.iter().filter(|it| it.client_urls.is_empty() && !responded.contains(&it.id));
        failures.extend(unstarted.map(|member| format!("member {:x}, which has not finished joining", member.id)));
        if responded.iter().any(|id| self.list.iter().all(|member| member.id != *id)) {
            let why = unlisted.unwrap_or_else(|| "the endpoint is probably a proxy".into());
            failures.push(format!("any other members, which cannot be discovered ({why}); list them in --endpoints"));
        }
        Responses { samples, others, failures: failures.iter().map(|failure| printable(failure.as_bytes())).collect() }
    }
}

fn problem(error: &evenkeel_client::Error) -> String {
    match error.code() {
        Code::Unimplemented => "this is etcd or an older release of Evenkeel, which do not support `top`".into(),
        _ if Login::is_needed(&error.to_string()) => format!("{error}; set --user to a user with the root role"),
        // The client library words this for a cluster, but here it concerns one member, and nothing is written.
        _ => error.to_string().replace("no member can be reached; ", "").replace("; the call may have happened", ""),
    }
}
