//! The registry of a member's watchers and of the streams that they belong to.
//!
//! The apply task publishes events, and streams pull them. Each stream has a queue of the watchers that may have
//! pending events, in which a watcher appears at most once. The queue is therefore bounded by the number of watchers,
//! however slow the client is. Events are never queued per stream: they stay in the shared ring buffer or in the
//! store's revision history.
//!
//! A stream searches for events that have left the ring buffer itself, outside the hub (see [`super::catch_up`]). Most
//! events take a fast path that does not wake their stream (see [`feed`]).
//!
//! Lock order: the member's state first, then the hub. The apply task publishes while it modifies the state, so no code
//! here may lock the state while it holds the hub's lock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use evenkeel_mvcc::{
    Batch, Missed, Pull, PullLimit, Revision, RevisionEvents, Slots, Store, WatchSpec, WatcherId, Watchers,
};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_types::thresholds;
use futures_util::task::AtomicWaker;

use super::encodings::Encodings;
use super::slices::LargeSlices;
use crate::config::WatchLimits;
use crate::config::capacity::Capacity;
use crate::env::{Clock, block_in_place};
use crate::member::resources::Usage;
use crate::transport::ClientName;
use crate::util::lock;

mod census;
pub mod feed;
#[cfg(feature = "mutants")]
mod mutants;
mod ready_queue;

use ready_queue::ReadyQueue;

/// Work on more watchers than this runs in `block_in_place`, so that it does not delay other tasks.
const MANY: usize = 16_384;

/// The registry to which the apply task publishes events, and from which streams pull them.
pub struct Hub {
    inner: Mutex<Inner>,
    pub(super) encodings: Encodings,
    pub(super) large_slices: LargeSlices,
    limits: WatchLimits,
    capacity: Capacity,
    clock: Arc<dyn Clock>,
}

struct Inner {
    watchers: Watchers<Owner>,
    streams: Slots<Stream>,
    feeds: Slots<feed::Queue>,
}

/// The stream that a watcher belongs to.
struct Owner {
    stream: StreamId,
    /// The watch ID that the client sees.
    watch_id: i64,
    /// Whether the fast path has sent events to the watcher since the last [`Hub::take_fed`].
    was_fed: bool,
}

/// Identifies a stream for the lifetime of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

#[derive(Default)]
struct Stream {
    watchers: BTreeSet<WatcherId>,
    /// Exactly those of `watchers` that are not synced.
    ready: ReadyQueue,
    signal: Arc<Signal>,
    /// Set when the stream first delegates to the fast path.
    subscription: Option<feed::Subscription>,
    client: ClientName,
}

impl Stream {
    /// Takes the stream off the fast path, and wakes it if a watcher has pending events.
    fn leave_fast_path(&mut self) {
        self.subscription.iter_mut().for_each(|subscription| subscription.rests_on = None);
        if !self.ready.is_empty() {
            self.signal.ring();
        }
    }
}

/// Notifies a stream or a feed that events may be pending. It can be read without the hub's lock.
#[derive(Default)]
pub struct Signal {
    is_ready: AtomicBool,
    waker: AtomicWaker,
}

impl Signal {
    fn set(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::Release);
    }

    fn ring(&self) {
        if !self.is_ready() {
            self.set(true);
            self.waker.wake();
        }
    }

    /// Returns whether events may be pending.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Returns `Ready` if events may be pending, and otherwise registers the task's waker.
    pub fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_ready() {
            self.waker.register(cx.waker());
        }
        if self.is_ready() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// The result of a pull for one watcher.
#[derive(Clone, Debug, PartialEq)]
pub enum Delivery {
    /// A batch of events.
    Batch(Batch),
    /// The next events must be searched for in the revision history. The watcher stays queued, and the caller reports
    /// its progress with [`Hub::advance`].
    Missed(WatchSpec, Missed),
    /// The watcher's next revision has been compacted, and the watcher has been removed.
    Compacted {
        /// The oldest revision that can be watched from.
        compact_revision: Revision,
    },
}

/// The progress of all watchers of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// All watchers have received every event up to this revision.
    Synced(Revision),
    /// At least one watcher has pending events.
    Behind,
    /// The stream has no watchers, or a watcher's start revision is still in the future.
    None,
}

/// Watcher and stream counts, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchStats {
    /// The number of watchers.
    pub watchers: u64,
    /// The number of watchers that have not reached the latest revision.
    pub slow: u64,
    /// The number of watch streams.
    pub streams: u64,
    /// The number of watchers that have pending events and wait for their stream to pull.
    pub pending: u64,
    /// The largest number of watchers on one stream.
    pub largest_stream: u64,
}

/// The limit that prevented the creation of a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TooManyWatchers {
    /// The limit on watchers per stream.
    OnStream,
    /// The limit on watchers per member.
    OnMember,
}

impl Hub {
    /// Creates a hub without watchers, at the current revision of `store`.
    pub fn new(store: &Store, limits: WatchLimits, capacity: Capacity, clock: Arc<dyn Clock>) -> Hub {
        let inner = Inner {
            watchers: Watchers::new(store.revision(), limits.log_events),
            streams: Slots::default(),
            feeds: Slots::default(),
        };
        let large_slices = LargeSlices::new(limits);
        Hub { inner: Mutex::new(inner), encodings: Encodings::default(), large_slices, limits, capacity, clock }
    }

    /// Returns the limits on buffering, batching and history scans.
    pub fn limits(&self) -> &WatchLimits {
        &self.limits
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        lock::acquire(&*self.clock, || self.inner.try_lock(), || self.inner.lock())
    }

    /// Publishes the events of an applied revision.
    pub fn publish(&self, events: &Arc<RevisionEvents>) {
        let mut inner = self.inner();
        let ready = inner.watchers.publish(events);
        block_in_place(&*self.clock, MANY < ready.len(), || inner.wake(ready));
    }

    /// Resets the hub after a Raft snapshot has replaced the store.
    pub fn reset(&self, store: &Store, mutants: Mutants) {
        self.large_slices.clear();
        let mut inner = self.inner();
        mutant!(let seen = inner.watchers.head());
        let ready = inner.watchers.reset(store);
        mutant!(mutants, enabled WatchTimeTravel | FutureWatch =>
            let ready = [ready, inner.rewind_watchers(seen, store, mutants)].concat());
        inner.wake(ready);
    }

    /// Adds a stream.
    pub fn open(&self) -> (StreamId, Arc<Signal>) {
        let stream = Stream::default();
        let signal = Arc::clone(&stream.signal);
        (StreamId(self.inner().streams.insert(stream)), signal)
    }

    /// Takes a stream off the [fast path](feed::Feed::rest).
    pub fn leave_fast_path(&self, stream: StreamId) {
        self.inner().streams.get_mut(stream.0).expect("the stream is open").leave_fast_path();
    }

    /// Returns whether the fast path has sent events to the watcher since the last call.
    pub fn take_fed(&self, watcher: WatcherId) -> bool {
        self.inner().watchers.owner(watcher).is_some_and(|owner| std::mem::take(&mut owner.was_fed))
    }

    /// Returns the approximate memory use of the ring buffer and of the cache of encoded events.
    pub fn event_bytes(&self) -> usize {
        self.inner().watchers.ring_bytes() + self.encodings.bytes()
    }

    /// Returns the watcher and stream counts.
    pub fn figures(&self) -> WatchStats {
        let inner = self.inner();
        let behind = inner.watchers.behind() as u64;
        WatchStats {
            watchers: inner.watchers.len() as u64,
            slow: behind,
            streams: inner.streams.len() as u64,
            pending: inner.streams.iter().map(|(_, stream)| stream.ready.len() as u64).sum(),
            largest_stream: inner.streams.iter().map(|(_, stream)| stream.watchers.len() as u64).max().unwrap_or(0),
        }
    }

    /// Returns the number of watchers and the number of streams.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let inner = self.inner();
        (inner.watchers.len(), inner.streams.len())
    }

    pub(crate) fn usage(&self) -> [Usage; 7] {
        let encodings = self.encodings.usage();
        let Inner { watchers, streams, feeds } = &*self.inner();
        [
            Usage::of("watchers", watchers.len()).at_most(self.capacity.watchers),
            Usage::of("watcher_index_entries", watchers.index_entries()).at_most(watchers.len()),
            Usage::of("watch_streams", streams.len()).at_most(self.capacity.watch_streams),
            Usage::of("watch_feeds", feeds.len()),
            Usage::of("recent_events", watchers.ring_events()).at_most(self.limits.log_events),
            encodings,
            self.large_slices.usage(),
        ]
    }

    /// Removes a stream and its watchers.
    pub fn close(&self, stream: StreamId) {
        let inner = &mut *self.inner();
        let Some(Stream { watchers, subscription, .. }) = inner.streams.remove(stream.0) else { return };
        if let Some(queue) = subscription.and_then(|subscription| inner.feeds.get_mut(subscription.feed)) {
            queue.closed(|stream| inner.streams.get(stream.0).is_some());
        }
        block_in_place(&*self.clock, MANY < watchers.len(), || {
            for watcher in watchers {
                inner.watchers.cancel(watcher);
            }
        });
    }

    /// Adds a watcher with the client-visible ID `watch_id` to a stream. Returns the watcher and the revision at which
    /// it was created.
    pub fn create(
        &self,
        stream: StreamId,
        watch_id: i64,
        spec: WatchSpec,
    ) -> Result<(WatcherId, Revision), TooManyWatchers> {
        let mut inner = self.inner();
        let stream_watchers = inner.streams.get(stream.0).expect("the stream is open");
        if self.capacity.watchers_per_stream <= stream_watchers.watchers.len() {
            return Err(TooManyWatchers::OnStream);
        }
        if self.capacity.watchers <= inner.watchers.len() {
            return Err(TooManyWatchers::OnMember);
        }
        Ok((inner.create(stream, watch_id, spec), inner.watchers.head()))
    }

    /// Replaces a watcher by one that receives its events again, from the revision `from` on.
    pub fn rewind(&self, stream: StreamId, watcher: WatcherId, from: Revision) -> WatcherId {
        let mut inner = self.inner();
        let watch_id = inner.watchers.owner(watcher).expect("the watcher exists").watch_id;
        let spec = inner.watchers.spec(watcher).expect("the watcher exists").clone();
        inner.cancel(stream, watcher);
        inner.create(stream, watch_id, WatchSpec { start_revision: from.0, ..spec })
    }

    /// Removes a watcher from a stream.
    pub fn cancel(&self, stream: StreamId, watcher: WatcherId) {
        self.inner().cancel(stream, watcher);
    }

    /// Pulls the pending events of some of the stream's watchers, in round-robin order. `compacted` returns the compact
    /// revision and must not block.
    pub fn pull(
        &self,
        stream: StreamId,
        compacted: impl Fn() -> Revision,
        mutants: Mutants,
    ) -> Vec<(WatcherId, Delivery)> {
        // Read the compact revision under the lock, so that it is at least as recent as the published events.
        self.inner().pull(stream, compacted(), self.limits.batch, mutants)
    }

    /// Records which events a watcher received from the history. See [`Watchers::advance`].
    pub fn advance(&self, watcher: WatcherId, from: Revision, next: Revision) -> Option<Revision> {
        self.inner().watchers.advance(watcher, from, next)
    }

    /// The newest published revision.
    pub fn head(&self) -> Revision {
        self.inner().watchers.head()
    }

    /// Returns the revision up to which a watcher has received every event, if the watcher is synced.
    pub fn progress(&self, watcher: WatcherId) -> Option<Revision> {
        self.inner().watchers.progress(watcher)
    }

    /// Returns the progress of all watchers of a stream.
    pub fn progress_all(&self, stream: StreamId) -> Progress {
        let inner = self.inner();
        let Some(stream) = inner.streams.get(stream.0) else { return Progress::None };
        if !stream.ready.is_empty() {
            return Progress::Behind;
        }
        let all = stream.watchers.iter().all(|watcher| inner.watchers.progress(*watcher).is_some());
        if stream.watchers.is_empty() || !all { Progress::None } else { Progress::Synced(inner.watchers.head()) }
    }
}

impl Inner {
    fn wake(&mut self, ready: Vec<WatcherId>) {
        for watcher in ready {
            let id = self.watchers.owner(watcher).expect("a ready watcher exists").stream;
            let stream = self.streams.get_mut(id.0).expect("a watcher's stream is open");
            stream.ready.push_back(watcher);
            match stream.subscription.as_mut().filter(|subscription| subscription.rests_on.is_some()) {
                Some(subscription) if subscription.is_queued => {}
                Some(subscription) => {
                    subscription.is_queued = true;
                    self.feeds.get_mut(subscription.feed).expect("a feed outlives its streams").push(id);
                }
                None => stream.signal.ring(),
            }
        }
    }

    fn create(&mut self, stream: StreamId, watch_id: i64, spec: WatchSpec) -> WatcherId {
        let watcher = self.watchers.create_for(spec, Owner { stream, watch_id, was_fed: false });
        self.streams.get_mut(stream.0).expect("the stream is open").watchers.insert(watcher);
        if !self.watchers.synced(watcher) {
            self.wake(vec![watcher]);
        }
        watcher
    }

    fn cancel(&mut self, stream: StreamId, watcher: WatcherId) {
        let was_ready = !self.watchers.synced(watcher);
        let stream = self.streams.get_mut(stream.0).expect("the stream is open");
        stream.watchers.remove(&watcher);
        if self.watchers.cancel(watcher) && was_ready {
            stream.ready.remove(watcher);
        }
    }

    fn pull(
        &mut self,
        id: StreamId,
        compacted: Revision,
        limit: PullLimit,
        mutants: Mutants,
    ) -> Vec<(WatcherId, Delivery)> {
        let Some(stream) = self.streams.get_mut(id.0) else { return Vec::new() };
        stream.subscription.iter_mut().for_each(|subscription| subscription.rests_on = None);
        // Serve each watcher at most once, because handling its delivery may cancel it.
        let turns = stream.ready.len().min(thresholds::PULLED_WATCHERS.get());
        let mut pulled = Vec::with_capacity(turns);
        let mut bytes = 0;
        for _ in 0..turns {
            let watcher = stream.ready.pop_front().expect("the number of turns is at most the queue's length");
            match self.watchers.pull_recent(watcher, compacted, limit) {
                Err(missed) => {
                    let spec = self.watchers.spec(watcher).expect("the watcher was just pulled").clone();
                    stream.ready.push_back(watcher);
                    pulled.push((watcher, Delivery::Missed(spec, missed)));
                    break;
                }
                Ok(Pull::Batch(batch)) => {
                    // A watcher becomes synced only through a pull that returns no events.
                    let mut rest = || self.watchers.pull_recent(watcher, compacted, limit);
                    if batch.next <= batch.head || !matches!(rest(), Ok(Pull::UpToDate { .. })) {
                        stream.ready.push_back(watcher);
                    }
                    let events = batch.revisions.iter().flat_map(|revision| revision.events());
                    bytes += events.map(|event| event.size_bytes(true)).sum::<usize>();
                    pulled.push((watcher, Delivery::Batch(batch)));
                }
                Ok(Pull::UpToDate { .. }) => {}
                Ok(Pull::Compacted { compact_revision }) => {
                    mutant!(mutants, WatchStarvedLoss => {
                        self.watchers.skip(watcher, compact_revision);
                        stream.ready.push_back(watcher);
                        continue;
                    });
                    self.watchers.cancel(watcher);
                    stream.watchers.remove(&watcher);
                    pulled.push((watcher, Delivery::Compacted { compact_revision }));
                }
                Ok(Pull::Gone) => unreachable!("a cancelled watcher leaves the queue"),
            }
            if thresholds::PULLED_EVENT_BYTES.get() <= bytes {
                break;
            }
        }
        stream.signal.set(!stream.ready.is_empty());
        pulled
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
