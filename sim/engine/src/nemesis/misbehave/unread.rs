//! A client that requests large responses, does not read them for a while, and then reads whatever is left.
//!
//! The member may end such calls if it is short of memory. It must never end a call with a status in the middle of a message,
//! because gRPC clients report that as `unexpected EOF`, and it must never report success for an incomplete result.

use std::collections::BTreeMap;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::error::RequestError;
use prost::Message;

use super::Below;
use super::frames::*;

/// The maximum number of calls on a connection.
const CALLS_MAX: u64 = 3;
/// A flow control window that no response fills.
const OPEN_WINDOW: u32 = 1 << 30;
/// The size of the SHA-256 hash that follows a backup's file.
const BACKUP_HASH_BYTES: u64 = 32;
/// The gRPC codes `OK`, `DeadlineExceeded`, `ResourceExhausted`, `FailedPrecondition`, `Unimplemented` and `Unavailable`.
const OK: &str = "0";
const DEADLINE_EXCEEDED: &str = "4";
const RESOURCE_EXHAUSTED: &str = "8";
const FAILED_PRECONDITION: &str = "9";
const UNIMPLEMENTED: &str = "12";
const UNAVAILABLE: &str = "14";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Range,
    RangeWithDeadline,
    SortedRange,
    RangeStream,
    Txn,
    Watch,
    Backup,
}

/// Returns a range request for all keys.
pub fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), serializable: true, ..Default::default() }
}

/// Returns a transaction that reads all keys this many times.
pub fn repeated_read(times: usize) -> pb::TxnRequest {
    let read = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(all_keys())) };
    pb::TxnRequest { success: vec![read; times], ..Default::default() }
}

impl Kind {
    fn draw(below: Below<'_>) -> Kind {
        use Kind::*;
        let all = [Range, RangeWithDeadline, SortedRange, RangeStream, Txn, Watch, Backup];
        all[below(all.len() as u64) as usize]
    }

    fn frames(self, stream: u32) -> [Vec<u8>; 2] {
        let (method, message) = match self {
            Kind::Range | Kind::RangeWithDeadline => ("KV/Range", all_keys().encode_to_vec()),
            Kind::SortedRange => {
                let sort_target = pb::range_request::SortTarget::Value.into();
                ("KV/Range", pb::RangeRequest { sort_target, ..all_keys() }.encode_to_vec())
            }
            Kind::RangeStream => ("KV/RangeStream", all_keys().encode_to_vec()),
            Kind::Txn => ("KV/Txn", repeated_read(2).encode_to_vec()),
            Kind::Watch => {
                let pb::RangeRequest { key, range_end, .. } = all_keys();
                let create = pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
                let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
                ("Watch/Watch", pb::WatchRequest { request_union }.encode_to_vec())
            }
            Kind::Backup => ("Maintenance/Snapshot", Vec::new()),
        };
        let deadline = (self == Kind::RangeWithDeadline).then_some(("grpc-timeout", "300m"));
        let headers = request(stream, &format!("/etcdserverpb.{method}"), deadline.as_slice());
        [headers, data(stream, END_STREAM, &grpc_message(0, &message))]
    }

    /// Checks a call that has ended with this status after these bytes. The member may refuse it with the status `refusal`.
    fn check(self, status: &str, mut body: &[u8], may_abort: bool, refusal: Option<&str>) -> Result<(), &'static str> {
        // These count the bytes of a backup, and otherwise keys.
        let mut received = 0;
        let mut announced = None;
        while !body.is_empty() {
            let split =
                body.split_at_checked(5).and_then(|(head, rest)| rest.split_at_checked(number(&head[1..]) as usize));
            let (message, rest) = split.ok_or("in the middle of a message")?;
            let undecodable = |_| "after a message that cannot be decoded";
            for range in self.ranges(message).map_err(undecodable)? {
                received += range.kvs.len() as u64;
                *announced.get_or_insert(0) += range.count as u64;
            }
            if self == Kind::Backup {
                let chunk = pb::SnapshotResponse::decode(message).map_err(undecodable)?;
                received += chunk.blob.len() as u64;
                announced.get_or_insert(received + chunk.remaining_bytes + BACKUP_HASH_BYTES);
            }
            body = rest;
        }
        match status {
            OK if announced == Some(received) => Ok(()),
            OK => Err("although the result is incomplete"),
            DEADLINE_EXCEEDED if self == Kind::RangeWithDeadline => Ok(()),
            // A cluster below version 3.7 refuses this call before it begins.
            UNIMPLEMENTED if self == Kind::RangeStream && announced.is_none() => Ok(()),
            _ if refusal == Some(status) && announced.is_none() => Ok(()),
            UNAVAILABLE if may_abort => Ok(()),
            _ => Err("which has no cause"),
        }
    }

    /// Decodes a response, and returns the ranges in it.
    fn ranges(self, message: &[u8]) -> Result<Vec<pb::RangeResponse>, prost::DecodeError> {
        let range = |op: pb::ResponseOp| match op.response {
            Some(pb::response_op::Response::ResponseRange(range)) => Some(range),
            _ => None,
        };
        Ok(match self {
            Kind::Range | Kind::RangeWithDeadline | Kind::SortedRange => vec![pb::RangeResponse::decode(message)?],
            Kind::RangeStream => Vec::from_iter(pb::RangeStreamResponse::decode(message)?.range_response),
            Kind::Txn => pb::TxnResponse::decode(message)?.responses.into_iter().filter_map(range).collect(),
            Kind::Watch => pb::WatchResponse::decode(message).map(|_| Vec::new())?,
            Kind::Backup => Vec::new(),
        })
    }
}

/// A connection with open calls, and the bytes that each has received.
pub struct SlowReader {
    peer: Peer,
    calls: BTreeMap<u32, (Kind, Vec<u8>)>,
}

impl SlowReader {
    /// Starts some calls. Their responses stop before a message, inside a message, or when the socket is full.
    pub async fn start(mut peer: Peer, below: Below<'_>, mut announce_watch: impl FnMut()) -> Option<SlowReader> {
        peer.greet(&[(INITIAL_WINDOW_SIZE, [0, 100, 100, OPEN_WINDOW][below(4) as usize])]).await?;
        peer.send([window_update(0, OPEN_WINDOW)]).await?;
        let mut calls = BTreeMap::new();
        for call in 0..=below(CALLS_MAX) as u32 {
            let stream = 2 * call + 1;
            let kind = Kind::draw(below);
            if kind == Kind::Watch {
                announce_watch();
            }
            peer.send(kind.frames(stream)).await?;
            calls.insert(stream, (kind, Vec::new()));
        }
        Some(SlowReader { peer, calls })
    }

    /// Reads until the connection has ended, or all calls except for watches have. Returns a description of a wrong ending.
    /// `may_have_stalled` tells whether the calls are old enough to count as stalled, and `was_limited` whether the member has
    /// had a limit on clients since they began. `report_error` passes a watch's rejection on to the checker of errors.
    pub async fn resume(
        mut self,
        lacks_memory: bool,
        may_have_stalled: impl Fn() -> bool,
        was_limited: impl Fn() -> bool,
        report_error: impl Fn(RequestError),
    ) -> Option<String> {
        // A deadline that expires in the middle of a message ends the call in the same ways.
        let has_deadline = self.calls.values().any(|(kind, _)| *kind == Kind::RangeWithDeadline);
        let may_abort = lacks_memory || has_deadline;
        // The frames that the member sent before it closed the connection are checked too.
        _ = self.peer.send([settings(&[(INITIAL_WINDOW_SIZE, OPEN_WINDOW)])]).await;
        let mut aborted = Vec::new();
        while self.calls.values().any(|(kind, _)| *kind != Kind::Watch) {
            let frame = self.peer.read().await?;
            if frame.kind == GOAWAY && number(&frame.payload[4..8]) == ENHANCE_YOUR_CALM && !may_abort {
                return Some("closes a connection with unread calls, although it has enough memory".into());
            }
            let is_calmed = frame.kind == GOAWAY && number(&frame.payload[4..8]) == ENHANCE_YOUR_CALM;
            let is_refused = frame.kind == RST_STREAM && number(&frame.payload) == REFUSED_STREAM;
            if (is_calmed || is_refused) && !has_deadline && !may_have_stalled() {
                return Some("ends a call whose client has only paused".into());
            }
            if aborted.contains(&frame.stream) {
                return Some(format!("sends a frame of type {} on a stream that both sides have ended", frame.kind));
            }
            let Some((kind, body)) = self.calls.get_mut(&frame.stream) else { continue };
            let wrong = match frame.kind {
                HEADERS if frame.flags & END_STREAM != 0 => {
                    self.peer.trailers = frame.payload;
                    let status = self.peer.field("grpc-status").unwrap_or("none");
                    // Other faults can also make a member unavailable.
                    let is_aborted = self.peer.says(RequestError::NoMemoryForResponse.text());
                    aborted.extend(is_aborted.then_some(frame.stream));
                    let may_abort = may_abort || !is_aborted;
                    let is_learner = self.peer.says(RequestError::NotSupportedForLearner.text());
                    let is_limited = self.peer.says(RequestError::TooManyRequests.text()) && was_limited();
                    let lacks_streams =
                        *kind == Kind::Watch && self.peer.says(RequestError::TooManyWatchStreams.text());
                    if lacks_streams {
                        report_error(RequestError::TooManyWatchStreams);
                    }
                    let is_exhausted = is_limited || lacks_streams;
                    let refusal =
                        is_learner.then_some(FAILED_PRECONDITION).or(is_exhausted.then_some(RESOURCE_EXHAUSTED));
                    let checked = kind.check(status, body, may_abort, refusal);
                    checked.err().map(|why| format!("the status {status}, {why}"))
                }
                // A client resumes a watch only after the first code, and repeats a request after the second.
                RST_STREAM => match (number(&frame.payload), *kind) {
                    (INTERNAL_ERROR, Kind::Watch | Kind::RangeStream | Kind::Backup) if may_abort => None,
                    (REFUSED_STREAM, Kind::Range | Kind::RangeWithDeadline | Kind::SortedRange) if may_abort => None,
                    (ENHANCE_YOUR_CALM, Kind::Txn | Kind::RangeStream | Kind::Backup) if may_abort => None,
                    (code, _) => Some(format!("the HTTP/2 error code {code}")),
                },
                DATA => {
                    body.extend(frame.payload);
                    continue;
                }
                _ => continue,
            };
            if let Some(wrong) = wrong {
                return Some(format!("ends an unread call ({kind:?}) with {wrong}"));
            }
            self.calls.remove(&frame.stream);
        }
        None
    }
}
