//! Checks that the cluster becomes available again after all faults are healed.
//!
//! Once a quorum is running and connected ([`Availability::calm`]), the following must hold:
//!
//! - A leader is elected within ten election timeouts (checked only in white-box mode). A split vote is a matter of chance,
//!   so each of the first [`SPLIT_VOTES_MAX`] adds one timeout.
//! - After that time, *every* running voter completes a put and a linearizable read, provided that clients try each on
//!   it [`TRIES`] times. It has two more seconds after the last attempt, and the time that [`crate::catch_up`] grants it.
//! - Puts and linearizable reads continue to succeed for as long as clients send them.
//!
//! Serializable reads are ignored, because a member can serve them without a quorum. Nothing is required while a fault
//! is active.
//!
//! One attempt is not enough, because the network may lose messages even without an active fault, and a put is
//! forwarded to the leader only once. An attempt counts only when a quorum of voters and the member itself have both
//! been running for ten election timeouts.

use std::collections::{BTreeMap, BTreeSet};

use crate::configurations::{Configuration, Configurations};
use crate::history::*;
use crate::ids::*;
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "availability";

/// The number of election timeouts within which a leader must be elected.
pub const ELECTIONS_MAX: u64 = 10;

/// The number of split votes that extend the time for an election. With an election timeout of three ticks, two members
/// whose ticks coincide campaign together in every third term, and ten timeouts last only about seven terms.
pub const SPLIT_VOTES_MAX: usize = 10;

/// The additional time within which every member must have served a request.
pub const SERVE_GRACE_NANOS: u64 = 2 * NANOS_PER_SECOND;

/// The number of puts, or of reads, that must be attempted before a member or the cluster counts as unavailable.
pub const TRIES: usize = 3;

/// The parameters of the availability checker.
#[derive(Clone, Copy, Debug)]
pub struct AvailabilityConfig {
    /// The configured election timeout.
    pub election_timeout_nanos: u64,
    /// Whether members report their elections.
    pub white_box: bool,
}

/// One member's attempts and success for one kind of request.
#[derive(Clone, Debug, Default)]
struct Trial {
    /// The first [`TRIES`] attempts made after the cluster and the member had time for an election.
    tried: Vec<Moment>,
    /// Whether there was any attempt, even one that came too early to count.
    attempted: bool,
    served: bool,
}

#[derive(Clone, Debug, Default)]
struct MemberStatus {
    up: bool,
    /// When the member's process started.
    since_nanos: u64,
    trials: [Trial; QuorumRequest::ALL.len()],
    /// By how much its deadline has moved.
    extension_nanos: u64,
}

impl MemberStatus {
    /// The time from which attempts count. A member that has just started gets as much time to catch up as the cluster gets for
    /// an election.
    fn ready(&self, settled: u64, elections: u64) -> u64 {
        settled.max(self.since_nanos + elections) + self.extension_nanos
    }

    fn reset_trials(&mut self) {
        self.trials = Default::default();
    }
}

/// The cluster-wide failures of one kind of request since its last success.
#[derive(Clone, Debug, Default)]
struct Outage {
    /// The first request sent after the last success.
    unserved: Option<Moment>,
    /// The first [`TRIES`] attempts made at least [`ELECTIONS_MAX`] election timeouts after that request.
    retried: Vec<Moment>,
}

/// The availability checker.
#[derive(Clone, Debug)]
pub struct Availability {
    config: AvailabilityConfig,
    healed_at: Option<Moment>,
    leader: Option<MemberId>,
    /// The last moment in this fault-free period at which no quorum was running. For example, a newly added member may
    /// still be trying to reach its peers.
    short_handed: Option<Moment>,
    /// Whether there has been a leader in this fault-free period.
    led: bool,
    /// The term and the candidate of the latest vote request.
    campaign: Option<(Term, MemberId)>,
    /// The terms with several candidates before the first leader of this fault-free period.
    split_votes: BTreeSet<Term>,
    members: BTreeMap<MemberId, MemberStatus>,
    /// Only the voters of these configurations are expected to serve requests.
    configurations: Configurations,
    outages: [Outage; QuorumRequest::ALL.len()],
    /// No deadline can pass before this time.
    next_check_nanos: u64,
}

impl Availability {
    /// Creates the checker for a cluster with this many initial voters. It requires nothing until
    /// [`Availability::calm`] is called.
    pub fn new(config: AvailabilityConfig, voters: usize) -> Self {
        Availability {
            config,
            healed_at: None,
            leader: None,
            short_handed: None,
            led: false,
            campaign: None,
            split_votes: BTreeSet::new(),
            members: BTreeMap::new(),
            configurations: Configurations::new(Configuration::bootstrap(voters)),
            outages: Default::default(),
            next_check_nanos: u64::MAX,
        }
    }

    /// Records that a member appended a configuration entry to its log.
    pub fn configured(&mut self, index: Index, term: Term, configuration: Configuration) {
        self.configurations.appended(index, term, configuration);
    }

    /// Records that the member returns with a new identity. `gone` stands for the old identity.
    pub fn replaced(&mut self, member: MemberId, gone: MemberId) {
        self.configurations.replaced(member, gone);
    }

    /// Records that a member applied an entry.
    pub fn applied(&mut self, index: Index, term: Term) {
        self.configurations.applied(index, term);
    }

    /// Records that a fault has begun.
    pub fn disturbed(&mut self) {
        self.healed_at = None;
        self.next_check_nanos = u64::MAX;
    }

    /// Records that all faults are healed.
    pub fn calm(&mut self, at: Moment) {
        self.healed_at = Some(at);
        self.short_handed = None;
        self.led = self.leader.is_some();
        self.split_votes.clear();
        self.outages = Default::default();
        self.members.values_mut().for_each(MemberStatus::reset_trials);
        self.next_check_nanos = at.nanos + self.elections();
    }

    /// Records that a member's process has started.
    pub fn booted(&mut self, at: Moment, member: MemberId) {
        if self.healed_at.is_some() && !self.enough_run() {
            self.lacks_voters(at);
        }
        let standing = self.members.entry(member).or_default();
        standing.up = true;
        standing.since_nanos = at.nanos;
        standing.reset_trials();
    }

    /// Sets by how much the member's deadline moves, and discards the attempts that have thereby come too early.
    pub(crate) fn extend(&mut self, member: MemberId, extension_nanos: u64) {
        let Some(healed_at) = self.healed_at else { return };
        let elections = self.elections();
        let settled = self.settled(healed_at);
        let Some(standing) = self.members.get_mut(&member) else { return };
        if std::mem::replace(&mut standing.extension_nanos, extension_nanos) < extension_nanos {
            let ready = standing.ready(settled, elections);
            standing.trials.iter_mut().for_each(|trial| trial.tried.retain(|attempt| ready <= attempt.nanos));
        }
    }

    /// Records that a member is shutting down. If it is the leader, it remains so until another member can take over.
    pub fn stopping(&mut self, member: MemberId) {
        self.members.entry(member).or_default().up = false;
    }

    /// Records that a member's process has ended.
    pub fn stopped(&mut self, member: MemberId) {
        self.stopping(member);
        self.stepped_down(member);
    }

    /// Records that a member requests votes.
    pub fn campaigns(&mut self, member: MemberId, term: Term) {
        let is_split = self.campaign.replace((term, member)).is_some_and(|last| last.0 == term && last.1 != member);
        if is_split && !self.led && self.split_votes.len() < SPLIT_VOTES_MAX {
            self.split_votes.insert(term);
        }
    }

    /// Records that a member won an election.
    pub fn elected(&mut self, member: MemberId) {
        self.leader = Some(member);
        self.led = true;
    }

    /// Records that a member is no longer the leader.
    pub fn stepped_down(&mut self, member: MemberId) {
        if self.leader == Some(member) {
            self.leader = None;
        }
    }

    /// Records a client request.
    pub fn call(&mut self, at: Moment, member: MemberId, asked: Option<QuorumRequest>) {
        let (Some(healed_at), Some(asked)) = (self.healed_at, asked) else { return };
        let elections = self.elections();
        let settled = self.settled(healed_at);
        let outage = &mut self.outages[asked as usize];
        let unserved = *outage.unserved.get_or_insert(at);
        let standing = self.members.entry(member).or_default();
        if !standing.up {
            return;
        }
        let ready = standing.ready(settled, elections);
        let Trial { tried, attempted, .. } = &mut standing.trials[asked as usize];
        *attempted = true;
        if ready <= at.nanos && tried.len() < TRIES {
            tried.push(at);
        }
        if settled.max(unserved.nanos + elections) <= at.nanos && outage.retried.len() < TRIES {
            outage.retried.push(at);
        }
    }

    /// Records the outcome of a request that was sent at `called`.
    pub fn returned(&mut self, called: Moment, member: MemberId, asked: Option<QuorumRequest>, outcome: &Outcome) {
        // These rejections also prove availability. A put fails with "lease not found" only after it was ordered behind
        // the revocation, and a member rejects a user only after it has heard from a quorum.
        let got_through = matches!(
            outcome,
            Outcome::Ok(..)
                | Outcome::DefinitelyNot(Rejection::LeaseNotFound | Rejection::Denied | Rejection::NotLoggedIn)
        );
        if let Some(asked) = asked
            && got_through
        {
            self.served(called, member, asked);
        }
    }

    /// Records that the member served a request that was sent at `called`.
    pub(crate) fn served(&mut self, called: Moment, member: MemberId, asked: QuorumRequest) {
        self.outages[asked as usize] = Outage::default();
        if self.healed_at.is_some_and(|healed_at| healed_at < called) {
            self.members.entry(member).or_default().trials[asked as usize].served = true;
        }
    }

    /// Returns the time since which no fault has been active and no member has started. Returns `None` if the checker is
    /// still waiting for a voter that was called, or for the end of an outage, so that it might yet report a violation.
    pub fn recovered_since(&self, now_nanos: u64) -> Option<u64> {
        let running = || self.members.iter().filter(|(_, standing)| standing.up);
        let is_unproven = |(member, standing): (&MemberId, &MemberStatus)| {
            self.votes(*member) && standing.trials.iter().any(|trial| trial.attempted && !trial.served)
        };
        let is_long = |since: Moment| since.nanos + self.config.election_timeout_nanos < now_nanos;
        let waits =
            running().any(is_unproven) || self.outages.iter().any(|outage| outage.unserved.is_some_and(is_long));
        let healed_at = self.healed_at.filter(|_| !waits)?;
        Some(running().map(|(_, standing)| standing.since_nanos).fold(healed_at.nanos, u64::max))
    }

    fn votes(&self, member: MemberId) -> bool {
        self.configurations.all().all(|configuration| configuration.voters.contains(&member))
    }

    /// Records that no quorum is running, and discards the attempts made so far.
    fn lacks_voters(&mut self, at: Moment) {
        self.short_handed = Some(at);
        self.outages.iter_mut().for_each(|outage| outage.retried.clear());
        let trials = self.members.values_mut().flat_map(|standing| &mut standing.trials);
        trials.for_each(|trial| trial.tried.clear());
    }

    fn enough_run(&self) -> bool {
        let runs = |member: MemberId| self.members.get(&member).is_some_and(|standing| standing.up);
        self.configurations.all().all(|configuration| configuration.is_quorum(runs))
    }

    fn elections(&self) -> u64 {
        (ELECTIONS_MAX + self.split_votes.len() as u64) * self.config.election_timeout_nanos
    }

    /// When a quorum has had time to elect a leader. A request that is sent earlier does not count if it fails.
    fn settled(&self, healed_at: Moment) -> u64 {
        self.short_handed.unwrap_or(healed_at).nanos + self.elections()
    }

    /// Checks the deadlines at time `at`. This is cheap unless a deadline may have passed.
    pub fn advance(&mut self, at: Moment) -> Verdict {
        if at.nanos < self.next_check_nanos {
            return Ok(());
        }
        let Some(healed_at) = self.healed_at else { return Ok(()) };
        if !self.enough_run() {
            self.lacks_voters(at);
        }
        let settled = self.settled(healed_at);
        self.next_check_nanos = at.nanos + SERVE_GRACE_NANOS / 8;
        if self.config.white_box && !self.led && settled <= at.nanos {
            let seconds = seconds_since(healed_at, at);
            return Err(Violation::new(NAME, at, format!("no leader {seconds:.1} s after all faults were healed"))
                .with([Related::Moment(healed_at)]));
        }
        for asked in QuorumRequest::ALL {
            self.members_serve(at, settled, asked, healed_at)?;
            self.somebody_serves(at, settled, asked, healed_at)?;
        }
        Ok(())
    }

    fn members_serve(&self, at: Moment, settled: u64, asked: QuorumRequest, healed_at: Moment) -> Verdict {
        for (member, standing) in &self.members {
            let trial = &standing.trials[asked as usize];
            let [first, .., last] = trial.tried[..] else { continue };
            let tried_enough = trial.tried.len() == TRIES;
            let ready = standing.ready(settled, self.elections());
            let overdue = ready.max(last.nanos) + SERVE_GRACE_NANOS < at.nanos;
            if self.votes(*member) && standing.up && !trial.served && tried_enough && overdue {
                let seconds = seconds_since(healed_at, at);
                let what = asked.word();
                let message =
                    format!("{member} has served no {what} in the {seconds:.1} s since all faults were healed");
                let related = [Related::Member(*member), Related::Moment(healed_at), Related::Moment(first)];
                return Err(Violation::new(NAME, at, message).with(related));
            }
        }
        Ok(())
    }

    fn somebody_serves(&self, at: Moment, settled: u64, asked: QuorumRequest, healed_at: Moment) -> Verdict {
        let outage = &self.outages[asked as usize];
        if let (Some(unserved), [.., last]) = (outage.unserved, &outage.retried[..])
            && outage.retried.len() == TRIES
            && settled.max(last.nanos) + SERVE_GRACE_NANOS < at.nanos
        {
            let message = format!("no {} has succeeded since {unserved}, but no fault is active", asked.word());
            return Err(Violation::new(NAME, at, message).with([Related::Moment(unserved), Related::Moment(healed_at)]));
        }
        Ok(())
    }
}

fn seconds_since(healed_at: Moment, at: Moment) -> f64 {
    (at.nanos - healed_at.nanos) as f64 / NANOS_PER_SECOND as f64
}
