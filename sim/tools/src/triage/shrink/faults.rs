//! Removes random sets of faults, and leaves the workload as it is.
//!
//! Removing a fault changes the timing of all that follows, so most runs without an unneeded fault pass by chance. Delta
//! debugging would conclude that the fault is needed, and spend its time on ever smaller chunks. This pass concludes
//! nothing from a run that passes. Each set gives another schedule, and each run that fails removes many faults at once.

use std::collections::BTreeSet;

use evenkeel_scenario::{Action, Decisions, Step};

use super::{Case, Shrinker};
use crate::triage::placeholder::{delete_unused, disarm};

/// The pass ends after this many candidates in a row have passed, for each remaining step and each of the shrinker's tries.
const CANDIDATES_PER_STEP: usize = 12;
const CANDIDATES_MAX: usize = 400;
/// The probabilities with which a candidate lacks each step.
const SHARES: [f64; 4] = [0.7, 0.5, 0.3, 0.15];
/// The fraction of candidates with another seed. One that fails is likely to depend less on its timing.
const RESEEDED: f64 = 0.3;

fn has_effect(step: &Step) -> bool {
    !matches!(step.action, Action::Mark(_) | Action::Bind(_) | Action::Quiesce(_))
}

impl Shrinker<'_> {
    pub(super) fn fewer_faults(&mut self) -> bool {
        let tries = std::mem::replace(&mut self.tries, 1);
        let mut helped = false;
        while !self.is_late()
            && let candidates = self.with_fewer_faults(tries)
            && self.improve("removed faults", candidates)
        {
            helped = true;
        }
        self.tries = tries;
        helped
    }

    /// Deletes the markers that [`Self::fewer_faults`] has left.
    pub(super) fn no_placeholders(&mut self) -> bool {
        let case = self.edit(|case| delete_unused(&mut case.resolved));
        case.resolved != self.best.resolved && self.improve("removed placeholders", vec![case])
    }

    /// Returns the IDs of the steps that act before the failure, in the order of their first action.
    fn fired(&mut self) -> Vec<String> {
        let events = self.best.attempt(&self.file, self.best.decisions.seed()).run_with_events(self.world);
        self.cores_ns += events.as_ref().map_or(0, |(report, _)| report.cpu_ns);
        let events = events.map(|(_, events)| events).unwrap_or_default();
        let mut left =
            BTreeSet::from_iter(self.best.resolved.steps.iter().filter(|it| has_effect(it)).map(|it| &*it.id));
        let acts = events.iter().filter(|event| event.kind == "acts" && event.at_ns <= self.at_ns);
        acts.filter_map(|event| left.take(event.text("step"))).map(str::to_owned).collect()
    }

    fn with_fewer_faults(&mut self, tries: u64) -> Vec<Case> {
        let fired = self.fired();
        let mut random = Decisions::new(self.best.decisions.seed() ^ self.at_ns ^ tries);
        let mut seen = BTreeSet::new();
        let candidate = |number| {
            let kept = if number == 0 { Vec::new() } else { kept(&fired, &mut random) };
            self.edit(|case| {
                let gone = self.best.resolved.steps.iter().filter(|step| has_effect(step) && !kept.contains(&&step.id));
                gone.for_each(|step| disarm(&mut case.resolved, &step.id));
                if !seen.insert(kept) || 0 < number && random.chance("reseeded", RESEEDED) {
                    case.decisions = Decisions::new(random.range("seed", 0, u32::MAX.into()));
                    delete_unused(&mut case.resolved);
                }
            })
        };
        (0..(CANDIDATES_PER_STEP * tries as usize * fired.len()).min(CANDIDATES_MAX)).map(candidate).collect()
    }
}

/// Draws a proper subset of `steps`. Later steps stay more often, because they are closer to the failure.
fn kept<'a>(steps: &'a [String], random: &mut Decisions) -> Vec<&'a String> {
    let share = *random.pick("share", &SHARES);
    let goes = |place: usize| share * (1.3 - 0.6 * place as f64 / steps.len() as f64);
    let mut kept =
        Vec::from_iter((0..).zip(steps).filter(|(place, _)| !random.chance("goes", goes(*place))).map(|it| it.1));
    if kept.len() == steps.len() {
        kept.remove(random.range("one", 0, steps.len() as u64 - 1) as usize);
    }
    kept
}
