//! The commands, queries and responses of the store. These are plain data types, which other modules execute.

use crate::error::Error;
use crate::event::RevisionEvents;
use crate::history::Row;
use crate::interval::{Interval, Key};
use crate::revision::{LeaseId, Revision};
use crate::value::ValueRef;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The effect of a committed Raft entry on keys and leases.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Sets the value of a key.
    Put(Put),
    /// Deletes the keys in an interval.
    DeleteRange(DeleteRange),
    /// Executes a transaction.
    Txn(Txn),
    /// Compacts the revision history.
    Compact {
        /// The new compact revision, which is the oldest revision that stays readable.
        revision: Revision,
    },
    /// Creates a lease.
    LeaseGrant {
        /// The lease ID. The proposer chooses one if the client did not.
        id: LeaseId,
        /// The TTL. The proposer raises it to the minimum TTL.
        ttl_seconds: i64,
    },
    /// Deletes a lease and all keys attached to it.
    LeaseRevoke {
        /// The lease.
        id: LeaseId,
        /// If set, the lease is revoked only if the entry with this index granted it. This protects a later lease with
        /// the same ID.
        granted_at: Option<u64>,
    },
    /// Records the remaining TTLs of leases. Leases that no longer exist are skipped.
    LeaseCheckpoint(
        /// The leases.
        Vec<LeaseCheckpoint>,
    ),
}

/// The remaining TTL of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCheckpoint {
    /// The lease.
    pub id: LeaseId,
    /// The remaining TTL. 0 restores the full TTL.
    pub remaining_seconds: i64,
    /// If set, the checkpoint applies only if the entry with this index granted the lease.
    pub granted_at: Option<u64>,
}

/// Sets the value of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Put {
    /// The key.
    pub key: Key,
    /// The location of the value in the WAL.
    pub value: ValueRef,
    /// The lease to attach the key to, or [`LeaseId::NONE`].
    pub lease: LeaseId,
    /// Return the previous row in the response.
    pub prev_kv: bool,
    /// Keep the key's current value.
    pub ignore_value: bool,
    /// Keep the key's current lease.
    pub ignore_lease: bool,
}

/// Deletes the keys in an interval.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteRange {
    /// The interval.
    pub interval: Interval,
    /// Return the deleted rows in the response.
    pub prev_kv: bool,
}

/// A range request: the interval to read, the revision, the sort order and filters.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeQuery {
    /// The interval.
    pub interval: Interval,
    /// The revision to read at. 0 or less means the current revision.
    pub revision: i64,
    /// The maximum number of rows to return. 0 or less means no limit.
    pub limit: i64,
    /// The order of the rows.
    pub order: SortOrder,
    /// The field to sort by.
    pub target: SortTarget,
    /// Omit values. Leases are omitted too, unless the rows are sorted by value.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Omit rows last modified before this revision. 0 disables this filter, and likewise the next three.
    pub min_mod: i64,
    /// Omit rows last modified after this revision.
    pub max_mod: i64,
    /// Omit rows created before this revision.
    pub min_create: i64,
    /// Omit rows created after this revision.
    pub max_create: i64,
}

impl RangeQuery {
    /// Returns a query for all rows of an interval at the current revision, in key order.
    pub fn all(interval: Interval) -> RangeQuery {
        RangeQuery {
            interval,
            revision: 0,
            limit: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod: 0,
            max_mod: 0,
            min_create: 0,
            max_create: 0,
        }
    }
}

/// The order of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortOrder {
    /// Key order. If the target is not the key, the rows are sorted by it in ascending order.
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// The field to sort by. Rows with equal fields stay in key order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    Key,
    /// The version.
    Version,
    /// The create revision.
    Create,
    /// The modification revision.
    Mod,
    /// The value's bytes.
    Value,
}

impl SortOrder {
    /// Converts the protobuf enum value.
    pub fn from_wire(number: i32) -> Result<SortOrder, Error> {
        [SortOrder::None, SortOrder::Ascend, SortOrder::Descend]
            .get(usize::try_from(number).map_err(|_| Error::InvalidSort)?)
            .copied()
            .ok_or(Error::InvalidSort)
    }
}

impl SortTarget {
    /// Converts the protobuf enum value.
    pub fn from_wire(number: i32) -> Result<SortTarget, Error> {
        [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value]
            .get(usize::try_from(number).map_err(|_| Error::InvalidSort)?)
            .copied()
            .ok_or(Error::InvalidSort)
    }
}

/// A transaction: evaluates comparisons, then executes one of two lists of operations in a single revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Txn {
    /// The conditions for `success`. All conditions, including those of nested transactions, are evaluated before any
    /// operation runs.
    pub compare: Vec<Compare>,
    /// The operations to execute if all conditions hold.
    pub success: Vec<Op>,
    /// The operations to execute otherwise.
    pub failure: Vec<Op>,
}

impl Txn {
    /// Returns whether both branches contain only ranges, so that the transaction needs no Raft entry. A nested
    /// transaction counts as a write, as in etcd.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, Op::Range(_)))
    }
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    /// Read.
    Range(RangeQuery),
    /// Write.
    Put(Put),
    /// Delete.
    DeleteRange(DeleteRange),
    /// A nested transaction.
    Txn(Txn),
}

/// A condition that must hold for every key in an interval. If there is no such key, it is evaluated for a missing key.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare {
    /// The keys.
    pub interval: Interval,
    /// The comparison operator. The key's field is the left operand.
    pub result: CompareResult,
    /// The field and what it is compared with.
    pub target: CompareTarget,
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareResult {
    /// The field equals the operand.
    Equal,
    /// The field is greater than the operand.
    Greater,
    /// The field is less than the operand.
    Less,
    /// The field differs from the operand.
    NotEqual,
}

/// The field to compare, with its operand. For a missing key, every numeric field is 0 and every value comparison
/// fails.
#[derive(Clone, Debug, PartialEq)]
pub enum CompareTarget {
    /// The version.
    Version(i64),
    /// The create revision.
    Create(i64),
    /// The modification revision.
    Mod(i64),
    /// The value's bytes.
    Value(Vec<u8>),
    /// The lease.
    Lease(i64),
}

/// The result of a range request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    /// The rows, in the requested order.
    pub rows: Vec<Row>,
    /// The number of keys in the interval at the requested revision, ignoring the limit and the filters.
    pub count: i64,
    /// Whether the limit omitted any rows.
    pub more: bool,
    /// The store's current revision at the time of the read, regardless of the requested revision.
    pub revision: Revision,
}

/// The response to a command, or to one operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The response to a put.
    Put {
        /// The previous row, if it was requested and the key existed.
        prev: Option<Row>,
    },
    /// The response to a deletion.
    DeleteRange {
        /// The number of deleted keys.
        deleted: i64,
        /// The deleted rows, if they were requested.
        prev: Vec<Row>,
    },
    /// The response to a range inside a transaction.
    Range(RangeResult),
    /// The response to a transaction.
    Txn {
        /// Whether the comparisons held.
        succeeded: bool,
        /// The responses to the operations of the executed branch, each with the revision that it saw.
        responses: Vec<(Response, Revision)>,
    },
    /// The response to a compaction.
    Compact,
    /// The response to a lease grant.
    LeaseGrant {
        /// The lease ID.
        id: LeaseId,
        /// The granted TTL.
        ttl_seconds: i64,
    },
    /// The response to a lease revocation.
    LeaseRevoke {
        /// The number of keys that were deleted with the lease.
        deleted: i64,
    },
    /// The response to a lease checkpoint.
    LeaseCheckpoint,
}

impl Response {
    /// Calls `each` for every row in the response.
    pub fn each_row(&self, each: &mut impl FnMut(&Row)) {
        match self {
            Response::Put { prev } => prev.iter().for_each(each),
            Response::DeleteRange { prev, .. } => prev.iter().for_each(each),
            Response::Range(result) => result.rows.iter().for_each(each),
            Response::Txn { responses, .. } => responses.iter().for_each(|(response, _)| response.each_row(each)),
            Response::Compact | Response::LeaseGrant { .. } | Response::LeaseRevoke { .. } => {}
            Response::LeaseCheckpoint => {}
        }
    }
}

/// The outcome of applying a command.
#[must_use]
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The response. After an error, no key or lease has changed.
    pub result: Result<Response, Error>,
    /// The store's revision after the command.
    pub revision: Revision,
    /// The watch events, if the command created a revision.
    pub events: Option<Arc<RevisionEvents>>,
}
