//! Splits a history at a restore from a backup, so that each part has one sequence of revisions.

use super::history::*;

/// Returns the histories before and after the restore.
pub(super) fn split(history: &History, restore: &Restore) -> (History, History) {
    let Restore { outage, head, .. } = restore;
    let mut before = History { store: restore.before.clone(), end: outage.end, healthy_for: None, ..history.clone() };
    let mut after = history.clone();
    before.calls.retain(|call| call.sent.nanos < outage.end);
    after.calls.retain(|call| outage.end <= call.sent.nanos);
    before.watches.retain(|watch| watch.sent.nanos < outage.end);
    // A watch that the restore has broken must still be replaced.
    after.watches.retain(|watch| watch.end.as_ref().is_none_or(|(at, _)| outage.start <= at.nanos));
    for watch in after.watches.iter_mut().filter(|watch| watch.sent.nanos < outage.end) {
        (watch.request.start, watch.events) = (head.next(), Vec::new());
    }
    before.statements.retain(|it| it.at.nanos < outage.end);
    // A restore can give a lock back to a former holder, so roles and operations count only once they are stated again.
    let lasts = |it: &Statement| matches!(it.assertion, Assertion::View { .. } | Assertion::Present(_));
    after.statements.retain(|it| outage.end <= it.at.nanos || lasts(it));
    for (earlier, later) in before.processes.iter_mut().zip(&mut after.processes) {
        let unaffected = if later.ended.is_some_and(|at| at < outage.end) { later } else { earlier };
        unaffected.failure = None;
    }
    (before, after)
}
