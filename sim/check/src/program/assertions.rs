//! Evaluates the assertions that a program has stated, and reports a process that failed.
//!
//! Only effects count. Two instances may both believe that they hold a role, because with leases that cannot be
//! prevented. The assertion fails only if their writes interleave.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::effects::Effects;
use super::history::*;
use super::reads::Knowledge;
use super::words::{key, length, seconds};
use super::*;
use crate::history::words::bytes;
use crate::history::{Body, KeyRange, Request};
use crate::model::{Live, Model};

struct Checker<'a> {
    history: &'a History,
    knowledge: &'a Knowledge<'a>,
    warnings: &'a [Finding],
}

/// Returns the failures, and whether each `sometimes` assertion was ever true.
pub(super) fn check(
    history: &History,
    effects: &Effects,
    knowledge: &Knowledge<'_>,
    warnings: &[Finding],
) -> (Vec<Finding>, BTreeMap<String, bool>) {
    let checker = Checker { history, knowledge, warnings };
    let mut failures = Vec::from_iter(checker.writes(effects).into_iter().chain(checker.views()));
    let mut sometimes = BTreeMap::new();
    let mut present = BTreeSet::new();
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
                let name = history.name(call.process);
                let written = key(&write.key);
                let (check, message) = match &statement.assertion {
                    Assertion::Once { id, .. } => {
                        let (first, earlier) = *operations.entry(id).or_insert((revision, call));
                        if first == revision {
                            continue;
                        }
                        let advice =
                            match (earlier.error.is_some() || call.error.is_some(), earlier.process == call.process) {
                                (true, _) => "A call without a response may have been applied, so record",
                                (false, false) => "Two processes have both carried it out, so record",
                                (false, true) => "Both calls succeeded, so make all changes at once, or record",
                            };
                        let message = format!(
                            "The operation \"{id}\" changed the store twice. {}'s {earlier} was applied at revision {}. \
                             {name}'s {call} changed {written} at revision {}. {advice} \
                             the operation's ID in the same transaction, and compare it.",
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
                let at = history.store.time_of(revision);
                let keys = KeyRange::one(write.key.clone());
                return Some(Finding { check, process: call.process, at, keys, message });
            }
        }
        None
    }

    fn views(&self) -> Option<Finding> {
        let history = self.history;
        let model = self.history.store.model();
        let mut latest = BTreeMap::new();
        for Statement { process, at, assertion } in &history.statements {
            let Assertion::View { prefix, entries } = assertion else { continue };
            let before = latest.get(&(*process, prefix)).map_or(Revision::FIRST, |(revision, _)| *revision);
            let found =
                closest(model, prefix, entries, before).or_else(|_| closest(model, prefix, entries, Revision::FIRST));
            let restores = std::iter::successors(history.store.restore.as_ref(), |it| it.before.restore.as_ref());
            let was_lost =
                || restores.clone().any(|it| closest(it.before.model(), prefix, entries, Revision::FIRST).is_ok());
            match found {
                Err(_) if was_lost() => latest.insert((*process, prefix), (before, entries)),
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
                    return Some(self.wrong_view(*process, at.nanos, (prefix, entries), closest, problem));
                }
            };
        }
        latest.into_iter().find_map(|((process, prefix), (_, entries))| {
            let due = history.due(process)?;
            closest(model, prefix, entries, due).err()?;
            let problem = format!(
                "{}'s view of {} is still outdated after {} without a new fault: {}.",
                history.name(process),
                key(prefix),
                length(history.healthy_for?),
                self.difference(prefix, entries, due),
            );
            Some(self.wrong_view(process, history.end, (prefix, entries), due, problem))
        })
    }

    /// Blames the process's last list if the view has kept a key that the list lacks.
    fn wrong_view(
        &self,
        process: usize,
        at: u64,
        view: (&Bytes, &BTreeMap<Bytes, Entry>),
        closest: Revision,
        problem: String,
    ) -> Finding {
        let model = self.history.store.model();
        let (prefix, entries) = view;
        let reads = self.knowledge.0[process].iter().filter(|read| read.call.ended.is_some_and(|it| it.nanos <= at));
        let kept = entries.keys().find_map(|kept| {
            let list = reads.clone().rfind(|read| read.shows(kept))?;
            let mut later = self.history.store.changes(list.revision, closest.max(self.history.store.revision_at(at)));
            (model.get(kept, list.revision).is_none() && later.all(|(_, it)| it.key != kept))
                .then_some((kept, list.call))
        });
        let Some((kept, list)) = kept else { return self.diagnosed(VIEW, process, at, prefixed(prefix), problem) };
        let advice = "Replace the copy with each list, instead of merging the list into it.";
        let message =
            format!("{problem} The view has {}, although its {list} did not return that key. {advice}", key(kept));
        Finding { check: VIEW, process, at, keys: prefixed(prefix), message }
    }

    /// Describes one difference between a view and the store at a revision.
    fn difference(&self, prefix: &Bytes, entries: &BTreeMap<Bytes, Entry>, at: Revision) -> String {
        let differing =
            differing_keys(self.history.store.model(), prefix, entries, at).pop_first().expect("the view differs");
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
        let history = self.history;
        let store = &self.history.store;
        let due = history.due(process).filter(|_| stated.nanos + LAG_NANOS <= history.end)?;
        // No response tells a program that a restore has lost its put, unless the key's lease is lost too.
        let lost = store.restore.as_ref().filter(|it| store.model().get(expected, it.head).is_none());
        let is_renewed = |call: &Call, lease| {
            call.request() == Some(&Request::LeaseKeepAlive { lease })
                && matches!(call.received(), Some((_, Response { body: Some(Body::LeaseKeepAlive { ttl: 1.. }), .. })))
        };
        if let Some((_, live)) = lost.and_then(|it| it.before.model().get(expected, it.before.model().head()))
            && (live.lease == LeaseId::NONE || history.calls.iter().any(|call| is_renewed(call, live.lease)))
        {
            return None;
        }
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

fn differing_keys<'a>(
    model: &'a Model,
    prefix: &Bytes,
    entries: &'a BTreeMap<Bytes, Entry>,
    at: Revision,
) -> BTreeSet<&'a Bytes> {
    let keys = model.rows(&prefixed(prefix), at).map(|(key, ..)| key).chain(entries.keys());
    keys.filter(|key| !agrees(entries.get(*key), model.get(key, at))).collect()
}

/// Returns the first revision from `from` on that has the content `entries`, or else the one with the fewest
/// differences as the error.
fn closest(
    model: &Model,
    prefix: &Bytes,
    entries: &BTreeMap<Bytes, Entry>,
    from: Revision,
) -> Result<Revision, Revision> {
    let mut differing = differing_keys(model, prefix, entries, from);
    let mut best = (differing.len(), from);
    for revision in (from.0 + 1..=model.head().0).map(Revision) {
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
