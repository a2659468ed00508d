//! The deliberately wrong handling of a Raft snapshot that a `mutant!` statement calls.

use evenkeel_mvcc::{Revision, Store, WatcherId};
use evenkeel_raft::{Mutant, Mutants};

use super::Inner;

impl Inner {
    /// Moves each watcher back to its start revision, or to before it if that revision is after `seen`. Returns the
    /// watchers that are no longer synced.
    pub(super) fn rewind_watchers(&mut self, seen: Revision, store: &Store, mutants: Mutants) -> Vec<WatcherId> {
        let ids: Vec<WatcherId> = self.watchers.ids().collect();
        let mut fell_behind = Vec::new();
        for id in ids {
            let start = self.watchers.spec(id).map_or(0, |spec| spec.start_revision);
            let back = if start <= seen.0 { Revision(start) } else { Revision(store.revision().0 + 1) };
            let mutant = if start <= seen.0 { Mutant::WatchTimeTravel } else { Mutant::FutureWatch };
            let rewind = || {
                let lag = self.watchers.lag(id);
                fell_behind.extend(self.watchers.rewind(id, back).then_some(id));
                back.0 < start || lag < self.watchers.lag(id)
            };
            if start > 0 {
                mutants.bites(mutant, rewind);
            }
        }
        fell_behind
    }
}
