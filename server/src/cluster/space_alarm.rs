//! The space quota: what a request would add, and the alarm that stops writes when it is used up.
//!
//! Counted is what lives, not what lies on disk: all stored versions and leases. So compaction makes room at once; what was
//! deleted counts until then.
//!
//! What would make the store larger is refused, too, by a leader whose disk is full and whose log has little room left (see
//! `space`): what is left is for compactions.
//!
//! Each member looks at its own quota, before it proposes and after it has applied. The alarm is for all of them, so nobody
//! raises it before having heard the newest state: a member that was cut off while others made room would take it back.

use std::sync::atomic::{AtomicBool, Ordering};

use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::request_op::Request;

use crate::env::point;
use crate::env::space::Room;
use crate::error::RequestError;
use crate::member::Member;

/// What a put costs beside its key and value (etcd's figure).
const PUT_OVERHEAD_BYTES: u64 = 256;
/// What a lease costs (etcd's figure).
const LEASE_BYTES: u64 = 64;
/// What a stored version costs beside its key and value: the least it takes in memory.
const VERSION_BYTES: u64 = 64;

/// Keeps one alarm on its way at a time.
#[derive(Default)]
pub struct Quota {
    raising: AtomicBool,
}

/// What a request would add to the store; none for those that are always allowed.
pub fn cost(request: &pb::InternalRaftRequest) -> Option<u64> {
    if let Some(put) = &request.put {
        return Some(put_cost(put));
    }
    if let Some(txn) = &request.txn {
        return Some(txn_cost(txn)).filter(|cost| 0 < *cost);
    }
    request.lease_grant.as_ref().map(|_| LEASE_BYTES)
}

fn put_cost(put: &pb::PutRequest) -> u64 {
    put.key.len() as u64 + put.value.len() as u64 + PUT_OVERHEAD_BYTES
}

/// The dearer branch, nested transactions included.
fn txn_cost(txn: &pb::TxnRequest) -> u64 {
    let branch = |ops: &[pb::RequestOp]| {
        ops.iter()
            .map(|op| match &op.request {
                Some(Request::RequestPut(put)) => put_cost(put),
                Some(Request::RequestTxn(txn)) => txn_cost(txn),
                _ => 0,
            })
            .sum::<u64>()
    };
    branch(&txn.success).max(branch(&txn.failure))
}

/// What a store takes of the quota.
pub fn used_bytes(store: &Store) -> u64 {
    store.live_bytes() + VERSION_BYTES * store.usage().versions + LEASE_BYTES * store.lease_count() as u64
}

impl Member {
    /// Refuses a request that does not fit into the quota any more, and sees to the alarm.
    pub(crate) fn check_quota(&self, request: &pb::InternalRaftRequest) -> Result<(), RequestError> {
        match cost(request) {
            Some(_) if Room::Low <= self.space().room() && self.reign().is_some() => Err(RequestError::NoSpace),
            Some(cost) if !self.has_room(cost) => {
                self.raise_space_alarm(cost);
                Err(RequestError::NoSpace)
            }
            _ => Ok(()),
        }
    }

    /// Sees to the alarm when what was applied, whoever proposed it, has used up this member's quota.
    pub(crate) fn watch_quota(&self) {
        if !self.has_room(0) {
            self.raise_space_alarm(0);
        }
    }

    fn has_room(&self, cost: u64) -> bool {
        self.config().quota_backend_bytes.is_none_or(|quota| self.used_bytes() + cost < quota)
    }

    fn raise_space_alarm(&self, cost: u64) {
        if self.has_alarm(pb::AlarmType::Nospace) {
            return;
        }
        if let Some(member) = self.handle()
            && !self.quota().raising.swap(true, Ordering::Relaxed)
        {
            tokio::spawn(async move {
                if let Err(error) = raise(&member, cost).await {
                    tracing::warn!(%error, "the space alarm could not be raised; the next refused request tries again");
                }
                member.quota().raising.store(false, Ordering::Relaxed);
            });
        }
    }
}

async fn raise(member: &Member, cost: u64) -> Result<(), RequestError> {
    member.read_barrier().await?;
    if member.has_room(cost) {
        return Ok(());
    }
    tracing::warn!("the space quota is used up: delete, compact, then disarm the alarm; or raise the quota");
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: member.ids().member,
        alarm: pb::AlarmType::Nospace as i32,
    };
    point!(member.env(), "alarm.before_raise");
    let propose = |alarm| member.propose(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
    propose(alarm).await?;
    if member.has_room(cost) {
        // Made while that was on its way.
        propose(pb::AlarmRequest { action: pb::alarm_request::AlarmAction::Deactivate as i32, ..alarm }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(bytes: usize) -> pb::PutRequest {
        pb::PutRequest { key: "k".into(), value: vec![0; bytes].into(), ..Default::default() }
    }

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    #[test]
    fn a_transaction_costs_its_dearer_branch_with_nested_ones() {
        let nested = pb::TxnRequest { success: vec![op(Request::RequestPut(put(1000)))], ..Default::default() };
        let txn = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put(10)))],
            failure: vec![op(Request::RequestTxn(nested))],
            ..Default::default()
        };
        let request = pb::InternalRaftRequest { txn: Some(txn), ..Default::default() };
        assert_eq!(cost(&request), Some(1 + 1000 + PUT_OVERHEAD_BYTES));
    }

    #[test]
    fn deletes_compactions_and_reads_cost_nothing() {
        let delete = pb::InternalRaftRequest { delete_range: Some(Default::default()), ..Default::default() };
        let compact = pb::InternalRaftRequest { compaction: Some(Default::default()), ..Default::default() };
        let txn = pb::InternalRaftRequest { txn: Some(Default::default()), ..Default::default() };
        for request in [delete, compact, txn] {
            assert_eq!(cost(&request), None);
        }
    }
}
