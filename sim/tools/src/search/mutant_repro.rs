//! Shrinks the first run that detected a mutant, and reports its size before and after.

use std::time::Duration;

use evenkeel_scenario::Decisions;
use evenkeel_sim_base::catalog::mutants::MutantInfo;
use evenkeel_sim_base::record::World;
use serde_json::{Value, json};

use super::mutant_trial::{CheckerMode, Detection, Source, configure_trial};
use crate::generate;
use crate::triage::shrink::{Limits, shrink_resolved};

/// The result of shrinking.
#[derive(Clone, Copy, Debug)]
pub struct Shrunk {
    /// Faults and operations in the run that found the bug.
    pub from: u64,
    /// Faults and operations in the shrunk run.
    pub to: u64,
    /// How long it took.
    pub took: Duration,
}

impl Shrunk {
    /// The result as JSON.
    pub fn json(&self) -> Value {
        json!({ "from": self.from, "to": self.to, "seconds": self.took.as_secs_f64() })
    }
}

/// Shrinks the run of `find` for at most `time`, with the same checkers. Returns `None` if it cannot be shrunk, for
/// example because the failure does not recur.
pub fn shrunk(
    (info, judged): (&MutantInfo, CheckerMode),
    find: &Detection,
    time: Duration,
    parallel: usize,
    source: Source<'_>,
    world: &World,
) -> Option<Shrunk> {
    let (scenario, seed) = find.job.scenario(source);
    let decisions = Decisions::new(seed);
    let mut resolved = generate::resolve(&scenario, &scenario.cells()[0], &mut decisions.clone());
    configure_trial(&mut resolved, Some(info), judged);
    let limits = Limits { parallel, time, tell: &mut |_| {} };
    let outcome = shrink_resolved(resolved, &decisions, scenario.file(), world, limits).ok()?;
    let sizes = outcome.repro.shrunk?;
    Some(Shrunk { from: sizes.from.events(), to: sizes.to.events(), took: outcome.took })
}
