//! The history of a key with several versions. The newest version is stored directly, because most reads need it, and
//! the older ones are [packed](super::pack).
//!
//! Full packs are shared between clones of the store, so a key with a million versions is as cheap to update as any
//! other.

use super::pack::{self, pack, unpack};
use super::{Stored, VersionKind};
use crate::revision::At;
use crate::tree::{Summarize, Tree};
use crate::value::ValueRef;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

#[derive(Clone)]
struct Sealed(Arc<[u8]>);

impl Summarize for Sealed {
    type Summary = ();
    fn summarize(&self) {}
}

/// Two or more versions, or temporarily one.
#[derive(Clone)]
pub(crate) struct Versions {
    latest: Stored,
    /// The compact revision at which the oldest version dies.
    dead_at: i64,
    /// The pack of versions just before `latest`. It is empty only if there are no older versions.
    open: Vec<u8>,
    open_len: usize,
    /// The older packs, by the position of their first version. Never an empty tree.
    sealed: Option<Tree<At, Sealed>>,
}

impl Versions {
    pub fn one(only: Stored) -> Versions {
        Versions { latest: only, dead_at: only.dead_at(None), open: Vec::new(), open_len: 0, sealed: None }
    }

    pub fn is_single(&self) -> bool {
        self.open.is_empty()
    }

    pub fn last(&self) -> Stored {
        self.latest
    }

    /// Returns the lowest compact revision that removes one of these versions.
    pub fn dead_at(&self) -> i64 {
        self.dead_at
    }

    /// The newest version at `at` or before.
    #[inline]
    pub fn floor(&self, at: At) -> Option<Stored> {
        if self.latest.at <= at { Some(self.latest) } else { self.older(at) }
    }

    fn older(&self, at: At) -> Option<Stored> {
        let within = |pack| unpack(pack).take_while(|stored| stored.at <= at).last();
        within(&self.open).or_else(|| within(&self.sealed.as_ref()?.floor(&at)?.1.0))
    }

    /// Returns the versions at or after `at`, oldest first.
    pub fn since(&self, at: At) -> impl Iterator<Item = Stored> {
        let has_older = at < self.latest.at;
        let mut sealed = self.sealed.as_ref().filter(|_| has_older).map(|sealed| {
            let first = (At::BEFORE_ALL < at).then(|| sealed.floor(&at)).flatten();
            sealed.scan::<At, _>(first.map(|(first, _)| first), Bound::Unbounded, |()| true)
        });
        let mut pack = unpack(&[]);
        let mut open = has_older.then_some(&*self.open);
        let mut latest = Some(&self.latest);
        // A manual loop is faster here: checkpoints visit every version, and adapters would copy each several times.
        core::iter::from_fn(move || {
            loop {
                if let Some(stored) = pack.find(|stored| at <= stored.at) {
                    return Some(stored);
                }
                match sealed.as_mut().and_then(Iterator::next).map(|(_, pack)| &*pack.0).or_else(|| open.take()) {
                    Some(next) => pack = unpack(next),
                    None => return latest.take().filter(|latest| at <= latest.at).copied(),
                }
            }
        })
    }

    /// Visits all versions but the newest, oldest first.
    #[inline]
    pub fn for_each_older(&self, mut each: impl FnMut(Stored)) {
        if let Some(sealed) = &self.sealed {
            sealed.iter().for_each(|(_, pack)| unpack(&pack.0).for_each(&mut each));
        }
        unpack(&self.open).for_each(each);
    }

    pub fn open_ends(&self) -> [u8; 2] {
        [self.open.first(), self.open.last()].map(|byte| byte.copied().unwrap_or(0))
    }

    /// Appends a version.
    pub fn push(&mut self, next: Stored) {
        if self.is_single() {
            self.dead_at = self.latest.dead_at(Some(&next));
        }
        if self.open_len == crate::node_size::packed_max() {
            // A key that has filled one pack will probably fill the next, so keep the buffer.
            let mut full = core::mem::take(&mut self.open);
            self.seal(&full);
            full.clear();
            (self.open, self.open_len) = (full, 0);
        }
        pack::push(&mut self.open, &self.latest);
        self.open_len += 1;
        self.latest = next;
    }

    /// Removes the newest version.
    pub fn pop(&mut self) {
        let mut open = Vec::from_iter(unpack(&self.open));
        self.latest = open.pop().expect("there are two versions");
        if open.is_empty() {
            let newest = self.sealed.as_ref().and_then(Tree::last).map(|(first, _)| *first);
            open.extend(newest.into_iter().flat_map(|first| self.unseal(first)));
        }
        self.set_open(open);
        self.note_oldest();
    }

    /// Removes the `count` oldest versions. The newest version always stays.
    pub fn drop_oldest(&mut self, mut count: usize) {
        while 0 < count
            && let Some((&first, _)) = self.sealed.as_ref().and_then(Tree::first)
        {
            let oldest = self.unseal(first);
            self.seal(&pack(oldest.iter().copied().skip(count)));
            count = count.saturating_sub(oldest.len());
        }
        if 0 < count {
            assert!(count <= self.open_len, "{count} of {} older versions", self.open_len);
            self.set_open(unpack(&self.open).skip(count).collect());
        }
        self.note_oldest();
    }

    /// Records that the value of the put at `at` has moved to `to`.
    pub fn moved(&mut self, at: At, to: ValueRef) {
        let moved = |mut stored: Stored| {
            if stored.at == at {
                stored.version.kind = VersionKind::Put(to);
            }
            stored
        };
        if at == self.latest.at {
            self.latest = moved(self.latest);
        } else if unpack(&self.open).next().is_some_and(|first| first.at <= at) {
            self.open = pack(unpack(&self.open).map(moved));
        } else {
            let first = *self.sealed.as_ref().and_then(|sealed| sealed.floor(&at)).expect("the version exists").0;
            let versions = self.unseal(first);
            self.seal(&pack(versions.into_iter().map(moved)));
        }
    }

    fn set_open(&mut self, versions: Vec<Stored>) {
        self.open_len = versions.len();
        self.open = pack(versions.into_iter());
    }

    fn seal(&mut self, pack: &[u8]) {
        let Some(first) = unpack(pack).next() else { return };
        self.sealed.get_or_insert_with(Tree::new).insert(first.at, Sealed(pack.into()));
    }

    fn unseal(&mut self, first: At) -> Vec<Stored> {
        let pack = self.sealed.as_mut().and_then(|sealed| sealed.remove(&first)).expect("the pack exists");
        self.sealed.take_if(|sealed| sealed.len() == 0);
        unpack(&pack.0).collect()
    }

    fn note_oldest(&mut self) {
        let mut all = self.since(At::BEFORE_ALL);
        let dead_at = all.next().expect("a history is never empty").dead_at(all.next().as_ref());
        drop(all);
        self.dead_at = dead_at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Version;
    use proptest::prelude::*;

    fn versions(all: &[Stored]) -> Versions {
        let mut versions = Versions::one(all[0]);
        all[1..].iter().for_each(|next| versions.push(*next));
        versions
    }

    /// Generates ordered versions with tombstones, changing leases and numbers of any size.
    fn stored() -> impl Strategy<Value = Vec<Stored>> {
        let number = || prop_oneof![0..3i64, any::<i64>(), Just(i64::MIN), Just(i64::MAX)];
        let put = (number(), number(), number(), any::<[u32; 4]>()).prop_map(|(create, version, lease, value)| {
            let [segment, offset, len, crc] = value;
            Version { create, version, lease, kind: VersionKind::Put(ValueRef { segment, offset, len, crc }) }
        });
        let at = (prop_oneof![1..20i64, 1..i64::MAX], prop_oneof![0..2u32, any::<u32>()]);
        let version = prop_oneof![4 => put, 1 => Just(Version::TOMBSTONE)];
        prop::collection::btree_map(at, version, 1..60).prop_map(|all| {
            all.into_iter().map(|((main, sub), version)| Stored { at: At { main, sub }, version }).collect()
        })
    }

    proptest! {
        #[test]
        fn they_are_a_list_whatever_is_done_at_its_ends(
            mut all in stored(),
            steps in prop::collection::vec((0..4u8, 0..60usize), 0..8),
        ) {
            let mut versions = versions(&all);
            for (step, number) in steps {
                let (pinned, before, number) = (versions.clone(), all.clone(), number % all.len());
                match step {
                    0 => (versions.drop_oldest(number), all.drain(..number)).0,
                    1 => (0..number).for_each(|_| (versions.pop(), all.pop()).0),
                    2 if all[number].version.is_live() => {
                        all[number].version.kind = VersionKind::Put(ValueRef::EMPTY);
                        versions.moved(all[number].at, ValueRef::EMPTY);
                    }
                    _ => {
                        let Stored { at, version } = versions.last();
                        all.push(Stored { at: At::start_of(at.main + 1), version });
                        versions.push(all[all.len() - 1]);
                    }
                }
                prop_assert!(pinned.since(At::BEFORE_ALL).eq(before));
                prop_assert_eq!((versions.dead_at(), versions.is_single()), (all[0].dead_at(all.get(1)), all.len() == 1));
                for at in all.iter().flat_map(|stored| [stored.at, At::start_of(stored.at.main), At::end_of(stored.at.main)]) {
                    prop_assert_eq!(versions.floor(at), all.iter().copied().rfind(|stored| stored.at <= at));
                    prop_assert!(versions.since(at).eq(all.iter().copied().filter(|stored| at <= stored.at)));
                }
            }
        }
    }

    #[test]
    fn a_usual_version_takes_under_20_bytes() {
        let usual = |nth: i64| {
            let value = ValueRef { segment: 90, offset: 60 << 20, len: 4_000, crc: !0 };
            let version =
                Version { create: 1 << 30, version: 500 + nth, lease: i64::MAX, kind: VersionKind::Put(value) };
            Stored { at: At::start_of((1 << 31) + 5_000 * nth), version }
        };
        assert!(pack((0..16).map(usual)).len() < 16 * 20);
    }
}
