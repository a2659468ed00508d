//! Checks that leases expire neither early nor late, and that their keys are deleted with them.
//!
//! The following are violations. *Drift* is the allowed clock rate error.
//!
//! - L1 (safety): A lease that no client revoked is seen gone before its last confirmed renewal plus TTL × (1 − drift).
//! - L2 (liveness): A lease is seen alive after its deadline or, in white-box mode, has not been revoked by then. The
//!   deadline is the last possible renewal, leader change or fault, plus TTL / (1 − drift), one election and some
//!   slack.
//! - L3: A keep-alive, or a put with a lease, succeeds although the lease was gone before the call or was never
//!   granted.
//! - L4: A read returns a key attached to a lease that was gone before the call. ([`crate::linearizable`] checks that
//!   the keys are deleted in the same revision in which the lease is revoked.)
//! - L5: `LeaseTimeToLive` lists a set of keys that the lease did not have at any revision between call and response.
//! - L6: An ID is granted while its lease is certainly alive, or rejected as existing while it cannot be. Or a grant
//!   returns less than the requested TTL, or a keep-alive or `LeaseTimeToLive` reports a TTL that was not granted.
//! - L7: `LeaseLeases` lists a lease that was never requested or was revoked before the response's revision. Or it
//!   omits a lease that had keys at that revision, or one that was granted earlier and is certainly alive.
//! - L8 (white-box): A leader expires a lease while a keep-alive that it received in time is still pending.
//!
//! A successful keep-alive (a *renewal*) takes effect between its call and its response. The checker uses the call for
//! the earliest allowed expiry and the response for the latest. `LeaseTimeToLive` may be served by a deposed leader, so
//! its result may be out of date by [`LeaseConfig::stale_leader_nanos`].
//!
//! A client-chosen ID can be granted more than once. The checker tracks the grant that completed last. While the
//! outcome of another grant of the same ID is unknown, which may be forever, it skips the checks that depend on that
//! outcome.

mod call;
mod lists;
mod renewals;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::excuses::{Cause, Excuses};
use crate::history::*;
use crate::ids::*;
use crate::linearizable::Linearizable;
use crate::suite::slowest;
use crate::violation::{Related, Verdict, Violation};

pub use call::LeaseCall;
use lists::Lists;
use renewals::Renewals;

/// The checker's name.
pub const NAME: &str = "lease";

/// The rule that some client has requested every lease.
const REQUESTED: &str = "lease: requested";

/// The timing tolerances of the lease checker.
#[derive(Clone, Copy, Debug)]
pub struct LeaseConfig {
    /// How much too fast a clock may run, in parts per million. A lease may expire early by this much.
    pub fast_ppm: u64,
    /// How much too slow a clock may run, in parts per million. A lease may expire late by this much.
    pub slow_ppm: u64,
    /// The worst-case duration of an election.
    pub election_nanos: u64,
    /// The allowance for expiry scans, replication of the revocation, and retries.
    pub slack_nanos: u64,
    /// How long a deposed leader may continue to serve `LeaseTimeToLive`.
    pub stale_leader_nanos: u64,
    /// Whether members report elections and revocations. If not, one more TTL is allowed for unseen leader changes.
    pub white_box: bool,
}

#[derive(Clone, Debug, Default)]
struct Lease {
    /// The shortest and the longest TTL of any grant of this ID, in seconds.
    shortest: i64,
    longest: i64,
    /// The number of grant requests for this ID.
    grants: u32,
    /// The number of those requests whose outcome is not known.
    grants_open: u32,
    /// When the successful grant returned.
    granted: Option<Moment>,
    /// The revision in that grant's response.
    granted_at: Revision,
    /// The lease is certainly alive for one TTL from this moment.
    confirmed: Moment,
    /// The latest moment at which the lease may have been renewed.
    renewed: Moment,
    renewals_open: u32,
    revokes_open: u32,
    /// When the last revoke request ended that may have taken effect.
    revoked: Moment,
    /// The revision at which a client revoked the lease, unless a grant has been requested since.
    revoked_at: Option<Revision>,
    /// Whether such a request concerns this grant.
    was_revoked: bool,
    gone: Option<Moment>,
    /// When a member last reported that it applied the lease's revocation (white-box).
    ended: Option<Moment>,
    /// A lease with this ID ended while the grant was in flight. It may have been the newly granted one.
    unsure: bool,
}

impl Lease {
    /// Whether a client may have revoked the lease. A request that was rejected does not count.
    fn may_be_revoked(&self) -> bool {
        self.was_revoked || 0 < self.revokes_open
    }
}

/// The lease checker.
#[derive(Clone, Debug)]
pub struct Leases {
    config: LeaseConfig,
    leases: BTreeMap<LeaseId, Lease>,
    /// Grants with a server-chosen ID whose outcome is not known. Each may have created a lease unknown to the checker.
    anonymous: u32,
    /// The leases that have been attributed to those grants.
    unrequested: BTreeSet<LeaseId>,
    pub(crate) excuses: Excuses,
    /// See [`Checkers::track_revocations`](crate::Checkers::track_revocations).
    pub(crate) tracks_revocations: bool,
    /// When the leader last changed or the last fault ended. `None` while a fault is active.
    quiet: Option<Moment>,
    /// The newest entry that revoked a lease. Other members apply it later, when the ID may have been granted again.
    ended: Index,
    lists: Lists,
    renewals: Renewals,
}

fn fail(at: Moment, lease: LeaseId, message: String) -> Box<Violation> {
    Violation::new(NAME, at, format!("{lease} {message}")).with([Related::Lease(lease)])
}

impl Leases {
    /// Creates the checker, with no leases and no active fault.
    pub fn new(config: LeaseConfig) -> Self {
        let quiet = Some(Moment::default());
        let (leases, unrequested, excuses, lists, renewals) = Default::default();
        Leases {
            config,
            leases,
            anonymous: 0,
            unrequested,
            excuses,
            tracks_revocations: false,
            quiet,
            ended: Index(0),
            lists,
            renewals,
        }
    }

    /// Records that a fault has begun.
    pub fn disturbed(&mut self) {
        self.quiet = None;
    }

    /// Records that all faults are healed.
    pub fn calm(&mut self, at: Moment) {
        self.quiet = Some(at);
    }

    /// Records the election of a new leader, which resets every lease to its full TTL.
    pub fn elected(&mut self, at: Moment) {
        if let Some(quiet) = &mut self.quiet {
            *quiet = at;
        }
    }

    /// Records a client request.
    pub fn call(&mut self, call: &LeaseCall) {
        match call {
            LeaseCall::Grant(LeaseId::NONE, _) => self.anonymous += 1,
            LeaseCall::Grant(lease, ttl) => {
                let lease = self.leases.entry(*lease).or_default();
                lease.shortest = if lease.grants == 0 { *ttl } else { lease.shortest.min(*ttl) };
                lease.longest = lease.longest.max(*ttl);
                lease.grants += 1;
                lease.grants_open += 1;
                lease.revoked_at = None;
            }
            LeaseCall::Revoke(lease) => self.leases.entry(*lease).or_default().revokes_open += 1,
            LeaseCall::KeepAlive(lease) => self.with(*lease, |lease| lease.renewals_open += 1),
            LeaseCall::TimeToLive(..)
            | LeaseCall::Leases
            | LeaseCall::Attach(_)
            | LeaseCall::Txn(_)
            | LeaseCall::Read
            | LeaseCall::Other => {}
        }
    }

    /// Checks the outcome of a request that was sent at `called`.
    pub fn returned(
        &mut self,
        at: Moment,
        called: Moment,
        call: &LeaseCall,
        outcome: &Outcome,
        truth: &Linearizable,
    ) -> Verdict {
        self.closed(at, call, outcome);
        if let LeaseCall::Txn(txn) = call {
            return self.transacted(at, called, txn, outcome);
        }
        let lease = match call {
            LeaseCall::Grant(lease, _)
            | LeaseCall::Revoke(lease)
            | LeaseCall::KeepAlive(lease)
            | LeaseCall::TimeToLive(lease, _)
            | LeaseCall::Attach(lease) => *lease,
            _ => LeaseId::NONE,
        };
        match (call, outcome) {
            (LeaseCall::Grant(_, wanted), Outcome::Ok(header, Body::LeaseGrant { lease: id, ttl })) => {
                if (lease != LeaseId::NONE && *id != lease) || ttl < wanted || *id == LeaseId::NONE {
                    return Err(fail(
                        at,
                        *id,
                        format!("was granted for {ttl} s, but the request was for {lease} and {wanted} s"),
                    ));
                }
                self.granted(at, called, *id, *ttl, header.revision)
            }
            (LeaseCall::Grant(..), Outcome::DefinitelyNot(Rejection::LeaseExists)) => {
                self.alive(at, called, lease, "was reported as already existing")
            }
            (LeaseCall::KeepAlive(_), Outcome::Ok(_, Body::LeaseKeepAlive { ttl })) if *ttl <= 0 => {
                self.gone(at, called, lease, "was reported as gone by a keep-alive")
            }
            (LeaseCall::KeepAlive(_), Outcome::Ok(_, Body::LeaseKeepAlive { ttl })) => {
                self.alive(at, called, lease, "was renewed")?;
                self.kept_alive(at, called, lease, *ttl)
            }
            (LeaseCall::KeepAlive(_), Outcome::DefinitelyNot(Rejection::Denied)) => Ok(()),
            (LeaseCall::KeepAlive(_), _) => {
                self.with(lease, |lease| lease.renewed = at);
                Ok(())
            }
            (LeaseCall::Attach(_), Outcome::Ok(..)) => self.alive(at, called, lease, "had a key attached"),
            (LeaseCall::Attach(_) | LeaseCall::Revoke(_), Outcome::DefinitelyNot(Rejection::LeaseNotFound)) => {
                self.gone(at, called, lease, "was reported as not found")
            }
            (LeaseCall::Revoke(_), Outcome::Ok(header, _)) => {
                self.alive(at, called, lease, "was revoked")?;
                self.gone(at, called, lease, "was revoked")?;
                self.with(lease, |lease| {
                    let only = lease.gone == Some(at) && lease.grants_open == 0;
                    lease.revoked_at = only.then_some(header.revision);
                });
                Ok(())
            }
            (LeaseCall::TimeToLive(_, asked), Outcome::Ok(header, Body::LeaseTimeToLive { ttl, granted, keys })) => {
                if *granted == 0 {
                    let message =
                        "was reported with a granted TTL of 0, but the response has keys or a TTL other than -1";
                    let nothing = *ttl == -1 && keys.is_empty();
                    let earlier = self.earlier(called);
                    let gone = self.gone(at, earlier, lease, "was reported as gone by LeaseTimeToLive");
                    return if nothing { gone } else { Err(fail(at, lease, message.to_owned())) };
                }
                self.time_to_live(at, called, lease, (*ttl, *granted))?;
                if *asked {
                    self.list(called, lease, keys, header, truth);
                }
                Ok(())
            }
            (LeaseCall::Leases, Outcome::Ok(header, Body::LeaseLeases { leases })) => {
                self.all(at, called, header.revision, leases)
            }
            (LeaseCall::Read, Outcome::Ok(_, Body::Range(reply))) => {
                let attached = reply.kvs.iter().filter(|kv| kv.lease != LeaseId::NONE);
                attached
                    .map(|kv| kv.lease)
                    .try_for_each(|lease| self.alive(at, called, lease, "was seen attached to a key"))
            }
            _ => Ok(()),
        }
    }

    /// Records that a request is no longer in flight.
    fn closed(&mut self, at: Moment, call: &LeaseCall, outcome: &Outcome) {
        let known = !matches!(outcome, Outcome::Unknown(_));
        match call {
            LeaseCall::Grant(LeaseId::NONE, _) => self.anonymous -= u32::from(known),
            LeaseCall::Grant(lease, _) => self.with(*lease, |lease| lease.grants_open -= u32::from(known)),
            LeaseCall::Revoke(lease) => self.with(*lease, |lease| {
                lease.revokes_open -= u32::from(known);
                if !matches!(outcome, Outcome::DefinitelyNot(_)) {
                    (lease.revoked, lease.was_revoked) = (at, true);
                }
            }),
            LeaseCall::KeepAlive(lease) => {
                self.with(*lease, |lease| lease.renewals_open = lease.renewals_open.saturating_sub(1));
            }
            _ => {}
        }
    }

    fn granted(&mut self, at: Moment, called: Moment, id: LeaseId, ttl: i64, revision: Revision) -> Verdict {
        // If a later request saw the lease alive, it may have seen the lease that this grant created.
        if self.leases.get(&id).is_none_or(|lease| lease.confirmed < called) {
            self.gone(at, called, id, "was granted again")?;
        }
        self.unrequested.remove(&id);
        let known = self.leases.remove(&id).unwrap_or_default();
        let grants = known.grants.max(1);
        let since = |moment: Option<Moment>| moment.is_some_and(|moment| called <= moment);
        let lease = Lease {
            shortest: if grants == 1 { ttl } else { known.shortest.min(ttl) },
            longest: if grants == 1 { ttl } else { known.longest.max(ttl) },
            grants,
            granted: Some(at),
            granted_at: revision,
            confirmed: called,
            renewed: at,
            was_revoked: called <= known.revoked,
            unsure: since(known.ended) || (1 < grants && since(known.gone)),
            gone: None,
            ..known
        };
        self.leases.insert(id, lease);
        Ok(())
    }

    fn transacted(&mut self, at: Moment, called: Moment, txn: &Txn, outcome: &Outcome) -> Verdict {
        match outcome {
            Outcome::Ok(_, Body::Txn(reply)) => {
                let mut attached = call::attached(txn, reply).into_iter();
                attached.try_for_each(|lease| self.alive(at, called, lease, "had a key attached"))
            }
            // If the transaction names several leases, the error does not say which one is missing.
            Outcome::DefinitelyNot(Rejection::LeaseNotFound) => match call::named(txn)[..] {
                [lease] => self.gone(at, called, lease, "was reported as not found"),
                ref several => {
                    let is_alive = |id: &LeaseId| self.leases.get(id).is_some_and(|it| self.is_alive(it, at, called));
                    match several.iter().all(is_alive) {
                        true => Err(fail(
                            at,
                            several[0],
                            "or another lease of a transaction was reported as not found, but all are alive".into(),
                        )),
                        false => Ok(()),
                    }
                }
            },
            _ => Ok(()),
        }
    }

    /// Returns whether the lease certainly existed from `called` until `at`.
    fn is_alive(&self, lease: &Lease, at: Moment, called: Moment) -> bool {
        let is_granted = lease.grants == 1 && lease.granted.is_some_and(|granted| granted < called);
        is_granted && !lease.may_be_revoked() && at.nanos < self.shortest(lease, lease.confirmed)
    }

    /// Checks a revocation that a member applied at log index `index` (white-box).
    pub fn ended(&mut self, at: Moment, index: Index, lease: LeaseId) -> Verdict {
        if index <= self.ended {
            return Ok(());
        }
        self.ended = index;
        self.renewals_void(lease);
        self.leases.entry(lease).or_default().ended = Some(at);
        self.gone(at, at, lease, "was revoked by the server")
    }

    /// Checks the pending lists of keys and leases whose revisions the reference model has reached.
    pub fn settle(&mut self, at: Moment, truth: &Linearizable) -> Verdict {
        self.lists.settle(truth.model(), false).map_or(Ok(()), |(lease, message)| Err(fail(at, lease, message)))
    }

    /// Returns the expiry deadline of each live lease (white-box only).
    fn deadlines(&self) -> impl Iterator<Item = (LeaseId, u64)> {
        let is_known = move |lease: &Lease| !lease.unsure && (self.tracks_revocations || !lease.may_be_revoked());
        let lives = move |lease: &Lease| lease.gone.is_none() && is_known(lease);
        let left = self.leases.iter().filter(move |(_, lease)| self.config.white_box && lives(lease));
        left.filter_map(|(id, lease)| Some((*id, self.deadline(lease)?)))
    }

    /// Returns the time from which [`Leases::finish`] can check the expiry of every lease that is due by `latest`,
    /// assuming that no fault occurs. Returns `None` if no lease is due by then.
    pub fn decidable_from(&self, latest: u64) -> Option<u64> {
        self.deadlines().map(|(_, deadline)| deadline + 1).filter(|deadline| *deadline <= latest).max()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decidable_from`")]
    pub fn judged_from(&self, latest: u64) -> Option<u64> {
        self.decidable_from(latest)
    }

    /// Runs the final checks at the end of the run.
    pub fn finish(&mut self, at: Moment, truth: &Linearizable) -> Verdict {
        if let Some((lease, message)) = self.lists.settle(truth.model(), true) {
            return Err(fail(at, lease, message));
        }
        for (id, deadline) in self.deadlines() {
            if deadline < at.nanos {
                let seconds = deadline / NANOS_PER_SECOND;
                return Err(fail(at, id, format!("still exists, but it should have expired by {seconds} s")));
            }
        }
        Ok(())
    }

    fn with(&mut self, lease: LeaseId, change: impl FnOnce(&mut Lease)) {
        if let Some(lease) = self.leases.get_mut(&lease) {
            change(lease);
        }
    }

    /// Returns the earliest time at which the lease may expire if it was renewed at `since`.
    fn shortest(&self, lease: &Lease, since: Moment) -> u64 {
        let ttl = lease.shortest.max(0) as u64 * NANOS_PER_SECOND;
        since.nanos.saturating_add(ttl.saturating_sub(share(ttl, self.config.fast_ppm)))
    }

    /// Moves a call back in time, to allow for a stale response from a deposed leader.
    fn earlier(&self, called: Moment) -> Moment {
        let earlier = called.nanos.saturating_sub(self.config.stale_leader_nanos);
        Moment::new(earlier, if earlier == called.nanos { called.seq } else { 0 })
    }

    /// Returns the time by which the lease must be gone, if that is known yet.
    fn deadline(&self, lease: &Lease) -> Option<u64> {
        if lease.granted.is_none() || lease.renewals_open > 0 || lease.grants_open > 0 {
            return None;
        }
        let ttl = lease.longest.max(0) as u64 * NANOS_PER_SECOND;
        let ttl = slowest(ttl, self.config.slow_ppm);
        let unseen_leader_change = if self.config.white_box { 0 } else { ttl };
        let allowance = self.config.election_nanos + self.config.slack_nanos;
        let base = lease.renewed.max(self.quiet?).nanos;
        Some(base.saturating_add(ttl).saturating_add(unseen_leader_change).saturating_add(allowance))
    }

    fn kept_alive(&mut self, at: Moment, called: Moment, id: LeaseId, ttl: i64) -> Verdict {
        let Some(lease) = self.leases.get(&id) else { return Ok(()) };
        self.granted_so(at, called, id, ttl, "was renewed")?;
        let early = |gone: Moment| gone.nanos < self.shortest(lease, called);
        if let Some(gone) = lease.gone.filter(|gone| early(*gone))
            && !lease.may_be_revoked()
            && lease.grants_open == 0
        {
            // The renewal happened during the call, so it preceded the moment at which the lease was seen gone.
            let message =
                format!("was seen gone at {gone}, but a keep-alive sent at {called} renewed it beyond that time");
            return Err(fail(at, id, message));
        }
        self.with(id, |lease| {
            lease.confirmed = lease.confirmed.max(called);
            lease.renewed = lease.renewed.max(at);
        });
        Ok(())
    }

    /// Checks the granted TTL that a response reports, for a request sent at `called`.
    fn granted_so(&self, at: Moment, called: Moment, id: LeaseId, ttl: i64, how: &str) -> Verdict {
        let Some(lease) = self.leases.get(&id) else { return Ok(()) };
        let known = lease.grants_open == 0 && lease.granted.is_some_and(|granted| granted < called);
        if !known || (lease.shortest..=lease.longest).contains(&ttl) {
            return Ok(());
        }
        Err(fail(at, id, format!("{how} with a TTL of {ttl} s, but it was granted for {} s", lease.longest)))
    }

    fn gone(&mut self, at: Moment, called: Moment, id: LeaseId, how: &str) -> Verdict {
        let Some(lease) = self.leases.get(&id) else { return Ok(()) };
        // A request that was sent before the grant returned says nothing about this lease.
        if lease.gone.is_some() || lease.granted.is_none_or(|granted| called < granted) {
            return Ok(());
        }
        // While another grant is in flight, a later request may have seen a new lease with the same ID alive.
        let is_same = lease.grants_open == 0 || lease.confirmed < called;
        let excuse = (!is_same || 0 < lease.revokes_open).then_some(Cause::UnknownOutcome);
        let is_judged = !lease.was_revoked && self.excuses.judges("lease: early expiry", excuse);
        if is_judged && at.nanos < self.shortest(lease, lease.confirmed) {
            let ttl = lease.shortest;
            let confirmed = lease.confirmed;
            let message = format!(
                "{how}, but its TTL of {ttl} s, counted from {confirmed}, had not elapsed and no client revoked it"
            );
            return Err(fail(at, id, message).with([Related::Moment(confirmed)]));
        }
        self.with(id, |lease| lease.gone = Some(at));
        Ok(())
    }

    /// Attributes a lease that no client has named to a grant whose outcome is unknown. Returns false if none is left.
    fn attribute(&mut self, id: LeaseId) -> bool {
        self.unrequested.insert(id);
        let excuse = (self.unrequested.len() <= self.anonymous as usize).then_some(Cause::UnknownOutcome);
        !self.excuses.judges(REQUESTED, excuse)
    }

    fn alive(&mut self, at: Moment, called: Moment, id: LeaseId, how: &str) -> Verdict {
        let Some(lease) = self.leases.get(&id).filter(|lease| 0 < lease.grants) else {
            if self.attribute(id) {
                return Ok(());
            }
            return Err(fail(at, id, format!("{how}, but no client requested this lease")));
        };
        let unknown = (0 < lease.grants_open + lease.renewals_open).then_some(Cause::UnknownOutcome);
        self.excuses.judges(REQUESTED, None);
        self.excuses.judges("lease: late expiry", self.quiet.map_or(Some(Cause::Fault), |_| unknown));
        if let Some(gone) = lease.gone
            && lease.grants_open == 0
            && gone < called
        {
            let message = format!("{how} after {called}, but it was already gone at {gone}");
            return Err(fail(at, id, message).with([Related::Moment(gone)]));
        }
        match self.deadline(lease) {
            Some(deadline) if deadline < called.nanos => {
                let message = format!("{how} after {called}, but it should have expired by then");
                Err(fail(at, id, message).with([Related::Moment(lease.renewed)]))
            }
            _ => Ok(()),
        }
    }

    /// Checks the remaining and the granted TTL, in seconds, of a `LeaseTimeToLive` response.
    fn time_to_live(&mut self, at: Moment, called: Moment, id: LeaseId, (left, granted): (i64, i64)) -> Verdict {
        let called = self.earlier(called);
        self.alive(at, called, id, "was reported as alive")?;
        self.granted_so(at, called, id, granted, "was reported as granted")?;
        let Some(lease) = self.leases.get(&id) else { return Ok(()) };
        let end = |seconds: i64| called.nanos.saturating_add(seconds.max(0) as u64 * NANOS_PER_SECOND);
        if self.deadline(lease).is_some_and(|deadline| deadline < end(left)) {
            return Err(fail(at, id, format!("was reported to have {left} s left, but it must expire sooner")));
        }
        // The remaining TTL is rounded down to whole seconds, and is measured at some moment during the call.
        let settled = !lease.may_be_revoked() && lease.granted.is_some_and(|granted| granted < called);
        let least = self.shortest(lease, lease.confirmed).saturating_sub(at.nanos) / NANOS_PER_SECOND;
        if settled && lease.grants_open == 0 && lease.renewed < called && left.saturating_add(1) < least as i64 {
            return Err(fail(
                at,
                id,
                format!("was reported to have {left} s left, but it must have at least {least} s"),
            ));
        }
        Ok(())
    }

    fn list(&mut self, called: Moment, lease: LeaseId, keys: &[Bytes], header: &Header, truth: &Linearizable) {
        let mut keys = keys.to_vec();
        keys.sort_unstable();
        let low = truth.newest_seen_at(self.earlier(called));
        // Without white-box reports, the leader may have reached a revision that the checker has not seen.
        let high = self.config.white_box.then(|| truth.newest_seen().max(header.revision));
        self.lists.keys.push_back(lists::Keys { lease, keys, low, high });
    }

    /// Checks a `LeaseLeases` response at `revision`.
    fn all(&mut self, at: Moment, called: Moment, revision: Revision, listed: &[LeaseId]) -> Verdict {
        let leases: BTreeSet<LeaseId> = listed.iter().copied().collect();
        for id in &leases {
            if self.leases.get(id).is_none_or(|lease| lease.grants == 0) && !self.attribute(*id) {
                return Err(fail(at, *id, "is listed by LeaseLeases, but no client requested this lease".to_owned()));
            }
            if let Some(revoked) =
                self.leases.get(id).and_then(|lease| lease.revoked_at).filter(|revoked| *revoked < revision)
            {
                return Err(fail(
                    at,
                    *id,
                    format!("is listed by LeaseLeases at {revision}, but it was revoked at {revoked}"),
                ));
            }
        }
        for (id, lease) in &self.leases {
            if self.is_alive(lease, at, called) && lease.granted_at < revision && !leases.contains(id) {
                return Err(fail(
                    at,
                    *id,
                    format!(
                        "was granted at {} and is still alive, but LeaseLeases omits it at {revision}",
                        lease.granted_at
                    ),
                ));
            }
        }
        if leases.len() < listed.len() || leases.contains(&LeaseId::NONE) {
            return Err(fail(
                at,
                LeaseId::NONE,
                "(an invalid ID) is listed by LeaseLeases, or another lease is listed twice".to_owned(),
            ));
        }
        self.lists.all.push_back(lists::All { leases, revision });
        Ok(())
    }
}

fn share(nanos: u64, ppm: u64) -> u64 {
    (nanos as u128 * ppm as u128 / 1_000_000) as u64
}
