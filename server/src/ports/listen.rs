//! Listening sockets and the connections that come in: HTTP/1 and HTTP/2 (prior knowledge) told apart by their
//! first bytes, one task per connection, all ended in good order on request.
//!
//! Shared by the client port, the metrics port and the port for other members.
//!
//! Each has a seat, so that files and members keep the descriptors that they need (see [`crate::env::files`]). Who finds none
//! waits: one for each port with its connection, the others in the system's queue.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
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
use socket2::TcpKeepalive;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tonic::body::Body;

use super::compression::as_expected;
use super::http::{self, Surface};
use super::tuning::{HEADER_TIMEOUT, Tuning};
use crate::env::files::{Guests, Seat};
use crate::service::inspect::Inspect;

/// Connections waiting to be accepted.
const BACKLOG: u32 = 4096;
/// After this, connections that do not end by themselves are cut.
const GRACE: Duration = Duration::from_secs(5);
/// When the process is out of file descriptors, accepting again at once would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A connection that says nothing is asked so often whether anybody is there: a machine that lost its power does not hang
/// up. As etcd's.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Why a port could not be taken. Says what to do.
#[derive(Debug)]
pub struct BindError {
    url: String,
    flag: &'static str,
    error: io::Error,
}

impl std::fmt::Display for BindError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let BindError { url, flag, error } = self;
        write!(f, "cannot listen on {url}: {error}; ")?;
        match error.kind() {
            io::ErrorKind::AddrInUse => {
                write!(f, "stop the process that uses this port, or choose another address with --{flag}")
            }
            io::ErrorKind::AddrNotAvailable => {
                write!(f, "this machine does not have that address: choose another with --{flag}")
            }
            io::ErrorKind::PermissionDenied => {
                write!(f, "choose a port above 1023 with --{flag}, or give the process the right to use this one")
            }
            _ => write!(f, "check --{flag}"),
        }
    }
}

impl std::error::Error for BindError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.error)
    }
}

/// Takes the port of `url`, which came from `flag`.
pub fn bind(url: &str, flag: &'static str, reuse_port: bool) -> Result<TcpListener, BindError> {
    let listen_at = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if address.ip().is_unspecified() && address.is_ipv6() {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        // Connections that come in have it from here.
        let alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        socket2::SockRef::from(&socket).set_tcp_keepalive(&alive)?;
        socket.set_reuseaddr(true)?;
        if reuse_port {
            socket.set_reuseport(true)?;
        }
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listen = || {
        let address = address(url)?;
        if address.ip() != Ipv4Addr::UNSPECIFIED {
            return listen_at(address);
        }
        // "Everywhere" means that of IPv6 too, as for programs written in Go.
        match listen_at(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port())) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen_at(address),
            listening => listening,
        }
    };
    listen().map_err(|error| BindError { url: url.to_owned(), flag, error })
}

/// The address of a checked `http://HOST:PORT`, where HOST is an address or `localhost`.
fn address(url: &str) -> io::Result<SocketAddr> {
    let host = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
    if let Some(port) = host.strip_prefix("localhost:") {
        let port = port.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a port"))?;
        return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
    }
    host.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not IP:PORT"))
}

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
            Ok(response) => as_expected(response),
            Err(never) => match never {},
        }
    })
}

/// Serves every connection that comes in until `stop` turns true or its sender is gone; resolves when all
/// connections have ended.
pub async fn serve(listener: TcpListener, answer: impl Answer, tuning: Tuning, mut stop: watch::Receiver<bool>) {
    let (builder, files) = (tuning.builder(), &tuning.files);
    let (mut connections, mut strangers) = (JoinSet::new(), Strangers::default());
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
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
                    seat = files.seat(tuning.guests) => seat,
                }
            }
        };
        let _ = stream.set_nodelay(true);
        let io = Counted { stream, sent: tuning.sent.clone(), received: tuning.received.clone(), _seat: seat };
        let stranger = (tuning.guests == Guests::Members).then(Stranger::default);
        let connection = connection(io, builder.clone(), answer.clone(), stranger.clone(), stop.clone());
        let connection = connections.spawn(connection);
        strangers.add(stranger, connection);
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn connection(
    io: Counted,
    builder: Builder<TokioExecutor>,
    answer: impl Answer,
    stranger: Option<Stranger>,
    mut stop: watch::Receiver<bool>,
) {
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if let Some(stranger) = &stranger {
            request.extensions_mut().insert(stranger.clone());
        }
        let reply = answer.answer(request);
        async move { Ok::<_, Infallible>(reply.await) }
    });
    // Who says nothing holds a file descriptor for nothing.
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => return,
        spoke = tokio::time::timeout(HEADER_TIMEOUT, io.stream.readable()) => if !matches!(spoke, Ok(Ok(()))) { return },
    }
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
    stream: TcpStream,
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
