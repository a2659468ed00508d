//! Generates random transactions that use every feature: all kinds of comparison, both branches, reads of past and
//! future revisions, serializable reads, deletes, nested transactions and leases.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use evenkeel_check::history::*;
use evenkeel_check::{LeaseId, Revision};

use super::client::Client;

/// The maximum nesting depth.
const DEPTH_MAX: u32 = 2;
/// The maximum number of comparisons.
const GUARDS_MAX: u64 = 3;
/// The maximum number of operations in one branch.
const OPERATIONS_MAX: u64 = 4;
/// The maximum number of revisions that a read or a comparison goes back.
const BACK_MAX: u64 = 30;
/// The distance to a future revision, large enough that the revision does not exist.
const AHEAD: i64 = 1_000_000;

/// The fraction of transactions that contain only serializable reads.
const LOCAL: f64 = 0.12;

/// The keys and ranges that a transaction already writes.
#[derive(Default)]
struct Written {
    keys: BTreeSet<Bytes>,
    spans: Vec<KeyRange>,
}

impl Written {
    /// Reserves `key` for a write. Returns false if the transaction already writes it.
    fn one(&mut self, key: &Bytes) -> bool {
        !self.spans.iter().any(|span| span.contains(key)) && self.keys.insert(key.clone())
    }

    /// Reserves `keys` for a range deletion. Returns false if the range contains a key that is already reserved.
    fn several(&mut self, keys: &KeyRange) -> bool {
        let free = !self.keys.iter().any(|key| keys.contains(key));
        if free {
            self.spans.push(keys.clone());
        }
        free
    }
}

impl Client {
    /// Generates a random transaction.
    pub(super) fn any_txn(&self) -> Txn {
        if self.chance("any-local", LOCAL) {
            return self.local_txn();
        }
        self.some_txn(DEPTH_MAX, &mut Written::default())
    }

    /// Generates a transaction that keeps the value or the lease of an existing key while it puts the other. Its first
    /// put has a unique value, which identifies the transaction.
    pub(super) fn partial_put(&self) -> Txn {
        let first = self.key();
        let key = self.key();
        let mut success = vec![TxnOp::Put(Put { key: first.clone(), value: self.value(), ..Put::default() })];
        let (value, lease) = match self.below("partial", 3) {
            0 => (Put::KEEP_VALUE, self.some_lease()),
            1 => (self.value(), LeaseId::KEEP),
            _ => (Put::KEEP_VALUE, LeaseId::KEEP),
        };
        if key != first {
            success.push(TxnOp::Put(Put { key: key.clone(), value, lease, prev_kv: self.chance("partial", 0.3) }));
        }
        let exists = Compare { keys: KeyRange::one(key), relation: Relation::Greater, target: Target::Version(0) };
        Txn { compares: vec![exists], success, failure: Vec::new() }
    }

    /// Generates a transaction of serializable reads, which any member can serve from its local state.
    fn local_txn(&self) -> Txn {
        let read = || TxnOp::Range(Range { serializable: true, ..self.read_inside() });
        let success = (0..1 + self.below("any-local", OPERATIONS_MAX)).map(|_| read()).collect();
        let compares = (0..self.below("any-local", 2)).map(|_| self.guard()).collect();
        Txn { compares, success, failure: vec![read()] }
    }

    /// Generates a transaction. `written` tracks the writes so far, because no key may be written twice.
    fn some_txn(&self, depth: u32, written: &mut Written) -> Txn {
        let compares = (0..self.below("any", GUARDS_MAX + 1)).map(|_| self.guard()).collect();
        // Only one branch runs, but both are checked for duplicate keys together with the enclosing transaction.
        let success = self.branch(depth, written);
        let failure = if self.chance("any", 0.5) { self.branch(depth, written) } else { Vec::new() };
        Txn { compares, success, failure }
    }

    fn branch(&self, depth: u32, written: &mut Written) -> Vec<TxnOp> {
        let count = 1 + self.below("any", OPERATIONS_MAX);
        (0..count).filter_map(|_| self.operation_inside(depth, written)).collect()
    }

    fn operation_inside(&self, depth: u32, written: &mut Written) -> Option<TxnOp> {
        Some(match self.below("any", 10) {
            0..4 => {
                let key = Some(self.key()).filter(|key| written.one(key))?;
                let prev_kv = self.chance("any", 0.3);
                TxnOp::Put(Put { key, value: self.value(), lease: self.some_lease(), prev_kv })
            }
            4..7 => TxnOp::Range(self.read_inside()),
            7..9 => {
                let share = self.group.knobs.txn_spans.0;
                let keys = if 0.0 < share && self.chance("any-span", share) {
                    Some(self.keys()).filter(|keys| written.several(keys))?
                } else {
                    KeyRange::one(Some(self.key()).filter(|key| written.one(key))?)
                };
                TxnOp::DeleteRange(DeleteRange { keys, prev_kv: self.chance("any", 0.5) })
            }
            _ if depth > 0 => TxnOp::Txn(Box::new(self.some_txn(depth - 1, written))),
            _ => return None,
        })
    }

    /// Generates a read for a transaction. Most reads see the transaction's own writes so far. Some read a past
    /// revision, which may be compacted, and a few read a future one. If a read fails, the transaction must have no
    /// effect.
    fn read_inside(&self) -> Range {
        let newest = self.shared.newest.load(Ordering::Relaxed);
        let revision = match self.below("any", 10) {
            0..3 => Revision((newest - self.below("any", BACK_MAX) as i64).max(1)),
            3 => Revision((self.shared.compacted.load(Ordering::Relaxed) - 1).max(1)),
            4 if self.chance("any", 0.2) => Revision(newest + AHEAD),
            _ => Revision(0),
        };
        let count_only = self.chance("any", 0.1);
        Range { revision, count_only, ..Range::of(self.keys()) }
    }

    fn guard(&self) -> Compare {
        let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
        let newest = self.shared.newest.load(Ordering::Relaxed);
        let recent = Revision((newest - self.below("any", BACK_MAX) as i64).max(0));
        let target = match self.below("any", 6) {
            0 => Target::Version(self.below("any", 4) as i64),
            1 => Target::Created(recent),
            2 => Target::Modified(recent),
            3 => Target::Modified(Revision(0)),
            4 => Target::Value(crate::cluster::convert::unique_value(self.id.0, self.below("any", 50), 0)),
            _ => Target::Lease(LeaseId::NONE),
        };
        let keys = if self.chance("any", 0.8) { KeyRange::one(self.key()) } else { self.keys() };
        Compare { keys, relation: relations[self.below("any", 4) as usize], target }
    }
}
