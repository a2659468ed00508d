//! The gRPC proxy: a stateless server of the client API that forwards calls to a cluster and coalesces watches.
//!
//! The proxy has no permissions of its own and no cache. Every call is forwarded with its caller's metadata, and the
//! member's response or status is returned unchanged. It therefore serves nothing that the caller may not read, and
//! nothing stale. Watchers share a member's watch only if they have the same credentials.
//!
//! Clients are isolated from each other. Each has its own connections to the members and a quota of memory (`clients`), and
//! no response is received before its memory is reserved (`responses`).
//!
//! `calls` forwards calls, `watch` coalesces watches, `namespace` prefixes keys, and `registry` advertises the proxy. The
//! connections are served by [`crate::transport`], and the members are reached through the client library, so the same
//! code runs in the simulator.

mod calls;
mod clients;
mod metrics;
mod namespace;
mod registry;
mod responses;
mod watch;

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::raw::{Call, Channel, Relayed};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::Mutants;
use futures_util::{FutureExt, Stream, StreamExt, stream};

use crate::config::capacity::Capacity;
use crate::config::{Config, MAX_REQUEST_BYTES, REQUEST_OVERHEAD_BYTES};
use crate::env::Clock;
use crate::error::RequestError;
use crate::member::budget::Budget;
use crate::transport::call::{Piece, Work};
use crate::transport::connection::{ListenerConfig, client_limits};
use crate::util::poll_on_wake::PollOnWake;
use metrics::ProxyMetrics;
use namespace::Namespace;

/// The timeout of the proxy's own calls.
const OWN_CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The error for a stream whose fixed cost does not fit into the budget.
const TOO_MANY_STREAMS: &str = "evenkeel: too many streams for the proxy's memory budget; raise --max-bytes-in-flight";
/// The estimated memory of a stream to a member, including its flow-control window.
const STREAM_BYTES: usize = Relayed::STREAM_WINDOW_BYTES + (4 << 10);

/// The configuration of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyConfig {
    /// The name under which the proxy lists itself as a member.
    pub name: String,
    /// The address that `MemberList` returns. If it is empty, that call is forwarded instead.
    pub advertise_client_url: String,
    /// The prefix of all keys in the cluster.
    pub namespace: Bytes,
    /// The key prefix under which proxies register, and the TTL of a registration in seconds.
    pub resolver: Option<(String, i64)>,
    /// The interval at which the endpoints are replaced with the members' client URLs.
    pub auto_sync_interval: Option<Duration>,
    /// The maximum size of a request, without the transport's overhead.
    pub request_bytes_max: usize,
    /// The memory for requests, responses, watchers and buffered events.
    pub budget_bytes: usize,
    /// The enabled mutants (test builds only).
    pub mutants: Mutants,
}

impl Default for ProxyConfig {
    fn default() -> ProxyConfig {
        ProxyConfig {
            name: String::new(),
            advertise_client_url: String::new(),
            namespace: Bytes::new(),
            resolver: None,
            auto_sync_interval: None,
            request_bytes_max: MAX_REQUEST_BYTES,
            budget_bytes: Capacity::DEFAULT.bytes_in_flight,
            mutants: Mutants::NONE,
        }
    }
}

/// A gRPC proxy.
pub struct Proxy {
    config: ProxyConfig,
    members: Channel,
    clock: Arc<dyn Clock>,
    budget: Arc<Budget>,
    namespace: Namespace,
    clients: clients::Clients,
    /// The growth of all flow-control windows.
    windows: clients::Total,
    feeds: watch::Feeds,
    metrics: ProxyMetrics,
    is_stopping: tokio::sync::watch::Sender<bool>,
}

impl Proxy {
    /// Creates a proxy for the cluster behind `members`. That channel must not log in, because its token would be sent
    /// with every caller's request.
    pub fn new(config: ProxyConfig, members: Channel, clock: Arc<dyn Clock>) -> Arc<Proxy> {
        let budget = Budget::new(config.budget_bytes, None);
        let namespace = Namespace::new(config.namespace.clone());
        let feeds = watch::Feeds::new(budget.account());
        let metrics = ProxyMetrics::new();
        let is_stopping = tokio::sync::watch::Sender::new(false);
        let (clients, windows) = Default::default();
        Arc::new(Proxy { config, members, clock, budget, namespace, clients, windows, feeds, metrics, is_stopping })
    }

    /// Returns the configuration of a listener that serves the proxy's clients.
    pub fn listener(self: &Arc<Self>) -> ListenerConfig {
        let mut listener = ListenerConfig::new(self.clock.clone(), None);
        listener.router = Some(Box::new(calls::ProxyRoutes(self.clone())));
        listener.limits = client_limits(&Config::default());
        (listener.message_bytes_max, listener.budget) = (self.message_bytes_max(), self.budget.clone());
        listener
    }

    fn message_bytes_max(&self) -> usize {
        self.config.request_bytes_max.saturating_add(REQUEST_OVERHEAD_BYTES)
    }

    /// Registers the proxy and keeps its endpoints up to date, until `stop` resolves. Then removes the registration and
    /// ends all streams.
    pub async fn run(&self, stop: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = registry::register(self, stop) => {}
            () = registry::sync_endpoints(self) => {}
        }
        self.is_stopping.send_replace(true);
    }

    /// Ends a stream with `Unavailable` when the proxy stops, so that its client moves on immediately.
    fn until_stopping(&self, responses: impl Stream<Item = Piece> + Send + 'static) -> Work {
        let mut is_stopping = self.is_stopping.subscribe();
        let stopping = PollOnWake::new(async move { _ = is_stopping.wait_for(|it| *it).await });
        let end = stopping.map(|()| Piece::Failed(RequestError::Stopped.into())).into_stream();
        let mut end = end.fuse();
        let mut responses = Box::pin(responses);
        Box::pin(stream::poll_fn(move |cx| match end.poll_next_unpin(cx) {
            Poll::Pending => responses.poll_next_unpin(cx),
            ended => ended,
        }))
    }

    /// Checks that the cluster serves linearizable reads. The proxy has no token, so a rejected user counts as healthy.
    pub async fn check_health(&self) -> Result<(), String> {
        let request = pb::RangeRequest { key: "a".into(), count_only: true, ..Default::default() };
        let call = Call::read("/etcdserverpb.KV/Range").with_leader(true).with_attempts(calls::ATTEMPTS_MAX);
        match self.members.unary::<pb::RangeResponse>(&call.with_timeout(OWN_CALL_TIMEOUT), &request).await {
            Err(error) if !RequestError::from_text(error.message()).is_some_and(RequestError::is_about_the_caller) => {
                Err(error.message().to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Returns the members' current URLs.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.endpoints()
    }

    /// Returns the proxy's metrics in Prometheus' text format.
    pub fn metrics(&self) -> String {
        self.metrics.render()
    }
}
