//! The fault family that corrupts the newest write in one member's WAL. A run has at most one such step and loses no
//! other disk, because a cluster is only guaranteed to survive the failure of one disk.

use evenkeel_scenario::Selector::{Node, Others};

use super::choice::Choices;
use super::draft::Table;
use super::knobs::Frame;
use super::value::{ms, two_way};
use super::verb::Verb;

/// The scenario key of the fault.
pub(super) const KEY: &str = "corrupt_tail";

/// Returns the corruption step, often with the situation that makes it dangerous: only a bare quorum has the newest
/// entries, and the other members of that quorum are down while the corrupt member and the lagging ones could elect a
/// leader.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let at = frame.moment("Corruption/at", choices);
    let first = choices.range("Corruption/node", 1, frame.nodes);
    let node = |rank: u64| Node((first - 1 + rank) % frame.nodes + 1);
    let how = choices.weighted("Corruption/how", &[("flip", 3.0), ("zero", 3.0), ("delete", 1.0)]);
    let mut steps = vec![Table::step(at, Verb::Disk).with("node", node(0)).with(KEY, how)];
    if frame.nodes < 3 || !choices.chance("Corruption/bare-majority", 0.6) {
        return steps;
    }
    let lags = (frame.election_ms * choices.log("Corruption/lag", 0.1, 3.0)).min(at - 1.0);
    let down = frame.election_ms * choices.log("Corruption/down", 2.0, 6.0);
    for rank in 1..frame.nodes {
        steps.push(match rank <= (frame.nodes - 1) / 2 {
            true => Table::step(at - lags, Verb::Cut).with("link", two_way(node(rank), Others)).with("for", ms(lags)),
            false => {
                Table::step(at, Verb::Restart).with("node", node(rank)).with("kind", "kill").with("down", ms(down))
            }
        });
    }
    steps
}
