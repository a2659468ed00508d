//! Serves range requests.
//!
//! A single key is looked up under the state's lock. Several keys are read from a pinned copy of the store. A range in
//! key order (called a list here) is encoded directly from the key index, [in parts](super::parts) if it is large. A
//! sorted or filtered range is encoded after all its rows are known.

use evenkeel_auth::Caller;
use evenkeel_mvcc::{End, Key, RangeQuery, RangeResult, Row, Store};
use evenkeel_proto::etcdserverpb as pb;
use tonic::Status;

use super::KvService;
use super::look::Read;
use super::response::{Body, Built, building_bytes};
use crate::error::RequestError;
use crate::member::budget::{Reservation, SMALL_BYTES};
use crate::metrics::RequestKind;
use crate::service::middleware::long_reads::ReadPermit;
use crate::state::from_wire;
use crate::state::lookup::NoValues;
use crate::state::rows::{self, Extent, Frame};
use crate::transport::CallInfo;

/// When a list exceeds this many rows, its vector is grown to hold as many rows of that average size as fit in a
/// single-buffer response.
const FIRST_ROWS: usize = 1_024;
/// The upper bound for that growth. Memory pages that stay unused cost nothing.
const RESERVED_ROWS_MAX: usize = 16_384;

/// The result of an attempt to build a list in one buffer.
enum Listed {
    Whole(Built),
    /// The list must wait for memory for approximately this many bytes and rows.
    NoMemory {
        len: usize,
        rows: usize,
    },
    /// The list should be sent in parts.
    Long,
}

/// The memory that it takes to build a list.
fn list_bytes(len: usize, rows: usize) -> usize {
    building_bytes(len) + rows * size_of::<Row<&Key>>()
}

/// A range request and its caller.
pub(super) struct Asked<'a> {
    pub caller: &'a Caller,
    pub request: &'a pb::RangeRequest,
    pub query: &'a RangeQuery,
    pub call_info: &'a CallInfo,
}

impl KvService {
    /// Whether the request would be a long read on the current state.
    pub(in crate::service) fn is_long(&self, request: &pb::RangeRequest) -> bool {
        !request.range_end.is_empty()
            && from_wire::range_query(request).is_ok_and(|query| self.long_reads.is_long(&query, true))
    }

    pub(in crate::service) async fn answer_range(
        &self,
        request: pb::RangeRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<Built, Status> {
        let query = from_wire::range_query(&request).map_err(RequestError::from)?;
        if !request.serializable && self.shared.published().is_learner() {
            return Err(RequestError::NotSupportedForLearner.into());
        }
        let asked = Asked { caller: &caller, request: &request, query: &query, call_info };
        let arrived = self.context.now();
        let (answer, began) = match self.barrier(request.serializable).await {
            Err(error) => (Err(error), None),
            Ok(()) => {
                let began = self.context.now();
                self.context.metrics.ranges.inc();
                (self.ranged(&asked).await, Some(began))
            }
        };
        self.traffic.of(&caller, call_info).read(&request.key, answer.as_ref().map_or(0, |built| built.len));
        let now = self.context.now();
        if let Some(began) = began {
            self.range_duration[usize::from(answer.is_ok())].observe(now.saturating_sub(began).as_secs_f64());
        }
        self.context.metrics.request_duration.observe(RequestKind::Range, answer.is_ok(), now.saturating_sub(arrived));
        Ok(answer?)
    }

    async fn ranged(&self, asked: &Asked<'_>) -> Result<Built, RequestError> {
        if asked.query.interval.end == End::Single && asked.query.is_list() {
            let Ok(found) =
                self.shared.look_for(asked.caller, asked.request, |store| store.range(asked.query, &NoValues))?;
            match self.of_one_key(&found?, asked.call_info).await {
                Err(RequestError::Compacted) => {}
                answer => return answer,
            }
        }
        // Boxed, so that this case does not enlarge the future of every single-key read.
        Box::pin(self.pinned(asked)).await
    }

    /// Reads from a pinned copy of the store. If a value is freed or moved during the read, the read is retried once on
    /// the current state with all values held. `Compacted` is therefore returned only if the requested revision is
    /// really compacted.
    async fn pinned(&self, asked: &Asked<'_>) -> Result<Built, RequestError> {
        let mut is_held = false;
        loop {
            let built = match asked.query.interval.end != End::Single && asked.query.is_list() {
                true => self.list(asked, is_held).await,
                false => Box::pin(self.looked_up(asked, is_held)).await,
            };
            match built {
                Err(RequestError::Compacted) if !is_held => is_held = true,
                built => return built,
            }
        }
    }

    async fn looked_up(&self, asked: &Asked<'_>, must_pin: bool) -> Result<Built, RequestError> {
        let found =
            self.look(Read::Range(asked.query), (asked.caller, asked.request), asked.call_info, must_pin).await?;
        self.built(found, asked.call_info).await
    }

    /// Serves a list. While it waits for memory, it holds no long-read permit, no rows and no copy of the store, and it
    /// starts over afterwards.
    async fn list(&self, asked: &Asked<'_>, is_held: bool) -> Result<Built, RequestError> {
        let mut memory = None;
        let allowance = &asked.call_info.allowance;
        // The list may grow while it waits.
        let with_slack = |len: usize, rows: usize| list_bytes(len + len / 8, rows);
        loop {
            let listed = {
                let turn = self.long_reads.range(asked.query, asked.call_info.takes_parts).await;
                let (store, _hold) = self.view(asked.caller, asked.request, is_held)?;
                self.whole(&turn, &store, asked, memory.take()).await?
            };
            match listed {
                Listed::Whole(built) => return Ok(built),
                Listed::NoMemory { len, rows } if with_slack(len, rows) <= allowance.account.budget().largest() => {
                    memory = Some(allowance.response(&self.context, len, with_slack(len, rows)).await?);
                }
                _ if asked.call_info.takes_parts => return Box::pin(self.long_list(asked)).await,
                _ => return Err(RequestError::ExceedsMemoryBudget),
            }
        }
    }

    async fn whole(
        &self,
        turn: &ReadPermit<'_>,
        store: &Store,
        asked: &Asked<'_>,
        memory: Option<Reservation>,
    ) -> Result<Listed, RequestError> {
        let list = store.list(asked.query)?;
        let allowance = &asked.call_info.allowance;
        let most = match asked.call_info.takes_parts {
            true => self.context.config.limits.whole_list_bytes,
            false => allowance.account.budget().largest() / 2,
        };
        let mut may_have_to_wait = memory.is_none() && asked.call_info.takes_parts;
        let found = turn.work(async {
            let mut found = Vec::new();
            let mut len = 0;
            for row in list.rows() {
                len += rows::encoded_len(&row);
                if most < len {
                    return Err(Listed::Long);
                }
                if found.len() == FIRST_ROWS {
                    // Growing the vector incrementally would copy every row about twice.
                    found.reserve((most / (len / FIRST_ROWS)).min(RESERVED_ROWS_MAX));
                }
                found.push(row);
                if SMALL_BYTES < len && std::mem::take(&mut may_have_to_wait) && allowance.is_congested() {
                    // The rest of the walk would be wasted, so the size is estimated from the first rows.
                    let limit = usize::try_from(asked.query.limit).ok().filter(|limit| 0 < *limit);
                    let rows = (list.count(usize::MAX).0 as usize).min(limit.unwrap_or(usize::MAX));
                    let len = len.div_ceil(found.len()).saturating_mul(rows);
                    return Err(if most < len { Listed::Long } else { Listed::NoMemory { len, rows } });
                }
            }
            Ok((list.count(found.len()), found, len))
        });
        let ((count, more), found, len) = match found.await {
            Ok(found) => found,
            Err(listed) => return Ok(listed),
        };
        let bytes = list_bytes(len, found.len());
        let memory = memory.filter(|memory| bytes <= memory.bytes());
        let Some(memory) = memory.or_else(|| allowance.try_response(len, bytes)) else {
            return Ok(Listed::NoMemory { len, rows: found.len() });
        };
        let frame = Frame { header: self.consensus.header(store.revision().0), count, more };
        turn.work(self.encoded(frame, &found, len, memory)).await.map(Listed::Whole)
    }

    async fn of_one_key(&self, result: &RangeResult, call_info: &CallInfo) -> Result<Built, RequestError> {
        let found = Vec::from_iter(result.rows.iter().map(Row::borrowed));
        let len = found.iter().map(rows::encoded_len).sum();
        let memory = call_info.allowance.response(&self.context, len, building_bytes(len)).await?;
        let frame = Frame { header: self.consensus.header(result.revision.0), count: result.count, more: result.more };
        self.encoded(frame, &found, len, memory).await
    }

    async fn encoded(
        &self,
        frame: Frame,
        found: &[Row<&Key>],
        rows_len: usize,
        memory: Reservation,
    ) -> Result<Built, RequestError> {
        let len = frame.encoded_len() + rows_len;
        let mut bytes = self.shared.buffers().take(len);
        frame.begin(&mut bytes);
        rows::encode_as(rows::KVS, found, Extent::Whole, &mut bytes, &self.shared).await?;
        frame.end(&mut bytes);
        let body = Body::Whole(self.shared.buffers().lend(bytes), memory);
        Ok(Built { count: frame.count, rows: found.len(), succeeded: true, len, body })
    }
}
