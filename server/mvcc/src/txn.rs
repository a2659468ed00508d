//! Evaluates transactions in three passes.
//!
//! 1. *Decide.* All comparisons, including those of nested transactions, are evaluated against the state before the
//!    transaction. Writes within the transaction do not affect them.
//! 2. *Check.* The operations of the selected branches are validated in order against the same state. The first invalid
//!    operation rejects the transaction.
//! 3. *Execute.* The operations run in order in one revision, and each sees the effects of the previous ones. An
//!    operation can still fail here if an earlier one removed something that it needs. The transaction is then
//!    rejected, and the [`Writer`] rolls it back.
//!
//! Each pass depends only on the state and the transaction, so all members reach the same result.

use crate::command::{Compare, CompareResult, CompareTarget, Op, Outcome, Response, Txn};
use crate::error::Error;
use crate::guarded::Guarded;
use crate::history::Row;
use crate::revision::Revision;
use crate::store::Store;
use crate::txn_check::TXN_DEPTH_MAX;
use crate::value::{self, Values};
use crate::write::Writer;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// Whether the comparisons hold, for the transaction and each nested one, in execution order.
struct Decisions {
    all: Vec<bool>,
    next: usize,
}

impl Decisions {
    fn rewind(&mut self) -> &mut Decisions {
        self.next = 0;
        self
    }

    /// Consumes the next decision, and returns it with the branch of `txn` that it selects.
    fn branch<'a>(&mut self, txn: &'a Txn) -> (bool, &'a [Op]) {
        let succeeded = self.all[self.next];
        self.next += 1;
        (succeeded, if succeeded { &txn.success } else { &txn.failure })
    }
}

impl Store {
    /// Evaluates a read-only transaction, with the same response as if it were applied. Any writes in it run on a
    /// temporary clone and are discarded.
    pub fn read_only_txn<V: Values>(&self, txn: &Txn, values: &V) -> Result<Result<Response, Error>, V::Error> {
        let mut store = self.clone();
        let mut writer = Writer::begin(&mut store);
        writer.txn(txn, values)
    }

    pub(crate) fn apply_txn<V: Values>(&mut self, txn: &Txn, values: &V) -> Result<Outcome, V::Error> {
        let mut writer = Writer::begin(self);
        let result = match Guarded::of(txn) {
            Some(guarded) => writer.guarded(&guarded, values),
            None => writer.txn(txn, values),
        };
        match result {
            Ok(Ok(response)) => {
                let events = writer.commit();
                Ok(self.done(response, events))
            }
            Ok(Err(error)) => {
                writer.rollback();
                Ok(self.rejected(error))
            }
            Err(error) => {
                writer.rollback();
                Err(error)
            }
        }
    }

    fn decide<V: Values>(
        &self,
        txn: &Txn,
        depth: usize,
        decisions: &mut Decisions,
        values: &V,
    ) -> Result<Result<(), Error>, V::Error> {
        if TXN_DEPTH_MAX <= depth {
            return Ok(Err(Error::TooManyOps));
        }
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.holds(compare, values)?;
        }
        decisions.all.push(succeeded);
        for op in if succeeded { &txn.success } else { &txn.failure } {
            if let Op::Txn(nested) = op
                && let Err(error) = self.decide(nested, depth + 1, decisions, values)?
            {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    }

    /// Whether a condition holds for every key of its interval now.
    fn holds<V: Values>(&self, compare: &Compare, values: &V) -> Result<bool, V::Error> {
        let interval = &compare.interval;
        let scan = self.keys.scan(Some(&*interval.start), interval.upper(), |keys| 0 < keys.live);
        let mut empty = true;
        for (key, history) in scan {
            let Some(row) = history.latest().row(key) else { continue };
            empty = false;
            if !compare.holds_for(&row, values)? {
                return Ok(false);
            }
        }
        Ok(!empty || compare.holds_for_none())
    }

    /// Returns the error of the first operation that is invalid in the current state.
    fn check_ops(&self, txn: &Txn, decisions: &mut Decisions) -> Result<(), Error> {
        let (_, ops) = decisions.branch(txn);
        for op in ops {
            match op {
                Op::Range(query) => {
                    Store::check_range(query)?;
                    // A negative revision means "current" in a standalone range, but counts as compacted here.
                    if query.revision != 0 && query.revision < self.compacted {
                        return Err(Error::Compacted { compacted: self.compacted() });
                    }
                    self.readable(query.revision, self.revision)?;
                }
                Op::Put(put) => {
                    self.check_put_now(put)?;
                    if (put.ignore_value || put.ignore_lease) && self.row(&put.key, self.revision).is_none() {
                        return Err(Error::KeyNotFound);
                    }
                }
                Op::DeleteRange(delete) => Store::check_delete(delete)?,
                Op::Txn(nested) => self.check_ops(nested, decisions)?,
            }
        }
        Ok(())
    }
}

impl Compare {
    /// Whether this comparison reads the row's value. Values of different lengths are unequal without being read.
    pub fn reads_value_of(&self, row: &Row) -> bool {
        let CompareTarget::Value(bytes) = &self.target else { return false };
        let is_equality = matches!(self.result, CompareResult::Equal | CompareResult::NotEqual);
        !is_equality || row.value.len as usize == bytes.len()
    }

    fn holds_for<V: Values>(&self, row: &Row, values: &V) -> Result<bool, V::Error> {
        let ordering = match &self.target {
            CompareTarget::Version(version) => row.version.cmp(version),
            CompareTarget::Create(revision) => row.create.0.cmp(revision),
            CompareTarget::Mod(revision) => row.modified.0.cmp(revision),
            CompareTarget::Lease(lease) => row.lease.0.cmp(lease),
            CompareTarget::Value(_) if !self.reads_value_of(row) => return Ok(self.result == CompareResult::NotEqual),
            CompareTarget::Value(bytes) => (*value::load(values, &row.value)?).cmp(bytes),
        };
        Ok(self.result.accepts(ordering))
    }

    fn holds_for_none(&self) -> bool {
        match self.target {
            CompareTarget::Version(number)
            | CompareTarget::Create(number)
            | CompareTarget::Mod(number)
            | CompareTarget::Lease(number) => self.result.accepts(0.cmp(&number)),
            CompareTarget::Value(_) => false,
        }
    }
}

impl CompareResult {
    fn accepts(self, ordering: Ordering) -> bool {
        match self {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::NotEqual => ordering.is_ne(),
            CompareResult::Greater => ordering.is_gt(),
            CompareResult::Less => ordering.is_lt(),
        }
    }
}

impl Writer<'_> {
    /// Runs all three passes. After an error, the writer must be rolled back.
    fn txn<V: Values>(&mut self, txn: &Txn, values: &V) -> Result<Result<Response, Error>, V::Error> {
        let mut decisions = Decisions { all: Vec::new(), next: 0 };
        if let Err(error) = self.store.decide(txn, 0, &mut decisions, values)? {
            return Ok(Err(error));
        }
        if let Err(error) = self.store.check_ops(txn, decisions.rewind()) {
            return Ok(Err(error));
        }
        self.ops(txn, decisions.rewind(), values)
    }

    fn ops<V: Values>(
        &mut self,
        txn: &Txn,
        decisions: &mut Decisions,
        values: &V,
    ) -> Result<Result<Response, Error>, V::Error> {
        let (succeeded, ops) = decisions.branch(txn);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            let response = match op {
                Op::Range(query) => self.store.range_seen(query, self.seen(), values)?.map(Response::Range),
                Op::Put(put) => self.put(put),
                Op::DeleteRange(delete) => self.delete_range(delete),
                Op::Txn(nested) => self.ops(nested, decisions, values)?,
            };
            match response {
                Ok(response) => responses.push((response, Revision(self.seen()))),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(Response::Txn { succeeded, responses }))
    }
}
