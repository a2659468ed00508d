//! The network model: messages in flight.
//!
//! Each link is a queue, and a delivery may take any message from it. By default, the earlier messages on the link are
//! lost, which uses no budget. A delivery can instead keep the earlier messages (reordering) or keep the delivered
//! message (duplication), and both use budget. With enough budget, every delivery order is possible.
//!
//! A response whose term is below the receiver's *durable* term is removed immediately, because terms never decrease.
//! [`Network::forget_stale`] checks on a sample that the receiver would indeed ignore it.

use std::sync::Arc;

use evenkeel_raft::*;

use crate::hash::fingerprint;
use crate::member::Member;

/// A message in flight.
#[derive(Debug, Hash)]
pub struct Packet {
    /// Its sender.
    pub from: NodeId,
    /// Its receiver.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// All messages in flight, in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub struct Network {
    packets: Vec<(u64, Arc<Packet>)>,
}

/// What happens to a delivered message and to the earlier messages on its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The earlier messages are lost.
    InOrder,
    /// The earlier messages stay in flight.
    Overtakes,
    /// The message stays in flight as a duplicate, and the earlier messages are lost.
    Repeats,
}

impl Network {
    /// Adds a message. If its link already has `link_max` messages, the oldest is lost.
    pub fn send(&mut self, packet: Packet, link_max: usize) {
        // A snapshot is never lost this way, because its sender would have to be notified.
        let is_on_link = |(_, other): &(u64, Arc<Packet>)| {
            (other.from, other.to) == (packet.from, packet.to) && !matches!(other.message.body, Body::Snapshot { .. })
        };
        if self.packets.iter().filter(|other| is_on_link(other)).count() >= link_max
            && let Some(oldest) = self.packets.iter().position(is_on_link)
        {
            self.packets.remove(oldest);
        }
        self.packets.push((fingerprint(&packet), Arc::new(packet)));
    }

    /// Returns the number of messages in flight.
    pub fn len(&self) -> usize {
        self.packets.len()
    }

    /// Returns whether no message is in flight.
    pub fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    /// The message at a position.
    pub fn get(&self, at: usize) -> &Packet {
        &self.packets[at].1
    }

    /// Returns whether an earlier message is in flight on the same link.
    pub fn has_older(&self, at: usize) -> bool {
        let (from, to) = self.link(at);
        (0..at).any(|older| self.link(older) == (from, to))
    }

    /// Returns whether an equal, earlier message is in flight on the same link. Delivering that one has the same
    /// effect.
    pub fn has_equal_before(&self, at: usize) -> bool {
        self.packets[..at].iter().any(|(hash, _)| *hash == self.packets[at].0)
    }

    fn link(&self, at: usize) -> (NodeId, NodeId) {
        let packet = self.get(at);
        (packet.from, packet.to)
    }

    /// Delivers the message at `at`. Returns it with the messages that were lost as a result.
    pub fn deliver(&mut self, at: usize, delivery: Delivery) -> (Arc<Packet>, Vec<Arc<Packet>>) {
        let packet = self.packets[at].1.clone();
        let mut lost = Vec::new();
        let mut position = 0;
        self.packets.retain(|(_, other)| {
            let is_chosen = position == at;
            let is_older = position < at && (other.from, other.to) == (packet.from, packet.to);
            position += 1;
            match delivery {
                Delivery::Overtakes => !is_chosen,
                Delivery::InOrder | Delivery::Repeats if is_older => {
                    lost.push(other.clone());
                    false
                }
                Delivery::InOrder => !is_chosen,
                Delivery::Repeats => true,
            }
        });
        (packet, lost)
    }

    /// Removes messages that can no longer have an effect.
    pub fn forget_stale(&mut self, members: &[Arc<Member>]) {
        self.packets.retain(|(hash, packet)| {
            let receiver = &members[packet.to.0 as usize - 1];
            let is_stale = is_response(&packet.message.body) && packet.message.term < receiver.disk.hard_state.term;
            // Check only a sample: the check costs a step, and each message occurs on many paths.
            if is_stale && hash.is_multiple_of(8) {
                let mut member = Member::clone(receiver);
                member.raft.step(Input::Message { from: packet.from, message: packet.message.clone() });
                assert!(member.raft.take_ready().is_none(), "a stale response has an effect");
                member.seal();
                assert_eq!(member.fingerprint, receiver.fingerprint, "a stale response has an effect");
            }
            !is_stale
        });
    }

    /// Returns whether these messages are a subsequence of `other`'s. Meant for states that are one step apart.
    pub fn is_part_of(&self, other: &Network) -> bool {
        let mut theirs = other.packets.iter();
        self.packets.iter().all(|(hash, _)| theirs.any(|(other, _)| other == hash))
    }

    /// Returns a fingerprint that depends only on the sequence of messages on each link.
    pub fn fingerprint(&self) -> u64 {
        let mut links: Vec<((NodeId, NodeId), u64)> = Vec::with_capacity(self.packets.len());
        for (hash, packet) in &self.packets {
            let link = (packet.from, packet.to);
            match links.iter_mut().find(|(other, _)| *other == link) {
                Some((_, so_far)) => *so_far = fingerprint(&(*so_far, *hash)),
                None => links.push((link, *hash)),
            }
        }
        links.iter().fold(0, |sum: u64, (_, link)| sum.wrapping_add(fingerprint(link)))
    }
}

fn is_response(body: &Body) -> bool {
    match body {
        Body::VoteResponse { .. }
        | Body::AppendAccepted { .. }
        | Body::AppendRejected { .. }
        | Body::HeartbeatResponse { .. }
        | Body::ReadRequest { .. }
        | Body::ReadResponse { .. }
        | Body::TimeoutNow
        | Body::Propose { .. } => true,
        Body::VoteRequest { .. } | Body::AppendRequest { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => false,
    }
}

#[doc(hidden)]
pub use self::Delivery as Fate;
