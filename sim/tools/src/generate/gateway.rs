//! Clients of the JSON gateway in generated runs.

use super::choice::Choices;
use super::draft::Draft;

/// The fraction of runs with such clients.
const SHARE: f64 = 0.2;

/// In some runs, moves all groups that choose their own member to the gateway.
pub(super) fn add(draft: &mut Draft, choices: &mut Choices) {
    if !choices.chance("gateway", SHARE) {
        return;
    }
    let protocol = choices.pick("gateway/protocol", &["http", "websocket"]);
    for group in draft.clients.iter_mut().filter(|group| !group.is("balanced", true)) {
        group.set("gateway", protocol);
    }
    if draft.clients.iter().any(|group| group.has("gateway")) {
        draft.mention("gateway");
    }
}
