//! The hash of the data after each of the newest entries, so that members can be compared while they move on.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use super::State;

/// Entries remembered, 16 bytes each: a second's worth under the highest load.
const ENTRIES_MAX: usize = 1 << 16;

/// Those of one member.
#[derive(Default)]
pub struct RecentHashes(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// By index.
    recent: VecDeque<(u64, u64)>,
    states: u64,
}

impl RecentHashes {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("not poisoned")
    }

    /// A state came from elsewhere: what was before it counts no more.
    pub(super) fn begin(&self, state: &State) {
        let mut inner = self.inner();
        inner.recent = [(state.store.applied().0, state.data_hash())].into();
        inner.states += 1;
    }

    /// An entry may have been applied.
    pub(super) fn note(&self, state: &State) {
        let (recent, index) = (&mut self.inner().recent, state.store.applied().0);
        if recent.back().is_some_and(|(newest, _)| *newest < index) {
            if recent.len() == ENTRIES_MAX {
                recent.pop_front();
            }
            recent.push_back((index, state.data_hash()));
        }
    }

    /// The hash after this entry, if it is remembered.
    pub fn after(&self, index: u64) -> Option<u64> {
        let recent = &self.inner().recent;
        recent.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| recent[at].1)
    }

    /// Another number whenever the state was replaced.
    pub fn states(&self) -> u64 {
        self.inner().states
    }
}
