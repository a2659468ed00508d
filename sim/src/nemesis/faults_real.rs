//! Stubs for the steps that require a simulated cluster. [`crate::run::real_support`] removes those steps from runs on
//! real servers.

use evenkeel_scenario::verb::Action;

use super::steps::Nemesis;
use crate::env::net::RuleId;

impl Nemesis {
    /// Never called, because these steps were removed from the scenario.
    pub(crate) async fn fault(&self, action: &Action, id: &str) {
        unreachable!("step {id}: {} is not supported on real servers", action.verb());
    }

    /// Does nothing, because real servers have no such faults to heal.
    pub(crate) fn heal_all(&self, _: Vec<RuleId>) {}
}
