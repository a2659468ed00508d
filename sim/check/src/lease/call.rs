//! Classifies client requests by their relevance to the lease checker.

use crate::history::*;
use crate::ids::*;

/// The part of a request that is relevant to the lease checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseCall {
    /// A grant, with its ID and TTL. With ID 0, the server chooses the ID.
    Grant(LeaseId, i64),
    /// A revoke.
    Revoke(LeaseId),
    /// A keep-alive.
    KeepAlive(LeaseId),
    /// A `LeaseTimeToLive` request, and whether it asks for the attached keys.
    TimeToLive(LeaseId, bool),
    /// A `LeaseLeases` request, which lists all leases.
    Leases,
    /// A put that attaches its key to a lease.
    Attach(LeaseId),
    /// A transaction that contains puts with leases.
    Txn(Box<Txn>),
    /// A linearizable read of the newest state.
    Read,
    /// A request that is irrelevant to the lease checker.
    Other,
}

impl LeaseCall {
    /// Classifies a request.
    pub fn of(request: &Request) -> Self {
        match request {
            Request::LeaseGrant { lease, ttl } => LeaseCall::Grant(*lease, *ttl),
            Request::LeaseRevoke { lease } => LeaseCall::Revoke(*lease),
            Request::LeaseKeepAlive { lease } => LeaseCall::KeepAlive(*lease),
            Request::LeaseTimeToLive { lease, keys } => LeaseCall::TimeToLive(*lease, *keys),
            Request::LeaseLeases => LeaseCall::Leases,
            Request::Put(put) if put.named_lease().is_some() => LeaseCall::Attach(put.lease),
            Request::Txn(txn) if !named(txn).is_empty() => LeaseCall::Txn(Box::new(txn.clone())),
            Request::Range(range) if !range.serializable && range.revision.0 <= 0 => LeaseCall::Read,
            _ => LeaseCall::Other,
        }
    }
}

/// Returns the leases that the puts in either branch of a transaction refer to.
pub(super) fn named(txn: &Txn) -> Vec<LeaseId> {
    let mut leases = Vec::new();
    txn.visit(&mut |op| match op {
        TxnOp::Put(put) if put.named_lease().is_some() => leases.push(put.lease),
        _ => {}
    });
    leases.sort_unstable();
    leases.dedup();
    leases
}

/// Returns the leases to which the transaction attached keys, according to its response.
pub(super) fn attached(txn: &Txn, reply: &TxnReply) -> Vec<LeaseId> {
    let branch = if reply.succeeded { &txn.success } else { &txn.failure };
    let each = branch.iter().zip(&reply.replies).flat_map(|both| match both {
        (TxnOp::Put(put), TxnOpReply::Put(_)) if put.named_lease().is_some() => vec![put.lease],
        (TxnOp::Txn(inner), TxnOpReply::Txn(reply)) => attached(inner, reply),
        _ => Vec::new(),
    });
    each.collect()
}
