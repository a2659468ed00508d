//! The reference model of the space quota. It computes a member's usage from the model's versions, so it does not rely
//! on the member's own accounting. The member reports only its compact revision, its number of leases and its alarms.

use std::collections::{BTreeMap, VecDeque};

use crate::history::*;
use crate::ids::*;
use crate::model::Model;

/// The cost of a put in addition to its key and value, as in etcd.
const PUT_BYTES: u64 = 256;
/// The cost of a lease, and that of a stored version in addition to its key and value.
const ITEM_BYTES: u64 = 64;
/// The number of states that are kept for each member.
const STATES_KEPT: usize = 1 << 12;

/// The parts of a member's state that decide which requests it accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// The applied index at which they took these values.
    pub index: Index,
    /// The compact revision.
    pub compacted: Revision,
    /// The number of leases.
    pub leases: u64,
    /// Whether a NOSPACE alarm is active.
    pub is_alarmed: bool,
    /// Whether the member is a learner, or `None` if its state does not list it.
    pub is_learner: Option<bool>,
}

/// Returns the bytes that a request counts against the quota, or `None` if the quota never rejects it.
pub(super) fn cost(request: &Request) -> Option<u64> {
    fn of_put(put: &Put) -> u64 {
        let value = if put.value == Put::KEEP_VALUE { 0 } else { put.value.len() };
        (put.key.len() + value) as u64 + PUT_BYTES
    }
    fn of_txn(txn: &Txn) -> u64 {
        let of_op = |op: &TxnOp| match op {
            TxnOp::Put(put) => of_put(put),
            TxnOp::Txn(txn) => of_txn(txn),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
        };
        u64::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
    }
    match request {
        Request::Put(put) => Some(of_put(put)),
        Request::Txn(txn) => Some(of_txn(txn)).filter(|cost| 0 < *cost),
        Request::LeaseGrant { .. } => Some(ITEM_BYTES),
        _ => None,
    }
}

fn bytes(truth: &Model, revision: Revision, compacted: Revision, leases: u64, with_deletions: bool) -> u64 {
    let versions = truth.retained(revision, compacted, with_deletions);
    versions.map(|(key, value)| (key.len() + value) as u64 + ITEM_BYTES).sum::<u64>() + leases * ITEM_BYTES
}

/// The recent states of all members.
#[derive(Clone, Debug, Default)]
pub(super) struct Admissions {
    /// Each member's states, oldest first, with the time at which each began.
    states: BTreeMap<MemberId, VecDeque<(u64, Admission)>>,
    /// The state with the highest index, and the time since which its alarm has been as it is.
    newest: Option<(Admission, u64)>,
}

impl Admissions {
    /// Records a member's new state. Returns whether it is the first to show that the alarm was raised.
    pub fn changed(&mut self, now: u64, member: MemberId, state: Admission) -> bool {
        let states = self.states.entry(member).or_default();
        states.push_back((now, state));
        if STATES_KEPT < states.len() {
            states.pop_front();
        }
        let (newest, since) = self.newest.get_or_insert((state, now));
        if state.index <= newest.index {
            return false;
        }
        let has_changed = std::mem::replace(newest, state).is_alarmed != state.is_alarmed;
        if has_changed {
            *since = now;
        }
        has_changed && state.is_alarmed
    }

    /// Returns the states that the member, or any for [`MemberId::ANY`], has had at or after `since`.
    pub fn since(&self, member: MemberId, since: u64) -> impl Iterator<Item = Admission> {
        let members = self.states.iter().filter(move |(of, _)| member == MemberId::ANY || **of == member);
        members.flat_map(move |(_, states)| {
            let first = states.partition_point(|(began, _)| *began < since).saturating_sub(1);
            states.range(first..).map(|(_, state)| *state)
        })
    }

    pub fn was_alarmed(&self, member: MemberId, since: u64) -> bool {
        self.since(member, since).any(|state| state.is_alarmed)
    }

    /// Returns whether every entry that was proposed since then comes after an alarm and before its end.
    pub fn is_alarmed_since(&self, since: u64) -> bool {
        self.newest.is_some_and(|(state, began)| state.is_alarmed && began < since)
    }

    /// Returns an upper bound on the member's usage at any time since `since`.
    pub fn most_bytes(&self, member: MemberId, since: u64, truth: &Model) -> u64 {
        let compacted = self.since(member, since).map(|state| state.compacted).min().unwrap_or_default();
        let leases = self.since(member, since).map(|state| state.leases).max().unwrap_or(0);
        bytes(truth, truth.head(), compacted, leases, true)
    }

    /// Returns a lower bound on the member's usage since `since`, when it was at `revision`.
    pub fn least_bytes(&self, member: MemberId, since: u64, revision: Revision, truth: &Model) -> u64 {
        let compacted = self.since(member, since).map(|state| state.compacted).max().unwrap_or_default();
        let leases = self.since(member, since).map(|state| state.leases).min().unwrap_or(0);
        // A compaction beyond `revision` may have removed any of its versions.
        if revision < compacted { 0 } else { bytes(truth, revision, compacted, leases, false) }
    }
}
