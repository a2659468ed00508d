//! The store: every stored version of every key, the leases, and the counters.

use crate::command::{Command, Outcome, Response};
use crate::compaction_tally::{BOOKING_BYTES, CompactionTally, Pages, Tally};
use crate::error::Error;
use crate::event::RevisionEvents;
use crate::hash;
use crate::history::{History, Row};
use crate::interval::Key;
use crate::lease::Lease;
use crate::revision::{At, LeaseId, Revision};
use crate::tree::Tree;
use crate::value::{ValueRef, Values};
use crate::write::Writer;
use alloc::sync::Arc;
use core::fmt;
use core::hint::black_box;

/// The replicated state. A clone takes O(1) and is a consistent snapshot, because the data is copy-on-write.
#[derive(Clone)]
pub struct Store {
    pub(crate) keys: Tree<Key, History>,
    pub(crate) leases: Tree<LeaseId, Lease>,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) applied: (u64, u64),
    /// The hash and size of all versions that are not dead. The hash also includes the leases.
    pub(crate) tally: Tally,
    pub(crate) expiry: CompactionTally,
    pub(crate) keys_only_has_leases: bool,
}

/// How much is stored, for metrics and quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Versions of all keys, tombstones included.
    pub versions: u64,
    /// Bytes of the keys of all versions.
    pub key_bytes: u64,
    /// Bytes of the values of all versions.
    pub value_bytes: u64,
}

impl Default for Store {
    fn default() -> Self {
        Store::new()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("header", &self.header()).field("usage", &self.usage()).finish_non_exhaustive()
    }
}

impl Store {
    /// The empty store.
    pub fn new() -> Store {
        Store {
            keys: Tree::new(),
            leases: Tree::new(),
            revision: Revision::EMPTY_STORE.0,
            compacted: Revision::NEVER_COMPACTED.0,
            applied: (0, 0),
            tally: Tally::default(),
            expiry: CompactionTally::of(Pages::default()),
            keys_only_has_leases: false,
        }
    }

    /// Sets whether every keys-only response includes the leases, as in etcd 3.6 and earlier. The setting affects only
    /// responses, so it is neither hashed nor dumped.
    pub fn set_keys_only_has_leases(&mut self, has_leases: bool) {
        self.keys_only_has_leases = has_leases;
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// Returns the compact revision, which is the oldest readable revision. Initially [`Revision::NEVER_COMPACTED`].
    pub fn compacted(&self) -> Revision {
        Revision(self.compacted)
    }

    /// Index and term of the last entry that was applied.
    pub fn applied(&self) -> (u64, u64) {
        self.applied
    }

    /// Applies the committed entry at `index`. The new state and the outcome are deterministic for any command. Fails
    /// only if a value cannot be read. In that case nothing has changed, including the applied index.
    pub fn apply<V: Values>(
        &mut self,
        index: u64,
        term: u64,
        command: &Command,
        values: &V,
    ) -> Result<Outcome, V::Error> {
        self.check_next(index, term);
        let outcome = match command {
            Command::Put(put) => self.write_one(|writer| writer.put(put)),
            Command::DeleteRange(delete) => self.write_one(|writer| writer.delete_range(delete)),
            Command::Txn(txn) => self.apply_txn(txn, values)?,
            Command::Compact { revision } => self.apply_compact(*revision),
            Command::LeaseGrant { id, ttl_seconds } => match self.lease_grant(*id, *ttl_seconds, index) {
                Ok(response) => self.done(response, None),
                Err(error) => self.rejected(error),
            },
            Command::LeaseRevoke { id, granted_at } => self.lease_revoke(*id, *granted_at),
            Command::LeaseCheckpoint(checkpoints) => {
                let response = self.lease_checkpoint(checkpoints);
                self.done(response, None)
            }
        };
        self.applied = (index, term);
        Ok(outcome)
    }

    /// Prefetches the data that writes to these keys will need into the CPU cache, for at most
    /// [`FETCHED_KEYS_MAX`](crate::FETCHED_KEYS_MAX) keys. A batch takes little longer than a single key.
    pub fn prefetch(&self, keys: &[&[u8]]) {
        let found = self.keys.fetch(keys);
        let versions = || found.iter().flatten();
        black_box(versions().fold(0, |all, history| all ^ history.latest().at.main ^ history.dead_at()));
        black_box(versions().flat_map(|history| history.open_ends()).fold(0, |all, byte| all ^ byte));
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `prefetch`")]
    pub fn fetch(&self, keys: &[&[u8]]) {
        self.prefetch(keys)
    }

    /// Advances the applied index and term for an entry that does not affect the store.
    pub fn note_applied(&mut self, index: u64, term: u64) {
        self.check_next(index, term);
        self.applied = (index, term);
    }

    fn check_next(&self, index: u64, term: u64) {
        let (last_index, last_term) = self.applied;
        assert!(last_index < index, "entry {index} comes after entry {last_index} was applied");
        assert!(last_term <= term, "entry {index} has term {term}, below the previous term {last_term}");
    }

    fn write_one(&mut self, write: impl FnOnce(&mut Writer<'_>) -> Result<Response, Error>) -> Outcome {
        let mut writer = Writer::begin(self);
        match write(&mut writer) {
            Ok(response) => {
                let events = writer.commit();
                self.done(response, events)
            }
            Err(error) => {
                writer.rollback();
                self.rejected(error)
            }
        }
    }

    pub(crate) fn done(&self, response: Response, events: Option<Arc<RevisionEvents>>) -> Outcome {
        Outcome { result: Ok(response), revision: self.revision(), events }
    }

    pub(crate) fn rejected(&self, error: Error) -> Outcome {
        Outcome { result: Err(error), revision: self.revision(), events: None }
    }

    /// Returns a key at `revision`, or at the current revision if `revision` is 0 or less. Returns `None` if the key
    /// did not exist then, or if the revision is compacted or in the future.
    ///
    /// Use this also to find the current location of a value that has moved since an older row or event was created.
    pub fn get(&self, key: &[u8], revision: i64) -> Option<Row> {
        let main = self.readable(revision, self.revision).ok()?;
        self.row(key, main)
    }

    /// The key as of a readable revision.
    pub(crate) fn row(&self, key: &[u8], main: i64) -> Option<Row> {
        let (key, history) = self.keys.entry(key)?;
        history.at(main)?.row(key)
    }

    /// Returns the revision to read at, or an error if `revision` is compacted or in the future.
    pub(crate) fn readable(&self, revision: i64, current: i64) -> Result<i64, Error> {
        if current < revision {
            return Err(Error::FutureRevision { current: Revision(current) });
        }
        let main = if revision <= 0 { current } else { revision };
        if main < self.compacted {
            return Err(Error::Compacted { compacted: self.compacted() });
        }
        Ok(main)
    }

    /// Returns the canonical state hash. It is equal on all members at the same applied index, and survives a restore.
    pub fn state_hash(&self) -> u128 {
        hash::state(self.tally.shares, self.revision, self.compacted, self.applied)
    }

    /// Records that a value has moved from `from` to `to`, in the version of `key` at (`revision`, `sub`) and in every
    /// version that shares the value. Returns false if no stored version has its value at `from`, which means that the
    /// bytes are garbage. The state hash does not change.
    pub fn relocate(&mut self, key: &[u8], revision: Revision, sub: u32, from: ValueRef, to: ValueRef) -> bool {
        assert_eq!((from.len, from.crc), (to.len, to.crc), "moving a value does not change it");
        if from.is_empty() || self.keys.get(key).is_none() {
            return false;
        }
        let at = At { main: revision.0, sub };
        self.keys.update(key, |history| history.relocate(at, from, to)).unwrap_or(false)
    }

    /// How many keys exist now.
    pub fn key_count(&self) -> u64 {
        self.keys.summary().live
    }

    /// How many versions are stored, tombstones included.
    pub fn version_count(&self) -> u64 {
        self.tally.usage.versions
    }

    /// Counts the keys and the versions in the key index, including those that are not swept yet. Visits all of them.
    pub fn index_entries(&self) -> (usize, usize) {
        self.keys.iter().fold((0, 0), |(keys, versions), (_, history)| (keys + 1, versions + history.all().count()))
    }

    /// The logical size of the store: keys and values of all stored versions.
    pub fn live_bytes(&self) -> u64 {
        self.tally.usage.key_bytes + self.tally.usage.value_bytes
    }

    /// Returns the components of the store's size.
    pub fn usage(&self) -> Usage {
        self.tally.usage
    }

    /// Estimates the memory used by the key index, older versions and leases from their counts.
    pub fn memory_bytes(&self) -> u64 {
        /// An entry in a mostly full leaf, the header of the key's allocation, and a share of the inner nodes.
        const KEY_BYTES: u64 = 88;
        /// The additional memory for a key that has more than one version.
        const HISTORY_BYTES: u64 = 160;
        const OLDER_BYTES: u64 = 24 + BOOKING_BYTES as u64;
        const LEASE_BYTES: u64 = 128;
        let (keys, Usage { versions, key_bytes, .. }) = (self.keys.len() as u64, self.usage());
        let older = versions.saturating_sub(keys);
        keys * (KEY_BYTES + key_bytes / versions.max(1))
            + older.min(keys) * HISTORY_BYTES
            + older * OLDER_BYTES
            + self.leases.len() as u64 * LEASE_BYTES
    }
}
