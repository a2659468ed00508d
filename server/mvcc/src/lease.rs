//! Leases: an ID, a TTL and the attached keys.
//!
//! The store has no lease deadlines, because clocks are local to each member. The server decides when a lease has
//! expired and proposes a [`Command::LeaseRevoke`](crate::Command::LeaseRevoke). The store holds only replicated state:
//! the granted TTL, the remaining TTL at the last checkpoint, and the index of the entry that granted the lease. An ID
//! can be granted again, so a command that was decided outside the Raft log uses that index to identify the lease.
//!
//! Invariant: a key is in a lease's set exactly while its latest version is a put with that lease, and that lease
//! exists.

use crate::command::{LeaseCheckpoint, Outcome, Response};
use crate::error::Error;
use crate::hash;
use crate::interval::Key;
use crate::revision::LeaseId;
use crate::store::Store;
use crate::tree::{Summarize, Tree};
use crate::write::Writer;
use alloc::vec::Vec;

/// The largest time to live, about 285 years.
pub const LEASE_TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// A lease.
#[derive(Clone)]
pub struct Lease {
    /// The granted time to live.
    pub ttl_seconds: i64,
    /// The remaining TTL at the last lease checkpoint, or 0 if there is none.
    pub remaining_seconds: i64,
    /// The index of the entry that granted it.
    pub granted_at: u64,
    pub(crate) keys: Tree<Key, ()>,
}

impl Lease {
    pub(crate) fn new(ttl_seconds: i64, remaining_seconds: i64, granted_at: u64) -> Lease {
        Lease { ttl_seconds, remaining_seconds, granted_at, keys: Tree::new() }
    }

    /// Returns this lease's contribution to the state hash.
    pub(crate) fn share(&self, id: LeaseId) -> u128 {
        hash::lease(id, self.ttl_seconds, self.remaining_seconds, self.granted_at)
    }

    /// Returns whether `granted_at` identifies this lease. `None` matches any lease.
    fn is(&self, granted_at: Option<u64>) -> bool {
        granted_at.is_none_or(|index| self.granted_at == index)
    }

    /// Returns the number of attached keys.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the first attached key at or after `from`.
    pub fn key_from(&self, from: &[u8]) -> Option<&Key> {
        self.keys.scan(Some(from), core::ops::Bound::Unbounded, |_| true).next().map(|(key, ())| key)
    }

    /// Returns the attached keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys()
    }
}

impl Summarize for Lease {
    type Summary = ();
    fn summarize(&self) {}
}

impl Store {
    /// All leases by id.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease))
    }

    /// One lease.
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(&id)
    }

    /// How many leases there are.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    pub(crate) fn lease_grant(&mut self, id: LeaseId, ttl_seconds: i64, index: u64) -> Result<Response, Error> {
        if id == LeaseId::NONE {
            return Err(Error::LeaseNotFound);
        }
        if LEASE_TTL_SECONDS_MAX < ttl_seconds {
            return Err(Error::LeaseTtlTooLarge);
        }
        if self.leases.get(&id).is_some() {
            return Err(Error::LeaseExists);
        }
        self.lease_add(id, Lease::new(ttl_seconds, 0, index));
        Ok(Response::LeaseGrant { id, ttl_seconds })
    }

    pub(crate) fn lease_add(&mut self, id: LeaseId, lease: Lease) {
        self.tally.shares = self.tally.shares.wrapping_add(lease.share(id));
        self.leases.insert(id, lease);
    }

    /// Deletes the keys in order, in one revision, and then the lease.
    pub(crate) fn lease_revoke(&mut self, id: LeaseId, granted_at: Option<u64>) -> Outcome {
        let Some(lease) = self.leases.get(&id).filter(|lease| lease.is(granted_at)) else {
            return self.rejected(Error::LeaseNotFound);
        };
        let share = lease.share(id);
        let keys: Vec<Key> = lease.keys().cloned().collect();
        let mut writer = Writer::begin(self);
        for key in &keys {
            if let Err(error) = writer.delete_key(key) {
                writer.rollback();
                return self.rejected(error);
            }
        }
        let events = writer.commit();
        let removed = self.leases.remove(&id);
        assert!(removed.is_some_and(|lease| lease.keys.len() == 0), "deleting a key detaches it from its lease");
        self.tally.shares = self.tally.shares.wrapping_sub(share);
        self.done(Response::LeaseRevoke { deleted: keys.len() as i64 }, events)
    }

    pub(crate) fn lease_checkpoint(&mut self, checkpoints: &[LeaseCheckpoint]) -> Response {
        for &LeaseCheckpoint { id, remaining_seconds, granted_at } in checkpoints {
            if let Some(lease) = self.leases.get(&id).filter(|lease| lease.is(granted_at)) {
                self.rewrite_lease(id, remaining_seconds, lease.granted_at);
            }
        }
        Response::LeaseCheckpoint
    }

    /// Sets the remaining TTL of a lease and the index of its grant. Does nothing if the lease does not exist.
    pub fn rewrite_lease(&mut self, id: LeaseId, remaining_seconds: i64, granted_at: u64) {
        let change = |lease: &mut Lease| {
            let old = lease.share(id);
            (lease.remaining_seconds, lease.granted_at) = (remaining_seconds, granted_at);
            lease.share(id).wrapping_sub(old)
        };
        let change = self.leases.update(&id, change).unwrap_or(0);
        self.tally.shares = self.tally.shares.wrapping_add(change);
    }

    /// Clears all lease checkpoints, so that every lease has its full TTL again.
    pub fn clear_lease_checkpoints(&mut self) {
        let checkpointed = self.leases().filter(|(_, lease)| lease.remaining_seconds != 0);
        let whole = |(id, _)| LeaseCheckpoint { id, remaining_seconds: 0, granted_at: None };
        let whole: Vec<LeaseCheckpoint> = checkpointed.map(whole).collect();
        self.lease_checkpoint(&whole);
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `clear_lease_checkpoints`")]
    pub fn forget_remaining(&mut self) {
        self.clear_lease_checkpoints()
    }

    /// Moves a key from one lease to another; either may be none.
    pub(crate) fn lease_move(&mut self, key: &Key, from: i64, to: i64) {
        if from == to {
            return;
        }
        if from != LeaseId::NONE.0 {
            let removed = self.leases.update(&LeaseId(from), |lease| lease.keys.remove(key).is_some());
            assert_eq!(removed, Some(true), "a key with a lease is in the lease's set");
        }
        if to != LeaseId::NONE.0 {
            let added = self.leases.update(&LeaseId(to), |lease| lease.keys.insert(Key::clone(key), ()));
            assert!(added.is_some(), "a key's lease must exist");
        }
    }
}
