//! A `RangeStream` with a sort target other than the key. Sorting needs all rows, so the range is read like a unary one,
//! and its response is then split into chunks.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::thresholds;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tonic::Status;

use super::middleware::rpc::Source;
use crate::member::budget::Reservation;
use crate::state::rows::KVS;
use crate::transport::call::Encoded;

/// The part of a sorted range that remains to be sent.
pub(super) struct SortedStream {
    /// The fields of the encoded `RangeResponse` that have not been read. `None` after the last chunk.
    fields: Option<Bytes>,
    /// The fields other than rows, which only the last chunk has.
    summary: Vec<u8>,
    _memory: Reservation,
}

impl SortedStream {
    pub(super) fn new(response: Bytes, memory: Reservation) -> SortedStream {
        SortedStream { fields: Some(response), summary: Vec::new(), _memory: memory }
    }
}

impl Source for SortedStream {
    type Answer = Encoded;

    fn size(piece: &Encoded) -> usize {
        piece.size()
    }

    async fn next(&mut self) -> Result<Option<Encoded>, Status> {
        let Some(fields) = &mut self.fields else { return Ok(None) };
        let mut chunk = Vec::new();
        while !fields.is_empty() && chunk.len() < thresholds::SORTED_CHUNK_BYTES.get() {
            let mut rest = &fields[..];
            let (number, kind) = decode_key(&mut rest).expect("our own encoding");
            skip_field(kind, number, &mut rest, DecodeContext::default()).expect("our own encoding");
            let field = fields.split_to(fields.len() - rest.len());
            if number == u32::from(KVS) { &mut chunk } else { &mut self.summary }.extend_from_slice(&field);
        }
        if fields.is_empty() {
            chunk.append(&mut self.summary);
            self.fields = None;
        }
        let range_response = Some(pb::RangeResponse::decode(Bytes::from(chunk)).expect("our own encoding"));
        let message = pb::RangeStreamResponse { range_response }.encode_to_vec();
        Ok(Some(Encoded::reserved(message.into(), Reservation::default())))
    }
}
