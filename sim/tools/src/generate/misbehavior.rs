//! Misbehaving clients in generated runs, and the limits that stop them.

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::operations::moment;
use super::value::ms;
use super::verb::Verb;

/// The fractions of runs with a client that violates the protocol, and with one that stalls.
const VIOLATES: f64 = 0.12;
const STALLS: f64 = 0.015;
/// The fraction of runs in which members limit their clients for a while.
const LIMITS: f64 = 0.06;
/// A member takes some seconds to end stalled calls, so such a run has a fault phase of at least this length.
const STALL_MS: f64 = 12_000.0;
/// The smallest memory budget that a scenario can set.
const BUDGET_BYTES: u64 = 8 << 20;

/// Decides whether a client stalls, and if so lengthens the fault phase.
pub(super) fn plan_stall(frame: &mut Frame, choices: &mut Choices) -> bool {
    let stalls = choices.chance("misbehave/stall", STALLS);
    if stalls {
        frame.until_ms = frame.until_ms.max(frame.from_ms + STALL_MS);
    }
    stalls
}

/// Adds the steps to some runs.
pub(super) fn add(draft: &mut Draft, frame: &Frame, stalls: bool, choices: &mut Choices) {
    let mut steps = Vec::new();
    if choices.chance("misbehave/protocol", VIOLATES) {
        steps.push(moment(frame, "misbehave/protocol", choices).with("do", Verb::Misbehave).with("how", "protocol"));
    }
    if stalls {
        let at = frame.from_ms + choices.unit("misbehave/stall/at") * STALL_MS / 8.0;
        steps.push(Table::step(at, Verb::Misbehave).with("how", "stall"));
        // These clients only pause, while the stalled ones make memory short.
        steps.push(Table::step(at, Verb::Misbehave).with("how", "unread"));
        draft.set_limit("bytes_in_flight", BUDGET_BYTES);
    }
    if choices.chance("limit_clients", LIMITS) {
        let step = moment(frame, "limit_clients", choices).with("do", Verb::LimitClients);
        let step = step.with("node", choices.pick("limit_clients/node", &["all", "leader", "any"]));
        let step = step
            .with("calls", choices.pick("limit_clients/calls", &["all", "all", "put", "txn", "range", "lease_grant"]));
        let step = step.with("rate", choices.pick("limit_clients/rate", &[0_u64, 1, 5, 20]));
        steps.push(step.with("for", ms(choices.log("limit_clients/for", 200.0, 10_000.0))));
    }
    if !steps.is_empty() {
        draft.mention("misbehavior");
    }
    draft.steps.splice(0..0, steps);
}
