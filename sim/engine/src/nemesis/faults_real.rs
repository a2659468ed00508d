//! The faults that can be injected into real servers, which are those of the network and a restore. [`crate::run::real_support`]
//! removes the other ones from a scenario.

use std::time::Duration;

use evenkeel_scenario::verb::{Action, Restore};

use super::steps::Nemesis;
use crate::cluster::Cluster;
use crate::cluster::connection::Connection;
use crate::env::net::RuleId;

const SAVE_TIMEOUT: Duration = Duration::from_secs(20);

impl Nemesis {
    pub(crate) async fn fault(&self, action: &Action, id: &str) {
        match action {
            Action::Restore(step) => self.restore(step, id).await,
            _ => self.network_fault(action, id).await,
        }
    }

    async fn restore(&self, step: &Restore, id: &str) {
        let cluster = &self.cluster;
        let programs = self.programs.get().expect("real runs restore only under a program");
        let Some(number) = self.members(&step.node, id, &[]).first().copied() else { return };
        let Some(_turn) = self.turn(id).await else { return };
        let time = self.run_log.time();
        let connection =
            Connection::pinned(&cluster.client_url(number), |name| cluster.client_options(name), time.clone());
        let file = match connection.bounded(Box::pin(connection.save()), SAVE_TIMEOUT).await {
            Some(Ok((file, _))) => file,
            Some(Err(status)) => return self.ended(id, Some(status.message())),
            None => return self.ended(id, Some("the backup timed out")),
        };
        time.sleep(step.age.to_std()).await;
        programs.begin_restore().await;
        if let Err(why) = cluster.restore(&file, step.bump_revision).await {
            return programs.give_up(why);
        }
        programs.forget_members();
        cluster.numbers().for_each(|number| cluster.start(number));
        programs.finish_restore(step.bump_revision).await;
        self.ended(id, None);
    }

    /// Ends all network faults.
    pub(crate) fn heal_all(&self, rules: Vec<RuleId>, _spared: &[u64]) {
        rules.into_iter().for_each(|rule| _ = self.cluster.net.remove_rule(rule));
        self.cluster.machines().iter().for_each(|machine| self.heal_clients(machine.number));
    }
}
