//! Tests the suspected causes of a failure by repeating the run without them.
//!
//! Removing any step changes the timing of all that follows, so the failure often disappears by chance. A step is therefore also cleared
//! if the failure occurs with another seed, in a run without any step of its kind.

use std::collections::BTreeMap;

use evenkeel_scenario::{Decisions, Resolved};
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{RunInput, RunReport, Verdict, World};

use super::{Setup, explain};
use crate::runner::attempt::Attempt;
use crate::runner::pool::{Extras, WALL_LIMIT, default_parallel, run_changed};
use crate::triage::placeholder::disarm;

/// The maximum number of steps that are tested. The others are then not named.
const STEPS_MAX: usize = 24;
/// The number of other seeds that are tried without each kind of step.
const SEEDS: u64 = 12;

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
        let verdicts = repeat([attempt.clone()], change, world);
        !matches!(verdicts[0], Verdict::Error { .. }) && Signature::of(&verdicts[0]).as_ref() != Some(&signature)
    };
    let fails_without = |verb: &str| {
        let ids = Vec::from_iter(resolved.steps.iter().filter(|it| it.action.verb() == verb).map(|it| it.id.clone()));
        let seeds = (1..=SEEDS).map(|more| Decisions::new(attempt.decisions.seed().wrapping_add(more)));
        let attempts = seeds.map(|decisions| Attempt { decisions, ..attempt.clone() });
        let verdicts = repeat(attempts, &|it| ids.iter().for_each(|id| disarm(it, id)), world);
        verdicts.iter().any(|verdict| Signature::of(verdict).as_ref() == Some(&signature))
    };
    // An expectation of the scenario may be tight enough to fail for other reasons.
    let tries_seeds = !resolved.expects.iter().any(|expect| expect.id == signature.as_str());
    let mut is_needless = BTreeMap::new();
    setup.tests_causes = true;
    setup.mutants_are_cleared =
        !resolved.cluster.mutants.0.is_empty() && !is_cured_by(&|it| it.cluster.mutants.0.clear());
    let mut confirmed = Vec::new();
    for _ in 0..STEPS_MAX {
        let named = explain(trace, report, &setup).cause.into_iter().flat_map(|cause| cause.steps);
        let Some(step) = named.map(|place| &trace[place]).find(|it| !confirmed.contains(&it.text("step"))) else {
            return setup;
        };
        let id = step.text("step");
        let verb = step.text("verb");
        let is_needed = is_needless.get(verb) != Some(&true)
            && is_cured_by(&|it| disarm(it, id))
            && !*is_needless.entry(verb).or_insert_with(|| tries_seeds && fails_without(verb));
        match is_needed {
            true => confirmed.push(id),
            false => _ = setup.cleared_steps.insert(id.to_owned()),
        }
    }
    setup
        .cleared_steps
        .extend(resolved.steps.iter().map(|step| step.id.clone()).filter(|id| !confirmed.contains(&&**id)));
    setup
}

/// Executes runs with a change. The change follows the validation, which would reject references to a removed step.
fn repeat(attempts: impl IntoIterator<Item = Attempt>, change: &dyn Fn(&mut Resolved), world: &World) -> Vec<Verdict> {
    let attempts = attempts.into_iter().map(|attempt| ((), attempt));
    let mut verdicts = Vec::new();
    let change = |input: &mut RunInput| change(&mut input.resolved);
    let done = |(), report: RunReport| verdicts.push(report.verdict);
    run_changed(attempts, &change, default_parallel(), WALL_LIMIT, &Extras::default(), world, done);
    verdicts
}
