//! One HTTP/1 request and its response. The request body is passed to the handler in the way that the handler chooses.

use std::io;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_core::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Incoming;
use hyper::header::SEC_WEBSOCKET_KEY;
use hyper::http::Extensions;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tonic::Status;

use super::socket::Socket;
use crate::member::budget::{Pool, Reservation, SMALL_BYTES};
use crate::transport::call::{Piece, Work};
use crate::transport::connection::{HttpReply, ListenerConfig};
use crate::transport::{CallInfo, websocket};

/// The time in which a body of known length must arrive, once memory is reserved for it.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// A large body exists as received, as a decoded request, and on its way into the log.
const BODY_COPIES: usize = 3;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// What the requests of one connection share.
pub(super) struct Exchanges {
    pub listener: Arc<ListenerConfig>,
    pub socket: Socket,
    pub known: Extensions,
    pub call_info: CallInfo,
    /// The WebSocket session that continues the connection after its last response.
    pub upgraded: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Exchanges {
    /// Handles one request. An error closes the connection.
    pub async fn respond(&self, mut request: Request<Incoming>) -> io::Result<Response<Body>> {
        self.socket.message_received();
        let key = request.headers().get(SEC_WEBSOCKET_KEY).cloned();
        let upgrade = key.map(|key| (key, hyper::upgrade::on(&mut request)));
        let (mut head, body) = request.into_parts();
        head.extensions.extend(self.known.clone());
        head.extensions.insert(self.call_info.clone());
        match self.listener.reply(Some(Request::from_parts(head, ()))) {
            HttpReply::Page(page) => {
                Ok(page.await.map(|text| Full::from(text).map_err(io::Error::other).boxed_unsync()))
            }
            HttpReply::Whole { len, begin } => {
                let account = &self.call_info.allowance.account;
                let _memory = match len {
                    ..=SMALL_BYTES => Reservation::default(),
                    _ => account.clone().reserve(Pool::Requests, BODY_COPIES * len).await,
                };
                let body = timeout(BODY_TIMEOUT, body.collect()).await?.map_err(io::Error::other)?;
                self.socket.message_received();
                response_of(begin(body.to_bytes())).await
            }
            HttpReply::Chunks(begin) => {
                let chunks = body.into_data_stream().map_err(|_| Status::invalid_argument("unexpected EOF"));
                let (mut work, socket) = (begin(Box::pin(chunks)), self.socket.clone());
                let until_closed = stream::poll_fn(move |cx| match work.poll_next_unpin(cx) {
                    Poll::Pending => socket.poll_closed(cx).map(|()| Some(Piece::Failed(Status::cancelled("")))),
                    piece => piece,
                });
                response_of(Box::pin(until_closed)).await
            }
            HttpReply::WebSocket { protocol, message_bytes_max, begin } => {
                let (key, upgrade) = upgrade.expect("the handler has checked the request");
                let socket = self.socket.clone();
                let session = async move {
                    let Ok(io) = upgrade.await else { return };
                    socket.expect_messages(message_bytes_max);
                    websocket::serve(TokioIo::new(io), message_bytes_max, begin, || socket.message_received()).await;
                };
                *self.upgraded.lock().expect("not poisoned") = Some(session.boxed());
                Ok(websocket::accept(&key, protocol).map(|()| Empty::new().map_err(io::Error::other).boxed_unsync()))
            }
        }
    }
}

/// A part of a response, which keeps its reservation until it has been written.
struct Unsent(Bytes, #[expect(dead_code, reason = "it is only dropped")] Reservation);

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

async fn response_of(mut work: Work) -> io::Result<Response<Body>> {
    let Some(Piece::Head(head)) = work.next().await else { return Err(io::ErrorKind::ConnectionAborted.into()) };
    let frames = work.map(|piece| match piece {
        Piece::Part(bytes, memory) => Ok(Frame::data(Bytes::from_owner(Unsent(bytes, memory)))),
        _ => Err(io::ErrorKind::ConnectionAborted.into()),
    });
    Ok(head.map(|()| StreamBody::new(frames).boxed_unsync()))
}
