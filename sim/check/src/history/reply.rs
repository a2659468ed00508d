//! Responses and other outcomes of client requests.

use super::KeyValue;
use crate::ids::*;
use crate::violation::OrNone;
use bytes::Bytes;

/// The response to a put.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PutReply {
    /// The previous key-value pair, if it was requested.
    pub prev_kv: Option<KeyValue>,
}

/// Violation messages show this text.
impl std::fmt::Debug for PutReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PutReply").field("prev_kv", &OrNone(self.prev_kv.as_ref())).finish()
    }
}

/// The response to a range request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeReply {
    /// The key-value pairs.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit cut off further pairs.
    pub more: bool,
    /// The number of keys in the range, regardless of the limit and the filters.
    pub count: i64,
}

/// The response to a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteReply {
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted key-value pairs, if they were requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The response to one operation inside a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOpReply {
    /// A put.
    Put(PutReply),
    /// A range read.
    Range(RangeReply),
    /// A delete.
    DeleteRange(DeleteReply),
    /// A nested transaction.
    Txn(TxnReply),
}

/// The response to a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnReply {
    /// Whether the `success` branch ran.
    pub succeeded: bool,
    /// One response for each operation of the branch that ran.
    pub replies: Vec<TxnOpReply>,
}

impl TxnReply {
    /// Returns whether the responses show that a key changed.
    pub fn wrote(&self) -> bool {
        self.replies.iter().any(|reply| match reply {
            TxnOpReply::Put(_) => true,
            TxnOpReply::Range(_) => false,
            TxnOpReply::DeleteRange(delete) => delete.deleted > 0,
            TxnOpReply::Txn(txn) => txn.wrote(),
        })
    }
}

/// The body of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The response to a put.
    Put(PutReply),
    /// The response to a range request.
    Range(RangeReply),
    /// The response to a delete.
    DeleteRange(DeleteReply),
    /// The response to a transaction.
    Txn(TxnReply),
    /// The response to a compaction.
    Compact,
    /// The response to a lease grant.
    LeaseGrant {
        /// The lease.
        lease: LeaseId,
        /// The granted TTL, in seconds.
        ttl: i64,
    },
    /// The response to a lease revocation.
    LeaseRevoke,
    /// The response to a keep-alive. A TTL of 0 or less means that the lease does not exist.
    LeaseKeepAlive {
        /// The new TTL, in seconds.
        ttl: i64,
    },
    /// The response to `LeaseTimeToLive`. A TTL below 0 means that the lease does not exist.
    LeaseTimeToLive {
        /// The remaining TTL, in seconds.
        ttl: i64,
        /// The granted TTL, in seconds.
        granted: i64,
        /// The attached keys, if they were requested.
        keys: Vec<Bytes>,
    },
    /// The response to `LeaseLeases`. It reflects the responding member's local state, which may be stale.
    LeaseLeases {
        /// The leases.
        leases: Vec<LeaseId>,
    },
}

/// The header of a successful response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The member that responded.
    pub member: MemberId,
    /// The member ID in the header.
    pub id: u64,
    /// The store revision in the header.
    pub revision: Revision,
    /// The member's Raft term.
    pub term: Term,
}

/// An error that guarantees that the request had no effect. Keep this list short: classifying an error here by mistake
/// hides bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// A requested revision has been compacted.
    Compacted,
    /// A requested revision is higher than the current one.
    FutureRevision,
    /// The lease to attach to or revoke does not exist.
    LeaseNotFound,
    /// A lease with the requested ID already exists.
    LeaseExists,
    /// The request is malformed, too large or otherwise invalid.
    Invalid,
    /// The member is a learner and does not serve this request.
    NotAllowed,
    /// The user lacks a required permission.
    Denied,
    /// The auth token is missing or invalid.
    NotLoggedIn,
    /// The API layer is overloaded.
    Overloaded,
    /// The client library reports that no member accepted the request.
    NotTaken,
    /// The store has reached its space quota.
    NoSpace,
}

#[doc(hidden)]
pub use self::Rejection as Refusal;

/// The reason why the outcome of a request is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnknownReason {
    /// The request timed out.
    Timeout,
    /// The status was `Unavailable`, which includes "no leader".
    Unavailable,
    /// The connection broke.
    ConnectionReset,
    /// The leader changed while the request was in flight.
    LeaderChanged,
    /// The server was stopping.
    Stopped,
    /// The client gave up.
    Cancelled,
    /// The error was unexpected.
    Other,
}

#[doc(hidden)]
pub use self::UnknownReason as Doubt;

/// How an operation ended for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded.
    Ok(Header, Body),
    /// The operation may have taken effect, or may still do so later.
    Unknown(UnknownReason),
    /// The operation was rejected and certainly had no effect.
    DefinitelyNot(Rejection),
}
