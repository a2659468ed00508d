//! Tracks the steps that apply the same kind of fault to the same target, so that the end of one does not end the others.

use std::collections::BTreeMap;
use std::sync::Mutex;

use evenkeel_scenario::{Action, Nanos};
use serde_json::json;

use crate::observe::run_log::RunLog;

/// The verb of a step, and the number of the member or the client group that it affects.
type Target = (&'static str, u64);

struct ActiveStep {
    id: String,
    action: Action,
    began: Nanos,
}

pub(super) struct Overlaps {
    run_log: RunLog,
    /// The active steps in the order in which they began. A target lists each step at most once.
    targets: Mutex<BTreeMap<Target, Vec<ActiveStep>>>,
}

impl Overlaps {
    pub fn new(run_log: RunLog) -> Overlaps {
        Overlaps { run_log, targets: Mutex::default() }
    }

    /// Records that the step `id` has begun to affect the member or client group `number`.
    pub fn begin(&self, id: &str, action: &Action, number: u64) {
        let mut targets = self.targets.lock().expect("one thread");
        let steps = targets.entry((action.verb(), number)).or_default();
        steps.retain(|step| step.id != id);
        steps.push(ActiveStep { id: id.to_owned(), action: action.clone(), began: self.run_log.nanos() });
    }

    /// Records the end of a step. Returns the actions with the same verb that still affect `number`, oldest first.
    pub fn end(&self, id: &str, action: &Action, number: u64) -> Vec<Action> {
        let mut targets = self.targets.lock().expect("one thread");
        let steps = targets.entry((action.verb(), number)).or_default();
        steps.retain(|step| step.id != id);
        if let Action::Pause(_) = action {
            // A pause ends with the process that it has suspended.
            let inner = self.run_log.lock();
            let boot = inner.happenings.named("boot").rfind(|event| event.node == Some(number));
            steps.retain(|step| boot.is_none_or(|boot| boot.at <= step.began));
        }
        if !steps.is_empty() {
            self.run_log.aside("overlap_ended", || json!({"step": id}));
        }
        steps.iter().map(|step| step.action.clone()).collect()
    }
}
