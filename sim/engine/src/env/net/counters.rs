//! Counters of message outcomes.

use evenkeel_types::env::MessageKind;
use serde::{Deserialize, Serialize};

use super::rule::KINDS;

/// Counts of one kind of message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindCounters {
    /// Messages passed to the network.
    pub sent: u64,
    /// The total size of those messages, in bytes.
    pub sent_bytes: u64,
    /// Messages placed in the receiver's inbox, including duplicates.
    pub delivered: u64,
    /// Messages dropped at random or by a cut link.
    pub lost: u64,
    /// Duplicates that the network created.
    pub duplicated: u64,
    /// Messages whose receiver was not running, or stopped before they arrived.
    pub dead: u64,
    /// Dropped because a queue or an inbox was full.
    pub full: u64,
}

/// Counts of every kind of message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters([KindCounters; KINDS.len()]);

impl Counters {
    /// The counts of one kind.
    pub fn of(&self, kind: MessageKind) -> &KindCounters {
        &self.0[kind as usize]
    }

    pub(super) fn of_mut(&mut self, kind: MessageKind) -> &mut KindCounters {
        &mut self.0[kind as usize]
    }

    /// Every kind's name and counts.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &KindCounters)> {
        KINDS.into_iter().map(|kind| (kind.name(), self.of(kind)))
    }
}
