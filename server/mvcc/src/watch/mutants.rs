//! Deliberately wrong operations on watchers, for mutation tests. See `../mutants.rs`.

use super::{WatcherId, Watchers};
use crate::revision::Revision;

impl<O> Watchers<O> {
    /// Moves a watcher's cursor back. Returns whether the watcher was synced and no longer is.
    #[doc(hidden)]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn rewind(&mut self, id: WatcherId, cursor: Revision) -> bool {
        let head = self.log.head();
        let Some(watcher) = self.watchers.get_mut(id.0) else { return false };
        watcher.cursor = watcher.cursor.min(cursor.0);
        let fell_behind = !watcher.behind && watcher.cursor <= head;
        watcher.behind |= fell_behind;
        self.behind += usize::from(fell_behind);
        fell_behind
    }

    /// Moves a watcher's cursor past events that it has not seen.
    #[doc(hidden)]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn skip(&mut self, id: WatcherId, cursor: Revision) {
        if let Some(watcher) = self.watchers.get_mut(id.0) {
            watcher.cursor = watcher.cursor.max(cursor.0);
        }
    }
}
