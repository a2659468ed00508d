//! From a connection that was accepted to one on which HTTP can begin.
//!
//! Nobody can block a port by connecting and saying nothing: a handshake has a deadline, and when too many are under way, or
//! connections run out, the oldest gives way. Not one that has only just begun, or in a rush of honest clients none would end.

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
use crate::env::files::Guests;
use crate::service::Origin;

/// A handshake takes no longer; as etcd's.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Under way on one port with TLS.
const HANDSHAKES_MAX: usize = 512;
/// A handshake has so long before it must give way to another.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(1);
/// Refusals of one port that are logged in a second.
const LOGGED_PER_SECOND: u32 = 20;
/// What every connection with TLS begins with.
const TLS_FIRST_BYTE: u8 = 0x16;

/// The handshakes of one port.
pub struct Handshakes {
    rules: Arc<Rules>,
    room: Arc<Semaphore>,
    /// Oldest first, with some that have ended.
    under_way: VecDeque<(Instant, Weak<OwnedSemaphorePermit>, AbortHandle)>,
}

/// The right to one handshake.
pub struct Handshake {
    rules: Arc<Rules>,
    _room: Arc<OwnedSemaphorePermit>,
}

struct Rules {
    tls: Option<Tls>,
    takes_plain: bool,
    guests: Guests,
    /// Refusals since this moment.
    refused: Mutex<(Instant, u32)>,
}

impl Handshakes {
    /// None yet.
    pub fn new(port: &Port, guests: Guests) -> Handshakes {
        let rules = Rules {
            tls: port.tls.clone(),
            takes_plain: port.takes_plain,
            guests,
            refused: Mutex::new((Instant::now(), 0)),
        };
        let most = if rules.tls.is_some() { HANDSHAKES_MAX } else { Semaphore::MAX_PERMITS };
        Handshakes { rules: Arc::new(rules), room: Arc::new(Semaphore::new(most)), under_way: VecDeque::new() }
    }

    /// Waits for room, and has `spawn` start the task of the connection.
    pub async fn begin(&mut self, spawn: impl FnOnce(Handshake) -> AbortHandle) -> AbortHandle {
        let room = Arc::new(self.making_room(self.room.clone().acquire_owned()).await.expect("never closed"));
        let alive = Arc::downgrade(&room);
        let task = spawn(Handshake { rules: self.rules.clone(), _room: room });
        if self.rules.tls.is_some() {
            self.under_way.retain(|(_, alive, _)| 0 < alive.strong_count());
            self.under_way.push_back((Instant::now(), alive, task.clone()));
        }
        task
    }

    /// Waits for something of which handshakes hold some. The oldest ends for it, once its grace is over.
    pub async fn making_room<T>(&mut self, wanted: impl Future<Output = T>) -> T {
        // Unconstrained: a task that has only used up its turn must not take that for a lack of room.
        let mut wanted = std::pin::pin!(tokio::task::unconstrained(wanted));
        while let Some((began, ..)) = self.under_way.front() {
            tokio::select! {
                biased;
                got = &mut wanted => return got,
                () = sleep_until(*began + HANDSHAKE_GRACE) => {}
            }
            let (_, alive, task) = self.under_way.pop_front().expect("just seen");
            if 0 < alive.strong_count() {
                task.abort();
                self.rules.tell(None, &io::Error::other("its handshake was the oldest of too many"));
                break;
            }
        }
        wanted.await
    }
}

/// What a connection has turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Clear,
    Tls,
}

impl Handshake {
    /// The connection once a first byte of HTTP has come; none when it was refused, or says nothing.
    pub async fn complete(self, stream: Stream, from: Option<SocketAddr>) -> Option<(Stream, Origin, Transport)> {
        let address = from.map(|from| from.ip());
        let Some(tls) = &self.rules.tls else {
            return Some((speaks(stream).await?, Origin { address, name: None }, Transport::Clear));
        };
        let shaken = timeout(HANDSHAKE_TIMEOUT, async {
            // Who hangs up without a word has only looked whether the port is open.
            let Some((first, stream)) = first_byte(stream).await else { return Ok(None) };
            match first {
                TLS_FIRST_BYTE => {
                    tls.accept(stream, address).await.map(|(stream, name)| Some((stream, name, Transport::Tls)))
                }
                _ if self.rules.takes_plain => Ok(Some((stream, None, Transport::Clear))),
                _ => Err(io::Error::other("first record does not look like a TLS handshake")),
            }
        });
        let shaken = shaken.await.unwrap_or_else(|_| Err(io::Error::other("the TLS handshake timed out")));
        let (stream, name, transport) = shaken.inspect_err(|error| self.rules.tell(from, error)).ok()??;
        drop(self);
        Some((speaks(stream).await?, Origin { address, name }, transport))
    }
}

/// Who says nothing holds a file descriptor for nothing.
async fn speaks(stream: Stream) -> Option<Stream> {
    Some(timeout(HEADER_TIMEOUT, first_byte(stream)).await.ok()??.1)
}

/// The first byte, and the stream with that byte still in it. Later reads pass the buffer by.
async fn first_byte(stream: Stream) -> Option<(u8, Stream)> {
    let mut stream = BufReader::with_capacity(1, stream);
    let first = *stream.fill_buf().await.ok()?.first()?;
    Some((first, Box::new(stream)))
}

impl Rules {
    fn tell(&self, from: Option<SocketAddr>, error: &io::Error) {
        let (since, count) = &mut *self.refused.lock().expect("not poisoned");
        if Duration::from_secs(1) <= since.elapsed() {
            (*since, *count) = (Instant::now(), 0);
        }
        *count += 1;
        if *count <= LOGGED_PER_SECOND {
            let endpoint = if self.guests == Guests::Members { "peer" } else { "client" };
            let remote_addr = from.map(tracing::field::display);
            tracing::warn!(remote_addr, %error, "rejected connection on {endpoint} endpoint");
        }
    }
}
