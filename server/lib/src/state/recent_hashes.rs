//! Keeps the data hash after each recent entry, so that members can be compared while they continue to apply entries.
//! Hashes at *milestones*, which are indexes at fixed intervals, are kept much longer, so that a member that always
//! lags can be compared too.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use super::State;

/// The number of recent hashes to keep, at 16 bytes each. This covers about a second at peak load.
const ENTRIES_MAX: usize = 1 << 16;
/// Entries whose index is a multiple of this are milestones, on every member.
const MILESTONE_ENTRIES: u64 = 1 << 10;
const MILESTONES_MAX: usize = 1 << 12;

/// A member's recent data hashes.
#[derive(Default)]
pub struct RecentHashes(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Pairs of index and hash, ordered by index.
    recent: VecDeque<(u64, u64)>,
    milestones: VecDeque<(u64, u64)>,
    states: u64,
}

impl Inner {
    fn begin(&mut self, index: u64, hash: u64) {
        *self = Inner { states: self.states + 1, ..Inner::default() };
        self.push(index, hash);
    }

    fn push(&mut self, index: u64, hash: u64) {
        let keep = |hashes: &mut VecDeque<_>, most| {
            if hashes.len() == most {
                hashes.pop_front();
            }
            hashes.push_back((index, hash));
        };
        keep(&mut self.recent, ENTRIES_MAX);
        if index.is_multiple_of(MILESTONE_ENTRIES) {
            keep(&mut self.milestones, MILESTONES_MAX);
        }
    }
}

impl RecentHashes {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("not poisoned")
    }

    /// Starts over with a state that was loaded or installed, and discards the earlier hashes.
    pub(super) fn begin(&self, state: &State) {
        self.inner().begin(state.store.applied().0, state.data_hash());
    }

    /// Records the current hash if the applied index has advanced.
    pub(super) fn note(&self, state: &State) {
        let mut inner = self.inner();
        let index = state.store.applied().0;
        if inner.recent.back().is_some_and(|(newest, _)| *newest < index) {
            inner.push(index, state.data_hash());
        }
    }

    /// The hash after the entry at `index`, if it is still known.
    pub fn after(&self, index: u64) -> Option<u64> {
        let inner = self.inner();
        [&inner.recent, &inner.milestones]
            .into_iter()
            .find_map(|hashes| hashes.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| hashes[at].1))
    }

    /// The index and hash of the latest milestone.
    pub fn milestone(&self) -> Option<(u64, u64)> {
        self.inner().milestones.back().copied()
    }

    /// A counter that increases whenever the state is replaced.
    pub fn states(&self) -> u64 {
        self.inner().states
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_far_ahead_knows_the_milestone_of_who_lags_until_its_state_is_replaced() {
        let [lags, ahead] = [3_000, 200_000].map(|last| {
            let hashes = RecentHashes::default();
            (1..=last).for_each(|index| hashes.inner().push(index, !index));
            hashes
        });
        let (index, hash) = lags.milestone().unwrap();
        assert_eq!((ahead.after(3_000), ahead.after(index)), (None, Some(hash)));
        ahead.inner().begin(200_000, 7);
        assert_eq!((ahead.after(index), ahead.milestone()), (None, None));
    }
}
