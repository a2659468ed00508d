//! The faults that can be injected into real servers, which are those of the network. [`crate::run::real_support`]
//! removes the other ones from a scenario.

use evenkeel_scenario::verb::Action;

use super::steps::Nemesis;
use crate::cluster::Cluster;
use crate::env::net::RuleId;

impl Nemesis {
    pub(crate) async fn fault(&self, action: &Action, id: &str) {
        self.network_fault(action, id).await;
    }

    /// Ends all network faults.
    pub(crate) fn heal_all(&self, rules: Vec<RuleId>, _spared: &[u64]) {
        rules.into_iter().for_each(|rule| _ = self.cluster.net.remove_rule(rule));
        self.cluster.machines().iter().for_each(|machine| self.heal_clients(machine.number));
    }
}
