//! Checks that a leader does not expire a lease while a keep-alive that arrived in time is still pending (rule L8).

use std::collections::BTreeMap;

use super::{Leases, fail};
use crate::ids::{Index, LeaseId, MemberId, Moment};
use crate::violation::{Related, Verdict};

/// How long a pending keep-alive that arrived in time must protect its lease from expiry.
const HELD_NANOS: u64 = 5_000_000_000;

/// What decides whether a keep-alive protects a lease from its leader.
#[derive(Clone, Debug, Default)]
pub struct Renewals {
    /// The pending keep-alives for each member and lease: when the first one arrived, and how many there are.
    pending: BTreeMap<(MemberId, LeaseId), (Moment, u32)>,
    /// The last entry that each member has applied, and the last that has revoked each ID.
    applied: BTreeMap<MemberId, Index>,
    revoked: BTreeMap<LeaseId, Index>,
}

impl Leases {
    /// Records that a leader received a keep-alive. It counts only if the lease is certainly alive at that moment.
    pub fn renewal_asked(&mut self, at: Moment, member: MemberId, id: LeaseId) {
        let lives = |lease: &super::Lease| {
            lease.granted.is_some() && lease.gone.is_none() && at.nanos < self.shortest(lease, lease.confirmed)
        };
        if self.leases.get(&id).is_some_and(lives) {
            self.renewals.pending.entry((member, id)).or_insert((at, 0)).1 += 1;
        }
    }

    /// Records that a keep-alive has completed or was abandoned.
    pub fn renewal_answered(&mut self, member: MemberId, id: LeaseId) {
        if let Some((_, waiting)) = self.renewals.pending.get_mut(&(member, id)) {
            *waiting -= 1;
            if *waiting == 0 {
                self.renewals.pending.remove(&(member, id));
            }
        }
    }

    /// Drops the pending keep-alives of a lease that has ended, because its ID may be granted again.
    pub fn renewals_void(&mut self, id: LeaseId) {
        self.renewals.pending.retain(|(_, other), _| *other != id);
    }

    /// Drops the member's pending keep-alives when it becomes leader, steps down or stops.
    pub fn renewals_forgotten(&mut self, member: MemberId) {
        self.renewals.pending.retain(|(other, _), _| *other != member);
    }

    /// Records that a member has applied an entry, which may have revoked a lease.
    pub(crate) fn reached(&mut self, member: MemberId, index: Index, revoked: Option<LeaseId>) {
        self.renewals.applied.insert(member, index);
        if let Some(id) = revoked {
            let last = self.renewals.revoked.entry(id).or_insert(index);
            *last = index.max(*last);
        }
    }

    /// Checks that a leader that declares a lease expired has no pending keep-alive for it.
    pub fn declared_expired(&mut self, at: Moment, member: MemberId, id: LeaseId) -> Verdict {
        // A leader that lags means an earlier grant of this ID. Its revocation names that grant, and spares the current one.
        if self.renewals.applied.get(&member) < self.renewals.revoked.get(&id) {
            return Ok(());
        }
        let waiting = self.renewals.pending.get(&(member, id));
        let Some((asked, _)) = waiting.filter(|(asked, _)| at.nanos < asked.nanos + HELD_NANOS) else { return Ok(()) };
        let message = format!(
            "was declared expired by {member}, \
             but a keep-alive that the member received in time, at {asked}, is still pending"
        );
        Err(fail(at, id, message).with([Related::Moment(*asked), Related::Member(member)]))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `declared_expired`")]
    pub fn taken_for_expired(&mut self, at: Moment, member: MemberId, id: LeaseId) -> Verdict {
        self.declared_expired(at, member, id)
    }
}
