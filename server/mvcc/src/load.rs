//! Builds a store from versions in revision order, which is the order of etcd's database file.
//!
//! Each version goes straight into the key index, so loading needs no more memory than the finished store.

use crate::compaction_tally::{CompactionTally, Page, Tally};
use crate::dump::{LeaseRecord, RestoreError, VersionRow, checked};
use crate::history::History;
use crate::interval::Key;
use crate::lease::Lease;
use crate::revision::{LeaseId, Revision};
use crate::store::Store;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A store that is being loaded. Nothing in it is compacted.
#[derive(Default)]
pub struct Loader {
    store: Store,
    /// The pages of the [`CompactionTally`], by page number.
    pages: BTreeMap<i64, Page>,
}

impl Loader {
    /// See [`Store::prefetch`].
    pub fn prefetch(&self, keys: &[&[u8]]) {
        self.store.prefetch(keys);
    }

    /// Adds a version, which must be newer than the other versions of its key.
    pub fn push(&mut self, row: VersionRow) -> Result<(), RestoreError> {
        let stored = checked(&row, Revision::MAX)?;
        let replaced = self.store.keys.upsert(&*row.key, |slot| match slot {
            None => (Some((Key::clone(&row.key), History::one(stored.at, stored.version))), Ok(None)),
            Some(history) => {
                let latest = history.latest();
                if stored.at <= latest.at {
                    return (None, Err(RestoreError::OutOfOrder));
                }
                history.push(stored.at, stored.version);
                (None, Ok(Some(latest)))
            }
        })?;
        let tally = Tally::of(&row.key, &stored);
        let mut book = |floor, tally: &Tally| self.pages.entry(Page::number_of(floor)).or_default().book(floor, tally);
        if !stored.version.is_live() {
            book(stored.dead_at(None), &tally);
        }
        if let Some(replaced) = replaced.filter(|replaced| replaced.version.is_live()) {
            book(replaced.dead_at(Some(&stored)), &Tally::of(&row.key, &replaced));
        }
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
        let mut store = Store { revision: revision.0, expiry: CompactionTally::of(self.pages), ..self.store };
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
