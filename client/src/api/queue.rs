//! The wait queue that implements locks and elections. It uses the same keys as etcd's concurrency recipes:
//! `NAME/LEASE`, with the lease ID in hexadecimal. The oldest key holds the lock, and every other key waits for its
//! predecessor.
//!
//! Each write is conditional on the `mod_revision` that was read just before. A deletion is therefore safe to retry,
//! because a delayed duplicate cannot delete the key of a later holder. A creation is not safe to retry, because a
//! delayed duplicate could add a key that no caller knows about.

use std::collections::BTreeSet;
use std::sync::Mutex;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};
use tonic::Status;

use super::*;
use crate::raw::watch::refusal;
use crate::{locked, mutant};

/// How often to try a write when the key keeps changing between the read and the write. Only holders of the same lease
/// write the key.
const RACES_MAX: usize = 16;
/// The number of retries after which the client stops deleting an abandoned key. The key then ends with its lease.
const WITHDRAWALS_MAX: u32 = 100;

/// The keys that callers of this client are queuing with. A second caller with the same key waits until the first has
/// cleaned up.
#[derive(Default)]
pub(super) struct Turns {
    taken: Mutex<BTreeSet<Bytes>>,
    freed: Notify,
}

struct Turn(Arc<Turns>, Bytes);

impl Turn {
    async fn take(turns: &Arc<Turns>, key: &Bytes) -> Turn {
        loop {
            let freed = turns.freed.notified();
            if locked(&turns.taken).insert(key.clone()) {
                return Turn(turns.clone(), key.clone());
            }
            freed.await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        locked(&self.0.taken).remove(&self.1);
        self.0.freed.notify_waiters();
    }
}

pub(super) fn prefix(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

pub(super) fn revision(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, ResponseHeader::revision)
}

/// Returns options that select the oldest (ascending) or the newest (descending) key of a queue.
pub(super) fn by_age(order: SortOrder) -> GetOptions {
    GetOptions::new().with_prefix().with_sort(SortTarget::Create, order).with_limit(1)
}

/// Returns the next watch response. `None` means that the events were compacted, so the caller must read again.
pub(super) async fn events(stream: &mut WatchStream) -> Result<Option<WatchResponse>> {
    match stream.message().await? {
        Some(response) if response.canceled && response.compact_revision == 0 => Err(refusal(&response.cancel_reason)),
        response => Ok(response.filter(|response| !response.canceled)),
    }
}

fn contended() -> Error {
    Error::InDoubt(Status::aborted("another holder of this lease keeps modifying its key"))
}

impl Client {
    /// Joins the queue and waits until the key is first. If the future fails or is dropped, a key that it created is
    /// deleted.
    pub(super) async fn queue(
        &self,
        name: Bytes,
        value: Bytes,
        lease: i64,
    ) -> Result<(LeaderKey, Option<ResponseHeader>)> {
        if lease == 0 {
            return Err(Error::invalid("a lease is required"));
        }
        let key = bytes([prefix(&name), format!("{lease:x}").into_bytes()].concat());
        let turn = Turn::take(&self.turns, &key).await;
        let known = self.get(&key[..], None).await?.kvs.pop();
        let ((tell, entered), (keep, kept)) = (oneshot::channel(), oneshot::channel());
        let client = self.clone();
        // A separate task does the write, so that cleanup still runs if the caller's future is dropped.
        tokio::spawn(async move {
            let (key, was_absent) = (&turn.1, known.is_none());
            let entered = client.enter(key, &value, lease, known).await;
            let (rev, is_new) = match &entered {
                Ok((rev, is_new)) => (Some(*rev), *is_new),
                Err(error) => (None, was_absent && error.may_have_happened()),
            };
            _ = tell.send(entered);
            // Do not delete a key that already existed, because it may belong to the current holder.
            if kept.await.is_err() && is_new {
                client.withdraw(key, rev).await;
            }
            drop(turn);
        });
        let (rev, _) = entered.await.map_err(|_| Error::cut_off("the runtime is shutting down"))??;
        let (place, mut failures) = (LeaderKey { name, key, rev, lease }, 0);
        loop {
            match self.move_up(&place).await {
                Ok(Some(first)) => {
                    _ = keep.send(());
                    return Ok((place, first.header));
                }
                Ok(None) => failures = 0,
                Err(error) => self.back_off(error, &mut failures).await?,
            }
        }
    }

    /// Backs off after a transient error. Returns any other error, and every error of a pinned channel.
    pub(super) async fn back_off(&self, error: Error, failures: &mut u32) -> Result<()> {
        let balancer = &self.channel.balancer;
        if balancer.is_pinned || !error.is_transient() {
            return Err(error);
        }
        *failures = failures.saturating_add(1);
        balancer.clock.sleep(balancer.pause(*failures)).await;
        Ok(())
    }

    /// Writes the key, even if it exists. Returns its `create_revision` and whether this call created it.
    async fn enter(&self, key: &[u8], value: &[u8], lease: i64, mut known: Option<KeyValue>) -> Result<(i64, bool)> {
        for _ in 0..RACES_MAX {
            let unchanged =
                Compare::mod_revision(key, CompareOp::Equal, known.as_ref().map_or(0, KeyValue::mod_revision));
            let put = TxnOp::put(key, value, Some(PutOptions::new().with_lease(lease)));
            let answer =
                self.txn(Txn::new().when([unchanged]).and_then([put]).or_else([TxnOp::get(key, None)])).await?;
            if answer.succeeded() {
                return Ok(known.map_or((revision(&answer.header), true), |known| (known.create_revision, false)));
            }
            known = found(&answer)?;
        }
        Err(contended())
    }

    /// Returns the response that shows that `place` is first in the queue. Otherwise waits until its key or its
    /// predecessor may have been deleted, and returns `None`.
    async fn move_up(&self, place: &LeaderKey) -> Result<Option<TxnResponse>> {
        let before =
            TxnOp::get(prefix(&place.name), Some(by_age(SortOrder::Descend).with_max_create_revision(place.rev - 1)));
        let answer = self.txn(Txn::new().when([place.is_held()]).and_then([before])).await?;
        if !answer.succeeded() {
            return Err(Error::Refused(Status::not_found(
                "the lease has ended, or its key was deleted, during the wait",
            )));
        }
        let Some(before) = found(&answer)? else { return Ok(Some(answer)) };
        let deletions = WatchOptions::new()
            .with_start_revision(revision(&answer.header) + 1)
            .with_filters([WatchFilterType::NoPut]);
        let (_, mut theirs) = self.watch(before.key(), Some(deletions.clone())).await?;
        let (_, mut ours) = self.watch(place.key(), Some(deletions)).await?;
        tokio::select! {
            biased;
            deleted = events(&mut theirs) => {
                mutant!(self.channel.balancer.options, LockSkipsRecheck => return deleted.map(|_| Some(answer)));
                deleted.map(|_| None)
            }
            deleted = events(&mut ours) => deleted.map(|_| None),
        }
    }

    /// Deletes the key if it was created at `rev`. Without `rev`, deletes the key that exists when the call starts.
    pub(super) async fn leave(&self, key: &[u8], rev: Option<i64>) -> Result<Option<ResponseHeader>> {
        let mut answer = self.get(key, None).await?;
        let (mut known, mut header) = (answer.kvs.pop(), answer.header);
        let rev = rev.or(known.as_ref().map(KeyValue::create_revision));
        for _ in 0..RACES_MAX {
            let Some(ours) = known.filter(|known| Some(known.create_revision) == rev) else { return Ok(header) };
            let txn = Txn::new().when([Compare::mod_revision(key, CompareOp::Equal, ours.mod_revision)]);
            let answer =
                self.guarded_txn(txn.and_then([TxnOp::delete(key, None)]).or_else([TxnOp::get(key, None)])).await?;
            known = if answer.succeeded() { None } else { found(&answer)? };
            header = answer.header;
        }
        Err(contended())
    }

    /// Leaves the queue and retries after transient errors, because an abandoned key blocks all later waiters.
    async fn withdraw(&self, key: &[u8], rev: Option<i64>) {
        let mut failures = 0;
        while let Err(error) = self.leave(key, rev).await {
            if WITHDRAWALS_MAX <= failures || self.back_off(error, &mut failures).await.is_err() {
                return;
            }
        }
    }
}

/// Returns the key that the transaction's only read found, if any.
fn found(answer: &TxnResponse) -> Result<Option<KeyValue>> {
    match answer.op_responses().pop() {
        Some(TxnOpResponse::Get(mut read)) => Ok(read.kvs.pop()),
        _ => Err(Error::garbled("the transaction's response lacks the result of its read")),
    }
}
