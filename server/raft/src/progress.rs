//! The leader's replication progress for one follower: what it has stored, what was sent, and flow control.
//!
//! | State | Meaning | The leader sends |
//! |---|---|---|
//! | Probe | The last matching index is unknown. | one append, then waits for the response |
//! | Replicate | The logs are assumed to match before `next`. | a stream of appends, limited by the window |
//! | Snapshot | The follower needs compacted entries. | no appends until the snapshot transfer ends |
//!
//! Heartbeats are sent in every state. `matched < next` always holds, and `matched` only grows within a term, unless
//! the follower has lost entries. A delayed rejection looks like such a loss. The leader therefore assumes a loss only
//! after the follower has rejected acknowledged entries in [`LOSS_INTERVALS`] heartbeat intervals, with no
//! acknowledgement in between. A false positive is harmless: `matched` decreases and the entries are sent again.

use alloc::collections::VecDeque;
use core::mem;

use crate::message::Round;
use crate::mutant;
use crate::mutant::Mutants;
use crate::types::Index;

/// The number of heartbeat intervals in which a follower must reject acknowledged entries before they count as lost.
const LOSS_INTERVALS: u8 = 3;

/// A probe with more payload than this is retried without its entries. It may still be in transit on a slow link, and
/// one copy per heartbeat interval would then fill the link faster than it drains.
pub(crate) const REPEATED_PROBE_BYTES_MAX: usize = 16 << 10;

/// Lost appends do not shrink the in-flight window below this size.
const SHRUNK_WINDOW_BYTES_MIN: usize = 1 << 20;
/// A window that has shrunk grows by the acknowledged bytes divided by this.
const WINDOW_GROWTH_DIVISOR: usize = 4;

/// How a leader replicates to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReplicationState {
    /// The leader is searching for the last index at which the logs match.
    Probe,
    /// The leader streams entries.
    Replicate,
    /// The leader waits for a snapshot transfer to end.
    Snapshot,
}

/// A read-only view of a follower's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressView {
    /// The match index: the follower has durably stored the entries up to this index.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// How entries are sent.
    pub state: ReplicationState,
    /// The leader has heard from the follower since the last quorum check.
    pub active: bool,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Progress {
    pub(crate) matched: Index,
    pub(crate) next: Index,
    pub(crate) state: ReplicationState,
    pub(crate) active: bool,
    /// The newest heartbeat round to which the follower has responded.
    pub(crate) round: Round,
    /// The highest commit index that the follower can have learned from the messages sent so far.
    pub(crate) sent_commit: Index,
    /// In the probe state: do not send another probe until the follower responds.
    pub(crate) paused: bool,
    /// In the probe state: a probe above [`REPEATED_PROBE_BYTES_MAX`] was sent, so further probes carry no entries.
    pub(crate) sent_large_probe: bool,
    /// A heartbeat interval has passed since the last heartbeat response. This limits retries, because the heartbeat
    /// rounds for reads can be much more frequent than the follower's disk confirms appends.
    pub(crate) retry_due: bool,
    /// In the replicate state: an append may have been lost, so send an empty append to find out.
    pub(crate) needs_empty_append: bool,
    pub(crate) window: Window,
    /// The follower has rejected an acknowledged entry in the current heartbeat interval.
    pub(crate) rejected_matched: bool,
    /// The number of earlier intervals in which it did so, since it last confirmed `matched`.
    pub(crate) loss_intervals: u8,
    /// The follower has lost entries that it had acknowledged up to this index, and the loss is not reported yet.
    pub(crate) lost: Option<Index>,
}

impl Progress {
    pub(crate) fn new(next: Index, mutants: Mutants) -> Progress {
        Progress {
            matched: Index(0),
            next,
            state: ReplicationState::Probe,
            active: false,
            round: Round(0),
            sent_commit: Index(0),
            paused: false,
            sent_large_probe: false,
            retry_due: false,
            needs_empty_append: false,
            window: Window { mutants, ..Window::default() },
            rejected_matched: false,
            loss_intervals: 0,
            lost: None,
        }
    }

    pub(crate) fn check(&self) {
        let is_streaming = self.state == ReplicationState::Replicate;
        assert!(is_streaming || self.window.messages.is_empty(), "appends are in flight in the state {:?}", self.state);
    }

    pub(crate) fn view(&self) -> ProgressView {
        ProgressView { matched: self.matched, next: self.next, state: self.state, active: self.active }
    }

    /// Enters the probe state, starting at `next`.
    pub(crate) fn become_probe(&mut self, next: Index, paused: bool) {
        self.reset_state(ReplicationState::Probe);
        self.next = next.max(self.matched.next());
        self.sent_commit = self.sent_commit.min(self.matched);
        self.paused = paused;
    }

    pub(crate) fn become_snapshot(&mut self) {
        self.reset_state(ReplicationState::Snapshot);
    }

    fn reset_state(&mut self, state: ReplicationState) {
        self.state = state;
        (self.paused, self.sent_large_probe, self.needs_empty_append) = (false, false, false);
        self.window.clear();
    }

    /// Records that the follower has the entries up to `matched`, and returns whether the match index advanced. `base`
    /// is the last compacted index of the leader's log.
    pub(crate) fn maybe_update(&mut self, matched: Index, base: Index) -> bool {
        let advanced = self.matched < matched;
        if self.matched <= matched {
            (self.rejected_matched, self.loss_intervals) = (false, 0);
        }
        self.matched = self.matched.max(matched);
        self.window.free(self.matched);
        match self.state {
            // A response to the probe acknowledges at least the probe's `prev_index`. A lower index is a stale
            // response, possibly to a message of an older term, so the probe is still outstanding.
            ReplicationState::Probe if self.next.prev() <= matched => self.become_replicate(),
            ReplicationState::Snapshot if base <= self.matched => self.become_replicate(),
            _ => self.next = self.next.max(self.matched.next()),
        }
        advanced
    }

    fn become_replicate(&mut self) {
        self.reset_state(ReplicationState::Replicate);
        self.next = self.matched.next();
    }

    /// Records that the follower rejected `prev_index` and that the logs may match at `hint`. Returns false if the
    /// response is stale.
    pub(crate) fn maybe_decrease_next(&mut self, prev_index: Index, hint: Index) -> bool {
        let current = match self.state {
            ReplicationState::Probe => prev_index.next() == self.next,
            ReplicationState::Replicate => self.matched < prev_index && prev_index < self.next,
            ReplicationState::Snapshot => false,
        };
        if current {
            self.window.shrink();
            self.become_probe(prev_index.min(hint.next()), false);
        }
        current
    }

    /// Records that the follower rejected an entry that it had acknowledged. The logs may match at `hint`.
    pub(crate) fn record_possible_loss(&mut self, hint: Index) {
        self.rejected_matched = true;
        if self.loss_intervals + 1 < LOSS_INTERVALS {
            return;
        }
        (self.rejected_matched, self.loss_intervals) = (false, 0);
        let acknowledged = mem::take(&mut self.matched);
        self.lost = Some(acknowledged);
        if self.state != ReplicationState::Snapshot {
            self.become_probe(acknowledged.min(hint.next()), false);
        }
    }

    /// A heartbeat interval has passed.
    pub(crate) fn interval_passed(&mut self) {
        self.retry_due = true;
        self.loss_intervals += u8::from(mem::take(&mut self.rejected_matched));
    }

    /// Handles a heartbeat response. Retries appends whose response may be lost, at most once per heartbeat interval.
    pub(crate) fn heartbeat_acknowledged(&mut self) {
        if mem::take(&mut self.retry_due) {
            self.paused = false;
            self.needs_empty_append = self.state == ReplicationState::Replicate && self.matched.next() < self.next;
        }
    }

    /// Handles the report that a message to the follower was lost.
    pub(crate) fn unreachable(&mut self) {
        if self.state == ReplicationState::Replicate {
            // Pause until the follower responds, so that a dead link is not probed on every `take_ready`.
            self.become_probe(self.matched.next(), true);
        }
    }
}

/// The in-flight window: the last index and the size of each non-empty append that is not acknowledged yet.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Window {
    pub(crate) messages: VecDeque<(Index, usize)>,
    pub(crate) bytes: usize,
    /// The limit on `bytes` since appends were lost. The configured limit applies too.
    congestion_limit: Option<usize>,
    mutants: Mutants,
}

impl Window {
    pub(crate) fn is_full(&self, max_messages: usize, max_bytes: usize) -> bool {
        self.messages.len() >= max_messages || self.bytes >= max_bytes.min(self.congestion_limit.unwrap_or(max_bytes))
    }

    /// Halves the window, because the appends in flight are lost. A follower that cannot apply fast enough drops appends,
    /// and would otherwise be sent a full window again after each probe.
    fn shrink(&mut self) {
        if SHRUNK_WINDOW_BYTES_MIN < self.bytes {
            self.congestion_limit = Some(SHRUNK_WINDOW_BYTES_MIN.max(self.bytes / 2));
        }
    }

    pub(crate) fn add(&mut self, last: Index, bytes: usize) {
        debug_assert!(self.messages.back().is_none_or(|&(newest, _)| newest < last));
        self.messages.push_back((last, bytes));
        self.bytes += bytes;
    }

    /// Removes every message that ends at or before `matched`.
    pub(crate) fn free(&mut self, matched: Index) {
        while let Some(&(last, bytes)) = self.messages.front()
            && last <= matched
        {
            self.messages.pop_front();
            self.bytes -= bytes;
            self.congestion_limit =
                self.congestion_limit.map(|limit| limit.saturating_add(bytes.div_ceil(WINDOW_GROWTH_DIVISOR)));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.messages.clear();
        mutant!(self.mutants, WindowKeepsBytes, differs 0 < self.bytes => return);
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Fills a window of at most 16 MiB after a successful probe, and returns the MiB in flight.
    fn fill(progress: &mut Progress) -> usize {
        progress.maybe_update(progress.next.prev(), Index(0));
        while !progress.window.is_full(usize::MAX, 16 << 20) {
            progress.window.add(progress.next, 1 << 20);
            progress.next = progress.next.next();
        }
        progress.window.bytes >> 20
    }

    #[test]
    fn the_window_halves_while_appends_are_dropped_and_recovers_with_acknowledgements() {
        let mut progress = Progress::new(Index(1), Mutants::NONE);
        let dropped = [(); 6].map(|()| {
            let sent = fill(&mut progress);
            assert!(progress.maybe_decrease_next(progress.next.prev(), progress.matched));
            sent
        });
        assert_eq!(dropped, [16, 8, 4, 2, 1, 1]);
        assert_eq!([(); 13].map(|()| fill(&mut progress)), [1, 2, 2, 3, 3, 4, 5, 6, 8, 10, 12, 15, 16]);
    }

    proptest! {
        /// Compares the window with a simple model: a list of (last, bytes) that is summed after each step.
        #[test]
        fn window_counts_unacknowledged_appends(
            steps in prop::collection::vec((any::<bool>(), 1u64..20, 0usize..100), 0..60),
            max_messages in 1usize..8,
            max_bytes in 1usize..300,
        ) {
            let (mut window, mut model, mut last) = (Window::default(), Vec::<(u64, usize)>::new(), 0);
            for (add, by, bytes) in steps {
                if add {
                    last += by;
                    window.add(Index(last), bytes);
                    model.push((last, bytes));
                } else {
                    let matched = last.saturating_sub(by);
                    window.free(Index(matched));
                    model.retain(|&(last, _)| matched < last);
                }
                let sum: usize = model.iter().map(|&(_, bytes)| bytes).sum();
                prop_assert_eq!(window.bytes, sum);
                prop_assert_eq!(window.is_full(max_messages, max_bytes), model.len() >= max_messages || sum >= max_bytes);
            }
            window.free(Index(last));
            prop_assert_eq!((window.messages.len(), window.bytes), (0, 0), "returns to zero");
        }

        /// For any responses in any order, `matched` never decreases, `next` stays above it, and the window lies
        /// between them.
        #[test]
        fn match_index_never_decreases(responses in prop::collection::vec((0u8..6, 0u64..30, 0u64..30), 0..80)) {
            let (mut progress, last, base) = (Progress::new(Index(30), Mutants::NONE), Index(40), Index(5));
            let mut before = Index(0);
            for (kind, a, b) in responses {
                match kind {
                    0 | 1 => _ = progress.maybe_update(Index(a), base),
                    2 => _ = progress.maybe_decrease_next(Index(a), Index(b)),
                    3 => (progress.retry_due, _) = (b % 2 == 0, progress.heartbeat_acknowledged()),
                    4 => progress.unreachable(),
                    _ if progress.next <= base => progress.become_snapshot(),
                    _ if progress.state == ReplicationState::Replicate && progress.next < last => {
                        progress.window.add(progress.next, 1);
                        progress.next = progress.next.next();
                    }
                    _ => {}
                }
                prop_assert!(before <= progress.matched);
                prop_assert!(progress.matched < progress.next);
                for &(end, _) in &progress.window.messages {
                    prop_assert!(progress.matched < end && end < progress.next);
                }
                before = progress.matched;
            }
        }
    }
}
