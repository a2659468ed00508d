//! The KV service. Reads are served from a pinned copy of the store, after a read barrier unless they are serializable.
//! Writes go through the Raft log.

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Response as Applied, Store, Txn};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::kv_server::Kv;
use evenkeel_storage::{Hold, Purpose, ValueError};
use futures_util::TryStreamExt;
use prost::Message;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::middleware::access::AuthConsistency;
use super::middleware::long_reads::LongReads;
use super::middleware::relay;
use super::middleware::relay::{Relay, forward_to_leader};
use super::middleware::rpc;
use super::middleware::rpc::{Gate, Method, ResponseStream};
use super::middleware::stats::Counted;
use super::range_stream::RangeStream;
use super::sorted_stream::SortedStream;
use super::top::traffic::Traffic;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::consensus::waiters::Reply;
use crate::consensus::{Consensus, Prepared};
use crate::error::RequestError;
use crate::member::budget::Reservation;
use crate::member::{Context, failpoint};
use crate::metrics::RequestKind;
use crate::release::Release;
use crate::state::auth::needs::Needs;
use crate::state::shared::Shared;
use crate::state::{from_wire, lookup, to_wire};
use crate::transport::CallInfo;
use crate::transport::call::Encoded;
use demand::Demand;
use look::Read;
use response::{Body, Found, Responded, Values};

mod demand;
mod look;
mod parts;
mod range;
pub(super) mod response;

const SERVICE: &str = "etcdserverpb.KV";
pub(super) const PUT: Method = Method::unary(SERVICE, "Put");
pub(super) const DELETE_RANGE: Method = Method::unary(SERVICE, "DeleteRange");
pub(super) const TXN: Method = Method::unary(SERVICE, "Txn");

pub(super) fn range_method(request: &pb::RangeRequest) -> Method {
    Method::unary(SERVICE, "Range").on_learners().judged(if request.serializable {
        AuthConsistency::Locally
    } else {
        AuthConsistency::Usually
    })
}

/// Whether a transaction may read a range of keys, as opposed to single keys only.
pub(super) fn has_intervals(txn: &pb::TxnRequest) -> bool {
    use pb::request_op::Request as Op;
    let mut ops = txn.success.iter().chain(&txn.failure).flat_map(|op| &op.request);
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || ops.any(|op| match op {
            Op::RequestRange(range) => !range.range_end.is_empty(),
            Op::RequestDeleteRange(delete) => delete.prev_kv && !delete.range_end.is_empty(),
            Op::RequestTxn(nested) => has_intervals(nested),
            Op::RequestPut(_) => false,
        })
}

/// `etcdserverpb.KV`.
#[derive(Clone)]
pub struct KvService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    space_alarm: Arc<SpaceAlarm>,
    gate: Arc<Gate>,
    relay: Arc<Relay>,
    long_reads: Arc<LongReads>,
    traffic: Arc<Traffic>,
    /// The duration histograms of failed and of successful range requests, in that order.
    range_duration: [prometheus::Histogram; 2],
}

impl KvService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>, relay: &Arc<Relay>) -> KvService {
        KvService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            space_alarm: parts.space_alarm.clone(),
            gate: gate.clone(),
            relay: relay.clone(),
            long_reads: Arc::new(LongReads::new(parts.context, parts.shared)),
            traffic: gate.tracker.traffic.clone(),
            range_duration: ["false", "true"]
                .map(|success| parts.context.metrics.range_duration.with_label_values(&[success])),
        }
    }

    /// Waits for a read barrier, unless the read is serializable.
    async fn barrier(&self, serializable: bool) -> Result<(), RequestError> {
        if serializable { Ok(()) } else { self.consensus.read_barrier().await }
    }

    /// Returns a pinned copy of the store. With `is_held`, its values stay readable until the hold is dropped.
    fn view(
        &self,
        caller: &Caller,
        request: &impl Needs,
        is_held: bool,
    ) -> Result<(Store, Option<Hold>), RequestError> {
        match is_held {
            true => self.shared.held_view_for(caller, request).map(|(store, hold)| (store, Some(hold))),
            false => self.shared.view_for(caller, request).map(|store| (store, None)),
        }
    }

    fn demand(&self, call_info: &CallInfo) -> Demand<'_> {
        Demand::new(&self.context, &self.shared, call_info.allowance.account.budget().largest())
    }

    /// Reserves memory for a call that may be forwarded to the leader, using a size estimate from the local store. That
    /// store may be outdated and the caller is not authorized yet, so no call is rejected for its size here: an
    /// oversized call runs alone.
    async fn for_relay<Q>(
        &self,
        request: &Request<Q>,
        estimate: impl FnOnce(&mut Demand<'_>, &Q),
    ) -> Result<Reservation, RequestError> {
        if !relay::is_needed(&self.relay) {
            return Ok(Reservation::default());
        }
        let call_info = CallInfo::of(request);
        let bytes = {
            let mut demand = self.demand(&call_info);
            estimate(demand.whole(), request.get_ref());
            demand.bytes()
        };
        call_info.allowance.rows(&self.context, bytes.min(call_info.allowance.account.budget().largest())).await
    }

    /// Records the duration of a read. Writes are timed as they pass through the Raft log.
    async fn timed<A>(
        &self,
        kind: RequestKind,
        read: impl Future<Output = Result<A, RequestError>>,
    ) -> Result<A, Status> {
        let began = self.context.now();
        let answer = read.await;
        self.context.metrics.request_duration.observe(kind, answer.is_ok(), self.context.since(began));
        Ok(answer?)
    }

    /// The encoded messages of a `RangeStream`.
    pub(super) async fn open_range(
        &self,
        call_info: &CallInfo,
        request: pb::RangeRequest,
    ) -> Result<ResponseStream<Encoded>, Status> {
        let method = Method::server_stream(SERVICE, "RangeStream")
            .since(Release::V3_7, "unknown method RangeStream for service etcdserverpb.KV");
        if request.sort_target != i32::from(pb::range_request::SortTarget::Key) {
            let mut whole = call_info.clone();
            whole.takes_parts = false;
            let opened = rpc::streaming_for(&self.gate, method, call_info, request, |request, client, _| async move {
                RangeStream::check(&from_wire::range_query(&request).map_err(RequestError::from)?)?;
                match Box::pin(self.answer_range(request, client.caller, &whole)).await?.body {
                    Body::Whole(response, memory) => Ok(SortedStream::new(response, memory)),
                    Body::Dependencies(_) => unreachable!("the call does not accept parts"),
                }
            });
            return opened.await;
        }
        let opened = rpc::streaming_for(&self.gate, method, call_info, request, |request, client, _| async move {
            let query = from_wire::range_query(&request).map_err(RequestError::from)?;
            RangeStream::check(&query)?;
            self.barrier(request.serializable).await?;
            self.context.metrics.ranges.inc();
            let traffic = self.traffic.clone();
            let caller = client.caller.clone();
            let info = call_info.clone();
            let key = request.key.clone();
            traffic.of(&caller, &info).read(&key, 0);
            let asked = (client.caller, request);
            let source =
                RangeStream::new(&self.context, &self.shared, &self.consensus, &call_info.allowance, query, asked);
            Ok(rpc::Inspected(source, move |piece: &Encoded| traffic.of(&caller, &info).sent(&key, piece.shared.len())))
        });
        opened.await
    }

    /// Proposes a write and returns its result. `memory` is the reservation for the rows of the response.
    async fn write(&self, request: &Prepared, memory: Reservation) -> Result<Found, RequestError> {
        self.space_alarm.admit(request.cost).await?;
        let Reply { result, revision, pin } = self.consensus.submit_with_retries(request).await?;
        Ok(Found { response: result?, header: self.consensus.header(revision), values: Values::Pinned(pin), memory })
    }

    /// Handles a put. The request is encoded before the future is created, so that the future need not store it.
    pub(super) fn answer_put(
        &self,
        request: pb::PutRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> impl Future<Output = Result<Responded<pb::PutResponse>, Status>> {
        self.traffic.of(&caller, call_info).write(&request.key, &request.value);
        let request = Store::check_put(&from_wire::put(&request, &from_wire::unplaced)).map(|()| {
            self.consensus.prepare_change(
                &caller,
                || call_info.requester(&caller),
                pb::InternalRaftRequest { put: Some(request), ..Default::default() },
            )
        });
        async move {
            let found = match self.write(&request.map_err(RequestError::from)?, Reservation::default()).await? {
                Found { response: Applied::Put { prev: None }, header, .. } => {
                    return Ok(Responded::Message(pb::PutResponse { header: Some(header), prev_kv: None }));
                }
                found => found,
            };
            // Boxed, so that this case does not enlarge the future of every put.
            Ok(Box::pin(self.built_for_write(found, call_info)).await?)
        }
    }

    pub(super) async fn answer_delete(
        &self,
        request: pb::DeleteRangeRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<Responded<pb::DeleteRangeResponse>, Status> {
        self.traffic.of(&caller, call_info).write(&request.key, &[]);
        let delete = from_wire::delete_range(&request);
        Store::check_delete(&delete).map_err(RequestError::from)?;
        let bytes = if delete.prev_kv { self.demand(call_info).deleted(&delete.interval).bytes() } else { 0 };
        let memory = call_info.allowance.rows(&self.context, bytes).await?;
        let request = self.consensus.prepare_change(
            &caller,
            || call_info.requester(&caller),
            pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() },
        );
        match self.write(&request, memory).await? {
            Found { response: Applied::DeleteRange { deleted, prev }, header, .. } if prev.is_empty() => {
                Ok(Responded::Message(pb::DeleteRangeResponse { header: Some(header), deleted, prev_kvs: Vec::new() }))
            }
            found => Ok(self.built_for_write(found, call_info).await?),
        }
    }

    pub(super) async fn answer_txn(
        &self,
        mut request: pb::TxnRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<Responded<pb::TxnResponse>, Status> {
        let txn = from_wire::validate_txn(&mut request, self.context.config.max_txn_ops).map_err(RequestError::from)?;
        let traffic = self.traffic.of(&caller, call_info);
        let first_key = traffic.txn(&request);
        let count_rows = |responded: &Responded<pb::TxnResponse>| match (&first_key, responded) {
            (Some(key), Responded::Built(built)) => traffic.sent(key, built.len),
            (Some(key), Responded::Message(message)) if 0 < message.rows() => traffic.sent(key, message.encoded_len()),
            _ => {}
        };
        // The read-only path and the warm-up are boxed, so that they do not enlarge the future of every update.
        if txn.is_read_only() {
            return Box::pin(self.timed(RequestKind::ReadonlyTxn, self.read_txn(&request, &txn, &caller, call_info)))
                .await
                .inspect(count_rows);
        }
        let bytes = self.demand(call_info).txn(&txn).bytes();
        let memory = call_info.allowance.rows(&self.context, bytes).await?;
        if lookup::compares_values(&txn) {
            Box::pin(self.warm_up(&txn, &caller, &request)).await?;
        }
        drop(txn);
        let request = self.consensus.prepare_change(
            &caller,
            || call_info.requester(&caller),
            pb::InternalRaftRequest { txn: Some(request), ..Default::default() },
        );
        let found = self.write(&request, memory).await?;
        let responded =
            if found.is_small() { self.small_txn(&found).await } else { self.built_for_write(found, call_info).await };
        Ok(responded.inspect(count_rows)?)
    }

    /// Serves a read-only transaction. If a value is freed or moved during the read, the read is retried once on the
    /// current state with all values pinned.
    async fn read_txn(
        &self,
        request: &pb::TxnRequest,
        txn: &Txn,
        caller: &Caller,
        call_info: &CallInfo,
    ) -> Result<Responded<pb::TxnResponse>, RequestError> {
        self.barrier(from_wire::is_serializable(request)).await?;
        let attempt = |must_pin| async move {
            let found = self.look(Read::Txn(txn), (caller, request), call_info, must_pin).await?;
            self.context.metrics.applied_command(&found.response);
            if found.is_small() {
                self.small_txn(&found).await
            } else {
                self.built(found, call_info).await.map(Responded::Built)
            }
        };
        match attempt(false).await {
            Err(RequestError::Compacted) => {}
            responded => return responded,
        }
        attempt(true).await
    }

    /// Prefetches the values that a transaction compares. Only its own client then waits for the disk, instead of every
    /// client whose entry is applied after it.
    ///
    /// An entry that needs a corrupt value stops a member that has no peer to fetch it from, so such a member rejects the transaction.
    async fn warm_up(&self, txn: &Txn, caller: &Caller, request: &pb::TxnRequest) -> Result<(), RequestError> {
        let values = lookup::values_to_prefetch(&self.shared.view(), txn, lookup::COMPARED_KEYS);
        let found = self.shared.values().read(&values, Purpose::Serve).await;
        match found.iter().find(|found| matches!(found, Err(ValueError::Damaged { .. }))) {
            // A caller without permission gets the usual error, when the entry is applied.
            Some(Err(error))
                if self.shared.published().known_cluster().1.members.len() == 1
                    && self.shared.view_for(caller, request).is_ok() =>
            {
                Err(to_wire::unreadable(error))
            }
            _ => Ok(()),
        }
    }

    async fn small_txn(&self, found: &Found) -> Result<Responded<pb::TxnResponse>, RequestError> {
        let Applied::Txn { succeeded, responses } = &found.response else {
            unreachable!("{:?} does not answer a transaction", found.response)
        };
        to_wire::txn(*succeeded, responses, Some(found.header), &self.shared).await.map(Responded::Message)
    }

    /// Handles a compaction. It counts toward the quota as soon as it is applied. With `physical`, the call also waits
    /// until this member has removed the compacted revisions.
    pub(super) async fn answer_compact(
        &self,
        request: pb::CompactionRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<pb::CompactionResponse, Status> {
        let is_physical = request.physical;
        failpoint!(self.context, "compaction.before_propose");
        let request = self.consensus.prepare_change(
            &caller,
            || call_info.requester(&caller),
            pb::InternalRaftRequest { compaction: Some(request), ..Default::default() },
        );
        let header = self.write(&request, Reservation::default()).await?.header;
        if is_physical {
            self.shared.swept().await?;
        }
        Ok(pb::CompactionResponse { header: Some(header) })
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        if !request.get_ref().serializable {
            let _memory = self
                .for_relay(&request, |demand, range| {
                    if let Ok(query) = from_wire::range_query(range) {
                        demand.range(&query);
                    }
                })
                .await?;
            forward_to_leader!(self, range_method(request.get_ref()), request);
        }
        let method = range_method(request.get_ref());
        let call_info = CallInfo::of(&request);
        let built = rpc::unary_for(&self.gate, method, request, |request, caller| {
            self.answer_range(request, caller, &call_info)
        });
        Ok(built.await?.map(|built| self.decoded(Responded::Built(built))))
    }

    type RangeStreamStream = ResponseStream<pb::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let pieces = self.open_range(&CallInfo::of(&request), request.into_inner()).await?;
        let decode = |piece: Encoded| pb::RangeStreamResponse::decode(piece.shared).expect("our own encoding");
        Ok(Response::new(Box::pin(pieces.map_ok(decode))))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        forward_to_leader!(self, PUT, request);
        let call_info = &CallInfo::of(&request);
        let responded =
            rpc::unary_for(&self.gate, PUT, request, |request, caller| self.answer_put(request, caller, call_info));
        Ok(responded.await?.map(|responded| self.decoded(responded)))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let memory = self
            .for_relay(&request, |demand, delete| {
                if delete.prev_kv {
                    demand.deleted(&from_wire::delete_range(delete).interval);
                }
            })
            .await?;
        forward_to_leader!(self, DELETE_RANGE, request);
        drop(memory);
        let call_info = &CallInfo::of(&request);
        let responded = rpc::unary_for(&self.gate, DELETE_RANGE, request, |request, caller| {
            self.answer_delete(request, caller, call_info)
        });
        Ok(responded.await?.map(|responded| self.decoded(responded)))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let memory = self
            .for_relay(&request, |demand, txn| {
                if let Ok(txn) = from_wire::txn(txn, &from_wire::unplaced) {
                    demand.txn(&txn);
                }
            })
            .await?;
        forward_to_leader!(self, TXN, request);
        drop(memory);
        let call_info = &CallInfo::of(&request);
        let responded =
            rpc::unary_for(&self.gate, TXN, request, |request, caller| self.answer_txn(request, caller, call_info));
        Ok(responded.await?.map(|responded| self.decoded(responded)))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let method = Method::unary(SERVICE, "Compact");
        forward_to_leader!(self, method, request);
        let call_info = &CallInfo::of(&request);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.answer_compact(request, caller, call_info))
            .await
    }
}
