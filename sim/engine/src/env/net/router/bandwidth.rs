//! The part of the router that makes bytes wait for bandwidth before they travel.
//!
//! A link carries an urgent and a bulk stream, as the server's peer transport does, and the connections of the clients
//! that are located at its sender or receiver. A path without a bandwidth limit has no queue.
//!
//! The lowest limit applies. The links of a member do not share a limit, and TCP slow start and the queues of network
//! routers are not simulated.

use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_types::env::MessageKind;

use super::{Delivery, Outgoing, Router};
use crate::env::net::bottleneck::{Bottleneck, Flow};

/// The capacity of the urgent stream's send queue, in messages and in bytes, as in `server/lib/src/ports/peers/link.rs`.
const URGENT_MAX: (usize, usize) = (4_096, 4 << 20);
/// The capacity of the bulk stream's send queue.
const BULK_MAX: (usize, usize) = (8_192, 64 << 20);
/// The bytes of each stream that the kernel still transmits after the sending process has ended.
pub(super) const SOCKET_BYTES: usize = 128 << 10;

/// One direction of a network path that can have a bandwidth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Path {
    /// From the first station to the second.
    Link(NodeId, NodeId),
    /// From all clients to a station.
    Requests(NodeId),
    /// From a station to all its clients.
    Responses(NodeId),
}

/// A write to a client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The ID of the connection.
    pub connection: u64,
    /// Whether the client wrote it.
    pub is_request: bool,
}

/// What waits for bandwidth.
pub(super) enum Queued {
    Message(Outgoing),
    Segment(Segment),
}

const fn stream(kind: MessageKind) -> (Flow, (usize, usize)) {
    match kind {
        MessageKind::Vote | MessageKind::Heartbeat | MessageKind::Read | MessageKind::Ask => (Flow::Urgent, URGENT_MAX),
        MessageKind::Append | MessageKind::Propose | MessageKind::Snapshot => (Flow::Bulk, BULK_MAX),
    }
}

impl Router {
    /// Returns the current bandwidth of a path in bytes per second, or `None` if it is unlimited.
    pub fn bandwidth(&mut self, path: Path) -> Option<u64> {
        match path {
            Path::Link(from, to) => self.link(from, to).bandwidth(),
            Path::Requests(_) | Path::Responses(_) => self.client_bandwidths.get(&path).copied(),
        }
    }

    /// Sets the bandwidth of a path between a station and its clients.
    pub fn set_client_bandwidth(&mut self, now: Duration, path: Path, bandwidth: Option<u64>) {
        self.transmit(now);
        match bandwidth {
            Some(bandwidth) => self.client_bandwidths.insert(path, bandwidth),
            None => self.client_bandwidths.remove(&path),
        };
        self.update_bandwidths();
    }

    /// Applies changed limits to the bytes that are already waiting.
    pub(super) fn update_bandwidths(&mut self) {
        for path in self.busy.keys().copied().collect::<Vec<_>>() {
            let bandwidth = self.bandwidth(path);
            self.busy.entry(path).and_modify(|bottleneck| bottleneck.bandwidth = bandwidth);
        }
    }

    /// Queues a write to a client connection. [`Router::pop_segment`] returns it once it has been transmitted. The
    /// connection's own buffer limits how much it can queue.
    pub fn send_segment(&mut self, now: Duration, path: Path, segment: Segment, bytes: usize) {
        self.transmit(now);
        self.bottleneck(now, path).push(Flow::Client(segment.connection), bytes, Queued::Segment(segment));
    }

    /// Removes and returns the next write to a client connection that has been transmitted.
    pub fn pop_segment(&mut self, now: Duration) -> Option<Segment> {
        self.transmit(now);
        self.segments.pop_front()
    }

    /// Transmits what the bandwidth allows until `now`. Call this before a rule is added or removed, because a new
    /// limit applies from the last time that the router was given.
    pub fn transmit(&mut self, now: Duration) {
        let mut done = Vec::new();
        self.busy.retain(|_, bottleneck| {
            done.extend(std::iter::from_fn(|| bottleneck.pop(now)));
            !bottleneck.is_idle()
        });
        for (at, queued) in done {
            match queued {
                Queued::Message(message) if self.link(message.from, message.to).blocks(message.kind) => {
                    self.counters.of_mut(message.kind).lost += 1;
                }
                Queued::Message(message) => _ = self.depart(at, message),
                Queued::Segment(segment) => self.segments.push_back(segment),
            }
        }
    }

    /// Returns the next time at which a transmission ends.
    pub(super) fn next_transmitted(&self) -> Option<Duration> {
        if self.segments.is_empty() {
            self.busy.values().filter_map(Bottleneck::next_done).min()
        } else {
            Some(Duration::ZERO)
        }
    }

    /// Queues a message on its stream. Like the real transport, a full queue drops the message and notifies the sender,
    /// and a dropped append also discards the waiting messages, because Raft sends their entries again.
    pub(super) fn enqueue(&mut self, now: Duration, path: Path, message: Outgoing) -> Delivery {
        let Outgoing { from, to, kind, len, .. } = message;
        let (flow, (messages_max, bytes_max)) = stream(kind);
        let bottleneck = self.bottleneck(now, path);
        let (messages, bytes) = bottleneck.queued(flow);
        if messages == 0 || (messages < messages_max && bytes + len <= bytes_max) {
            let delivery = message.flight.delivery(now);
            bottleneck.push(flow, len, Queued::Message(message));
            return delivery;
        }
        if kind == MessageKind::Append {
            bottleneck.truncate(flow, |messages, _| 1 < messages);
        }
        self.counters.of_mut(kind).full += 1;
        self.tell_down(now, from, to, true);
        Delivery::Full
    }

    /// Discards the messages that wait on a link, except for the oldest ones of each stream that fit into `kept_bytes`.
    pub(super) fn discard_queued(&mut self, from: NodeId, to: NodeId, kept_bytes: usize) {
        if let Some(bottleneck) = self.busy.get_mut(&Path::Link(from, to)) {
            for flow in [Flow::Urgent, Flow::Bulk] {
                bottleneck.truncate(flow, |_, bytes| kept_bytes < bytes);
            }
        }
    }

    fn bottleneck(&mut self, now: Duration, path: Path) -> &mut Bottleneck<Queued> {
        let bandwidth = self.bandwidth(path);
        self.busy.entry(path).or_insert_with(|| Bottleneck::new(now, bandwidth))
    }
}
