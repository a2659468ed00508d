//! Acquisition by calls that share a key without knowing of each other, because they may run on different members.
//!
//! As in etcd, a call that finds its key does not change it. Any call may therefore hold the lock with a key that is
//! first, so an abandoned call deletes the key only while an older one exists.
//!
//! A waiter that has lost its permission is the exception, because it may notice that only at its turn. It deletes the
//! key even then, provided that it was the last to write it. While that can happen, other calls protect a key that was
//! last written during a wait by writing it again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::v3electionpb::LeaderKey;
use pb::compare::CompareResult;
use pb::request_op::Request;
use tokio::sync::oneshot;
use tonic::Code;

use super::{
    Acquired, Effect, KEY_LOST, Queues, Rewrites, Store, WITHDRAWALS_MAX, all_keys, created_at, delete, deletion,
    events, found, key_lost, one, only, predecessor, revision, unless_changed,
};
use crate::error::{Error, Result};

/// How often a call joins the queue while other calls with its lease keep deleting the key.
const JOINS_MAX: usize = 64;

/// The key as a call has written or found it.
#[derive(Clone)]
struct Joined {
    place: LeaderKey,
    modified: i64,
    has_written: bool,
}

impl<S: Store> Queues<S> {
    /// Without a `value`, an existing key keeps its own.
    pub(super) async fn acquire_shared(&self, place: LeaderKey, value: Option<Bytes>) -> Result<Acquired> {
        // A member without a quorum fails this read, instead of leaving the outcome of the write unknown.
        self.store.range(one(&place.key)).await?;
        for joins in 0..JOINS_MAX {
            match self.join_and_wait(place.clone(), value.clone()).await {
                Ok(Some(acquired)) => return Ok(acquired),
                Ok(None) => {}
                Err(error) if 0 < joins && error.code() == Code::NotFound => break,
                Err(error) => return Err(error),
            }
        }
        Err(key_lost())
    }

    /// Returns `None` if another call with the same lease may have deleted the key, so that this one must join again.
    async fn join_and_wait(&self, place: LeaderKey, value: Option<Bytes>) -> Result<Option<Acquired>> {
        let ((report, joined), (keep, kept)) = (oneshot::channel(), oneshot::channel());
        let has_waited = Arc::new(AtomicBool::new(false));
        // A separate task does the write, so that cleanup still runs if the caller's future is dropped.
        tokio::spawn({
            let (queues, has_waited) = (self.clone(), has_waited.clone());
            async move {
                let joined = queues.join(place, value).await;
                _ = report.send(joined.clone());
                if let Ok(Some(joined)) = joined
                    && kept.await.is_err()
                {
                    queues.leave(&joined, has_waited.load(Relaxed)).await;
                }
            }
        });
        let Some(joined) = joined.await.map_err(|_| Error::cut_off("the runtime is shutting down"))?? else {
            return Ok(None);
        };
        match self.wait(&joined.place, &has_waited).await {
            Ok(header) => {
                if has_waited.load(Relaxed)
                    && self.store.rewrites() != Rewrites::Never
                    && !self.protect(&joined).await?
                {
                    return Ok(None);
                }
                _ = keep.send(());
                Ok(Some((joined.place, header)))
            }
            Err(error) if error.message() == KEY_LOST => {
                let is_creator = joined.has_written && joined.place.rev == joined.modified;
                let joins_again = !has_waited.load(Relaxed) || !is_creator && self.was_withdrawn(&joined).await?;
                if joins_again { Ok(None) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Creates the key, or finds it. Returns `None` if it was deleted in the meantime.
    async fn join(&self, mut place: LeaderKey, value: Option<Bytes>) -> Result<Option<Joined>> {
        let create = unless_changed(&place.key, 0, put(&place, Some(value.clone().unwrap_or_default())));
        let response = self.store.txn(create, Effect::Writes).await?;
        if response.succeeded {
            place.rev = revision(&response.header);
            return Ok(Some(Joined { modified: place.rev, place, has_written: true }));
        }
        let Some(known) = found(response)? else { return Ok(None) };
        place.rev = known.create_revision;
        let differs = known.lease != place.lease || value.as_ref().is_some_and(|value| *value != known.value);
        if !differs && !self.is_exposed(&place, &known).await? {
            return Ok(Some(Joined { place, modified: known.mod_revision, has_written: false }));
        }
        Ok(self.rewrite(&place, value).await?.map(|modified| Joined { place, modified, has_written: true }))
    }

    /// Returns the revision of the write, or `None` if the key is gone.
    async fn rewrite(&self, place: &LeaderKey, value: Option<Bytes>) -> Result<Option<i64>> {
        let (compare, success) = (vec![created_at(&place.key, place.rev)], only(put(place, value)));
        let response = self.store.txn(pb::TxnRequest { compare, success, failure: Vec::new() }, Effect::Writes).await?;
        Ok(response.succeeded.then(|| revision(&response.header)))
    }

    /// Whether the call that last wrote the key may delete it even when it is first.
    async fn is_exposed(&self, place: &LeaderKey, known: &KeyValue) -> Result<bool> {
        Ok(match self.store.rewrites() {
            Rewrites::Never => false,
            Rewrites::AfterWait => self.was_behind(place, known.mod_revision).await?.unwrap_or(true),
            Rewrites::Always => true,
        })
    }

    /// Ensures that no other waiter can delete the key, which is now first. Returns false if it is already gone.
    async fn protect(&self, Joined { place, modified, has_written }: &Joined) -> Result<bool> {
        let known = self.store.range(one(&place.key)).await?.kvs.pop();
        let Some(known) = known.filter(|known| known.create_revision == place.rev) else { return Ok(false) };
        let is_last_writer = *has_written && known.mod_revision == *modified;
        Ok(is_last_writer || !self.is_exposed(place, &known).await? || self.rewrite(place, None).await?.is_some())
    }

    /// Whether an older key existed at `revision`, or `None` if that revision is compacted.
    async fn was_behind(&self, place: &LeaderKey, revision: i64) -> Result<Option<bool>> {
        match self.store.range(pb::RangeRequest { revision, ..predecessor(place) }).await {
            Err(error) if error.code() == Code::OutOfRange => Ok(None),
            response => Ok(Some(!response?.kvs.is_empty())),
        }
    }

    /// Whether the key, which is gone, was deleted before its turn. A call must not bring back a key that was released.
    async fn was_withdrawn(&self, Joined { place, modified, .. }: &Joined) -> Result<bool> {
        let mut deletions = self.store.watch(deletion(&place.key, *modified)).await?;
        let deleted = events(&mut deletions).await?.and_then(|it| Some(it.events.first()?.kv.as_ref()?.mod_revision));
        // Revision 0 is the current one, which stands in for a compacted deletion.
        Ok(self.was_behind(place, deleted.unwrap_or(0)).await?.unwrap_or(false))
    }

    /// Deletes the key of an abandoned call, unless another call may hold the lock with it or has written it since.
    async fn leave(mut self, Joined { place, modified, has_written }: &Joined, has_waited: bool) {
        let if_unchanged = unless_changed(&place.key, *modified, delete(&place.key));
        let pb::RangeRequest { key, range_end, .. } = all_keys(&place.name);
        let is_first =
            pb::Compare { range_end, result: CompareResult::Greater.into(), ..created_at(&key, place.rev - 1) };
        let failure = only(Request::RequestTxn(if_unchanged.clone()));
        let mut txn = pb::TxnRequest { compare: vec![is_first], success: Vec::new(), failure };
        let mut failures = 0;
        while let Err(error) = self.store.txn(txn.clone(), Effect::WritesOnce).await {
            if let Some(store) = self.store.after_denial(&error) {
                self.store = store;
                if *has_written && has_waited {
                    txn = if_unchanged.clone();
                }
            } else if WITHDRAWALS_MAX <= failures || self.back_off(error, &mut failures).await.is_err() {
                return;
            }
        }
    }
}

fn put(place: &LeaderKey, value: Option<Bytes>) -> Request {
    let (key, ignore_value, value) = (place.key.clone(), value.is_none(), value.unwrap_or_default());
    Request::RequestPut(pb::PutRequest { key, value, ignore_value, lease: place.lease, ..Default::default() })
}
