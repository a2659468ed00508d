//! Judges whether a leader has sent enough to fill its own links. Its load would then move to its successor.
//!
//! Only a [drain](super::drain) can show that for certain. The more a drain costs, the more load it takes to begin one.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{Entry, Index, NodeId, Raft, mutant};

use super::stall::SLOWEST_BYTES_PER_SECOND;
use super::{Handover, Moment};

/// So little traffic fills no link.
pub(super) const LIGHT_BYTES_PER_SECOND: u64 = 4 << 10;
/// So little traffic fills no link that counts as working.
const MODERATE_BYTES_PER_SECOND: u64 = SLOWEST_BYTES_PER_SECOND as u64;

/// What a leader's links have had to carry in a period.
#[derive(Default)]
pub(super) struct Load {
    entry_bytes: u64,
    /// The first index and the size of the last request to each follower.
    requests: BTreeMap<NodeId, (Index, u64)>,
    /// The bytes of Raft snapshots that had been delivered when the period began.
    earlier_snapshot_bytes: u64,
}

impl Load {
    /// Begins a period. The uncommitted entries may still be in the links' queues.
    pub(super) fn new(raft: &Raft, snapshot_bytes: u64) -> Load {
        let entry_bytes = (raft.uncommitted_bytes() * raft.progress().count()) as u64;
        Load { entry_bytes, earlier_snapshot_bytes: snapshot_bytes, ..Load::default() }
    }

    /// Counts a request. A probe is repeated until its response arrives, so its copies are an effect of slow links, and do not count.
    pub(super) fn sent(&mut self, to: NodeId, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let bytes: u64 = entries.iter().map(|entry| entry.payload.size_bytes() as u64).sum();
        let last = self.requests.insert(to, (first.index, bytes));
        let repeated = last.filter(|(index, _)| *index == first.index).map_or(0, |(_, bytes)| bytes);
        self.entry_bytes += bytes.saturating_sub(repeated);
    }

    fn exceeds(&self, bytes_per_second: u64, period: Duration, snapshot_bytes: u64) -> bool {
        bytes_per_second * period.as_secs() < self.entry_bytes + (snapshot_bytes - self.earlier_snapshot_bytes)
    }
}

impl Handover {
    /// Whether this leader has sent so much that it may have filled its links itself.
    pub(super) fn may_be_overloaded(&self, at: Moment<'_>) -> bool {
        let Some(slowness) = &self.leadership.slowness else { return false };
        let snapshot_bytes = self.transfers.delivered_bytes();
        mutant!(self.context.config.mutants, SmallSnapshotCountsAsLoad,
            when slowness.load.earlier_snapshot_bytes < snapshot_bytes => return true);
        let harmless = match self.very_slow_round_trip(at) {
            None => LIGHT_BYTES_PER_SECOND,
            Some(_) => MODERATE_BYTES_PER_SECOND,
        };
        slowness.load.exceeds(harmless, at.now - slowness.since, snapshot_bytes)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_raft::{Payload, Term};

    use super::*;

    #[test]
    fn entries_and_snapshots_count_by_size_and_a_repeated_probe_counts_once() {
        let entry = |index| Entry { term: Term(1), index: Index(index), payload: Payload::Data(vec![0; 100].into()) };
        let mut load = Load { earlier_snapshot_bytes: 5_000, ..Load::default() };
        for (to, indexes) in [(2, 7..8), (2, 7..8), (2, 7..9), (3, 7..9), (2, 9..9), (2, 7..9), (3, 4..7)] {
            load.sent(NodeId(to), &Vec::from_iter(indexes.map(entry)));
        }
        assert_eq!(load.entry_bytes, 700);
        let period = Duration::from_secs(10);
        assert_eq!([5_300, 5_301].map(|snapshot_bytes| load.exceeds(100, period, snapshot_bytes)), [false, true]);
    }
}
