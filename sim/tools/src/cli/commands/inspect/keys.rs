//! Compares the keys and leases of members. A member that only lags has not diverged, so two members are compared at the revision
//! that both have reached.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::inspection::{Lease, State, Version};

/// Why members differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// They disagree about something that both have applied.
    Diverged,
    /// One has applied more entries.
    Lag,
}

impl Difference {
    pub fn name(self) -> &'static str {
        match self {
            Difference::Diverged => "DIVERGED",
            Difference::Lag => "lag",
        }
    }
}

/// The stored versions of a key, oldest first.
pub fn history<'s>(state: &'s State, key: &[u8]) -> &'s [Version] {
    let first = state.versions.partition_point(|it| it.key[..] < *key);
    &state.versions[first..state.versions.partition_point(|it| it.key[..] <= *key)]
}

/// The key as a read at `revision` returns it.
pub fn at<'s>(state: &'s State, key: &[u8], revision: i64) -> Option<&'s Version> {
    history(state, key).iter().rfind(|it| it.mod_revision <= revision).filter(|it| it.value.is_some())
}

/// The current keys with a prefix.
pub fn current<'s>(state: &'s State, prefix: &[u8]) -> Vec<&'s Version> {
    let newest = state.versions.chunk_by(|one, other| one.key == other.key).filter_map(<[_]>::last);
    newest.filter(|it| it.value.is_some() && it.key.starts_with(prefix)).collect()
}

/// What the key index says about a version. A value that the disk has lost is no difference between states.
fn indexed(it: &Version) -> impl PartialEq + use<> {
    (it.mod_revision, it.create_revision, it.version, it.lease, it.value)
}

fn compare_key(one: &State, other: &State, key: &[u8]) -> Option<Difference> {
    let common = if one.applied_index == other.applied_index { i64::MAX } else { one.revision.min(other.revision) };
    let compacted = one.compact_revision.max(other.compact_revision);
    let shared = |state| {
        let later = history(state, key).iter().filter(|it| compacted < it.mod_revision && it.mod_revision <= common);
        Vec::from_iter(at(state, key, compacted).into_iter().chain(later).map(indexed))
    };
    if compacted <= common && shared(one) != shared(other) {
        return Some(Difference::Diverged);
    }
    (at(one, key, i64::MAX).map(indexed) != at(other, key, i64::MAX).map(indexed)).then_some(Difference::Lag)
}

pub fn lease(state: &State, id: i64) -> Option<&Lease> {
    state.leases.binary_search_by_key(&id, |lease| lease.id).ok().map(|place| &state.leases[place])
}

/// Returns the items on which two of the states differ, those that have diverged first.
fn differing<T: Ord + Copy>(
    states: &[&State],
    items: BTreeSet<T>,
    compare: impl Fn(&State, &State, T) -> Option<Difference>,
) -> BTreeSet<(Difference, T)> {
    let pairs = || (1..).zip(states).flat_map(|(next, one)| states[next..].iter().map(move |other| (*one, *other)));
    items.into_iter().filter_map(|item| Some((pairs().filter_map(|(a, b)| compare(a, b, item)).min()?, item))).collect()
}

/// Returns the keys with a prefix on which the members differ.
pub fn differing_keys<'s>(states: &[&'s State], prefix: &[u8]) -> BTreeSet<(Difference, &'s [u8])> {
    let keys = states.iter().flat_map(|state| &state.versions).map(|it| &it.key[..]);
    differing(states, keys.filter(|key| key.starts_with(prefix)).collect(), compare_key)
}

/// Returns the IDs of the leases whose own set of keys does not match the keys that name them. No lag explains that.
fn miscounted_leases(state: &State) -> Vec<i64> {
    let mut counts = BTreeMap::new();
    for version in current(state, b"") {
        *counts.entry(version.lease).or_insert(0) += 1;
    }
    state.leases.iter().filter(|it| counts.get(&it.id).copied().unwrap_or(0) != it.keys).map(|it| it.id).collect()
}

/// Returns the IDs of the leases on which the members differ.
pub fn differing_leases(states: &[&State]) -> BTreeSet<(Difference, i64)> {
    let ids = states.iter().flat_map(|state| &state.leases).map(|lease| lease.id);
    let miscounted = BTreeSet::from_iter(states.iter().copied().flat_map(miscounted_leases));
    differing(states, ids.collect(), |one, other, id| {
        let may_lag = one.applied_index != other.applied_index && !miscounted.contains(&id);
        let kind = if may_lag { Difference::Lag } else { Difference::Diverged };
        (lease(one, id) != lease(other, id)).then_some(kind)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each version has a key, a revision and a checksum, which is 0 for a deletion.
    fn state(revision: i64, compact_revision: i64, versions: &[(&str, i64, u32)]) -> State {
        let version = |&(key, mod_revision, crc): &(&str, i64, u32)| {
            let value = (0 < crc).then_some((1, crc));
            Version { key: key.into(), mod_revision, value, ..Version::default() }
        };
        let versions = versions.iter().map(version).collect();
        State { applied_index: revision as u64, revision, compact_revision, versions, ..State::default() }
    }

    #[test]
    fn a_member_that_lags_or_has_compacted_less_has_not_diverged() {
        let full = state(5, 0, &[("a", 2, 1), ("a", 4, 2), ("b", 3, 1), ("b", 5, 0)]);
        let lag = Difference::Lag;
        let diverged = Difference::Diverged;
        for (other, expected) in [
            (full.clone(), vec![]),
            (state(5, 5, &[("a", 4, 2)]), vec![]),
            (state(3, 0, &[("a", 2, 1), ("b", 3, 1)]), vec![(lag, "a"), (lag, "b")]),
            (state(3, 0, &[("a", 2, 1), ("b", 3, 9)]), vec![(diverged, "b"), (lag, "a")]),
            (state(5, 0, &[("a", 2, 9), ("a", 4, 2), ("b", 3, 1), ("b", 5, 0)]), vec![(diverged, "a")]),
            (state(5, 5, &[("a", 4, 2), ("b", 3, 1)]), vec![(diverged, "b")]),
            (state(9, 8, &[("a", 7, 3)]), vec![(lag, "a")]),
        ] {
            let expected = BTreeSet::from_iter(expected.into_iter().map(|(kind, key)| (kind, key.as_bytes())));
            assert_eq!(differing_keys(&[&full, &other], b""), expected, "{other:?}");
        }
    }

    #[test]
    fn a_lease_that_lacks_one_of_its_keys_has_diverged_also_on_a_member_that_lags() {
        let with_lease = |revision, versions: &[(&str, i64, u32)], keys| {
            let mut state = state(revision, 0, versions);
            state.versions.iter_mut().for_each(|version| version.lease = 7);
            State { leases: vec![Lease { id: 7, ttl_seconds: 5, checkpointed_seconds: 0, keys }], ..state }
        };
        let full = with_lease(3, &[("a", 2, 1), ("b", 3, 1)], 2);
        for (keys, expected) in [(1, Difference::Lag), (0, Difference::Diverged)] {
            let lagging = with_lease(2, &[("a", 2, 1)], keys);
            assert_eq!(differing_leases(&[&full, &lagging]), BTreeSet::from([(expected, 7)]));
        }
    }
}
