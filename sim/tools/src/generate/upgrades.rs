//! Changes between the previous release and the current source in generated runs.

use evenkeel_scenario::Selector::{All, Random};

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::value::ms_range;
use super::verb::Verb;

/// The maximum number of upgrades and rollbacks in a run.
const CHANGES_MAX: u64 = 3;
/// The fraction of changes that reach all members.
const COMPLETE: f64 = 0.7;
/// The fraction of changes after which the members choose a build at each start.
const EITHER: f64 = 0.25;

/// Adds rolling restarts that alternate between the builds. `quiesce` may interrupt the last.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let mut build = choices.weighted("build", &[("previous", 5.0), ("current", 2.0)]);
    draft.cluster.set("build", if choices.chance("build/founders", EITHER) { "either" } else { build });
    let changes = choices.range("build/changes", 1, CHANGES_MAX);
    for change in 0..changes {
        build = if build == "current" { "previous" } else { "current" };
        let period = (frame.until_ms - frame.from_ms) / changes as f64;
        let delay = period * (change as f64 + choices.unit("build/at") / 2.0);
        let some = Random(choices.range("build/members", 1, frame.nodes));
        let mut step = Table::step(frame.from_ms + delay, Verb::Restart);
        step.set("build", if choices.chance("build/either", EITHER) { "either" } else { build });
        step.set("node", if choices.chance("build/complete", COMPLETE) { All } else { some });
        step.set("kind", choices.pick("build/kind", &["clean", "clean", "kill", "power_loss"]));
        let turn = period / frame.nodes as f64;
        draft.steps.push(step.with("stagger", ms_range(turn / 4.0, turn)).with("down", ms_range(5.0, turn / 4.0)));
    }
    draft.mention("upgrades");
}
