//! The liveness check of `quiesce` in generated runs.

use super::choice::Choices;
use super::draft::Draft;
use super::value::ms;
use super::verb::Verb;

/// The longest time that the check takes.
const CHECK_MS: f64 = 121_000.0;
/// The fraction of the checks that keep the current faults, unless [`super::exclusions`] prevents that.
const LASTING: f64 = 0.8;

/// Adds the check to a run, which must end early once the cluster has recovered.
pub(super) fn add(draft: &mut Draft, choices: &mut Choices) {
    let kind = if choices.chance("liveness/lasting", LASTING) { "lasting_faults" } else { "minority_loss" };
    draft.steps.iter_mut().filter(|step| step.does(Verb::Quiesce)).for_each(|step| step.set("liveness", kind));
    draft.run.set("for", ms(draft.run.millis("for").expect("generated times are in milliseconds") + CHECK_MS));
    draft.mention("liveness");
}
