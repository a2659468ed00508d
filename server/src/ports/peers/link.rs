//! The outgoing link to one member. It has two lanes, each with its own queue, connection and long-lived stream.
//!
//! The lanes use separate connections because HTTP/2 streams on one connection share a TCP stream, in which a heartbeat
//! would be delayed behind megabytes of entries. When a lane fails, it drops its queued messages (Raft resends them),
//! notifies the local member and reconnects: immediately the first time, and then with exponential backoff.
//!
//! If that first attempt is *refused*, nothing is listening at the address, so the peer's process has exited. The lane
//! reports this as [`Inbound::Reset`]. An attempt that succeeds or times out allows no such conclusion.
//!
//! Each connection also carries the peer's messages while the peer's own connection does not work, so one member of
//! each pair needs to be able to connect. The lane subscribes to them with `Reverse.Receive`. The response to that call
//! also confirms that the connection reaches the right member. Until then, the lane prefers the stream that the peer has
//! offered, because an address may accept connections and then drop their data.
#![allow(clippy::disallowed_methods, reason = "this is where the real clocks are read")]

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::health::HealthCheckRequest;
use evenkeel_proto::health::health_client::HealthClient;
use evenkeel_proto::peer::peer_client::PeerClient;
use evenkeel_proto::peer::reverse_client::ReverseClient;
use evenkeel_proto::peer::{Frame, Subscription};
use futures_core::Stream;
use futures_util::StreamExt;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::inbound::{FRAME_BYTES_MAX, Own, PING_INTERVAL, PING_TIMEOUT};
use super::lane::{Push, Queue};
use crate::env::queue::{Limits, Sender};
use crate::env::{Inbound, MessageKind, Peer};
use crate::metrics::PeerOut;
use crate::transport::dial::dial_peer;
use crate::transport::tls::Tls;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A refused attempt costs little, and a process that starts at the address must soon hear of this cluster.
const REFUSED_PAUSE_MAX: Duration = Duration::from_millis(100);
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
    activity: Arc<Activity>,
}

struct Activity {
    counters: PeerOut,
    /// The number of open streams to the peer, including reverse ones.
    open: AtomicUsize,
}

impl Link {
    pub(super) fn open(peer: Peer, tls: Option<&Tls>, own: &Own, counters: PeerOut) -> Link {
        let inbox = own.inbox.clone();
        let (urgent, bulk) = (Queue::new(URGENT), Queue::new(BULK));
        let activity = Arc::new(Activity { counters, open: AtomicUsize::new(0) });
        let lane = |queue: &Arc<Queue>, name| {
            let lane = Lane {
                name,
                peer: peer.clone(),
                tls: tls.cloned(),
                queue: Arc::clone(queue),
                own: own.clone(),
                activity: Arc::clone(&activity),
            };
            tokio::spawn(lane.run())
        };
        let lanes = [lane(&urgent, "urgent"), lane(&bulk, "bulk")];
        Link { peer, urgent, bulk, lanes, inbox, activity }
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
            lane.abort();
        }
        self.urgent.end_reverse();
        self.bulk.end_reverse();
    }
}

struct Lane {
    name: &'static str,
    peer: Peer,
    tls: Option<Tls>,
    queue: Arc<Queue>,
    own: Own,
    activity: Arc<Activity>,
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
        let mut reported_reverse = false;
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
                (reported, reported_reverse) = ([false; 2], false);
            }
            if !std::mem::replace(&mut reported[usize::from(refused)], true) {
                tracing::warn!(%peer, url, lane = self.name, %reason, "lost the connection to a peer");
            }
            self.activity.counters.failures.inc();
            let (was_direct, has_exited) = (self.queue.set_direct(false), was_up && refused);
            if was_direct || has_exited || !self.queue.has_reverse() {
                self.queue.clear();
                let news = if has_exited { Inbound::Reset { peer } } else { Inbound::Down { peer } };
                if self.own.inbox.send(news).await.is_err() {
                    return; // the member has stopped
                }
            } else if pause == PAUSE_MAX && !std::mem::replace(&mut reported_reverse, true) {
                tracing::warn!(%peer, url, lane = self.name, %reason, "cannot connect to a peer; using its connection instead");
            }
            was_up = lived.is_some();
            if !held {
                let arrival = self.own.arrivals.notified();
                tokio::time::sleep(PAUSE_MIN).await;
                let limit = if refused { REFUSED_PAUSE_MAX } else { PAUSE_MAX };
                _ = tokio::time::timeout(pause.min(limit) - PAUSE_MIN, arrival).await;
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
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES)
                .http2_keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true)
        };
        let channel = match dial_peer(url, self.tls.as_ref(), tune).await {
            Ok(channel) => channel,
            Err(error) => return Broken::unconnected(&error),
        };
        let connected = Instant::now();
        let _open = Open::new(&self.activity);
        let mut client = PeerClient::new(channel.clone()).max_encoding_message_size(usize::MAX);
        let ended = tokio::select! {
            biased;
            ended = client.stream(self.queue.drain()) => ended,
            never = self.receive(channel.clone()), if self.own.is_two_way => match never {},
            never = self.measure(channel), if self.name == "urgent" => match never {},
        };
        let (mistaken, reason) = match ended {
            Ok(_) => (false, "the peer ended the stream".to_owned()),
            // The receiver detects a cluster or member ID mismatch on the first message.
            Err(status) => {
                (status.code() == Code::FailedPrecondition, format!("{:?}: {}", status.code(), error_message(&status)))
            }
        };
        Broken { lived: Some(connected.elapsed()), refused: false, mistaken, reason }
    }

    /// Receives the messages that the peer cannot send on its own connection.
    async fn receive(&self, channel: Channel) -> Infallible {
        let mut client = ReverseClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX);
        let (Own { me, cluster, .. }, mut pause) = (&self.own, PAUSE_MIN);
        let subscription =
            Subscription { cluster_id: *cluster, from: me.0, to: self.peer.id.0, is_bulk: self.name == "bulk" };
        loop {
            match client.receive(subscription).await.map_err(|status| status.code()) {
                Ok(frames) => {
                    self.queue.set_direct(true);
                    _ = self.own.receive(frames.into_inner()).await;
                    pause = PAUSE_MIN;
                }
                // The peer has not learned of this member yet.
                Err(Code::NotFound) => _ = self.queue.set_direct(true),
                Err(Code::Unimplemented) => {
                    self.queue.set_direct(true);
                    return std::future::pending().await;
                }
                Err(_) => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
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
                self.activity.counters.round_trip.observe(began.elapsed().as_secs_f64());
            }
        }
    }
}

/// Sends a peer RPC to the member that listens at `url`, on a new connection.
pub(super) async fn ask(url: &str, tls: Option<&Tls>, bytes: Bytes) -> Result<Bytes, String> {
    let channel = dial_peer(url, tls, |endpoint| endpoint).await.map_err(|error| chain(&error))?;
    let answered = PeerClient::new(channel).ask(Frame { envelope: bytes }).await;
    answered.map(|answer| answer.into_inner().envelope).map_err(|status| error_message(&status))
}

/// A guard that marks the peer as active while any stream to it is open, regardless of how the stream ends.
struct Open(Arc<Activity>);

impl Open {
    fn new(activity: &Arc<Activity>) -> Open {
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
fn error_message(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), chain)
}
