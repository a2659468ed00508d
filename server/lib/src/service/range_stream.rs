//! The `RangeStream` RPC, which sends one range at one revision in chunks.
//!
//! The first chunk fixes the revision, so the chunks are consistent despite concurrent writes. Nothing is pinned
//! between chunks: a client that stops reading holds only two chunks, and a compaction past the revision ends the
//! stream.
//!
//! The first chunk has ten keys. The number of keys doubles after a chunk that is much smaller than the maximum request
//! size, and halves after one that is much larger. Only the last chunk has the header, `count` and `more`. Unlike in
//! etcd, a chunk ends early if its rows turn out to be large. Each chunk is measured before memory is reserved for it.
//! A range with a sort target is served by [`super::sorted_stream`] instead.

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Interval, Key, RangeQuery, Revision, SortOrder, SortTarget};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::thresholds;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::kv::response::building_bytes;
use super::middleware::rpc::Source;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::{Pool, Reservation, SMALL_BYTES};
use crate::state::shared::Shared;
use crate::state::{rows, to_wire};
use crate::transport::ResponseAllowance;
use crate::transport::call::Encoded;

/// The only field of a `RangeStreamResponse`, and the most that its tag and length take.
const RANGE_RESPONSE: u32 = 1;
const FIELD_HEAD_BYTES: usize = 6;
/// A chunk ends before the row that would make it exceed this size, or twice the maximum request size if that is
/// larger.
const PIECE_BYTES_MAX: usize = 4 << 20;
/// The number of keys in the first chunk.
const FIRST_PIECE_KEYS: i64 = 10;

/// Returns the number of keys for the chunk that follows one of `keys` keys and `bytes` bytes, aiming at
/// `target_bytes`.
fn next_piece_keys(keys: i64, bytes: usize, target_bytes: usize) -> i64 {
    if bytes < target_bytes / 2 {
        keys.saturating_mul(2)
    } else if target_bytes.saturating_mul(2) < bytes {
        (keys / 2).max(1)
    } else {
        keys
    }
}

/// The part of a range that remains to be sent.
pub(super) struct RangeStream {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    allowance: Arc<ResponseAllowance>,
    /// The streaming permit, which is acquired for the first large chunk.
    turn: Option<OwnedSemaphorePermit>,
    /// The current revision at the time of the first chunk.
    revision: Option<Revision>,
    query: RangeQuery,
    /// The caller and its request, which are authorized again for each chunk.
    asked: (Caller, pb::RangeRequest),
    piece_keys: i64,
    /// How many keys the client still wants; `None` is all.
    wanted: Option<i64>,
    /// Keys in the whole range, once known.
    count: Option<i64>,
    done: bool,
}

impl RangeStream {
    /// Rejects queries that cannot be streamed.
    pub(super) fn check(query: &RangeQuery) -> Result<(), RequestError> {
        let in_key_order = match query.order {
            SortOrder::None => true,
            SortOrder::Ascend => query.target == SortTarget::Key,
            SortOrder::Descend => false,
        };
        if !in_key_order {
            return Err(RequestError::Unsupported("RangeStream does not support custom sort orders"));
        }
        if [query.min_mod, query.max_mod, query.min_create, query.max_create].iter().any(|bound| *bound != 0) {
            return Err(RequestError::Unsupported("RangeStream does not support revision filters"));
        }
        Ok(())
    }

    /// Creates the response stream for `query`, which [`RangeStream::check`] has accepted.
    pub(super) fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        allowance: &Arc<ResponseAllowance>,
        query: RangeQuery,
        asked: (Caller, pb::RangeRequest),
    ) -> RangeStream {
        let wanted = Some(query.limit).filter(|limit| 0 < *limit);
        RangeStream {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            allowance: allowance.clone(),
            turn: None,
            revision: None,
            asked,
            query,
            piece_keys: FIRST_PIECE_KEYS,
            wanted,
            count: None,
            done: false,
        }
    }

    /// Returns the number of rows in the next chunk and their encoded length. The first call fixes the revision.
    fn measure(&mut self) -> Result<(usize, usize), RequestError> {
        let store = self.shared.view_for(&self.asked.0, &self.asked.1)?;
        let revision = *self.revision.get_or_insert(store.revision());
        if self.query.revision <= 0 {
            self.query.revision = revision.0;
        }
        self.query.limit = self.wanted.map_or(self.piece_keys, |wanted| wanted.min(self.piece_keys));
        let list = store.list(&self.query)?;
        let most = PIECE_BYTES_MAX.max(self.context.config.max_request_bytes.saturating_mul(2));
        Ok(to_wire::block_in_place(&self.shared, self.query.limit as usize, || {
            let mut count = 0;
            let mut len = 0;
            for row_len in list.rows().map(|row| rows::encoded_len(&row)) {
                if 0 < count && most < len + row_len {
                    break;
                }
                (count, len) = (count + 1, len + row_len);
            }
            (count, len)
        }))
    }

    async fn reserve(&mut self, len: usize) -> Result<Reservation, RequestError> {
        if len <= SMALL_BYTES {
            return self.allowance.response(&self.context, len, building_bytes(len)).await;
        }
        if self.turn.is_none() {
            self.turn = Some(self.allowance.streaming_turn(&self.context).await?);
        }
        Ok(self.allowance.account.clone().reserve(Pool::Large, building_bytes(len)).await)
    }
}

impl Source for RangeStream {
    type Answer = Encoded;

    fn size(piece: &Encoded) -> usize {
        piece.size()
    }

    async fn next(&mut self) -> Result<Option<Encoded>, Status> {
        if self.done {
            return Ok(None);
        }
        let (row_count, len) = self.measure()?;
        let memory = self.reserve(len).await?;
        let revision = self.revision.expect("`measure` sets the revision").0;
        let limit = (row_count as i64).max(1);
        let query = RangeQuery { limit, ..self.query.clone() };
        let (store, _hold) = self.shared.held_view_for(&self.asked.0, &self.asked.1)?;
        let list = store.list(&query).map_err(RequestError::from)?;
        // Counting the remaining keys takes longer the more of them have changed since the revision.
        let counted = self.count.map_or(0, |count| count as usize);
        let (left, more) = to_wire::block_in_place(&self.shared, counted, || list.count(row_count));
        let count = *self.count.get_or_insert(left);
        self.wanted = self.wanted.map(|wanted| wanted - row_count as i64);
        self.done = !more || self.wanted == Some(0);

        let mut before = pb::RangeResponse::default();
        let mut behind = pb::RangeResponse::default();
        if self.done {
            (before.header, behind.more, behind.count) = (Some(self.consensus.header(revision)), more, count);
        }
        let response_len = before.encoded_len() + len + behind.encoded_len();
        let mut bytes = self.shared.buffers().take(FIELD_HEAD_BYTES + response_len);
        encode_key(RANGE_RESPONSE, WireType::LengthDelimited, &mut bytes);
        encode_varint(response_len as u64, &mut bytes);
        before.encode_raw(&mut bytes);
        let mut rest = list.rows();
        let rows_begin = bytes.len();
        loop {
            let some = Vec::from_iter(rest.by_ref().take(thresholds::ROWS_PER_TURN.get()));
            let Some(last) = some.last() else { break };
            self.query.interval = after(&query.interval, last.key);
            rows::encode_as(rows::KVS, &some, rows::Extent::Part, &mut bytes, &self.shared).await?;
            if some.len() == thresholds::ROWS_PER_TURN.get() {
                tokio::task::yield_now().await;
            }
        }
        if bytes.len() - rows_begin != len {
            // Only a repair of this member's state changes what a revision holds.
            return Err(RequestError::MemberDamaged.into());
        }
        behind.encode_raw(&mut bytes);

        // etcd includes these fields in the size of a chunk, although it does not send them.
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        let unsent = pb::RangeResponse { header, more: true, count: limit + 1, kvs: Vec::new() };
        self.piece_keys = next_piece_keys(limit, len + unsent.encoded_len(), self.context.config.max_request_bytes);
        Ok(Some(Encoded::reserved(self.shared.buffers().lend(bytes), memory)))
    }
}

/// What is left of an interval after `key`.
fn after(interval: &Interval, key: &Key) -> Interval {
    let start: Vec<u8> = key.iter().copied().chain([0]).collect();
    Interval { start: Key::from(start), end: interval.end.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_grows_below_half_and_shrinks_above_twice_the_target() {
        for (keys, bytes, next) in [
            (10, 0, 20),
            (10, 499, 20),
            (10, 500, 10),
            (10, 1_000, 10),
            (10, 2_000, 10),
            (10, 2_001, 5),
            (3, 9_000, 1),
            (1, 9_000, 1),
            (i64::MAX, 0, i64::MAX),
        ] {
            assert_eq!(next_piece_keys(keys, bytes, 1_000), next, "{keys} keys, {bytes} bytes");
        }
    }

    #[test]
    fn the_rest_begins_right_after_the_last_key() {
        let rest = after(&Interval::from_wire(b"a", b"c"), &Key::from(&b"b"[..]));
        assert_eq!(rest, Interval::from_wire(b"b\0", b"c"));
        assert!(!rest.contains(b"b"));
        assert!(rest.contains(b"b\0"));
    }

    #[test]
    fn only_key_order_without_filters_comes_in_pieces() {
        let plain = RangeQuery::all(Interval::from_wire(b"a", b"\0"));
        let sorted = |order, target| RangeQuery { order, target, ..plain.clone() };
        for (query, text) in [
            (plain.clone(), None),
            (sorted(SortOrder::Ascend, SortTarget::Key), None),
            (sorted(SortOrder::None, SortTarget::Value), None),
            (sorted(SortOrder::Descend, SortTarget::Key), Some("RangeStream does not support custom sort orders")),
            (sorted(SortOrder::Ascend, SortTarget::Mod), Some("RangeStream does not support custom sort orders")),
            (RangeQuery { min_mod: 1, ..plain.clone() }, Some("RangeStream does not support revision filters")),
            (RangeQuery { max_create: 1, ..plain.clone() }, Some("RangeStream does not support revision filters")),
        ] {
            assert_eq!(RangeStream::check(&query).err().map(RequestError::text), text, "{query:?}");
        }
    }
}
