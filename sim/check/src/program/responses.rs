//! Verifies the store's responses to the program against the store's own history.
//!
//! Each response must be the one that the reference model computes at its revision, a linearizable call must not see an
//! older revision than a call that ended before it was sent, and a watch must deliver exactly the changes in its range.

use super::effects::wrote;
use super::history::*;
use super::words::change;
use super::{Finding, RESPONSES};
use crate::history::*;
use crate::ids::*;

/// Returns the first wrong response.
pub(super) fn check(history: &History) -> Option<Finding> {
    let finding = |process: usize, at: Moment, problem: String| {
        let message = format!("The store is at fault, not {}: {problem}.", history.name(process));
        Finding { check: RESPONSES, process, at: at.nanos, keys: KeyRange::all(), message }
    };
    let newest = Newest::of(history.calls.iter());
    let call = history
        .calls
        .iter()
        .find_map(|call| Some(finding(call.process, call.ended?, of_call(history, call, &newest)?)));
    call.or_else(|| history.watches.iter().find_map(|it| Some(finding(it.process, it.sent, of_watch(history, it)?))))
}

/// The newest revision that some calls had received at each moment.
pub(super) struct Newest(Vec<(Moment, Revision)>);

impl Newest {
    pub(super) fn of<'a>(calls: impl Iterator<Item = &'a Call>) -> Newest {
        let received = calls.filter(|call| is_about_keys(call)).filter_map(Call::received);
        let mut steps: Vec<_> = received.map(|(at, response)| (at, response.revision)).collect();
        steps.sort_unstable();
        steps.dedup_by(|later, earlier| later.1 <= earlier.1);
        Newest(steps)
    }

    pub(super) fn before(&self, moment: Moment) -> Revision {
        self.0[..self.0.partition_point(|(at, _)| *at < moment)].last().map_or(Revision::FIRST, |(_, it)| *it)
    }
}

fn is_about_keys(call: &Call) -> bool {
    matches!(call.request(), Some(Request::Put(_) | Request::Range(_) | Request::DeleteRange(_) | Request::Txn(_)))
}

fn of_call(history: &History, call: &Call, newest: &Newest) -> Option<String> {
    let request = call.request().filter(|_| is_about_keys(call))?;
    let response = call.response.as_ref()?;
    let model = history.store.model();
    let revision = response.revision;
    let body = response.body.as_ref()?;
    let before = if wrote(body) { revision.prev() } else { revision };
    let seen = newest.before(call.sent);
    if before < if request.is_serializable() { Revision::FIRST } else { seen } {
        return Some(format!("{call} has revision {}, although an earlier response had {}", revision.0, seen.0));
    }
    if model.head() < revision {
        return None;
    }
    let writes = if wrote(body) { model.writes(revision) } else { &[] };
    let is_right =
        model.evaluate(before, request, Some(body)).is_some_and(|it| it.body == *body && it.writes == writes);
    (!is_right).then(|| format!("the response to {call} does not match the store's history at revision {}", revision.0))
}

fn of_watch(history: &History, watch: &Watch) -> Option<String> {
    let after = watch.first()?.prev();
    let head = history.store.model().head();
    let expected = history.store.changes(after, watch.position()?).filter(|(_, write)| watch.wants(write));
    let mut delivered = watch.events.iter().filter(|(revision, _)| *revision <= head);
    for (revision, write) in expected {
        match delivered.next() {
            Some((at, key)) if *at == revision && *key == write.key => {}
            // The stream may have ended between the fragments of a revision.
            None if watch.request.fragment && watch.progress < revision => return None,
            _ => return Some(format!("its {watch} did not deliver {} in order", change(revision, write))),
        }
    }
    delivered.next().map(|(revision, _)| format!("its {watch} delivered an extra event at revision {}", revision.0))
}
