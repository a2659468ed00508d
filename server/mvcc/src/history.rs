//! The versions of one key, oldest first.
//!
//! A version is a put or a tombstone at a position `(main, sub)`. A tombstone ends a *generation*: the next put creates
//! the key anew, with version 1. Most keys have one version, so that case is stored inline, without any allocation.
//!
//! What compaction at floor R keeps of a key: every version of revision R or later, so that a watcher may start at R;
//! and, when none of them is of R itself, the last version before R if it is a put, so that R can be read. A tombstone
//! *of* revision R stays (a watcher from R has to see the deletion, etcd #18089), an older one goes.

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
    /// Gave it this value.
    Put(ValueRef),
    /// Deleted it.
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

    /// From which compaction floor on this version is not kept, given the next one.
    pub fn dead_at(&self, next: Option<&Stored>) -> i64 {
        let past = self.at.main.saturating_add(1);
        match next {
            _ if !self.version.is_live() => past,
            Some(next) => next.at.main.max(past), // One of the same revision stays as long as the revision does.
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
    /// Counts the versions since the creation, from 1.
    pub version: i64,
    /// The lease the key hangs on, or 0.
    pub lease: LeaseId,
    /// Where its value is.
    pub value: ValueRef,
}

impl Row {
    /// The same with its key borrowed.
    pub fn borrowed(&self) -> Row<&Key> {
        let Row { ref key, create, modified, version, lease, value } = *self;
        Row { key, create, modified, version, lease, value }
    }
}

/// The versions of one key; never empty while it is in the index.
#[derive(Clone)]
pub(crate) enum History {
    /// The first version of a new key without a lease: the numbers follow from the position.
    Fresh { main: i64, sub: u32, value: ValueRef },
    /// Any other single version.
    One(Arc<Stored>),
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
    fn single(&self) -> Option<Stored> {
        match self {
            History::Fresh { main, sub, value } => Some(Stored {
                at: At { main: *main, sub: *sub },
                version: Version { create: *main, version: 1, lease: 0, kind: VersionKind::Put(*value) },
            }),
            History::One(stored) => Some(**stored),
            History::Many(_) => None,
        }
    }

    #[inline]
    pub fn latest(&self) -> Stored {
        match self {
            History::Many(versions) => versions.last(),
            single => single.single().expect("not many"),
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
            single => single.single().filter(|single| single.at <= at),
        }
    }

    /// The versions from position `from` on, oldest first.
    #[inline]
    pub fn since(&self, from: At) -> impl Iterator<Item = Stored> {
        // Not one chain of both: a walk over a million keys would build the long one for each.
        let (mut single, mut many) = match self {
            History::Many(versions) if from < versions.last().at => (None, Some(Box::new(versions.since(from)))),
            _ => (Some(self.latest()).filter(|latest| from <= latest.at), None),
        };
        core::iter::from_fn(move || single.take().or_else(|| many.as_mut()?.next()))
    }

    /// Dead ones too, until they are swept.
    pub fn all(&self) -> impl Iterator<Item = Stored> {
        self.since(At::BEFORE_ALL)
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
        match self {
            History::Many(versions) => {
                debug_assert!(versions.last().at < at);
                Arc::make_mut(versions).push(Stored { at, version });
            }
            _ => {
                let first = self.latest();
                assert!(first.at < at, "versions come in order: {:?} then {at:?}", first.at);
                let mut versions = Versions::one(first);
                versions.push(Stored { at, version });
                *self = History::Many(Arc::new(versions));
            }
        }
    }

    /// The first and the last byte of the pack that [`History::push`] will add to.
    pub fn open_ends(&self) -> [u8; 2] {
        if let History::Many(versions) = self { versions.open_ends() } else { [0; 2] }
    }

    /// Takes the newest version away again; `false` when it was the only one (it stays, to be removed with its key).
    pub fn pop(&mut self) -> bool {
        match self {
            History::Many(versions) => {
                Arc::make_mut(versions).pop();
                self.settle();
                true
            }
            _ => false,
        }
    }

    /// The lowest floor at which something is dead.
    #[inline]
    pub fn dead_at(&self) -> i64 {
        match self {
            History::Many(versions) => versions.dead_at(),
            single => single.latest().dead_at(None),
        }
    }

    /// Drops what is dead at `floor`, `most` versions at most. Returns the dropped versions, with whether each one's value goes with it (a
    /// later version may share the bytes), and whether any version is left.
    pub fn compact(&mut self, floor: i64, most: usize) -> (Vec<(Stored, bool)>, bool) {
        let mut dead = Vec::new();
        let mut versions = self.all().peekable();
        while let Some(version) = versions.next() {
            let next = versions.peek();
            if floor < version.dead_at(next) || dead.len() == most {
                break; // Later versions die later.
            }
            let value = version.version.value();
            let shared = next.is_some_and(|next| next.version.value() == value);
            dead.push((version, !value.is_empty() && !shared));
        }
        drop(versions);
        let left = dead.last().is_none_or(|(last, _)| last.at != self.latest().at);
        if left && let History::Many(versions) = self {
            Arc::make_mut(versions).drop_oldest(dead.len());
            self.settle();
        }
        (dead, left)
    }

    /// Points every version that has its value at `from` to `to`, if the first one from position `at` on is such.
    pub fn relocate(&mut self, mut at: At, from: ValueRef, to: ValueRef) -> bool {
        // Versions that keep a value share its place; they follow each other.
        let sharing = |stored: &Stored| stored.version.value() == from && stored.version.is_live();
        if !self.since(at).next().is_some_and(|first| sharing(&first)) {
            return false;
        }
        // Dead ones before it too: the value is freed once, with the last of them all.
        while let Some(before) = self.floor(at.before()).filter(sharing) {
            at = before.at;
        }
        let moved: Vec<Stored> = self.since(at).take_while(sharing).collect();
        for Stored { at, version } in &moved {
            match self {
                History::Many(versions) => Arc::make_mut(versions).moved(*at, to),
                _ => *self = History::one(*at, Version { kind: VersionKind::Put(to), ..*version }),
            }
        }
        true
    }

    /// Stores a lone version the short way.
    fn settle(&mut self) {
        if let History::Many(versions) = self
            && versions.is_single()
        {
            let Stored { at, version } = versions.last();
            *self = History::one(at, version);
        }
    }
}

/// What the index knows about a set of keys without looking at them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeySummary {
    /// How many exist now.
    pub live: u64,
    /// The newest change of any of them.
    pub newest: i64,
    /// The lowest floor at which compaction finds something to drop.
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
