//! What the nemesis does only in a run with a program under test.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_scenario::Action;

use super::steps::Nemesis;
use crate::program::Programs;

impl Nemesis {
    /// Makes these programs the target of the steps that need one.
    pub fn aim_at(&self, programs: &Arc<Programs>) {
        assert!(self.programs.set(Arc::clone(programs)).is_ok(), "a run has one set of programs");
    }

    /// Makes the times of steps count from now, instead of from the start of the run.
    pub fn start_clock(&self) {
        self.origin.get_or_init(|| self.run_log.now());
    }

    /// Returns the time from which the times of steps count.
    pub fn origin(&self) -> Duration {
        self.origin.get().copied().unwrap_or_default()
    }

    pub(super) async fn act_on_program(&self, action: &Action, id: &str) {
        let programs = self.programs.get().expect("a scenario with this step is rejected without a program");
        // The step may still be waiting for its call when the run ends.
        self.hits(id, action.lasts_until_quiesce() || action.hold().is_some());
        self.hits(id, programs.act(action, id, self.compact(0, false)).await);
    }
}
