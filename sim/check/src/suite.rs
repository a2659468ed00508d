//! The suite that runs all checkers on one stream of observations.
//!
//! [`Checkers::observe`] accepts observations in order, and [`Checkers::violations`] returns the violations found so far.
//! A checker that has reported a violation is not consulted again, because its state may be wrong from then on; the
//! other checkers continue. Checkers can be disabled by name. In black-box mode the suite uses only what clients and
//! the test environment can observe.

mod auditing;
mod excusing;
mod rollback;

use std::collections::{BTreeMap, BTreeSet};

use crate::access::{self, Access};
use crate::audit::{self, Audit};
use crate::availability::{self, Availability, AvailabilityConfig};
use crate::backup::{self, Backups};
use crate::durability::{self, Durability};
use crate::excuses::{self, Excuses};
use crate::hash_kv::{self, HashKv};
use crate::headers::{self, Headers};
use crate::history::*;
use crate::ids::*;
use crate::lease::{self, LeaseCall, LeaseConfig, Leases};
use crate::linearizable::{self, FinalRead, Linearizable};
use crate::locks::{self, LockEvent, Locks};
use crate::observation::{Cause, DurableMessage, Observation};
use crate::raft::{self, Raft};
use crate::read_quorum::{self, ReadQuorum};
use crate::rejections::{self, Condition, Rejections};
use crate::state_hash::{self, StateHash};
use crate::violation::{Related, Verdict, Violation};
use crate::watch::{self, WatchConfig, Watches};

pub use rollback::Rollback;

/// The name of the check that corruption is detected and repaired by the member that has it. See [`Checkers::report`].
pub const DETECTION: &str = "detection";
/// The name of the check of the responses to operators' read-only RPCs. See [`Checkers::report`].
pub const INSPECTION: &str = "inspection";
/// The check of the offline tools and of `--force-new-cluster`, which the simulator performs itself.
pub const RECOVERY: &str = "recovery";
/// The check of a member's reaction to a misbehaving client, which the simulator performs itself.
pub const PROTOCOL: &str = "protocol";

/// The names of all checkers, except for [`read_quorum::NAME`] and [`audit::NAME`].
pub const NAMES: [&str; 17] = [
    linearizable::NAME,
    watch::NAME,
    lease::NAME,
    raft::NAME,
    state_hash::NAME,
    durability::NAME,
    availability::NAME,
    hash_kv::NAME,
    headers::NAME,
    access::NAME,
    backup::NAME,
    rejections::NAME,
    locks::NAME,
    DETECTION,
    INSPECTION,
    RECOVERY,
    PROTOCOL,
];

/// Parameters of the cluster and the run that the checkers depend on.
#[derive(Clone, Debug)]
pub struct Config {
    /// The initial number of voters. They are numbered from 1.
    pub voters: usize,
    /// The configured election timeout.
    pub election_timeout_nanos: u64,
    /// How much too fast a clock may run, in parts per million. Timers may fire early by this much.
    pub fast_ppm: u64,
    /// How much too slow a clock may run, in parts per million (less than a million). Timers may fire late by this
    /// much.
    pub slow_ppm: u64,
    /// How long a lease may outlive its TTL, not counting the time for an election.
    pub lease_slack_nanos: u64,
    /// How long a deposed leader may continue to serve `LeaseTimeToLive`.
    pub stale_leader_nanos: u64,
    /// The time within which an event must reach every open watch while no fault is active.
    pub watch_delivery_nanos: u64,
    /// The total additional delay that a watch client may cause by pausing its reads.
    pub watch_reader_nanos: u64,
    /// The server's progress notification interval for watches. If it is 0, no periodic notifications are expected.
    pub watch_progress_nanos: u64,
    /// Whether to ignore white-box observations.
    pub black_box_only: bool,
    /// The names of the checkers to disable.
    pub off: Vec<String>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            voters: 3,
            election_timeout_nanos: NANOS_PER_SECOND,
            fast_ppm: 0,
            slow_ppm: 0,
            lease_slack_nanos: 3 * NANOS_PER_SECOND,
            stale_leader_nanos: 4 * NANOS_PER_SECOND,
            watch_delivery_nanos: 2 * NANOS_PER_SECOND,
            watch_reader_nanos: 0,
            watch_progress_nanos: 0,
            black_box_only: false,
            off: Vec::new(),
        }
    }
}

/// The inputs of the final checks at the end of a run.
#[derive(Clone, Debug, Default)]
pub struct Finish {
    /// A read of the whole key space from each member, issued after all other operations have ended.
    pub reads: Vec<FinalRead>,
    /// Each member's HashKV result, also requested after all other operations have ended.
    pub hashes: Vec<HashKv>,
    /// The longest time that any client waits for a response. `None` means that some clients have no timeout.
    pub patience_nanos: Option<u64>,
}

/// An operation in flight.
#[derive(Clone, Debug)]
struct Called {
    at: Moment,
    client: ClientId,
    member: MemberId,
    asked: Option<QuorumRequest>,
    /// Whether the response header carries a revision that the operation read or created.
    shows: bool,
    /// Whether it is a read that several members must confirm.
    needs_quorum: bool,
    lease: LeaseCall,
}

/// The suite of all checkers.
#[derive(Clone, Debug)]
pub struct Checkers {
    config: Config,
    black_box_only: bool,
    off: BTreeSet<&'static str>,
    /// The checkers that have found a violation.
    failed: BTreeSet<&'static str>,
    violations: Vec<Violation>,
    calls: BTreeMap<OpId, Called>,
    /// How often each machine's member has been replaced.
    replacements: BTreeMap<MemberId, u64>,
    healed_at: Option<Moment>,
    /// The highest term seen in a response.
    response_term: Term,
    settled: Revision,
    /// The highest term that has had a leader.
    newest_elected: Term,
    linearizable: Linearizable,
    watches: Watches,
    leases: Leases,
    raft: Raft,
    read_quorum: ReadQuorum,
    state_hash: StateHash,
    ledger: Durability,
    availability: Availability,
    headers: Headers,
    access: Access,
    backups: Backups,
    /// Present once the limits are known.
    rejections: Option<Rejections>,
    /// Present if the members have audit logs.
    audit: Option<Audit>,
    locks: Locks,
    /// The most recent `HashKV` responses.
    hashes: Vec<HashKv>,
    earlier: rollback::Earlier,
    /// The excuses of the checks outside the suite, and the counts of the checks that have no excuses.
    excuses: Excuses,
}

#[doc(hidden)]
pub use self::Checkers as Oracles;

impl Checkers {
    /// Creates the checkers for a new cluster with an empty store. Fails if `config.off` contains an unknown name.
    pub fn new(config: &Config) -> Result<Self, String> {
        let mut off = BTreeSet::new();
        for name in &config.off {
            match NAMES.iter().chain([&read_quorum::NAME, &audit::NAME]).find(|known| *known == name) {
                Some(known) => off.insert(*known),
                None => return Err(format!("unknown checker {name:?}; the checkers are {}", NAMES.join(", "))),
            };
        }
        if off.contains(linearizable::NAME) {
            off.insert(read_quorum::NAME);
        }
        let white_box = !config.black_box_only;
        Ok(Checkers {
            config: config.clone(),
            black_box_only: config.black_box_only,
            off,
            failed: BTreeSet::new(),
            violations: Vec::new(),
            calls: BTreeMap::new(),
            replacements: BTreeMap::new(),
            healed_at: Some(Moment::default()),
            response_term: Term::default(),
            settled: Revision::FIRST,
            newest_elected: Term(0),
            linearizable: Linearizable::new(config.fast_ppm),
            watches: Watches::new(WatchConfig {
                delivery_nanos: config.watch_delivery_nanos,
                reader_nanos: config.watch_reader_nanos,
                progress_interval_nanos: slowest(config.watch_progress_nanos, config.slow_ppm),
            }),
            leases: Leases::new(LeaseConfig {
                fast_ppm: config.fast_ppm,
                slow_ppm: config.slow_ppm,
                election_nanos: 2 * config.election_timeout_nanos,
                slack_nanos: config.lease_slack_nanos,
                stale_leader_nanos: config.stale_leader_nanos,
                white_box,
            }),
            raft: Raft::new(config.voters),
            read_quorum: ReadQuorum::default(),
            state_hash: StateHash::default(),
            ledger: Durability::new(config.voters),
            availability: Availability::new(
                AvailabilityConfig { election_timeout_nanos: config.election_timeout_nanos, white_box },
                config.voters,
            ),
            headers: Headers::default(),
            access: Access::new(white_box),
            backups: Backups::default(),
            rejections: None,
            audit: None,
            locks: Locks::new(config.fast_ppm),
            hashes: Vec::new(),
            earlier: rollback::Earlier::default(),
            excuses: Excuses::default(),
        })
    }

    /// Announces a request that the client library or a service sends for a client, and that is not in the history.
    pub fn note_unrecorded(&mut self, request: &Request) {
        self.rejections.iter_mut().for_each(|rejections| rejections.note_unrecorded(request));
        self.locks.writes.announce(request);
    }

    /// Announces a watch that is not in the history, but counts towards the member's limits. Returns `None` if errors are not checked.
    pub fn open_unrecorded_watch(&mut self, nanos: u64, member: MemberId) -> Option<WatchKey> {
        self.rejections.as_mut().map(|rejections| rejections.open_unrecorded(nanos, member))
    }

    /// Records that the client has closed such a watch.
    pub fn close_unrecorded_watch(&mut self, nanos: u64, watch: WatchKey) {
        self.rejections.iter_mut().for_each(|rejections| rejections.close(nanos, watch));
    }

    /// Sets by how much the member's deadline for its recovery moves. See [`crate::catch_up`].
    pub fn extend_recovery(&mut self, member: MemberId, extension: std::time::Duration) {
        self.availability.extend(member, extension.as_nanos() as u64);
    }

    /// Announces that a member sends a message to a peer. A caller that announces one must announce all.
    pub fn note_message(&mut self, member: MemberId, now_nanos: u64) {
        self.read_quorum.sent(member, now_nanos);
    }

    /// Enables the check of errors, which needs the cluster's limits and white-box observations.
    pub fn check_rejections(&mut self, limits: rejections::Limits) {
        self.rejections = (!self.black_box_only).then(|| Rejections::new(limits));
    }

    /// Records a violation that was found outside the suite, unless the check `name` is disabled.
    pub fn report(&mut self, at: Moment, name: &'static str, message: String) {
        self.ask(name, |_| Err(Violation::new(name, at, message)));
    }

    /// Returns the member that was elected in `term`, if any (white-box).
    pub fn leader_of(&self, term: Term) -> Option<MemberId> {
        self.raft.leader_of(term)
    }

    /// Returns the configuration of the checkers.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the newest revision that has been observed anywhere.
    pub fn newest_seen(&self) -> Revision {
        self.linearizable.newest_seen()
    }

    /// Returns the revision below which the history may have been compacted.
    pub fn possibly_compacted(&self) -> Revision {
        self.linearizable.possibly_compacted()
    }

    /// Returns the violations found so far, earliest first.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the reference model, unless a violation of linearizability has made it unreliable.
    pub fn model(&self) -> Option<&crate::model::Model> {
        (!self.failed.contains(linearizable::NAME)).then(|| self.linearizable.model())
    }

    /// Passes an observation to the checkers. `at` must not decrease from one call to the next.
    pub fn observe(&mut self, at: Moment, observation: Observation) {
        if let Observation::Condition { member, condition, holds } = observation {
            self.note_condition(at, member, condition, holds);
        }
        if self.black_box_only && !observation.is_black_box() {
            return;
        }
        let Some(observation) = self.earlier.filter(observation) else { return };
        if self.rejections.is_some() {
            self.consult(rejections::NAME, |all| {
                let rejections = all.rejections.as_mut().expect("it was just checked");
                rejections.observe(at, &observation, all.linearizable.model())
            });
        }
        self.dispatch(at, observation);
        self.settle(at);
        self.consult(availability::NAME, |all| all.availability.advance(at));
    }

    /// Returns the time until which the run must continue, without further load or faults, for the final liveness
    /// checks to be decisive: whether every open watch has caught up, and whether every lease that must expire by
    /// `latest` has expired. Returns `None` if a fault is active or there is nothing to wait for.
    pub fn decidable_from(&self, latest: u64) -> Option<u64> {
        let healed_at = self.healed_at?;
        let watches = self.watches.decidable_from(healed_at, &self.linearizable);
        watches.max(self.leases.decidable_from(latest)).max(self.locks.decidable_from(healed_at))
    }

    /// Returns the time since which the cluster has been working without faults, or `None` if the availability checker
    /// needs more requests to decide that.
    pub fn recovered_since(&self, now_nanos: u64) -> Option<u64> {
        match self.off.contains(availability::NAME) {
            true => Some(0),
            false => self.availability.recovered_since(now_nanos),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decidable_from`")]
    pub fn judged_from(&self, latest: u64) -> Option<u64> {
        self.decidable_from(latest)
    }

    /// Runs the final checks and returns all violations, earliest first.
    pub fn finish(&mut self, at: Moment, finish: &Finish) -> Vec<Violation> {
        self.ask(linearizable::NAME, |all| all.linearizable.finish(at, &finish.reads));
        self.consult(backup::NAME, |all| all.backups.finish(at, all.linearizable.model()));
        self.ask(hash_kv::NAME, |_| hash_kv::agree(at, &finish.hashes));
        self.ask(watch::NAME, |all| all.watches.finish(at, all.healed_at, &all.linearizable));
        self.ask(lease::NAME, |all| all.leases.finish(at, &all.linearizable));
        self.ask(availability::NAME, |all| all.availability.advance(at));
        if let Some(timeout) = finish.patience_nanos {
            self.ask(availability::NAME, |all| all.check_timeouts(at, timeout));
        }
        if self.violations.is_empty() {
            self.consult(read_quorum::NAME, |all| all.read_quorum.finish());
        }
        self.violations.clone()
    }

    /// Checks that no operation has been in flight for longer than the client timeout.
    fn check_timeouts(&self, at: Moment, timeout: u64) -> Verdict {
        let Some((op, called)) = self.calls.iter().find(|(_, called)| called.at.nanos + timeout < at.nanos) else {
            return Ok(());
        };
        let Called { at: since, client, member, .. } = called;
        let message = format!("{op} of {client}, sent to {member} at {since}, has neither completed nor timed out");
        Err(Violation::new(availability::NAME, at, message).with([Related::Op(*op)]))
    }

    /// Lets a checker judge one observation, and counts that.
    fn ask(&mut self, name: &'static str, question: impl FnOnce(&mut Self) -> Verdict) {
        if !self.off.contains(name) {
            self.excuses.judges(name, None);
        }
        self.consult(name, question);
    }

    /// Runs one check, unless its checker is disabled or has already found a violation.
    fn consult(&mut self, name: &'static str, question: impl FnOnce(&mut Self) -> Verdict) {
        // The linearizability checker runs even when it is disabled, because other checkers need its reference model.
        let muted = self.off.contains(name);
        if (muted && name != linearizable::NAME) || self.failed.contains(name) {
            return;
        }
        if let Err(violation) = question(self) {
            self.failed.insert(name);
            if !muted {
                self.violations.push(*violation);
            }
        }
    }

    /// Runs the checks that were waiting for the reference model to reach a revision.
    fn settle(&mut self, at: Moment) {
        self.consult(watch::NAME, |all| all.watches.settle(at, &all.linearizable));
        let head = self.linearizable.model().head();
        if self.settled < head {
            self.settled = head;
            self.settle_lists(at);
        }
    }

    /// Compares the restored backups and the lists of keys and leases with the reference model.
    fn settle_lists(&mut self, at: Moment) {
        self.consult(backup::NAME, |all| all.backups.settle(at, all.linearizable.model()));
        self.consult(lease::NAME, |all| all.leases.settle(at, &all.linearizable));
    }

    fn dispatch(&mut self, at: Moment, observation: Observation) {
        use Observation::*;
        match observation {
            Call { op, client, member, request } => self.call(at, op, client, member, request),
            Return { op, outcome } => self.returned(at, op, outcome),
            Users(told) => {
                self.watches.has_users = true;
                self.ask(access::NAME, |all| all.access.told(at, *told, all.linearizable.model()));
            }
            Restored { member, found } => self.ask(backup::NAME, |all| all.backups.restored(at, member, found)),
            Failed(_) | Admission { .. } => {}
            Observation::Condition { member, condition: self::Condition::Down, holds: false } => {
                self.access.started(at, member)
            }
            Observation::Condition { .. } => {}
            Locks(event) => self.lock_event(at, *event),
            Hashed(hash) if !hash.is_comparable(self.linearizable.model()) => {}
            Hashed(hash) => {
                self.hashes.drain(..self.hashes.len().saturating_sub(hash_kv::KEPT));
                self.hashes.push(hash);
                self.ask(hash_kv::NAME, |all| hash_kv::agree(at, &all.hashes));
            }
            Disturbed => {
                self.healed_at = None;
                self.leases.disturbed();
                self.availability.disturbed();
            }
            Calm => {
                self.healed_at = Some(at);
                self.leases.calm(at);
                self.availability.calm(at);
            }
            Booted { member, found } => {
                self.availability.booted(at, member);
                self.headers.booted(member);
                self.access.forgot(at, member);
                if !self.black_box_only {
                    self.raft.booted(member, found);
                    self.ask(durability::NAME, |all| all.ledger.booted(at, member, found));
                }
            }
            Stopping { member } => self.availability.stopping(member),
            Stopped { member } => {
                self.availability.stopped(member);
                self.leases.renewals_forgotten(member);
            }
            Term { member, term } => self.ask(raft::NAME, |all| all.raft.term(at, member, term)),
            Elected { member, term } => {
                // A paused candidate can count its votes after a later term already has a leader.
                if self.newest_elected <= term {
                    self.newest_elected = term;
                    self.availability.elected(member);
                }
                self.leases.elected(at);
                self.leases.renewals_forgotten(member);
                self.ask(raft::NAME, |all| all.raft.elected(at, member, term));
            }
            SteppedDown { member } => {
                self.availability.stepped_down(member);
                self.leases.renewals_forgotten(member);
                self.raft.stepped_down(member);
            }
            Appended { member, index, term, payload } => {
                self.ledger.placed(member, index, term);
                self.ask(raft::NAME, |all| all.raft.appended(at, member, index, term, payload));
            }
            Configured { index, term, configuration } => {
                self.ledger.configured(index, term, configuration.clone());
                self.availability.configured(index, term, configuration.clone());
                self.raft.configured(index, term, configuration);
            }
            Replaced { member } => {
                let count = self.replacements.entry(member).or_default();
                *count += 1;
                // Rename the oldest identity first, so that none takes a name that is still in use.
                for age in (0..*count).rev() {
                    let identity = member.former(age);
                    self.raft.replaced(identity, identity.before());
                    self.ledger.replaced(identity, identity.before());
                    self.availability.replaced(identity, identity.before());
                }
            }
            TailLost { member } => self.ledger.tail_lost(member),
            Discarded { member } => {
                self.raft.discarded(member);
                self.ledger.discarded(member);
            }
            SnapshotInstalled { member, index, term } => {
                self.ledger.snapshot_installed(member, index);
                self.ask(raft::NAME, |all| all.raft.snapshot_installed(at, member, index, term));
            }
            StateReplaced { member, index } => {
                self.access.forgot(at, member);
                self.ask(raft::NAME, |all| all.raft.state_replaced(at, member, index));
            }
            StateFound { member, index, revision, hash } => {
                self.raft.state_found(index);
                self.ask(state_hash::NAME, |all| all.state_hash.holds(at, member, index, revision, hash));
            }
            Compacting { member, revision, age_nanos } => {
                // A black-box observer knows only when a revision was first seen, not how old it is.
                let age_nanos = if self.black_box_only { 0 } else { age_nanos };
                self.ask(linearizable::NAME, |all| all.linearizable.compacting(at, member, revision, age_nanos));
            }
            RenewalAsked { member, lease } => {
                self.leases.renewal_asked(at, member, lease);
                self.locks.renewal_asked(at, lease);
            }
            RenewalAnswered { member, lease } => self.leases.renewal_answered(member, lease),
            LeaseExpired { member, lease } => {
                self.ask(lease::NAME, |all| all.leases.declared_expired(at, member, lease));
            }
            Committed { member, index } => {
                self.ask(raft::NAME, |all| all.raft.committed(at, member, index));
                self.ask(durability::NAME, |all| all.ledger.committed(at, member, index));
            }
            Applied { member, applied } => self.applied(at, member, &applied),
            Durable { member, stored } => self.ask(durability::NAME, |all| all.ledger.durable(at, member, stored)),
            Promised { member, promise } => {
                if let DurableMessage::VoteGranted { term, to } = promise
                    && to == member
                {
                    self.availability.campaigns(member, term);
                }
                self.ask(durability::NAME, |all| all.ledger.outgoing(at, member, promise));
                self.ask(raft::NAME, |all| all.raft.promised(at, member, promise));
            }
            watch => self.watch(at, watch),
        }
    }

    fn lock_event(&mut self, at: Moment, event: LockEvent) {
        // The library's keep-alives and revocations are not in the history. Each counts as one request whose outcome
        // is unknown, and the keep-alive lasts for the whole session.
        let (call, begins, ends) = match event {
            LockEvent::SessionBegan(lease) => (LeaseCall::KeepAlive(lease), true, false),
            LockEvent::SessionEnded(lease) => (LeaseCall::KeepAlive(lease), false, true),
            LockEvent::Revokes(lease) => (LeaseCall::Revoke(lease), true, true),
            _ => (LeaseCall::Other, false, false),
        };
        if begins {
            self.leases.call(&call);
        }
        if ends {
            let unknown = Outcome::Unknown(UnknownReason::Cancelled);
            self.ask(lease::NAME, |all| all.leases.returned(at, at, &call, &unknown, &all.linearizable));
        }
        self.ask(locks::NAME, |all| all.locks.observe(at, event, all.healed_at, &all.linearizable));
    }

    fn call(&mut self, at: Moment, op: OpId, client: ClientId, member: MemberId, request: Request) {
        let asked = request.asks();
        let lease = LeaseCall::of(&request);
        let shows = matches!(request, Request::Put(_) | Request::Range(_) | Request::DeleteRange(_) | Request::Txn(_));
        self.availability.call(at, member, asked);
        if asked.is_some() && !self.off.contains(availability::NAME) {
            self.excuses.judges("availability: recovery", self.healed_at.is_none().then_some(excuses::Cause::Fault));
        }
        self.leases.call(&lease);
        self.headers.call(op, member);
        self.locks.writes.called(op, &request);
        self.audit.iter_mut().for_each(|audit| audit.called(op, &request));
        let needs_quorum = !self.black_box_only && self.read_quorum.covers(&request) && self.raft.has_several_voters();
        self.calls.insert(op, Called { at, client, member, asked, shows, needs_quorum, lease });
        self.ask(linearizable::NAME, |all| all.linearizable.call(at, op, request));
    }

    fn returned(&mut self, at: Moment, op: OpId, outcome: Outcome) {
        let header = if let Outcome::Ok(header, _) = &outcome { Some(*header) } else { None };
        self.ask(headers::NAME, |all| all.headers.returned(at, op, header));
        if let Outcome::Ok(header, _) = &outcome
            && self.response_term < header.term
        {
            self.response_term = header.term;
            // A higher term is the only sign of an election that clients see, no matter how long the cluster was
            // without a leader.
            if self.black_box_only {
                self.leases.elected(at);
            }
        }
        self.locks.writes.returned(op, &outcome);
        self.require_audit_record(at, op, &outcome);
        let read_called = self.calls.get(&op).filter(|call| call.needs_quorum && header.is_some()).map(|call| call.at);
        if let Some(Called { at: called, member, asked, shows, lease, .. }) = self.calls.remove(&op) {
            // A member that enforces its quota is available. The check of errors has verified that the quota was reached.
            let is_over_quota = outcome == Outcome::DefinitelyNot(Rejection::NoSpace)
                && self.rejections.as_ref().is_some_and(Rejections::last_error_was_quota);
            match asked.filter(|_| is_over_quota) {
                Some(asked) => self.availability.served(called, member, asked),
                None => self.availability.returned(called, member, asked, &outcome),
            }
            if let Outcome::Ok(header, _) = &outcome
                && shows
                && !self.black_box_only
            {
                let promise = DurableMessage::Answer { revision: header.revision };
                self.ask(durability::NAME, |all| all.ledger.outgoing(at, header.member, promise));
            }
            if lease != LeaseCall::Other {
                self.ask(lease::NAME, |all| all.leases.returned(at, called, &lease, &outcome, &all.linearizable));
            }
        }
        self.consult(access::NAME, |all| all.access.returned(at, op, &outcome, all.linearizable.model()));
        self.ask(linearizable::NAME, |all| all.linearizable.returned(at, op, outcome));
        if let Some(called) = read_called.filter(|_| self.raft.has_several_voters()) {
            self.excuses.judges(read_quorum::NAME, None);
            self.read_quorum.succeeded(at, op, called);
        }
    }

    fn applied(&mut self, at: Moment, member: MemberId, applied: &crate::observation::Applied) {
        self.consult(access::NAME, |all| all.access.applied(at, applied, all.linearizable.model()));
        self.access.reached(member, applied.index);
        self.ledger.applied(applied);
        self.availability.applied(applied.index, applied.term);
        self.ask(raft::NAME, |all| all.raft.applied(at, member, applied.index, applied.term));
        if let Some(hash) = applied.hash {
            let index = applied.index;
            let revision = applied.revision;
            self.ask(state_hash::NAME, |all| all.state_hash.holds(at, member, index, revision, hash));
        }
        self.consult(locks::NAME, |all| all.locks.writes.applied(at, applied));
        let revoked = if let Cause::LeaseRevoked(lease) = applied.cause { Some(lease) } else { None };
        self.leases.reached(member, applied.index, revoked);
        if let Some(lease) = revoked {
            self.locks.lease_ended(at, lease);
            self.ask(lease::NAME, |all| all.leases.ended(at, applied.index, lease));
        }
        self.ask(linearizable::NAME, |all| all.linearizable.applied(at, member, applied));
    }

    fn watch(&mut self, at: Moment, observation: Observation) {
        use Observation::*;
        let (revision, seen) = match &observation {
            WatchCreated { header, .. } | WatchProgress { header, .. } => (Some(header.revision), &[][..]),
            WatchEvents { header, events, .. } => (Some(header.revision), &events[..]),
            _ => (None, &[][..]),
        };
        self.ask(headers::NAME, |all| all.headers.observe(at, &observation));
        if let Some(revision) = revision {
            self.ask(linearizable::NAME, |all| all.linearizable.watched(at, revision, seen));
        }
        self.ask(watch::NAME, |all| {
            let watches = &mut all.watches;
            let truth = &all.linearizable;
            let head = truth.model().head();
            match observation {
                WatchOpen { watch, stream, member, request, resumes } => {
                    watches.open(at, watch, stream, member, request, resumes, truth)
                }
                WatchCreated { watch, watch_id, header } => watches.created(at, watch, watch_id, header),
                WatchEvents { watch, header, events, fragment } => {
                    watches.events(at, watch, header, events, fragment, head)
                }
                WatchProgress { stream, watch, header } => {
                    watches.progress(at, stream, watch, header, head)?;
                    all.healed_at.map_or(Ok(()), |healed_at| watches.idle(at, stream, healed_at, truth))
                }
                WatchCancel { watch } => watches.cancel(at, watch),
                WatchCanceled { watch, compact_revision, reason } => {
                    watches.canceled(at, watch, compact_revision, &reason, truth)
                }
                WatchClosed { watch } => watches.closed(at, watch),
                WatchStray { stream, member, watch_id, what } => Err(watch::stray(at, stream, member, watch_id, what)),
                other => unreachable!("{other:?} is not a watch observation"),
            }
        });
        let shown = self.watches.take_shown();
        if !shown.is_empty() {
            self.ask(linearizable::NAME, |all| {
                shown.into_iter().for_each(|(cover, events)| all.linearizable.covered(cover, &events));
                all.linearizable.advance(at)
            });
        }
    }
}

/// Returns the longest real duration of an interval that is measured by a slow clock.
pub(crate) fn slowest(nanos: u64, slow_ppm: u64) -> u64 {
    const WHOLE: u64 = 1_000_000;
    let rate = WHOLE.saturating_sub(slow_ppm).max(1);
    u64::try_from(u128::from(nanos) * u128::from(WHOLE) / u128::from(rate)).unwrap_or(u64::MAX)
}
