//! Takes the effect of a step out of a run without changing anything before it.
//!
//! Each step has a task, so deleting one changes the order of all tasks from the start. A marker in its place does not.

use evenkeel_scenario::verb::{Mark, Name};
use evenkeel_scenario::{Action, Resolved, Step, Trigger};

/// The text of such a marker.
pub(super) const REMOVED: &str = "removed_step";

/// Replaces a step by a marker of the same length, so that triggers and expectations that name its ID keep their times.
pub(super) fn disarm(resolved: &mut Resolved, id: &str) {
    for step in resolved.steps.iter_mut().filter(|step| step.id == id) {
        if matches!(step.action, Action::Users(_)) {
            resolved.clients.iter_mut().for_each(|group| (group.knobs.user, group.knobs.permissions) = (None, None));
        }
        step.action = Action::Mark(Mark { name: Name(REMOVED.to_owned()), hold: step.action.hold() });
    }
}

pub(super) fn is_placeholder(step: &Step) -> bool {
    matches!(&step.action, Action::Mark(mark) if mark.name.0 == REMOVED)
}

/// Deletes the placeholders that no other step waits for.
pub(super) fn delete_unused(resolved: &mut Resolved) {
    let waits =
        |step: &Step, id: &str| matches!(&step.trigger, Trigger::After(event, _) if event.step.as_deref() == Some(id));
    let steps = &mut resolved.steps;
    while let Some(place) =
        steps.iter().position(|it| is_placeholder(it) && !steps.iter().any(|step| waits(step, &it.id)))
    {
        steps.remove(place);
    }
}
