//! The calls that come by the thousand: from their bytes straight to their handler, in the task of their connection.
//!
//! The handlers are those behind the generated services, which still get these calls while they are handed to the leader.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use futures_core::Stream;
use futures_util::{FutureExt, StreamExt, stream};
use prost::Message;
use tonic::Status;

use super::call::{Encoded, Piece, Requests, Route, Work, apart, malformed_request};
use super::kv::range::{Body, Ranged};
use super::rpc::{Answers, Call, Method};
use super::stats::{Counted, Described};
use super::{Asker, Services, kv, lease, relay};
use crate::env::{Clock, block_in_place};
use crate::state::auth::needs::Needs;

/// A larger answer takes milliseconds to encode.
const QUICKLY_ENCODED_BYTES: usize = 1 << 20;
/// With more rows, so does finding its size.
const QUICKLY_MEASURED_ROWS: usize = 16_384;
/// No gRPC library takes a larger one.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// None for a call that goes to a generated service.
pub fn route(services: &Arc<Services>, path: &[u8], asker: Asker) -> Option<Route> {
    let services = services.clone();
    let begin = match path.strip_prefix(b"/etcdserverpb.")? {
        b"KV/Range" => unary::<pb::RangeRequest>,
        b"KV/Put" => unary::<pb::PutRequest>,
        b"KV/Txn" => unary::<pb::TxnRequest>,
        b"KV/DeleteRange" => unary::<pb::DeleteRangeRequest>,
        b"Lease/LeaseGrant" => unary::<pb::LeaseGrantRequest>,
        b"Lease/LeaseRevoke" => unary::<pb::LeaseRevokeRequest>,
        b"Lease/LeaseKeepAlive" => {
            return Some(Route::Stream(Box::new(|requests| {
                let opened = async move { services.lease.keep_alive(&asker, decoded(requests)).await };
                streamed(opened, false, |answer| Encoded::of(&answer))
            })));
        }
        b"Watch/Watch" => {
            return Some(Route::Stream(Box::new(|requests| {
                let opened = async move { services.watch.open(&asker, decoded(requests)).await };
                streamed(opened, true, |answer| Encoded { own: answer.head, shared: answer.events })
            })));
        }
        _ => return None,
    };
    (!relay::is_needed(&services.relay)).then(|| Route::Unary(Box::new(move |bytes| begin(services, asker, bytes))))
}

/// The request of a unary call that goes this way.
trait Short: Message + Default + Needs + Described + 'static {
    type Answer: Sendable;

    fn method(&self) -> Method;

    /// It would keep the other calls of its connection waiting.
    fn is_long(&self, _: &Services, _: &Asker) -> bool {
        false
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        asker: &Asker,
    ) -> impl Future<Output = Result<Self::Answer, Status>> + Send;
}

/// Its answer.
trait Sendable: Counted {
    fn len(&self, clock: &dyn Clock) -> usize;

    fn piece(self, len: usize, clock: &dyn Clock) -> Piece;
}

macro_rules! messages {
    ($($answer:ident),*) => {$(
        impl Sendable for pb::$answer {
            fn len(&self, clock: &dyn Clock) -> usize {
                block_in_place(clock, QUICKLY_MEASURED_ROWS < self.rows(), || self.encoded_len())
            }

            fn piece(self, len: usize, clock: &dyn Clock) -> Piece {
                block_in_place(clock, QUICKLY_ENCODED_BYTES < len, move || {
                    let mut own = Vec::with_capacity(len);
                    self.encode_raw(&mut own);
                    Piece::Last(Encoded { own, shared: Bytes::new() })
                })
            }
        }
    )*};
}

messages!(PutResponse, DeleteRangeResponse, TxnResponse, LeaseGrantResponse, LeaseRevokeResponse);

impl Sendable for Ranged {
    fn len(&self, _: &dyn Clock) -> usize {
        self.len
    }

    fn piece(self, _: usize, _: &dyn Clock) -> Piece {
        match self.body {
            Body::Whole(shared) => Piece::Last(Encoded { own: Vec::new(), shared }),
            Body::Parts(parts) => Piece::Then(parts),
        }
    }
}

macro_rules! writes {
    ($($request:ident => $answer:ident, $method:expr, $service:ident.$handler:ident($($outlet:ident)?);)*) => {$(
        impl Short for pb::$request {
            type Answer = pb::$answer;

            fn method(&self) -> Method {
                $method
            }

            fn answer(self, services: &Services, caller: Caller, _asker: &Asker) -> impl Future<Output = Result<pb::$answer, Status>> {
                services.$service.$handler(self, caller $(, &_asker.$outlet)?)
            }
        }
    )*};
}

writes! {
    PutRequest => PutResponse, kv::PUT, kv.answer_put(outlet);
    DeleteRangeRequest => DeleteRangeResponse, kv::DELETE_RANGE, kv.answer_delete(outlet);
    LeaseGrantRequest => LeaseGrantResponse, lease::GRANT, lease.grant();
    LeaseRevokeRequest => LeaseRevokeResponse, lease::REVOKE, lease.revoke();
}

impl Short for pb::RangeRequest {
    type Answer = Ranged;

    fn method(&self) -> Method {
        kv::range_method(self)
    }

    fn is_long(&self, services: &Services, asker: &Asker) -> bool {
        services.kv.is_long(self, asker)
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        asker: &Asker,
    ) -> impl Future<Output = Result<Self::Answer, Status>> {
        services.kv.answer_range(self, caller, asker)
    }
}

impl Short for pb::TxnRequest {
    type Answer = pb::TxnResponse;

    fn method(&self) -> Method {
        kv::TXN
    }

    fn is_long(&self, _: &Services, _: &Asker) -> bool {
        kv::has_intervals(self)
    }

    fn answer(
        self,
        services: &Services,
        caller: Caller,
        asker: &Asker,
    ) -> impl Future<Output = Result<Self::Answer, Status>> {
        services.kv.answer_txn(self, caller, &asker.outlet)
    }
}

fn unary<Q: Short>(services: Arc<Services>, asker: Asker, bytes: Bytes) -> Work {
    let request = match Q::decode(bytes.clone()) {
        Ok(request) => request,
        Err(error) => return Box::pin(stream::iter([malformed_request(error)])),
    };
    let is_long = request.is_long(&services, &asker);
    let work = Box::pin(stream::once(async move {
        let mut call = Call::begin(&services.gate, request.method(), &asker);
        call.stats.asked::<Q>(bytes);
        let answer =
            call.unary(&services.gate, &asker, request, |request, caller| request.answer(&services, caller, &asker));
        let answer = match answer.await {
            Ok(answer) => answer,
            Err(status) => return Piece::Failed(status),
        };
        let clock = &*services.context().env.clock;
        let len = answer.len(clock);
        call.stats.answered(&answer, len);
        if ANSWER_BYTES_MAX < len {
            let text = format!("grpc: trying to send message larger than max ({len} vs. {ANSWER_BYTES_MAX})");
            return Piece::Failed(Status::resource_exhausted(text));
        }
        answer.piece(len, clock)
    }));
    if is_long { apart(work) } else { work }
}

fn decoded<Q: Message + Default>(requests: Requests) -> impl Stream<Item = Result<Q, Status>> + Unpin {
    let malformed = |error| Status::internal(format!("grpc: failed to unmarshal the received message: {error}"));
    requests.map(move |bytes| Q::decode(bytes?).map_err(malformed))
}

fn streamed<A: 'static>(
    opened: impl Future<Output = Result<Answers<A>, Status>> + Send + 'static,
    is_bulk: bool,
    encode: fn(A) -> Encoded,
) -> Work {
    // Boxed, or the stream would keep room for its opening all its life.
    let pieces = opened.boxed().map(move |opened| match opened {
        Ok(answers) => {
            let answers = answers.map(move |answer| answer.map(encode).map_or_else(Piece::Failed, Piece::Message));
            stream::iter([Piece::Opened { is_bulk }]).chain(answers).left_stream()
        }
        Err(status) => stream::iter([Piece::Failed(status)]).right_stream(),
    });
    Box::pin(pieces.flatten_stream())
}
