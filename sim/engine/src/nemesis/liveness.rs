//! The liveness check of `quiesce`: a random quorum must provide full service while the other members stay faulty.
//!
//! Healing every fault hides a cluster that is stuck until one particular member returns. No fault ends during this check.
//!
//! Each member of the quorum is judged separately. If it has one of these excuses, the quorum is disconnected from all others,
//! and must then serve alone:
//!
//! - The leader is outside the quorum, relaying is off, and the leader's link to this member is broken, or to one that it needs to commit.
//! - An operator has chosen such a leader, and it commits although its links are faulty.
//! - A link of such a leader lacks bandwidth, or drops some kinds of small messages.
//! - Too little time has passed on the clock of such a leader, on which leases and its own timeouts count.
//!
//! The last two also hold for such a leader that has stepped down too late for its successor to serve a round.
//!
//! [`balanced`] requires the same of clients that leave the choice of a member to the library. [`handovers`] then requires that
//! a slow leader is replaced, and that leadership does not flap.
//!
//! If a voter may not have finished its first start, the check falls back to `minority_loss`.

mod balanced;
mod handovers;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_check::excuses::Cause;
use evenkeel_check::history::{Body, Header, KeyRange, Outcome, Put, Range, Request};
use evenkeel_check::{ClientId, LeaseId, MemberId, availability, locks};
use evenkeel_proto::mvccpb::event::EventType;
use evenkeel_proto::{etcdserverpb as pb, v3lockpb};
use evenkeel_raft::NodeId;
use evenkeel_scenario::Selector;
use evenkeel_scenario::verb::{Action, Liveness, Quiesce, RestartKind};
use evenkeel_sim_base::record::trace::Value;
use futures_util::future::join_all;

use self::balanced::BalancedClient;
use super::steps::{Nemesis, REQUEST_TIMEOUT};
use crate::cluster::connection::Connection;
use crate::cluster::simulated::resources::inspector;
use crate::cluster::{Cluster, Host};
use crate::env::net::{Effect, Kinds, Rule};
use crate::observe::scrape::Scrape;

/// The time in which operators' steps must end and the cluster must recover, before a minority loses power.
const RECOVERED_WITHIN: Duration = Duration::from_nanos(Liveness::PHASE_MAX.0 as u64);
/// The time in which each member of the quorum must complete one round of calls. It covers several request timeouts,
/// and the hand-over of a leader whose disk or replication has stalled.
const SERVED_WITHIN: Duration = RECOVERED_WITHIN;
/// A round starts again after this long, or on a member, when one call has taken this long. It is also the TTL of the second lock holder.
const ROUND_MAX: Duration = Duration::from_secs(20);
/// The time that the first holder's lease may take to expire, by the leader's clock.
const EXPIRY_MAX: Duration = Duration::from_secs(8);
/// That lease must outlast so many calls, each as slow as the last write. [`handovers`] judges whether they are too slow.
const CALLS_UNDER_LEASE: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const NO_RESPONSE: &str = "no response";

/// A liveness check that has not begun yet.
pub(super) struct Check {
    liveness: Liveness,
    faulty: Option<Selector>,
    /// They connect before the faults begin, so that they may be using a member that fails.
    clients: Vec<BalancedClient>,
}

impl Check {
    /// Returns the check that this action asks for, if any.
    pub fn prepare(nemesis: &Arc<Nemesis>, action: &Action) -> Option<Check> {
        let Action::Quiesce(Quiesce { liveness: Some(liveness), faulty }) = action else { return None };
        let clients =
            if *liveness == Liveness::LastingFaults { BalancedClient::start_all(nemesis) } else { Vec::new() };
        Some(Check { liveness: *liveness, faulty: faulty.clone(), clients })
    }
}

/// The parts of a round, in order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Read,
    Write,
    Watch,
    FreeLock,
    Expiry,
    Event,
}

impl Service {
    fn text(self) -> &'static str {
        match self {
            Service::Read => "a read",
            Service::Write => "a write",
            Service::Watch => "the creation of a watch",
            Service::FreeLock => "the call for a free lock",
            Service::Expiry => "the call for a lock whose holder's lease has expired",
            Service::Event => "the delivery of a watch event",
        }
    }
}

/// The last failure of a member or a balanced client that has completed no round.
struct Unserved {
    /// The member, or [`MemberId::ANY`].
    member: MemberId,
    service: Service,
    why: String,
}

impl Nemesis {
    /// Runs the check. The caller must end all faults afterwards.
    pub(super) async fn check_liveness(self: &Arc<Self>, check: Check, id: &str) {
        let Check { mut liveness, faulty, mut clients } = check;
        self.freeze_faults();
        if liveness == Liveness::LastingFaults && !self.may_faults_last() {
            liveness = Liveness::MinorityLoss;
        }
        self.run_log.lock().liveness = Some(liveness);
        if liveness != Liveness::LastingFaults {
            if !self.recover_fully().await {
                let message = format!(
                    "the cluster has not regained its fault tolerance {RECOVERED_WITHIN:?} after the last fault"
                );
                return self.report_outage(message);
            }
            clients = BalancedClient::start_all(self);
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        let mut quorum = self.shuffled(self.cluster.names().voters(), &format!("step/{id}/quorum"));
        let faulty = faulty.map_or_else(Vec::new, |selector| self.meant(&selector, id, &[]));
        quorum.sort_by_key(|number| faulty.contains(number));
        // Learners keep running, because one may be promoted meanwhile.
        let can_relay = 3 <= quorum.len() && !self.forbids_relaying();
        let apart = (liveness == Liveness::Relayed && can_relay).then(|| [quorum[0], quorum[1]]);
        let others = quorum.split_off((quorum.len() / 2 + 1).max(if apart.is_some() { 3 } else { 0 }));
        quorum.sort_unstable();
        let mut names = Vec::from_iter(quorum.iter().map(|number| format!("n{number}"))).join(", ");
        names.extend(apart.map(|[one, other]| format!(" (without a link between n{one} and n{other})")));
        self.run_log.log("liveness", &[("quorum", Value::Text(&names))]);
        for &number in &others {
            if liveness != Liveness::LastingFaults {
                self.cluster.kill(number, self.crash(RestartKind::PowerLoss));
            }
            // A member that has exited is started again, so it is disconnected instead.
            if !self.cluster.machine(number).is_up() {
                self.isolate(number);
            }
        }
        self.end_faults_except(&others);
        if let Some([one, other]) = apart.map(|numbers| numbers.map(|number| self.cluster.station(number))) {
            let cut = |(from, to)| self.cluster.net.add_rule(Rule { from, to, kinds: Kinds::ALL, effect: Effect::Cut });
            self.remember(&[(one, other), (other, one)].map(cut));
        }
        let steady = (liveness == Liveness::LastingFaults).then(|| self.begin_steady_phase(&quorum));
        if let Some(Unserved { member, service, why }) = self.first_unserved(&quorum, &others, &clients).await {
            let who = if member == MemberId::ANY { "a balanced client".to_owned() } else { format!("n{}", member.0) };
            let failure = format!("{who} does not complete {}: {why}", service.text());
            self.report_outage(format!("the quorum {names} has had no fault for {SERVED_WITHIN:?}, but {failure}"));
        } else if let Some(steady) = steady {
            self.check_handovers(steady, &quorum, &others).await;
        }
    }

    /// Returns false if a voter may not have finished its first start. It needs more than a quorum to confirm that its ID is unused.
    fn may_faults_last(&self) -> bool {
        let is_new = |number: u64| self.cluster.machine(number).observer.highest_commit.load(Ordering::Relaxed) == 0;
        let has_new_voter = self.cluster.names().voters().into_iter().any(is_new);
        self.run_log.judges("liveness: lasting faults", has_new_voter.then_some(Cause::FirstStart))
    }

    /// Reports a failure, unless the run has ended before the check.
    fn report_outage(&self, message: String) {
        if !self.is_healed() {
            self.run_log.report(availability::NAME, message);
        }
    }

    /// Returns the first failure that has no excuse.
    async fn first_unserved(&self, quorum: &[u64], others: &[u64], clients: &[BalancedClient]) -> Option<Unserved> {
        let mut must_serve_alone = false;
        let outcomes = self.require_service(quorum, clients, SERVED_WITHIN).await;
        // Finding an excuse takes time, in which the leader can change, so all are sought at once.
        let excuses =
            outcomes.iter().map(async |(_, outcome)| self.excuse(outcome.as_ref().err()?, quorum, others).await);
        let excuses = join_all(excuses).await;
        for ((member, outcome), excuse) in outcomes.into_iter().zip(excuses) {
            let rule = if member == MemberId::ANY { "liveness: balanced client" } else { "liveness: member" };
            if self.run_log.judges(rule, excuse) && outcome.is_err() {
                return outcome.err();
            }
            must_serve_alone |= excuse.is_some_and(|cause| cause != Cause::MissingEntries);
        }
        if !must_serve_alone {
            return None;
        }
        others.iter().for_each(|number| _ = self.isolate(*number));
        let outcomes = self.require_service(quorum, &[], SERVED_WITHIN - 2 * REQUEST_TIMEOUT).await;
        let excuse = self.misses_entries(quorum).then_some(Cause::MissingEntries);
        let is_judged = self.run_log.judges("liveness: quorum alone", excuse);
        outcomes.into_iter().find_map(|(_, outcome)| outcome.err()).filter(|_| is_judged)
    }

    async fn excuse(&self, failure: &Unserved, quorum: &[u64], others: &[u64]) -> Option<Cause> {
        if self.misses_entries(quorum) {
            return Some(Cause::MissingEntries);
        }
        let leader = self.cluster.leader().filter(|leader| others.contains(leader));
        let is_hindered = |number: &u64| leader.is_some_and(|leader| self.has_degraded_route(leader, *number));
        let is_cut_off = |number: &u64| leader.is_some_and(|leader| self.lacks_relay(leader, *number));
        if let Some(leader) = leader.filter(|_| quorum.iter().any(is_cut_off)) {
            // To the leader, such a member looks dead, so a leader that cannot commit sees no quorum that could replace it.
            let is_affected = failure.member == MemberId::ANY || is_cut_off(&failure.member.0);
            if is_affected || !self.commits(leader).await {
                return Some(Cause::NoRelay);
            }
        }
        if failure.member == MemberId::ANY {
            let is_misleading = |number: &u64| self.seems_healthy(*number);
            return (quorum.iter().any(is_hindered) || others.iter().any(is_misleading))
                .then_some(Cause::DegradedMember);
        }
        let stepped_down = |number: u64| self.cluster.machine(number).observer.with(|seen| seen.stepped_down);
        let has_just_led = |number: &u64| stepped_down(*number).is_some_and(|at| self.run_log.now() < at + ROUND_MAX);
        let leader = leader.or(others.iter().copied().find(has_just_led))?;
        let hinders = quorum.iter().any(|number| self.has_degraded_route(leader, *number));
        if hinders && let Some(cause) = self.excuse_for_staying(leader, quorum, self.commits(leader).await) {
            return Some(cause);
        }
        (self.round_on_clock_of(leader).await < EXPIRY_MAX).then_some(Cause::ClockDrift)
    }

    /// Whether the quorum has no leader of its own, and one of its members votes only once all voters have responded.
    fn misses_entries(&self, quorum: &[u64]) -> bool {
        let misses = |number: &u64| inspector(self.cluster.machine(*number)).is_some_and(|it| it.misses_entries());
        !self.cluster.leader().is_some_and(|leader| quorum.contains(&leader)) && quorum.iter().any(misses)
    }

    /// Whether a member outside the quorum may pass the library's health checks, although it serves badly.
    fn seems_healthy(&self, number: u64) -> bool {
        let machine = self.cluster.machine(number);
        let knows_leader = machine.is_up() && !machine.is_paused() && machine.observer.standing().leader.is_some();
        knows_leader && !self.cluster.net.streams().is_cut(self.cluster.station(number))
    }

    /// Whether a route between two members has a link that is faulty but not cut.
    fn has_degraded_route(&self, one: u64, other: u64) -> bool {
        [(one, other), (other, one)].into_iter().any(|(from, to)| {
            let route = Vec::from_iter(self.route(from, to).into_iter().map(|number| self.cluster.station(number)));
            route.windows(2).any(|link| self.cluster.net.is_degraded(link[0], link[1]))
        })
    }

    /// Whether the link between the leader and a member is cut, or so bad that the member loses its leader, while relaying is off
    /// for one of them.
    fn lacks_relay(&self, leader: u64, number: u64) -> bool {
        let is_cut = |from, to| self.cluster.net.is_cut(self.cluster.station(from), self.cluster.station(to));
        let (known, found) =
            self.cluster.machine(number).observer.with(|seen| (seen.standing.leader, seen.found_leader));
        let loses_leader = known.is_none() || self.run_log.now() < found + 2 * ROUND_MAX;
        let is_broken =
            is_cut(leader, number) || is_cut(number, leader) || loses_leader && self.has_degraded_route(leader, number);
        is_broken && [leader, number].into_iter().any(|it| self.is_relaying_off(it))
    }

    /// Whether any member's flag keeps relaying off, or this one does not know that all have agreed. The agreement is not stored.
    fn is_relaying_off(&self, number: u64) -> bool {
        let member = inspector(self.cluster.machine(number));
        let is_unsure = member.is_some_and(|member| Scrape::of(&*member).sum("evenkeel_relaying_enabled") == Some(0));
        is_unsure || self.forbids_relaying()
    }

    fn forbids_relaying(&self) -> bool {
        self.cluster.machines().iter().any(|machine| !machine.config.peer_indirect_paths)
    }

    fn term_of(&self, number: u64) -> u64 {
        self.cluster.machine(number).observer.standing().term.0
    }

    /// Whether the leader still commits the entries that it has. Faulty links may keep all proposals away from it.
    async fn commits(&self, leader: u64) -> bool {
        let observer = &self.cluster.machine(leader).observer;
        let (before, write) =
            (observer.with(|seen| seen.committed), Request::LeaseGrant { lease: LeaseId::NONE, ttl: 1 });
        join_all(self.cluster.numbers().map(|number| self.call_member(number, write.clone()))).await;
        observer.with(|seen| before < seen.committed || seen.last_appended <= seen.committed)
    }

    /// Returns how long a round lasts by the member's clock.
    async fn round_on_clock_of(&self, number: u64) -> Duration {
        let clock = &self.cluster.machine(number).clock;
        let before = clock.monotonic();
        self.run_log.time().sleep(POLL_INTERVAL).await;
        (clock.monotonic() - before).mul_f64(ROUND_MAX.div_duration_f64(POLL_INTERVAL))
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
        let serves = |number: &u64| self.cluster.machine(*number).observer.with(|seen| seen.ready && 0 < seen.applied);
        self.cluster.leader().is_some()
            && configuration.outgoing.is_empty()
            && configuration.voters.len() == voters.len()
            && voters.iter().all(serves)
    }

    /// Returns, for each member and each client, whether it has completed a round in time.
    async fn require_service(
        &self,
        members: &[u64],
        clients: &[BalancedClient],
        within: Duration,
    ) -> Vec<(MemberId, Result<(), Unserved>)> {
        let members = members.iter().map(|number| (MemberId(*number), None));
        let all = members.chain(clients.iter().map(|client| (MemberId::ANY, Some(client))));
        join_all(all.map(async |(member, client)| (member, self.repeat_rounds(member, client, within).await))).await
    }

    async fn repeat_rounds(
        &self,
        member: MemberId,
        client: Option<&BalancedClient>,
        within: Duration,
    ) -> Result<(), Unserved> {
        let give_up = self.run_log.now() + within;
        let mut failure = Unserved { member, service: Service::Read, why: String::new() };
        while let Some(left) = give_up.checked_sub(self.run_log.now()) {
            let mut service = Service::Read;
            let round = Box::pin(async {
                match client {
                    Some(client) => client.round(self, &mut service).await,
                    None => self.use_each_service(member.0, &mut service).await,
                }
            });
            let limit = if client.is_some() { left.min(ROUND_MAX) } else { left };
            let why = match self.connections[0].bounded(round, limit).await {
                Some(Ok(())) => return Ok(()),
                Some(Err(why)) => why,
                // A round that had little time says less than the one before it.
                None if left < ROUND_MAX => break,
                None => NO_RESPONSE.to_owned(),
            };
            failure = Unserved { member, service, why };
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        Err(failure)
    }

    /// Passes a lock from a lease that expires to another, and watches that. The member must have caught up to serve the read.
    async fn use_each_service(&self, number: u64, service: &mut Service) -> Result<(), String> {
        let connection = &self.connections[number as usize - 1];
        let name = format!("{}liveness-n{number}-{}", locks::PREFIX, self.run_log.now().as_millis());
        let grant =
            async |ttl| match self.call_member(number, Request::LeaseGrant { lease: LeaseId::NONE, ttl }).await? {
                Body::LeaseGrant { lease, .. } => Ok(lease),
                other => Err(format!("{other:?}")),
            };
        let lock = async |lease: LeaseId| {
            let put = Put { key: format!("{name}/{:x}", lease.0).into(), ..Put::default() };
            self.run_log.lock().oracles.note_unrecorded(&Request::Put(put));
            let request = v3lockpb::LockRequest { name: name.clone().into(), lease: lease.0 };
            let locked = connection.bounded(Box::pin(connection.lock(request)), ROUND_MAX).await.ok_or(NO_RESPONSE)?;
            locked.map_err(|status| status.message().to_owned())
        };
        *service = Service::Read;
        self.call_member(number, Request::Range(Range::of(KeyRange::one(name.clone())))).await?;
        *service = Service::Write;
        let began = self.run_log.now();
        let second = grant(ROUND_MAX.as_secs() as i64).await?;
        let needed = (CALLS_UNDER_LEASE * (self.run_log.now() - began)).min(ROUND_MAX / 2);
        let first = grant(1 + needed.as_secs() as i64).await?;

        *service = Service::Watch;
        let text = |error: evenkeel_client::Error| error.to_string();
        let (requests, mut responses) =
            connection.bounded(Box::pin(connection.watch()), ROUND_MAX).await.ok_or(NO_RESPONSE)?.map_err(text)?;
        let create = pb::WatchCreateRequest { key: format!("{name}/{:x}", first.0).into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        requests.send(&pb::WatchRequest { request_union }).map_err(text)?;
        let mut next = async || {
            let message = connection.bounded(Box::pin(responses.message::<pb::WatchResponse>()), ROUND_MAX).await;
            match message.ok_or(NO_RESPONSE)?.map_err(text)? {
                Some(response) if !response.canceled => Ok(response.events),
                _ => Err("the watch has ended".to_owned()),
            }
        };
        next().await?;
        *service = Service::FreeLock;
        lock(first).await?;
        *service = Service::Expiry;
        lock(second).await?;
        *service = Service::Event;
        while !next().await?.iter().any(|event| event.r#type() == EventType::Delete) {}
        _ = self.call_member(number, Request::LeaseRevoke { lease: second }).await;
        Ok(())
    }

    async fn call_member(&self, number: u64, request: Request) -> Result<Body, String> {
        let connection = self.connections[number as usize - 1].clone();
        self.recorded_call(connection, MemberId(number), request).await.map(|(_, body)| body)
    }

    /// Makes a call that is part of the history. It has its own task, so that its outcome is recorded even if the round ends.
    async fn recorded_call(
        &self,
        connection: Connection,
        member: MemberId,
        request: Request,
    ) -> Result<(Header, Body), String> {
        let (run_log, names) = (self.run_log.clone(), self.cluster.names().clone());
        let call = tokio::spawn(async move {
            let op = run_log.call(0, ClientId(0), member, &request);
            names.called(op, &request);
            let outcome = connection.call(&request, REQUEST_TIMEOUT, &|header| names.responder(header)).await;
            run_log.returned(op, outcome.clone());
            outcome
        });
        match call.await.expect("the call is not aborted") {
            Outcome::Ok(header, body) => Ok((header, body)),
            Outcome::DefinitelyNot(rejection) => Err(format!("it is rejected ({rejection:?})")),
            Outcome::Unknown(reason) => Err(format!("its outcome is unknown ({reason:?})")),
        }
    }
}
