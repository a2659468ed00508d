//! Evaluates the assertions that a program has stated, and reports a process that failed.
//!
//! Only effects count. Two instances may both believe that they hold a role, because with leases that cannot be
//! prevented. The assertion fails only if their writes interleave.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::effects::Effects;
use super::history::*;
use super::words::{key, length, seconds};
use super::*;
use crate::history::words::bytes;
use crate::history::{KeyRange, Request};
use crate::model::Live;

struct Checker<'a> {
    history: &'a History,
    warnings: &'a [Finding],
}

/// Returns the failures, and whether each `sometimes` assertion was ever true.
pub(super) fn check(
    history: &History,
    effects: &Effects,
    warnings: &[Finding],
) -> (Vec<Finding>, BTreeMap<String, bool>) {
    let checker = Checker { history, warnings };
    let mut failures = Vec::from_iter(checker.writes(effects).into_iter().chain(checker.views()));
    let (mut sometimes, mut present) = (BTreeMap::new(), BTreeSet::new());
    // An assertion that has nothing to check in any run is a mistake, such as a misspelled prefix.
    let mut reached = |name: String, holds: bool| *sometimes.entry(name).or_default() |= holds;
    let written = effects.keys().flat_map(|revision| history.store.model().writes(*revision));
    let written = BTreeSet::from_iter(written.map(|write| write.key.clone()));
    let is_written = |prefix: &Bytes| written.range(prefix.clone()..).next().is_some_and(|key| key.starts_with(prefix));
    for Statement { process, at, assertion } in &history.statements {
        match assertion {
            // Each operation may have its own prefix, and the run may end before the last one has written.
            Assertion::Once { prefix, .. } => {
                reached("a write below a prefix of `once`".to_owned(), is_written(prefix))
            }
            Assertion::ActsAs { role, prefix } => reached(format!("a write as `{role}`"), is_written(prefix)),
            Assertion::Present(key) if present.insert((process, key)) => {
                reached(
                    "a recovery period, after which `present` is checked".to_owned(),
                    history.due(*process).is_some(),
                );
                failures.extend(checker.present(*process, *at, key))
            }
            Assertion::Always(name, false) if failures.iter().all(|it| it.check != ALWAYS) => {
                let problem =
                    format!("{} reported at {} that \"{name}\" is false.", history.name(*process), seconds(at.nanos));
                failures.push(checker.diagnosed(ALWAYS, *process, at.nanos, KeyRange::all(), problem));
            }
            Assertion::Sometimes(name, holds) => reached(name.clone(), *holds),
            _ => {}
        }
    }
    for (index, Process { instance, ended, failure }) in history.processes.iter().enumerate() {
        if let (Some(at), Some(failure)) = (ended, failure) {
            let problem = format!("At {}, {instance} {}.", seconds(*at), failure.trim_end_matches('.'));
            failures.push(checker.diagnosed(EXIT, index, *at, KeyRange::all(), problem));
        }
    }
    (failures, sometimes)
}

fn agrees(entry: Option<&Entry>, stored: Option<(Revision, &Live)>) -> bool {
    match (entry, stored) {
        (Some(Entry::Value(value)), Some((_, live))) => *value == live.value,
        (Some(Entry::Revision(revision)), Some((modified, _))) => *revision == modified,
        (entry, stored) => entry.is_none() && stored.is_none(),
    }
}

impl Checker<'_> {
    /// Completes a failure with the warning that explains it, or else with the most relevant call before it.
    fn diagnosed(&self, check: &'static str, process: usize, at: u64, keys: KeyRange, problem: String) -> Finding {
        let related = |it: &&Finding| it.process == process && it.at <= at && overlap(&it.keys, &keys);
        let calls = || self.history.calls.iter().rev().filter(|call| call.process == process && call.sent.nanos <= at);
        let watch = (self.history.watches.iter().rev()).find(|it| {
            check == VIEW && it.process == process && it.sent.nanos <= at && overlap(&it.request.keys, &keys)
        });
        let is_about_keys = |call: &&Call| call.keys().iter().any(|named| overlap(named, &keys));
        let is_about_lease =
            |call: &&Call| matches!(call.request(), Some(Request::LeaseGrant { .. } | Request::LeaseKeepAlive { .. }));
        let failed =
            calls().find(|call| call.error.is_some() && (check == EXIT || check == PRESENT && is_about_lease(call)));
        let cause = match (self.warnings.iter().find(related), watch, failed, calls().find(is_about_keys)) {
            (Some(warning), ..) => warning.message.clone(),
            (_, Some(watch), ..) => format!("Its last watch on these keys was the {watch}."),
            (.., Some(call), _) => format!("Its last call that failed was {call}."),
            (.., Some(call)) => format!("Its last related call was {call}."),
            _ => "It had made no related call.".to_owned(),
        };
        Finding { check, process, at, keys, message: format!("{problem} {cause}") }
    }

    /// Checks `acts_as` and `once`, which label the writes that follow them.
    fn writes(&self, effects: &Effects) -> Option<Finding> {
        let history = self.history;
        // The statements of each process that label the writes below each prefix, by role. `once` has no role.
        let mut labels: BTreeMap<(usize, Option<&str>, &Bytes), Vec<&Statement>> = BTreeMap::new();
        for statement in &history.statements {
            let (role, prefix) = match &statement.assertion {
                Assertion::ActsAs { role, prefix } => (Some(role.as_str()), prefix),
                Assertion::Once { prefix, .. } => (None, prefix),
                _ => continue,
            };
            labels.entry((statement.process, role, prefix)).or_default().push(statement);
        }
        let mut operations: BTreeMap<&str, (Revision, &Call)> = BTreeMap::new();
        // For each role, the times at which it was taken, in the order of their first writes, each with its last write.
        let mut tenures: BTreeMap<&str, Vec<(Moment, Revision, &Call)>> = BTreeMap::new();
        for (revision, call) in effects.iter().map(|(revision, index)| (*revision, &history.calls[*index])) {
            let writes = history.store.model().writes(revision);
            for ((_, _, prefix), statements) in labels.iter().filter(|((process, ..), _)| *process == call.process) {
                let statement = statements[..statements.partition_point(|it| it.at < call.sent)].last();
                let Some((statement, write)) = statement.zip(writes.iter().find(|it| it.key.starts_with(prefix)))
                else {
                    continue;
                };
                let (name, written) = (history.name(call.process), key(&write.key));
                let (check, message) = match &statement.assertion {
                    Assertion::Once { id, .. } => {
                        let (first, earlier) = *operations.entry(id).or_insert((revision, call));
                        if first == revision {
                            continue;
                        }
                        let message = format!(
                            "The operation \"{id}\" changed the store twice. {}'s {earlier} was applied at revision {}. \
                             {name}'s {call} changed {written} at revision {}. A call without a response may have been \
                             applied, so record the operation's ID in the same transaction, and compare it.",
                            history.name(earlier.process),
                            first.0,
                            revision.0,
                        );
                        (ONCE, message)
                    }
                    Assertion::ActsAs { role, .. } => {
                        let tenures = tenures.entry(role).or_default();
                        let is_own = |it: &(Moment, Revision, &Call)| it.0 == statement.at;
                        tenures.pop_if(|last| is_own(last));
                        let own = tenures.iter().position(is_own);
                        let rival = own.and_then(|own| tenures[own..].iter().rfind(|it| it.2.process != call.process));
                        let Some((_, between, other)) = rival.copied() else {
                            tenures.retain(|it| !is_own(it));
                            tenures.push((statement.at, revision, call));
                            continue;
                        };
                        let message = format!(
                            "{name} and {rival} both wrote as \"{role}\". {name} had written in that role before \
                             {rival}'s {other} was applied at revision {}. Without taking the role again, {name} then \
                             changed {written} at revision {} with {call}. Write in a transaction that compares the \
                             create revision of the lock key.",
                            between.0,
                            revision.0,
                            rival = history.name(other.process),
                        );
                        (ACTS_AS, message)
                    }
                    _ => continue,
                };
                let (at, keys) = (history.store.time_of(revision), KeyRange::one(write.key.clone()));
                return Some(Finding { check, process: call.process, at, keys, message });
            }
        }
        None
    }

    fn views(&self) -> Option<Finding> {
        let (history, head) = (self.history, self.history.store.model().head());
        let mut latest = BTreeMap::new();
        for Statement { process, at, assertion } in &history.statements {
            let Assertion::View { prefix, entries } = assertion else { continue };
            let before = latest.get(&(*process, prefix)).map_or(Revision::FIRST, |(revision, _)| *revision);
            let found = self
                .closest(prefix, entries, before, head)
                .or_else(|_| self.closest(prefix, entries, Revision::FIRST, head));
            match found {
                Ok(revision) => latest.insert((*process, prefix), (revision, entries)),
                Err(closest) => {
                    let problem = format!(
                        "At {}, {}'s view of {} was not the store's content at any revision. At the closest, revision {}, {}.",
                        seconds(at.nanos),
                        history.name(*process),
                        key(prefix),
                        closest.0,
                        self.difference(prefix, entries, closest),
                    );
                    return Some(self.diagnosed(VIEW, *process, at.nanos, prefixed(prefix), problem));
                }
            };
        }
        latest.into_iter().find_map(|((process, prefix), (_, entries))| {
            let due = history.due(process)?;
            self.closest(prefix, entries, due, head).err()?;
            let problem = format!(
                "{}'s view of {} is still outdated after {} without a new fault: {}.",
                history.name(process),
                key(prefix),
                length(history.healthy_for?),
                self.difference(prefix, entries, due),
            );
            Some(self.diagnosed(VIEW, process, history.end, prefixed(prefix), problem))
        })
    }

    fn differing_keys<'a>(
        &'a self,
        prefix: &Bytes,
        entries: &'a BTreeMap<Bytes, Entry>,
        at: Revision,
    ) -> BTreeSet<&'a Bytes> {
        let model = self.history.store.model();
        let keys = model.rows(&prefixed(prefix), at).map(|(key, ..)| key).chain(entries.keys());
        keys.filter(|key| !agrees(entries.get(*key), model.get(key, at))).collect()
    }

    /// Returns the first revision in `from..=to` that has the content `entries`, or else the one with the fewest
    /// differences as the error.
    fn closest(
        &self,
        prefix: &Bytes,
        entries: &BTreeMap<Bytes, Entry>,
        from: Revision,
        to: Revision,
    ) -> Result<Revision, Revision> {
        let model = self.history.store.model();
        let mut differing = self.differing_keys(prefix, entries, from);
        let mut best = (differing.len(), from);
        for revision in (from.0 + 1..=to.0).map(Revision) {
            if best.0 == 0 {
                break;
            }
            for write in model.writes(revision).iter().filter(|write| write.key.starts_with(prefix)) {
                match agrees(entries.get(&write.key), write.live.as_ref().map(|live| (revision, live))) {
                    true => differing.remove(&write.key),
                    false => differing.insert(&write.key),
                };
            }
            // Of equally close revisions, the last one shows the change that was missed, not one that came early.
            if differing.len() <= best.0 {
                best = (differing.len(), revision);
            }
        }
        if best.0 == 0 { Ok(best.1) } else { Err(best.1) }
    }

    /// Describes one difference between a view and the store at a revision.
    fn difference(&self, prefix: &Bytes, entries: &BTreeMap<Bytes, Entry>, at: Revision) -> String {
        let differing = self.differing_keys(prefix, entries, at).pop_first().expect("the view differs");
        let own = match entries.get(differing) {
            Some(Entry::Value(value)) => format!("is `{}`", bytes(value)),
            Some(Entry::Revision(revision)) => format!("has revision {}", revision.0),
            None => "is missing".to_owned(),
        };
        let stored = match self.history.store.model().get(differing, at) {
            Some((modified, live)) => format!("`{}` (revision {})", bytes(&live.value), modified.0),
            None => "missing".to_owned(),
        };
        format!("{} {own} in the view, but is {stored} in the store", key(differing))
    }

    fn present(&self, process: usize, stated: Moment, expected: &Bytes) -> Option<Finding> {
        let (history, store) = (self.history, &self.history.store);
        let due = history.due(process).filter(|_| stated.nanos + LAG_NANOS <= history.end)?;
        let last = store.changes(Revision::FIRST, store.model().head()).rfind(|(_, write)| write.key == expected);
        let since = match last {
            Some((revision, write)) if write.live.is_some() || due < revision => return None,
            Some((revision, _)) => format!("since revision {}, at {}", revision.0, seconds(store.time_of(revision))),
            None => "since the start".to_owned(),
        };
        let problem = format!(
            "{} is running and has had {} without a new fault, but its key {} has been missing {since}.",
            history.name(process),
            length(history.healthy_for?),
            key(expected),
        );
        Some(self.diagnosed(PRESENT, process, history.end, KeyRange::one(expected.clone()), problem))
    }
}
