//! Most of the drills.

use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{Drill, Incident};

use super::{Fault, Run, START, rare};
use crate::generate::verb::Verb;

const DRILLS: &str = "an operator handles several incidents";
/// The number of runs among which the drills are divided.
const DRILL_TURNS: usize = 3;

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); DRILL_TURNS] = [
    (DRILLS, |run, _| incidents_are_handled(run, 0)),
    (DRILLS, |run, _| incidents_are_handled(run, 2)),
    (DRILLS, |run, _| incidents_are_handled(run, 1)),
];

/// Runs a share of the drills that have no turn among the [`rare`] situations, so a new drill needs no change here.
fn incidents_are_handled(run: &mut Run, turn: usize) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 1);
    run.draft.clients[0].set("count", 1);
    // The drills wait for each other, in the order in which they start.
    let mut incidents = Incident::ALL.iter().skip(rare::DRILLS + turn).step_by(DRILL_TURNS).zip(0..).peekable();
    while let Some(((incident, _), index)) = incidents.next() {
        run.last_step_ms += Drill::TIMEOUT.to_std().as_millis() as f64;
        let step = run.step(START + f64::from(index) / 100.0, Verb::Drill).with("incident", *incident);
        match incidents.peek() {
            Some(_) => run.add(step.with("id", incident.replace('-', "_"))),
            None => run.end_with(step),
        }
    }
}
