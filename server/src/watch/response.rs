//! A response to a watcher, encoded: a few bytes of its own, and events that were encoded once for all who get them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use evenkeel_mvcc::{Batch, BatchRevision, RevisionEvents};
use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use prost::Message;
use prost::encoding::{int64, message};

use crate::env::budget::Reservation;
use crate::error::RequestError;
use crate::state::shared::Shared;
use crate::state::to_wire;

/// Field numbers in a watch response.
const WATCH_ID_FIELD: u32 = 2;
const EVENTS_FIELD: u32 = 11;
/// Of a response with events: a header, and the id of its watcher.
pub(super) const HEAD_BYTES_MAX: usize = 64;
/// Encoded events that are kept, and their bytes. The oldest go first.
const KEPT_MAX: usize = 4_096;
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The two parts, one behind the other, are a `WatchResponse`.
#[derive(Debug)]
pub struct Response {
    /// All fields but the events.
    pub head: Vec<u8>,
    /// Those.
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
    /// One that names no watcher yet, for this one.
    pub(super) fn to(&self, watch_id: i64) -> Response {
        let mut head = Vec::with_capacity(self.head.len() + int64::encoded_len(WATCH_ID_FIELD, &watch_id));
        head.extend_from_slice(&self.head);
        name_watcher(watch_id, &mut head);
        Response { head, events: self.events.clone(), memory: Reservation::default() }
    }

    /// As its client reads it.
    #[cfg(test)]
    pub fn decoded(&self) -> pb::WatchResponse {
        pb::WatchResponse::decode(&[&self.head[..], &self.events].concat()[..]).expect("well formed")
    }
}

/// Says in a response whose it is.
pub(super) fn name_watcher(watch_id: i64, head: &mut Vec<u8>) {
    if watch_id != 0 {
        int64::encode(WATCH_ID_FIELD, &watch_id, head);
    }
}

/// Events as they stand in a response.
pub(super) fn encode(events: &[mvccpb::Event]) -> Bytes {
    let mut encoded = Vec::with_capacity(message::encoded_len_repeated(EVENTS_FIELD, events));
    message::encode_repeated(EVENTS_FIELD, events, &mut encoded);
    encoded.into()
}

/// The newest events of a member, encoded.
#[derive(Default)]
pub struct Encodings(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// Each with the revision that it was made of: history or a repair may give another of the same number.
    events: BTreeMap<Name, (Weak<RevisionEvents>, Bytes)>,
    bytes: usize,
}

/// The revision, the place in it, and whether the row before is shown.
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
    /// The events of a batch.
    pub(super) async fn of(&self, batch: &Batch, with_prev: bool, shared: &Shared) -> Result<Bytes, RequestError> {
        if let [revision] = &batch.revisions[..]
            && revision.source.events.len() == 1
            && let Some(encoded) = self.kept().get(&revision.source, 0, with_prev)
        {
            return Ok(encoded);
        }
        // On the heap: every stream would carry room for it.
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

    /// Events by their revisions and places, if their values are in memory and they have fewer than so many bytes.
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
