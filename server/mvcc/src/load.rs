//! Builds a store from versions in revision order, which is the order of etcd's database file.
//!
//! Each version goes straight into the history of its key, so loading needs little more memory than the finished store.

mod keys;

use crate::compaction_tally::{CompactionTally, Pages, Tally, book_version};
use crate::dump::{LeaseRecord, RestoreError, VersionRow, checked};
use crate::hash;
use crate::history::History;
use crate::lease::Lease;
use crate::revision::{LeaseId, Revision};
use crate::store::Store;
use crate::tree::FETCHED_KEYS_MAX;
use alloc::vec::Vec;
use keys::Keys;

/// A store that is being loaded. Nothing in it is compacted.
#[derive(Default)]
pub struct Loader {
    store: Store,
    keys: Keys,
    pages: Pages,
}

impl Loader {
    /// Adds versions as [`Loader::push`] does, but faster.
    pub fn extend(&mut self, rows: Vec<VersionRow>) -> Result<(), RestoreError> {
        let mut rows = rows.into_iter();
        let mut hashes = Vec::new();
        while !rows.as_slice().is_empty() {
            hashes.extend(rows.as_slice().iter().take(FETCHED_KEYS_MAX).map(|row| hash::key(&row.key)));
            self.keys.prefetch(&hashes);
            hashes.drain(..).zip(&mut rows).try_for_each(|(hash, row)| self.add(row, hash))?;
        }
        Ok(())
    }

    /// Adds a version, which must be newer than the other versions of its key.
    pub fn push(&mut self, row: VersionRow) -> Result<(), RestoreError> {
        let hash = hash::key(&row.key);
        self.add(row, hash)
    }

    fn add(&mut self, row: VersionRow, hash: u32) -> Result<(), RestoreError> {
        let stored = checked(&row, Revision::MAX)?;
        let tally = Tally::of(&row.key, &stored);
        let previous = match self.keys.get_mut(&row.key, hash) {
            Some(history) => {
                let latest = history.latest();
                if stored.at <= latest.at {
                    return Err(RestoreError::OutOfOrder);
                }
                history.push(stored.at, stored.version);
                Some((latest, Tally::of(&row.key, &latest)))
            }
            None => {
                self.keys.insert(row.key, hash, History::one(stored.at, stored.version));
                None
            }
        };
        book_version((stored, tally), previous, |floor, tally| self.pages.book(floor, tally));
        self.store.tally.add(&tally);
        self.store.revision = self.store.revision.max(row.main.0);
        Ok(())
    }

    /// Returns the store at `revision`. `missing` supplies a lease that a key is attached to but that `leases` lacks.
    pub fn finish(
        self,
        revision: Revision,
        leases: impl IntoIterator<Item = LeaseRecord>,
        mut missing: impl FnMut(LeaseId) -> LeaseRecord,
    ) -> Result<Store, RestoreError> {
        if !(self.store.revision()..=Revision::MAX).contains(&revision) {
            return Err(RestoreError::BadHeader);
        }
        let keys = self.keys.into_tree();
        let expiry = CompactionTally::of(self.pages);
        let mut store = Store { revision: revision.0, keys, expiry, ..self.store };
        let lease = |record: LeaseRecord| Lease::new(record.ttl_seconds, record.remaining_seconds, record.granted_at);
        for record in leases {
            if record.id == LeaseId::NONE || store.lease(record.id).is_some() {
                return Err(RestoreError::BadLease);
            }
            store.lease_add(record.id, lease(record));
        }
        let keys = store.keys.iter().map(|(key, history)| (key, LeaseId(history.latest().version.lease)));
        let attached: Vec<_> = keys.filter(|(_, id)| *id != LeaseId::NONE).map(|(key, id)| (key.clone(), id)).collect();
        for (key, id) in attached {
            if store.lease(id).is_none() {
                store.lease_add(id, lease(missing(id)));
            }
            store.lease_move(&key, LeaseId::NONE.0, id.0);
        }
        Ok(store)
    }
}
