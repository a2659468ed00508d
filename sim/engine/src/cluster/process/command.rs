//! Builds the command line of a member from the description of its store.

use std::process::Command;

use super::members::{ProcessCluster, url};
use super::store::expand;
use crate::cluster::Cluster;
use crate::cluster::machine::name;

impl ProcessCluster {
    /// Returns the command that starts the machine's next process.
    pub(super) fn command(&self, number: u64) -> Command {
        let store = &self.env.store;
        let values = self.values(number);
        let mut command = match self.env.old.as_ref().filter(|_| self.machine(number).runs_old_binary()) {
            Some(old) => Command::new(old),
            None => Command::new(expand(&store.command[0], &values)),
        };
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD_")) {
            command.env_remove(name);
        }
        let tls = store.tls_arguments.iter().filter(|_| self.admin_tls().is_some());
        command.args(store.command[1..].iter().chain(tls).map(|argument| expand(argument, &values)));
        command.envs(store.environment.iter().map(|(name, value)| (name, expand(value, &values))));
        command
    }

    /// Returns the command that restores a snapshot file on a machine.
    pub(super) fn restore_command(&self, number: u64, snapshot: &std::path::Path, bump: u64) -> Option<Command> {
        let store = &self.env.store;
        let mut values = self.values(number);
        values.extend([("snapshot", snapshot.display().to_string()), ("bump_revision", bump.to_string())]);
        let mut command = Command::new(store.restore_binary()?);
        command.args(store.restore_command[1..].iter().map(|argument| expand(argument, &values)));
        Some(command)
    }

    /// Returns the value of each placeholder.
    fn values(&self, number: u64) -> Vec<(&'static str, String)> {
        let machine = self.machine(number);
        let settings = &self.settings;
        let options = machine.start_options().clone();
        let tick = settings.tick.to_std();
        let members = options.members.iter().map(|n| format!("{}={}", name(*n), self.peer_url(*n)));
        let admin = self.admin_tls().map(|_| format!(",{}", self.direct_url(number)));
        vec![
            ("name", name(number)),
            ("data_dir", machine.directory.display().to_string()),
            ("client_port", machine.ports.client.to_string()),
            ("listen_client_urls", url(machine.ports.client) + &admin.unwrap_or_default()),
            ("advertise_client_urls", self.advertised_url(number)),
            ("listen_peer_urls", url(machine.ports.peer)),
            ("advertise_peer_urls", self.peer_url(number)),
            ("initial_cluster", members.collect::<Vec<_>>().join(",")),
            ("initial_cluster_state", if options.joins { "existing" } else { "new" }.to_owned()),
            ("cluster_token", self.token()),
            ("heartbeat_ms", (tick * settings.heartbeat_ticks as u32).as_millis().to_string()),
            ("election_ms", (tick * settings.election_ticks as u32).as_millis().to_string()),
            ("pre_vote", settings.pre_vote.to_string()),
            ("tick_advance", settings.tick_advance.to_string()),
            ("snapshot_count", settings.snapshot_count.min(settings.checkpoint_every).to_string()),
            ("snapshot_catchup", settings.snapshot_catchup.to_string()),
            ("snapshot_rate", settings.snapshot_rate.0.to_string()),
            ("quota", if settings.quota.0 == 0 { "-1".to_owned() } else { settings.quota.0.to_string() }),
            ("watch_progress_ms", settings.watch_progress.to_std().as_millis().to_string()),
            ("auth_token_ttl_s", settings.auth_token_ttl.to_std().as_secs().max(1).to_string()),
            ("release", options.release.minor().to_owned()),
            ("replace", options.replaces.to_string()),
            ("indirect_paths", settings.has_indirect_paths(number).to_string()),
            ("certificates", self.directory().display().to_string()),
        ]
    }
}
