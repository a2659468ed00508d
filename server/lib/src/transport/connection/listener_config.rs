//! The configuration of a listener: the services and limits that all its connections share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use evenkeel_http2::{Error, Headers, Limits};
use evenkeel_types::thresholds;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::codegen::http::header::HOST;
use tonic::codegen::http::{Extensions, HeaderName, HeaderValue, Method, Request, Uri};

use super::{HttpHandler, HttpReply};
use crate::config::capacity::Capacity;
use crate::config::{Config, REQUEST_OVERHEAD_BYTES};
use crate::env::Clock;
use crate::member::Context;
use crate::member::budget::Budget;
use crate::transport::call::{Route, Weigh};
use crate::transport::{CallInfo, ResponseAllowance};

/// The maximum number of concurrent streams on a client connection, unless `--max-concurrent-streams` sets one.
const CLIENT_STREAMS_MAX: u32 = 1 << 21;
/// The maximum number of concurrent streams on any other connection.
const STREAMS_MAX: u32 = 128;
const HEADER_LIST_BYTES: u32 = 1 << 20;
/// The keepalive defaults of grpc-go.
const DEFAULT_PING_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum keepalive interval of grpc-go.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Selects the handler of a gRPC call.
pub trait Router: Send + Sync {
    /// Routes a call by its path and metadata.
    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route;

    /// Returns the memory estimator for the requests of a unary method.
    fn weigher(&self, _path: &[u8]) -> Weigh {
        |_| 0
    }
}

/// The services and limits of a listener.
pub struct ListenerConfig {
    /// The gRPC router, or `None` if the listener does not serve gRPC.
    pub router: Option<Box<dyn Router>>,
    /// The plain HTTP handler, or `None` if the listener does not serve plain HTTP.
    pub pages: Option<Arc<dyn HttpHandler>>,
    /// The HTTP/2 limits.
    pub limits: Limits,
    /// The maximum size of a request message after decompression.
    pub message_bytes_max: usize,
    pub(super) capacity: Capacity,
    /// The memory that its connections may hold.
    pub budget: Arc<Budget>,
    pub(super) clock: Arc<dyn Clock>,
    /// The member's context, if this listener serves its clients.
    pub(in crate::transport) context: Option<Arc<Context>>,
    pub(super) full_turns: Arc<Semaphore>,
    /// The number of connections that wait for a permit from `full_turns`.
    pub(super) queued: AtomicUsize,
    /// The second in which the end of a connection was last logged.
    logged_at: AtomicU64,
}

impl ListenerConfig {
    /// Creates a configuration without gRPC, which serves plain HTTP if `pages` is given.
    pub fn new(clock: Arc<dyn Clock>, pages: Option<Arc<dyn HttpHandler>>) -> ListenerConfig {
        ListenerConfig {
            router: None,
            pages,
            limits: Limits {
                streams: STREAMS_MAX,
                header_list_bytes: HEADER_LIST_BYTES,
                ping_interval: None,
                ping_timeout: DEFAULT_PING_TIMEOUT,
                ..Limits::default()
            },
            message_bytes_max: 0,
            capacity: Capacity::DEFAULT,
            budget: Budget::unlimited(),
            clock,
            context: None,
            full_turns: Arc::new(Semaphore::new(thresholds::BUSY_CONNECTIONS.get())),
            queued: AtomicUsize::new(0),
            logged_at: AtomicU64::new(u64::MAX),
        }
    }

    /// Creates the configuration for a member's client gRPC calls, with the limits that the flags set.
    pub fn for_clients(context: &Arc<Context>, router: Box<dyn Router>) -> ListenerConfig {
        ListenerConfig {
            router: Some(router),
            limits: client_limits(&context.config),
            message_bytes_max: context.config.max_request_bytes + REQUEST_OVERHEAD_BYTES,
            capacity: context.config.capacity,
            budget: context.budget.clone(),
            context: Some(context.clone()),
            ..ListenerConfig::new(context.env.clock.clone(), None)
        }
    }

    /// Decides how a request that is not a gRPC call is served. `request` is `None` if it was malformed.
    pub fn reply(&self, request: Option<Request<()>>) -> HttpReply {
        match (&self.pages, request) {
            (Some(pages), Some(request)) => pages.reply(request),
            (Some(_), None) => HttpReply::text(400, "the method or the path is malformed\n"),
            (None, _) => HttpReply::text(415, "only gRPC is served here: ask at --listen-client-http-urls\n"),
        }
    }

    /// Creates the memory allowances of a new connection.
    pub(in crate::transport) fn allowance(&self) -> Arc<ResponseAllowance> {
        Arc::new(ResponseAllowance::new(&self.budget, &self.capacity))
    }

    /// The member's mutants. A listener that does not serve clients has none.
    pub(super) fn mutants(&self) -> evenkeel_raft::Mutants {
        self.context.as_ref().map(|context| context.config.mutants).unwrap_or_default()
    }

    /// Whether busy connections take fewer and shorter turns, so that the others are still answered quickly.
    pub(super) fn is_overloaded(&self) -> bool {
        thresholds::OVERLOAD_CONNECTIONS.get() < self.queued.load(Ordering::Relaxed)
    }

    /// Waits until a busy connection may take a turn.
    pub(super) async fn full_turn(&self) -> OwnedSemaphorePermit {
        struct Queued<'a>(&'a AtomicUsize);
        impl Drop for Queued<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.queued.fetch_add(1, Ordering::Relaxed);
        let _queued = Queued(&self.queued);
        let places = if self.is_overloaded() { 2 } else { 1 };
        self.full_turns.clone().acquire_many_owned(places).await.expect("it is never closed")
    }

    /// Counts a connection that the server closed because of an error. Logs at most one per second.
    pub(super) fn report_closed(&self, client_info: &ClientInfo, error: &Error) {
        if let Some(context) = &self.context {
            context.metrics.connections_closed.with_label_values(&[error.name()]).inc();
        }
        let second = self.clock.monotonic().as_secs();
        if self.logged_at.swap(second, Ordering::Relaxed) != second {
            let remote_addr = client_info.known.get::<SocketAddr>().map(tracing::field::display);
            tracing::warn!(remote_addr, %error, "closed a connection");
        }
    }
}

/// Zero has the same meaning as in etcd. A stream limit of zero means no practical limit. If either the keepalive
/// interval or the keepalive timeout is zero, both take their defaults.
pub fn client_limits(config: &Config) -> Limits {
    let interval = config.grpc_keepalive_interval;
    let timeout = config.grpc_keepalive_timeout;
    let usual = interval.is_zero() || timeout.is_zero();
    Limits {
        streams: match config.max_concurrent_streams {
            0 | u32::MAX => CLIENT_STREAMS_MAX,
            streams => streams,
        },
        ping_interval: Some(if usual { DEFAULT_PING_INTERVAL } else { interval.max(PING_INTERVAL_MIN) }),
        ping_timeout: if usual { DEFAULT_PING_TIMEOUT } else { timeout },
        ..Limits::default()
    }
}

/// Information about the remote end of a connection.
pub struct ClientInfo {
    /// What the listener has learned about the remote end, such as its address.
    pub known: Extensions,
    /// The caller's metadata from the most recent call.
    pub call_info: CallInfo,
}

impl ClientInfo {
    pub(super) fn new(known: Extensions) -> ClientInfo {
        ClientInfo { call_info: CallInfo::new(&known), known }
    }
}

/// Converts headers to an `http::Request`, omitting fields that this type cannot represent. Returns `None` if
/// the method or the path is missing or malformed.
pub fn request_of(headers: &Headers, client_info: &ClientInfo) -> Option<Request<()>> {
    let mut request = Request::new(());
    *request.method_mut() = Method::from_bytes(headers.get(":method")?).ok()?;
    *request.uri_mut() = Uri::try_from(headers.get(":path")?).ok()?;
    *request.extensions_mut() = client_info.known.clone();
    request.extensions_mut().insert(client_info.call_info.clone());
    for (name, value) in headers.iter() {
        let name = if name == b":authority" { Ok(HOST) } else { HeaderName::from_bytes(name) };
        if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(value)) {
            let _ = request.headers_mut().try_append(name, value);
        }
    }
    Some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_mean_to_clients_what_they_mean_with_etcd() {
        let hours = Duration::from_secs(7_200);
        let second = Duration::from_secs(1);
        let check = |streams, interval, timeout, expected| {
            let config = Config {
                max_concurrent_streams: streams,
                grpc_keepalive_interval: interval,
                grpc_keepalive_timeout: timeout,
                ..Config::default()
            };
            let Limits { streams, ping_interval, ping_timeout, .. } = client_limits(&config);
            assert_eq!((streams, ping_interval.unwrap(), ping_timeout), expected);
        };
        check(0, 9 * second, 3 * second, (CLIENT_STREAMS_MAX, 9 * second, 3 * second));
        check(1, Duration::ZERO, 3 * second, (1, hours, 20 * second));
        check(u32::MAX, 9 * second, Duration::ZERO, (CLIENT_STREAMS_MAX, hours, 20 * second));
        check(u32::MAX - 1, second / 9, second / 9, (u32::MAX - 1, second, second / 9));
    }
}
