//! Reads from the simulated cluster what the excuses of the liveness check depend on.

use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_check::LeaseId;
use evenkeel_check::history::Request;
use evenkeel_check::liveness::{Facts, ROUND_MAX};
use evenkeel_raft::NodeId;
use futures_util::future::join_all;

use super::POLL_INTERVAL;
use crate::cluster::simulated::resources::inspector;
use crate::cluster::{Cluster, Host};
use crate::env::net::SimNet;
use crate::nemesis::steps::Nemesis;
use crate::observe::scrape::Scrape;

impl Nemesis {
    /// Whether either direction of the link between two members has a fault.
    fn link_has(&self, one: u64, other: u64, fault: fn(&SimNet, NodeId, NodeId) -> bool) -> bool {
        let [one, other] = [one, other].map(|number| self.cluster.station(number));
        fault(&self.cluster.net, one, other) || fault(&self.cluster.net, other, one)
    }
}

impl Facts for Nemesis {
    fn now(&self) -> Duration {
        self.run_log.now()
    }

    fn leader(&self) -> Option<u64> {
        self.cluster.leader()
    }

    fn knows_leader_since(&self, member: u64) -> Option<Duration> {
        self.cluster.machine(member).observer.with(|seen| seen.standing.leader.map(|_| seen.found_leader))
    }

    fn stepped_down(&self, member: u64) -> Option<Duration> {
        self.cluster.machine(member).observer.with(|seen| seen.stepped_down)
    }

    fn misses_entries(&self, member: u64) -> bool {
        inspector(self.cluster.machine(member)).is_some_and(|it| it.misses_entries())
    }

    fn seems_healthy(&self, member: u64) -> bool {
        let machine = self.cluster.machine(member);
        let knows_leader = machine.is_up() && !machine.is_paused() && machine.observer.standing().leader.is_some();
        knows_leader && !self.cluster.net.streams().is_cut(self.cluster.station(member))
    }

    /// Any member's flag keeps relaying off. A member must also know that all have agreed, and the agreement is not stored.
    fn is_relaying_off(&self, member: u64) -> bool {
        let member = inspector(self.cluster.machine(member));
        let is_unsure = member.is_some_and(|member| Scrape::of(&*member).sum("evenkeel_relaying_enabled") == Some(0));
        is_unsure || self.forbids_relaying()
    }

    fn is_appointed(&self, leader: u64) -> bool {
        let machine = self.cluster.machine(leader);
        let is_chosen = machine.observer.with(|seen| seen.appointed_for) == self.term_of(leader);
        is_chosen || !machine.config.transfer_slow_leader
    }

    fn is_cut(&self, one: u64, other: u64) -> bool {
        self.link_has(one, other, SimNet::is_cut)
    }

    fn has_degraded_route(&self, one: u64, other: u64) -> bool {
        [(one, other), (other, one)].into_iter().any(|(from, to)| {
            let route = Vec::from_iter(self.route(from, to).into_iter().map(|number| self.cluster.station(number)));
            route.windows(2).any(|link| self.cluster.net.is_degraded(link[0], link[1]))
        })
    }

    fn is_throttled(&self, one: u64, other: u64) -> bool {
        self.link_has(one, other, SimNet::is_throttled)
    }

    fn loses_small_requests(&self, one: u64, other: u64) -> bool {
        self.link_has(one, other, SimNet::loses_small_requests)
    }

    async fn commits(&self, leader: u64) -> bool {
        let observer = &self.cluster.machine(leader).observer;
        let before = observer.with(|seen| seen.committed);
        let write = Request::LeaseGrant { lease: LeaseId::NONE, ttl: 1 };
        join_all(self.cluster.numbers().map(|number| self.call_member(number, write.clone()))).await;
        observer.with(|seen| before < seen.committed || seen.last_appended <= seen.committed)
    }

    async fn round_on_clock_of(&self, member: u64) -> Duration {
        let clock = &self.cluster.machine(member).clock;
        let before = clock.monotonic();
        self.run_log.time().sleep(POLL_INTERVAL).await;
        (clock.monotonic() - before).mul_f64(ROUND_MAX.div_duration_f64(POLL_INTERVAL))
    }
}
