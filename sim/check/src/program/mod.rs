//! Checks a program that uses the store, from the [`History`] of its calls and of the store's content.
//!
//! - `assertions` evaluates what the program has stated about itself. A broken assertion is a failure.
//! - `watches`, `reads` and `writes` look for common mistakes. They need no change to the program, but they guess its
//!   intent, so they produce warnings. A warning needs an effect: a change that was really missed, or a write that was
//!   really applied.
//! - `responses` verifies the store's responses, so that a bug of the store is not blamed on the program.
//! - `effects` finds the revision that each write created, even if the program received no response.

mod assertions;
mod effects;
mod history;
mod reads;
mod responses;
mod watches;
mod words;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::KeyRange;
use crate::ids::*;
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
];

const VIEW: &str = "view";
const ACTS_AS: &str = "acts_as";
const ONCE: &str = "once";
const PRESENT: &str = "present";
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

/// Runs all checks.
pub fn check(history: &History) -> Report {
    let (effects, knowledge) = (effects::applied(history), reads::Knowledge::of(history));
    let mut warnings = watches::warnings(history, &knowledge, &effects);
    warnings.extend(reads::warnings(history, &knowledge));
    warnings.extend(writes::warnings(history, &effects));
    warnings.sort_by_key(|warning| warning.at);
    let (mut failures, sometimes) = assertions::check(history, &effects, &warnings);
    failures.extend(responses::check(history));
    failures.sort_by_key(|failure| (failure.check != RESPONSES, failure.at));
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert((warning.check, &history.processes[warning.process].instance)));
    failures.iter_mut().chain(&mut warnings).for_each(|finding| finding.message = inert(&finding.message));
    Report { failures, warnings, sometimes }
}
