//! The accept loop, shared by the client, metrics and peer ports. It distinguishes HTTP/1 from HTTP/2 (with prior
//! knowledge) by the first bytes, runs one task per connection, and shuts all connections down gracefully on request.
//!
//! Each connection holds a permit (`ConnectionPermit`), so that enough file descriptors remain for data files and peers
//! (see [`crate::env::real::files`]). When no permit is free, each port holds one accepted connection until a permit is
//! released, and further connections wait in the kernel's listen backlog.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::PREFACE;
use futures_core::future::BoxFuture;
use hyper::http::Extensions;
use prometheus::IntCounter;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

pub use super::UnidentifiedPeer;
use super::connection::{self, ListenerConfig, Protocol};
use super::handshake::{Handshake, Handshakes};
use super::http1::HEADER_TIMEOUT;
use super::socket::{Port, Stream};
use super::{Origin, Transport};
use crate::env::real::files::{self, ConnectionClass, ConnectionPermit};

/// The pause after a failed accept. Retrying immediately would spin while the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A first line of this length or more is not an HTTP/2 preface.
const FIRST_LINE_BYTES_MAX: usize = 1 << 10;

/// The byte counters of a port.
#[derive(Clone)]
pub struct Traffic {
    /// Bytes sent.
    pub sent: IntCounter,
    /// Bytes received.
    pub received: IntCounter,
}

/// Serves incoming connections until `stop` becomes true or its sender is dropped. Resolves when all connections have
/// closed.
///
/// The box keeps the connection loop in this crate, which is compiled for speed, whichever crate awaits it.
pub fn serve(
    port: Port,
    listener: Arc<ListenerConfig>,
    class: ConnectionClass,
    traffic: Option<Traffic>,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    Box::pin(accept_connections(port, listener, class, traffic, stop))
}

async fn accept_connections(
    port: Port,
    listener: Arc<ListenerConfig>,
    class: ConnectionClass,
    traffic: Option<Traffic>,
    mut stop: watch::Receiver<bool>,
) {
    let files = &files::of_this_process();
    let mut connections = JoinSet::new();
    let mut unidentified_peers = UnidentifiedPeers::default();
    let mut handshakes = Handshakes::new(&port, class);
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
                files.warn_open_failed(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let permit = match files.free_permit(class) {
            Some(permit) => permit,
            None => {
                files.warn_limit_reached(class);
                unidentified_peers.cut_one();
                tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => break,
                    permit = handshakes.acquire_or_evict(files.permit(class)) => permit,
                }
            }
        };
        let io = Counted { stream, traffic: traffic.clone(), _permit: permit };
        let unidentified = (class == ConnectionClass::Members).then(UnidentifiedPeer::default);
        let mut known = Extensions::new();
        from.into_iter().for_each(|from| _ = known.insert(from));
        unidentified.iter().for_each(|unidentified| _ = known.insert(unidentified.clone()));
        let spawn = |handshake: Handshake| {
            let io = handshake.complete(Box::new(io), from);
            connections.spawn(serve_one(io, known, listener.clone(), stop.clone()))
        };
        let connection = handshakes.begin(spawn).await;
        unidentified_peers.add(unidentified, connection);
    }
    drop(port);
    while connections.join_next().await.is_some() {}
}

async fn serve_one(
    io: impl Future<Output = Option<(Stream, Origin, Transport)>>,
    mut known: Extensions,
    listener: Arc<ListenerConfig>,
    mut stop: watch::Receiver<bool>,
) {
    let begun = async {
        let (mut io, origin, transport) = io.await?;
        known.insert(origin);
        known.insert(transport);
        Some((first_line(&mut io).await?, io))
    };
    let begun = tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => None,
        begun = begun => begun,
    };
    let Some((input, io)) = begun else { return };
    let protocol = if is_http1(&input) { Protocol::Http1 } else { Protocol::Http2 };
    // A gRPC client regards a member as available once it responds, so a starting member keeps it waiting.
    if protocol == Protocol::Http2
        && let Some(lifecycle) = listener.context.as_ref().map(|it| &it.lifecycle).filter(|it| it.is_starting())
    {
        tokio::select! {
            biased;
            () = lifecycle.draining() => return,
            () = lifecycle.ready() => {}
        }
    }
    // The connection yields on its own. Tokio's cooperative budget would needlessly delay hundreds of RPCs.
    tokio::task::unconstrained(connection::resume(io, protocol, input, known, listener, stop)).await;
}

/// Reads the first line, and possibly more. Returns `None` on timeout or if the connection closes.
async fn first_line(io: &mut Stream) -> Option<BytesMut> {
    let mut input = BytesMut::with_capacity(FIRST_LINE_BYTES_MAX);
    let reading = async {
        while input.len() < FIRST_LINE_BYTES_MAX && !input.iter().any(u8::is_ascii_control) {
            io.read_buf(&mut input).await.ok().filter(|bytes| 0 < *bytes)?;
        }
        Some(())
    };
    timeout(HEADER_TIMEOUT, reading).await.ok()??;
    Some(input)
}

/// Returns whether a connection that starts with `input` should be served as HTTP/1. A line of text without an HTTP
/// version is treated as an invalid HTTP/2 preface.
fn is_http1(input: &[u8]) -> bool {
    let line = input.split(u8::is_ascii_control).next().unwrap_or_default();
    let names_version = line.windows(5).any(|word| word == b"HTTP/") && !PREFACE.starts_with(line);
    names_version || line.is_empty() || FIRST_LINE_BYTES_MAX <= line.len()
}

/// Unidentified connections on the peer port. The oldest is closed when another connection is waiting for a permit, so
/// that clients that use the wrong port cannot lock members out.
#[derive(Default)]
struct UnidentifiedPeers(VecDeque<(UnidentifiedPeer, AbortHandle)>);

impl UnidentifiedPeers {
    fn add(&mut self, unidentified: Option<UnidentifiedPeer>, connection: AbortHandle) {
        let Some(unidentified) = unidentified else { return };
        self.0.retain(|(unidentified, connection)| {
            !connection.is_finished() && !unidentified.is_member.load(Ordering::Relaxed)
        });
        self.0.push_back((unidentified, connection));
    }

    fn cut_one(&mut self) {
        while let Some((unidentified, connection)) = self.0.pop_front() {
            if !connection.is_finished() && !unidentified.is_member.load(Ordering::Relaxed) {
                return connection.abort();
            }
        }
    }
}

/// A connection whose bytes are counted.
struct Counted {
    stream: Stream,
    traffic: Option<Traffic>,
    /// The connection permit, which is released together with the file descriptor.
    _permit: ConnectionPermit,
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
