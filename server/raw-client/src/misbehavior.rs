//! Connections that try to make a member hold memory, and the data set that they request.

use std::io::Write;

use evenkeel_proto::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use prost::Message;

use super::frames::{self, ACK, CONTINUATION, DATA, END_STREAM, FRAME_BYTES, HEADERS, SETTINGS, WIDE, frame};

const VALUE_BYTES: usize = 100_000;
/// The number of requests per connection.
const CALLS: u32 = 128;

/// Returns the puts that fill a store with `megabytes` of incompressible values.
pub fn store(megabytes: usize) -> impl Iterator<Item = pb::PutRequest> {
    (0..megabytes * 1_000_000 / VALUE_BYTES).map(|number| {
        let mut state = number as u64 + 1;
        let words = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 32) as u32
        });
        let value = Vec::from_iter(words.take(VALUE_BYTES / 4).flat_map(u32::to_le_bytes));
        pb::PutRequest { key: key(number).into(), value: value.into(), ..Default::default() }
    })
}

fn key(number: usize) -> String {
    format!("big/{number:05}")
}

/// Returns a range request for all keys that `store` writes.
pub fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "big/".into(), range_end: "big0".into(), ..Default::default() }
}

/// Returns [`all`] in descending order of `target`.
pub fn sorted(target: SortTarget) -> pb::RangeRequest {
    pb::RangeRequest { sort_order: SortOrder::Descend.into(), sort_target: target.into(), ..all() }
}

/// Returns an unconditional transaction.
pub fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

/// Encodes a compressed gRPC message.
pub fn gzipped(message: &impl Message) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&message.encode_to_vec()).expect("writing to a Vec cannot fail");
    frames::prefixed(1, &encoder.finish().expect("writing to a Vec cannot fail"))
}

/// The behavior of a connection. None of these connections reads a response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Misbehavior {
    /// Range requests for the whole store. Unlike the other kinds, it opens its windows wide, so its socket fills up.
    Lists,
    /// Range requests for 3 MB, whose responses are built in one buffer.
    Pages,
    /// Many gets of one key.
    Gets,
    /// Streamed ranges of the whole store.
    RangeStreams,
    /// Ranges of the whole store, sorted by mod revision.
    Sorted,
    /// Ranges of 7 MB, sorted by value.
    SortedByValue,
    /// Sorted ranges whose deadline expires.
    Expiring,
    /// Transactions of 128 ranges.
    Transactions,
    /// Transactions of 127 ranges and one put.
    WritingTransactions,
    /// Transactions of very many tiny operations.
    NestedTransactions,
    /// Range requests that ask for a compressed response.
    Gzip,
    /// Small compressed requests that are large when they are decompressed.
    GzipBombs,
    /// A header block of 8 MiB that never ends.
    Headers,
    /// Large puts whose last bytes never come.
    Uploads,
    /// Requests for a snapshot file.
    Snapshots,
    /// Watches of the store's whole history.
    Watches,
}

/// Every behavior, with its name on the command line.
pub const MISBEHAVIORS: [(&str, Misbehavior); 16] = [
    ("lists", Misbehavior::Lists),
    ("pages", Misbehavior::Pages),
    ("gets", Misbehavior::Gets),
    ("range-streams", Misbehavior::RangeStreams),
    ("sorted", Misbehavior::Sorted),
    ("sorted-by-value", Misbehavior::SortedByValue),
    ("expiring", Misbehavior::Expiring),
    ("transactions", Misbehavior::Transactions),
    ("writing-transactions", Misbehavior::WritingTransactions),
    ("nested-transactions", Misbehavior::NestedTransactions),
    ("gzip", Misbehavior::Gzip),
    ("gzip-bombs", Misbehavior::GzipBombs),
    ("headers", Misbehavior::Headers),
    ("uploads", Misbehavior::Uploads),
    ("snapshots", Misbehavior::Snapshots),
    ("watches", Misbehavior::Watches),
];

impl Misbehavior {
    /// Returns all bytes that the connection sends, starting with the preface.
    pub fn bytes(self) -> Vec<u8> {
        let preface = frames::preface(if self == Misbehavior::Lists { WIDE } else { 0 });
        [preface, frame(SETTINGS, ACK, 0, &[]), self.calls()].concat()
    }

    fn calls(self) -> Vec<u8> {
        let page = |limit| pb::RangeRequest { limit, ..all() };
        let ranges = |count| vec![Request::RequestRange(page(100)); count];
        let gzip = Some(("grpc-encoding", "gzip"));
        let timeout = Some(("grpc-timeout", "300m"));
        let (name, field, count, request) = match self {
            Misbehavior::Lists => ("KV/Range", None, CALLS, frames::message(&all())),
            Misbehavior::Pages => ("KV/Range", None, CALLS, frames::message(&page(30))),
            Misbehavior::Gets => (
                "KV/Range",
                None,
                8 * CALLS,
                frames::message(&pb::RangeRequest { key: key(0).into(), ..Default::default() }),
            ),
            Misbehavior::RangeStreams => ("KV/RangeStream", None, CALLS, frames::message(&all())),
            Misbehavior::Sorted => ("KV/Range", None, CALLS, frames::message(&sorted(SortTarget::Mod))),
            Misbehavior::SortedByValue => (
                "KV/Range",
                None,
                CALLS,
                frames::message(&pb::RangeRequest { range_end: key(70).into(), ..sorted(SortTarget::Value) }),
            ),
            Misbehavior::Expiring => ("KV/Range", timeout, CALLS, frames::message(&sorted(SortTarget::Mod))),
            Misbehavior::Transactions => ("KV/Txn", None, 16, frames::message(&txn(ranges(128)))),
            Misbehavior::WritingTransactions => {
                let put = Request::RequestPut(pb::PutRequest { key: "put".into(), ..Default::default() });
                ("KV/Txn", None, 16, frames::message(&txn(ranges(127).into_iter().chain([put]))))
            }
            Misbehavior::NestedTransactions => {
                let get = Request::RequestRange(pb::RangeRequest { key: "-".into(), ..Default::default() });
                ("KV/Txn", None, 16, frames::message(&txn(vec![Request::RequestTxn(txn(vec![get; 64])); 64])))
            }
            Misbehavior::Gzip => ("KV/Range", gzip, CALLS, gzipped(&all())),
            Misbehavior::GzipBombs => {
                ("KV/Range", gzip, 16, gzipped(&pb::RangeRequest { range_end: vec![b'z'; 2_000_000].into(), ..all() }))
            }
            Misbehavior::Headers => {
                let piece = |kind| frame(kind, 0, 1, &[0; FRAME_BYTES]);
                return [piece(HEADERS), piece(CONTINUATION).repeat((8 << 20) / FRAME_BYTES)].concat();
            }
            Misbehavior::Uploads => ("KV/Put", None, 32, frames::prefixed(0, &vec![0; 1_500_000])[..60_000].to_vec()),
            Misbehavior::Snapshots => ("Maintenance/Snapshot", None, CALLS, frames::message(&pb::SnapshotRequest {})),
            Misbehavior::Watches => {
                let pb::RangeRequest { key, range_end, .. } = all();
                let create = pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
                let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
                // Each stream has a window for its first responses only.
                return calls("Watch/Watch", None, 64, &frames::message(&pb::WatchRequest { request_union }), 0, 1_000);
            }
        };
        calls(name, field, count, &request, if self == Misbehavior::Uploads { 0 } else { END_STREAM }, 0)
    }
}

/// Returns the frames of `count` identical requests. The last frame of each has `flags`, and each stream's window is
/// increased by `window` bytes.
pub fn calls(name: &str, field: Option<(&str, &str)>, count: u32, request: &[u8], flags: u8, window: u32) -> Vec<u8> {
    let path = format!("/etcdserverpb.{name}");
    let mut bytes = Vec::new();
    let fields = Vec::from_iter(frames::call(&path).into_iter().chain(field));
    for stream in (1..2 * count).step_by(2) {
        bytes.extend(frames::headers(stream, 0, &fields));
        if 0 < window {
            bytes.extend(frame(frames::WINDOW_UPDATE, 0, stream, &window.to_be_bytes()));
        }
        for (at, piece) in request.chunks(FRAME_BYTES).enumerate() {
            bytes.extend(frame(DATA, if request.len() <= (at + 1) * FRAME_BYTES { flags } else { 0 }, stream, piece));
        }
    }
    bytes
}
