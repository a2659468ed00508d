//! The liveness check of `quiesce`: a random quorum must provide full service while the other members stay faulty.
//!
//! Healing every fault hides a cluster that is stuck until one particular member returns. No fault ends during this check.
//!
//! Each member of the quorum is judged separately. If [`evenkeel_check::liveness`] excuses it, the quorum is disconnected from all
//! others, and must then serve alone.
//!
//! [`balanced`] requires the same of clients that leave the choice of a member to the library. [`handovers`] then requires that
//! a slow leader is replaced, and that leadership does not flap.
//!
//! If a voter may not have finished its first start, the check falls back to `minority_loss`.

mod balanced;
mod facts;
mod handovers;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::excuses::Cause;
use evenkeel_check::history::{Body, Header, KeyRange, Outcome, Put, Range, Request};
use evenkeel_check::liveness::{ROUND_MAX, excuse, misses_entries};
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
use crate::observe::status::Status;

/// The time in which operators' steps must end and the cluster must recover, before a minority loses power.
const RECOVERED_WITHIN: Duration = Duration::from_nanos(Liveness::PHASE_MAX.0 as u64);
/// The time in which each member of the quorum must complete one round of calls. It covers several request timeouts,
/// and the hand-over of a leader whose disk or replication has stalled.
const SERVED_WITHIN: Duration = RECOVERED_WITHIN;
/// The first holder's lease must outlast so many calls, each as slow as the last write. [`handovers`] judges whether they are too slow.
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
        let excuses = outcomes
            .iter()
            .map(async |(_, outcome)| excuse(self, outcome.as_ref().err()?.member, quorum, others).await);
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
        let excuse = misses_entries(self, quorum).then_some(Cause::MissingEntries);
        let is_judged = self.run_log.judges("liveness: quorum alone", excuse);
        outcomes.into_iter().find_map(|(_, outcome)| outcome.err()).filter(|_| is_judged)
    }

    fn forbids_relaying(&self) -> bool {
        self.cluster.machines().iter().any(|machine| !machine.config.peer_indirect_paths)
    }

    fn term_of(&self, number: u64) -> u64 {
        self.cluster.machine(number).observer.standing().term.0
    }

    /// The members that a message passes, including both ends.
    fn route(&self, from: u64, to: u64) -> Vec<u64> {
        let names = self.cluster.names();
        let sender = inspector(self.cluster.machine(from));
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
        let configuration = self.cluster.names().configuration();
        let voters = self.cluster.names().voters();
        let serves = |seen: &Status| seen.ready && !seen.is_stopping && 0 < seen.applied;
        self.cluster.leader().is_some()
            && configuration.outgoing.is_empty()
            && configuration.voters.len() == voters.len()
            && voters.iter().all(|number| self.cluster.machine(*number).observer.with(serves))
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
        let run_log = self.run_log.clone();
        let names = self.cluster.names().clone();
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
