//! The KV service. Reads are answered from a pinned copy of the store, after a barrier unless the client allows
//! stale answers; writes go through the log.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Response as Applied, Row, Store, Txn};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::kv_server::Kv;
use evenkeel_storage::Purpose;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Request, Response, Status};

use super::access::Judged;
use super::long_reads::{LongReads, Turn};
use super::range_stream::RangeStream;
use super::relay::{Relay, hand_on};
use super::rpc::{self, Answers, Gate, Method};
use super::{Asker, Outlet, Parts, patience};
use crate::cluster::space_alarm::SpaceAlarm;
use crate::consensus::waiters::Reply;
use crate::consensus::{Consensus, Prepared};
use crate::env::metrics::RequestKind;
use crate::env::{Context, point};
use crate::error::RequestError;
use crate::release::Release;
use crate::state::shared::Shared;
use crate::state::values::Pin;
use crate::state::{from_wire, lookup, to_wire};

mod long_list;
pub(super) mod range;

const SERVICE: &str = "etcdserverpb.KV";
pub(super) const PUT: Method = Method::unary(SERVICE, "Put");
pub(super) const DELETE_RANGE: Method = Method::unary(SERVICE, "DeleteRange");
pub(super) const TXN: Method = Method::unary(SERVICE, "Txn");
/// An answer with no more bytes of keys and values waits for no room.
const SMALL_ANSWER_BYTES: usize = 32 << 10;
/// A larger one waits no longer.
const ROOM_PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn range_method(request: &pb::RangeRequest) -> Method {
    Method::unary(SERVICE, "Range").on_learners().judged(if request.serializable {
        Judged::Locally
    } else {
        Judged::Usually
    })
}

/// Whether a transaction may look at more keys than it names.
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

fn row_bytes(rows: &[Row]) -> usize {
    rows.iter().map(|row| row.key.len() + row.value.len as usize).sum()
}

fn shown_bytes(response: &Applied) -> usize {
    match response {
        Applied::Range(result) => row_bytes(&result.rows),
        Applied::Put { prev } => row_bytes(prev.as_slice()),
        Applied::DeleteRange { prev, .. } => row_bytes(prev),
        Applied::Txn { responses, .. } => responses.iter().map(|(response, _)| shown_bytes(response)).sum(),
        _ => 0,
    }
}

type Written = (Applied, pb::ResponseHeader, Option<Pin>);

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
    /// Of those that failed, and of the others.
    range_duration: [prometheus::Histogram; 2],
}

impl KvService {
    pub(super) fn new(parts: &Parts<'_>, gate: &Arc<Gate>, relay: &Arc<Relay>) -> KvService {
        KvService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            space_alarm: parts.space_alarm.clone(),
            gate: gate.clone(),
            relay: relay.clone(),
            long_reads: Arc::new(LongReads::new(parts.context, parts.shared)),
            range_duration: ["false", "true"]
                .map(|success| parts.context.metrics.range_duration.with_label_values(&[success])),
        }
    }

    /// Waits until a read of the asked kind may be answered here.
    async fn barrier(&self, serializable: bool) -> Result<(), RequestError> {
        if serializable { Ok(()) } else { patience::read_barrier(&self.context, &self.consensus).await }
    }

    /// Room for an answer that shows so many bytes, unless the call has it (`None`). Its values may be pinned meanwhile, so a
    /// client that reads nothing is not waited for long.
    async fn room(&self, outlet: Option<&Outlet>, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, RequestError> {
        let Some(outlet) = outlet.filter(|_| SMALL_ANSWER_BYTES < bytes) else { return Ok(None) };
        // On the heap: every call would carry room for it.
        let waited = Box::pin(async {
            tokio::select! {
                biased;
                room = outlet.room() => Ok(Some(room)),
                () = async { self.context.timer(ROOM_PATIENCE).await } => Err(RequestError::Timeout),
            }
        });
        waited.await
    }

    /// Counts the time of a read. Writes are timed on their way through the log.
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

    async fn open_range(&self, request: pb::RangeRequest, caller: Caller) -> Result<RangeStream, Status> {
        let query = from_wire::range_query(&request).map_err(RequestError::from)?;
        RangeStream::check(&query)?;
        self.barrier(request.serializable).await?;
        self.context.metrics.ranges.inc();
        Ok(RangeStream::new(&self.context, &self.shared, &self.consensus, query, (caller, request)))
    }

    /// Proposes a write, and answers with what came of it. What that shows can be read while the pin lives.
    async fn write(&self, request: &Prepared) -> Result<Written, RequestError> {
        self.space_alarm.admit(request.cost).await?;
        let Reply { result, revision, pin } = patience::propose(&self.context, &self.consensus, request).await?;
        Ok((result?, self.consensus.header(revision), pin))
    }

    /// The request is encoded before the future is made, which has no room for it then.
    pub(super) fn answer_put(
        &self,
        request: pb::PutRequest,
        caller: Caller,
        outlet: &Outlet,
    ) -> impl Future<Output = Result<pb::PutResponse, Status>> {
        let request = Store::check_put(&from_wire::put(&request, &from_wire::unplaced)).map(|()| {
            self.consensus.prepare(&caller, pb::InternalRaftRequest { put: Some(request), ..Default::default() })
        });
        async move {
            let (prev, header, pin) = match self.write(&request.map_err(RequestError::from)?).await? {
                (Applied::Put { prev: None }, header, _) => {
                    return Ok(pb::PutResponse { header: Some(header), prev_kv: None });
                }
                (Applied::Put { prev }, header, pin) => (prev, header, pin),
                (other, ..) => unreachable!("{other:?} does not answer a put"),
            };
            // On the heap: every put would carry room for it.
            let shown = Box::pin(async move {
                let _kept = (pin, self.room(Some(outlet), row_bytes(prev.as_slice())).await?);
                Ok(to_wire::put(prev.as_ref(), Some(header), &self.shared).await?)
            });
            shown.await
        }
    }

    pub(super) async fn answer_delete(
        &self,
        request: pb::DeleteRangeRequest,
        caller: Caller,
        outlet: &Outlet,
    ) -> Result<pb::DeleteRangeResponse, Status> {
        Store::check_delete(&from_wire::delete_range(&request)).map_err(RequestError::from)?;
        let request = self
            .consensus
            .prepare(&caller, pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() });
        match self.write(&request).await? {
            (Applied::DeleteRange { deleted, prev }, header, _pin) => {
                let _room = self.room(Some(outlet), row_bytes(&prev)).await?;
                Ok(to_wire::delete_range(deleted, &prev, Some(header), &self.shared).await?)
            }
            (other, ..) => unreachable!("{other:?} does not answer a deletion"),
        }
    }

    pub(super) async fn answer_txn(
        &self,
        mut request: pb::TxnRequest,
        caller: Caller,
        outlet: &Outlet,
    ) -> Result<pb::TxnResponse, Status> {
        let txn = from_wire::asked_txn(&mut request, self.context.config.max_txn_ops).map_err(RequestError::from)?;
        // On the heap, both: every update would carry room for them.
        if txn.is_read_only() {
            return Box::pin(self.timed(RequestKind::ReadonlyTxn, self.read_txn(&request, &txn, &caller, outlet)))
                .await;
        }
        if lookup::compares_values(&txn) {
            Box::pin(self.warm_up(&txn)).await;
        }
        drop(txn);
        let request =
            self.consensus.prepare(&caller, pb::InternalRaftRequest { txn: Some(request), ..Default::default() });
        let (response, header, _pin) = self.write(&request).await?;
        let _room = self.room(Some(outlet), shown_bytes(&response)).await?;
        Ok(self.answered_txn(&response, header).await?)
    }

    async fn read_txn(
        &self,
        request: &pb::TxnRequest,
        txn: &Txn,
        caller: &Caller,
        outlet: &Outlet,
    ) -> Result<pb::TxnResponse, RequestError> {
        self.barrier(from_wire::is_serializable(request)).await?;
        let room =
            if has_intervals(request) || self.long_reads.is_long_txn(txn) { Some(outlet.room().await) } else { None };
        let outlet = room.is_none().then_some(outlet);
        let turn = self.long_reads.txn(txn).await;
        let first = self.looked_up(&turn, &self.shared.view_for(caller, request)?, txn, outlet).await;
        if !matches!(first, Err(RequestError::Compacted)) {
            return first;
        }
        let (store, _hold) = self.shared.held_view_for(caller, request)?;
        self.looked_up(&turn, &store, txn, outlet).await
    }

    /// Reads what a transaction will be compared with. So its client waits for the disk, rather than everybody whose
    /// entries are applied after it.
    async fn warm_up(&self, txn: &Txn) {
        let values = lookup::looks_at(&self.shared.view(), txn);
        self.shared.values().read(&values, Purpose::Serve).await;
    }

    /// The present state's answer to a transaction that writes nothing.
    async fn looked_up(
        &self,
        turn: &Turn<'_>,
        store: &Store,
        txn: &Txn,
        outlet: Option<&Outlet>,
    ) -> Result<pb::TxnResponse, RequestError> {
        let result = turn.work(lookup::read_only_txn(store, txn, self.shared.values())).await;
        let response = result.map_err(|error| to_wire::unreadable_pinned(&error))??;
        self.context.metrics.applied_command(&response);
        let _room = self.room(outlet.filter(|_| !turn.is_long()), shown_bytes(&response)).await?;
        self.answered_txn(&response, self.consensus.header(store.revision().0)).await
    }

    async fn answered_txn(
        &self,
        response: &Applied,
        header: pb::ResponseHeader,
    ) -> Result<pb::TxnResponse, RequestError> {
        match response {
            Applied::Txn { succeeded, responses } => {
                to_wire::txn(*succeeded, responses, Some(header), &self.shared).await
            }
            other => unreachable!("{other:?} does not answer a transaction"),
        }
    }

    /// The quota sees a compaction once it is applied. `physical` waits until this member has swept up after it, too.
    pub(super) async fn answer_compact(
        &self,
        request: pb::CompactionRequest,
        caller: Caller,
    ) -> Result<pb::CompactionResponse, Status> {
        let is_physical = request.physical;
        point!(self.context, "compaction.before_propose");
        let request = self
            .consensus
            .prepare(&caller, pb::InternalRaftRequest { compaction: Some(request), ..Default::default() });
        let (_, header, _) = self.write(&request).await?;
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
            hand_on!(&self.relay, request);
        }
        let (method, asker) = (range_method(request.get_ref()), Asker::of(&request));
        let ranged =
            rpc::unary_for(&self.gate, method, request, |request, caller| self.answer_range(request, caller, &asker));
        Ok(ranged.await?.map(|ranged| to_wire::block_in_place(&self.shared, ranged.rows, || ranged.decoded())))
    }

    type RangeStreamStream = Answers<pb::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let method = Method::server_stream(SERVICE, "RangeStream")
            .since(Release::V3_7, "unknown method RangeStream for service etcdserverpb.KV");
        rpc::streaming(&self.gate, method, request, |request, client, _| self.open_range(request, client.caller)).await
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        hand_on!(&self.relay, request);
        let outlet = Asker::of(&request).outlet;
        rpc::unary_for(&self.gate, PUT, request, |request, caller| self.answer_put(request, caller, &outlet)).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        hand_on!(&self.relay, request);
        let outlet = Asker::of(&request).outlet;
        rpc::unary_for(&self.gate, DELETE_RANGE, request, |request, caller| {
            self.answer_delete(request, caller, &outlet)
        })
        .await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        hand_on!(&self.relay, request);
        let outlet = Asker::of(&request).outlet;
        rpc::unary_for(&self.gate, TXN, request, |request, caller| self.answer_txn(request, caller, &outlet)).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        hand_on!(&self.relay, request);
        let method = Method::unary(SERVICE, "Compact");
        rpc::unary_for(&self.gate, method, request, |request, caller| self.answer_compact(request, caller)).await
    }
}
