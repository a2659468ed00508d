//! The connections that come in: HTTP/1 and HTTP/2 (prior knowledge) told apart by their
//! first bytes, one task per connection, all ended in good order on request.
//!
//! Shared by the client port, the metrics port and the port for other members.
//!
//! Each has a seat, so that files and members keep the descriptors that they need (see [`crate::env::files`]). Who finds none
//! waits: one for each port with its connection, the others in the system's queue.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::http::Extensions;
use hyper::{Method, Request, Response, StatusCode};
use prometheus::IntCounter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::connection::{self, Site};
use super::handshake::{Handshake, Handshakes, Transport};
use super::http::{self, Surface};
use super::http1;
use super::socket::{Port, Stream};
use crate::env::files::{self, Guests, Seat};
use crate::service::Origin;
use crate::service::inspect::Inspect;

/// When the process is out of file descriptors, accepting again at once would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Counts the bytes of a port.
#[derive(Clone)]
pub struct Traffic {
    /// Those that went out.
    pub sent: IntCounter,
    /// Those that came in.
    pub received: IntCounter,
}

/// Answers a request that is no gRPC call.
pub async fn plain(request: Request<()>, inspect: Option<&dyn Inspect>, surface: Surface) -> Response<String> {
    let (method, uri) = (request.method(), request.uri());
    let reply = http::respond(inspect, surface, method.as_str(), uri.path(), uri.query()).await;
    let length = reply.body.len();
    let mut response = Response::new(if method == Method::HEAD { String::new() } else { reply.body });
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    *response.status_mut() = StatusCode::from_u16(reply.status).expect("a known status");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(reply.content_type));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    }
    response
}

/// Serves every connection that comes in until `stop` turns true or its sender is gone; resolves when all
/// connections have ended.
pub async fn serve(
    port: Port,
    site: Arc<Site>,
    guests: Guests,
    traffic: Option<Traffic>,
    mut stop: watch::Receiver<bool>,
) {
    let files = &files::of_this_process();
    let (mut connections, mut strangers) = (JoinSet::new(), Strangers::default());
    let mut handshakes = Handshakes::new(&port, guests);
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
        let seat = match files.free_seat(guests) {
            Some(seat) => seat,
            None => {
                files.tell_full(guests);
                strangers.cut_one();
                tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => break,
                    seat = handshakes.making_room(files.seat(guests)) => seat,
                }
            }
        };
        let io = Counted { stream, traffic: traffic.clone(), _seat: seat };
        let stranger = (guests == Guests::Members).then(Stranger::default);
        let mut known = Extensions::new();
        from.into_iter().for_each(|from| _ = known.insert(from));
        stranger.iter().for_each(|stranger| _ = known.insert(stranger.clone()));
        let spawn = |handshake: Handshake| {
            let io = handshake.complete(Box::new(io), from);
            connections.spawn(serve_one(io, known, site.clone(), stop.clone()))
        };
        let connection = handshakes.begin(spawn).await;
        strangers.add(stranger, connection);
    }
    drop(port);
    while connections.join_next().await.is_some() {}
}

async fn serve_one(
    io: impl Future<Output = Option<(Stream, Origin, Transport)>>,
    mut known: Extensions,
    site: Arc<Site>,
    mut stop: watch::Receiver<bool>,
) {
    let begun = async {
        let (mut io, origin, transport) = io.await?;
        known.insert(origin);
        known.insert(transport);
        Some((http1::first_line(&mut io).await?, io))
    };
    let begun = tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => None,
        begun = begun => begun,
    };
    let Some((input, io)) = begun else { return };
    if http1::is_spoken(&input) {
        return http1::serve(io, input, known, site, stop).await;
    }
    // It ends its turns by itself. The runtime's budget would make hundreds of calls wait for nothing.
    tokio::task::unconstrained(connection::resume(io, input, known, site, stop)).await;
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
    traffic: Option<Traffic>,
    /// Free again when the descriptor is.
    _seat: Seat,
}

impl Counted {
    fn wrote(&self, outcome: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(bytes)), Some(Traffic { sent, .. })) = (&outcome, &self.traffic) {
            sent.inc_by(*bytes as u64);
        }
        outcome
    }
}

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(cx, buf);
        if let Some(Traffic { received, .. }) = &self.traffic {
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
