//! Puts the keys with one prefix of a live cluster back to a restored state.
//!
//! The plan is the difference between the two, so an undo that is repeated after an interruption finds only the remaining work.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel::member::incarnation::Record;
use evenkeel::restore::forward::RolledForward;
use evenkeel::state::lookup::NoValues;
use evenkeel::state::quota::{PUT_OVERHEAD_BYTES, VERSION_BYTES};
use evenkeel::state::to_wire;
use evenkeel::util::size;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_client::{Code, Permission};
use evenkeel_mvcc::{Interval, RangeQuery, Row, ValueRef};
use evenkeel_proto::changes::{Cursor, IdentityRequest, ReadResponse};
use evenkeel_proto::etcdserverpb::request_op::Request;
use evenkeel_proto::etcdserverpb::{self as pb, compare};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::store::Incarnation;
use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::Purpose;
use evenkeel_types::error::RequestError;
use evenkeel_types::thresholds;
use prost::Message;

use crate::env::Host;
use crate::error::{Error, Result};
use crate::history;

/// A transaction has at most this many keys, and this many bytes unless it has only one key.
const BATCH_MAX: (usize, usize) = (64, 512 << 10);
/// The size that a page of live keys should have.
const PAGE_BYTES: usize = 4 << 20;
/// An undo leaves one part in this many of the quota to other clients.
const QUOTA_RESERVE_DIVISOR: u64 = 100;
/// The quota is checked again after this many transactions.
const BATCHES_PER_QUOTA_CHECK: usize = 32;

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// It was deleted, and is created again.
    Create,
    /// It gets its earlier value and lease.
    Revert,
    /// It did not exist then, and is deleted.
    Delete,
    /// Its earlier lease has ended, so it gets its earlier value without a lease.
    Detach,
    /// Its earlier lease has ended, so it stays as it is.
    Skip,
}

/// The planned change of one key.
pub struct Step {
    /// The key.
    pub key: Bytes,
    /// The change.
    pub action: Action,
    /// The modification revision that the key must still have, or 0 if it must not exist.
    guard: i64,
    value: ValueRef,
    lease: i64,
}

/// How the live cluster is related to the one that had the earlier state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It is that cluster, or was recovered from it.
    Continues,
    /// It has another history.
    Unrelated,
    /// It does not tell its incarnation, as etcd and proxies do not.
    Unknown,
}

/// Whether an undo is known to fit into the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// It fits.
    Enough,
    /// The cluster does not tell its quota. etcd does only from version 3.6 on, and some of its releases tell only root.
    Unknown,
}

/// The bytes that these steps add to the store until its next compaction.
pub fn added_bytes<'a>(steps: impl IntoIterator<Item = &'a Step>) -> u64 {
    let written = steps.into_iter().filter(|step| step.action != Action::Skip);
    written.map(|step| VERSION_BYTES + step.key.len() as u64 + u64::from(step.value.len)).sum()
}

/// An undo.
pub struct Undo<'a> {
    /// The live cluster.
    pub channel: &'a Channel,
    /// The state to which it returns.
    pub earlier: &'a RolledForward,
    /// Where progress is shown.
    pub host: &'a dyn Host,
    /// Whether keys that exist now stay as they are.
    pub only_deleted: bool,
    /// Whether a key whose lease has ended is restored without one.
    pub detaches: bool,
    /// The enabled mutants.
    pub mutants: Mutants,
}

/// How many live keys fit into a page, if they are like the next earlier ones.
fn keys_per_page(earlier: &[Row]) -> usize {
    let keys_max = thresholds::UNDO_PAGE_KEYS.get();
    let mut bytes = 0;
    let exceeds = |row: &Row| {
        bytes += row.key.len() + row.value.len as usize;
        PAGE_BYTES < bytes
    };
    earlier.iter().take(keys_max).position(exceeds).map_or(keys_max, |count| count.max(1))
}

impl Undo<'_> {
    /// Asks the live cluster for its incarnation.
    pub async fn lineage(&self) -> Result<Lineage> {
        let Some(earlier) = &self.earlier.incarnation else { return Ok(Lineage::Unknown) };
        let is_unknown = |error: &evenkeel_client::Error| error.code() == Code::Unimplemented;
        let call = Call::read("/evenkeel.changes.Identity/Get");
        let incarnation = match self.channel.unary::<Incarnation>(&call, &IdentityRequest {}).await {
            // Release 0.4.0 tells only root.
            Err(error) if is_unknown(&error) => {
                let call = Call::read("/evenkeel.changes.Changes/Read");
                match self.channel.unary::<ReadResponse>(&call, &Cursor::default()).await {
                    Err(error) if is_unknown(&error) || error.code() == Code::PermissionDenied => None,
                    response => response?.incarnation,
                }
            }
            incarnation => Some(incarnation?),
        };
        Ok(match incarnation.map(Record::from) {
            Some(live) if !history::continues(&live, earlier) => Lineage::Unrelated,
            Some(live) if !live.is_unknown() => Lineage::Continues,
            _ => Lineage::Unknown,
        })
    }

    /// Fails if the steps would exhaust the quota of the member that responds, which makes the cluster read-only.
    pub async fn require_room(&self, steps: &[Step]) -> Result<Room> {
        self.require_bytes(added_bytes(steps), &Vec::from_iter(steps)).await
    }

    /// `added` is what all remaining steps add, and `next` are the first of them.
    async fn require_bytes(&self, added: u64, next: &[&Step]) -> Result<Room> {
        let puts = next.iter().filter(|step| !matches!(step.action, Action::Delete | Action::Skip)).count();
        mutant!(self.mutants, UndoDeletesPastQuota, when puts == 0 => return Ok(Room::Enough));
        // A member admits a transaction only if there is room for more than it finally stores.
        let needed = added + PUT_OVERHEAD_BYTES * puts.min(BATCH_MAX.0) as u64;
        mutant!(self.mutants, UndoFillsQuota => let needed = added);
        let call = Call::read("/etcdserverpb.Maintenance/Status");
        let status: pb::StatusResponse = match self.channel.unary(&call, &pb::StatusRequest {}).await {
            Err(error) if error.code() == Code::PermissionDenied => return Ok(Room::Unknown),
            status => status?,
        };
        if status.errors.iter().any(|alarm| alarm.contains(pb::AlarmType::Nospace.as_str_name())) {
            // The alarm allows deletions, and they are the first step towards more room.
            if puts == 0 {
                return Ok(Room::Enough);
            }
            return Err(Error::Refused(
                "the cluster has a NOSPACE alarm. Compact it or raise --quota-backend-bytes on all members, run `etcdctl alarm disarm`, and repeat the undo"
                    .into(),
            ));
        }
        let quota = match u64::try_from(status.db_size_quota) {
            Ok(0) => return Ok(Room::Unknown),
            Ok(quota) => quota,
            // A negative quota is none.
            Err(_) => return Ok(Room::Enough),
        };
        let room = (quota - quota / QUOTA_RESERVE_DIVISOR).saturating_sub(status.db_size_in_use as u64);
        if needed <= room {
            return Ok(Room::Enough);
        }
        let revision = status.header.unwrap_or_default().revision;
        Err(Error::Refused(format!(
            "the undo needs {}, but the quota leaves only {}, and a full quota makes the cluster read-only. Raise \
             --quota-backend-bytes on all members, or undo a part of the prefix at a time and compact in between. If old or deleted \
             values use much of the quota, `etcdctl compact {revision}` may be enough",
            size(needed),
            size(room)
        )))
    }

    /// Compares the two states, and changes nothing. Also returns the ID of the cluster.
    pub async fn plan(&self, prefix: &[u8]) -> Result<(Vec<Step>, u64)> {
        let mut key = Bytes::copy_from_slice(prefix);
        let range_end = Bytes::copy_from_slice(Permission::read(prefix).with_prefix().range_end());
        let Ok(earlier) =
            self.earlier.state.store.range(&RangeQuery::all(Interval::from_wire(&key, &range_end)), &NoValues);
        let earlier = earlier.expect("the current revision is readable").rows;
        let total = earlier.len() as u64;
        let mut steps = Vec::new();
        let mut leases = BTreeMap::from([(0, true)]);
        let mut earlier = &earlier[..];
        let mut page_keys = 1;
        loop {
            // Each key has its own guard, so the pages need no common revision.
            let limit = page_keys.min(keys_per_page(earlier)) as i64;
            let request = pb::RangeRequest { key, range_end: range_end.clone(), limit, ..Default::default() };
            let page: pb::RangeResponse = self.channel.unary(&Call::read("/etcdserverpb.KV/Range"), &request).await?;
            let last = page.kvs.last().filter(|_| page.more).map(|kv| kv.key.clone());
            let key_bytes = page.encoded_len() / page.kvs.len().max(1);
            page_keys = (PAGE_BYTES / key_bytes.max(1)).clamp(1, 2 * limit as usize);
            let mut live = BTreeMap::from_iter(page.kvs.into_iter().map(|kv| (kv.key.clone(), kv)));
            let rows;
            (rows, earlier) = earlier
                .split_at(earlier.partition_point(|row| last.as_ref().is_none_or(|last| row.key[..] <= last[..])));
            for row in rows {
                steps.extend(self.step(row, live.remove(&row.key[..]), &mut leases).await?);
                self.host.progress("comparing the keys", 1, total);
            }
            for (key, kv) in live.into_iter().filter(|_| !self.only_deleted) {
                // A slice would keep the whole page in memory.
                let key = Bytes::copy_from_slice(&key);
                steps.push(Step {
                    key,
                    action: Action::Delete,
                    guard: kv.mod_revision,
                    value: ValueRef::EMPTY,
                    lease: 0,
                });
            }
            let Some(last) = last else {
                steps.sort_by(|a, b| a.key.cmp(&b.key));
                return Ok((steps, page.header.unwrap_or_default().cluster_id));
            };
            key = [&last[..], &[0]].concat().into();
        }
    }

    /// `leases` remembers which leases exist.
    async fn step(&self, row: &Row, live: Option<KeyValue>, leases: &mut BTreeMap<i64, bool>) -> Result<Option<Step>> {
        let id = row.lease.0;
        let exists = match leases.get(&id) {
            Some(exists) => *exists,
            None => {
                let call = Call::read("/etcdserverpb.Lease/LeaseTimeToLive");
                let request = pb::LeaseTimeToLiveRequest { id, keys: false };
                0 <= self.channel.unary::<pb::LeaseTimeToLiveResponse>(&call, &request).await?.ttl
            }
        };
        leases.insert(id, exists);
        let (action, lease) = match (exists, &live) {
            (true, None) => (Action::Create, id),
            (true, Some(_)) => (Action::Revert, id),
            (false, _) => (if self.detaches { Action::Detach } else { Action::Skip }, 0),
        };
        if let Some(live) = &live
            && (self.only_deleted || live.lease == lease && live.value == self.value(row.value).await?)
        {
            return Ok(None);
        }
        Ok(Some(Step {
            key: to_wire::key(&row.key),
            action,
            guard: live.map_or(0, |kv| kv.mod_revision),
            value: row.value,
            lease,
        }))
    }

    async fn value(&self, at: ValueRef) -> Result<Bytes> {
        self.earlier.values.read(&[at], Purpose::PassOn).await.remove(0).map_err(Error::scratch)
    }

    /// Carries out the steps. `left` gets each key that stays as it is after all, with the reason.
    pub async fn apply(&self, steps: &[Step], left: &mut Vec<(Bytes, String)>) -> Result<()> {
        let steps = Vec::from_iter(steps.iter().filter(|step| step.action != Action::Skip));
        let mut remaining = added_bytes(steps.iter().copied());
        for some in steps.chunks(BATCHES_PER_QUOTA_CHECK * BATCH_MAX.0) {
            // Other clients use the quota too, also while the preview waits for its confirmation.
            self.require_bytes(remaining, some).await?;
            self.write(some, steps.len(), left).await?;
            remaining -= added_bytes(some.iter().copied());
        }
        Ok(())
    }

    async fn write(&self, steps: &[&Step], total: usize, left: &mut Vec<(Bytes, String)>) -> Result<()> {
        let mut batches = Vec::from_iter(steps.chunks(BATCH_MAX.0).rev());
        while let Some(batch) = batches.pop() {
            let bytes: usize = batch.iter().map(|step| 2 * step.key.len() + step.value.len as usize).sum();
            if let [step] = batch {
                left.extend(self.commit(batch).await?.map(|reason| (step.key.clone(), reason)));
            } else if BATCH_MAX.1 < bytes || self.commit(batch).await?.is_some() {
                batches.extend(batch.chunks(batch.len().div_ceil(2)).rev());
                continue;
            }
            self.host.progress("writing the keys", batch.len() as u64, total as u64);
        }
        Ok(())
    }

    /// Returns the reason if one of the keys has prevented the transaction.
    async fn commit(&self, batch: &[&Step]) -> Result<Option<String>> {
        let mut txn = pb::TxnRequest::default();
        for step in batch {
            let key = step.key.clone();
            let lease = step.lease;
            txn.compare.push(pb::Compare {
                key: key.clone(),
                result: compare::CompareResult::Equal.into(),
                target: compare::CompareTarget::Mod.into(),
                target_union: Some(compare::TargetUnion::ModRevision(step.guard)),
                ..Default::default()
            });
            let request = match step.action {
                Action::Delete => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
                _ => Request::RequestPut(pb::PutRequest {
                    key,
                    value: self.value(step.value).await?,
                    lease,
                    ..Default::default()
                }),
            };
            txn.success.push(pb::RequestOp { request: Some(request) });
        }
        mutant!(self.mutants, UndoWithoutGuard => txn.compare.clear());
        let error = match self.channel.unary::<pb::TxnResponse>(&Call::write("/etcdserverpb.KV/Txn"), &txn).await {
            Ok(response) => return Ok((!response.succeeded).then(|| "it has changed since the preview".into())),
            Err(error) => error,
        };
        match (error.code(), RequestError::from_text(error.message())) {
            (_, Some(RequestError::LeaseNotFound)) => Ok(Some("its lease has ended since the preview".into())),
            (_, Some(RequestError::TooManyOps | RequestError::RequestTooLarge)) => Ok(Some(error.message().into())),
            // gRPC itself has refused the size.
            (Code::ResourceExhausted, None) if !error.may_have_happened() => Ok(Some(error.message().into())),
            _ => Err(error.into()),
        }
    }
}
