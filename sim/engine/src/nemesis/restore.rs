//! Rolls the whole cluster back while its clients keep running: the `restore` step, and a `disk` step that restores the
//! copies of all disks. The checkers then start over from the restored state.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel::restore::{Options, RestoreError};
use evenkeel_check::configurations::Configuration;
use evenkeel_check::{Index, LeaseId, MemberId, Revision, Rollback, backup};
use evenkeel_scenario::{Selector, verb};

use super::steps::Nemesis;
use crate::cluster::Cluster;
use crate::cluster::simulated::observer::is_out_of_space;

/// The delay before a restore is repeated that a disk fault has interrupted.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of attempts at a restore.
const ATTEMPTS_MAX: u32 = 1_000;

impl Nemesis {
    pub(super) async fn restore(&self, step: &verb::Restore, id: &str) {
        let Some(number) = self.members(&step.node, id, &[]).first().copied() else { return };
        let (file, source) = match self.save(number).await {
            Ok(saved) => saved,
            Err(reason) => return self.ended(id, Some(&reason)),
        };
        let rollbacks = self.workload.rollbacks.load(Ordering::Relaxed);
        self.run_log.time().sleep(step.age.to_std()).await;
        let Some(_turn) = self.turn(id).await else { return };
        if rollbacks != self.workload.rollbacks.load(Ordering::Relaxed) {
            return self.ended(id, Some("the cluster was rolled back after the snapshot file was saved"));
        }
        if let Some(programs) = self.programs.get() {
            programs.begin_restore().await;
        }
        self.fault_started();
        self.run_log.aside("restoring", || serde_json::json!({"step": id}));
        self.cluster.shut_down();
        let options = Options { bump_revision: step.bump_revision, ..Options::default() };
        let disk_errors = || self.cluster.machines().iter().map(|it| it.disk.counters().errors).sum::<u64>();
        let mut attempts = 1..ATTEMPTS_MAX;
        let restored = loop {
            let errors = disk_errors();
            match self.cluster.restore(&file, options).await {
                Ok(restored) => break restored,
                Err(RestoreError::Disk(reason))
                    if (errors < disk_errors() || is_out_of_space(&reason)) && attempts.next().is_some() =>
                {
                    self.run_log.time().sleep(RETRY_INTERVAL).await;
                }
                Err(error) => {
                    return self
                        .run_log
                        .report(backup::NAME, format!("a backup from n{number} could not be restored: {error}"));
                }
            }
        };
        let store = &source.store;
        let is_bumped = 0 < step.bump_revision;
        let head = Revision(store.revision().0.saturating_add_unsigned(step.bump_revision));
        self.roll_back(&Rollback::Backup {
            index: Index(store.applied().0),
            revision: Revision(store.revision().0),
            head,
            compacted: if is_bumped { head } else { Revision(store.compacted().0.max(0)) },
            leases: store.lease_records().map(|lease| (LeaseId(lease.id.0), lease.ttl_seconds)).collect(),
        });
        self.announced.lock().expect("one thread").clear();
        self.leaving.lock().expect("one thread").clear();
        self.cluster.start_restored(restored.ids.cluster, &source, is_bumped);
        if let Some(programs) = self.programs.get() {
            programs.finish_restore(step.bump_revision).await;
        }
        self.fault_ended();
        self.ended(id, None);
    }

    /// Prepares the checkers for a `disk` step that copies disks, or that restores the copies of all of them.
    pub(super) fn before_disk_step(&self, step: &verb::DiskStep) {
        let mut first_copy = self.first_copy.lock().expect("one thread");
        if step.copied == Some(true) && first_copy.is_none() {
            let applied = self.cluster.members().map(|it| it.observer.with(|seen| (seen.applied, seen.revision)));
            *first_copy = applied.max().map(|(index, revision)| (Index(index), Revision(revision.max(1))));
        }
        if let (Some((index, revision)), Some(true), Selector::All) = (*first_copy, step.put_back, &step.node) {
            let voters = self.cluster.names().voters().into_iter().map(MemberId).collect();
            self.roll_back(&Rollback::Disks {
                index,
                revision,
                configuration: Configuration { voters, ..Default::default() },
            });
        }
    }

    fn roll_back(&self, rollback: &Rollback) {
        let (Rollback::Backup { head: revision, .. } | Rollback::Disks { revision, .. }) = rollback;
        match self.programs.get() {
            Some(programs) => programs.forget_members(),
            None => self.run_log.roll_back(rollback),
        }
        self.workload.newest.store(revision.0, Ordering::Relaxed);
        self.workload.compacted.fetch_min(revision.0, Ordering::Relaxed);
        self.workload.rollbacks.fetch_add(1, Ordering::Relaxed);
    }
}
