//! Client requests.

use super::{KeyRange, TxnOpReply, TxnReply};
use crate::ids::*;
use bytes::Bytes;

/// A put.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The value, which is unique in the run.
    pub value: Bytes,
    /// The lease to attach the key to.
    pub lease: LeaseId,
    /// Whether to return the previous key-value pair.
    pub prev_kv: bool,
}

impl Put {
    /// Stands for the key's current value (`ignore_value`). The put must follow one with a unique value in the same
    /// transaction, which identifies the operation.
    pub const KEEP_VALUE: Bytes = Bytes::from_static(b"(current value)");

    /// Returns the lease that the put names, if any.
    pub fn named_lease(&self) -> Option<LeaseId> {
        Some(self.lease).filter(|lease| ![LeaseId::NONE, LeaseId::KEEP].contains(lease))
    }
}

/// What a range is sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of puts in this generation of the key.
    Version,
    /// The create revision.
    Created,
    /// The modification revision.
    Modified,
    /// The value.
    Value,
}

/// The sort direction of a range request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No explicit order. The results are in ascending order of the sort target.
    #[default]
    None,
    /// Ascending order.
    Ascend,
    /// Descending order.
    Descend,
}

/// A range read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The keys to read.
    pub keys: KeyRange,
    /// The maximum number of results. 0 means no limit.
    pub limit: i64,
    /// The revision to read at. 0 means the newest.
    pub revision: Revision,
    /// The sort direction.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Whether a member may serve the request from its local state.
    pub serializable: bool,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Whether to return only the count.
    pub count_only: bool,
    /// The lowest modification revision to return. 0 disables the filter.
    pub min_modified: Revision,
    /// The highest modification revision to return. 0 disables the filter.
    pub max_modified: Revision,
    /// The lowest create revision to return. 0 disables the filter.
    pub min_created: Revision,
    /// The highest create revision to return. 0 disables the filter.
    pub max_created: Revision,
}

impl Range {
    /// A plain linearizable read of these keys.
    pub fn of(keys: KeyRange) -> Self {
        Range { keys, ..Range::default() }
    }
}

/// A delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRange {
    /// The keys to delete.
    pub keys: KeyRange,
    /// Whether to return the deleted key-value pairs.
    pub prev_kv: bool,
}

/// The field that a comparison tests, and the value that it is compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The key's version, which is 0 for a missing key.
    Version(i64),
    /// The create revision, which is 0 for a missing key.
    Created(Revision),
    /// The modification revision, which is 0 for a missing key.
    Modified(Revision),
    /// The value. The comparison is false for a missing key.
    Value(Bytes),
    /// The lease ID, which is 0 for a missing key.
    Lease(LeaseId),
}

/// A comparison operator. The stored value is its left operand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Relation {
    /// The stored value equals the given one.
    #[default]
    Equal,
    /// The stored value is greater than the given one.
    Greater,
    /// The stored value is less than the given one.
    Less,
    /// The stored value differs from the given one.
    NotEqual,
}

/// One comparison of a transaction. It is true if all keys in its range satisfy it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys to test.
    pub keys: KeyRange,
    /// The operator.
    pub relation: Relation,
    /// The field to test and the value to compare it with.
    pub target: Target,
}

/// One operation inside a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOp {
    /// A put.
    Put(Put),
    /// A range read.
    Range(Range),
    /// A delete.
    DeleteRange(DeleteRange),
    /// A transaction inside the transaction.
    Txn(Box<Txn>),
}

/// A transaction: comparisons that select one of two branches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The comparisons.
    pub compares: Vec<Compare>,
    /// The operations that run if all comparisons are true.
    pub success: Vec<TxnOp>,
    /// The operations that run otherwise.
    pub failure: Vec<TxnOp>,
}

impl Txn {
    /// Returns the oldest explicit revision that the executed branch read at, including nested transactions. Returns
    /// `None` if all reads were at the newest revision.
    pub fn oldest_read(&self, reply: &TxnReply) -> Option<Revision> {
        let ran = if reply.succeeded { &self.success } else { &self.failure };
        let read = |(op, reply): (&TxnOp, &TxnOpReply)| match (op, reply) {
            (TxnOp::Range(range), _) => Some(range.revision).filter(|revision| 0 < revision.0),
            (TxnOp::Txn(txn), TxnOpReply::Txn(reply)) => txn.oldest_read(reply),
            _ => None,
        };
        ran.iter().zip(&reply.replies).filter_map(read).min()
    }

    /// Calls `visitor` for every operation in both branches, including nested ones.
    pub fn visit<'a>(&'a self, visitor: &mut dyn FnMut(&'a TxnOp)) {
        for op in self.success.iter().chain(&self.failure) {
            visitor(op);
            if let TxnOp::Txn(txn) = op {
                txn.visit(visitor);
            }
        }
    }
}

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A put.
    Put(Put),
    /// A range read.
    Range(Range),
    /// A delete.
    DeleteRange(DeleteRange),
    /// A transaction.
    Txn(Txn),
    /// A compaction, which discards the history below a revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// A lease grant.
    LeaseGrant {
        /// The requested ID. With 0, the server chooses the ID.
        lease: LeaseId,
        /// The TTL, in seconds.
        ttl: i64,
    },
    /// A lease revocation, which also deletes the attached keys.
    LeaseRevoke {
        /// The lease.
        lease: LeaseId,
    },
    /// A keep-alive, which renews a lease.
    LeaseKeepAlive {
        /// The lease.
        lease: LeaseId,
    },
    /// A query for the remaining TTL of a lease.
    LeaseTimeToLive {
        /// The lease.
        lease: LeaseId,
        /// Whether to return the attached keys.
        keys: bool,
    },
    /// A request to list all leases.
    LeaseLeases,
}

/// The kinds of request that the availability checker tracks. Both need a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuorumRequest {
    /// A put.
    Put,
    /// A linearizable read of the newest state.
    Read,
}

#[doc(hidden)]
pub use self::QuorumRequest as Asked;

impl QuorumRequest {
    /// All kinds.
    pub const ALL: [QuorumRequest; 2] = [QuorumRequest::Put, QuorumRequest::Read];

    /// Returns the name of the kind, for use in messages.
    pub fn word(self) -> &'static str {
        match self {
            QuorumRequest::Put => "put",
            QuorumRequest::Read => "linearizable read",
        }
    }
}

impl Request {
    /// Returns whether the request could change a key.
    pub fn may_write(&self) -> bool {
        match self {
            Request::Put(_) | Request::DeleteRange(_) | Request::LeaseRevoke { .. } => true,
            Request::Txn(txn) => {
                let mut writes = false;
                txn.visit(&mut |op| writes |= matches!(op, TxnOp::Put(_) | TxnOp::DeleteRange(_)));
                writes
            }
            _ => false,
        }
    }

    /// Returns whether any member may serve the request from its local, possibly stale, state.
    pub fn is_serializable(&self) -> bool {
        match self {
            Request::Range(range) => range.serializable,
            Request::Txn(txn) => {
                let mut all = true;
                txn.visit(&mut |op| all &= matches!(op, TxnOp::Range(range) if range.serializable));
                all
            }
            _ => false,
        }
    }

    /// Returns the kind of the request if it is a put or a linearizable read of the newest revision.
    pub fn asks(&self) -> Option<QuorumRequest> {
        match self {
            Request::Put(_) => Some(QuorumRequest::Put),
            Request::Range(range) if !range.serializable && range.revision.0 <= 0 => Some(QuorumRequest::Read),
            _ => None,
        }
    }

    /// Calls `visitor` for every put that has a value of its own, including those nested in transactions.
    pub fn visit_puts<'a>(&'a self, visitor: &mut dyn FnMut(&'a Put)) {
        match self {
            Request::Put(put) => visitor(put),
            Request::Txn(txn) => txn.visit(&mut |op| {
                if let TxnOp::Put(put) = op
                    && put.value != Put::KEEP_VALUE
                {
                    visitor(put);
                }
            }),
            _ => {}
        }
    }

    /// Returns whether the request contains a put of `key` with `ignore_value`.
    pub fn keeps_value_of(&self, key: &Bytes) -> bool {
        let mut keeps = false;
        if let Request::Txn(txn) = self {
            txn.visit(&mut |op| {
                keeps |= matches!(op, TxnOp::Put(put) if put.value == Put::KEEP_VALUE && put.key == key)
            });
        }
        keeps
    }

    /// Calls `visitor` for every range request, including those nested in transactions.
    pub fn visit_ranges<'a>(&'a self, visitor: &mut dyn FnMut(&'a Range)) {
        match self {
            Request::Range(range) => visitor(range),
            Request::Txn(txn) => txn.visit(&mut |op| {
                if let TxnOp::Range(range) = op {
                    visitor(range);
                }
            }),
            _ => {}
        }
    }
}
