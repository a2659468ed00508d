//! The revision history of one key, oldest version first.
//!
//! A version is a put or a tombstone at a position `(main, sub)`. A tombstone ends a *generation*, and the next put
//! creates the key again with version 1. Most keys have only one version, so that case is stored inline without an
//! allocation.
//!
//! A compaction at revision R keeps every version of revision R or later, so that a watcher can start at R. If the key
//! has no version at R itself, the compaction also keeps the last version before R if that is a put, so that R can be
//! read. A tombstone *at* revision R is kept, because a watcher that starts at R must see the deletion (etcd issue
//! 18089). Older tombstones are removed.

use crate::interval::Key;
use crate::revision::{At, LeaseId, Revision};
use crate::tree::{Summarize, Summary};
use crate::value::ValueRef;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

mod pack;
mod versions;

use versions::Versions;

/// What a version did to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionKind {
    /// The key was set to this value.
    Put(ValueRef),
    /// The key was deleted.
    Tombstone,
}

/// One version, without its key and position. A tombstone has zero for all numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub kind: VersionKind,
}

impl Version {
    pub const TOMBSTONE: Version = Version { create: 0, version: 0, lease: 0, kind: VersionKind::Tombstone };

    pub fn is_live(&self) -> bool {
        matches!(self.kind, VersionKind::Put(_))
    }

    pub fn value(&self) -> ValueRef {
        match self.kind {
            VersionKind::Put(value) => value,
            VersionKind::Tombstone => ValueRef::EMPTY,
        }
    }
}

/// A version and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub at: At,
    pub version: Version,
}

impl Stored {
    /// The row a client sees; `None` for a tombstone.
    pub fn row(&self, key: &Key) -> Option<Row> {
        self.row_with(|| Key::clone(key))
    }

    #[inline]
    pub fn borrowed_row<'a>(&self, key: &'a Key) -> Option<Row<&'a Key>> {
        self.row_with(|| key)
    }

    fn row_with<K>(&self, key: impl FnOnce() -> K) -> Option<Row<K>> {
        self.version.is_live().then(|| Row {
            key: key(),
            create: Revision(self.version.create),
            modified: Revision(self.at.main),
            version: self.version.version,
            lease: LeaseId(self.version.lease),
            value: self.version.value(),
        })
    }

    /// Returns the lowest compact revision that removes this version, given the key's next version.
    pub fn dead_at(&self, next: Option<&Stored>) -> i64 {
        let past = self.at.main.saturating_add(1);
        match next {
            _ if !self.version.is_live() => past,
            Some(next) => next.at.main.max(past), // A revision's versions are kept or removed together.
            None => i64::MAX,
        }
    }
}

/// A key as it was at some revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row<K = Key> {
    /// The key.
    pub key: K,
    /// The revision that created the key.
    pub create: Revision,
    /// The revision of this version.
    pub modified: Revision,
    /// The number of puts since the key was created, starting at 1.
    pub version: i64,
    /// The lease that the key is attached to, or 0.
    pub lease: LeaseId,
    /// The location of the value.
    pub value: ValueRef,
}

impl Row {
    /// Returns a copy that borrows the key.
    pub fn borrowed(&self) -> Row<&Key> {
        let Row { ref key, create, modified, version, lease, value } = *self;
        Row { key, create, modified, version, lease, value }
    }
}

/// The versions of one key; never empty while it is in the index.
#[derive(Clone)]
pub(crate) enum History {
    /// The first version of a new key without a lease. The other fields follow from the position.
    Fresh { main: i64, sub: u32, value: ValueRef },
    /// Any other single version.
    One(Arc<Stored>),
    /// A put, and the position of the tombstone after it. This takes half the memory of `Many`, which matters when most
    /// keys of a store are deleted at once.
    Deleted(Arc<(Stored, At)>),
    /// Two versions or more.
    Many(Arc<Versions>),
}

impl History {
    pub fn one(at: At, version: Version) -> History {
        match version {
            Version { create, version: 1, lease: 0, kind: VersionKind::Put(value) } if create == at.main => {
                History::Fresh { main: at.main, sub: at.sub, value }
            }
            version => History::One(Arc::new(Stored { at, version })),
        }
    }

    #[inline]
    pub fn latest(&self) -> Stored {
        match self {
            History::Fresh { main, sub, value } => Stored {
                at: At { main: *main, sub: *sub },
                version: Version { create: *main, version: 1, lease: 0, kind: VersionKind::Put(*value) },
            },
            History::One(stored) => **stored,
            History::Deleted(deleted) => Stored { at: deleted.1, version: Version::TOMBSTONE },
            History::Many(versions) => versions.last(),
        }
    }

    /// The newest version of revision `main` or before.
    #[inline]
    pub fn at(&self, main: i64) -> Option<Stored> {
        self.floor(At::end_of(main))
    }

    #[inline]
    fn floor(&self, at: At) -> Option<Stored> {
        match self {
            History::Many(versions) => versions.floor(at),
            History::Deleted(deleted) if at < deleted.1 => Some(deleted.0).filter(|put| put.at <= at),
            _ => Some(self.latest()).filter(|latest| latest.at <= at),
        }
    }

    /// The versions from position `from` on, oldest first.
    #[inline]
    pub fn since(&self, from: At) -> impl Iterator<Item = Stored> {
        // Avoid chaining both iterators: a scan of a million keys would construct the large one for every key.
        let (mut single, mut many) = match self {
            History::Many(versions) if from < versions.last().at => (None, Some(Box::new(versions.since(from)))),
            _ => (Some(self.latest()).filter(|latest| from <= latest.at), None),
        };
        let mut put = match self {
            History::Deleted(deleted) if from <= deleted.0.at => Some(&deleted.0),
            _ => None,
        };
        core::iter::from_fn(move || put.take().copied().or_else(|| single.take()).or_else(|| many.as_mut()?.next()))
    }

    /// Returns all versions, including dead ones that are not swept yet.
    pub fn all(&self) -> impl Iterator<Item = Stored> {
        self.since(At::BEFORE_ALL)
    }

    /// Visits the same versions as [`History::all`], but faster.
    #[inline]
    pub fn for_each(&self, mut each: impl FnMut(Stored)) {
        match self {
            History::Many(versions) => versions.for_each_older(&mut each),
            History::Deleted(deleted) => each(deleted.0),
            History::Fresh { .. } | History::One(_) => {}
        }
        each(self.latest());
    }

    /// The versions from position `from` on that a compaction at `floor` keeps.
    #[inline]
    pub fn kept(&self, from: At, floor: i64) -> impl Iterator<Item = Stored> {
        if floor < self.dead_at() {
            return self.since(from);
        }
        let readable = self.at(floor).filter(|stored| stored.version.is_live() && stored.at.main < floor);
        self.since(from.max(readable.map_or(At::start_of(floor), |readable| readable.at)))
    }

    /// Adds a version after all others.
    pub fn push(&mut self, at: At, version: Version) {
        if let History::Many(versions) = self {
            debug_assert!(versions.last().at < at);
            return Arc::make_mut(versions).push(Stored { at, version });
        }
        let latest = self.latest();
        assert!(latest.at < at, "versions come in order: {:?} then {at:?}", latest.at);
        if latest.version.is_live() && version == Version::TOMBSTONE {
            *self = History::Deleted(Arc::new((latest, at)));
            return;
        }
        let mut versions = Versions::one(latest);
        if let History::Deleted(deleted) = self {
            versions = Versions::one(deleted.0);
            versions.push(latest);
        }
        versions.push(Stored { at, version });
        *self = History::Many(Arc::new(versions));
    }

    /// Returns the first and last byte of the pack that [`History::push`] appends to, for prefetching.
    pub fn open_ends(&self) -> [u8; 2] {
        if let History::Many(versions) = self { versions.open_ends() } else { [0; 2] }
    }

    /// Removes the newest version. Returns `false` without removing it if it is the only one; the caller then removes
    /// the key.
    pub fn pop(&mut self) -> bool {
        match self {
            History::Many(versions) => {
                Arc::make_mut(versions).pop();
                self.settle();
                true
            }
            History::Deleted(deleted) => {
                *self = History::one(deleted.0.at, deleted.0.version);
                true
            }
            History::Fresh { .. } | History::One(_) => false,
        }
    }

    /// Returns the lowest compact revision that removes one of these versions.
    #[inline]
    pub fn dead_at(&self) -> i64 {
        match self {
            History::Many(versions) => versions.dead_at(),
            History::Deleted(deleted) => deleted.0.dead_at(Some(&self.latest())),
            single => single.latest().dead_at(None),
        }
    }

    /// Drops at most `most` versions that are dead at compact revision `floor`. Returns the dropped versions, and
    /// whether any version remains. Each dropped version has a flag that says whether its value can be freed, because a
    /// later version may share the value.
    pub fn compact(&mut self, floor: i64, most: usize) -> (Vec<(Stored, bool)>, bool) {
        let mut dead = Vec::new();
        let mut oldest_kept = None;
        let mut versions = self.all().peekable();
        while let Some(version) = versions.next() {
            let next = versions.peek();
            if floor < version.dead_at(next) || dead.len() == most {
                oldest_kept = Some(version);
                break; // Later versions die later.
            }
            let value = version.version.value();
            let shared = next.is_some_and(|next| next.version.value() == value);
            dead.push((version, !value.is_empty() && !shared));
        }
        drop(versions);
        match (oldest_kept, &mut *self) {
            (Some(kept), history) if kept.at == history.latest().at => *history = History::one(kept.at, kept.version),
            (Some(_), History::Many(versions)) => Arc::make_mut(versions).drop_oldest(dead.len()),
            _ => {}
        }
        (dead, oldest_kept.is_some())
    }

    /// Moves a value from `from` to `to` in all versions that share it. Returns false, and changes nothing, unless the
    /// first version at or after `at` has its value at `from`.
    pub fn relocate(&mut self, mut at: At, from: ValueRef, to: ValueRef) -> bool {
        // Puts that keep the previous value share its location, and are consecutive.
        let sharing = |stored: &Stored| stored.version.value() == from && stored.version.is_live();
        if !self.since(at).next().is_some_and(|first| sharing(&first)) {
            return false;
        }
        // Include earlier dead versions, so that the value is freed only once, with the last version that shares it.
        while let Some(before) = self.floor(at.before()).filter(sharing) {
            at = before.at;
        }
        let moved: Vec<Stored> = self.since(at).take_while(sharing).collect();
        for Stored { at, version } in &moved {
            match self {
                History::Many(versions) => Arc::make_mut(versions).moved(*at, to),
                History::Deleted(deleted) => Arc::make_mut(deleted).0.version.kind = VersionKind::Put(to),
                _ => *self = History::one(*at, Version { kind: VersionKind::Put(to), ..*version }),
            }
        }
        true
    }

    /// Switches to the smaller representation if only one version is left.
    fn settle(&mut self) {
        if let History::Many(versions) = self
            && versions.is_single()
        {
            let Stored { at, version } = versions.last();
            *self = History::one(at, version);
        }
    }
}

/// The summary that the key index keeps for a subtree.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeySummary {
    /// The number of keys that currently exist.
    pub live: u64,
    /// The newest revision at which any of the keys changed.
    pub newest: i64,
    /// The lowest compact revision that removes a version of any of the keys.
    pub dead_at: i64,
}

impl Summary for KeySummary {
    fn empty() -> Self {
        KeySummary { live: 0, newest: i64::MIN, dead_at: i64::MAX }
    }

    fn join(&mut self, other: &Self) {
        self.live += other.live;
        self.newest = self.newest.max(other.newest);
        self.dead_at = self.dead_at.min(other.dead_at);
    }

    fn replace(&mut self, old: &Self, new: &Self) -> bool {
        self.live = self.live - old.live + new.live;
        let mut known = true;
        if self.newest <= new.newest {
            self.newest = new.newest;
        } else {
            known &= old.newest < self.newest;
        }
        if new.dead_at <= self.dead_at {
            self.dead_at = new.dead_at;
        } else {
            known &= self.dead_at < old.dead_at;
        }
        known
    }
}

impl Summarize for History {
    type Summary = KeySummary;

    fn summarize(&self) -> KeySummary {
        let latest = self.latest();
        KeySummary { live: u64::from(latest.version.is_live()), newest: latest.at.main, dead_at: self.dead_at() }
    }
}

#[cfg(test)]
mod tests;
