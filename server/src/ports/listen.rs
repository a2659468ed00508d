//! The connections that come in: HTTP/1 and HTTP/2 (prior knowledge) told apart by their
//! first bytes, one task per connection, all ended in good order on request.
//!
//! Shared by the client port, the metrics port and the port for other members.
//!
//! Each has a seat, so that files and members keep the descriptors that they need (see [`crate::env::files`]). Who finds none
//! waits: one for each port with its connection, the others in the system's queue.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use prometheus::IntCounter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tonic::body::Body;

use super::compression::as_expected;
use super::handshake::{Handshake, Handshakes, Transport};
use super::http::{self, Surface};
use super::socket::{Port, Stream};
use super::tuning::Tuning;
use crate::env::files::{Guests, Seat};
use crate::service::Origin;
use crate::service::inspect::Inspect;

/// After this, connections that do not end by themselves are cut.
const GRACE: Duration = Duration::from_secs(5);
/// When the process is out of file descriptors, accepting again at once would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Answers requests. Cloned for each connection.
pub trait Answer: Clone + Send + Sync + 'static {
    /// Answers one request.
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>>;
}

/// Whether a request is a gRPC call.
pub fn is_grpc(request: &Request<Incoming>) -> bool {
    request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Answers a request that is no gRPC call.
pub async fn plain(request: Request<Incoming>, inspect: Option<&dyn Inspect>, surface: Surface) -> Response<Body> {
    let (method, uri) = (request.method(), request.uri());
    let reply = http::respond(inspect, surface, method.as_str(), uri.path(), uri.query()).await;
    let mut response = Response::new(Body::empty());
    if method == Method::HEAD {
        // Only the transport of HTTP/1 would leave the body out by itself.
        response.headers_mut().insert(CONTENT_LENGTH, reply.body.len().into());
    } else {
        *response.body_mut() = Body::new(reply.body);
    }
    *response.status_mut() = StatusCode::from_u16(reply.status).expect("a known status");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(reply.content_type));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    }
    response
}

/// Calls a generated server.
pub fn through<S>(mut server: S, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>>
where
    S: tonic::codegen::Service<
            Request<Incoming>,
            Response = Response<Body>,
            Error = Infallible,
            Future = BoxFuture<'static, Result<Response<Body>, Infallible>>,
        >,
{
    // Generated servers are always ready, and their futures do not borrow from them.
    let call = server.call(request);
    Box::pin(async move {
        match call.await {
            Ok(response) => super::large::encoded_apart(as_expected(response)),
            Err(never) => match never {},
        }
    })
}

/// Serves every connection that comes in until `stop` turns true or its sender is gone; resolves when all
/// connections have ended.
pub async fn serve(port: Port, answer: impl Answer, tuning: Tuning, mut stop: watch::Receiver<bool>) {
    let (builder, files) = (tuning.builder(), &tuning.files);
    let (mut connections, mut strangers) = (JoinSet::new(), Strangers::default());
    let mut handshakes = Handshakes::new(&port, tuning.guests);
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = port.accept() => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                files.tell_refused(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let seat = match files.free_seat(tuning.guests) {
            Some(seat) => seat,
            None => {
                files.tell_full(tuning.guests);
                strangers.cut_one();
                tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => break,
                    seat = handshakes.making_room(files.seat(tuning.guests)) => seat,
                }
            }
        };
        let io = Counted { stream, sent: tuning.sent.clone(), received: tuning.received.clone(), _seat: seat };
        let stranger = (tuning.guests == Guests::Members).then(Stranger::default);
        let spawn = |handshake: Handshake| {
            let io = handshake.complete(Box::new(io), from);
            connections.spawn(connection(io, builder.clone(), answer.clone(), stranger.clone(), stop.clone()))
        };
        let connection = handshakes.begin(spawn).await;
        strangers.add(stranger, connection);
    }
    drop(port);
    while connections.join_next().await.is_some() {}
}

async fn connection(
    io: impl Future<Output = Option<(Stream, Origin, Transport)>>,
    builder: Builder<TokioExecutor>,
    answer: impl Answer,
    stranger: Option<Stranger>,
    mut stop: watch::Receiver<bool>,
) {
    let io = tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => None,
        io = io => io,
    };
    let Some((io, origin, transport)) = io else { return };
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if let Some(stranger) = &stranger {
            request.extensions_mut().insert(stranger.clone());
        }
        request.extensions_mut().insert(origin.clone());
        if !is_grpc(&request) {
            request.extensions_mut().insert(transport);
        }
        let reply = answer.answer(request);
        async move { Ok::<_, Infallible>(reply.await) }
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    // An error here is a client that broke off or spoke something else: its own affair.
    tokio::select! {
        biased;
        _ = connection.as_mut() => return,
        _ = stop.wait_for(|stop| *stop) => connection.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(GRACE, connection).await;
}

/// Who is at the other end of a connection on the port for members, until it talks like one. Goes with each request.
#[derive(Clone, Debug, Default)]
pub struct Stranger {
    is_member: Arc<AtomicBool>,
}

impl Stranger {
    /// It opened a stream, as only members do.
    pub fn is_member(&self) {
        self.is_member.store(true, Ordering::Relaxed);
    }
}

/// Connections that may be cut for somebody who waits, the oldest first: clients with the wrong port must not keep members
/// out.
#[derive(Default)]
struct Strangers(VecDeque<(Stranger, AbortHandle)>);

impl Strangers {
    fn add(&mut self, stranger: Option<Stranger>, connection: AbortHandle) {
        let Some(stranger) = stranger else { return };
        self.0
            .retain(|(stranger, connection)| !connection.is_finished() && !stranger.is_member.load(Ordering::Relaxed));
        self.0.push_back((stranger, connection));
    }

    fn cut_one(&mut self) {
        while let Some((stranger, connection)) = self.0.pop_front() {
            if !connection.is_finished() && !stranger.is_member.load(Ordering::Relaxed) {
                return connection.abort();
            }
        }
    }
}

/// A connection whose bytes are counted.
struct Counted {
    stream: Stream,
    sent: Option<IntCounter>,
    received: Option<IntCounter>,
    /// Free again when the descriptor is.
    _seat: Seat,
}

impl Counted {
    fn wrote(&self, outcome: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(bytes)), Some(sent)) = (&outcome, &self.sent) {
            sent.inc_by(*bytes as u64);
        }
        outcome
    }
}

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(cx, buf);
        if let Some(received) = &self.received {
            received.inc_by((buf.filled().len() - before) as u64);
        }
        outcome
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.wrote(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.wrote(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
