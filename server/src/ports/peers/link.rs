//! The outgoing link to one member. It has two lanes, each with its own queue, connection and long-lived stream.
//!
//! The lanes use separate connections because HTTP/2 streams on one connection share a TCP stream, in which a heartbeat
//! would be delayed behind megabytes of entries. When a lane fails, it drops its queued messages (Raft resends them),
//! notifies the local member and reconnects: immediately the first time, and then with exponential backoff.
//!
//! If that first attempt is *refused*, nothing is listening at the address, so the peer's process has exited. The lane
//! reports this as [`Inbound::Reset`]. An attempt that succeeds or times out allows no such conclusion.
#![allow(clippy::disallowed_methods, reason = "this is where the real clocks are read")]

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::health::HealthCheckRequest;
use evenkeel_proto::health::health_client::HealthClient;
use evenkeel_proto::peer::Frame;
use evenkeel_proto::peer::peer_client::PeerClient;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::inbound::Own;
use super::lane::{Push, Queue};
use crate::env::queue::{Limits, Sender};
use crate::env::{Inbound, MessageKind, Peer};
use crate::metrics::PeerOut;
use crate::transport::dial::dial;
use crate::transport::tls::Tls;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// An idle connection is pinged, and closed if the ping times out.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(2);
const WINDOW_BYTES: u32 = 16 << 20;

const URGENT: Limits = Limits { items: 4_096, bytes: 4 << 20 };
const BULK: Limits = Limits { items: 8_192, bytes: 64 << 20 };

/// Both lanes to one member. Dropping it ends both lanes.
pub(super) struct Link {
    pub(super) peer: Peer,
    urgent: Arc<Queue>,
    bulk: Arc<Queue>,
    lanes: [JoinHandle<()>; 2],
    inbox: Sender<Inbound>,
    counters: PeerOut,
    /// The number of lanes with an open stream.
    open: Arc<AtomicUsize>,
}

impl Link {
    pub(super) fn open(peer: Peer, tls: Option<&Tls>, own: &Own, counters: PeerOut) -> Link {
        let inbox = own.inbox.clone();
        let (urgent, bulk) = (Queue::new(URGENT), Queue::new(BULK));
        let open = Arc::new(AtomicUsize::new(0));
        let lane = |queue: &Arc<Queue>, name| {
            let lane = Lane {
                name,
                peer: peer.clone(),
                tls: tls.cloned(),
                queue: Arc::clone(queue),
                inbox: inbox.clone(),
                arrivals: own.arrivals.clone(),
                counters: counters.clone(),
                open: Arc::clone(&open),
            };
            tokio::spawn(lane.run())
        };
        let lanes = [lane(&urgent, "urgent"), lane(&bulk, "bulk")];
        Link { peer, urgent, bulk, lanes, inbox, counters, open }
    }

    /// Returns whether at least one lane has an open stream.
    pub(super) fn is_up(&self) -> bool {
        0 < self.open.load(Ordering::Relaxed)
    }

    pub(super) fn send(&self, kind: MessageKind, bytes: Bytes) {
        let size = bytes.len() as u64;
        let queue = match kind {
            MessageKind::Vote | MessageKind::Heartbeat | MessageKind::Read | MessageKind::Ask => &self.urgent,
            MessageKind::Append | MessageKind::Propose | MessageKind::Snapshot => &self.bulk,
        };
        match queue.push(bytes) {
            Push::Queued => self.counters.sent_bytes.inc_by(size),
            Push::FirstDropped => {
                self.counters.failures.inc();
                if kind == MessageKind::Append {
                    // Raft will resend all of these entries, so the queued messages would only delay the resent ones.
                    queue.clear();
                }
                // If the inbox is full too, the next drop after the queue has made progress reports the failure.
                let _ = self.inbox.try_send(Inbound::Down { peer: self.peer.id });
            }
            Push::Dropped => self.counters.failures.inc(),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for lane in &self.lanes {
            lane.abort();
        }
    }
}

struct Lane {
    name: &'static str,
    peer: Peer,
    tls: Option<Tls>,
    queue: Arc<Queue>,
    inbox: Sender<Inbound>,
    arrivals: Arc<Notify>,
    counters: PeerOut,
    /// The number of this link's lanes that are up.
    open: Arc<AtomicUsize>,
}

/// How an attempt to stream ended.
struct Broken {
    /// How long the connection was up, if it ever was.
    lived: Option<Duration>,
    /// The connection was refused.
    refused: bool,
    /// The address belongs to a different member or cluster.
    mistaken: bool,
    reason: String,
}

impl Broken {
    fn unconnected(error: &(dyn std::error::Error + 'static)) -> Broken {
        Broken { lived: None, refused: is_refusal(error), mistaken: false, reason: chain(error) }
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
        // Whether the connection was up before this attempt.
        let mut was_up = false;
        loop {
            let Broken { lived, refused, mistaken, reason } = self.stream(url).await;
            let peer = self.peer.id;
            // A connection that fails immediately does not count as established, because a starting process accepts
            // connections but ends their streams.
            let held = !mistaken && lived.is_some_and(|lived| PAUSE_MIN <= lived);
            if held {
                pause = PAUSE_MIN;
                reported = [false; 2];
            }
            if !std::mem::replace(&mut reported[usize::from(refused)], true) {
                tracing::warn!(%peer, url, lane = self.name, %reason, "lost the connection to a peer");
            }
            self.counters.failures.inc();
            self.queue.clear();
            let news = if was_up && refused { Inbound::Reset { peer } } else { Inbound::Down { peer } };
            if self.inbox.send(news).await.is_err() {
                return; // the member has stopped
            }
            was_up = lived.is_some();
            if !held {
                let arrival = self.arrivals.notified();
                tokio::time::sleep(PAUSE_MIN).await;
                _ = tokio::time::timeout(pause - PAUSE_MIN, arrival).await;
                pause = (pause * 2).min(PAUSE_MAX);
                let next = urls.next().expect("the URL cycle is endless");
                was_up &= next == url;
                url = next;
            }
        }
    }

    /// Connects and sends queued messages until the stream fails.
    async fn stream(&self, url: &str) -> Broken {
        let tune = |endpoint: Endpoint| {
            endpoint
                .connect_timeout(CONNECT_TIMEOUT)
                .tcp_nodelay(true)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES)
                .http2_keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true)
        };
        let channel = match dial(url, self.tls.as_ref(), tune).await {
            Ok(channel) => channel,
            Err(error) => return Broken::unconnected(&error),
        };
        let connected = Instant::now();
        let _open = Open::new(self);
        let mut client = PeerClient::new(channel.clone()).max_encoding_message_size(usize::MAX);
        let ended = tokio::select! {
            biased;
            ended = client.stream(self.queue.drain()) => ended,
            never = self.measure(channel), if self.name == "urgent" => match never {},
        };
        let (mistaken, reason) = match ended {
            Ok(_) => (false, "the peer ended the stream".to_owned()),
            // The receiver detects a cluster or member ID mismatch on the first message.
            Err(status) => {
                (status.code() == Code::FailedPrecondition, format!("{:?}: {}", status.code(), said(&status)))
            }
        };
        Broken { lived: Some(connected.elapsed()), refused: false, mistaken, reason }
    }

    /// Measures round-trip times. The peer port of every release rejects a client RPC immediately, without involving
    /// its member.
    async fn measure(&self, channel: Channel) -> Infallible {
        let mut client = HealthClient::new(channel);
        loop {
            tokio::time::sleep(ROUND_TRIP_INTERVAL).await;
            let began = Instant::now();
            if client
                .check(HealthCheckRequest::default())
                .await
                .is_err_and(|status| status.code() == Code::Unimplemented)
            {
                self.counters.round_trip.observe(began.elapsed().as_secs_f64());
            }
        }
    }
}

/// Sends a peer RPC to the member that listens at `url`, on a new connection.
pub(super) async fn ask(url: &str, tls: Option<&Tls>, bytes: Bytes) -> Result<Bytes, String> {
    let channel =
        dial(url, tls, |endpoint| endpoint.connect_timeout(CONNECT_TIMEOUT)).await.map_err(|error| chain(&error))?;
    let answered = PeerClient::new(channel).ask(Frame { envelope: bytes }).await;
    answered.map(|answer| answer.into_inner().envelope).map_err(|status| said(&status))
}

/// A guard that marks the peer as active while any lane to it is up, regardless of how the lane ends.
struct Open<'a>(&'a Lane);

impl Open<'_> {
    fn new(lane: &Lane) -> Open<'_> {
        if lane.open.fetch_add(1, Ordering::AcqRel) == 0 {
            lane.counters.active.set(1);
        }
        Open(lane)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let Lane { open, counters, .. } = self.0;
        if open.fetch_sub(1, Ordering::AcqRel) == 1 {
            counters.active.set(0);
            counters.disconnected.inc();
        }
    }
}

/// Returns whether the connection was refused, which means that the machine is reachable but nothing is listening.
fn is_refusal(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Formats an error with its chain of causes, because tonic's own message is only "transport error".
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

/// Returns the peer's error message, or the transport error if the peer did not respond.
fn said(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), chain)
}
