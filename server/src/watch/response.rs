//! Encoded watch responses. Each has a small part of its own, and events that are encoded once and shared by all
//! watchers that receive them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use evenkeel_mvcc::{Batch, BatchRevision, RevisionEvents};
use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use prost::Message;
use prost::encoding::{int64, message};

use crate::error::RequestError;
use crate::member::budget::Reservation;
use crate::state::shared::Shared;
use crate::state::to_wire;

/// Field numbers in a watch response.
const WATCH_ID_FIELD: u32 = 2;
const EVENTS_FIELD: u32 = 11;
/// The maximum size of the header and the watch ID in a response with events.
pub(super) const HEAD_BYTES_MAX: usize = 64;
/// The limits of the cache of encoded events, by count and by size. The oldest revisions are evicted first.
const KEPT_MAX: usize = 4_096;
const KEPT_BYTES_MAX: usize = 8 << 20;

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

/// Encodes events as the `events` field of a response.
pub(super) fn encode(events: &[mvccpb::Event]) -> Bytes {
    let mut encoded = Vec::with_capacity(message::encoded_len_repeated(EVENTS_FIELD, events));
    message::encode_repeated(EVENTS_FIELD, events, &mut encoded);
    encoded.into()
}

/// A cache of the member's most recent events in encoded form.
#[derive(Default)]
pub struct Encodings(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// Each entry records the object that it was encoded from, because a history scan or a repair may produce a
    /// different object with the same revision number.
    events: BTreeMap<Name, (Weak<RevisionEvents>, Bytes)>,
    bytes: usize,
}

/// The cache key: the revision, the event's index in it, and whether `prev_kv` is included.
type Name = (i64, usize, bool);

impl Kept {
    fn get(&self, revision: &Arc<RevisionEvents>, at: usize, with_prev: bool) -> Option<Bytes> {
        let (source, encoded) = self.events.get(&(revision.revision.0, at, with_prev))?;
        (source.as_ptr() == Arc::as_ptr(revision)).then(|| encoded.clone())
    }

    fn put(&mut self, revision: &Arc<RevisionEvents>, at: usize, with_prev: bool, encoded: Bytes) {
        self.bytes += encoded.len();
        let before = self.events.insert((revision.revision.0, at, with_prev), (Arc::downgrade(revision), encoded));
        self.bytes -= before.map_or(0, |(_, encoded)| encoded.len());
        while KEPT_MAX < self.events.len() || KEPT_BYTES_MAX < self.bytes {
            let (_, (_, encoded)) = self.events.pop_first().expect("not empty");
            self.bytes -= encoded.len();
        }
    }
}

impl Encodings {
    /// Returns the encoded events of a batch.
    pub(super) async fn of(&self, batch: &Batch, with_prev: bool, shared: &Shared) -> Result<Bytes, RequestError> {
        if let [revision] = &batch.revisions[..]
            && revision.source.events.len() == 1
            && let Some(encoded) = self.kept().get(&revision.source, 0, with_prev)
        {
            return Ok(encoded);
        }
        // Box the future, because it would otherwise enlarge the future of every stream.
        Box::pin(self.joined(batch, with_prev, shared)).await
    }

    async fn joined(&self, batch: &Batch, with_prev: bool, shared: &Shared) -> Result<Bytes, RequestError> {
        let places =
            Vec::from_iter(batch.revisions.iter().flat_map(|revision| revision.places().map(move |at| (revision, at))));
        if KEPT_MAX < places.len() {
            let events = Vec::from_iter(batch.revisions.iter().flat_map(BatchRevision::events));
            let events = to_wire::events(&events, with_prev, shared).await?;
            return Ok(to_wire::block_in_place(shared, events.len(), move || encode(&events)));
        }
        let mut parts: Vec<Bytes> = {
            let kept = self.kept();
            places.iter().map(|(revision, at)| kept.get(&revision.source, *at, with_prev).unwrap_or_default()).collect()
        };
        let absent = Vec::from_iter(places.iter().zip(&mut parts).filter(|(_, part)| part.is_empty()));
        let events = Vec::from_iter(absent.iter().map(|((revision, at), _)| &revision.source.events[*at]));
        for (((revision, at), part), event) in
            absent.into_iter().zip(to_wire::events(&events, with_prev, shared).await?)
        {
            *part = encode(&[event]);
            self.kept().put(&revision.source, *at, with_prev, part.clone());
        }
        Ok(if let [one] = &parts[..] { one.clone() } else { parts.concat().into() })
    }

    /// Encodes events, each given by its revision and index. Returns `None` if a value is not in memory or the events
    /// do not fit into `bytes`.
    pub(super) fn at_hand<'a>(
        &self,
        events: impl Iterator<Item = (&'a Arc<RevisionEvents>, usize)>,
        with_prev: bool,
        mut bytes: usize,
        shared: &Shared,
    ) -> Option<Bytes> {
        let (mut kept, mut parts) = (self.kept(), Vec::new());
        for (revision, at) in events {
            let event = Some(&revision.events[at]).filter(|event| event.size_bytes(with_prev) < bytes)?;
            let part = kept.get(revision, at, with_prev).or_else(|| {
                let part = encode(&[to_wire::event_at_hand(event, with_prev, shared)?]);
                kept.put(revision, at, with_prev, part.clone());
                Some(part)
            })?;
            bytes = bytes.checked_sub(part.len())?;
            parts.push(part);
        }
        Some(if let [one] = &parts[..] { one.clone() } else { parts.concat().into() })
    }

    pub(super) fn bytes(&self) -> usize {
        self.kept().bytes
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().expect("not poisoned")
    }
}
