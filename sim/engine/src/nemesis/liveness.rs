//! The liveness check of `quiesce`: a random quorum must provide full service while the other members stay faulty.
//!
//! Healing every fault hides a cluster that is stuck until one particular member returns. No fault ends during this check.
//!
//! A leader outside the quorum rightly stays as long as it commits, and a link that still delivers its heartbeats is not bypassed. If such a
//! link keeps a member from serving, the quorum is disconnected from all others and must then serve alone. The same
//! applies if only the expiry of leases is late, and that leader's clock, on which they count, is slow.

use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_check::history::{Body, KeyRange, Outcome, Put, Range, Request};
use evenkeel_check::{ClientId, LeaseId, MemberId, availability, locks};
use evenkeel_proto::mvccpb::event::EventType;
use evenkeel_proto::{etcdserverpb as pb, v3lockpb};
use evenkeel_raft::NodeId;
use evenkeel_scenario::verb::{Liveness, RestartKind};
use evenkeel_sim_base::record::trace::Value;
use futures_util::future::join_all;

use super::steps::{DRIFT_TOLERATED, Nemesis, REQUEST_TIMEOUT};
use crate::cluster::simulated::resources::inspector;
use crate::cluster::{Cluster, Host};
use crate::env::net::{Effect, Kinds, Rule};

/// The time in which operators' steps must end and the cluster must recover, before a minority loses power.
const RECOVERED_WITHIN: Duration = Duration::from_nanos(Liveness::PHASE_MAX.0 as u64);
/// The time in which each member of the quorum must complete one round of calls. It covers several request timeouts,
/// and the hand-over of a leader whose disk or replication has stalled.
const SERVED_WITHIN: Duration = RECOVERED_WITHIN;
/// A round starts again after this long, as a client's call would. It is also the TTL of the second lock holder.
const ROUND_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const AWAITS_EXPIRY: &str = "the call for a lock whose holder's lease has expired";

impl Nemesis {
    /// Runs the check. The caller must end all faults afterwards.
    pub(super) async fn check_liveness(&self, liveness: Liveness, id: &str) {
        self.freeze_faults();
        if liveness != Liveness::LastingFaults && !self.recover_fully().await {
            if !self.is_healed() {
                let message = format!(
                    "the cluster has not regained its fault tolerance {RECOVERED_WITHIN:?} after the last fault"
                );
                self.run_log.report(availability::NAME, message);
            }
            return;
        }
        let mut quorum = self.shuffled(self.cluster.names().voters(), &format!("step/{id}/quorum"));
        // Learners keep running, because one may be promoted meanwhile.
        let apart = (liveness == Liveness::Relayed && 3 <= quorum.len()).then(|| [quorum[0], quorum[1]]);
        let others = quorum.split_off((quorum.len() / 2 + 1).max(if apart.is_some() { 3 } else { 0 }));
        quorum.sort_unstable();
        let mut names = Vec::from_iter(quorum.iter().map(|number| format!("n{number}"))).join(", ");
        names.extend(apart.map(|[one, other]| format!(" (without a link between n{one} and n{other})")));
        self.run_log.log("liveness", &[("quorum", Value::Text(&names))]);
        for &number in &others {
            if liveness != Liveness::LastingFaults {
                self.cluster.kill(number, self.crash(RestartKind::PowerLoss));
            }
            // The step that has stopped or paused this member will bring it back, so it is disconnected instead.
            let machine = self.cluster.machine(number);
            if !machine.is_up() || machine.is_paused() {
                self.isolate(number);
            }
        }
        self.end_faults_except(&others);
        if let Some([one, other]) = apart.map(|numbers| numbers.map(|number| self.cluster.station(number))) {
            let cut = |(from, to)| self.cluster.net.add_rule(Rule { from, to, kinds: Kinds::ALL, effect: Effect::Cut });
            self.remember(&[(one, other), (other, one)].map(cut));
        }
        let mut failures = self.unserved(&quorum, SERVED_WITHIN).await;
        if liveness == Liveness::LastingFaults
            && (self.follow_over_degraded_links(&failures).await || self.wait_for_slow_clock(&failures, &others).await)
        {
            others.iter().for_each(|number| _ = self.isolate(*number));
            failures = self.unserved(&quorum, SERVED_WITHIN - REQUEST_TIMEOUT).await;
        }
        if let Some((_, why)) = failures.first().filter(|_| !self.is_healed()) {
            let message = format!("the quorum {names} has had no fault for {SERVED_WITHIN:?}, but {why}");
            self.run_log.report(availability::NAME, message);
        }
    }

    /// Returns the members that do not serve in time, each with the reason.
    async fn unserved(&self, quorum: &[u64], within: Duration) -> Vec<(u64, String)> {
        let outcomes = join_all(quorum.iter().map(|number| self.require_service(*number, within))).await;
        quorum.iter().zip(outcomes).filter_map(|(number, outcome)| Some((*number, outcome.err()?))).collect()
    }

    /// Whether there is a leader that commits, and whose route to each of these members has a link that is faulty but not cut.
    async fn follow_over_degraded_links(&self, members: &[(u64, String)]) -> bool {
        let Some(leader) = self.cluster.leader().filter(|_| !members.is_empty()) else { return false };
        let is_affected = |from, to| {
            let route = Vec::from_iter(self.route(from, to).into_iter().map(|number| self.cluster.station(number)));
            route.windows(2).any(|link| self.cluster.net.is_degraded(link[0], link[1]))
        };
        if !members.iter().all(|(number, _)| is_affected(leader, *number) || is_affected(*number, leader)) {
            return false;
        }
        let committed = || self.cluster.machine(leader).observer.with(|seen| seen.committed);
        let (before, write) = (committed(), Request::LeaseGrant { lease: LeaseId::NONE, ttl: 1 });
        join_all(self.cluster.numbers().map(|number| self.recorded_call(number, write.clone()))).await;
        before < committed()
    }

    /// Whether these members only wait for a lease to expire, under a leader among `others` whose clock is slow.
    async fn wait_for_slow_clock(&self, members: &[(u64, String)], others: &[u64]) -> bool {
        let Some(leader) = self.cluster.leader().filter(|leader| others.contains(leader)) else { return false };
        if members.is_empty() || !members.iter().all(|(_, why)| why.contains(AWAITS_EXPIRY)) {
            return false;
        }
        let before = self.cluster.machine(leader).clock.monotonic();
        self.run_log.time().sleep(POLL_INTERVAL).await;
        self.cluster.machine(leader).clock.monotonic() - before < POLL_INTERVAL.mul_f64(1.0 - DRIFT_TOLERATED)
    }

    /// The members that a message passes, including both ends.
    fn route(&self, from: u64, to: u64) -> Vec<u64> {
        let (names, sender) = (self.cluster.names(), inspector(self.cluster.machine(from)));
        let relays = sender.into_iter().flat_map(|sender| sender.relays_to(NodeId(names.id(to))));
        [from].into_iter().chain(relays.map(|id| names.number(id.0))).chain([to]).collect()
    }

    /// Ends all faults, and returns whether the cluster has recovered in time.
    async fn recover_fully(&self) -> bool {
        self.end_faults_except(&[]);
        let give_up = self.run_log.now() + RECOVERED_WITHIN;
        while self.run_log.now() < give_up && !self.is_healed() {
            if !self.has_unfinished_steps()
                && !self.anybody_leaves()
                && self.has_all_voters()
                && self.cluster.converged()
            {
                return true;
            }
            self.run_log.time().sleep(POLL_INTERVAL / 10).await;
        }
        false
    }

    /// Returns whether there is a leader and every voter takes part. A voter that is being replaced counts towards the quorum, but cannot vote.
    fn has_all_voters(&self) -> bool {
        let (configuration, voters) = (self.cluster.names().configuration(), self.cluster.names().voters());
        let has_applied = |number: &u64| self.cluster.machine(*number).observer.with(|seen| 0 < seen.applied);
        self.cluster.leader().is_some()
            && configuration.outgoing.is_empty()
            && configuration.voters.len() == voters.len()
            && voters.iter().all(has_applied)
    }

    async fn require_service(&self, number: u64, within: Duration) -> Result<(), String> {
        let give_up = self.run_log.now() + within;
        let mut failure = String::new();
        while let Some(left) = give_up.checked_sub(self.run_log.now()) {
            let mut service = "";
            let round = Box::pin(self.use_each_service(number, &mut service));
            let why = match self.connections[0].bounded(round, left.min(ROUND_MAX)).await {
                Some(Ok(())) => return Ok(()),
                Some(Err(why)) => why,
                // A round that had little time says less than the one before it.
                None if left < ROUND_MAX => break,
                None => "no response".to_owned(),
            };
            failure = format!("n{number} does not complete {service}: {why}");
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        Err(failure)
    }

    /// Passes a lock from a lease that expires to another, and watches that. The member must have caught up to serve the read.
    async fn use_each_service(&self, number: u64, service: &mut &'static str) -> Result<(), String> {
        let connection = &self.connections[number as usize - 1];
        let name = format!("{}liveness-n{number}-{}", locks::PREFIX, self.run_log.now().as_millis());
        let grant =
            async |ttl| match self.recorded_call(number, Request::LeaseGrant { lease: LeaseId::NONE, ttl }).await? {
                Body::LeaseGrant { lease, .. } => Ok(lease),
                other => Err(format!("{other:?}")),
            };
        let lock = async |lease: LeaseId| {
            let put = Put { key: format!("{name}/{:x}", lease.0).into(), ..Put::default() };
            self.run_log.lock().oracles.note_unrecorded(&Request::Put(put));
            let request = v3lockpb::LockRequest { name: name.clone().into(), lease: lease.0 };
            connection.lock(request).await.map_err(|status| status.message().to_owned())
        };
        *service = "a read";
        self.recorded_call(number, Request::Range(Range::of(KeyRange::one(name.clone())))).await?;
        *service = "a write";
        let (second, first) = (grant(ROUND_MAX.as_secs() as i64).await?, grant(1).await?);

        *service = "the creation of a watch";
        let text = |error: evenkeel_client::Error| error.to_string();
        let (requests, mut responses) = connection.watch().await.map_err(text)?;
        let create = pb::WatchCreateRequest { key: format!("{name}/{:x}", first.0).into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        requests.send(&pb::WatchRequest { request_union }).map_err(text)?;
        let mut next = async || match responses.message::<pb::WatchResponse>().await.map_err(text)? {
            Some(response) if !response.canceled => Ok(response.events),
            _ => Err("the watch has ended".to_owned()),
        };
        next().await?;
        *service = "the call for a free lock";
        lock(first).await?;
        *service = AWAITS_EXPIRY;
        lock(second).await?;
        *service = "the delivery of a watch event";
        while !next().await?.iter().any(|event| event.r#type() == EventType::Delete) {}
        _ = self.recorded_call(number, Request::LeaseRevoke { lease: second }).await;
        Ok(())
    }

    /// Makes a call that is part of the history. It has its own task, so that its outcome is recorded even if the round ends.
    async fn recorded_call(&self, number: u64, request: Request) -> Result<Body, String> {
        let (run_log, names) = (self.run_log.clone(), self.cluster.names().clone());
        let connection = self.connections[number as usize - 1].clone();
        let call = tokio::spawn(async move {
            let op = run_log.call(0, ClientId(0), MemberId(number), &request);
            names.called(op, &request);
            let outcome = connection.call(&request, REQUEST_TIMEOUT, &|header| names.responder(header)).await;
            run_log.returned(op, outcome.clone());
            outcome
        });
        match call.await.expect("the call is not aborted") {
            Outcome::Ok(_, body) => Ok(body),
            Outcome::DefinitelyNot(rejection) => Err(format!("it is rejected ({rejection:?})")),
            Outcome::Unknown(reason) => Err(format!("its outcome is unknown ({reason:?})")),
        }
    }
}
