//! The liveness check of `quiesce` in generated runs.

use evenkeel_scenario::verb::Liveness;

use super::choice::Choices;
use super::draft::Draft;
use super::value::ms;
use super::verb::Verb;

/// The kinds of checks with their weights. [`super::exclusions`] can change the choice.
const KINDS: [(&str, f64); 3] = [("lasting_faults", 7.0), ("minority_loss", 1.0), ("relayed", 2.0)];

/// Adds the check to a run, which must end early once the cluster has recovered.
pub(super) fn add(draft: &mut Draft, choices: &mut Choices) {
    let kind = choices.weighted("liveness/kind", &KINDS);
    let check_ms = Liveness::CHECK_MAX.to_std().as_millis() as f64;
    draft.steps.iter_mut().filter(|step| step.does(Verb::Quiesce)).for_each(|step| step.set("liveness", kind));
    draft.run.set("for", ms(draft.run.millis("for").expect("generated times are in milliseconds") + check_ms));
    draft.mention("liveness");
}
