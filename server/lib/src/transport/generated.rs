//! The adapter to tonic's generated services, which handle infrequent calls. They receive complete, decompressed
//! messages, because the connection handles size limits, compression and deadlines.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_http2::Headers;
use evenkeel_http2::grpc::{self, Deframer};
use futures_core::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::{Code, Status};

use super::ResponseAllowance;
use super::call::{Encoded, Piece, Requests, Route, Work, malformed_request, spawn_call};
use super::connection::{ClientInfo, request_of};
use crate::error::RequestError;
use crate::member::budget::{Account, Reservation, SMALL_BYTES, UNRESERVED_BYTES};

type Responding = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// A server that tonic has generated. Those are always ready.
pub trait Generated: Service<Request<Body>, Future = Responding> + Send + 'static {}

impl<S: Service<Request<Body>, Future = Responding> + Send + 'static> Generated for S {}

/// Routes a call with a single request. It runs in its own task, because it may hash or copy the entire store.
pub fn unary(mut server: impl Generated, headers: &Headers, client_info: &ClientInfo) -> Route {
    let Some(head) = request_of(headers, client_info) else { return malformed() };
    // A health watch is exempt from the concurrency limit, because it never ends and sends very little.
    let allowance =
        (head.uri().path() != "/grpc.health.v1.Health/Watch").then(|| client_info.call_info.allowance.clone());
    let is_snapshot = head.uri().path() == "/etcdserverpb.Maintenance/Snapshot";
    Route::Unary(Box::new(move |message| {
        let work = call(&mut |request| server.call(request), head, Box::pin(stream::iter([Ok(message)])));
        match allowance {
            Some(allowance) => in_turn(allowance, work, is_snapshot),
            None => work,
        }
    }))
}

/// Runs `work` under the concurrency limit for infrequent calls. The permit is held until the last response has been
/// consumed. A snapshot download has reserved the memory for its messages.
fn in_turn(allowance: Arc<ResponseAllowance>, work: Work, is_snapshot: bool) -> Work {
    let begun = async move {
        let turn = match allowance.rare_turn().await {
            Ok(turn) => turn,
            Err(error) => return stream::iter([Piece::Failed(error.into())]).boxed(),
        };
        let work = work.map(move |piece| match piece {
            Piece::Message(message) if !is_snapshot && message.memory.bytes() == 0 => {
                charged(message, &allowance.account)
            }
            other => other,
        });
        spawn_call(work.boxed())
            .inspect(move |_| {
                let _kept = &turn;
            })
            .boxed()
    };
    Box::pin(begun.flatten_stream())
}

/// Counts a response for which its handler has reserved nothing. A large one is dropped if its connection's share is used up.
fn charged(message: Encoded, account: &Arc<Account>) -> Piece {
    let memory = match message.shared.len() {
        ..=UNRESERVED_BYTES => Some(Reservation::default()),
        len if len <= SMALL_BYTES => Some(account.charge(len)),
        len => account.try_charge(len),
    };
    memory.map_or_else(
        || Piece::Failed(RequestError::NoMemoryForResponse.into()),
        |memory| Piece::Message(Encoded { memory, ..message }),
    )
}

fn malformed() -> Route {
    Route::Refused(Status::unimplemented("malformed method name"))
}

/// Returns the status for an unknown method, with the text that grpc-go uses.
pub fn unknown_method(path: &str) -> Status {
    let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or_default();
    Status::unimplemented(format!("unknown method {method} for service {service}"))
}

fn call(server: &mut dyn FnMut(Request<Body>) -> Responding, mut head: Request<()>, requests: Requests) -> Work {
    for done_with in ["grpc-encoding", "host"] {
        head.headers_mut().remove(done_with);
    }
    let uri = head.uri().clone();
    let framed =
        |message: Bytes| Frame::data(Bytes::from([&grpc::prefix(message.len(), false)[..], &message].concat()));
    let body = Body::new(StreamBody::new(requests.map(move |message| message.map(framed))));
    let pieces = server(head.map(|()| body)).map(move |Ok(response)| match failure(response.headers()) {
        Some(status) if status.code() == Code::Unimplemented && status.message().is_empty() => {
            stream::iter([Piece::Failed(unknown_method(uri.path()))]).boxed()
        }
        Some(status)
            if status.code() == Code::Internal && status.message().starts_with("failed to decode Protobuf") =>
        {
            stream::iter([malformed_request(status.message())]).boxed()
        }
        Some(status) => stream::iter([Piece::Failed(status)]).boxed(),
        None => stream::iter([Piece::Opened { is_bulk: false }]).chain(answers(response)).boxed(),
    });
    Box::pin(pieces.flatten_stream())
}

/// The messages of a response. The first one gets the memory that its handler has reserved, if any.
fn answers(mut response: Response<Body>) -> impl stream::Stream<Item = Piece> {
    let memory = response.extensions_mut().remove::<Arc<Reservation>>().and_then(Arc::into_inner).unwrap_or_default();
    let state = (response.into_body(), Deframer::new(u32::MAX as usize, false), memory);
    stream::unfold(state, |(mut body, mut frames, memory)| async move {
        let piece = loop {
            if let Some(shared) = frames.next_message().expect("our own messages") {
                break Piece::Message(Encoded::reserved(shared, memory));
            }
            match body.frame().await?.map(Frame::into_data) {
                Ok(Ok(data)) => frames.push(data),
                Ok(Err(trailers)) => break Piece::Failed(failure(trailers.trailers_ref()?)?),
                Err(status) => break Piece::Failed(status),
            }
        };
        Some((piece, (body, frames, Reservation::default())))
    })
}

fn failure(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::budget::Budget;

    #[test]
    fn unreserved_responses_are_charged_until_the_share_is_used_up() {
        let account = Budget::new(16 << 20, None).account();
        let respond = |len| match charged(Encoded::reserved(vec![0; len].into(), Reservation::default()), &account) {
            Piece::Message(message) => Some(message.memory),
            _ => None,
        };
        let held = [7 << 20, 1 << 20, SMALL_BYTES].map(respond);
        assert_eq!(held.map(|memory| memory.map(|it| it.bytes())), [Some(7 << 20), None, Some(SMALL_BYTES)]);
    }
}
