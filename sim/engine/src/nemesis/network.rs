//! Network faults: on the links between members, and between members and their clients. The simulated network and the
//! proxies in front of real servers offer the same operations.

use std::ops::Range;
use std::time::Duration;

use evenkeel_scenario::verb::{Action, Swizzle, Way};
use evenkeel_scenario::{Bytes, Link, Messages, Nanos, Selector, Spread, Word};
use serde_json::json;

use super::excuses::ALL_MEMBERS;
use super::steps::Nemesis;
use crate::cluster::Cluster;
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
    /// Executes a step that is a network fault.
    pub(super) async fn network_fault(&self, action: &Action, id: &str) {
        let hold = action.hold().map(|hold| hold.to_std());
        match action {
            Action::Cut(cut) => {
                let effect = match (cut.larger_than, cut.connections) {
                    (Some(bytes), _) => Effect::CutLarge(bytes.0 as usize),
                    (_, Some(fraction)) => Effect::Hang(fraction.0),
                    (None, None) => Effect::Cut,
                };
                self.network(&cut.link, cut.matching.as_ref(), &[effect], hold, id).await;
            }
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
                self.disturbed(&self.ends_to_blame(&links));
                for (from, to) in links {
                    let from = self.cluster.station(from);
                    let to = self.cluster.station(to);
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
            Action::Swizzle(step) => self.swizzle(step, id).await,
            other => unreachable!("step {id}: {} is not supported in this kind of run", other.verb()),
        }
    }

    /// Ends all faults between a member and its clients.
    pub(super) fn heal_clients(&self, number: u64) {
        if self.cluster.net.streams().end_faults(self.cluster.station(number), |_| true) {
            self.run_log.aside("clients_relief", || json!({"node": number}));
        }
    }

    /// Starts faults between members and their clients, and ends them after the step's duration.
    async fn clients(&self, action: &Action, troubles: Vec<ClientFault>, id: &str) {
        let members = self.members(action.selectors()[0], id, &[]);
        let streams = self.cluster.net.streams();
        self.fault_started_on(&members);
        let mut begun = Vec::new();
        for number in &members {
            self.run_log.aside("clients_trouble", || json!({"node": number, "what": action.verb()}));
            self.overlaps.begin(id, action, *number);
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
            if self.overlaps.end(id, action, *number).is_empty() {
                self.run_log.aside("clients_relief", || json!({"node": number, "what": action.verb()}));
            }
        }
        self.fault_ended_on(&members);
        self.run_log.happened("heal", None);
    }

    /// Returns few members without which the others have none of these links. A fault of the links affects them.
    fn ends_to_blame(&self, links: &[(u64, u64)]) -> Vec<u64> {
        if self.workload.processes.has_located_clients() {
            return ALL_MEMBERS.to_vec();
        }
        let mut left = links.to_vec();
        let mut blamed = Vec::new();
        loop {
            let degree = |number: &u64| left.iter().filter(|(from, to)| [from, to].contains(&number)).count();
            // A member that cannot reach the leader has an outage, so the leader is the last choice.
            let rank = |number: &u64| (degree(number), Some(*number) != self.cluster.leader());
            let Some(worst) = left.iter().flat_map(|(from, to)| [*from, *to]).max_by_key(rank) else { return blamed };
            left.retain(|(from, to)| ![*from, *to].contains(&worst));
            blamed.push(worst);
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
        let links = self.links(link, label);
        let blamed = self.ends_to_blame(&links);
        let rules: Vec<RuleId> = links
            .into_iter()
            .flat_map(|(from, to)| {
                let from = self.cluster.station(from);
                let to = self.cluster.station(to);
                effects.iter().map(move |effect| Rule { from, to, kinds, effect: effect.clone() })
            })
            .map(|rule| self.cluster.net.add_rule(rule))
            .collect();
        self.hits(label, !rules.is_empty());
        self.fault_started_on(&blamed);
        self.remember(&rules);
        if let Some(hold) = hold {
            self.run_log.time().sleep(hold).await;
            if self.is_quiesced() {
                return;
            }
            for rule in rules {
                self.cluster.net.remove_rule(rule);
            }
            self.fault_ended_on(&blamed);
            self.run_log.happened("heal", None);
        }
    }

    /// Cuts all links of a member, until `quiesce` at the latest.
    pub(super) fn isolate(&self, number: u64) -> Vec<RuleId> {
        let me = self.cluster.station(number);
        let others = self.cluster.numbers().filter(|other| *other != number).map(|other| self.cluster.station(other));
        let both = others.flat_map(|other| [(me, other), (other, me)]);
        let cut = |(from, to)| self.cluster.net.add_rule(Rule { from, to, kinds: Kinds::ALL, effect: Effect::Cut });
        let rules: Vec<RuleId> = both.map(cut).collect();
        self.remember(&rules);
        rules
    }

    pub(super) fn shuffled(&self, mut from: Vec<u64>, label: &str) -> Vec<u64> {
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
            cuts.push((number, self.isolate(number)));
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
