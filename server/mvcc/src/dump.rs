//! Converts a store to plain records, and restores a store from them.
//!
//! The records contain the complete state, so a restored store gives the same responses and has the same state hash.
//! Restoring validates the records and fails if they are inconsistent.

use crate::compaction_tally::{CompactionTally, Pages, Tally, book_version};
use crate::hash;
use crate::history::{History, Stored, Version, VersionKind};
use crate::interval::Key;
use crate::lease::Lease;
use crate::revision::{At, LeaseId, Revision};
use crate::store::Store;
use crate::tree::Builder;
use crate::value::ValueRef;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;

/// The counters of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The current revision. It is stored explicitly and never derived from the versions (etcd issue 17780).
    pub revision: Revision,
    /// The compact revision.
    pub compacted: Revision,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Term of the last applied entry.
    pub applied_term: u64,
}

/// One stored version of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionRow<K = Key> {
    /// The key.
    pub key: K,
    /// The revision of the change.
    pub main: Revision,
    /// The position among the changes of that revision, starting at 0.
    pub sub: u32,
    /// The revision that created the key; 0 for a tombstone.
    pub create: Revision,
    /// The number of puts since the key was created; 0 for a tombstone.
    pub version: i64,
    /// The lease that the key was put with, which may no longer exist.
    pub lease: LeaseId,
    /// Whether this version is a put or a tombstone.
    pub kind: VersionKind,
}

impl VersionRow {
    pub(crate) fn new(key: &Key, stored: Stored) -> VersionRow {
        VersionRow::with(Key::clone(key), stored)
    }
}

impl VersionRow<&Key> {
    /// Returns a copy that owns its key.
    pub fn owned(&self) -> VersionRow {
        let VersionRow { key, main, sub, create, version, lease, kind } = *self;
        VersionRow { key: Key::clone(key), main, sub, create, version, lease, kind }
    }
}

impl<K> VersionRow<K> {
    pub(crate) fn with(key: K, Stored { at, version }: Stored) -> VersionRow<K> {
        VersionRow {
            key,
            main: Revision(at.main),
            sub: at.sub,
            create: Revision(version.create),
            version: version.version,
            lease: LeaseId(version.lease),
            kind: version.kind,
        }
    }
}

/// A lease record. It omits the attached keys, because their versions refer to the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The lease ID.
    pub id: LeaseId,
    /// The granted time to live.
    pub ttl_seconds: i64,
    /// The remaining TTL at the last lease checkpoint, or 0 if there is none.
    pub remaining_seconds: i64,
    /// The index of the entry that granted it.
    pub granted_at: u64,
}

impl Store {
    /// The counters.
    pub fn header(&self) -> Header {
        let (applied_index, applied_term) = self.applied;
        Header { revision: self.revision(), compacted: self.compacted(), applied_index, applied_term }
    }

    /// All stored versions, by key and then by revision.
    pub fn versions(&self) -> impl Iterator<Item = VersionRow> {
        self.borrowed_versions().map(|row| row.owned())
    }

    /// Like [`Store::versions`], but borrows the keys and so avoids updating their reference counts.
    pub fn borrowed_versions(&self) -> impl Iterator<Item = VersionRow<&Key>> {
        self.kept().map(|(key, stored)| VersionRow::with(key, stored))
    }

    fn kept(&self) -> impl Iterator<Item = (&Key, Stored)> {
        let of_key =
            |(key, history)| History::kept(history, At::BEFORE_ALL, self.compacted).map(move |stored| (key, stored));
        let touch = |key: &Key, history: &History| {
            history.latest().at.main ^ key.last().map_or(0, |byte| i64::from(key[0] ^ byte))
        };
        self.keys.scan::<[u8], _>(None, core::ops::Bound::Unbounded, |_| true).prefetching(touch).flat_map(of_key)
    }

    /// Calls `each` once for every value that [`Store::sweep`] has not freed.
    pub fn each_value(&self, mut each: impl FnMut(ValueRef)) {
        for (_, history) in self.keys.iter() {
            let mut before = ValueRef::EMPTY;
            history.for_each(|stored| {
                let value = stored.version.value();
                if core::mem::replace(&mut before, value) != value && !value.is_empty() {
                    each(value);
                }
            });
        }
    }

    /// Returns the stored versions of the revisions `from..=to`, in revision order. Allocates a reference to each
    /// version.
    pub fn versions_by_revision(&self, from: Revision, to: Revision) -> impl Iterator<Item = VersionRow> {
        let mut found = Vec::new();
        for (key, history) in self.keys.scan::<[u8], _>(None, core::ops::Bound::Unbounded, |keys| from.0 <= keys.newest)
        {
            let versions =
                history.kept(At::start_of(from.0), self.compacted).take_while(|stored| stored.at.main <= to.0);
            found.extend(versions.map(|stored| (stored.at, key, history)));
        }
        found.sort_unstable_by_key(|(at, ..)| *at);
        found
            .into_iter()
            .filter_map(|(at, key, history)| history.since(at).next().map(|stored| VersionRow::new(key, stored)))
    }

    /// Returns the stored versions of one revision for each key from `first` on, in key order. Keys that have not changed since
    /// before that revision may be skipped.
    pub fn versions_of<'a>(
        &'a self,
        revision: Revision,
        first: &[u8],
    ) -> impl Iterator<Item = (&'a Key, impl Iterator<Item = VersionRow>)> {
        let keys =
            self.keys.scan::<[u8], _>(Some(first), core::ops::Bound::Unbounded, move |keys| revision.0 <= keys.newest);
        keys.map(move |(key, history)| {
            let versions = history.kept(At::start_of(revision.0), self.compacted);
            (
                key,
                versions.take_while(move |it| it.at.main == revision.0).map(move |stored| VersionRow::new(key, stored)),
            )
        })
    }

    /// The records of all leases.
    pub fn lease_records(&self) -> impl Iterator<Item = LeaseRecord> {
        self.leases().map(|(id, lease)| LeaseRecord {
            id,
            ttl_seconds: lease.ttl_seconds,
            remaining_seconds: lease.remaining_seconds,
            granted_at: lease.granted_at,
        })
    }
}

/// The reason why a store could not be restored from its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// A counter is out of bounds.
    BadHeader,
    /// A lease has id 0, or the same id as another.
    BadLease,
    /// A version has numbers that no history can have.
    BadVersion,
    /// The versions are not in order.
    OutOfOrder,
    /// A key is attached to a lease that does not exist.
    LeaseNotFound,
    /// The records contain a version that compaction should have removed.
    BelowFloor,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RestoreError::BadHeader => "the counters of the store are out of bounds",
            RestoreError::BadLease => "a lease ID is zero or duplicated",
            RestoreError::BadVersion => "a version has impossible numbers",
            RestoreError::OutOfOrder => "the versions are not in order",
            RestoreError::LeaseNotFound => "a key is attached to a lease that does not exist",
            RestoreError::BelowFloor => "a compacted version is still present",
        })
    }
}

impl core::error::Error for RestoreError {}

/// Builds a store from records. Add the leases first, then the versions in the order of [`Store::versions`].
pub struct Restore {
    store: Store,
    keys: Builder<Key, History>,
    open: Option<(Key, History)>,
    /// The tally of the most recently added version.
    last: Tally,
    pages: Pages,
}

impl Restore {
    /// Starts a restore with the store's counters.
    pub fn new(header: Header) -> Result<Restore, RestoreError> {
        let in_bounds = Revision::EMPTY_STORE <= header.revision
            && Revision::NEVER_COMPACTED <= header.compacted
            && header.compacted <= header.revision
            && header.revision <= Revision::MAX;
        if !in_bounds {
            return Err(RestoreError::BadHeader);
        }
        let mut store = Store::new();
        store.revision = header.revision.0;
        store.compacted = header.compacted.0;
        store.applied = (header.applied_index, header.applied_term);
        Ok(Restore { store, keys: Builder::new(), open: None, last: Tally::default(), pages: Pages::default() })
    }

    /// Adds a lease.
    pub fn lease(&mut self, record: LeaseRecord) -> Result<(), RestoreError> {
        if record.id == LeaseId::NONE || self.store.leases.get(&record.id).is_some() {
            return Err(RestoreError::BadLease);
        }
        let LeaseRecord { id, ttl_seconds, remaining_seconds, granted_at } = record;
        self.store.lease_add(id, Lease::new(ttl_seconds, remaining_seconds, granted_at));
        Ok(())
    }

    /// Adds a version.
    #[inline]
    pub fn version(&mut self, row: VersionRow) -> Result<(), RestoreError> {
        let stored = checked(&row, self.store.revision())?;
        let tally = Tally::of(&row.key, &stored);
        let previous = match self.open.as_mut().map(|(key, history)| (row.key.cmp(key), history)) {
            Some((Ordering::Equal, history)) => {
                let latest = history.latest();
                if stored.at <= latest.at {
                    return Err(RestoreError::OutOfOrder);
                }
                history.push(stored.at, stored.version);
                Some((latest, self.last))
            }
            Some((Ordering::Less, _)) => return Err(RestoreError::OutOfOrder),
            _ => {
                self.close_key()?;
                self.open = Some((row.key, History::one(stored.at, stored.version)));
                None
            }
        };
        book_version((stored, tally), previous, |floor, tally| self.pages.book(floor, tally));
        self.store.tally.add(&tally);
        self.last = tally;
        Ok(())
    }

    #[inline]
    fn close_key(&mut self) -> Result<(), RestoreError> {
        let Some((key, history)) = self.open.take() else { return Ok(()) };
        if history.dead_at() <= self.store.compacted {
            return Err(RestoreError::BelowFloor);
        }
        let lease = LeaseId(history.latest().version.lease);
        if lease != LeaseId::NONE {
            let attached = self.store.leases.update(&lease, |lease| lease.keys.insert(Key::clone(&key), ()));
            attached.ok_or(RestoreError::LeaseNotFound)?;
        }
        self.keys.push(key, history);
        Ok(())
    }

    /// Returns the restored store.
    pub fn finish(mut self) -> Result<Store, RestoreError> {
        self.close_key()?;
        Ok(Store { keys: self.keys.finish(), expiry: CompactionTally::of(self.pages), ..self.store })
    }
}

/// Validates a version of a store whose revision is `newest`.
#[inline]
pub(crate) fn checked(row: &VersionRow, newest: Revision) -> Result<Stored, RestoreError> {
    let version = Version { create: row.create.0, version: row.version, lease: row.lease.0, kind: row.kind };
    let makes_sense = match row.kind {
        VersionKind::Put(_) => 0 < row.create.0 && row.create <= row.main && 0 < row.version,
        VersionKind::Tombstone => version == Version::TOMBSTONE,
    };
    if row.key.is_empty() || row.main.0 < 1 || newest < row.main || !makes_sense {
        return Err(RestoreError::BadVersion);
    }
    Ok(Stored { at: At { main: row.main.0, sub: row.sub }, version })
}

/// Restores a store from all of its records.
pub fn restore(
    header: Header,
    leases: impl IntoIterator<Item = LeaseRecord>,
    versions: impl IntoIterator<Item = VersionRow>,
) -> Result<Store, RestoreError> {
    let mut restore = Restore::new(header)?;
    leases.into_iter().try_for_each(|record| restore.lease(record))?;
    versions.into_iter().try_for_each(|row| restore.version(row))?;
    restore.finish()
}

/// Recomputes the state hash from the records alone, for verification. The result must equal [`Store::state_hash`].
pub fn state_hash_of(store: &Store) -> u128 {
    let versions = store.kept().map(|(key, stored)| hash::version(key, stored.at, &stored.version));
    let leases = store.leases().map(|(id, lease)| lease.share(id));
    let shares = versions.chain(leases).fold(0u128, u128::wrapping_add);
    hash::state(shares, store.revision, store.compacted, store.applied)
}
