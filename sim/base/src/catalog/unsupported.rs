//! The valid scenarios that the simulator cannot run. Ignoring a part of one would make a passing run misleading, so both
//! a run and `sim lint` report it.

use evenkeel_scenario::client::Mix;
use evenkeel_scenario::step::Step;
use evenkeel_scenario::verb::Corruption;
use evenkeel_scenario::{Action, MessageKind, Nanos, Resolved, Selector};

/// Returns why a run is not possible. `is_real` is true if its members are real processes.
pub fn feature(resolved: &Resolved, is_real: bool) -> Option<String> {
    let locking = resolved.clients.iter().find(|group| group.knobs.mix.includes(Mix::LOCKING));
    if let Some(group) = locking.filter(|_| is_real || resolved.is_black_box()) {
        return Some(format!("client {}: locks and elections can be checked only with the white-box checks", group.id));
    }
    let checks_liveness = |step: &&Step| matches!(&step.action, Action::Quiesce(it) if it.liveness.is_some());
    if let Some(step) = resolved.steps.iter().find(checks_liveness).filter(|_| resolved.is_black_box()) {
        return Some(format!("step {}: `liveness` takes locks, which needs the white-box checks", step.id));
    }
    let needs_checks = |step: &&Step| matches!(&step.action, Action::Corrupt(it) if ![Corruption::Snapshot, Corruption::Checkpoint].contains(&it.what));
    if let Some(step) =
        resolved.steps.iter().find(needs_checks).filter(|_| resolved.cluster.corrupt_check == Nanos::ZERO)
    {
        return Some(format!("step {}: members look for corruption only if the cluster sets `corrupt_check`", step.id));
    }
    for selection in resolved.cluster.mutants.0.iter().chain(&resolved.cluster.switches.0) {
        if !matches!(selection.on, Selector::All | Selector::Node(_)) {
            return Some(format!(
                "{}: a mutant can be enabled on all members or on one named member such as n2, not on {}",
                selection.name, selection.on
            ));
        }
    }
    resolved.steps.iter().find_map(|step| {
        let matching = match &step.action {
            Action::Cut(cut) => &cut.matching,
            Action::Slow(slow) => &slow.matching,
            Action::Drop(drop) => &drop.matching,
            Action::Dup(dup) => &dup.matching,
            Action::Reorder(reorder) => &reorder.matching,
            _ => return None,
        };
        let clients = matching.as_ref().is_some_and(|messages| messages.0.contains(&MessageKind::Client));
        clients.then(|| {
            format!(
                "step {}: links between members carry no client traffic; use `cut_clients` or `slow_clients`",
                step.id
            )
        })
    })
}
