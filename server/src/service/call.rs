//! A call as its connection sees it: encoded messages in, encoded messages out.

use bytes::Bytes;
use futures_core::stream::BoxStream;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::http::Response;

use crate::env::budget::Reservation;

/// How a call begins.
pub enum Route {
    /// With its one request.
    Unary(Box<dyn FnOnce(Bytes) -> Work + Send>),
    /// At once.
    Stream(Box<dyn FnOnce(Requests) -> Work + Send>),
    /// Not at all.
    Refused(Status),
}

/// What the client of a stream asks. Only the call's [`Work`] may wait for it, in the connection's task.
pub type Requests = BoxStream<'static, Result<Bytes, Status>>;

/// A call under way. It has ended well when it has no more to give, and is dropped when its client gives up.
pub type Work = BoxStream<'static, Piece>;

/// What a call gives.
pub enum Piece {
    /// It is taken, and answers will follow. Some clients ask nothing until they hear so.
    Opened {
        /// It may be one of very many that have much to give: they take turns with the room of their connection.
        is_bulk: bool,
    },
    /// An answer.
    Message(Encoded),
    /// An answer, and the end.
    Last(Encoded),
    /// A response of this length follows in parts. From here on the work itself must complete the message, also at its deadline.
    Begins {
        /// Bytes of all parts.
        len: usize,
    },
    /// The next bytes of that response, and the memory that was reserved for them.
    Part(Bytes, Reservation),
    /// The call goes on as this work.
    Then(Work),
    /// The end.
    Failed(Status),
    /// The whole answer to what is no gRPC call.
    Page(Box<Response<String>>),
}

/// One message, in two parts that follow each other.
pub struct Encoded {
    /// Fields that were encoded for this client.
    pub own: Vec<u8>,
    /// Fields that others may get too.
    pub shared: Bytes,
    /// The memory that was reserved for it. The connection keeps it until the message is sent.
    pub memory: Reservation,
}

impl Encoded {
    /// All of it for this client.
    pub fn of(message: &impl prost::Message) -> Encoded {
        Encoded { own: message.encode_to_vec(), shared: Bytes::new(), memory: Reservation::default() }
    }

    /// A message that is encoded already.
    pub fn reserved(shared: Bytes, memory: Reservation) -> Encoded {
        Encoded { own: Vec::new(), shared, memory }
    }
}

/// The end of a call whose request cannot be decoded, as gRPC for Go says it.
pub fn malformed_request(why: impl std::fmt::Display) -> Piece {
    Piece::Failed(Status::internal(format!("grpc: error unmarshalling request: {why}")))
}

/// The same work in a task of its own, so that the other calls of its connection do not wait for it. One piece is made ahead.
pub fn apart(mut work: Work) -> Work {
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
