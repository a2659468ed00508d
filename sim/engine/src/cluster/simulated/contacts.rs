//! Tracks recent network activity, to check whether a leader may reject a new member with "unhealthy cluster".
//!
//! By etcd's rule, the voters that have been connected for a while must form a quorum of the cluster with one more
//! voter. The check counts only voters that are certainly connected, so it accepts every rejection that a fault can
//! explain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::NodeId;
use evenkeel_types::env::MessageKind;

use crate::env::net::NetEvent;
use crate::observe::message_peek::is_request_or_relayed;

/// The recent contacts between members, collected from network events.
#[derive(Clone, Default)]
pub struct Contacts(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    /// When a message last arrived, by sender and receiver.
    arrived: BTreeMap<(NodeId, NodeId), Duration>,
    /// When a member last learned that another one's process is gone.
    reset: BTreeMap<(NodeId, NodeId), Duration>,
    /// The number of active link faults.
    faults: usize,
    /// The time at which the last link fault ended.
    healed: Duration,
}

impl Contacts {
    /// Records a network event.
    pub fn note(&self, event: &NetEvent<'_>, now: impl FnOnce() -> Duration) {
        let mut seen = self.0.lock().expect("one thread");
        match *event {
            NetEvent::Arrived { at, from, to, kind, bytes, taken: true, .. } if is_contact(kind, bytes) => {
                seen.arrived.insert((from, to), at);
            }
            NetEvent::Reset { at, member, peer, .. } => _ = seen.reset.insert((peer, member), at),
            NetEvent::Troubled { .. } => seen.faults += 1,
            NetEvent::Relieved { .. } => (seen.faults, seen.healed) = (seen.faults - 1, now()),
            NetEvent::Sent { .. } | NetEvent::Arrived { .. } => {}
        }
    }

    /// Returns whether the connection has been undisturbed since `steady_since`, and `leader` has received a message
    /// from `peer` since `heard_since`.
    pub fn is_steady(&self, peer: NodeId, leader: NodeId, steady_since: Duration, heard_since: Duration) -> bool {
        let seen = self.0.lock().expect("one thread");
        seen.faults == 0
            && seen.healed <= steady_since
            && seen.reset.get(&(peer, leader)).is_none_or(|at| *at <= steady_since)
            && seen.arrived.get(&(peer, leader)).is_some_and(|at| heard_since <= *at)
    }
}

/// Whether a leader must count a message as contact with the member from which it has arrived.
fn is_contact(kind: MessageKind, bytes: &Bytes) -> bool {
    kind != MessageKind::Ask && !is_request_or_relayed(bytes)
}
