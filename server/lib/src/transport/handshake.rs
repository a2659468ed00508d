//! Prepares an accepted connection for HTTP: detects TLS, performs the handshake and waits for the first byte.
//!
//! Silent connections cannot block a port. Each handshake has a timeout, and the oldest handshake is aborted when too
//! many are in progress or the connection limit is reached. A handshake that has just started is not aborted, because
//! otherwise none would complete during a burst of legitimate clients.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::http1::HEADER_TIMEOUT;
use super::socket::{Port, Stream};
use super::tls::Tls;
use super::{Origin, Transport};
use crate::env::real::files::ConnectionClass;

/// The TLS handshake timeout, which is the same as etcd's.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent handshakes on one TLS port.
const HANDSHAKES_MAX: usize = 512;
/// A handshake may run this long before it can be aborted in favor of another connection.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(1);
/// The maximum number of rejected connections that one port logs per second.
const LOGGED_PER_SECOND: u32 = 20;
/// The first byte of every TLS connection.
const TLS_FIRST_BYTE: u8 = 0x16;

/// The handshakes of one port.
pub struct Handshakes {
    rules: Arc<Rules>,
    room: Arc<Semaphore>,
    /// The handshakes in progress, oldest first. May include some that have finished.
    under_way: VecDeque<(Instant, Weak<OwnedSemaphorePermit>, AbortHandle)>,
}

/// A permit for one handshake.
pub struct Handshake {
    rules: Arc<Rules>,
    _room: Arc<OwnedSemaphorePermit>,
}

struct Rules {
    tls: Option<Tls>,
    takes_plain: bool,
    class: ConnectionClass,
    /// The start of the current logging interval, and the number of rejected connections since then.
    refused: Mutex<(Instant, u32)>,
}

impl Handshakes {
    /// Creates the state for a port with no handshakes in progress.
    pub fn new(port: &Port, class: ConnectionClass) -> Handshakes {
        let rules = Rules {
            tls: port.tls.clone(),
            takes_plain: port.takes_plain,
            class,
            refused: Mutex::new((Instant::now(), 0)),
        };
        let most = if rules.tls.is_some() { HANDSHAKES_MAX } else { Semaphore::MAX_PERMITS };
        Handshakes { rules: Arc::new(rules), room: Arc::new(Semaphore::new(most)), under_way: VecDeque::new() }
    }

    /// Waits for a handshake permit, and then calls `spawn` to start the connection's task.
    pub async fn begin(&mut self, spawn: impl FnOnce(Handshake) -> AbortHandle) -> AbortHandle {
        let room = Arc::new(
            self.acquire_or_evict(self.room.clone().acquire_owned()).await.expect("the semaphore is never closed"),
        );
        let alive = Arc::downgrade(&room);
        let task = spawn(Handshake { rules: self.rules.clone(), _room: room });
        if self.rules.tls.is_some() {
            self.under_way.retain(|(_, alive, _)| 0 < alive.strong_count());
            self.under_way.push_back((Instant::now(), alive, task.clone()));
        }
        task
    }

    /// Waits for a resource that handshakes also hold. If it is not available, aborts the oldest handshake once that
    /// handshake's grace period has passed.
    pub async fn acquire_or_evict<T>(&mut self, wanted: impl Future<Output = T>) -> T {
        // Unconstrained, so that an exhausted tokio task budget is not mistaken for an unavailable resource.
        let mut wanted = std::pin::pin!(tokio::task::unconstrained(wanted));
        while let Some((began, ..)) = self.under_way.front() {
            tokio::select! {
                biased;
                got = &mut wanted => return got,
                () = sleep_until(*began + HANDSHAKE_GRACE) => {}
            }
            let (_, alive, task) = self.under_way.pop_front().expect("the queue is not empty");
            if 0 < alive.strong_count() {
                task.abort();
                self.rules
                    .log_failure(None, &io::Error::other("too many connections; aborted the oldest TLS handshake"));
                break;
            }
        }
        wanted.await
    }
}

impl Handshake {
    /// Returns the connection once its first byte of HTTP has arrived. Returns `None` if it is rejected or stays
    /// silent.
    pub async fn complete(self, stream: Stream, from: Option<SocketAddr>) -> Option<(Stream, Origin, Transport)> {
        let address = from.map(|from| from.ip());
        let Some(tls) = &self.rules.tls else {
            return Some((await_first_byte(stream).await?, Origin { address, name: None }, Transport::Clear));
        };
        let shaken = timeout(HANDSHAKE_TIMEOUT, async {
            // A client that disconnects without sending anything was only probing the port, so this is not an error.
            let Some((first, stream)) = first_byte(stream).await else { return Ok(None) };
            match first {
                TLS_FIRST_BYTE => {
                    tls.accept(stream, address).await.map(|(stream, name)| Some((stream, name, Transport::Tls)))
                }
                _ if self.rules.takes_plain => Ok(Some((stream, None, Transport::Clear))),
                _ => Err(io::Error::other("tls: first record does not look like a TLS handshake")),
            }
        });
        let shaken = shaken.await.unwrap_or_else(|_| Err(io::Error::other("the TLS handshake timed out")));
        let (stream, name, transport) = shaken.inspect_err(|error| self.rules.log_failure(from, error)).ok()??;
        drop(self);
        Some((await_first_byte(stream).await?, Origin { address, name }, transport))
    }
}

/// Waits for the first byte with a timeout, so that a silent client does not hold a file descriptor indefinitely.
async fn await_first_byte(stream: Stream) -> Option<Stream> {
    Some(timeout(HEADER_TIMEOUT, first_byte(stream)).await.ok()??.1)
}

/// Peeks at the first byte, and returns it with a stream that still contains it. Later reads bypass the buffer.
async fn first_byte(stream: Stream) -> Option<(u8, Stream)> {
    let mut stream = BufReader::with_capacity(1, stream);
    let first = *stream.fill_buf().await.ok()?.first()?;
    Some((first, Box::new(stream)))
}

impl Rules {
    fn log_failure(&self, from: Option<SocketAddr>, error: &io::Error) {
        let (since, count) = &mut *self.refused.lock().expect("not poisoned");
        if Duration::from_secs(1) <= since.elapsed() {
            (*since, *count) = (Instant::now(), 0);
        }
        *count += 1;
        if *count <= LOGGED_PER_SECOND {
            let endpoint = if self.class == ConnectionClass::Members { "peer" } else { "client" };
            let remote_addr = from.map(tracing::field::display);
            tracing::warn!(remote_addr, %error, "rejected connection on {endpoint} endpoint");
        }
    }
}
