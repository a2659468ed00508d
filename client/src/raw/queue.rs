//! The wait queue that implements locks and elections, both in [`Client`](crate::Client) and in the server's Lock and
//! Election services.
//!
//! It uses the same keys as etcd's concurrency recipes: `NAME/LEASE`, with the lease ID in hexadecimal. The oldest key
//! holds the lock, and every other key waits for its predecessor. A waiter wins only through a read that shows both that
//! its own key exists and that no older key does.
//!
//! Each deletion is conditional on a `mod_revision`, so it is safe to retry. A creation is not, because a delayed
//! duplicate could add a key that no caller knows about.
//!
//! The cleanup of an abandoned call must not delete the key of a later holder. The callers of one client therefore take
//! turns with a key, and write it again if it exists. The calls of a server cannot take turns, and follow `shared`.

mod observe;
mod shared;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::v3electionpb::{LeaderKey, LeaderResponse};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use pb::watch_create_request::FilterType;
use tokio::sync::oneshot;
use tonic::Status;

use super::watch::refusal;
use super::{Call, Channel};
use crate::error::{Error, Result};
use crate::messages::Messages;
use crate::mutant;
use turns::Turn;
pub(crate) use turns::Turns;

/// The message of the error that ends a wait when the waiter's own key is deleted.
pub const KEY_LOST: &str = "the lease has ended, or its key was deleted, during the wait";
/// The TTL of the lease that is granted for a lock if the caller gives none. etcd uses the same value.
pub const DEFAULT_TTL_SECONDS: i64 = 60;

/// How often to try a write when the key keeps changing between the read and the write. Only holders of the same lease
/// write the key.
const RACES_MAX: usize = 16;
/// The number of retries after which an abandoned key is no longer deleted. The key then ends with its lease.
const WITHDRAWALS_MAX: u32 = 100;

/// The effect of a transaction, which decides whether it may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It only reads.
    Reads,
    /// It must not be applied twice.
    Writes,
    /// Its own write makes its comparison fail, so a duplicate has no effect.
    WritesOnce,
}

/// The key-value store that holds a queue. All reads must be linearizable.
pub trait Store: Clone + Send + Sync + 'static {
    /// Reads a range.
    fn range(&self, request: pb::RangeRequest) -> impl Future<Output = Result<pb::RangeResponse>> + Send;

    /// Runs a transaction.
    fn txn(&self, request: pb::TxnRequest, effect: Effect) -> impl Future<Output = Result<pb::TxnResponse>> + Send;

    /// Starts a watch, and returns its responses after the one that confirms its creation.
    fn watch(&self, create: pb::WatchCreateRequest)
    -> impl Future<Output = Result<Messages<pb::WatchResponse>>> + Send;

    /// Waits before the next attempt after this many consecutive transient errors. Returns false to give up.
    fn back_off(&self, failures: u32) -> impl Future<Output = bool> + Send;

    /// Whether an abandoned call may delete a key that has never had to wait, as in release 0.3.0.
    fn has_eager_cleanups(&self) -> bool {
        true
    }

    /// If the error means that the caller has lost its permission, returns a store that can still delete its key.
    fn after_denial(&self, _: &Error) -> Option<Self> {
        None
    }

    /// Returns whether a mutant is enabled.
    #[cfg(feature = "mutants")]
    fn has(&self, _: crate::Mutant) -> bool {
        false
    }
}

impl Store for Channel {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.unary(&Call::read("/etcdserverpb.KV/Range").with_leader(true), &request).await
    }

    async fn txn(&self, request: pb::TxnRequest, effect: Effect) -> Result<pb::TxnResponse> {
        let call = Call::write("/etcdserverpb.KV/Txn").with_leader(true);
        let call = Call { writes: effect != Effect::Reads, is_repeatable: effect != Effect::Writes, ..call };
        self.unary(&call, &request).await
    }

    async fn watch(&self, create: pb::WatchCreateRequest) -> Result<Messages<pb::WatchResponse>> {
        Ok(Channel::watch(self, create).await?.1)
    }

    async fn back_off(&self, failures: u32) -> bool {
        if !self.balancer.is_pinned {
            self.balancer.clock.sleep(self.balancer.pause(failures)).await;
        }
        !self.balancer.is_pinned
    }

    #[cfg(feature = "mutants")]
    fn has(&self, mutant: crate::Mutant) -> bool {
        self.balancer.options.has(mutant)
    }
}

/// The locks and elections in one store.
#[derive(Clone)]
pub struct Queues<S> {
    store: S,
    /// Set if no other process uses the callers' leases. Callers with the same key then take turns.
    turns: Option<Arc<Turns>>,
}

/// The key that is first in its queue, and the header of the read that showed that.
type Acquired = (LeaderKey, Option<pb::ResponseHeader>);

/// The write with which a caller joined a queue.
#[derive(Clone, Copy)]
struct Entry {
    created: i64,
    modified: i64,
}

impl<S: Store> Queues<S> {
    /// Creates the queues for callers that may retry elsewhere with the same lease, as the clients of a server do.
    pub fn new(store: S) -> Queues<S> {
        Queues { store, turns: None }
    }

    pub(crate) fn exclusive(store: S, turns: Arc<Turns>) -> Queues<S> {
        Queues { store, turns: Some(turns) }
    }

    /// Joins the queue and waits until the key is first. Returns the key and the header of the deciding read. If the
    /// future fails or is dropped, the key is deleted, unless another caller with the same lease may rely on it.
    pub async fn acquire(&self, name: Bytes, value: Bytes, lease: i64) -> Result<Acquired> {
        self.acquire_with(name, Some(value), lease).await
    }

    /// Like [`Self::acquire`], but without a `value` an existing key keeps its own.
    pub async fn acquire_with(&self, name: Bytes, value: Option<Bytes>, lease: i64) -> Result<Acquired> {
        if lease == 0 {
            return Err(Error::invalid("a lease is required"));
        }
        let suffix = format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = Bytes::from([&name, suffix.as_bytes()].concat());
        let mut place = LeaderKey { name, key, rev: 0, lease };
        let Some(turns) = &self.turns else { return self.acquire_shared(place, value).await };
        let turn = Turn::take(turns, &place.key).await;
        let known = self.store.range(one(&place.key)).await?.kvs.pop();
        let value = value.or_else(|| Some(known.as_ref()?.value.clone())).unwrap_or_default();
        let (report, entered) = oneshot::channel();
        let (keep, kept) = oneshot::channel();
        let queues = self.clone();
        // A separate task does the write, so that cleanup still runs if the caller's future is dropped.
        tokio::spawn(async move {
            let was_absent = known.is_none();
            let entered = queues.enter(&place, value, known).await;
            place.rev = entered.as_ref().map_or(0, |entry| entry.created);
            _ = report.send(entered.clone().map(|_| place.clone()));
            match entered {
                Ok(entry) => {
                    if kept.await.is_err() {
                        queues.withdraw(&place, Some(entry)).await;
                    }
                }
                Err(error) if was_absent && error.may_have_happened() => queues.withdraw(&place, None).await,
                Err(_) => {}
            }
            drop(turn);
        });
        let place = entered.await.map_err(|_| Error::cut_off("the runtime is shutting down"))??;
        let header = self.wait(&place, &AtomicBool::new(false)).await?.header;
        _ = keep.send(());
        Ok((place, header))
    }

    /// Waits until `place` is first in the queue. Sets `has_waited` when it finds an older key.
    async fn wait(&self, place: &LeaderKey, has_waited: &AtomicBool) -> Result<pb::TxnResponse> {
        let mut failures = 0;
        loop {
            match self.move_up(place, has_waited).await {
                Ok(Some(first)) => return Ok(first),
                Ok(None) => failures = 0,
                Err(error) => self.back_off(error, &mut failures).await?,
            }
        }
    }

    /// Deletes the key if it was created at `rev`. Without `rev`, deletes the key that exists when the call starts.
    pub async fn release(&self, key: &Bytes, rev: Option<i64>) -> Result<Option<pb::ResponseHeader>> {
        let mut response = self.store.range(one(key)).await?;
        let mut known = response.kvs.pop();
        let mut header = response.header;
        let rev = rev.or(known.as_ref().map(|known| known.create_revision));
        for _ in 0..RACES_MAX {
            let Some(ours) = known.filter(|known| Some(known.create_revision) == rev) else { return Ok(header) };
            let response =
                self.store.txn(unless_changed(key, ours.mod_revision, delete(key)), Effect::WritesOnce).await?;
            header = response.header;
            known = if response.succeeded { None } else { found(response)? };
        }
        Err(contended())
    }

    /// Replaces the value of a leader's key. Without a lease in `leader`, the key keeps the one that it has.
    pub async fn proclaim(&self, leader: &LeaderKey, value: Bytes) -> Result<Option<pb::ResponseHeader>> {
        let LeaderKey { key, rev, lease, .. } = leader.clone();
        let compare = vec![created_at(&key, rev)];
        let put = pb::PutRequest { key, value, lease, ignore_lease: lease == 0, ..Default::default() };
        let txn = pb::TxnRequest { compare, success: only(Request::RequestPut(put)), failure: Vec::new() };
        match self.store.txn(txn, Effect::Writes).await? {
            response if response.succeeded => Ok(response.header),
            _ => Err(Error::Refused(Status::failed_precondition("election: not leader"))),
        }
    }

    /// Returns the first key of the queue with its value.
    pub async fn leader(&self, name: &[u8]) -> Result<LeaderResponse> {
        let first = self.first(name).await?;
        if first.kv.is_some() { Ok(first) } else { Err(Error::Refused(Status::not_found("election: no leader"))) }
    }

    async fn first(&self, name: &[u8]) -> Result<LeaderResponse> {
        let mut response = self.store.range(by_age(name, SortOrder::Ascend)).await?;
        Ok(LeaderResponse { kv: response.kvs.pop(), header: response.header })
    }

    /// Backs off after a transient error. Returns any other error, and a transient one if the store gives up.
    async fn back_off(&self, error: Error, failures: &mut u32) -> Result<()> {
        *failures = failures.saturating_add(1);
        if error.is_transient() && self.store.back_off(*failures).await { Ok(()) } else { Err(error) }
    }

    /// Writes the key, even if it exists.
    async fn enter(&self, place: &LeaderKey, value: Bytes, mut known: Option<KeyValue>) -> Result<Entry> {
        let put = pb::PutRequest { key: place.key.clone(), value, lease: place.lease, ..Default::default() };
        for _ in 0..RACES_MAX {
            let read_at = known.as_ref().map_or(0, |known| known.mod_revision);
            let txn = unless_changed(&place.key, read_at, Request::RequestPut(put.clone()));
            let response = self.store.txn(txn, Effect::Writes).await?;
            if response.succeeded {
                let modified = revision(&response.header);
                return Ok(Entry { created: known.map_or(modified, |known| known.create_revision), modified });
            }
            known = found(response)?;
        }
        Err(contended())
    }

    /// Returns the response that shows that `place` is first in the queue. Otherwise waits until its key or its
    /// predecessor may have been deleted, and returns `None`.
    async fn move_up(&self, place: &LeaderKey, has_waited: &AtomicBool) -> Result<Option<pb::TxnResponse>> {
        // A call that shares its key also needs to know who has written it last.
        let mut success = if self.turns.is_none() { only(Request::RequestRange(one(&place.key))) } else { Vec::new() };
        success.extend(only(Request::RequestRange(predecessor(place))));
        let txn = pb::TxnRequest { compare: vec![created_at(&place.key, place.rev)], success, failure: Vec::new() };
        let response = self.store.txn(txn, Effect::Reads).await?;
        if !response.succeeded {
            return Err(key_lost());
        }
        let Some(before) = found(response.clone())? else { return Ok(Some(response)) };
        has_waited.store(true, Relaxed);
        let mut theirs = self.store.watch(deletion(&before.key, revision(&response.header))).await?;
        let mut ours = self.store.watch(deletion(&place.key, revision(&response.header))).await?;
        tokio::select! {
            biased;
            deleted = events(&mut theirs) => {
                mutant!(self.store, LockSkipsRecheck => return deleted.map(|_| Some(response)));
                deleted.map(|_| None)
            }
            deleted = events(&mut ours) => deleted.map(|_| None),
        }
    }

    /// Leaves the queue and retries after transient errors, because an abandoned key blocks all later waiters. `entry`
    /// is `None` if the outcome of the write is unknown.
    async fn withdraw(&self, place: &LeaderKey, entry: Option<Entry>) {
        let mut failures = 0;
        loop {
            let deleted = match entry {
                Some(entry) => self.delete_unused(place, entry).await,
                None => self.release(&place.key, None).await.map(drop),
            };
            let Err(error) = deleted else { return };
            if WITHDRAWALS_MAX <= failures || self.back_off(error, &mut failures).await.is_err() {
                return;
            }
        }
    }

    /// Deletes the key, unless another call has written it since `entry` or may hold the lock with it.
    async fn delete_unused(&self, place: &LeaderKey, entry: Entry) -> Result<()> {
        let mut txn = unless_changed(&place.key, entry.modified, delete(&place.key));
        if entry.created != entry.modified {
            // An earlier call created the key. It cannot have won as long as an older key exists.
            let Some(older) = self.store.range(predecessor(place)).await?.kvs.pop() else { return Ok(()) };
            txn.compare.push(created_at(&older.key, older.create_revision));
        }
        self.store.txn(txn, Effect::WritesOnce).await.map(drop)
    }
}

fn revision(header: &Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn one(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), ..Default::default() }
}

/// Returns the request for all keys of the queue with this name.
pub fn all_keys(name: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        ..Default::default()
    }
}

/// Returns the request for the oldest (ascending) or the newest (descending) key of a queue.
fn by_age(name: &[u8], order: SortOrder) -> pb::RangeRequest {
    pb::RangeRequest { sort_target: SortTarget::Create.into(), sort_order: order.into(), limit: 1, ..all_keys(name) }
}

fn predecessor(place: &LeaderKey) -> pb::RangeRequest {
    pb::RangeRequest { max_create_revision: place.rev - 1, ..by_age(&place.name, SortOrder::Descend) }
}

fn equals(key: &Bytes, target: CompareTarget, value: TargetUnion) -> pb::Compare {
    let result = CompareResult::Equal.into();
    let target = target.into();
    pb::Compare { key: key.clone(), result, target, target_union: Some(value), ..Default::default() }
}

fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    equals(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

fn only(request: Request) -> Vec<pb::RequestOp> {
    vec![pb::RequestOp { request: Some(request) }]
}

fn delete(key: &Bytes) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
}

/// Returns a transaction that applies `write` if the key was last modified at `modified`, and otherwise reads the key.
fn unless_changed(key: &Bytes, modified: i64, write: Request) -> pb::TxnRequest {
    let compare = vec![equals(key, CompareTarget::Mod, TargetUnion::ModRevision(modified))];
    pb::TxnRequest { compare, success: only(write), failure: only(Request::RequestRange(one(key))) }
}

/// Returns the key that the transaction's only read found, if any.
fn found(mut response: pb::TxnResponse) -> Result<Option<KeyValue>> {
    match response.responses.pop().and_then(|op| op.response) {
        Some(pb::response_op::Response::ResponseRange(mut read)) => Ok(read.kvs.pop()),
        _ => Err(Error::garbled("the transaction's response lacks the result of its read")),
    }
}

/// Returns the next watch response. `None` means that the events were compacted, so the caller must read again.
async fn events(stream: &mut Messages<pb::WatchResponse>) -> Result<Option<pb::WatchResponse>> {
    match stream.message().await? {
        Some(response) if response.canceled && response.compact_revision == 0 => Err(refusal(&response.cancel_reason)),
        response => Ok(response.filter(|response| !response.canceled)),
    }
}

/// Returns a watch for the deletions of a key after a revision.
fn deletion(key: &Bytes, after: i64) -> pb::WatchCreateRequest {
    let filters = vec![FilterType::Noput.into()];
    pb::WatchCreateRequest { key: key.clone(), start_revision: after + 1, filters, ..Default::default() }
}

fn key_lost() -> Error {
    Error::Refused(Status::not_found(KEY_LOST))
}

fn contended() -> Error {
    Error::InDoubt(Status::aborted("another holder of this lease keeps modifying its key"))
}
