//! The checks after the last action: no directory has lost data, and every cluster that can serve does.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel::offline::Directory;
use evenkeel_raft::{Configuration, NodeId, quorum};

use super::clients::SPLIT_MAX;
use super::site::{ELECTION, Site};
use crate::nemesis::recover::require;

/// The time within which a cluster with a quorum must serve.
const RECOVERY_MAX: Duration = Duration::from_secs(20);

/// What the directory of a stopped member says about its part in an election.
struct Stored {
    id: NodeId,
    configuration: Configuration,
    /// Its last write is torn, so it may have to wait for all voters.
    has_loss: bool,
}

impl Site<'_> {
    pub async fn check_end(&self) {
        self.log("all faults end, and all members restart");
        self.heal();
        (0..=self.spare()).for_each(|machine| self.kill(machine));
        let mut stored = BTreeMap::new();
        for machine in self.machines() {
            self.with(machine, |it| it.config.force_new_cluster = false);
            stored.extend(self.check_directory(machine).await.map(|found| (machine, found)));
        }
        // A member without data would change the membership again.
        for machine in stored.keys() {
            if self.serve(*machine).await.is_err() {
                self.kill(*machine);
            }
        }
        self.sleep(SPLIT_MAX + 3 * ELECTION).await;
        let deadline = self.now() + RECOVERY_MAX;
        for machine in stored.keys().copied() {
            while self.has_quorum(machine, &stored) && !(self.write(machine).await && self.read(machine).await) {
                if deadline < self.now() {
                    return self.report(machine, Err("does not serve, although a quorum of its cluster runs".into()));
                }
                self.sleep(ELECTION).await;
            }
        }
    }

    async fn check_directory(&self, machine: usize) -> Option<Stored> {
        let directory = Directory::read(self.disk(machine).mount()).await;
        let applied = self.lineage(machine).revision;
        let revision = match &directory {
            Ok(directory) => directory.replay().await.map_or(0, |state| state.store.revision().0),
            // A member that has never stored an entry may have emptied its directory.
            Err(_) => i64::from(!self.lineage(machine).has_stored),
        };
        let lost = || format!("has applied revision {applied}, but its directory ends at revision {revision}");
        self.report(machine, require(applied <= revision, lost));
        let directory = directory.ok()?;
        let has_loss = directory.wal.as_ref().is_ok_and(|wal| wal.loss().is_some() || wal.missing_entries().is_some());
        Some(Stored { id: NodeId(directory.ids.member), configuration: directory.cluster().configuration, has_loss })
    }

    /// Whether the machine is a voter and has a quorum, according to every running member of its history.
    fn has_quorum(&self, machine: usize, stored: &BTreeMap<usize, Stored>) -> bool {
        let history = self.lineage(machine).history;
        let running = self.find(|it| it.inspector().is_some() && it.directory.lineage.history == history);
        let members = || running.iter().map(|machine| &stored[machine]);
        let runs = |id| members().any(|member| member.id == id);
        running.contains(&machine)
            && members().all(|Stored { configuration, has_loss, .. }| {
                configuration.voters.contains(&stored[&machine].id)
                    && quorum::is_quorum(configuration, runs)
                    && (!has_loss || configuration.members().into_iter().all(runs))
            })
    }
}
