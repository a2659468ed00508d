//! A cache of the member's most recent watch events in encoded form.
//!
//! The events that one watcher needs are encoded into one buffer. Other watchers of the same keys usually need exactly that
//! buffer, and share it. Otherwise they copy as many of their first events as the cache has, and encode the rest.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use evenkeel_mvcc::{Batch, Event, RevisionEvents};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::Purpose;
use evenkeel_types::thresholds;

use crate::error::RequestError;
use crate::member::resources::Usage;
use crate::state::events;
use crate::state::shared::Shared;

/// The distance between the slots of one revision's events. It is odd, so that they never share a slot.
const SLOT_STRIDE: usize = 2_531;

/// An event, given by its revision and its index in that revision.
type Place<'a> = (&'a Arc<RevisionEvents>, usize);
/// Consecutive events in a buffer.
type Part = (Bytes, Range<usize>);

/// The cache.
#[derive(Default)]
pub(super) struct Encodings(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    /// Two lossy hash tables, for events without and with previous values. They grow as they are used.
    slots: [Vec<Slot>; 2],
    /// The buffers, oldest first, each with its number of events.
    buffers: VecDeque<(Bytes, usize)>,
    /// The number of evicted buffers, which is also the number of the oldest remaining one.
    evicted: u64,
    events: usize,
    bytes: usize,
}

#[derive(Clone, Default)]
struct Slot {
    /// A history scan or a repair may produce different events with the same revision number, so the object is compared.
    source: Weak<RevisionEvents>,
    index: usize,
    buffer: u64,
    range: Range<usize>,
}

fn slot_of((source, index): Place<'_>) -> usize {
    (source.revision.0 as usize).wrapping_add(index.wrapping_mul(SLOT_STRIDE)) % thresholds::ENCODED_EVENTS.get()
}

fn events_at<'a>(places: &[Place<'a>]) -> Vec<&'a Event> {
    places.iter().map(|(source, index)| &source.events[*index]).collect()
}

/// Concatenates cached and newly encoded events. A buffer is shared only as a whole, because a slice would keep more memory
/// alive than its response has reserved.
fn join(cached: &[Part], new: Bytes) -> Bytes {
    match cached {
        [] => new,
        [(buffer, range)] if new.is_empty() && range.len() == buffer.len() => buffer.clone(),
        _ => Vec::from_iter(cached.iter().map(|(buffer, range)| &buffer[range.clone()]).chain([&new[..]]))
            .concat()
            .into(),
    }
}

impl Cache {
    fn get(&self, place: Place<'_>, with_prev: bool) -> Option<(&Bytes, Range<usize>)> {
        let slot = self.slots[usize::from(with_prev)].get(slot_of(place))?;
        let (buffer, _) = self.buffers.get(slot.buffer.checked_sub(self.evicted)? as usize)?;
        (slot.source.as_ptr() == Arc::as_ptr(place.0) && slot.index == place.1).then(|| (buffer, slot.range.clone()))
    }

    /// Removes the cached events from the start of `places`, and returns their encodings.
    fn take_prefix(&self, places: &mut &[Place<'_>], with_prev: bool) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        while let Some((buffer, range)) = places.first().and_then(|place| self.get(*place, with_prev)) {
            match parts.last_mut() {
                Some((last, before)) if last.as_ptr() == buffer.as_ptr() && before.end == range.start => {
                    before.end = range.end
                }
                _ => parts.push((buffer.clone(), range)),
            }
            *places = &places[1..];
        }
        parts
    }

    fn insert(&mut self, places: &[Place<'_>], with_prev: bool, encoded: &Bytes) {
        if thresholds::ENCODED_EVENTS.get() < places.len() || thresholds::ENCODED_EVENT_BYTES.get() < encoded.len() {
            return;
        }
        let slots = &mut self.slots[usize::from(with_prev)];
        let buffer = self.evicted + self.buffers.len() as u64;
        let mut range = 0..0;
        for &(source, index) in places {
            let slot = slot_of((source, index));
            if slots.len() <= slot {
                slots.resize((slot + 1).next_power_of_two(), Slot::default());
            }
            range = range.end..range.end + events::encoded_len(&source.events[index], with_prev);
            slots[slot] = Slot { source: Arc::downgrade(source), index, buffer, range: range.clone() };
        }
        assert_eq!(range.end, encoded.len(), "the buffer must consist of these events");
        (self.events, self.bytes) = (self.events + places.len(), self.bytes + encoded.len());
        self.buffers.push_back((encoded.clone(), places.len()));
        while thresholds::ENCODED_EVENTS.get() < self.events || thresholds::ENCODED_EVENT_BYTES.get() < self.bytes {
            let (oldest, events) = self.buffers.pop_front().expect("a cache over its limit is not empty");
            (self.events, self.bytes) = (self.events - events, self.bytes - oldest.len());
            self.evicted += 1;
        }
    }
}

impl Encodings {
    /// Returns the encoded events of a batch.
    pub async fn of(
        &self,
        batch: &Batch,
        with_prev: bool,
        shared: &Shared,
        mutants: Mutants,
    ) -> Result<Bytes, RequestError> {
        let places =
            Vec::from_iter(batch.revisions.iter().flat_map(|one| one.places().map(|index| (&one.source, index))));
        let mut rest = &places[..];
        // Release the cache's buffers before waiting for the disk. If they are evicted meanwhile, no limit covers them.
        let prefix = {
            let cached = self.lock().take_prefix(&mut rest, with_prev);
            mutant!(mutants, CachedEventsSentWhole, differs cached.iter().any(|(buffer, range)| range.len() < buffer.len()) =>
                let cached = Vec::from_iter(cached.iter().map(|(buffer, _)| (buffer.clone(), 0..buffer.len()))));
            join(&cached, Bytes::new())
        };
        let Some((oldest, _)) = rest.first() else { return Ok(prefix) };
        // The events of a lagging watcher must not evict recent ones. Their values are cached instead.
        let is_recent = batch.head.0 - oldest.revision.0 < thresholds::ENCODED_EVENTS.get() as i64;
        let purpose = if is_recent { Purpose::PassOn } else { Purpose::Serve };
        // Box the future, because it would otherwise enlarge the future of every stream.
        let new = Box::pin(events::encode(&events_at(rest), with_prev, purpose, shared)).await?;
        if is_recent {
            self.lock().insert(rest, with_prev, &new);
        }
        Ok(if prefix.is_empty() { new } else { [prefix, new].concat().into() })
    }

    /// Encodes events. Returns `None` if a value is not in memory or the events do not fit into `bytes`.
    pub fn without_reading<'a>(
        &self,
        places: impl Iterator<Item = Place<'a>>,
        with_prev: bool,
        mut bytes: usize,
        shared: &Shared,
    ) -> Option<Bytes> {
        let fitting = places.map(|(source, index)| {
            bytes = bytes.checked_sub(events::encoded_len(&source.events[index], with_prev))?;
            Some((source, index))
        });
        let places: Vec<Place<'a>> = fitting.collect::<Option<_>>()?;
        let mut cache = self.lock();
        let mut rest = &places[..];
        let mut new = Bytes::new();
        let cached = cache.take_prefix(&mut rest, with_prev);
        if !rest.is_empty() {
            let memory = shared.values().in_memory();
            new = events::encode_from_memory(&events_at(rest), with_prev, |row| memory.get(&row.value))?;
            drop(memory);
            cache.insert(rest, with_prev, &new);
        }
        Some(join(&cached, new))
    }

    /// Returns the total size of the buffers.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Returns the cache's entry in the member's inventory of resources.
    pub fn usage(&self) -> Usage {
        Usage::of("encoded_event_bytes", self.bytes()).at_most(thresholds::ENCODED_EVENT_BYTES.get())
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().expect("not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_mvcc::{EventKind, Key, LeaseId, Revision, Row, ValueRef};

    use super::*;

    fn revision(number: usize, events: usize, key_bytes: usize) -> Arc<RevisionEvents> {
        let revision = Revision(number as i64);
        let lease = LeaseId::NONE;
        let value = ValueRef::EMPTY;
        let event = |index| {
            let key = Key::from(vec![index as u8; key_bytes]);
            let row = Row { key, create: revision, modified: revision, version: 2, lease, value };
            Event { kind: EventKind::Put, prev: Some(row.clone()), row }
        };
        Arc::new(RevisionEvents { revision, events: (0..events).map(event).collect() })
    }

    /// Encodes the events through the cache, and returns the result with the number of events that were cached.
    fn through(cache: &mut Cache, places: &[Place<'_>], with_prev: bool) -> (Bytes, usize) {
        let encode = |places| events::encode_from_memory(&events_at(places), with_prev, |_| Some(&[])).unwrap();
        let mut rest = places;
        let cached = cache.take_prefix(&mut rest, with_prev);
        let new = encode(rest);
        if !rest.is_empty() {
            cache.insert(rest, with_prev, &new);
        }
        let joined = join(&cached, new);
        assert!(
            joined == encode(places)
                && cache.bytes <= thresholds::ENCODED_EVENT_BYTES.get()
                && cache.buffers.len() <= thresholds::ENCODED_EVENTS.get()
        );
        (joined, places.len() - rest.len())
    }

    #[test]
    fn the_same_events_share_a_buffer_and_any_selection_of_them_is_copied() {
        let mut cache = Cache::default();
        let source = revision(7, 6, 3);
        let mut get = |indexes: &[usize], with_prev| {
            through(&mut cache, &Vec::from_iter(indexes.iter().map(|index| (&source, *index))), with_prev)
        };
        let first = get(&[0, 1, 2], true).0;
        assert_eq!(get(&[0, 1, 2], true).0.as_ptr(), first.as_ptr());
        assert_ne!(get(&[0, 1], true).0.as_ptr(), first.as_ptr());
        assert_eq!([&[0, 2][..], &[2, 3, 4], &[1, 2, 3, 5], &[]].map(|indexes| get(indexes, true).1), [2, 1, 3, 0]);
        assert_eq!(get(&[0, 1, 2], false).1, 0);
    }

    #[test]
    fn other_events_with_the_same_revision_or_slot_are_not_found() {
        let mut cache = Cache::default();
        let large = revision(7, thresholds::ENCODED_EVENTS.get() + 1, 1);
        for place in [
            (&revision(7, 1, 2), 0),
            (&revision(7 + thresholds::ENCODED_EVENTS.get(), 1, 2), 0),
            (&large, 0),
            (&large, thresholds::ENCODED_EVENTS.get()),
        ] {
            assert_eq!([(); 2].map(|()| through(&mut cache, &[place], false).1), [0, 1]);
        }
    }

    #[test]
    fn the_oldest_buffers_are_evicted_by_count_and_by_size() {
        for (count, key_bytes) in
            [(thresholds::ENCODED_EVENTS.get() + 1, 1), (8, thresholds::ENCODED_EVENT_BYTES.get() / 8)]
        {
            let mut cache = Cache::default();
            let all = Vec::from_iter((1..=count).map(|number| revision(number, 1, key_bytes)));
            all.iter().for_each(|source| _ = through(&mut cache, &[(source, 0)], false));
            assert_eq!([1, 0].map(|at| through(&mut cache, &[(&all[at], 0)], false).1), [1, 0]);
        }
    }
}
