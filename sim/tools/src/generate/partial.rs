//! Partial partitions: single links that fail and recover repeatedly, each at its own pace.

use evenkeel_scenario::Link;
use evenkeel_scenario::Selector::{Leader, Node, RandomFollower};

use super::choice::Choices;
use super::draft::{Table, table};
use super::knobs::Frame;
use super::value::{ms, ms_range};
use super::verb::Verb;

/// The maximum number of times that one link fails.
const FLAPS_MAX: f64 = 12.0;

/// Returns a step for each flapping link. Most faults last long enough for a route to form.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let count = choices.log_int("partial/links", 1, frame.nodes * (frame.nodes - 1) / 2);
    let flap = |number| {
        let label = |what: &str| format!("partial/{number}/{what}");
        let from = choices.range(&label("from"), 1, frame.nodes);
        let to = (from + choices.range(&label("to"), 0, frame.nodes - 2)) % frame.nodes + 1;
        let both = choices.pick(&label("arrow"), &[true, true, false]);
        // The leader's links matter most.
        let (from, to) = if number == 0 { (Leader, RandomFollower) } else { (Node(from), Node(to)) };
        let lasts = frame.time_scale * frame.election_ms * choices.log(&label("lasts"), 0.6, 6.0);
        let every = lasts * choices.log(&label("every"), 1.1, 3.0);
        let at = frame.from_ms + choices.unit(&label("at")) * every.min((frame.until_ms - frame.from_ms) / 2.0);
        let times = ((frame.until_ms - at) / every).ceil().clamp(1.0, FLAPS_MAX);
        let step = Table::step(at, Verb::Cut).with("link", Link { from, to, both });
        let step = step.with("for", ms_range(lasts / 2.0, lasts));
        step.with("repeat", table! { every = ms(every), times = times })
    };
    (0..count).map(flap).collect()
}
