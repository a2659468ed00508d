//! The outgoing link to one member. It has two lanes, each with its own queue, connection and long-lived stream.
//!
//! The lanes use separate connections because HTTP/2 streams on one connection share a TCP stream, in which a heartbeat
//! would be delayed behind megabytes of entries. When a lane fails, it drops its queued messages (Raft resends them),
//! notifies the local member and reconnects: immediately the first time, and then with exponential backoff.
//!
//! If that first attempt is *refused*, nothing is listening at the address, so the peer's process has exited. The lane
//! reports this as [`Inbound::Reset`]. An attempt that succeeds or times out allows no such conclusion. A dying process
//! closes its sockets one by one, so its port may still accept the first attempt. If that fails within [`DYING_MAX`], the lane
//! tries the same URL once more before it moves to the next, and a refusal of this second attempt counts too. A proxy refuses
//! nothing, so an exit behind one costs an election timeout.
//!
//! [`Exchange`] decides whether a connection works. Each connection also carries the peer's messages while the peer's own connection does not work, so one member of
//! each pair needs to be able to connect. The lane subscribes to them with `Reverse.Receive`. The response to that call
//! also confirms that the connection reaches the right member. Until then, the lane prefers the stream that the peer has
//! offered, because an address may accept connections and then drop their data.
//!
//! A member allows 40 s for a name lookup and 2 s for each address. The peer acknowledges each connection once a
//! second, and the member reconnects after 4 s without that, or after a GOAWAY. `etcd_network_active_peers` counts a
//! peer only while it responds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::Connector;
use evenkeel_proto::peer::Frame;
use evenkeel_raft::{Mutants, mutant};
use evenkeel_types::thresholds;
use futures_core::Stream;
use futures_util::StreamExt;
use prost::Message;
use tokio::task::JoinHandle;
use tonic::Code;

use super::connection::{Connection, Response};
use super::exchange::{Exchange, FIRST_ACK_TIMEOUT};
use super::inbound::Own;
use super::lane::{Push, Queue};
use crate::env::queue::{Limits, Sender};
use crate::env::{Clock, Inbound, MessageKind, Peer};
use crate::metrics::PeerOut;

pub(super) const PAUSE_MIN: Duration = Duration::from_millis(50);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A refused attempt costs little, and a process that starts at the address must soon hear of this cluster.
const REFUSED_PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a dying process may keep its port open after it has closed a connection.
pub(super) const DYING_MAX: Duration = Duration::from_secs(1);
/// The maximum size of the response to a unary call.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

const URGENT: Limits = Limits { items: 4_096, bytes: 4 << 20 };

/// Both lanes to one member. Dropping it ends both lanes.
pub(super) struct Link {
    pub(super) peer: Peer,
    urgent: Arc<Queue>,
    bulk: Arc<Queue>,
    lanes: [JoinHandle<()>; 2],
    inbox: Sender<Inbound>,
    activity: Arc<Activity>,
    mutants: Mutants,
}

pub(super) struct Activity {
    pub(super) counters: PeerOut,
    /// The number of streams that the peer has responded to or has opened.
    open: AtomicUsize,
}

impl Link {
    pub(super) fn open(peer: Peer, connector: &Arc<dyn Connector>, own: &Own, counters: PeerOut) -> Link {
        let inbox = own.inbox.clone();
        let bulk = Limits { items: thresholds::PEER_QUEUE.get(), bytes: thresholds::PEER_QUEUE_BYTES.get() };
        let urgent = Queue::new(URGENT);
        let bulk = Queue::new(bulk);
        let activity = Arc::new(Activity { counters, open: AtomicUsize::new(0) });
        let lane = |queue: &Arc<Queue>, name| {
            let lane = Lane {
                name,
                peer: peer.clone(),
                connector: connector.clone(),
                queue: Arc::clone(queue),
                own: own.clone(),
                activity: Arc::clone(&activity),
            };
            tokio::spawn(lane.run())
        };
        let lanes = [lane(&urgent, "urgent"), lane(&bulk, "bulk")];
        Link { peer, urgent, bulk, lanes, inbox, activity, mutants: own.mutants }
    }

    /// Returns whether at least one lane has an open stream.
    pub(super) fn is_up(&self) -> bool {
        0 < self.activity.open.load(Ordering::Relaxed)
    }

    /// Returns the stream with which the peer receives a lane's messages on its own connection.
    pub(super) fn reverse(&self, is_bulk: bool) -> impl Stream<Item = Frame> + use<> {
        let open = Open::new(&self.activity);
        if is_bulk { &self.bulk } else { &self.urgent }.reverse().inspect(move |_| _ = &open)
    }

    pub(super) fn send(&self, kind: MessageKind, bytes: Bytes) {
        let size = bytes.len() as u64;
        let queue = match kind {
            MessageKind::Vote | MessageKind::Heartbeat | MessageKind::Read | MessageKind::Ask => &self.urgent,
            MessageKind::Append | MessageKind::Propose | MessageKind::Snapshot => &self.bulk,
        };
        match queue.push(bytes) {
            Push::Queued => self.activity.counters.sent_bytes.inc_by(size),
            Push::FirstDropped => {
                self.activity.counters.failures.inc();
                if kind == MessageKind::Append {
                    // Raft will resend all of these entries, so the queued messages would only delay the resent ones.
                    queue.clear();
                }
                // If the inbox is full too, the next drop after the queue has made progress reports the failure.
                let _ = self.inbox.try_send(Inbound::Down { peer: self.peer.id });
            }
            Push::Dropped => self.activity.counters.failures.inc(),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for lane in &self.lanes {
            mutant!(self.mutants, LanesOutliveLink => continue);
            lane.abort();
        }
        self.urgent.end_reverse();
        self.bulk.end_reverse();
    }
}

struct Lane {
    name: &'static str,
    peer: Peer,
    connector: Arc<dyn Connector>,
    queue: Arc<Queue>,
    own: Own,
    activity: Arc<Activity>,
}

/// How an attempt to stream ended.
struct Broken {
    /// How long the connection was up after the peer's first response, if there was one.
    lived: Option<Duration>,
    /// The connection was refused.
    refused: bool,
    /// The address belongs to a different member or cluster.
    mistaken: bool,
    /// The stream has ended after a GOAWAY, and no message was lost.
    drained: bool,
    reason: String,
}

/// What the last attempt has shown about the peer's process at the lane's current URL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    /// It has responded.
    Running,
    /// It responded to the attempt before, and the last one has failed quickly without being refused.
    MaybeDying,
    /// It has not responded recently, so a refusal does not show that it has just exited.
    Unknown,
}

impl Process {
    /// Returns the state after an attempt that has lasted for `duration`.
    fn after(self, attempt: &Broken, duration: Duration) -> Process {
        if attempt.lived.is_some() {
            Process::Running
        } else if self == Process::Running && !attempt.refused && duration < DYING_MAX {
            Process::MaybeDying
        } else {
            Process::Unknown
        }
    }
}

impl Lane {
    async fn run(self) {
        let mut urls = self.peer.urls.iter().cycle();
        let Some(mut url) = urls.next() else { return };
        let mut pause = PAUSE_MIN;
        // Log once if the peer is unreachable for another reason, such as a bad certificate, and once if it refuses the
        // connection.
        let mut reported = [false; 2];
        let mut reported_reverse = false;
        let mut process = Process::Unknown;
        let mut heard = (None, Duration::ZERO);
        loop {
            let began = self.own.clock.monotonic();
            let attempt = self.stream(url).await;
            let has_exited = attempt.refused && process != Process::Unknown;
            process = process.after(&attempt, self.own.clock.monotonic() - began);
            mutant!(self.own.mutants, DyingProcessHidesExit, when process == Process::MaybeDying => process = Process::Unknown);
            let Broken { lived, refused, mistaken, drained, reason } = attempt;
            let peer = self.peer.id;
            // A connection that fails immediately does not count as established, because a starting process accepts
            // connections but ends their streams.
            let held = !mistaken && lived.is_some_and(|lived| PAUSE_MIN <= lived);
            if held {
                pause = PAUSE_MIN;
                (reported, reported_reverse) = ([false; 2], false);
            }
            if held && drained {
                continue;
            }
            self.end_silent_reverse(&mut heard);
            if !std::mem::replace(&mut reported[usize::from(refused)], true) {
                tracing::warn!(%peer, url, lane = self.name, %reason, "lost the connection to a peer");
            }
            self.activity.counters.failures.inc();
            let was_direct = self.queue.set_direct(false);
            if was_direct || has_exited || !self.queue.has_reverse() {
                self.queue.clear();
                let news = if has_exited { Inbound::Reset { peer } } else { Inbound::Down { peer } };
                if self.own.inbox.send(news).await.is_err() {
                    return; // the member has stopped
                }
            } else if pause == PAUSE_MAX && !std::mem::replace(&mut reported_reverse, true) {
                tracing::warn!(%peer, url, lane = self.name, %reason, "cannot connect to a peer; using its connection instead");
            }
            mutant!(self.own.mutants, LaneGivesUp, when has_exited => return);
            if !held {
                let arrival = self.own.arrivals.notified();
                self.own.clock.sleep(PAUSE_MIN).await;
                let limit = if refused { REFUSED_PAUSE_MAX } else { PAUSE_MAX };
                tokio::select! {
                    biased;
                    () = arrival => {}
                    () = self.own.clock.sleep(pause.min(limit) - PAUSE_MIN) => {}
                }
                pause = (pause * 2).min(PAUSE_MAX);
                if process != Process::MaybeDying && 1 < self.peer.urls.len() {
                    url = urls.next().expect("the URL cycle is endless");
                    process = Process::Unknown;
                }
            }
        }
    }

    /// A proxy may keep a reverse stream open after the peer is gone. A peer that offers one also sends probes, so its silence
    /// shows that. `heard` has the bytes that it had sent, and when that number was first seen.
    fn end_silent_reverse(&self, heard: &mut (Option<u64>, Duration)) {
        let received = || self.own.metrics.inbound(self.peer.id.0).received_bytes.get();
        let bytes = self.queue.has_reverse().then(received);
        let now = self.own.clock.monotonic();
        if bytes != heard.0 || bytes.is_none() {
            *heard = (bytes, now);
        } else if heard.1 + FIRST_ACK_TIMEOUT <= now {
            self.queue.end_reverse();
        }
    }

    /// Connects and sends queued messages until the stream fails.
    async fn stream(&self, url: &str) -> Broken {
        let io = match self.connector.connect(url).await {
            Ok(io) => io,
            Err(error) => {
                let refused = error.kind() == io::ErrorKind::ConnectionRefused;
                return Broken { lived: None, refused, mistaken: false, drained: false, reason: error.to_string() };
            }
        };
        let clock = &self.own.clock;
        let limits = evenkeel_http2::Limits {
            stream_window: thresholds::PEER_WINDOW_BYTES.get() as u32,
            ping_interval: None,
            preface_timeout: FIRST_ACK_TIMEOUT,
            ..Default::default()
        };
        let connection = Connection::new(io, url, limits, clock.clone());
        let mut exchange =
            Exchange::new(connection, &self.own, self.peer.id, self.name == "bulk", &self.queue, &self.activity);
        let (mistaken, reason) = match exchange.run().await {
            Ok(status) if status.code() == Code::Ok => (false, "the peer ended the stream".to_owned()),
            // The receiver detects a cluster or member ID mismatch on the first message.
            Ok(status) => {
                (status.code() == Code::FailedPrecondition, format!("{:?}: {}", status.code(), status.message()))
            }
            Err(error) => (false, error.to_string()),
        };
        let lived = exchange.responded_at().map(|at| clock.monotonic() - at);
        Broken { lived, refused: false, mistaken, drained: exchange.is_drained(), reason }
    }
}

/// Sends a peer RPC to the member that listens at `url`, on a new connection.
pub(super) async fn ask(
    connector: &dyn Connector,
    clock: Arc<dyn Clock>,
    url: &str,
    envelope: Bytes,
) -> io::Result<Bytes> {
    let mut connection = Connection::new(connector.connect(url).await?, url, Default::default(), clock);
    connection.call("/evenkeel.peer.Peer/Ask", &Frame { envelope }, RESPONSE_BYTES_MAX);
    loop {
        match connection.next(None).await? {
            Some((_, Response::Message(frame))) => return Ok(Frame::decode(frame)?.envelope),
            Some((_, Response::End(status))) => return Err(io::Error::other(status.message())),
            Some((_, Response::Headers | Response::GoAway)) | None => {}
        }
    }
}

/// A guard that marks the peer as active while any stream to it is open, regardless of how the stream ends.
pub(super) struct Open(Arc<Activity>);

impl Open {
    pub(super) fn new(activity: &Arc<Activity>) -> Open {
        if activity.open.fetch_add(1, Ordering::AcqRel) == 0 {
            activity.counters.active.set(1);
        }
        Open(Arc::clone(activity))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let Activity { open, counters } = &*self.0;
        if open.fetch_sub(1, Ordering::AcqRel) == 1 {
            counters.active.set(0);
            counters.disconnected.inc();
        }
    }
}
