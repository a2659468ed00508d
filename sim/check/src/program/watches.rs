//! The warnings about watches: a watch that starts after a gap, one that is not replaced, and one that has stalled.
//!
//! Each needs a change that the process did not learn of in any other way, neither earlier nor later.

use std::collections::BTreeMap;

use super::effects::Effects;
use super::history::*;
use super::reads::{Knowledge, Read};
use super::words::{change, seconds};
use super::{Finding, WATCH_GAP, WATCH_NOT_REPLACED, WATCH_STALLED};
use crate::history::KeyRange;
use crate::ids::*;
use crate::model::Write;

const AFTER_COMPACTION: &str = "After a compaction, read the keys again and watch from the revision of that read.";

/// A watch, with the reads and watches of its process that overlap it.
struct Context<'a> {
    history: &'a History,
    watch: &'a Watch,
    reads: Vec<&'a Read<'a>>,
    watches: Vec<&'a Watch>,
}

pub(super) fn warnings(history: &History, knowledge: &Knowledge<'_>, effects: &Effects) -> Vec<Finding> {
    let mut by_range: BTreeMap<(usize, &KeyRange), Vec<&Watch>> = BTreeMap::new();
    for watch in &history.watches {
        by_range.entry((watch.process, &watch.request.keys)).or_default().push(watch);
    }
    let mut warnings = Vec::new();
    for ((process, keys), alike) in by_range {
        let reads = knowledge.0[process].iter().filter(|read| overlap(&read.range.keys, keys)).collect();
        let watches = history.watches.iter().filter(|it| it.process == process && overlap(&it.request.keys, keys));
        let mut context = Context { history, watch: alike[alike.len() - 1], reads, watches: watches.collect() };
        warnings.extend(context.left_behind());
        warnings.extend(alike.into_iter().find_map(|watch| {
            context.watch = watch;
            context.gap(effects)
        }));
    }
    warnings
}

impl Context<'_> {
    /// Returns whether the process ever received this change, or a later state of its key.
    fn has_learned(&self, revision: Revision, write: &Write) -> bool {
        let delivered =
            |it: &&Watch| it.wants(write) && it.first() <= Some(revision) && Some(revision) <= it.position();
        self.reads.iter().any(|read| revision <= read.revision && read.shows(&write.key))
            || self.watches.iter().any(delivered)
    }

    fn finding(&self, check: &'static str, at: u64, rest: String) -> Finding {
        let process = self.watch.process;
        let keys = self.watch.request.keys.clone();
        Finding { check, process, at, keys, message: format!("{}'s {} {rest}", self.history.name(process), self.watch) }
    }

    fn gap(&self, effects: &Effects) -> Option<Finding> {
        let watch = self.watch;
        let keys = &self.watch.request.keys;
        let first = watch.created.and(watch.first())?;
        // The pages of a list have different first keys, but the same end.
        let is_as_wide = |other: &KeyRange| other.end == keys.end || keys.end.is_empty();
        let reads = self.reads.iter().filter(|read| read.call.sent < watch.sent && is_as_wide(&read.range.keys));
        let earlier = self.watches.iter().filter(|it| it.sent < watch.sent && it.request.keys == *keys);
        let is_compacted = |it: &&&Watch| matches!(it.end, Some((_, WatchEnd::Compacted(_))));
        let compacted = earlier.clone().rfind(is_compacted);
        let advice = match compacted.filter(|it| reads.clone().all(|read| read.call.sent < it.sent)) {
            Some(_) => AFTER_COMPACTION,
            None => "Start the watch at the revision of the list or of the last event, plus one.",
        };
        let known = reads.map(|read| read.revision).chain(earlier.filter_map(|it| it.position())).max()?;
        let is_own =
            |revision| effects.get(&revision).is_some_and(|it| self.history.calls[*it].connection == watch.connection);
        let (revision, write) = (self.history.store.changes(known, first.prev())).find(|(revision, write)| {
            watch.wants(write) && !is_own(*revision) && !self.has_learned(*revision, write)
        })?;
        let rest = format!(
            "starts at revision {}, but it knew these keys only up to revision {}, so it missed {}. {advice}",
            first.0,
            known.0,
            change(revision, write),
        );
        Some(self.finding(WATCH_GAP, watch.sent.nanos, rest))
    }

    /// Checks that the last watch on a range has kept up until the end of the run.
    fn left_behind(&self) -> Option<Finding> {
        let watch = self.watch;
        let store = &self.history.store;
        let position = watch.position().unwrap_or(store.revision_at(watch.sent.nanos));
        let (revision, write) = (store.changes(position, self.history.due(watch.process)?))
            .find(|(revision, write)| watch.wants(write) && !self.has_learned(*revision, write))?;
        let missed = change(revision, write);
        let Some((ended, end)) = &watch.end else {
            let advice = match watch.requires_leader {
                true => {
                    "Enable keep-alive pings, or request progress notifications and replace a watch that gets none."
                }
                false => "Set the require-leader option, so that a member without a leader ends the watch.",
            };
            let rest = format!("is still open, but has not delivered {missed}, which a quorum has. {advice}");
            return Some(self.finding(WATCH_STALLED, self.history.end, rest));
        };
        let (why, advice) = match end {
            WatchEnd::Cancelled => return None,
            _ if self.reads.iter().any(|read| *ended < read.call.sent) => return None,
            WatchEnd::Compacted(revision) => {
                (format!("the history was compacted to revision {}", revision.0), AFTER_COMPACTION)
            }
            WatchEnd::Broken(why) => (why.clone(), "Fix the cause of the error, and open the watch again."),
        };
        let rest =
            format!("ended at {} ({why}) and was not replaced, so it missed {missed}. {advice}", seconds(ended.nanos));
        Some(self.finding(WATCH_NOT_REPLACED, self.history.end, rest))
    }
}
