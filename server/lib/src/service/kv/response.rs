//! Turns the rows that a call has found into its response. A few rows become a protobuf message, more are encoded into
//! one buffer, and very many are sent in [parts](super::parts). Memory is reserved before any value is read.

use bytes::Bytes;
use evenkeel_mvcc::{Response as Applied, Row};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::thresholds;
use prost::Message;

use super::KvService;
use super::parts::Source;
use crate::env::block_in_place;
use crate::error::RequestError;
use crate::member::budget::{Reservation, UNRESERVED_BYTES};
use crate::state::layout::{Layout, Span};
use crate::state::rows;
use crate::state::values::Pin;
use crate::transport::CallInfo;
use crate::transport::call::Work;

/// The approximate size of a row in a response, excluding its key and value.
const ROW_OVERHEAD_BYTES: usize = 32;
/// Measuring or decoding more rows than this takes a millisecond or longer.
const QUICKLY_MEASURED_ROWS: usize = 16_384;

/// The memory needed to build a response: the buffer, and the values that are being read from the WAL.
pub(in crate::service) fn building_bytes(len: usize) -> usize {
    2 * len
}

/// The result of a read or a write, before its values are read.
pub(super) struct Found {
    pub response: Applied,
    pub header: pb::ResponseHeader,
    pub values: Values,
    /// Covers the rows of `response`.
    pub memory: Reservation,
}

/// Whether the values in a response are guaranteed to stay readable.
pub(super) enum Values {
    /// The values stay readable. The pin is `None` if the response contains no values.
    Pinned(Option<Pin>),
    /// A compaction may free the values, so all of them must be read before any of the response is sent.
    Unpinned,
}

impl Found {
    /// Whether the response needs no reservation.
    pub fn is_small(&self) -> bool {
        let mut bytes = 0;
        self.response.each_row(&mut |row| bytes += ROW_OVERHEAD_BYTES + row.key.len() + row.value.len as usize);
        bytes <= UNRESERVED_BYTES
    }
}

/// A response of type `A`.
pub(in crate::service) enum Responded<A> {
    Message(A),
    Built(Built),
}

/// An encoded response, with the statistics that are logged for it.
pub(in crate::service) struct Built {
    /// Keys that were found or deleted.
    pub count: i64,
    pub rows: usize,
    pub succeeded: bool,
    pub len: usize,
    pub body: Body,
}

pub(in crate::service) enum Body {
    Whole(Bytes, Reservation),
    /// The response is built as the client reads it.
    Dependencies(Work),
}

impl Built {
    /// Decodes the response, for a caller that does not accept parts.
    pub fn decoded<A: Message + Default>(self) -> A {
        let Body::Whole(bytes, _reservation) = self.body else { unreachable!("the caller does not accept parts") };
        A::decode(bytes).expect("our own encoding")
    }
}

impl KvService {
    /// The message for a generated service.
    pub(in crate::service) fn decoded<A: Message + Default>(&self, responded: Responded<A>) -> A {
        match responded {
            Responded::Message(message) => message,
            Responded::Built(built) => {
                block_in_place(&*self.context.env.clock, QUICKLY_MEASURED_ROWS < built.rows, || built.decoded())
            }
        }
    }

    /// Builds the response to a write that has been applied. An error must not suggest to the client that the write had
    /// no effect.
    pub(super) async fn built_for_write<A>(
        &self,
        found: Found,
        call_info: &CallInfo,
    ) -> Result<Responded<A>, RequestError> {
        // Boxed, so that writes with small responses stay small.
        match Box::pin(self.built(found, call_info)).await {
            Err(RequestError::ExceedsMemoryBudget) => Err(RequestError::NoMemoryForResponse),
            built => built.map(Responded::Built),
        }
    }

    pub(super) async fn built(&self, found: Found, call_info: &CallInfo) -> Result<Built, RequestError> {
        let Found { response, header, values, mut memory } = found;
        let allowance = &call_info.allowance;
        let (count, succeeded) = match response {
            Applied::Range(ref result) => (result.count, true),
            Applied::DeleteRange { deleted, .. } => (deleted, true),
            Applied::Txn { succeeded, .. } => (0, succeeded),
            _ => (0, true),
        };
        let is_long = QUICKLY_MEASURED_ROWS * size_of::<Row>() < memory.bytes();
        let layout = block_in_place(&*self.context.env.clock, is_long, || Layout::of(response, header));
        let Layout { spans, rows: groups, len } = layout;
        let rows = groups.iter().map(|(_, rows)| rows.len()).sum();
        memory.resize(groups.iter().map(|(_, rows)| rows.capacity() * size_of::<Row>()).sum());
        let body = match values {
            Values::Pinned(pin)
                if call_info.takes_parts && 1 < rows && self.context.config.limits.whole_list_bytes < len =>
            {
                let turn = allowance.streaming_turn(&self.context).await?;
                Body::Dependencies(self.in_parts(
                    spans,
                    Source::Rows { rows: groups, _memory: memory },
                    pin,
                    turn,
                    call_info,
                ))
            }
            _ => {
                let reservation = allowance.response(&self.context, len, building_bytes(len)).await?;
                Body::Whole(self.encoded_whole(spans, &groups, len).await?, reservation)
            }
        };
        Ok(Built { count, rows, succeeded, len, body })
    }

    async fn encoded_whole(
        &self,
        spans: Vec<Span>,
        groups: &[(u8, Vec<Row>)],
        len: usize,
    ) -> Result<Bytes, RequestError> {
        let mut bytes = self.shared.buffers().take(len);
        let mut groups = groups.iter();
        for span in spans {
            if let Span::Fields(fields) = span {
                bytes.extend_from_slice(&fields);
                continue;
            }
            let (field, all) = groups.next().expect("each span of rows has its rows");
            for (turn, some) in all.chunks(thresholds::ROWS_PER_TURN.get()).enumerate() {
                if 0 < turn {
                    tokio::task::yield_now().await;
                }
                let some = Vec::from_iter(some.iter().map(Row::borrowed));
                rows::encode_as(*field, &some, rows::Extent::Whole, &mut bytes, &self.shared).await?;
            }
        }
        Ok(self.shared.buffers().lend(bytes))
    }
}
