//! The interface between a connection and an RPC: encoded requests go in, and encoded responses come out.

use std::any::Any;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_core::stream::BoxStream;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::http::Response;

use crate::member::budget::Reservation;

/// How a call is started.
pub enum Route {
    /// The call starts when its single request has arrived.
    Unary(Box<dyn FnOnce(Bytes) -> Work + Send>),
    /// The call starts immediately and reads a stream of requests.
    Stream(Box<dyn FnOnce(Requests) -> Work + Send>),
    /// The call is rejected.
    Refused(Status),
}

/// Estimates from an encoded request how much additional memory it needs once it is decoded.
pub type Weigh = fn(&[u8]) -> usize;

/// The requests of a streaming call. Only the call's [`Work`] may poll them, in the connection's task.
pub type Requests = BoxStream<'static, Result<Bytes, Status>>;

/// A call in progress. The end of the stream means success. The stream is dropped if the client cancels the call.
pub type Work = BoxStream<'static, Piece>;

/// One item of a call's output.
pub enum Piece {
    /// The call is accepted, and responses will follow. Some clients send no request until they are told this.
    Opened {
        /// The call may be one of many with a lot to send. Such calls share their connection's capacity in turns.
        is_bulk: bool,
    },
    /// A response.
    Message(Encoded),
    /// The final response, which ends the call.
    Last(Encoded),
    /// A response of this length follows in parts. From here on the call itself must complete the message, even if its
    /// deadline expires.
    Begins {
        /// The total length of all parts, in bytes.
        len: usize,
    },
    /// The next bytes of that response, and the memory that was reserved for them.
    Part(Bytes, Reservation),
    /// The call continues with this stream.
    Then(Work),
    /// The call ends with an error.
    Failed(Status),
    /// The complete response to an HTTP request that is not a gRPC call.
    Page(Box<Response<Bytes>>),
    /// The head of the response to such a request. Its body follows in [parts](Piece::Part).
    Head(Box<Response<()>>),
}

/// An encoded message, which consists of `own` followed by `shared`.
pub struct Encoded {
    /// Fields that were encoded for this client.
    pub own: Vec<u8>,
    /// Fields that may also be sent to other clients.
    pub shared: Bytes,
    /// The memory that was reserved for it. The connection keeps it until the message is sent.
    pub memory: Reservation,
}

impl Encoded {
    /// Encodes the whole message for one client.
    pub fn of(message: &impl prost::Message) -> Encoded {
        Encoded { own: message.encode_to_vec(), shared: Bytes::new(), memory: Reservation::default() }
    }

    /// The bytes of the whole message.
    pub fn size(&self) -> usize {
        self.own.len() + self.shared.len()
    }

    /// Wraps a message that is already encoded.
    pub fn reserved(shared: Bytes, memory: Reservation) -> Encoded {
        Encoded { own: Vec::new(), shared, memory }
    }
}

/// Fails a call whose request cannot be decoded, with the error that grpc-go uses.
pub fn malformed_request(why: impl std::fmt::Display) -> Piece {
    Piece::Failed(Status::internal(format!("grpc: error unmarshalling request: {why}")))
}

/// Runs `work` in its own task, so that it does not delay the other calls of its connection. The task produces at most
/// one item in advance.
pub fn spawn_call(mut work: Work) -> Work {
    let (give, mut take) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(room) = give.reserve().await {
            let piece = tokio::select! {
                biased;
                () = give.closed() => return,
                piece = work.next() => piece,
            };
            let goes_on = matches!(piece, Some(Piece::Opened { .. } | Piece::Message(_)));
            room.send(piece);
            if !goes_on {
                return;
            }
        }
    });
    let panicked = || Some(Piece::Failed(Status::internal("evenkeel: the call has panicked")));
    Box::pin(stream::poll_fn(move |cx| take.poll_recv(cx).map(|piece| piece.unwrap_or_else(panicked))))
}

/// A source of messages for many streaming calls of one connection, which the connection sends without polling those
/// calls. The watch fast path is one.
pub trait MessageSource: Any + Send + Sync {
    /// Returns whether messages may be pending.
    fn is_ready(&self) -> bool;

    /// Returns `Ready` if messages may be pending, and otherwise registers the task's waker.
    fn poll_ready(&self, cx: &Context<'_>) -> Poll<()>;

    /// Passes pending messages to `sink`, up to about `bytes` in total.
    fn take(&self, bytes: usize, sink: &mut dyn MessageSink);
}

/// The connection, as a [`MessageSource`] sees it. Calls are identified by their HTTP/2 stream IDs.
pub trait MessageSink {
    /// Returns whether the call can accept another message.
    fn is_free(&self, call: u32) -> bool;

    /// Sends a message that consists of `head` followed by `body`.
    fn send(&mut self, call: u32, head: &[u8], body: &[u8]);
}
