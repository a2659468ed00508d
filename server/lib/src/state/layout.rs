//! The layout of a response: its length and all of its bytes except the rows, which are known before any value is read.
//!
//! With a layout, a response of any size can be encoded into one buffer of the right size, or sent in parts.

use evenkeel_mvcc::{Response, Revision, Row};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::rows::{self, Frame};

/// The fields that hold rows in a `PutResponse` and a `DeleteRangeResponse`.
const PREV_KV: u8 = 2;
const PREV_KVS: u8 = 3;
/// The field of a `TxnResponse` that holds the responses to its operations.
const RESPONSES: u32 = 3;

/// Consecutive bytes of a message.
#[derive(Debug)]
pub enum Span {
    /// Encoded fields.
    Fields(Vec<u8>),
    /// Rows that take this many bytes.
    Rows(usize),
}

/// One message.
#[derive(Debug, Default)]
pub struct Layout {
    /// All of its bytes, in order.
    pub spans: Vec<Span>,
    /// The field number and the rows for each [`Span::Rows`]. Empty for a range whose rows are streamed from the key
    /// index.
    pub rows: Vec<(u8, Vec<Row>)>,
    /// The encoded length of the message.
    pub len: usize,
}

impl Layout {
    /// The response to a range whose rows take `rows_len` bytes.
    pub fn of_list(frame: &Frame, rows_len: usize) -> Layout {
        let mut before = Vec::new();
        let mut after = Vec::new();
        frame.begin(&mut before);
        frame.end(&mut after);
        let spans = vec![Span::Fields(before), Span::Rows(rows_len), Span::Fields(after)];
        Layout { spans, rows: Vec::new(), len: frame.encoded_len() + rows_len }
    }

    /// The response to a range, a put, a deletion or a transaction.
    pub fn of(response: Response, header: pb::ResponseHeader) -> Layout {
        let mut layout = Layout::default();
        let header = Some(header);
        match response {
            Response::Range(result) => {
                layout.push_fields(pb::RangeResponse { header, ..Default::default() }.encode_to_vec());
                layout.push_rows(rows::KVS, result.rows);
                let end = pb::RangeResponse { more: result.more, count: result.count, ..Default::default() };
                layout.push_fields(end.encode_to_vec());
            }
            Response::Put { prev } => {
                layout.push_fields(pb::PutResponse { header, prev_kv: None }.encode_to_vec());
                layout.push_rows(PREV_KV, Vec::from_iter(prev));
            }
            Response::DeleteRange { deleted, prev } => {
                layout.push_fields(pb::DeleteRangeResponse { header, deleted, prev_kvs: Vec::new() }.encode_to_vec());
                layout.push_rows(PREV_KVS, prev);
            }
            Response::Txn { succeeded, responses } => {
                layout.push_fields(pb::TxnResponse { header, succeeded, responses: Vec::new() }.encode_to_vec());
                for (response, revision) in responses {
                    layout.push_message(RESPONSES, Layout::of_operation(response, revision));
                }
            }
            other => unreachable!("{other:?} is not a response with rows"),
        }
        layout
    }

    /// A `ResponseOp`. Its header has only a revision, and that of a nested transaction is empty.
    fn of_operation(response: Response, Revision(revision): Revision) -> Layout {
        let (field, revision) = match response {
            Response::Range(_) => (1, revision),
            Response::Put { .. } => (2, revision),
            Response::DeleteRange { .. } => (3, revision),
            _ => (4, 0),
        };
        let mut layout = Layout::default();
        layout.push_message(field, Layout::of(response, pb::ResponseHeader { revision, ..Default::default() }));
        layout
    }

    fn push_fields(&mut self, fields: Vec<u8>) {
        self.len += fields.len();
        match self.spans.last_mut() {
            Some(Span::Fields(last)) => last.extend_from_slice(&fields),
            _ => self.spans.push(Span::Fields(fields)),
        }
    }

    fn push_rows(&mut self, field: u8, rows: Vec<Row>) {
        if !rows.is_empty() {
            let len = rows.iter().map(|row| rows::encoded_len(&row.borrowed())).sum();
            self.len += len;
            self.spans.push(Span::Rows(len));
            self.rows.push((field, rows));
        }
    }

    fn push_message(&mut self, field: u32, message: Layout) {
        let mut head = Vec::new();
        encode_key(field, WireType::LengthDelimited, &mut head);
        encode_varint(message.len as u64, &mut head);
        self.push_fields(head);
        self.rows.extend(message.rows);
        for span in message.spans {
            match span {
                Span::Fields(fields) => self.push_fields(fields),
                Span::Rows(len) => {
                    self.len += len;
                    self.spans.push(span);
                }
            }
        }
    }
}
