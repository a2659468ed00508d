//! Steps that require a simulated cluster, mainly network, disk and clock faults.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::rejections::Condition;
use evenkeel_check::{MemberId, Observation};
use evenkeel_disk_model::Crash;
use evenkeel_scenario::verb::{Action, DiskError, Stall, Swizzle, TailFault, Way};
use evenkeel_scenario::{Bytes, Link, Messages, Nanos, Selector, Spread, Word};
use serde_json::json;

use super::steps::{DRIFT_TOLERATED, Nemesis};
use crate::cluster::{Cluster, Host};
use crate::env::net::{ClientFault, Effect, Kinds, Rule, RuleId, Side};

/// Returns the sides of a connection that write in the direction `way`.
fn sides(way: Way) -> impl Iterator<Item = Side> {
    let all = [(Way::Requests, Side::Client), (Way::Answers, Side::Member)];
    all.into_iter().filter(move |(own, _)| way == Way::Both || way == *own).map(|(_, side)| side)
}

/// Returns the latency that a step adds, or `None` if the step only limits the bandwidth.
fn delay(add: &Spread<Nanos>, bandwidth: Option<Bytes>) -> Option<Range<Duration>> {
    (bandwidth.is_none() || Nanos::ZERO < add.high).then(|| add.low.to_std()..add.high.to_std())
}

impl Nemesis {
    /// Executes a step that requires a simulated cluster.
    pub(crate) async fn fault(self: &Arc<Self>, action: &Action, id: &str) {
        let hold = action.hold().map(|hold| hold.to_std());
        match action {
            Action::Cut(cut) => self.network(&cut.link, cut.matching.as_ref(), &[Effect::Cut], hold, id).await,
            Action::Slow(slow) => {
                let delay = delay(&slow.add, slow.bandwidth).map(Effect::Slow);
                let throttle = slow.bandwidth.map(|bytes| Effect::Throttle(bytes.0));
                let effects: Vec<Effect> = delay.into_iter().chain(throttle).collect();
                self.network(&slow.link, slow.matching.as_ref(), &effects, hold, id).await;
            }
            Action::Drop(drop) => {
                let effect = Effect::Drop(drop.share.0);
                self.network(&drop.link, drop.matching.as_ref(), &[effect], hold, id).await;
            }
            Action::Dup(dup) => {
                let effect = Effect::Duplicate(dup.share.0);
                self.network(&dup.link, dup.matching.as_ref(), &[effect], hold, id).await;
            }
            Action::Reorder(reorder) => {
                let effect = Effect::Reorder(reorder.share.0, reorder.by.low.to_std()..reorder.by.high.to_std());
                self.network(&reorder.link, reorder.matching.as_ref(), &[effect], hold, id).await;
            }
            Action::Reset(reset) => {
                let links = self.links(&reset.link, id);
                self.hits(id, !links.is_empty());
                for (from, to) in links {
                    let (from, to) = (self.cluster.station(from), self.cluster.station(to));
                    self.cluster.net.break_connection(from, to);
                    if reset.refused {
                        self.cluster.net.refuse_connection(from, to);
                    }
                }
            }
            Action::CutClients(cut) => self.clients(action, sides(cut.way).map(ClientFault::Cut).collect(), id).await,
            Action::SlowClients(slow) => {
                let slowed = |side| {
                    let delay = delay(&slow.add, slow.bandwidth).map(|add| ClientFault::Slow(side, add));
                    delay.into_iter().chain(slow.bandwidth.map(|bytes| ClientFault::Throttle(side, bytes.0)))
                };
                self.clients(action, sides(slow.way).flat_map(slowed).collect(), id).await;
            }
            Action::ResetClients(_) => self.clients(action, vec![ClientFault::Lost], id).await,
            Action::DiskStep(disk) => {
                self.before_disk_step(disk);
                let fills = disk.error == Some(DiskError::Enospc);
                self.count_full_disks(i64::from(fills));
                self.disk(disk, hold, id).await;
                self.count_full_disks(-i64::from(fills && hold.is_some()));
            }
            Action::ClockStep(clock) => {
                let members = self.members(&clock.node, id, &[]);
                let is_trouble = clock.drift.is_some_and(|drift| DRIFT_TOLERATED < drift.abs());
                if is_trouble {
                    self.fault_started();
                }
                for number in &members {
                    let machine = self.cluster.machine(*number);
                    let detail =
                        || json!({"node": number, "offset_ns": clock.offset.map(|by| by.0), "drift": clock.drift});
                    self.run_log.aside("clock", detail);
                    if let Some(offset) = clock.offset {
                        machine.clock.jump(offset.0);
                    }
                    if let Some(drift) = clock.drift {
                        machine.clock.set_drift((drift * 1e6) as i32);
                        machine.has_drifted.store(true, std::sync::atomic::Ordering::Relaxed);
                    }
                }
                if let (Some(hold), Some(_)) = (hold, clock.drift) {
                    self.run_log.time().sleep(hold).await;
                    if self.is_quiesced() {
                        return;
                    }
                    for number in &members {
                        let drift = self.cluster.machine(*number).reset_drift();
                        self.run_log.aside("clock", || json!({"node": number, "drift": drift}));
                    }
                    if is_trouble {
                        self.fault_ended();
                    }
                }
            }
            Action::Stall(stall) => self.stall(stall, hold, id).await,
            Action::Swizzle(step) => self.swizzle(step, id).await,
            Action::Users(step) => Box::pin(self.users(step, id)).await,
            Action::Backup(step) => Box::pin(self.backup(step, id)).await,
            Action::Permit(step) => Box::pin(self.permit(step, id)).await,
            Action::Restore(step) => Box::pin(self.restore(step, id)).await,
            Action::Recover(step) => Box::pin(self.recover(step, id)).await,
            Action::Drill(step) => Box::pin(self.drill(step, id)).await,
            Action::Move(step) => Box::pin(self.move_members(step, id)).await,
            Action::Misbehave(step) => Box::pin(self.misbehave(step, id)).await,
            Action::Corrupt(step) => Box::pin(self.corrupt(step, id)).await,
            Action::PauseClients(pause) => {
                let group = self.view.groups.iter().position(|group| *group == pause.client.0);
                self.fault_started();
                self.cluster.pause_clients(group, true);
                self.run_log.time().sleep(pause.hold.to_std()).await;
                self.cluster.pause_clients(group, false);
                self.fault_ended();
            }
            other => unreachable!("the step {} is handled by `Nemesis::act`", other.verb()),
        }
    }

    /// Starts faults between members and their clients, and ends them after the step's duration.
    async fn clients(&self, action: &Action, troubles: Vec<ClientFault>, id: &str) {
        let (members, streams) = (self.members(action.selectors()[0], id, &[]), self.cluster.net.streams());
        self.fault_started();
        let mut begun = Vec::new();
        for number in &members {
            self.run_log.aside("clients_trouble", || json!({"node": number, "what": action.verb()}));
            begun.extend(
                troubles.iter().map(|trouble| streams.start_fault(self.cluster.station(*number), trouble.clone())),
            );
        }
        if let Some(hold) = action.hold() {
            self.run_log.time().sleep(hold.to_std()).await;
        }
        if action.lasts_until_quiesce() || self.is_quiesced() {
            return;
        }
        for number in &members {
            streams.end_faults(self.cluster.station(*number), |trouble| begun.contains(&trouble));
            self.run_log.aside("clients_relief", || json!({"node": number, "what": action.verb()}));
        }
        self.fault_ended();
        self.run_log.happened("heal", None);
    }

    /// Delays members at a failpoint for the step's duration.
    async fn stall(&self, step: &Stall, hold: Option<Duration>, id: &str) {
        let members = self.members(&step.node, id, &[]);
        let (share, by) = (self.draws.label(&format!("step/{id}/stalls")), self.draws.label(&format!("step/{id}/by")));
        let (draws, wanted, range) = (self.draws.clone(), step.share.0, step.by.low.to_std()..step.by.high.to_std());
        let wait =
            move |node| (members.contains(&node) && draws.chance(share, wanted)).then(|| draws.within(by, &range));
        self.fault_started();
        let stall = self.run_log.points().stall(&step.point.0, Box::new(wait));
        let Some(hold) = hold else { return };
        self.run_log.time().sleep(hold).await;
        if self.is_quiesced() {
            return;
        }
        self.run_log.points().end(stall);
        self.fault_ended();
        self.run_log.happened("heal", None);
    }

    /// Ends all stalls and all network, disk and clock faults.
    pub(crate) fn heal_all(&self, rules: Vec<RuleId>) {
        self.run_log.points().release();
        self.run_log.divergence().disarm();
        self.cluster.pause_clients(None, false);
        self.count_full_disks(i64::MIN);
        self.cluster.end_migration();
        for rule in rules {
            self.cluster.net.remove_rule(rule);
        }
        for machine in self.cluster.machines() {
            machine.disk.set_faults(|faults| *faults = Default::default());
            self.run_log.aside("disk_relief", || json!({"node": machine.number}));
            machine.clock.set_drift(0);
            if self.cluster.net.streams().end_faults(self.cluster.station(machine.number), |_| true) {
                self.run_log.aside("clients_relief", || json!({"node": machine.number}));
            }
        }
    }

    fn links(&self, link: &Link, label: &str) -> Vec<(u64, u64)> {
        let (from, to) = if link.from == Selector::Others {
            let to = self.members(&link.to, label, &[]);
            (self.members(&link.from, label, &to), to)
        } else {
            let from = self.members(&link.from, label, &[]);
            let to = self.members(&link.to, label, &from);
            (from, to)
        };
        let mut links = Vec::new();
        for a in &from {
            for b in to.iter().filter(|b| *b != a) {
                links.push((*a, *b));
                if link.both {
                    links.push((*b, *a));
                }
            }
        }
        links.sort_unstable();
        links.dedup();
        links
    }

    /// Starts a fault on the selected links and ends it after `hold`.
    async fn network(
        &self,
        link: &Link,
        matching: Option<&Messages>,
        effects: &[Effect],
        hold: Option<Duration>,
        label: &str,
    ) {
        let kinds = match matching {
            None => Kinds::ALL,
            Some(Messages(kinds)) => {
                let names = kinds.iter().map(|kind| kind.name()).filter(|name| *name != "client");
                Kinds::named(names).expect("scenarios and the network use the same message kinds")
            }
        };
        let rules: Vec<RuleId> = self
            .links(link, label)
            .into_iter()
            .flat_map(|(from, to)| {
                let (from, to) = (self.cluster.station(from), self.cluster.station(to));
                effects.iter().map(move |effect| Rule { from, to, kinds, effect: effect.clone() })
            })
            .map(|rule| self.cluster.net.add_rule(rule))
            .collect();
        self.hits(label, !rules.is_empty());
        self.fault_started();
        self.remember(&rules);
        if let Some(hold) = hold {
            self.run_log.time().sleep(hold).await;
            if self.is_quiesced() {
                return;
            }
            for rule in rules {
                self.cluster.net.remove_rule(rule);
            }
            self.fault_ended();
            self.run_log.happened("heal", None);
        }
    }

    async fn disk(&self, step: &evenkeel_scenario::verb::DiskStep, hold: Option<Duration>, id: &str) {
        let members = self.members(&step.node, id, &[]);
        self.fault_started();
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
                let slow = [
                    (&step.fsync, &mut faults.slow_sync),
                    (&step.read, &mut faults.slow_read),
                    (&step.names, &mut faults.slow_name),
                ];
                for (time, slow) in slow {
                    *slow = time.as_ref().map(|time| time.low.to_std()..time.high.to_std()).or(slow.take());
                }
                faults.bandwidth = step.bandwidth.map(|bytes| bytes.0).or(faults.bandwidth);
                if let Some(share) = step.rot {
                    faults.rot = share.0;
                }
                match step.error {
                    Some(DiskError::Eio) => (faults.write_error, faults.sync_error) = (step.share.0, step.share.0),
                    Some(DiskError::Enospc) => faults.full = true,
                    None => {}
                }
                detail = faults.to_string();
            });
            self.run_log.aside("disk_trouble", || json!({"node": number, "what": detail}));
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
                    Some(true) => copies += u64::from(machine.disk.put_back()),
                    _ => machine.disk.wipe(),
                }
                self.cluster.start(*number);
            }
        }
        if step.put_back == Some(true) {
            self.hits(id, 0 < copies);
        }
        if let Some(hold) = hold {
            self.run_log.time().sleep(hold).await;
            if self.is_quiesced() {
                return;
            }
            for number in &members {
                let machine = self.cluster.machine(*number);
                machine.reset_disk();
                self.run_log.aside("disk_relief", || json!({"node": number}));
                if machine.is_meant_to_run() && !machine.is_up() {
                    self.cluster.kill(*number, Crash::Kill);
                    self.cluster.start(*number);
                }
            }
            self.fault_ended();
            self.run_log.happened("heal", None);
        }
    }

    /// Restarts a member after corrupting the end of its WAL.
    async fn corrupt_tail(&self, number: u64, how: TailFault, id: &str) {
        let (machine, voters) = (self.cluster.machine(number), self.cluster.names().voters().len());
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

    fn shuffled(&self, mut from: Vec<u64>, label: &str) -> Vec<u64> {
        let label = self.draws.label(label);
        let mut order = Vec::with_capacity(from.len());
        while !from.is_empty() {
            order.push(from.remove(self.draws.below(label, from.len() as u64) as usize));
        }
        order
    }

    /// Isolates members one at a time, and then reconnects them one at a time in another random order.
    pub(super) async fn swizzle(&self, step: &Swizzle, id: &str) {
        let members = self.members(&step.node, id, &[]);
        self.fault_started();
        let mut cuts: Vec<(u64, Vec<RuleId>)> = Vec::new();
        for (place, number) in self.shuffled(members.clone(), &format!("step/{id}/out")).into_iter().enumerate() {
            if place > 0 {
                self.run_log.time().sleep(self.gap(id, &step.gap)).await;
            }
            if self.is_quiesced() {
                return;
            }
            let me = self.cluster.station(number);
            let others =
                self.cluster.numbers().filter(|other| *other != number).map(|other| self.cluster.station(other));
            let both = others.flat_map(|other| [(me, other), (other, me)]);
            let cut = |(from, to)| self.cluster.net.add_rule(Rule { from, to, kinds: Kinds::ALL, effect: Effect::Cut });
            let rules: Vec<RuleId> = both.map(cut).collect();
            self.remember(&rules);
            cuts.push((number, rules));
        }
        let Some(hold) = step.hold else { return };
        self.run_log.time().sleep(hold.to_std()).await;
        for number in self.shuffled(members, &format!("step/{id}/back")) {
            if self.is_quiesced() {
                return;
            }
            for (_, rules) in cuts.iter().filter(|(cut, _)| *cut == number) {
                rules.iter().for_each(|rule| _ = self.cluster.net.remove_rule(*rule));
            }
            self.run_log.time().sleep(self.gap(id, &step.gap)).await;
        }
        self.fault_ended();
        self.run_log.happened("heal", None);
    }
}
