//! Discovery through another etcd or Evenkeel cluster (`--discovery-endpoints`). Members register there, and the first
//! ones, up to the configured cluster size, become the initial members.
//!
//! The keys are the same as etcd's: `/_etcd/registry/TOKEN/_config/size`, and `…/members/ID` with the value `name=URL`.
//! They are polled instead of watched, so that any endpoint can take over at any time.

use std::time::Duration;

use crate::flags::discovery::DiscoveryService;
use crate::flags::urls;
use evenkeel_proto::etcdserverpb::auth_client::AuthClient;
use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_proto::etcdserverpb::{AuthenticateRequest, PutRequest, RangeRequest};
use evenkeel_proto::url::Url;
use evenkeel_server::boot::member_id;
use evenkeel_server::config::{ClusterState, Config};
use evenkeel_server::transport::dial::dial;
use evenkeel_server::transport::tls::Tls;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::{Members, written};

/// The interval at which the registered members are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after all endpoints have failed.
const PAUSE: Duration = Duration::from_secs(2);
/// How many times all endpoints may fail. That takes at least ten minutes.
const ROUNDS_MAX: usize = 300;

/// Registers this member and waits, without a timeout, for the others.
pub(super) async fn members(config: &Config, registry: &DiscoveryService) -> Result<Members, String> {
    let tls =
        || Tls::client_only(registry.identity.as_ref(), registry.trusted_ca_file.clone(), registry.takes_any_server);
    let tls = registry.urls.iter().any(|url| Url::of(url).is_tls).then(tls).transpose()?;
    for _ in 0..ROUNDS_MAX {
        for url in &registry.urls {
            let attempt = async { Session::open(registry, url, tls.as_ref()).await?.gather(config).await };
            match attempt.await {
                Ok(members) => return Ok(members),
                Err(status) if matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied) => {
                    return Err(format!(
                        "{url}: {}; check --discovery-user and --discovery-password",
                        status.message()
                    ));
                }
                Err(status) if status.code() == Code::Aborted => return Err(status.message().to_owned()),
                Err(status) => {
                    tracing::warn!(endpoint = url, reason = status.message(), "retry connecting to discovery service")
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err("too many retries; check --discovery-endpoints".into())
}

/// A connection to one endpoint. Errors that no other endpoint could fix have the code `Aborted`.
struct Session {
    kv: KvClient<Channel>,
    metadata: MetadataMap,
    /// The prefix of all keys of this cluster.
    prefix: String,
}

impl Session {
    async fn open(registry: &DiscoveryService, url: &str, tls: Option<&Tls>) -> Result<Session, Status> {
        let tune = |mut endpoint: Endpoint| {
            if let Some(timeout) = registry.dial_timeout {
                endpoint = endpoint.connect_timeout(timeout);
            }
            if let Some(timeout) = registry.request_timeout {
                endpoint = endpoint.timeout(timeout);
            }
            match registry.keepalive {
                Some((interval, timeout)) => endpoint.http2_keep_alive_interval(interval).keep_alive_timeout(timeout),
                None => endpoint,
            }
        };
        let channel = dial(url, tls, tune).await.map_err(|error| Status::from_error(error.into()))?;
        let mut metadata = MetadataMap::new();
        if let Some((name, password)) = registry.login.clone() {
            match AuthClient::new(channel.clone()).authenticate(AuthenticateRequest { name, password }).await {
                // Authentication is not enabled on the discovery service.
                Err(status) if status.code() == Code::FailedPrecondition => {}
                answer => {
                    let token = answer?
                        .into_inner()
                        .token
                        .parse()
                        .map_err(|_| Status::internal("its auth token is not a valid header value"))?;
                    metadata.insert("token", token);
                }
            }
        }
        Ok(Session {
            kv: KvClient::new(channel),
            metadata,
            prefix: format!("/_etcd/registry/{}", registry.token.trim_matches('/')),
        })
    }

    async fn gather(mut self, config: &Config) -> Result<Members, Status> {
        let size = self.size().await?;
        let own = &config.initial_advertise_peer_urls;
        let all = format!("{}/members", self.prefix);
        let key = format!("{all}/{:x}", member_id(own, &config.initial_cluster_token));
        let entry = (key, written(&[(config.name.clone(), own.clone())]));
        let mut told = 0;
        loop {
            let mut first = self.read(format!("{all}/"), format!("{all}0")).await?;
            first.retain(|(_, value)| value.contains('='));
            first.truncate(size);
            if !first.contains(&entry) {
                may_register(config, &entry.0, &first, size).map_err(Status::aborted)?;
                let (key, value) = entry.clone();
                self.kv
                    .put(self.request(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }))
                    .await?;
            } else if first.len() == size {
                return initial_members(&first)
                    .map_err(|why| Status::aborted(format!("{why}; correct the keys under {all}")));
            } else if told != first.len() {
                told = first.len();
                tracing::info!(clusterSize = size, found_peers = told, "waiting for peers from discovery service");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn size(&mut self) -> Result<usize, Status> {
        let key = format!("{}/_config/size", self.prefix);
        let wrong = |what| {
            Status::aborted(format!(
                "size key {what}; check --discovery-token, or put the number of members into {key}"
            ))
        };
        let (_, size) = self.read(key.clone(), String::new()).await?.pop().ok_or_else(|| wrong("not found"))?;
        size.parse().ok().filter(|size| 0 < *size).ok_or_else(|| wrong("is bad"))
    }

    /// Reads keys and values, in the order of their creation.
    async fn read(&mut self, key: String, end: String) -> Result<Vec<(String, String)>, Status> {
        let range = RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() };
        let mut rows = self.kv.range(self.request(range)).await?.into_inner().kvs;
        rows.sort_by_key(|row| row.create_revision);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        Ok(rows.iter().map(|row| (text(&row.key), text(&row.value))).collect())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), Default::default(), message)
    }
}

fn may_register(config: &Config, key: &str, first: &[(String, String)], size: usize) -> Result<(), String> {
    let others = || first.iter().filter(|(other, _)| other != key);
    if others().count() == size || config.initial_cluster_state == ClusterState::Existing {
        return Err("cluster is full or is already running; use `etcdctl member add` and --initial-cluster, or a new \
            --discovery-token"
            .into());
    }
    match others().find(|(_, value)| value.starts_with(&format!("{}=", config.name))) {
        Some((_, other)) => Err(format!("{other} has registered already; give each member its own --name")),
        None => Ok(()),
    }
}

fn initial_members(first: &[(String, String)]) -> Result<Members, String> {
    let text = first.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(",");
    let members = urls::cluster(&text).map_err(|_| format!("invalid peer URL in {text}"))?;
    // Two entries with the same name would be merged into one member.
    if members.len() == first.len() { Ok(members) } else { Err(format!("each member needs its own --name: {text}")) }
}
