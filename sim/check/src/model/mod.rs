//! The reference model: a sequential MVCC store that keeps every version of every key and can be read at past
//! revisions.
//!
//! [`Model::commit`] adds one revision, and [`Model::undo`] removes it again so that a search can backtrack.
//! [`Model::evaluate`] computes an operation's response and writes in the state *at a given revision*, without changing
//! the model. A response can therefore be checked long after its revision was replayed, and replay never has to wait
//! for it.
//!
//! Compaction is not modelled. Compacted history stays readable here until [`Model::forget`] discards it, and
//! [`crate::linearizable`] checks separately which reads must be rejected as compacted.

mod evaluate;
mod range;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;

use crate::history::{KeyRange, KeyValue};
use crate::ids::*;
use crate::violation::OrNone;

pub use evaluate::Effect;

/// The value and metadata of an existing key, except for its modification revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Live {
    /// The value.
    pub value: Bytes,
    /// The revision of the put that created this generation of the key.
    pub created: Revision,
    /// The number of puts in this generation of the key.
    pub version: i64,
    /// The attached lease.
    pub lease: LeaseId,
}

/// A put or a delete of one key.
#[derive(Clone, PartialEq, Eq)]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// The key's new state, or `None` for a delete.
    pub live: Option<Live>,
}

/// Violation messages show this text.
impl std::fmt::Debug for Write {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Write").field("key", &self.key).field("live", &OrNone(self.live.as_ref())).finish()
    }
}

#[derive(Clone, Debug)]
struct Version {
    modified: Revision,
    live: Option<Live>,
}

impl Live {
    /// Returns the key-value pair as a client sees it.
    pub fn row(&self, key: &Bytes, modified: Revision) -> KeyValue {
        KeyValue {
            key: key.clone(),
            value: self.value.clone(),
            created: self.created,
            modified,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// Every version of every key, up to a head revision.
#[derive(Clone, Debug, Default)]
pub struct Model {
    keys: BTreeMap<Bytes, Vec<Version>>,
    /// `journal[n]` holds the writes of revision `n + 2 + forgotten`.
    journal: VecDeque<Vec<Write>>,
    /// The number of discarded revisions.
    forgotten: i64,
    /// Keys that were attached to the lease at any time: a superset of those attached now.
    ever_attached: BTreeMap<LeaseId, BTreeSet<Bytes>>,
}

impl Model {
    /// The newest replayed revision.
    pub fn head(&self) -> Revision {
        Revision(self.forgotten + self.journal.len() as i64 + 1)
    }

    /// The oldest revision that can be read. The writes of all later revisions are known.
    pub fn oldest(&self) -> Revision {
        Revision(self.forgotten + 1)
    }

    /// Returns the writes of a revision, in order. The revision must be newer than [`Model::oldest`].
    pub fn writes(&self, revision: Revision) -> &[Write] {
        &self.journal[self.slot(revision)]
    }

    fn slot(&self, revision: Revision) -> usize {
        assert!(self.oldest() < revision, "the model does not have the writes of {revision}");
        (revision.0 - 2 - self.forgotten) as usize
    }

    /// Discards the data that is needed only to read revisions before `oldest`. This processes the version list of
    /// every affected key, so call it for many revisions at a time.
    pub fn forget(&mut self, oldest: Revision) {
        let count = (oldest.0 - self.oldest().0).clamp(0, self.journal.len() as i64);
        self.forgotten += count;
        let oldest = self.oldest();
        let gone: BTreeSet<Bytes> = self.journal.drain(..count as usize).flatten().map(|write| write.key).collect();
        for key in gone {
            let Some(versions) = self.keys.get_mut(&key) else { continue };
            let upto = versions.partition_point(|version| version.modified <= oldest);
            let stays = versions[..upto].last().is_some_and(|version| version.live.is_some());
            versions.drain(..upto - usize::from(stays));
            if versions.is_empty() {
                self.keys.remove(&key);
            }
        }
    }

    /// Adds these writes as the next revision.
    pub fn commit(&mut self, writes: Vec<Write>) {
        assert!(!writes.is_empty(), "a revision must change at least one key");
        let modified = self.head().next();
        for write in &writes {
            if let Some(live) = &write.live
                && live.lease != LeaseId::NONE
            {
                self.ever_attached.entry(live.lease).or_default().insert(write.key.clone());
            }
            let version = Version { modified, live: write.live.clone() };
            match self.keys.get_mut(&write.key) {
                Some(versions) => versions.push(version),
                None => drop(self.keys.insert(write.key.clone(), vec![version])),
            }
        }
        self.journal.push_back(writes);
    }

    /// Removes the newest revision.
    pub fn undo(&mut self) {
        let writes = self.journal.pop_back().expect("undo without commit");
        for write in writes {
            self.keys.get_mut(&write.key).and_then(Vec::pop).expect("every write in the journal has a stored version");
        }
    }

    /// Keeps the history, and continues at the higher revision `head`. The revisions in between have no writes.
    pub(crate) fn pad_to(&mut self, head: Revision) {
        self.journal.resize((head.0 - 1 - self.forgotten) as usize, Vec::new());
    }

    /// Discards all history, and continues at the higher revision `head` with the current keys.
    pub fn skip_to(&mut self, head: Revision) {
        self.forget(self.head());
        self.forgotten = head.0 - 1;
    }

    /// Returns the key and the value length of every version that a store at revision `at` retains after a compaction
    /// to `compacted`. A deletion at the compact revision itself is included only `with_deletions`.
    pub fn retained(
        &self,
        at: Revision,
        compacted: Revision,
        with_deletions: bool,
    ) -> impl Iterator<Item = (&Bytes, usize)> {
        self.keys.iter().flat_map(move |(key, versions)| {
            let versions = &versions[..versions.partition_point(|version| version.modified <= at)];
            let newer = versions.partition_point(|version| version.modified <= compacted);
            let stays = |last: &Version| last.live.is_some() || with_deletions && last.modified == compacted;
            let kept = &versions[newer - usize::from(versions[..newer].last().is_some_and(stays))..];
            kept.iter().map(move |version| (key, version.live.as_ref().map_or(0, |live| live.value.len())))
        })
    }

    /// Returns the key's modification revision and state as of `at`.
    pub fn get(&self, key: &[u8], at: Revision) -> Option<(Revision, &Live)> {
        newest(self.keys.get(key)?, at)
    }

    /// The live keys of a range as of `at`, in key order.
    pub fn rows<'a>(
        &'a self,
        range: &KeyRange,
        at: Revision,
    ) -> impl Iterator<Item = (&'a Bytes, Revision, &'a Live)> + use<'a> {
        let start: &[u8] = &range.key;
        let (low, high) = if range.end.is_empty() {
            (Bound::Included(start), Bound::Included(start))
        } else if range.is_open() {
            (Bound::Included(start), Bound::Unbounded)
        } else {
            // An empty or inverted range holds nothing; the map would panic on it.
            (Bound::Included(start), Bound::Excluded(range.end.as_ref().max(start)))
        };
        let empty = matches!(high, Bound::Excluded(end) if end == start);
        let low = if empty { Bound::Excluded(start) } else { low };
        let high = if empty { Bound::Included(start) } else { high };
        self.keys
            .range::<[u8], _>((low, high))
            .filter_map(move |(key, versions)| newest(versions, at).map(|(modified, live)| (key, modified, live)))
    }

    /// The keys attached to a lease as of `at`, in key order.
    pub fn attached<'a>(&'a self, lease: LeaseId, at: Revision) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.ever_attached
            .get(&lease)
            .into_iter()
            .flatten()
            .filter(move |key| self.get(key, at).is_some_and(|(_, live)| live.lease == lease))
    }

    /// Leases that have keys as of `at`.
    pub fn attached_leases(&self, at: Revision) -> impl Iterator<Item = LeaseId> + '_ {
        self.ever_attached.keys().copied().filter(move |lease| self.attached(*lease, at).next().is_some())
    }

    /// Returns a hash of the current state. Equal states have equal hashes, and different states almost certainly do
    /// not.
    pub fn digest(&self) -> u64 {
        let mut mix = Mix::default();
        for (key, versions) in &self.keys {
            let Some(Version { modified, live: Some(live) }) = versions.last() else { continue };
            mix.bytes(key);
            mix.bytes(&live.value);
            for number in [modified.0, live.created.0, live.version, live.lease.0] {
                mix.number(number as u64);
            }
        }
        mix.0
    }
}

fn newest(versions: &[Version], at: Revision) -> Option<(Revision, &Live)> {
    let upto = match versions.last() {
        Some(last) if last.modified <= at => versions.len(),
        _ => versions.partition_point(|version| version.modified <= at),
    };
    let version = &versions[upto.checked_sub(1)?];
    version.live.as_ref().map(|live| (version.modified, live))
}

/// An unseeded hash function that gives the same result in every process and on every machine.
#[derive(Clone, Copy)]
pub(crate) struct Mix(pub u64);

impl Default for Mix {
    fn default() -> Self {
        Mix(0xcbf2_9ce4_8422_2325)
    }
}

impl Mix {
    pub(crate) fn number(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 ^= self.0 >> 29;
    }
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.number(u64::from_le_bytes(word));
        }
    }
}
