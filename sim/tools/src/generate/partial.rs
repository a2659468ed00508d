//! Partial partitions: single links that fail and recover repeatedly, each at its own pace.

use super::choice::{Choices, ms, ms_range};
use super::draft::Table;
use super::knobs::Frame;

/// The maximum number of times that one link fails.
const FLAPS_MAX: f64 = 12.0;

/// Returns a step for each flapping link. Most faults last long enough for a route to form.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let count = choices.log_whole("partial/links", 1, frame.nodes * (frame.nodes - 1) / 2);
    let flap = |number| {
        let label = |what: &str| format!("partial/{number}/{what}");
        let from = choices.range(&label("from"), 1, frame.nodes);
        let to = (from + choices.range(&label("to"), 0, frame.nodes - 2)) % frame.nodes + 1;
        let arrow = choices.pick(&label("arrow"), &["-/-", "-/-", "->"]);
        // The leader's links matter most.
        let link = match number {
            0 => format!("leader {arrow} random(follower)"),
            _ => format!("n{from} {arrow} n{to}"),
        };
        let lasts = frame.election_ms * choices.log(&label("lasts"), 0.6, 6.0);
        let every = lasts * choices.log(&label("every"), 1.1, 3.0);
        let at = frame.from_ms + choices.unit(&label("at")) * every.min((frame.until_ms - frame.from_ms) / 2.0);
        let times = ((frame.until_ms - at) / every).ceil().clamp(1.0, FLAPS_MAX);
        let step = Table::new().with("at", ms(at)).text("do", "cut").text("link", link);
        let step = step.with("for", ms_range(lasts / 2.0, lasts));
        step.with("repeat", format!("{{ every = {}, times = {times} }}", ms(every)))
    };
    (0..count).map(flap).collect()
}
