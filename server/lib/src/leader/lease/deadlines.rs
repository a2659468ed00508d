//! Lease deadlines on the leader's clock. They are kept in an ordered index, so there is no scan while no lease has
//! expired.
//!
//! This is pure logic: the caller supplies the time. The table is empty unless this member is the leader.
//!
//! If a lease's remaining TTL has been checkpointed, or a checkpoint of it is in flight, the lease cannot be renewed
//! until the checkpoint is cleared. Otherwise the next leader would expire it by the old remaining TTL, although its
//! client was told that it has the full TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_mvcc::{Command, Lease, LeaseCheckpoint, LeaseId, Store};
use evenkeel_raft::{Mutants, mutant};

use crate::member::resources::Usage;
use crate::state::imported::GRANTED_BY_ETCD;

#[cfg(feature = "mutants")]
mod mutants;

/// The deadline of each lease. Empty unless this member is the leader.
#[derive(Default)]
pub struct Deadlines {
    leader_term: Mutex<Option<Timetable>>,
}

/// The lease timing parameters for one leader term.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTiming {
    /// Extra time that makes up for the period without a leader.
    pub grace: Duration,
    /// The maximum number of leases that expire per second after a leader change.
    pub ending_per_second: usize,
    /// The interval between checkpoints of a lease that is not renewed, or `None` if lease checkpoints are disabled.
    pub checkpoint_interval: Option<Duration>,
    /// The maximum time for which a pending on-time renewal delays a lease's expiry.
    pub hold: Duration,
    /// The enabled mutants (test builds only).
    pub mutants: Mutants,
}

struct Timetable {
    term: u64,
    terms: LeaseTiming,
    /// Whether an entry of this term has been applied. Until then, the state may lack entries of earlier leaders.
    caught_up: bool,
    use_remaining: bool,
    leases: BTreeMap<LeaseId, Timed>,
    /// Renewals that arrived before the leader had caught up or applied the grant. They count as on time, because the
    /// deadline starts only then.
    early: BTreeMap<LeaseId, u32>,
    /// The leases, ordered by deadline.
    due: BTreeSet<(Duration, LeaseId)>,
    /// The leases whose TTL exceeds the checkpoint interval, ordered by when to consider checkpointing them.
    unchecked: BTreeSet<(Duration, LeaseId)>,
}

struct Timed {
    /// Identifies the grant, because lease IDs can be reused.
    granted_at: u64,
    ttl: Duration,
    deadline: Duration,
    renewed: Duration,
    /// The lease's key in `unchecked`.
    check_at: Option<Duration>,
    checkpoint: Checkpoint,
    /// The number of pending renewals that arrived on time.
    renewing: u32,
}

impl Timed {
    /// Whether a pending renewal delays the expiry. The delay is bounded, because a client may never collect its
    /// response.
    fn is_held(&self, terms: &LeaseTiming, now: Duration) -> bool {
        0 < self.renewing && now < self.deadline + terms.hold
    }
}

/// A renewal that has reached the leader and is not complete yet. If it arrived on time, it delays the lease's expiry
/// for up to one request timeout.
pub struct Renewing<'a> {
    leases: &'a Deadlines,
    term: u64,
    id: LeaseId,
    came: Arrival,
}

/// When a renewal arrived, relative to the lease's deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    /// Before the leader had loaded the leases.
    Early,
    /// Before the deadline of the lease that was granted at this log index.
    InTime(u64),
    /// For a lease that the leader does not have. It may be about to apply the grant, which a follower already has.
    BeforeGrant,
    /// After the deadline.
    Late,
}

impl Renewing<'_> {
    fn is_for(&self, timed: &Timed) -> bool {
        matches!(self.came, Arrival::Early | Arrival::BeforeGrant) || self.came == Arrival::InTime(timed.granted_at)
    }
}

impl Drop for Renewing<'_> {
    fn drop(&mut self) {
        let mut leader_term = self.leases.lock();
        let Some(leader_term) = leader_term.as_mut().filter(|leader_term| leader_term.term == self.term) else {
            return;
        };
        if !leader_term.caught_up || self.came == Arrival::BeforeGrant && leader_term.early.contains_key(&self.id) {
            if let Some(early) = leader_term.early.get_mut(&self.id) {
                *early = early.saturating_sub(1);
                if *early == 0 {
                    leader_term.early.remove(&self.id);
                }
            }
        } else if let Some(timed) = leader_term.leases.get_mut(&self.id).filter(|timed| self.is_for(timed)) {
            timed.renewing = timed.renewing.saturating_sub(1);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Checkpoint {
    /// The lease has not been checkpointed in this term, or its checkpoint was cleared.
    None,
    /// A checkpoint has been proposed, and the proposal is still pending.
    Proposed,
    /// A checkpoint may be in the Raft log.
    Made,
}

/// The outcome of a renewal on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its full TTL again.
    Renewed,
    /// The lease is past its deadline and is waiting to be revoked.
    Expired,
    /// A checkpoint of the lease is in flight. Retry shortly.
    BeingCheckpointed,
    /// The lease's remaining TTL is checkpointed, and the checkpoint must be cleared first.
    Checkpointed,
    /// The ID now refers to another lease or to none, or an on-time renewal is still pending. Check again.
    Changed,
    /// This member is not the leader in that term.
    NotLeader,
}

/// A lease past its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The lease ID.
    pub id: LeaseId,
    /// Identifies the grant, because lease IDs can be reused.
    pub granted_at: u64,
}

impl Deadlines {
    fn lock(&self) -> MutexGuard<'_, Option<Timetable>> {
        self.leader_term.lock().expect("not poisoned")
    }

    pub(crate) fn usage(&self) -> [Usage; 4] {
        let table = self.lock();
        let count = |count: fn(&Timetable) -> usize| table.as_ref().map_or(0, count);
        let renewals = |table: &Timetable| {
            table.leases.values().map(|timed| timed.renewing as usize).sum::<usize>() + table.early.len()
        };
        let leases = count(|table| table.leases.len());
        [
            Usage::of("lease_deadlines", leases),
            Usage::of("lease_expiry_queue", count(|table| table.due.len())).at_most(leases),
            Usage::of("lease_checkpoint_queue", count(|table| table.unchecked.len())).at_most(leases),
            Usage::of("lease_renewals", count(renewals)),
        ]
    }

    /// Starts a leader term. The table has no leases until [`Deadlines::caught_up`] is called.
    pub fn leader_term_began(&self, term: u64, terms: LeaseTiming) {
        *self.lock() = Some(Timetable::new(term, terms));
    }

    /// Called after an entry of `term` is applied, which means that the state includes all entries of earlier leaders.
    ///
    /// The first call in a leader term gives each lease its checkpointed remaining TTL, or else its full TTL, plus the
    /// grace period. If too many leases would then expire at once, some deadlines are extended. Checkpointed TTLs are
    /// ignored unless `use_remaining` is set.
    pub fn caught_up(&self, term: u64, store: &Store, use_remaining: bool, now: Duration) {
        let mut leader_term = self.lock();
        if let Some(leader_term) =
            leader_term.as_mut().filter(|leader_term| leader_term.term == term && !leader_term.caught_up)
        {
            leader_term.use_remaining = use_remaining;
            leader_term.begin(store, now);
        }
    }

    /// Clears the table when this member loses leadership.
    pub fn deposed(&self) {
        *self.lock() = None;
    }

    /// Rebuilds the table after a Raft snapshot has replaced the state.
    pub fn replaced(&self, store: &Store, now: Duration) {
        let mut leader_term = self.lock();
        if let Some(leader_term) = leader_term.as_mut().filter(|leader_term| leader_term.caught_up) {
            *leader_term = Timetable {
                use_remaining: leader_term.use_remaining,
                ..Timetable::new(leader_term.term, leader_term.terms)
            };
            leader_term.begin(store, now);
        }
    }

    /// Updates the table after `command` was applied. `store` is the resulting state.
    pub fn applied(&self, command: &Command, store: &Store, now: Duration) {
        let mut leader_term = self.lock();
        let Some(leader_term) = leader_term.as_mut().filter(|leader_term| leader_term.caught_up) else { return };
        if let Command::LeaseGrant { id, .. } | Command::LeaseRevoke { id, .. } = command {
            leader_term.follow(*id, store, now);
        }
    }

    /// Registers the arrival of a renewal.
    pub fn asked(&self, id: LeaseId, term: u64, now: Duration) -> Renewing<'_> {
        let mut came = Arrival::Late;
        if let Some(leader_term) = self.lock().as_mut().filter(|leader_term| leader_term.term == term) {
            if !leader_term.caught_up {
                *leader_term.early.entry(id).or_default() += 1;
                came = Arrival::Early;
            } else if let Some(timed) = leader_term.leases.get_mut(&id).filter(|timed| now < timed.deadline) {
                timed.renewing += 1;
                came = Arrival::InTime(timed.granted_at);
            } else if !leader_term.leases.contains_key(&id) {
                mutant!(leader_term.terms.mutants, EarlyRenewalIgnored =>
                    return Renewing { leases: self, term, id, came });
                *leader_term.early.entry(id).or_default() += 1;
                came = Arrival::BeforeGrant;
            }
        }
        Renewing { leases: self, term, id, came }
    }

    /// Resets a lease to its full TTL. `lease` must have been read from the state after leadership was confirmed for
    /// this renewal.
    pub fn renew(&self, renewing: &Renewing<'_>, lease: &Lease, now: Duration) -> Renewal {
        let id = renewing.id;
        let term = renewing.term;
        let mut leader_term = self.lock();
        let Some(leader_term) = leader_term.as_mut().filter(|leader_term| leader_term.term == term) else {
            return Renewal::NotLeader;
        };
        match leader_term.leases.get_mut(&id) {
            Some(timed) if timed.granted_at == lease.granted_at => {
                let held = timed.is_held(&leader_term.terms, now);
                if timed.deadline <= now && !(held && renewing.is_for(timed)) {
                    // A pending on-time renewal may still save the lease, and then this renewal succeeds too.
                    return if held { Renewal::Changed } else { Renewal::Expired };
                }
                match timed.checkpoint {
                    Checkpoint::Proposed => return Renewal::BeingCheckpointed,
                    Checkpoint::Made => return Renewal::Checkpointed,
                    Checkpoint::None if lease.remaining_seconds != 0 => return Renewal::Checkpointed,
                    Checkpoint::None => {}
                }
                timed.renewed = now;
                let deadline = now + timed.ttl;
                leader_term.move_deadline(id, deadline);
                Renewal::Renewed
            }
            _ => Renewal::Changed,
        }
    }

    /// The remaining TTL in seconds. It is 0 for an expired lease that is not revoked yet, and `None` for an unknown
    /// one.
    pub fn remaining(&self, id: LeaseId, now: Duration) -> Option<i64> {
        Some(self.of(id)?.saturating_sub(now).as_secs() as i64)
    }

    /// The lease's deadline, if this member is the leader.
    pub fn of(&self, id: LeaseId) -> Option<Duration> {
        Some(self.lock().as_ref()?.leases.get(&id)?.deadline)
    }

    /// Returns the first `max` expired leases that no pending renewal holds, or `None` if there are none.
    pub fn due(&self, now: Duration, max: usize) -> Option<Vec<Due>> {
        let leader_term = self.lock();
        let leader_term = leader_term.as_ref()?;
        let past = leader_term.due.iter().take_while(|(deadline, _)| *deadline <= now);
        let past = past.filter(|(_, id)| !leader_term.leases[id].is_held(&leader_term.terms, now)).take(max);
        let due: Vec<Due> =
            past.map(|(_, id)| Due { id: *id, granted_at: leader_term.leases[id].granted_at }).collect();
        (!due.is_empty()).then_some(due)
    }

    /// Whether the same lease still exists and is still expired. A renewal may have arrived in the meantime.
    pub fn is_due(&self, due: Due, now: Duration) -> bool {
        let leader_term = self.lock();
        let Some(leader_term) = leader_term.as_ref() else { return false };
        let timed = leader_term.leases.get(&due.id).filter(|timed| timed.granted_at == due.granted_at);
        timed.is_some_and(|timed| timed.deadline <= now && !timed.is_held(&leader_term.terms, now))
    }

    /// Selects up to `max` leases to checkpoint: those whose TTL exceeds the checkpoint interval and that were neither
    /// renewed nor checkpointed during it. They cannot be renewed until [`Deadlines::checkpointed`] is called.
    pub fn take_checkpoints(&self, term: u64, now: Duration, max: usize) -> Option<Vec<LeaseCheckpoint>> {
        let mut leader_term = self.lock();
        let leader_term = leader_term.as_mut().filter(|leader_term| leader_term.term == term)?;
        let interval = leader_term.terms.checkpoint_interval?;
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some((at, id)) = leader_term.unchecked.first().copied()
            && at <= now
        {
            leader_term.unchecked.remove(&(at, id));
            let timed = leader_term.leases.get_mut(&id).expect("`unchecked` lists only existing leases");
            let left = timed.deadline.saturating_sub(now);
            let renewed = now < timed.renewed + interval;
            let next = if renewed { timed.renewed + interval } else { now + interval };
            let goes_on = !left.is_zero() || timed.is_held(&leader_term.terms, now);
            timed.check_at = goes_on.then_some(next);
            leader_term.unchecked.extend(timed.check_at.map(|next| (next, id)));
            if renewed || left.is_zero() {
                continue;
            }
            timed.checkpoint = Checkpoint::Proposed;
            taken.push(LeaseCheckpoint {
                id,
                remaining_seconds: left.as_nanos().div_ceil(NANOS_PER_SECOND) as i64, // Rounds up, so never 0.
                granted_at: Some(timed.granted_at),
            });
        }
        (!taken.is_empty()).then_some(taken)
    }

    /// Records that these checkpoints are in the Raft log, or that their outcome is unknown.
    pub fn checkpointed(&self, term: u64, checkpoints: &[LeaseCheckpoint]) {
        self.mark(term, checkpoints, Checkpoint::Proposed, Checkpoint::Made);
    }

    /// Records that an entry clearing this lease's checkpoint was applied.
    pub fn uncheckpointed(&self, term: u64, checkpoint: LeaseCheckpoint) {
        self.mark(term, &[checkpoint], Checkpoint::Made, Checkpoint::None);
    }

    fn mark(&self, term: u64, checkpoints: &[LeaseCheckpoint], from: Checkpoint, to: Checkpoint) {
        let mut leader_term = self.lock();
        let Some(leader_term) = leader_term.as_mut().filter(|leader_term| leader_term.term == term) else { return };
        for checkpoint in checkpoints {
            let timed = leader_term.leases.get_mut(&checkpoint.id);
            let timed =
                timed.filter(|timed| Some(timed.granted_at) == checkpoint.granted_at && timed.checkpoint == from);
            timed.into_iter().for_each(|timed| timed.checkpoint = to);
        }
    }
}

impl Timetable {
    fn new(term: u64, terms: LeaseTiming) -> Timetable {
        let (leases, early, due, unchecked) = Default::default();
        Timetable { term, terms, caught_up: false, use_remaining: true, leases, early, due, unchecked }
    }

    fn begin(&mut self, store: &Store, now: Duration) {
        assert!(self.leases.is_empty(), "the table must be empty before the leader has caught up");
        self.caught_up = true;
        for (deadline, id) in self.first_deadlines(store, now) {
            self.insert(id, store.lease(id).expect("the ID was just read from the store"), deadline, now);
        }
        self.early.clear();
    }

    fn insert(&mut self, id: LeaseId, lease: &Lease, deadline: Duration, now: Duration) {
        let renewing = self.early.remove(&id).unwrap_or(0);
        let ttl = seconds(lease.ttl_seconds);
        let interval = self.terms.checkpoint_interval.filter(|interval| *interval < ttl);
        let check_at = interval.map(|interval| now + interval);
        let checkpoint = Checkpoint::None;
        let granted_at = lease.granted_at;
        let timed = Timed { granted_at, ttl, deadline, renewed: now, check_at, checkpoint, renewing };
        self.due.insert((deadline, id));
        self.unchecked.extend(check_at.map(|at| (at, id)));
        self.leases.insert(id, timed);
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(timed) = self.leases.remove(&id) {
            self.due.remove(&(timed.deadline, id));
            timed.check_at.map(|at| self.unchecked.remove(&(at, id)));
        }
    }

    fn move_deadline(&mut self, id: LeaseId, deadline: Duration) {
        let timed = self.leases.get_mut(&id).expect("the caller checked that the lease exists");
        self.due.remove(&(timed.deadline, id));
        timed.deadline = deadline;
        self.due.insert((deadline, id));
    }

    /// Adds, replaces or removes the deadline of lease `id` to match the store.
    fn follow(&mut self, id: LeaseId, store: &Store, now: Duration) {
        let lease = store.lease(id);
        if lease.map(|lease| lease.granted_at) == self.leases.get(&id).map(|timed| timed.granted_at) {
            return;
        }
        self.remove(id);
        if let Some(lease) = lease {
            self.insert(id, lease, now + seconds(lease.ttl_seconds), now);
        }
    }

    /// Returns the deadlines with which a new leader starts, in order.
    fn first_deadlines(&self, store: &Store, now: Duration) -> Vec<(Duration, LeaseId)> {
        let mut deadlines: Vec<_> = store.leases().map(|(id, lease)| (self.first_deadline(lease, now), id)).collect();
        deadlines.sort_unstable();
        mutant!(self.terms.mutants, LeasesAllAtOnce => return deadlines);
        spread(&mut deadlines, self.terms.ending_per_second);
        deadlines
    }

    fn first_deadline(&self, lease: &Lease, now: Duration) -> Duration {
        mutant!(self.terms.mutants, LeaseNoGrace => return now);
        let whole = seconds(lease.ttl_seconds);
        let counts = self.use_remaining && lease.remaining_seconds != 0;
        let left = if counts { seconds(lease.remaining_seconds).min(whole) } else { whole };
        // A leader of etcd that has lost its quorum renews leases until it notices, for up to two election timeouts.
        let graces = if lease.granted_at == GRANTED_BY_ETCD { 2 } else { 1 };
        now + left + self.terms.grace * graces
    }
}

const NANOS_PER_SECOND: u128 = 1_000_000_000;

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.max(0) as u64)
}

/// Postpones sorted deadlines so that at most `per_second` of them fall within any second.
fn spread(deadlines: &mut [(Duration, LeaseId)], per_second: usize) {
    for place in per_second..deadlines.len() {
        let earliest = deadlines[place - per_second].0 + Duration::from_secs(1);
        deadlines[place].0 = deadlines[place].0.max(earliest);
    }
}

#[cfg(test)]
mod tests;
