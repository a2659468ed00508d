//! Forwards calls to the members, as bytes.
//!
//! A call is tried on another member only if that is safe: it only reads, or the first member has rejected it without
//! any effect. A stream stays on its member, and its client reopens it after an error.
//!
//! A large unary response is passed on in parts as the client reads it, so it cannot be retried once it has begun.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::raw::{Call, Relayed, Sender};
use evenkeel_http2::Headers;
use evenkeel_raft::mutant;
use evenkeel_types::thresholds;
use futures_core::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use tonic::{Code, Status};

use super::clients::{Class, Client};
use super::responses::{Received, Responses};
use super::{Proxy, STREAM_BYTES, TOO_MANY_STREAMS, registry, watch};
use crate::member::budget::{Reservation, UNRESERVED_BYTES};
use crate::transport::CallInfo;
use crate::transport::call::{Encoded, Piece, Requests, Route, Work};
use crate::transport::connection::{ClientInfo, Router};

/// A call fails after this many attempts, so that a client with `hasleader` quickly learns that there is no leader.
pub(super) const ATTEMPTS_MAX: u32 = 4;
/// The memory that a decoded request may need, as a multiple of its size. Only a namespace makes the proxy decode it.
const DECODED_FACTOR: usize = 64;
/// A unary response that has waited this long for its memory is passed on in parts.
const WHOLE_WAIT_MAX: Duration = Duration::from_millis(20);
/// Metadata exists this many times besides the copy that the connection counts.
const METADATA_COPIES: usize = 2;

/// The unary methods that are safe to repeat, and therefore leave a member that has gone silent.
const REPEATABLE: [&str; 12] = [
    // All of a client's other calls wait for it.
    "Authenticate",
    "Range",
    "LeaseTimeToLive",
    "LeaseLeases",
    "MemberList",
    "Status",
    "AuthStatus",
    "UserGet",
    "UserList",
    "RoleGet",
    "RoleList",
    "Leader",
];
/// The methods with a stream in either direction, and those that wait for other clients. A waiter must not count as a call
/// in flight, or waiters could block the call that they wait for.
const STREAMS: [&str; 8] =
    ["LeaseKeepAlive", "RangeStream", "Snapshot", "Observe", "Lock", "Campaign", "Watch", "ServerReflectionInfo"];

pub(super) struct ProxyRoutes(pub Arc<Proxy>);

impl Router for ProxyRoutes {
    fn weigher(&self, path: &[u8]) -> crate::transport::call::Weigh {
        match path {
            b"/etcdserverpb.KV/Txn" if self.0.namespace.is_set() => {
                |request| Relayed::UNARY_WINDOW_BYTES + DECODED_FACTOR * request.len()
            }
            _ => |_| Relayed::UNARY_WINDOW_BYTES,
        }
    }

    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        let proxy = self.0.clone();
        let call_info = &client_info.call_info;
        if path == watch::PATH.as_bytes() {
            return watch::route(proxy, call_info);
        }
        if path == b"/etcdserverpb.Cluster/MemberList" && !proxy.config.advertise_client_url.is_empty() {
            return Route::Unary(Box::new(|_| {
                once(async move { registry::member_list(&proxy).await.map(|list| Piece::Last(Encoded::of(&list))) })
            }));
        }
        let Some(path) = str::from_utf8(path).ok().filter(|path| path.starts_with('/')) else {
            return Route::Refused(Status::unimplemented("malformed method name"));
        };
        let text = |(name, value)| Some((str::from_utf8(name).ok()?.to_owned(), Bytes::copy_from_slice(value)));
        let client = Client::of(&proxy, call_info);
        let _memory = match charge(&client, METADATA_COPIES * headers.size()) {
            Ok(memory) => memory,
            Err(status) => return Route::Refused(status),
        };
        let forwarded = Forwarded {
            proxy,
            client,
            _memory,
            path: path.to_owned(),
            metadata: headers.iter().filter(|(name, _)| is_metadata(name)).filter_map(text).collect(),
            wants_leader: call_info.wants_leader(),
            deadline: call_info.deadline,
        };
        match STREAMS.contains(&forwarded.method()) {
            true => Route::Stream(Box::new(|requests| {
                let proxy = forwarded.proxy.clone();
                proxy.until_stopping(forwarded.stream(requests).boxed().try_flatten_stream().map(or_failed))
            })),
            false => Route::Unary(Box::new(|request| once(forwarded.unary(request)))),
        }
    }
}

/// Whether a header is forwarded. The others describe the connection, or are set by the client library.
fn is_metadata(name: &[u8]) -> bool {
    let own: [&[u8]; 5] = [b"content-type", b"content-length", b"te", b"host", b"hasleader"];
    !name.starts_with(b":") && !name.starts_with(b"grpc-") && !own.contains(&name)
}

/// Marks a call as made for a client, so that the member does not take the proxy's certificate for that client's.
pub(super) fn on_behalf(call: Call<'_>, wants_leader: bool) -> Call<'_> {
    call.with_leader(wants_leader).with_attempts(ATTEMPTS_MAX).with_metadata(CallInfo::IGNORE_CERTIFICATE, "*/*")
}

fn or_failed(piece: Result<Piece, Status>) -> Piece {
    piece.unwrap_or_else(Piece::Failed)
}

fn once(response: impl Future<Output = Result<Piece, Status>> + Send + 'static) -> Work {
    Box::pin(response.map(or_failed).into_stream())
}

/// Counts the proxy's copy of something that a client has sent.
fn charge(client: &Client, bytes: usize) -> Result<Reservation, Status> {
    let memory =
        if bytes <= UNRESERVED_BYTES { Some(Reservation::default()) } else { client.account.try_charge(bytes) };
    memory.ok_or_else(|| Status::resource_exhausted("evenkeel: too many bytes in flight on this connection"))
}

/// A client's call, as it is sent to a member.
struct Forwarded {
    proxy: Arc<Proxy>,
    client: Client,
    /// The memory of the metadata.
    _memory: Reservation,
    path: String,
    metadata: Vec<(String, Bytes)>,
    wants_leader: bool,
    deadline: Option<Duration>,
}

impl Forwarded {
    fn method(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    fn call(&self, is_repeatable: bool) -> Call<'_> {
        let call = if is_repeatable { Call::read(&self.path) } else { Call::write(&self.path) };
        let timeout = self.deadline.map_or(Duration::MAX, |at| at.saturating_sub(self.proxy.clock.monotonic()));
        let call = on_behalf(call, self.wants_leader).with_timeout(timeout);
        self.metadata.iter().fold(call, |call, (name, value)| call.with_metadata(name, value))
    }

    fn response(&self, (message, memory): Received) -> Result<Encoded, Status> {
        Ok(Encoded::reserved(self.proxy.namespace.response(self.method(), message)?, memory))
    }

    async fn unary(self, request: Bytes) -> Result<Piece, Status> {
        let proxy = &self.proxy;
        let method = self.method();
        proxy.metrics.cache_misses.inc_by(u64::from(method == "Range"));
        let request = proxy.namespace.request(method, request)?;
        let is_repeatable = REPEATABLE.contains(&method);
        // Field 7 of a range request is `serializable`.
        mutant!(proxy.config.mutants, ProxyReadsLocally, when method == "Range" =>
            let request = Bytes::from([&request[..], &[7 << 3, 1]].concat()));
        mutant!(proxy.config.mutants, ProxyLoginNotRepeated, when method == "Authenticate" => let is_repeatable = false);
        let _turn = if method == "Authenticate" { self.client.quota.logins.acquire().await.ok() } else { None };
        let mut attempts = 0;
        loop {
            let lane = (&self.client, Class::Calls);
            let call = self.call(is_repeatable);
            let (_, mut responses) = Responses::open(proxy, lane, call, Some(&request)).await?;
            let len = responses.next_len().await?.expect("the response has begun");
            let memory = match len {
                _ if proxy.namespace.is_set() => responses.reserve(len).await?,
                _ if thresholds::PROXY_WHOLE_BYTES.get() < len => return self.in_parts(responses, len).await,
                _ => tokio::select! {
                    biased;
                    memory = responses.reserve(len) => memory?,
                    () = async { proxy.clock.sleep(WHOLE_WAIT_MAX).await } => return self.in_parts(responses, len).await,
                },
            };
            let received = match responses.read(len, memory).await {
                Ok(received) => responses.finish().await.map(|()| received),
                failed => failed,
            };
            attempts += 1;
            let is_transient = |status: &Status| matches!(status.code(), Code::Unavailable | Code::DataLoss);
            if !(is_repeatable && attempts < ATTEMPTS_MAX && received.as_ref().is_err_and(is_transient)) {
                return self.response(received?).map(Piece::Last);
            }
        }
    }

    /// The connection stops counting a call as running when its response begins. This therefore waits for the first
    /// part, and counts the window from then on.
    async fn in_parts(&self, mut responses: Responses, len: usize) -> Result<Piece, Status> {
        let (first, memory) = responses.read_part(len).await?;
        let window = self.client.account.charge(Relayed::UNARY_WINDOW_BYTES);
        let rest =
            stream::try_unfold((responses, len - first.len(), window), |(mut responses, left, window)| async move {
                if left == 0 {
                    return responses.finish().await.map(|()| None);
                }
                let (part, memory) = responses.read_part(left).await?;
                let left = left - part.len();
                Ok(Some((Piece::Part(part, memory), (responses, left, window))))
            });
        let begun = stream::iter([Piece::Begins { len }, Piece::Part(first, memory)]);
        Ok(Piece::Then(Box::pin(begun.chain(rest.map(or_failed)))))
    }

    async fn stream(self, requests: Requests) -> Result<BoxStream<'static, Result<Piece, Status>>, Status> {
        let cost = self.client.try_charge_fixed(&self.proxy, STREAM_BYTES);
        let cost = cost.ok_or_else(|| Status::resource_exhausted(TOO_MANY_STREAMS))?;
        let class = if matches!(self.method(), "RangeStream" | "Snapshot") { Class::Calls } else { Class::Waits };
        // As a read, the stream ends if its member fails the health check.
        let (sender, responses) = Responses::open(&self.proxy, (&self.client, class), self.call(true), None).await?;
        let call = Arc::new(self);
        let mut responses = responses.messages();
        let mut sending = call.clone().send_all(requests, sender).boxed().fuse();
        let responses = stream::poll_fn(move |cx| {
            let _cost = &cost;
            match sending.poll_unpin(cx) {
                Poll::Ready(Err(status)) => Poll::Ready(Some(Err(status))),
                _ => responses.poll_next_unpin(cx),
            }
        });
        let pieces = responses.map(move |received| call.response(received?).map(Piece::Message));
        Ok(Box::pin(stream::iter([Ok(Piece::Opened { is_bulk: false })]).chain(pieces)))
    }

    /// Forwards the requests of a stream no faster than the member takes them.
    async fn send_all(self: Arc<Self>, mut requests: Requests, sender: Sender) -> Result<(), Status> {
        while let Some(request) = requests.try_next().await? {
            let _memory = charge(&self.client, request.len())?;
            // If the stream has ended, its next response is the member's status.
            _ = sender.send_bytes(&self.proxy.namespace.request(self.method(), request)?);
            sender.drained().await;
        }
        sender.finish();
        Ok(())
    }
}
