//! Steps that require a simulated cluster, mainly disk and clock faults.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::excuses::{Cause, ONGOING};
use evenkeel_check::rejections::Condition;
use evenkeel_check::{MemberId, Observation};
use evenkeel_disk_model::{Crash, Faults};
use evenkeel_scenario::verb::{Action, ClockStep, DiskError, DiskStep, LimitClients, LimitedCalls, Stall, TailFault};
use serde_json::json;

use super::steps::{DRIFT_TOLERATED, Nemesis};
use crate::cluster::{Cluster, Host};
use crate::env::net::RuleId;

impl Nemesis {
    /// Executes a step that requires a simulated cluster.
    pub(crate) async fn fault(self: &Arc<Self>, action: &Action, id: &str) {
        let hold = action.hold().map(|hold| hold.to_std());
        match action {
            Action::DiskStep(disk) => {
                self.before_disk_step(disk);
                let fills = disk.error == Some(DiskError::Enospc);
                self.count_full_disks(i64::from(fills));
                self.disk(action, disk, id).await;
                self.count_full_disks(-i64::from(fills && hold.is_some() && !self.is_quiesced()));
            }
            Action::ClockStep(clock) => {
                let members = self.members(&clock.node, id, &[]);
                let is_trouble = clock.drift.is_some_and(|drift| DRIFT_TOLERATED < drift.abs());
                if is_trouble {
                    self.fault_started_on(&members);
                }
                for number in &members {
                    let machine = self.cluster.machine(*number);
                    let detail =
                        || json!({"node": number, "offset_ns": clock.offset.map(|by| by.0), "drift": clock.drift});
                    self.run_log.aside("clock", detail);
                    if let Some(offset) = clock.offset {
                        machine.clock.jump(offset.0);
                        self.run_log.lock().oracles.add_clock_error(offset.0.unsigned_abs());
                    }
                    if let Some(drift) = clock.drift {
                        machine.clock.set_drift((drift * 1e6) as i32);
                        machine.has_drifted.store(true, std::sync::atomic::Ordering::Relaxed);
                        self.overlaps.begin(id, action, *number);
                    }
                }
                if let (Some(hold), Some(_)) = (hold, clock.drift) {
                    self.run_log.time().sleep(hold).await;
                    if self.is_quiesced() {
                        return;
                    }
                    for number in &members {
                        let machine = self.cluster.machine(*number);
                        let drift = match self.overlaps.end(id, action, *number).pop() {
                            Some(Action::ClockStep(ClockStep { drift: Some(drift), .. })) => {
                                machine.clock.set_drift((drift * 1e6) as i32);
                                drift
                            }
                            _ => machine.reset_drift(),
                        };
                        self.run_log.aside("clock", || json!({"node": number, "drift": drift}));
                    }
                    if is_trouble {
                        self.fault_ended_on(&members);
                    }
                }
            }
            Action::Stall(stall) => self.stall(stall, hold, id).await,
            Action::Users(step) => Box::pin(self.users(step, id)).await,
            Action::Backup(step) => Box::pin(self.backup(step, id)).await,
            Action::Archive(step) => Box::pin(self.archive(step, id)).await,
            Action::Permit(step) => Box::pin(self.permit(step, id)).await,
            Action::Restore(step) => Box::pin(self.restore(step, id)).await,
            Action::Recover(step) => Box::pin(self.recover(step, id)).await,
            Action::Drill(step) => {
                self.drills.expect("a simulated run has the drills")(self, step, id).await;
                self.ended(id, None);
            }
            Action::Operate(step) => Box::pin(self.operate(step, id)).await,
            Action::Move(step) => Box::pin(self.move_members(step, id)).await,
            Action::Misbehave(step) => Box::pin(self.misbehave(step, id)).await,
            Action::Corrupt(step) => Box::pin(self.corrupt(step, id)).await,
            Action::LimitClients(step) => {
                let members = self.members(&step.node, id, &[]);
                self.fault_started_on(&members);
                for number in &members {
                    self.overlaps.begin(id, action, *number);
                    self.limit_clients(*number, Some(step));
                }
                self.run_log.time().sleep(step.hold.to_std()).await;
                if self.is_quiesced() {
                    return;
                }
                for number in &members {
                    match self.overlaps.end(id, action, *number).pop() {
                        Some(Action::LimitClients(other)) => self.limit_clients(*number, Some(&other)),
                        _ => self.limit_clients(*number, None),
                    }
                }
                self.fault_ended_on(&members);
            }
            Action::PauseClients(pause) => {
                let group = self.view.groups.iter().position(|group| *group == pause.client.0);
                let number = group.map_or(u64::MAX, |index| index as u64);
                self.overlaps.begin(id, action, number);
                self.fault_started();
                self.run_log.aside("clients_paused", || json!({"group": pause.client.0}));
                self.cluster.pause_clients(group, true);
                self.run_log.time().sleep(pause.hold.to_std()).await;
                if self.overlaps.end(id, action, number).is_empty() {
                    self.run_log.aside("clients_resumed", || json!({"group": pause.client.0}));
                    self.cluster.pause_clients(group, false);
                }
                self.fault_ended();
            }
            other => self.network_fault(other, id).await,
        }
    }

    /// Replaces the limits of a member with that of this step, or with none.
    fn limit_clients(&self, number: u64, step: Option<&LimitClients>) {
        let rule = step.map_or_else(String::new, |step| {
            let call = match step.calls {
                LimitedCalls::All => "",
                LimitedCalls::Put => "call=Put",
                LimitedCalls::Txn => "call=Txn",
                LimitedCalls::Range => "call=Range",
                LimitedCalls::LeaseGrant => "call=LeaseGrant",
            };
            format!("{call} calls-per-second={}", step.rate)
        });
        let limits =
            self.cluster.machine(number).config.client_limits.as_ref().expect("every simulated member has them");
        limits.replace(&rule).expect("the rule is valid");
        match step {
            Some(_) => self.run_log.lock().oracles.excuse(Cause::ClientLimit, MemberId(number).into(), ONGOING),
            None => self.run_log.end_excuse(Cause::ClientLimit, MemberId(number).into()),
        }
    }

    /// Delays members at a failpoint for the step's duration.
    async fn stall(&self, step: &Stall, hold: Option<Duration>, id: &str) {
        let members = self.members(&step.node, id, &[]);
        let share = self.draws.label(&format!("step/{id}/stalls"));
        let by = self.draws.label(&format!("step/{id}/by"));
        let draws = self.draws.clone();
        let wanted = step.share.0;
        let range = step.by.low.to_std()..step.by.high.to_std();
        let stalled = members.clone();
        let wait =
            move |node| (stalled.contains(&node) && draws.chance(share, wanted)).then(|| draws.within(by, &range));
        self.fault_started_on(&members);
        let stall = self.run_log.points().stall(&step.point.0, Box::new(wait));
        let Some(hold) = hold else { return };
        self.run_log.time().sleep(hold).await;
        if self.is_quiesced() {
            return;
        }
        self.run_log.points().end(stall);
        self.fault_ended_on(&members);
        self.run_log.happened("heal", None);
    }

    /// Ends all stalls and all network, disk and clock faults, except on the links and machines of the members `spared`.
    pub(crate) fn heal_all(&self, rules: Vec<RuleId>, spared: &[u64]) {
        self.run_log.points().release();
        self.run_log.divergence().disarm();
        self.view.groups.iter().for_each(|group| self.run_log.aside("clients_resumed", || json!({"group": group})));
        self.cluster.pause_clients(None, false);
        self.count_full_disks(if spared.is_empty() { i64::MIN } else { 0 });
        self.cluster.end_migration();
        self.cluster.machines().iter().for_each(|machine| self.limit_clients(machine.number, None));
        for rule in rules {
            match spared.iter().any(|number| self.cluster.net.rule_affects(rule, self.cluster.station(*number))) {
                true => self.remember(&[rule]),
                false => _ = self.cluster.net.remove_rule(rule),
            }
        }
        for machine in self.cluster.machines().iter().filter(|machine| !spared.contains(&machine.number)) {
            machine.disk.set_faults(|faults| *faults = Default::default());
            self.run_log.aside("disk_relief", || json!({"node": machine.number}));
            machine.clock.set_drift(0);
            self.heal_clients(machine.number);
        }
    }

    async fn disk(&self, action: &Action, step: &DiskStep, id: &str) {
        let members = self.members(&step.node, id, &[]);
        self.fault_started_on(&members);
        {
            let mut power = self.power.lock().expect("one thread");
            power.torn = step.torn.unwrap_or(power.torn);
            power.lose_unsynced = step.lose_unsynced.unwrap_or(power.lose_unsynced);
        }
        let mut copies = 0;
        for number in &members {
            let machine = self.cluster.machine(*number);
            let mut detail = String::new();
            machine.disk.set_faults(|faults| {
                add_disk_faults(step, faults);
                detail = faults.to_string();
            });
            self.run_log.aside("disk_trouble", || json!({"node": number, "what": detail}));
            if has_lasting_effect(step) {
                self.overlaps.begin(id, action, *number);
            }
            if step.rot.is_some() || step.damaged.is_some() {
                let member = MemberId(*number);
                self.run_log.observe(Observation::Condition { member, condition: Condition::Corrupt, holds: true });
            }
            if step.copied == Some(true) {
                machine.disk.copy();
            }
            for nth in 0..step.damaged.unwrap_or(0) {
                machine.disk.damage(&format!("step/{id}/damage{nth}"));
            }
            if let Some(how) = step.corrupt_tail {
                self.corrupt_tail(*number, how, id).await;
            }
            if step.wiped == Some(true) || step.put_back == Some(true) {
                self.cluster.kill(*number, Crash::Kill);
                match step.put_back {
                    Some(true) => {
                        copies += u64::from(machine.disk.put_back());
                        // As the manual describes, this gives up the writes that only the newest copy has.
                        if step.node == evenkeel_scenario::Selector::All {
                            drop(machine.disk.mount().remove(evenkeel::integrity::log_samples::FILE));
                        }
                    }
                    _ => machine.disk.wipe(),
                }
                self.cluster.start(*number);
            }
        }
        if step.put_back == Some(true) {
            self.hits(id, 0 < copies);
        }
        if let Some(hold) = step.hold {
            self.run_log.time().sleep(hold.to_std()).await;
            if self.is_quiesced() {
                return;
            }
            for number in &members {
                let machine = self.cluster.machine(*number);
                machine.reset_disk();
                let remaining = self.overlaps.end(id, action, *number);
                if remaining.is_empty() {
                    self.run_log.aside("disk_relief", || json!({"node": number}));
                }
                for other in remaining {
                    if let Action::DiskStep(other) = other {
                        machine.disk.set_faults(|faults| add_disk_faults(&other, faults));
                    }
                }
                if machine.is_meant_to_run() && !machine.is_up() {
                    self.cluster.kill(*number, Crash::Kill);
                    self.cluster.start(*number);
                }
            }
            self.fault_ended_on(&members);
            self.run_log.happened("heal", None);
        }
    }

    /// Restarts a member after corrupting the end of its WAL.
    async fn corrupt_tail(&self, number: u64, how: TailFault, id: &str) {
        let machine = self.cluster.machine(number);
        let voters = self.cluster.names().voters().len();
        // A sole voter may lose its most recent writes to corruption. This limit is documented.
        let may_be_alone = voters < 2 || voters == 2 && self.is_operated();
        let was_running = machine.is_meant_to_run();
        if may_be_alone {
            self.stop(number).await
        } else {
            self.cluster.kill(number, Crash::Kill)
        }
        if machine.is_meant_to_run() {
            return;
        }
        let label = self.draws.label(&format!("step/{id}/bit"));
        if !self.is_quiesced() && machine.observer.corrupt_tail(how, may_be_alone, |bits| self.draws.below(label, bits))
        {
            self.run_log.happened("fault.corrupt_tail", Some(number));
        }
        if was_running {
            self.cluster.start(number);
        }
    }

    /// Returns true with the probability `share`.
    pub(crate) fn chance(&self, label: &str, share: f64) -> bool {
        self.draws.chance(self.draws.label(label), share)
    }
}

/// Adds the lasting effects of a step to the faults of a disk.
fn add_disk_faults(step: &DiskStep, faults: &mut Faults) {
    let slow = [
        (&step.fsync, &mut faults.slow_sync),
        (&step.read, &mut faults.slow_read),
        (&step.names, &mut faults.slow_name),
    ];
    for (time, slow) in slow {
        *slow = time.as_ref().map(|time| time.low.to_std()..time.high.to_std()).or(slow.take());
    }
    faults.bandwidth = step.bandwidth.map(|bytes| bytes.0).or(faults.bandwidth);
    faults.stuck |= step.hangs == Some(true);
    if let Some(share) = step.rot {
        faults.rot = share.0;
    }
    match step.error {
        Some(DiskError::Eio) => (faults.write_error, faults.sync_error) = (step.share.0, step.share.0),
        Some(DiskError::Enospc) => faults.full = true,
        None => {}
    }
}

/// Returns false for a step that is over at once, such as one that only copies a disk.
fn has_lasting_effect(step: &DiskStep) -> bool {
    let mut faults = Faults::default();
    add_disk_faults(step, &mut faults);
    faults != Faults::default()
}
