//! Forwards calls to the members, as bytes.
//!
//! A call is tried on another member only if that is safe: it only reads, or the first member has rejected it without
//! any effect. A stream stays on its member, and its client reopens it after an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::raw::{Call, Receiver, Sender};
use evenkeel_http2::Headers;
use evenkeel_raft::mutant;
use futures_util::{FutureExt, StreamExt, TryFutureExt, stream};
use tonic::Status;

use super::{Proxy, registry, watch};
use crate::member::budget::Reservation;
use crate::transport::CallInfo;
use crate::transport::call::{Encoded, Piece, Requests, Route, Work};
use crate::transport::connection::{ClientInfo, Router};

/// A call fails after this many attempts, so that a client with `hasleader` quickly learns that there is no leader.
pub(super) const ATTEMPTS_MAX: u32 = 4;
/// The memory that a decoded request may need, as a multiple of its size. Only a namespace makes the proxy decode it.
const DECODED_FACTOR: usize = 64;

/// The unary methods that are safe to repeat.
const READS: [&str; 11] = [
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
            b"/etcdserverpb.KV/Txn" if self.0.namespace.is_set() => |request| DECODED_FACTOR * request.len(),
            _ => |_| 0,
        }
    }

    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        let (proxy, call_info) = (self.0.clone(), &client_info.call_info);
        if path == watch::PATH.as_bytes() {
            return watch::route(proxy, call_info);
        }
        if path == b"/etcdserverpb.Cluster/MemberList" && !proxy.config.advertise_client_url.is_empty() {
            return Route::Unary(Box::new(|_| {
                once(async move { registry::member_list(&proxy).await.map(|list| Encoded::of(&list)) })
            }));
        }
        let Some(path) = str::from_utf8(path).ok().filter(|path| path.starts_with('/')) else {
            return Route::Refused(Status::unimplemented("malformed method name"));
        };
        let text = |(name, value)| Some((str::from_utf8(name).ok()?.to_owned(), Bytes::copy_from_slice(value)));
        let forwarded = Forwarded {
            proxy,
            path: path.to_owned(),
            metadata: headers.iter().filter(|(name, _)| is_metadata(name)).filter_map(text).collect(),
            wants_leader: call_info.wants_leader(),
            deadline: call_info.deadline,
        };
        match STREAMS.contains(&forwarded.method()) {
            true => Route::Stream(Box::new(|requests| {
                forwarded.proxy.clone().until_stopping(forwarded.stream(requests).flatten_stream())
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

fn once(response: impl Future<Output = Result<Encoded, Status>> + Send + 'static) -> Work {
    Box::pin(response.map_ok_or_else(Piece::Failed, Piece::Last).into_stream())
}

/// A client's call, as it is sent to a member.
struct Forwarded {
    proxy: Arc<Proxy>,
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

    fn response(&self, message: Bytes) -> Result<Encoded, Status> {
        Ok(Encoded::reserved(self.proxy.namespace.response(self.method(), message)?, Reservation::default()))
    }

    async fn unary(self, request: Bytes) -> Result<Encoded, Status> {
        let (proxy, method) = (&self.proxy, self.method());
        proxy.metrics.cache_misses.inc_by(u64::from(method == "Range"));
        let (request, is_repeatable) = (proxy.namespace.request(method, request)?, READS.contains(&method));
        // Field 7 of a range request is `serializable`.
        mutant!(proxy.config.mutants, ProxyReadsLocally, when method == "Range" =>
            let request = Bytes::from([&request[..], &[7 << 3, 1]].concat()));
        self.response(proxy.members.unary_bytes(&self.call(is_repeatable), &request).await?)
    }

    async fn stream(self, requests: Requests) -> Work {
        // As a read, the stream ends if its member fails the health check.
        let (sender, receiver) = match self.proxy.members.stream(&self.call(true)).await {
            Ok(opened) => opened,
            Err(error) => return Box::pin(stream::iter([Piece::Failed(error.into())])),
        };
        let pipe = Pipe { call: self, requests: Some(requests), sender, receiver };
        let responses = stream::try_unfold(pipe, |mut pipe| async { Ok(pipe.next().await?.map(|it| (it, pipe))) });
        let pieces = responses.map(|response| response.map_or_else(Piece::Failed, Piece::Message));
        Box::pin(stream::iter([Piece::Opened { is_bulk: false }]).chain(pieces))
    }
}

/// A stream that is forwarded in both directions.
struct Pipe {
    call: Forwarded,
    /// `None` once the client has closed its side. Responses continue.
    requests: Option<Requests>,
    sender: Sender,
    receiver: Receiver,
}

impl Pipe {
    /// Forwards requests until there is a response.
    async fn next(&mut self) -> Result<Option<Encoded>, Status> {
        loop {
            let request = futures_util::future::OptionFuture::from(self.requests.as_mut().map(StreamExt::next));
            let request = tokio::select! {
                biased;
                response = self.receiver.message_bytes() => return response?.map(|it| self.call.response(it)).transpose(),
                Some(request) = request => request.transpose()?,
            };
            let Some(request) = request else {
                self.requests = None;
                self.sender.finish();
                continue;
            };
            let sent = self.sender.send_bytes(&self.call.proxy.namespace.request(self.call.method(), request)?);
            // If the stream has ended instead, the next response is the member's status.
            if let Some(error) = sent.err().filter(|error| error.code() == tonic::Code::ResourceExhausted) {
                return Err(error.into());
            }
        }
    }
}
