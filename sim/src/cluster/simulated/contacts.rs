//! What the network has done lately, from which follows whether a leader may refuse a new member as "unhealthy cluster".
//!
//! etcd's rule is that the voters which have been connected for a while must be a quorum of the cluster with one more voter.
//! The check counts only voters about which there is no doubt, so it accepts every refusal that a fault can explain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_raft::NodeId;

use crate::env::net::NetEvent;

/// Fed by the network's tap.
#[derive(Clone, Default)]
pub struct Contacts(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    /// When a message last arrived, by sender and receiver.
    arrived: BTreeMap<(NodeId, NodeId), Duration>,
    /// When a member last learned that another one's process is gone.
    reset: BTreeMap<(NodeId, NodeId), Duration>,
    /// The faults that are on links now.
    faults: usize,
    /// When the last one ended.
    healed: Duration,
}

impl Contacts {
    /// Takes note of an event of the network.
    pub fn note(&self, event: &NetEvent<'_>, now: impl FnOnce() -> Duration) {
        let mut seen = self.0.lock().expect("one thread");
        match *event {
            NetEvent::Arrived { at, from, to, kind, taken: true, .. } if kind != evenkeel::env::MessageKind::Ask => {
                seen.arrived.insert((from, to), at);
            }
            NetEvent::Reset { at, member, peer, .. } => _ = seen.reset.insert((peer, member), at),
            NetEvent::Troubled { .. } => seen.faults += 1,
            NetEvent::Relieved { .. } => (seen.faults, seen.healed) = (seen.faults - 1, now()),
            NetEvent::Sent { .. } | NetEvent::Arrived { .. } => {}
        }
    }

    /// Whether nothing has disturbed the connection after `steady_since`, and `leader` has heard `peer` after `heard_since`.
    pub fn is_steady(&self, peer: NodeId, leader: NodeId, steady_since: Duration, heard_since: Duration) -> bool {
        let seen = self.0.lock().expect("one thread");
        seen.faults == 0
            && seen.healed <= steady_since
            && seen.reset.get(&(peer, leader)).is_none_or(|at| *at <= steady_since)
            && seen.arrived.get(&(peer, leader)).is_some_and(|at| heard_since <= *at)
    }
}
