//! The fast path for frequent RPCs: a request is decoded and passed directly to its handler, in the connection's task.
//!
//! The generated services use the same handlers. They still receive the unary calls while this member forwards calls to
//! the leader.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use futures_core::Stream;
use futures_util::{FutureExt, StreamExt, stream};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

use super::relay;
use super::rpc::{Call, Method, ResponseStream};
use super::stats::{Counted, Described};
use crate::member::budget::Reservation;
use crate::service::kv::response::{Body, Built, Responded};
use crate::service::{Services, concurrency, kv, lease};
use crate::state::auth::needs::Needs;
use crate::transport::CallInfo;
use crate::transport::call::{Encoded, Piece, Requests, Route, Weigh, Work, malformed_request, spawn_call};

/// The memory that one comparison or operation of a transaction needs while it is decoded, validated and served. Its
/// encoding may be as short as two bytes.
const OPERATION_BYTES: usize = 512;
/// The decoder rejects messages that are nested more deeply.
const NESTING_MAX: usize = 100;
/// No gRPC library accepts a larger response.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// Returns the fast-path route for `path`, or `None` if the call must go to a generated service.
pub fn route(services: &Arc<Services>, path: &[u8], call_info: CallInfo) -> Option<Route> {
    let services = services.clone();
    let Some(method) = path.strip_prefix(b"/etcdserverpb.") else {
        return concurrency::route(services, path, call_info);
    };
    let begin = match method {
        b"KV/Range" => unary::<pb::RangeRequest>,
        b"KV/Put" => unary::<pb::PutRequest>,
        b"KV/Txn" => unary::<pb::TxnRequest>,
        b"KV/DeleteRange" => unary::<pb::DeleteRangeRequest>,
        b"Lease/LeaseGrant" => unary::<pb::LeaseGrantRequest>,
        b"Lease/LeaseRevoke" => unary::<pb::LeaseRevokeRequest>,
        b"KV/RangeStream" => {
            return Some(Route::Unary(Box::new(|bytes| match pb::RangeRequest::decode(bytes) {
                Ok(request) => spawn_call(streamed(
                    async move { services.kv.open_range(&call_info, request).await },
                    false,
                    |piece| piece,
                )),
                Err(error) => Box::pin(stream::iter([malformed_request(error)])),
            })));
        }
        b"Lease/LeaseKeepAlive" => {
            return Some(Route::Stream(Box::new(|requests| {
                let opened = async move { services.lease.keep_alive(&call_info, decoded(requests)).await };
                streamed(opened, false, |answer| Encoded::of(&answer))
            })));
        }
        b"Watch/Watch" => {
            return Some(Route::Stream(Box::new(|requests| {
                let opened = async move { services.watch.open(&call_info, decoded(requests)).await };
                streamed(opened, true, |answer| Encoded {
                    own: answer.head,
                    shared: answer.events,
                    memory: answer.memory,
                })
            })));
        }
        _ => return None,
    };
    (!relay::is_needed(&services.relay)).then(|| Route::Unary(Box::new(move |bytes| begin(services, call_info, bytes))))
}

/// Returns the memory estimator for the requests of a method.
pub fn weigher(path: &[u8]) -> Weigh {
    match path {
        b"/etcdserverpb.KV/Txn" => |request| OPERATION_BYTES * operations(request, 0),
        _ => |_| 0,
    }
}

/// Counts the comparisons and operations of an encoded transaction, including those of nested transactions.
fn operations(txn: &[u8], depth: usize) -> usize {
    const COMPARE: u32 = 1;
    const REQUEST_TXN: u32 = 4;
    let nested = |op| {
        messages(op)
            .filter(|(field, _)| *field == REQUEST_TXN)
            .map(|(_, txn)| operations(txn, depth + 1))
            .sum::<usize>()
    };
    messages(txn).map(|(field, op)| if field == COMPARE || NESTING_MAX < depth { 1 } else { 1 + nested(op) }).sum()
}

/// The length-delimited fields of a message, as far as it is well formed.
fn messages(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (field, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((field, message.split_off(..len)?));
            }
            skip_field(kind, field, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

/// The request of a unary call that takes the fast path.
trait Short: Message + Default + Needs + Described + 'static {
    type Answer: Sendable;

    fn method(&self) -> Method;

    /// Whether the call would delay the other calls of its connection.
    fn is_long(&self, _: &Services) -> bool {
        false
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        call_info: &CallInfo,
    ) -> impl Future<Output = Result<Self::Answer, Status>> + Send;
}

/// The response of a unary call that takes the fast path.
trait Sendable: Counted {
    fn len(&self) -> usize;

    fn piece(self, len: usize) -> Piece;
}

macro_rules! messages {
    ($($answer:ident),*) => {$(
        impl Sendable for pb::$answer {
            fn len(&self) -> usize {
                self.encoded_len()
            }

            fn piece(self, len: usize) -> Piece {
                let mut own = Vec::with_capacity(len);
                self.encode_raw(&mut own);
                Piece::Last(Encoded { own, shared: Bytes::new(), memory: Reservation::default() })
            }
        }
    )*};
}

messages!(PutResponse, DeleteRangeResponse, TxnResponse, LeaseGrantResponse, LeaseRevokeResponse);

impl Sendable for Built {
    fn len(&self) -> usize {
        self.len
    }

    fn piece(self, _: usize) -> Piece {
        match self.body {
            Body::Whole(bytes, memory) => Piece::Last(Encoded::reserved(bytes, memory)),
            Body::Dependencies(parts) => Piece::Then(parts),
        }
    }
}

impl<A: Sendable> Sendable for Responded<A> {
    fn len(&self) -> usize {
        match self {
            Responded::Message(message) => message.len(),
            Responded::Built(built) => built.len,
        }
    }

    fn piece(self, len: usize) -> Piece {
        match self {
            Responded::Message(message) => message.piece(len),
            Responded::Built(built) => built.piece(len),
        }
    }
}

macro_rules! writes {
    ($($request:ident => $answer:ty, $method:expr, $service:ident.$handler:ident;)*) => {$(
        impl Short for pb::$request {
            type Answer = $answer;

            fn method(&self) -> Method {
                $method
            }

            fn answer(
                self,
                services: &Services,
                caller: Caller,
                call_info: &CallInfo,
            ) -> impl Future<Output = Result<$answer, Status>> {
                services.$service.$handler(self, caller, call_info)
            }
        }
    )*};
}

writes! {
    PutRequest => Responded<pb::PutResponse>, kv::PUT, kv.answer_put;
    DeleteRangeRequest => Responded<pb::DeleteRangeResponse>, kv::DELETE_RANGE, kv.answer_delete;
    LeaseGrantRequest => pb::LeaseGrantResponse, lease::GRANT, lease.grant;
    LeaseRevokeRequest => pb::LeaseRevokeResponse, lease::REVOKE, lease.revoke;
}

impl Short for pb::RangeRequest {
    type Answer = Built;

    fn method(&self) -> Method {
        kv::range_method(self)
    }

    fn is_long(&self, services: &Services) -> bool {
        services.kv.is_long(self)
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        call_info: &CallInfo,
    ) -> impl Future<Output = Result<Self::Answer, Status>> {
        services.kv.answer_range(self, caller, call_info)
    }
}

impl Short for pb::TxnRequest {
    type Answer = Responded<pb::TxnResponse>;

    fn method(&self) -> Method {
        kv::TXN
    }

    fn is_long(&self, _: &Services) -> bool {
        kv::has_intervals(self)
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        call_info: &CallInfo,
    ) -> impl Future<Output = Result<Self::Answer, Status>> {
        services.kv.answer_txn(self, caller, call_info)
    }
}

fn unary<Q: Short>(services: Arc<Services>, call_info: CallInfo, bytes: Bytes) -> Work {
    let request = match Q::decode(bytes.clone()) {
        Ok(request) => request,
        Err(error) => return Box::pin(stream::iter([malformed_request(error)])),
    };
    let is_long = request.is_long(&services);
    let work = Box::pin(stream::once(async move {
        let mut call = Call::begin(&services.gate, request.method(), &call_info);
        call.stats.asked(&request, bytes);
        let answer = call.unary(&services.gate, &call_info, request, |request, caller| {
            request.answer(&services, caller, &call_info)
        });
        let answer = match answer.await {
            Ok(answer) => answer,
            Err(status) => return Piece::Failed(status),
        };
        let len = answer.len();
        call.stats.answered(&answer, len);
        call.tracked.sent(len);
        if ANSWER_BYTES_MAX < len {
            let text = format!("grpc: trying to send message larger than max ({len} vs. {ANSWER_BYTES_MAX})");
            return Piece::Failed(Status::resource_exhausted(text));
        }
        answer.piece(len)
    }));
    if is_long { spawn_call(work) } else { work }
}

pub(in crate::service) fn decoded<Q: Message + Default>(
    requests: Requests,
) -> impl Stream<Item = Result<Q, Status>> + Unpin {
    let malformed = |error| Status::internal(format!("grpc: failed to unmarshal the received message: {error}"));
    requests.map(move |bytes| Q::decode(bytes?).map_err(malformed))
}

pub(in crate::service) fn streamed<A: 'static>(
    opened: impl Future<Output = Result<ResponseStream<A>, Status>> + Send + 'static,
    is_bulk: bool,
    encode: fn(A) -> Encoded,
) -> Work {
    // Boxed, so that the stream frees the memory of the opening future once it is open.
    let pieces = opened.boxed().map(move |opened| match opened {
        Ok(answers) => {
            let answers = answers.map(move |answer| answer.map(encode).map_or_else(Piece::Failed, Piece::Message));
            stream::iter([Piece::Opened { is_bulk }]).chain(answers).left_stream()
        }
        Err(status) => stream::iter([Piece::Failed(status)]).right_stream(),
    });
    Box::pin(pieces.flatten_stream())
}
