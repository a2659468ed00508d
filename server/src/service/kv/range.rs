//! The answer to a range.
//!
//! One key is looked up under the state's lock. More are read from a pinned copy: a list in key order straight from the index,
//! and, if it is large, [in parts](super::long_list); what is sorted or filtered once all its rows are known.

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_mvcc::{End, Key, RangeQuery, RangeResult, Row, Store};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tonic::Status;

use super::KvService;
use crate::env::metrics::RequestKind;
use crate::error::RequestError;
use crate::service::call::Work;
use crate::service::long_reads::Turn;
use crate::service::{Asker, Outlet};
use crate::state::lookup::{self, NoValues};
use crate::state::rows::{self, Frame};
use crate::state::{from_wire, to_wire};

/// A list with more rows gets room for as many of their size as a whole answer holds,
const FIRST_ROWS: usize = 1_024;
/// or for so many. Pages that it does not fill cost nothing.
const RESERVED_ROWS_MAX: usize = 16_384;

/// A `RangeResponse`, encoded.
pub(in crate::service) struct Ranged {
    pub count: i64,
    pub rows: usize,
    pub len: usize,
    pub body: Body,
}

pub(in crate::service) enum Body {
    Whole(Bytes),
    /// Made as its client takes it.
    Parts(Work),
}

impl Ranged {
    /// Of an asker that takes no parts.
    pub fn decoded(self) -> pb::RangeResponse {
        let Body::Whole(bytes) = self.body else { unreachable!("nobody has asked for parts") };
        pb::RangeResponse::decode(bytes).expect("our own encoding")
    }
}

/// Who asks for what.
pub(super) struct Asked<'a> {
    pub caller: &'a Caller,
    pub request: &'a pb::RangeRequest,
    pub query: &'a RangeQuery,
    pub asker: &'a Asker,
}

impl KvService {
    /// Whether a read would take long now.
    pub(in crate::service) fn is_long(&self, request: &pb::RangeRequest, asker: &Asker) -> bool {
        !request.range_end.is_empty()
            && from_wire::range_query(request).is_ok_and(|query| self.long_reads.is_long(&query, asker.call.is_some()))
    }

    pub(in crate::service) async fn answer_range(
        &self,
        request: pb::RangeRequest,
        caller: Caller,
        asker: &Asker,
    ) -> Result<Ranged, Status> {
        let query = from_wire::range_query(&request).map_err(RequestError::from)?;
        if !request.serializable && self.shared.published().is_learner() {
            return Err(RequestError::NotSupportedForLearner.into());
        }
        let (asked, arrived) = (Asked { caller: &caller, request: &request, query: &query, asker }, self.context.now());
        let (answer, began) = match self.barrier(request.serializable).await {
            Err(error) => (Err(error), None),
            Ok(()) => {
                let began = self.context.now();
                self.context.metrics.ranges.inc();
                (self.ranged(&asked).await, Some(began))
            }
        };
        let now = self.context.now();
        if let Some(began) = began {
            self.range_duration[usize::from(answer.is_ok())].observe(now.saturating_sub(began).as_secs_f64());
        }
        self.context.metrics.request_duration.observe(RequestKind::Range, answer.is_ok(), now.saturating_sub(arrived));
        Ok(answer?)
    }

    async fn ranged(&self, asked: &Asked<'_>) -> Result<Ranged, RequestError> {
        if asked.query.interval.end == End::Single && asked.query.is_list() {
            let Ok(found) =
                self.shared.look_for(asked.caller, asked.request, |store| store.range(asked.query, &NoValues))?;
            match self.of_result(&found?, Some(&asked.asker.outlet)).await {
                Err(RequestError::Compacted) => {}
                answer => return answer,
            }
        }
        // On the heap: every get would carry room for it.
        Box::pin(self.pinned(asked)).await
    }

    /// A value may be freed or moved while it is looked at. Then the present state is asked once more, with all values
    /// held: so `Compacted` is the answer only where the request names a revision that is.
    async fn pinned(&self, asked: &Asked<'_>) -> Result<Ranged, RequestError> {
        // The answer about one key waits for room only if it is large.
        let room = if asked.request.range_end.is_empty() { None } else { Some(asked.asker.outlet.room().await) };
        let turn = self.long_reads.range(asked.query, asked.asker.call.is_some()).await;
        let mut hold = None;
        let mut store = self.shared.view_for(asked.caller, asked.request)?;
        loop {
            match (self.whole(&turn, store, asked).await, &hold) {
                (Ok(Some(whole)), _) => return Ok(whole),
                (Ok(None), _) => return self.long_list(asked, &turn, room.expect("it is no single key")).await,
                (Err(RequestError::Compacted), None) => {
                    let held = self.shared.held_view_for(asked.caller, asked.request)?;
                    (store, hold) = (held.0, Some(held.1));
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// None for a list that is better sent in parts.
    async fn whole(&self, turn: &Turn<'_>, store: Store, asked: &Asked<'_>) -> Result<Option<Ranged>, RequestError> {
        let is_single = asked.request.range_end.is_empty();
        if is_single || !asked.query.is_list() {
            let result = turn.work(lookup::range(&store, asked.query, self.shared.values())).await;
            drop(store);
            let result = result.map_err(|error| to_wire::unreadable_pinned(&error))??;
            return self.of_result(&result, is_single.then_some(&asked.asker.outlet)).await.map(Some);
        }
        let list = store.list(asked.query)?;
        let most = asked.asker.call.map_or(usize::MAX, |_| self.context.config.limits.whole_list_bytes);
        let found = turn.work(async {
            let (mut found, mut len) = (Vec::new(), 0);
            for row in list.rows() {
                len += rows::encoded_len(&row);
                if most < len {
                    return None;
                }
                if found.len() == FIRST_ROWS {
                    // Step by step, all would be copied twice over.
                    found.reserve((most / (len / FIRST_ROWS)).min(RESERVED_ROWS_MAX));
                }
                found.push(row);
            }
            Some((list.count(found.len()), found, len))
        });
        let Some(((count, more), found, len)) = found.await else { return Ok(None) };
        let frame = Frame { header: self.consensus.header(store.revision().0), count, more };
        turn.work(self.encoded(frame, &found, len)).await.map(Some)
    }

    /// It waits for room at `outlet` if it is large.
    async fn of_result(&self, result: &RangeResult, outlet: Option<&Outlet>) -> Result<Ranged, RequestError> {
        let found = Vec::from_iter(result.rows.iter().map(Row::borrowed));
        let len = found.iter().map(rows::encoded_len).sum();
        let _room = self.room(outlet, len).await?;
        let frame = Frame { header: self.consensus.header(result.revision.0), count: result.count, more: result.more };
        self.encoded(frame, &found, len).await
    }

    async fn encoded(&self, frame: Frame, found: &[Row<&Key>], rows_len: usize) -> Result<Ranged, RequestError> {
        let len = frame.encoded_len() + rows_len;
        let mut bytes = self.shared.buffers().take(len);
        frame.begin(&mut bytes);
        rows::encode(found, &mut bytes, &self.shared).await?;
        frame.end(&mut bytes);
        Ok(Ranged { count: frame.count, rows: found.len(), len, body: Body::Whole(self.shared.buffers().lend(bytes)) })
    }
}
