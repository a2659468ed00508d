//! Tests the suspected causes of a failure by repeating the run without them.

use evenkeel_scenario::Resolved;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{RunReport, Verdict, World};

use super::{Setup, explain};
use crate::runner::attempt::Attempt;
use crate::runner::pool::{Extras, WALL_LIMIT, run_changed};
use crate::triage::placeholder::disarm;

/// The maximum number of steps that are tested. The others are then not named.
const STEPS_MAX: usize = 12;

/// Returns the setup of a run, in which only those steps and mutants remain suspects without which its failure disappears.
pub fn tested_setup(
    attempt: &Attempt,
    resolved: &Resolved,
    trace: &[Line],
    report: &RunReport,
    world: &World,
) -> Setup {
    let mut setup = Setup::of(resolved, trace);
    let Some(signature) = Signature::of(&report.verdict).filter(|_| !trace.is_empty() && setup.instances.is_empty())
    else {
        return setup;
    };
    let is_cured_by = |change: &dyn Fn(&mut Resolved)| {
        let verdict = repeat(attempt, change, world);
        !matches!(verdict, Verdict::Error { .. }) && Signature::of(&verdict).as_ref() != Some(&signature)
    };
    setup.tests_causes = true;
    setup.mutants_are_cleared =
        !resolved.cluster.mutants.0.is_empty() && !is_cured_by(&|it| it.cluster.mutants.0.clear());
    let mut confirmed = Vec::new();
    for _ in 0..STEPS_MAX {
        let named = explain(trace, report, &setup).cause.into_iter().flat_map(|cause| cause.steps);
        let Some(id) = named.map(|place| trace[place].text("step")).find(|id| !confirmed.contains(id)) else {
            return setup;
        };
        match is_cured_by(&|it| disarm(it, id)) {
            true => confirmed.push(id),
            false => _ = setup.cleared_steps.insert(id.to_owned()),
        }
    }
    setup
        .cleared_steps
        .extend(resolved.steps.iter().map(|step| step.id.clone()).filter(|id| !confirmed.contains(&&**id)));
    setup
}

/// Repeats the run with a change. The change follows the validation, which would reject references to a removed step.
fn repeat(attempt: &Attempt, change: &dyn Fn(&mut Resolved), world: &World) -> Verdict {
    let extras = Extras::default();
    let mut verdict = None;
    run_changed(
        [((), attempt.clone())],
        &|input| change(&mut input.resolved),
        1,
        WALL_LIMIT,
        &extras,
        world,
        |(), report| verdict = Some(report.verdict),
    );
    verdict.expect("one attempt has one report")
}
