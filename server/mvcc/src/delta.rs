//! The changes of a store since an earlier revision, for incremental checkpoints.
//!
//! A *delta* consists of the counters, all leases and the versions that were added. What compaction has removed follows from
//! the counters, provided that it has not passed the earlier revision: it could otherwise have removed an added tombstone.

use crate::compaction_tally::{Tally, book_version};
use crate::dump::{Header, LeaseRecord, RestoreError, VersionRow, checked};
use crate::history::History;
use crate::interval::Key;
use crate::lease::Lease;
use crate::revision::{At, LeaseId, Revision};
use crate::store::Store;
use crate::tree::Tree;
use core::ops::Bound;

impl Store {
    /// The versions after `revision`, in the order of [`Store::versions`]. Unchanged parts of the index are not visited.
    pub fn versions_after(&self, revision: Revision) -> impl Iterator<Item = VersionRow<&Key>> {
        let changed = self.keys.scan::<[u8], _>(None, Bound::Unbounded, move |keys| revision.0 < keys.newest);
        let from = At::start_of(revision.0 + 1);
        (changed.prefetching(|_, history| history.latest().at.main))
            .filter(move |(_, history)| from <= history.latest().at)
            .flat_map(move |(key, history)| history.kept(from, self.compacted).map(move |it| VersionRow::with(key, it)))
    }
}

/// Applies a delta to a store. Add all leases first, and then the [newer versions](Store::versions_after).
pub struct Patch {
    store: Store,
    header: Header,
    /// The leases of the delta. The store's other leases are removed at the end, after their keys.
    listed: Tree<LeaseId, ()>,
    /// The key of the last version, with its leases before the delta and now. The leases in between may no longer exist.
    open: Option<(Key, i64, i64)>,
}

impl Patch {
    /// Starts with the store that the delta follows, and the counters of the result.
    pub fn new(store: Store, header: Header) -> Result<Patch, RestoreError> {
        let follows = (store.revision()..=Revision::MAX).contains(&header.revision)
            && (store.compacted()..=store.revision()).contains(&header.compacted);
        if !follows {
            return Err(RestoreError::BadHeader);
        }
        Ok(Patch { store, header, listed: Tree::new(), open: None })
    }

    /// Adds or updates a lease.
    pub fn lease(&mut self, record: LeaseRecord) -> Result<(), RestoreError> {
        let LeaseRecord { id, ttl_seconds, remaining_seconds, granted_at } = record;
        if id == LeaseId::NONE || self.listed.get(&id).is_some() {
            return Err(RestoreError::BadLease);
        }
        self.listed.insert(id, ());
        let keys = self.remove_lease(id);
        self.store.lease_add(id, Lease { ttl_seconds, remaining_seconds, granted_at, keys });
        Ok(())
    }

    /// Returns the keys that were attached.
    fn remove_lease(&mut self, id: LeaseId) -> Tree<Key, ()> {
        let Some(lease) = self.store.leases.remove(&id) else { return Tree::new() };
        self.store.tally.shares = self.store.tally.shares.wrapping_sub(lease.share(id));
        lease.keys
    }

    /// Adds a version.
    pub fn version(&mut self, row: VersionRow) -> Result<(), RestoreError> {
        let stored = checked(&row, self.header.revision)?;
        let key = row.key;
        if row.main <= self.store.revision() {
            return Err(RestoreError::OutOfOrder);
        }
        if self.open.as_ref().is_some_and(|(open, ..)| *open != key) {
            self.close_key()?;
        }
        let previous = self.store.keys.upsert(&*key, |slot| match slot.map(|history| (history.latest(), history)) {
            None => (Some((Key::clone(&key), History::one(stored.at, stored.version))), Ok(None)),
            Some((latest, _)) if stored.at <= latest.at => (None, Err(RestoreError::OutOfOrder)),
            Some((latest, history)) => {
                history.push(stored.at, stored.version);
                (None, Ok(Some(latest)))
            }
        })?;
        let tally = Tally::of(&key, &stored);
        self.store.tally.add(&tally);
        let replaced = previous.map(|previous| (previous, Tally::of(&key, &previous)));
        book_version((stored, tally), replaced, |floor, tally| self.store.expiry.book(floor, tally));
        let before = previous.map_or(LeaseId::NONE.0, |previous| previous.version.lease);
        self.open.get_or_insert((key, before, before)).2 = stored.version.lease;
        Ok(())
    }

    fn close_key(&mut self) -> Result<(), RestoreError> {
        let Some((key, before, now)) = self.open.take() else { return Ok(()) };
        if now != LeaseId::NONE.0 && self.listed.get(&LeaseId(now)).is_none() {
            return Err(RestoreError::LeaseNotFound);
        }
        self.store.lease_move(&key, before, now);
        Ok(())
    }

    /// Returns the store after the delta. It is swept.
    pub fn finish(mut self) -> Result<Store, RestoreError> {
        self.close_key()?;
        for id in self.store.leases.clone().keys() {
            if self.listed.get(id).is_none() && self.remove_lease(*id).len() != 0 {
                return Err(RestoreError::LeaseNotFound);
            }
        }
        let Patch { mut store, header, .. } = self;
        (store.revision, store.applied) = (header.revision.0, (header.applied_index, header.applied_term));
        if store.compacted() < header.compacted {
            store.apply_compact(header.compacted).result.expect("Patch::new has checked the revision");
        }
        store.sweep(usize::MAX);
        Ok(store)
    }
}
