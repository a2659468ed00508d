//! Puts the keys with one prefix of a live cluster back to a restored state.
//!
//! The plan is the difference between the two, so an undo that is repeated after an interruption finds only the remaining work.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel::restore::forward::RolledForward;
use evenkeel::state::lookup::NoValues;
use evenkeel::state::to_wire;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_mvcc::{Interval, RangeQuery, Row, ValueRef};
use evenkeel_proto::etcdserverpb::request_op::Request;
use evenkeel_proto::etcdserverpb::{self as pb, compare};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::Purpose;
use evenkeel_types::thresholds;

use crate::env::Host;
use crate::error::{Error, Result};

/// A transaction has at most this many keys, and this many bytes unless it has only one key.
const BATCH_MAX: (usize, usize) = (64, 512 << 10);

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

fn prefix_end(prefix: &[u8]) -> Bytes {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
    last.map_or(vec![0], |last| [&prefix[..last], &[prefix[last] + 1]].concat()).into()
}

impl Undo<'_> {
    /// Compares the two states, and changes nothing. Also returns the ID of the cluster.
    pub async fn plan(&self, prefix: &[u8]) -> Result<(Vec<Step>, u64)> {
        let (mut key, range_end) = (Bytes::copy_from_slice(prefix), prefix_end(prefix));
        let Ok(earlier) =
            self.earlier.state.store.range(&RangeQuery::all(Interval::from_wire(&key, &range_end)), &NoValues);
        let earlier = earlier.expect("the current revision is readable").rows;
        let (total, mut steps, mut leases) = (earlier.len() as u64, Vec::new(), BTreeMap::from([(0, true)]));
        let mut earlier = earlier.into_iter().peekable();
        loop {
            // Each key has its own guard, so the pages need no common revision.
            let limit = thresholds::UNDO_PAGE_KEYS.get() as i64;
            let request = pb::RangeRequest { key, range_end: range_end.clone(), limit, ..Default::default() };
            let page: pb::RangeResponse = self.channel.unary(&Call::read("/etcdserverpb.KV/Range"), &request).await?;
            let last = page.kvs.last().filter(|_| page.more).map(|kv| kv.key.clone());
            let mut live = BTreeMap::from_iter(page.kvs.into_iter().map(|kv| (kv.key.clone(), kv)));
            while let Some(row) = earlier.next_if(|row| last.as_ref().is_none_or(|last| row.key[..] <= last[..])) {
                steps.extend(self.step(&row, live.remove(&row.key[..]), &mut leases).await?);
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
                let (call, request) =
                    (Call::read("/etcdserverpb.Lease/LeaseTimeToLive"), pb::LeaseTimeToLiveRequest { id, keys: false });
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
        let mut batches = Vec::from_iter(steps.chunks(BATCH_MAX.0).rev());
        while let Some(batch) = batches.pop() {
            let bytes: usize = batch.iter().map(|step| 2 * step.key.len() + step.value.len as usize).sum();
            if let [step] = batch {
                left.extend(self.commit(batch).await?.map(|reason| (step.key.clone(), reason)));
            } else if BATCH_MAX.1 < bytes || self.commit(batch).await?.is_some() {
                batches.extend(batch.chunks(batch.len().div_ceil(2)).rev());
                continue;
            }
            self.host.progress("writing the keys", batch.len() as u64, steps.len() as u64);
        }
        Ok(())
    }

    /// Returns the reason if one of the keys has prevented the transaction.
    async fn commit(&self, batch: &[&Step]) -> Result<Option<String>> {
        let mut txn = pb::TxnRequest::default();
        for step in batch {
            let (key, lease) = (step.key.clone(), step.lease);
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
        let concerns_keys =
            |text: &str| ["too many operations", "too large", "larger than"].iter().any(|it| text.contains(it));
        match self.channel.unary::<pb::TxnResponse>(&Call::write("/etcdserverpb.KV/Txn"), &txn).await {
            Ok(response) => Ok((!response.succeeded).then(|| "it has changed since the preview".into())),
            Err(error) if error.message().contains("lease not found") => {
                Ok(Some("its lease has ended since the preview".into()))
            }
            Err(error) if concerns_keys(error.message()) => Ok(Some(error.message().into())),
            Err(error) => Err(error.into()),
        }
    }
}
