//! Replaces the whole cluster with one that is restored from a snapshot file, on the initial machines.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use evenkeel::restore::{Options, RestoreError, Restored, restore};
use evenkeel_disk_model::{Crash, Keep};

use super::{SimCluster, SimHost, start_config, station};
use crate::cluster::{Cluster, Machine};
use crate::observe::copies::Contents;

impl SimCluster {
    /// Kills all members. None starts again before [`SimCluster::start_restored`].
    pub fn shut_down(&self) {
        self.is_shut_down.store(true, Ordering::Relaxed);
        for machine in &self.machines {
            self.kill(machine.number, Crash::Kill);
            machine.observer.disk_replaced(None);
        }
    }

    /// Erases all disks, and restores `file` on each initial machine, which then loses power. Returns the last result.
    pub async fn restore(&self, file: &Bytes, options: Options) -> Result<Restored, RestoreError> {
        self.machines.iter().for_each(|machine| machine.erase());
        let on_machine = async |machine: &Machine<SimHost>| {
            machine.found_with((1..=self.initial_members).collect());
            let restored = restore(&start_config(machine), &machine.disk.mount(), file, options).await;
            machine.disk.crash(Crash::PowerLoss(Keep::Nothing));
            restored
        };
        let mut restores = Vec::new();
        for machine in &self.machines[..self.initial_members as usize] {
            restores.push(on_machine(machine));
        }
        let results: Result<Vec<_>, _> = futures_util::future::join_all(restores).await.into_iter().collect();
        Ok(results?.pop().expect("a cluster has a member"))
    }

    /// Starts the restored members, each of which must have the contents of `source`.
    pub fn start_restored(&self, cluster_id: u64, source: &Contents, is_bumped: bool) {
        self.names.start_over((1..=self.initial_members).map(|number| station(number).0).collect(), Some(cluster_id));
        self.is_shut_down.store(false, Ordering::Relaxed);
        self.is_restored.store(true, Ordering::Relaxed);
        for number in 1..=self.initial_members {
            self.machine(number).observer.disk_replaced(Some((source.clone(), is_bumped)));
            self.start(number);
        }
    }
}
