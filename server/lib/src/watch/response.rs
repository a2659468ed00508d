//! Encoded watch responses. Each has a small part of its own, and events that are encoded once and shared by all
//! watchers that receive them.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use prost::encoding::int64;

use crate::member::budget::Reservation;

const WATCH_ID_FIELD: u32 = 2;
/// The maximum size of the header and the watch ID in a response with events.
pub(super) const HEAD_BYTES_MAX: usize = 64;

/// An encoded `WatchResponse`, which is the concatenation of `head` and `events`.
#[derive(Debug)]
pub struct Response {
    /// All fields but the events.
    pub head: Vec<u8>,
    /// The encoded events.
    pub events: Bytes,
    /// The memory that was reserved for the events. The last fragment of a response has it.
    pub memory: Reservation,
}

impl From<pb::WatchResponse> for Response {
    fn from(response: pb::WatchResponse) -> Response {
        Response { head: response.encode_to_vec(), events: Bytes::new(), memory: Reservation::default() }
    }
}

impl Response {
    /// Returns a copy of this response for the watcher `watch_id`. This response must not have a watch ID yet.
    pub(super) fn to(&self, watch_id: i64) -> Response {
        let mut head = Vec::with_capacity(self.head.len() + int64::encoded_len(WATCH_ID_FIELD, &watch_id));
        head.extend_from_slice(&self.head);
        name_watcher(watch_id, &mut head);
        Response { head, events: self.events.clone(), memory: Reservation::default() }
    }

    /// Decodes the response as a client would.
    #[cfg(test)]
    pub fn decoded(&self) -> pb::WatchResponse {
        pb::WatchResponse::decode(&[&self.head[..], &self.events].concat()[..]).expect("well formed")
    }
}

/// Appends the watch ID field to an encoded response.
pub(super) fn name_watcher(watch_id: i64, head: &mut Vec<u8>) {
    if watch_id != 0 {
        int64::encode(WATCH_ID_FIELD, &watch_id, head);
    }
}
