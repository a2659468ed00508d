//! The coverage of a run, which shows whether a search still reaches anything new. It consists of three bitmaps with 65,536 slots each:
//!
//! - *States* are abstract states of the cluster. Each member contributes whether it is up, its role, the rank of its
//!   term, the lag of its commit index and applied index, and its release. The members are sorted, so that they are
//!   interchangeable.
//! - *Messages* are pairs of consecutive message kinds on one link, with the roles of both ends.
//! - *Points* are the failpoints that were reached, combined with each fault that was active.
//!
//! Recording coverage never affects a run.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use evenkeel_raft::ready::Role;
use evenkeel_types::env::MessageKind;

/// The number of slots in one bitmap.
const PLACES: usize = 1 << 16;
/// The number of bitmaps.
const MAPS: usize = 3;
const STATES: usize = 0;
const MESSAGES: usize = 1;
const POINTS: usize = 2;

/// One member's part of a cluster state.
#[derive(Clone, Copy, Debug)]
pub struct MemberState {
    /// Whether its process is running.
    pub up: bool,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// Its commit index.
    pub committed: u64,
    /// Its applied index.
    pub applied: u64,
    /// Its release, such as `3.6`.
    pub release: Option<&'static str>,
}

/// The coverage bitmaps of one run.
#[derive(Default)]
pub struct Coverage(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    maps: [Vec<u64>; MAPS],
    roles: BTreeMap<u64, u8>,
    last: BTreeMap<(u64, u64), u8>,
    faults: BTreeMap<&'static str, u32>,
    /// The failpoints already recorded under all active faults, by the address and length of their names. This is the
    /// fast path for most visits. The list has about a dozen entries.
    seen: Vec<(usize, usize)>,
}

/// Hashes bytes to a slot.
fn place(bytes: impl IntoIterator<Item = u8>) -> usize {
    let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, hash);
    ((hash ^ hash >> 32 ^ hash >> 16) as usize) % PLACES
}

/// Maps a lag to one of five buckets.
fn bucket(lag: u64) -> u8 {
    match lag {
        0 => 0,
        1 => 1,
        2..8 => 2,
        8..64 => 3,
        _ => 4,
    }
}

impl Inner {
    fn hit(&mut self, map: usize, bytes: impl IntoIterator<Item = u8>) {
        let place = place(bytes);
        let map = &mut self.maps[map];
        map.resize(PLACES / 64, 0);
        map[place / 64] |= 1 << (place % 64);
    }
}

impl Coverage {
    fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records a member's new role.
    pub fn role_changed(&self, node: u64, role: Role) {
        self.with(|inner| inner.roles.insert(node, role as u8));
    }

    /// Records the arrival of a message.
    pub fn message(&self, from: u64, to: u64, kind: MessageKind) {
        self.with(|inner| {
            let role = |node| inner.roles.get(&node).copied().unwrap_or(u8::MAX);
            let roles = [role(from), role(to)];
            let before = inner.last.insert((from, to), kind as u8).unwrap_or(u8::MAX);
            inner.hit(MESSAGES, [kind as u8, before, roles[0], roles[1]]);
        });
    }

    /// Records that a member reached a failpoint.
    pub fn point(&self, name: &'static str) {
        self.with(|inner| {
            let place = (name.as_ptr().addr(), name.len());
            if inner.seen.contains(&place) {
                return;
            }
            inner.seen.push(place);
            // Saved results refer to a renamed failpoint by the hash of its old name.
            let name = evenkeel_scenario::renamed::FAILPOINTS.old(name);
            let faults: Vec<&'static str> = inner.faults.keys().copied().collect();
            for fault in faults.into_iter().chain([""]) {
                inner.hit(POINTS, name.bytes().chain([0]).chain(fault.bytes()));
            }
        });
    }

    /// Records that a step with this verb became active.
    pub fn begins(&self, verb: &'static str) {
        self.with(|inner| {
            inner.seen.clear();
            *inner.faults.entry(verb).or_default() += 1;
        });
    }

    /// Records that a step with this verb ended.
    pub fn ends(&self, verb: &'static str) {
        self.with(|inner| {
            let left = inner.faults.get(verb).copied().unwrap_or(0).saturating_sub(1);
            if left == 0 {
                inner.faults.remove(verb)
            } else {
                inner.faults.insert(verb, left)
            };
        });
    }

    /// Records the current state of the cluster.
    pub fn state(&self, members: impl Iterator<Item = MemberState>) {
        let members: Vec<MemberState> = members.collect();
        let mut terms: Vec<u64> = members.iter().map(|member| member.term).collect();
        terms.sort_unstable();
        terms.dedup();
        let newest = members.iter().map(|member| member.committed).max().unwrap_or(0);
        let mut rows: Vec<[u8; 6]> = members
            .iter()
            .map(|member| {
                let rank = terms.len() - terms.partition_point(|term| *term < member.term);
                [
                    u8::from(member.up),
                    member.role as u8,
                    rank.min(3) as u8,
                    bucket(newest - member.committed),
                    bucket(member.committed.saturating_sub(member.applied)),
                    member.release.and_then(|release| release.bytes().last()).unwrap_or(0),
                ]
            })
            .collect();
        rows.sort_unstable();
        self.with(|inner| inner.hit(STATES, rows.into_iter().flatten()));
    }

    /// Returns every slot that was hit. The low 16 bits are the slot, and the bits above them are the bitmap's number.
    pub fn places(&self) -> Vec<u32> {
        self.with(|inner| {
            let mut places = Vec::new();
            for (map, words) in inner.maps.iter().enumerate() {
                for (at, word) in words.iter().enumerate().filter(|(_, word)| **word != 0) {
                    let bits = (0..64).filter(|bit| word & (1 << bit) != 0);
                    places.extend(bits.map(|bit| ((map * PLACES) + at * 64 + bit) as u32));
                }
            }
            places
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(role: Role, term: u64, committed: u64) -> MemberState {
        MemberState { up: true, role, term, committed, applied: committed, release: Some("3.7") }
    }

    #[test]
    fn states_do_not_depend_on_names_or_absolute_numbers() {
        let of = |members: &[MemberState]| {
            let coverage = Coverage::default();
            coverage.state(members.iter().copied());
            coverage.places()
        };
        let one = of(&[member(Role::Leader, 3, 10), member(Role::Follower, 3, 9), member(Role::Follower, 2, 10)]);
        let same = of(&[member(Role::Follower, 7, 40), member(Role::Follower, 8, 39), member(Role::Leader, 8, 40)]);
        let other = of(&[member(Role::Leader, 3, 10), member(Role::Follower, 3, 9), member(Role::Follower, 3, 10)]);
        assert_eq!(one, same);
        assert_ne!(one, other);
        assert_eq!(one.len(), 1);
    }

    #[test]
    fn a_point_under_a_fault_is_another_place() {
        let coverage = Coverage::default();
        coverage.point("wal.synced");
        let before = coverage.places();
        coverage.begins("pause");
        coverage.point("wal.synced");
        assert_eq!((before.len(), coverage.places().len()), (1, 2));
        coverage.ends("pause");
        coverage.point("wal.synced");
        assert_eq!(coverage.places().len(), 2);
        assert!(coverage.places().iter().all(|place| *place as usize / PLACES == POINTS));
    }
}
