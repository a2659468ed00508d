//! Acquisition by calls that share a key without knowing of each other, because they may run on different members.
//!
//! An abandoned call deletes the key if it was the last to write it, and did so behind an older key. It does that even if
//! the key has become first meanwhile, because the key would otherwise block the queue for as long as its lease lives.
//! Other calls protect such a key by writing it again. As in etcd, they leave any other key unchanged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::v3electionpb::LeaderKey;
use pb::request_op::Request;
use tokio::sync::oneshot;
use tonic::Code;

use super::{
    Acquired, Effect, KEY_LOST, Queues, Store, WITHDRAWALS_MAX, created_at, delete, found, key_lost, one, only,
    predecessor, revision, unless_changed,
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
        let (report, joined) = oneshot::channel();
        let (keep, kept) = oneshot::channel();
        let has_waited = Arc::new(AtomicBool::new(false));
        // A separate task does the write, so that cleanup still runs if the caller's future is dropped.
        tokio::spawn({
            let queues = self.clone();
            let has_waited = has_waited.clone();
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
            Ok(mut first) => {
                let header = first.header.take();
                first.responses.truncate(1);
                if let Some(known) = found(first)?
                    && !self.protect(&joined, &known).await?
                {
                    return Ok(None);
                }
                _ = keep.send(());
                Ok(Some((joined.place, header)))
            }
            Err(error) if error.message() == KEY_LOST && !has_waited.load(Relaxed) => Ok(None),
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
        let compare = vec![created_at(&place.key, place.rev)];
        let success = only(put(place, value));
        let response = self.store.txn(pb::TxnRequest { compare, success, failure: Vec::new() }, Effect::Writes).await?;
        Ok(response.succeeded.then(|| revision(&response.header)))
    }

    /// Whether the call that last wrote the key may delete it even when it is first.
    async fn is_exposed(&self, place: &LeaderKey, known: &KeyValue) -> Result<bool> {
        Ok(self.store.has_eager_cleanups() || self.was_behind(place, known.mod_revision).await?.unwrap_or(true))
    }

    /// Ensures that no other waiter can delete the key, which is now first. Returns false if it is already gone.
    async fn protect(&self, Joined { place, modified, has_written }: &Joined, known: &KeyValue) -> Result<bool> {
        let is_last_writer = *has_written && known.mod_revision == *modified;
        Ok(is_last_writer || !self.is_exposed(place, known).await? || self.rewrite(place, None).await?.is_some())
    }

    /// Whether an older key existed at `revision`, or `None` if that revision is compacted.
    async fn was_behind(&self, place: &LeaderKey, revision: i64) -> Result<Option<bool>> {
        match self.store.range(pb::RangeRequest { revision, ..predecessor(place) }).await {
            Err(error) if error.code() == Code::OutOfRange => Ok(None),
            response => Ok(Some(!response?.kvs.is_empty())),
        }
    }

    async fn try_leave(&self, Joined { place, modified, has_written }: &Joined, has_waited: bool) -> Result<()> {
        if *has_written && (has_waited || self.was_behind(place, *modified).await? == Some(true)) {
            self.store.txn(unless_changed(&place.key, *modified, delete(&place.key)), Effect::WritesOnce).await?;
        }
        Ok(())
    }

    /// Deletes the key of an abandoned call, unless another call may hold the lock with it or has written it since.
    async fn leave(mut self, joined: &Joined, has_waited: bool) {
        let mut failures = 0;
        while let Err(error) = self.try_leave(joined, has_waited).await {
            if let Some(store) = self.store.after_denial(&error) {
                self.store = store;
            } else if WITHDRAWALS_MAX <= failures || self.back_off(error, &mut failures).await.is_err() {
                return;
            }
        }
    }
}

fn put(place: &LeaderKey, value: Option<Bytes>) -> Request {
    let key = place.key.clone();
    let ignore_value = value.is_none();
    let value = value.unwrap_or_default();
    Request::RequestPut(pb::PutRequest { key, value, ignore_value, lease: place.lease, ..Default::default() })
}
