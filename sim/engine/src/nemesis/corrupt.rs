//! The `corrupt` step. It injects the faults that a member's corruption checks exist for, and requires that the
//! affected member detects the corruption in time and repairs it, and that no healthy member is blamed.
//!
//! A deadline counts only while no other fault is active. A member that has not detected its divergence could spread it
//! in a Raft snapshot, which no check can prevent. The step therefore drops that member's snapshots.

use std::time::Duration;

use evenkeel::env::{InjectedFault, MessageKind};
use evenkeel_check::rejections::Condition;
use evenkeel_check::suite::DETECTION;
use evenkeel_check::{MemberId, Observation};
use evenkeel_disk_model::Crash;
use evenkeel_mvcc::{Store, ValueRef, VersionKind};
use evenkeel_scenario::verb::{Corrupt, Corruption};
use evenkeel_storage::checkpoint::{BlockDecoder, DELTA_SUFFIX};

use super::steps::Nemesis;
use crate::cluster::simulated::observer::segment_file;
use crate::cluster::{Cluster, Host};
use crate::env::net::{Effect, Kinds, Rule, RuleId};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the step waits for the cluster to converge, and then for an occasion to inject the fault.
const OCCASION_TIMEOUT: Duration = Duration::from_secs(10);
/// A deadline allows for this many periodic checks, and this many election timeouts for unanswered requests.
const CHECKS: u32 = 3;
const ELECTIONS: u32 = 20;

fn values(store: &Store) -> impl Iterator<Item = ValueRef> {
    let value = |kind| if let VersionKind::Put(value) = kind { Some(value) } else { None };
    store.borrowed_versions().filter_map(move |row| value(row.kind)).filter(|value| !value.is_empty())
}

impl Nemesis {
    pub(super) async fn corrupt(&self, step: &Corrupt, id: &str) {
        let fault = match step.what {
            Corruption::Key => Some(InjectedFault::WrongValue),
            Corruption::Write => Some(InjectedFault::LostWrite),
            Corruption::Lease => Some(InjectedFault::WrongTtl),
            Corruption::Role => Some(InjectedFault::ExtraRole),
            Corruption::Value => None,
            Corruption::Checkpoint => {
                for number in self.members(&step.node, id, &[]) {
                    self.corrupt_delta(number, id);
                    if self.flip_checkpoint(number, id).is_some()
                        && step.restart
                        && self.cluster.machine(number).is_up()
                    {
                        self.fault_started();
                        self.cluster.kill(number, Crash::Kill);
                        self.cluster.start(number);
                        self.fault_ended();
                    }
                }
                return self.ended(id, None);
            }
            Corruption::Snapshot => {
                let in_transit = self.draws.chance(self.draws.label(&format!("step/{id}/transit")), 0.5);
                let fault = if in_transit { InjectedFault::SnapshotInTransit } else { InjectedFault::SnapshotInMemory };
                return self
                    .members(&step.node, id, &[])
                    .into_iter()
                    .for_each(|it| self.run_log.divergence().arm(it, fault));
            }
        };
        let Some(_turn) = self.turn(id).await else { return };
        let is_ready = self.eventually(|| self.cluster.leader().is_some() && self.cluster.converged()).await;
        let Some(number) = self.members(&step.node, id, &[]).first().copied().filter(|_| is_ready) else {
            self.hits(id, false);
            return self.ended(id, Some("the cluster did not converge"));
        };
        self.fault_started();
        self.run_log.observe(Observation::Condition {
            member: MemberId(number),
            condition: Condition::Corrupt,
            holds: true,
        });
        let detections = || self.cluster.machine(number).observer.with(|seen| seen.detections);
        let detections_before = detections();
        let is_injected = match fault {
            Some(fault) => self.diverge(number, fault).await,
            None => self.corrupt_value(number, id).await,
        };
        // A compaction may remove wrong data unnoticed. A restart would bring it back from the checkpoint, after this step.
        let is_noticed = fault.is_none() || detections_before < detections();
        if is_injected && is_noticed && step.restart && !self.workload.has_stopped() {
            self.cluster.kill(number, Crash::Kill);
            self.cluster.start(number);
        }
        self.fault_ended();
        self.hits(id, is_injected);
        self.ended(id, (!is_injected).then_some("the member got no suitable data"));
    }

    /// Flips a bit in the member's newest checkpoint, if that is intact. The disk does not count this as a fault, because it
    /// excuses no failure of the member.
    fn flip_checkpoint(&self, number: u64, id: &str) -> Option<()> {
        let disk = &self.cluster.machine(number).disk;
        let (file, len) = disk.files().into_iter().filter(|(file, _)| file.ends_with(".ckpt")).max()?;
        let index = u64::from_str_radix(file.strip_prefix("checkpoint/")?.strip_suffix(".ckpt")?, 16).ok()?;
        let bytes = disk.peek(&file, 0, len as usize)?;
        let mut decoder = BlockDecoder::new(index);
        decoder.feed(&bytes);
        while decoder.next_block().ok()?.is_some() {}
        decoder.ended().then(|| {
            let bit = self.draws.below(self.draws.label(&format!("step/{id}/bit")), 8 * len);
            disk.restore_bytes(&file, bit / 8, &[bytes[bit as usize / 8] ^ (1 << (bit % 8))]);
            self.run_log.happened("fault.corrupt", Some(number));
        })
    }

    /// Inverts a byte of one of the member's deltas. That excuses no failure either, because an intact WAL has the same changes.
    fn corrupt_delta(&self, number: u64, id: &str) {
        let disk = &self.cluster.machine(number).disk;
        let deltas = Vec::from_iter(disk.files().into_iter().filter(|(file, _)| file.ends_with(DELTA_SUFFIX)));
        if deltas.is_empty() || 0 < disk.counters().silent_faults {
            return;
        }
        let below = |limit| self.draws.below(self.draws.label(&format!("step/{id}/delta")), limit);
        let (file, len) = &deltas[below(deltas.len() as u64) as usize];
        let offset = below(*len);
        disk.peek(file, offset, 1).inspect(|byte| disk.restore_bytes(file, offset, &[!byte[0]]));
    }

    /// Waits until `happens` returns true. Returns false after a timeout, or if all faults have ended.
    async fn eventually(&self, mut happens: impl FnMut() -> bool) -> bool {
        let give_up = self.run_log.now() + OCCASION_TIMEOUT;
        while !happens() {
            if self.is_quiesced() || give_up < self.run_log.now() {
                return false;
            }
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Waits while `is_pending` returns true, and reports a violation if that lasts too long without another fault.
    /// Returns whether no other fault was active.
    async fn require(&self, number: u64, done: &str, mut is_pending: impl FnMut() -> bool) -> bool {
        let config = &self.cluster.machine(number).config;
        let allowed = config.checks.every.unwrap_or_default() * CHECKS + config.election_timeout * ELECTIONS;
        let mut since = self.run_log.now();
        let mut was_fault_free = true;
        while is_pending() {
            if self.has_other_faults() || !self.cluster.machine(number).is_up() {
                (since, was_fault_free) = (self.run_log.now(), false);
            } else if since + allowed < self.run_log.now() {
                let message =
                    format!("the data of n{number} is corrupt, but it has not {done} that within {allowed:.1?}");
                self.run_log.report(DETECTION, message);
                break;
            }
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        was_fault_free
    }

    fn drop_snapshots_of(&self, number: u64) -> Vec<RuleId> {
        let from = self.cluster.station(number);
        let kinds = Kinds::named([MessageKind::Snapshot.name()]).expect("it is a kind of message");
        let drop_to = |other| Rule { from, to: self.cluster.station(other), kinds, effect: Effect::Drop(1.0) };
        let others = self.cluster.numbers().filter(|other| *other != number);
        others.map(|other| self.cluster.net.add_rule(drop_to(other))).collect()
    }

    async fn diverge(&self, number: u64, fault: InjectedFault) -> bool {
        let divergence = || self.run_log.divergence();
        let rules = self.drop_snapshots_of(number);
        let mut was_fault_free = true;
        divergence().arm(number, fault);
        let is_injected = self
            .eventually(|| {
                was_fault_free &= !self.has_other_faults();
                !divergence().is_armed(number, fault)
            })
            .await;
        divergence().disarm();
        was_fault_free &= self.require(number, "detected", || divergence().is_undetected()).await;
        rules.into_iter().for_each(|rule| _ = self.cluster.net.remove_rule(rule));
        // Without a majority of other voters, nobody can tell which state is right.
        if is_injected && 3 <= self.cluster.names().voters().len() {
            was_fault_free &= self.require(number, "repaired", || divergence().is_unrepaired()).await;
            let doubter = divergence().doubters.first().copied();
            if let Some(healthy) = doubter.filter(|_| was_fault_free && !self.cluster.is_lossy) {
                let message = format!(
                    "n{healthy} stopped serving although all members responded, but only n{number} was corrupt"
                );
                self.run_log.report(DETECTION, message);
            }
        }
        is_injected
    }

    async fn corrupt_value(&self, number: u64, id: &str) -> bool {
        let machine = self.cluster.machine(number);
        let label = self.draws.label(&format!("step/{id}/value"));
        let stored = || machine.observer.follow_store(false).map_or_else(Vec::new, |store| values(&store).collect());
        let is_injected = self.eventually(|| !stored().is_empty()).await;
        if is_injected {
            // One of the newer values, which no compaction is about to remove.
            let mut all = stored();
            all.sort_unstable_by_key(|value| (value.segment, value.offset));
            let value = all[all.len() - 1 - self.draws.below(label, all.len().div_ceil(4) as u64) as usize];
            let file = segment_file(value.segment);
            let offset = u64::from(value.offset) + self.draws.below(label, value.len.into());
            let original = machine.disk.peek(&file, offset, 1).unwrap_or_default();
            let counts = || machine.observer.with(|seen| (seen.detections, seen.repairs));
            let before = counts();
            machine.disk.rot(&file, offset, 1);
            self.run_log.happened("fault.corrupt", Some(number));
            // A member exits if it needs the value and no peer supplies it. An operator then restores the file.
            let is_up = || machine.is_up();
            self.require(number, "detected", || is_up() && counts().0 == before.0 && stored().contains(&value)).await;
            let must_repair = before.0 < counts().0 && 1 < self.cluster.numbers().count();
            self.require(number, "repaired", || is_up() && must_repair && counts().1 == before.1).await;
            if counts().1 == before.1 {
                machine.disk.restore_bytes(&file, offset, &original);
            }
        }
        machine.observer.follow_store(true);
        is_injected
    }
}
