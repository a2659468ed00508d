//! Tracks the steps that apply the same kind of fault to the same target, so that the end of one does not end the others.

use std::collections::BTreeMap;
use std::sync::Mutex;

use evenkeel_scenario::Action;

/// The verb of a step, and the number of the member or the client group that it affects.
type Target = (&'static str, u64);

/// The ID and the action of each active step, in the order in which the steps began. A target lists each step at most once.
#[derive(Default)]
pub(super) struct Overlaps(Mutex<BTreeMap<Target, Vec<(String, Action)>>>);

impl Overlaps {
    /// Records that the step `id` has begun to affect the member or client group `number`.
    pub fn begin(&self, id: &str, action: &Action, number: u64) {
        let mut targets = self.0.lock().expect("one thread");
        let steps = targets.entry((action.verb(), number)).or_default();
        steps.retain(|(other, _)| other != id);
        steps.push((id.to_owned(), action.clone()));
    }

    /// Records the end of a step. Returns the actions with the same verb that still affect `number`, oldest first.
    pub fn end(&self, id: &str, action: &Action, number: u64) -> Vec<Action> {
        let mut targets = self.0.lock().expect("one thread");
        let steps = targets.entry((action.verb(), number)).or_default();
        steps.retain(|(other, _)| other != id);
        steps.iter().map(|(_, action)| action.clone()).collect()
    }
}
