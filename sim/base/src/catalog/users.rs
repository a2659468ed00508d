//! Decides what a scenario's users may do if it states no permissions for them.

use evenkeel_scenario::{Action, ExpectKind, Resolved};

/// Returns whether such users get random permissions, instead of access to all keys.
pub fn has_random_permissions(resolved: &Resolved) -> bool {
    resolved.steps.iter().any(|step| matches!(&step.action, Action::Users(it) if it.hold.is_some()))
        || expects_denials(resolved)
}

/// Returns whether the scenario refers to the event `denied`, other than to forbid it. Scenarios of release 0.2.0 could not state
/// permissions, and rely on random ones for their denials.
fn expects_denials(resolved: &Resolved) -> bool {
    if !resolved.mentions("denied") {
        return false;
    }
    let mut others = resolved.clone();
    others.expects.retain(|expect| !matches!(expect.kind, ExpectKind::Never(_)));
    others.mentions("denied")
}
