//! Checks a program that uses the store, from the [`History`] of its calls and of the store's content.
//!
//! - `assertions` evaluates what the program has stated about itself. A broken assertion is a failure.
//! - `watches`, `reads`, `writes` and `locks` look for common mistakes. They need no change to the program, but they guess its
//!   intent, so they produce warnings. A warning needs an effect: a change that was really missed, or a write that was
//!   really applied.
//! - `responses` verifies the store's responses, so that a bug of the store is not blamed on the program.
//! - `restore` splits a history at a restore from a backup.
//! - `effects` finds the revision that each write created, even if the program received no response.

mod assertions;
mod effects;
mod history;
mod locks;
mod reads;
mod responses;
mod restore;
mod watches;
mod words;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::KeyRange;
use crate::ids::*;
pub use effects::has_written;
pub use history::*;
pub use words::inert;

/// Each check, with the property that it requires.
pub const CHECKS: &[(&str, &str)] = &[
    (VIEW, "a program's copy of a prefix was the store's content at some revision, and catches up after the faults"),
    (ACTS_AS, "the writes of two holders of a role do not interleave"),
    (ONCE, "the writes of one operation change the store once"),
    (PRESENT, "the key of a running instance exists after the faults"),
    (ALWAYS, "a condition that the program states is true"),
    (EXIT, "the program does not fail"),
    (RESPONSES, "the store's responses agree with its history"),
    (WATCH_GAP, "a watch starts right after the revision that the program knows"),
    (WATCH_NOT_REPLACED, "a watch that has ended is replaced"),
    (WATCH_STALLED, "a watch does not stay on a member that delivers nothing"),
    (MIXED_PAGES, "all pages of a list are read at one revision"),
    (STALE_READ, "a program does not read data that is older than data it has seen"),
    (REPEATED_WRITE, "a write whose outcome is unknown is not applied again"),
    (UNFENCED_WRITE, "a program does not write without a comparison after it has lost its lock"),
    (LOST_UPDATE, "a program does not overwrite a change that was made after it lost the lock under which it read"),
    (LOCK_STUCK, "waiters get their locks after the faults"),
    (STALLED, "a program resumes its work after the faults"),
    (AFTER_RESTORE, "a program is not affected by the writes that a restore has lost"),
];

/// The names of the checks that produce warnings.
pub const WARNINGS: &[&str] = &[
    WATCH_GAP,
    WATCH_NOT_REPLACED,
    WATCH_STALLED,
    MIXED_PAGES,
    STALE_READ,
    REPEATED_WRITE,
    UNFENCED_WRITE,
    LOST_UPDATE,
    LOCK_STUCK,
    STALLED,
    AFTER_RESTORE,
];

const VIEW: &str = "view";
const ACTS_AS: &str = "acts_as";
const ONCE: &str = "once";
/// The name of the check that a key exists.
pub const PRESENT: &str = "present";
const ALWAYS: &str = "always";
const EXIT: &str = "exit";
/// The name of the only check that is about the store.
pub const RESPONSES: &str = "store-response";
const WATCH_GAP: &str = "watch-gap";
const WATCH_NOT_REPLACED: &str = "watch-not-replaced";
const WATCH_STALLED: &str = "watch-stalled";
const MIXED_PAGES: &str = "mixed-pages";
const STALE_READ: &str = "stale-read";
const REPEATED_WRITE: &str = "repeated-write";
const UNFENCED_WRITE: &str = "unfenced-write";
const LOST_UPDATE: &str = "lost-update";
const LOCK_STUCK: &str = "lock-stuck";
/// The warning about work that does not resume. It needs a second run, so the caller of [`findings`] produces it.
pub const STALLED: &str = "stalled";
const AFTER_RESTORE: &str = "after-restore";

/// After the recovery period, a program may be this far behind the store.
const LAG_NANOS: u64 = 2 * NANOS_PER_SECOND;

/// A failure or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check.
    pub check: &'static str,
    /// The index of the process in [`History::processes`].
    pub process: usize,
    /// When it happened, in nanoseconds since the start of the run.
    pub at: u64,
    /// The keys that it is about.
    pub keys: KeyRange,
    /// At most five sentences that name the instance, the call and the key.
    pub message: String,
}

/// The result of all checks.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The failures, earliest first. A wrong response of the store comes before all others.
    pub failures: Vec<Finding>,
    /// The first warning of each check for each instance.
    pub warnings: Vec<Finding>,
    /// For each `sometimes` assertion, whether it was ever true.
    pub sometimes: BTreeMap<String, bool>,
}

/// Everything that the checks have found, earliest first.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// The failures. A wrong response of the store comes before all others.
    pub failures: Vec<Finding>,
    /// The warnings.
    pub warnings: Vec<Finding>,
    /// The warnings that a correct program often gets, because no harm is known or because no program can prevent it.
    pub notes: Vec<Finding>,
    /// For each `sometimes` assertion, whether it was ever true.
    pub sometimes: BTreeMap<String, bool>,
}

impl Finding {
    /// Whether a correct program can be in this state until a lease has expired, or until its next keep-alive.
    pub fn may_end_with_lease(&self, history: &History) -> bool {
        let mut changes = history.store.changes(Revision::FIRST, history.store.model().head());
        let is_leased = |it: &crate::model::Write| {
            it.key == self.keys.key && it.live.as_ref().is_some_and(|it| it.lease != LeaseId::NONE)
        };
        // A waiter watches the key of its predecessor.
        [PRESENT, LOCK_STUCK, STALLED].contains(&self.check)
            || self.check == WATCH_STALLED && self.keys.end.is_empty() && changes.any(|(_, write)| is_leased(write))
    }
}

/// Runs all checks, and keeps the first warning or note of each check for each instance.
pub fn check(history: &History) -> Report {
    let Findings { failures, mut warnings, notes, sometimes } = findings(history, Vec::new());
    warnings.extend(notes);
    warnings.sort_by_key(|warning| warning.at);
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert((warning.check, &history.processes[warning.process].instance)));
    Report { failures, warnings, sometimes }
}

/// Runs all checks. `stalled` has the caller's own warnings about the end of the run.
pub fn findings(history: &History, stalled: Vec<Finding>) -> Findings {
    let Some(restore) = &history.store.restore else { return without_restore(history, stalled) };
    let (before, after) = restore::split(history, restore);
    let mut all = findings(&before, Vec::new());
    let mut later = without_restore(&after, stalled);
    // These may only show that the program has relied on an acknowledged write, such as the release of a lock.
    let is_excused =
        |it: &mut Finding| restore.has_lost_writes && [ALWAYS, EXIT, LOCK_STUCK, STALLED].contains(&it.check);
    for excused in later.failures.extract_if(.., is_excused).chain(later.warnings.extract_if(.., is_excused)) {
        let message = format!("A restore has lost acknowledged writes, which may explain this: {}", excused.message);
        all.notes.push(Finding { check: AFTER_RESTORE, message, ..excused });
    }
    all.failures.extend(later.failures);
    all.warnings.extend(later.warnings);
    all.notes.extend(later.notes);
    later.sometimes.into_iter().for_each(|(name, holds)| *all.sometimes.entry(name).or_default() |= holds);
    all
}

fn without_restore(history: &History, stalled: Vec<Finding>) -> Findings {
    let effects = effects::applied(history);
    let knowledge = reads::Knowledge::of(history);
    let locks = locks::all(history, &effects);
    let mut found = Findings { warnings: watches::warnings(history, &knowledge, &effects), ..Findings::default() };
    found.warnings.extend(reads::warnings(history, &knowledge));
    writes::check(history, &effects, &knowledge, &locks, &mut found);
    found.warnings.extend(locks::stuck(history, &locks).into_iter().chain(stalled));
    found.warnings.sort_by_key(|warning| warning.at);
    found.notes.sort_by_key(|note| note.at);
    let (failures, sometimes) = assertions::check(history, &effects, &knowledge, &found.warnings);
    found.failures.extend(failures.into_iter().chain(responses::check(history)));
    found.failures.sort_by_key(|failure| (failure.check != RESPONSES, failure.at));
    for finding in found.failures.iter_mut().chain(&mut found.warnings).chain(&mut found.notes) {
        finding.message = inert(&finding.message);
    }
    Findings { sometimes, ..found }
}
