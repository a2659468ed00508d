//! All watchers of one member, and which stream each belongs to.
//!
//! The apply task publishes; streams pull. Between them is one queue per stream with the watchers that may have
//! something to pull, each at most once. So what a stream can owe is bounded by its watchers, however slow its client
//! is, and events themselves are never queued: they stay in the shared log, or in the store's history.
//!
//! What the log no longer holds is looked for by the stream itself, outside the hub: see [`super::catch_up`]. And most
//! events do not wake their stream at all: see [`feed`].
//!
//! Lock order: the member's state before the hub. The apply task publishes while it changes the state, so nothing
//! here takes a look at the state while it holds the hub.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use evenkeel_mvcc::{
    Batch, Missed, Pull, PullLimit, Revision, RevisionEvents, Slots, Store, WatchSpec, WatcherId, Watchers,
};
use evenkeel_raft::{Mutant, Mutants};
use futures_util::task::AtomicWaker;
use tokio::sync::Semaphore;

use super::response::Encodings;
use crate::config::WatchLimits;
use crate::config::care::Capacity;
use crate::env::{Clock, block_in_place, lock};

pub mod feed;

/// Work on more watchers than this keeps no other task from its thread.
const MANY: usize = 16_384;
/// One pull ends with so many watchers, or with the one whose events bring it to so many bytes.
const PULLED_MAX: usize = 64;
const PULLED_BYTES_MAX: usize = 32 << 10;

/// Where the apply task publishes events, and streams pull them.
pub struct Hub {
    inner: Mutex<Inner>,
    pub(super) encodings: Encodings,
    large_slices: Arc<Semaphore>,
    limits: WatchLimits,
    capacity: Capacity,
    clock: Arc<dyn Clock>,
}

struct Inner {
    watchers: Watchers<Owner>,
    streams: Slots<Stream>,
    feeds: Slots<feed::Queue>,
}

/// Whose a watcher is.
struct Owner {
    stream: StreamId,
    /// What its client calls it.
    watch_id: i64,
    /// A feed has sent it events since [`Hub::take_fed`].
    was_fed: bool,
}

/// Names a stream, for as long as the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

#[derive(Default)]
struct Stream {
    watchers: BTreeSet<WatcherId>,
    /// Exactly those of `watchers` that are not synced.
    ready: VecDeque<WatcherId>,
    signal: Arc<Signal>,
    /// Once it has rested.
    seat: Option<feed::Seat>,
}

impl Stream {
    /// It pulls for itself from now on.
    fn rouse(&mut self) {
        self.seat.iter_mut().for_each(|seat| seat.rests_on = None);
        if !self.ready.is_empty() {
            self.signal.ring();
        }
    }
}

/// Tells a stream or a feed, without the hub's lock, that it may have something to pull.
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

    /// Whether a pull is worth it.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Ready once it is.
    pub fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_ready() {
            self.waker.register(cx.waker());
        }
        if self.is_ready() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// What a watcher gets.
#[derive(Clone, Debug, PartialEq)]
pub enum Delivery {
    /// Events.
    Batch(Batch),
    /// What comes next has to be looked for in the history. The watcher keeps its turn; then say how far it came with
    /// [`Hub::advance`].
    Missed(WatchSpec, Missed),
    /// The revision it wants next is gone, and so is the watcher.
    Compacted {
        /// The oldest revision that can be watched from.
        compact_revision: Revision,
    },
}

/// What can be said about the progress of a whole stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// All watchers have seen everything up to here.
    Synced(Revision),
    /// Some have something to pull first.
    Behind,
    /// There are none, or some wait for a start that has not come.
    None,
}

/// How much is watched, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Watchers.
    pub watchers: u64,
    /// Of these, not yet at the newest revision.
    pub slow: u64,
    /// Streams.
    pub streams: u64,
    /// Watchers with something to pull, waiting for their stream's turn.
    pub pending: u64,
    /// Watchers of the stream that has most.
    pub largest_stream: u64,
}

/// Which limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TooManyWatchers {
    /// The stream's.
    OnStream,
    /// The member's.
    OnMember,
}

impl Hub {
    /// No watchers, on a member with this state.
    pub fn new(store: &Store, limits: WatchLimits, capacity: Capacity, clock: Arc<dyn Clock>) -> Hub {
        let inner = Inner {
            watchers: Watchers::new(store.revision(), limits.log_events),
            streams: Slots::default(),
            feeds: Slots::default(),
        };
        let large_slices = Arc::new(Semaphore::new(limits.large_slices));
        Hub { inner: Mutex::new(inner), encodings: Encodings::default(), large_slices, limits, capacity, clock }
    }

    /// How much is kept and looked at.
    pub fn limits(&self) -> &WatchLimits {
        &self.limits
    }

    /// How many streams may yet keep a large part of the history.
    pub fn large_slices(&self) -> Arc<Semaphore> {
        Arc::clone(&self.large_slices)
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        lock::taken(&*self.clock, || self.inner.try_lock(), || self.inner.lock())
    }

    /// A revision was applied.
    pub fn publish(&self, events: &Arc<RevisionEvents>) {
        let mut inner = self.inner();
        let ready = inner.watchers.publish(events);
        block_in_place(&*self.clock, MANY < ready.len(), || inner.wake(ready));
    }

    /// The state was replaced by a snapshot's.
    pub fn reset(&self, store: &Store, mutants: Mutants) {
        let mut inner = self.inner();
        let seen = inner.watchers.head();
        let mut ready = inner.watchers.reset(store);
        if mutants.has(Mutant::WatchTimeTravel) || mutants.has(Mutant::FutureWatch) {
            ready.extend(inner.misremember(seen, store, mutants));
        }
        inner.wake(ready);
    }

    /// Adds a stream.
    pub fn open(&self) -> (StreamId, Arc<Signal>) {
        let stream = Stream::default();
        let signal = Arc::clone(&stream.signal);
        (StreamId(self.inner().streams.insert(stream)), signal)
    }

    /// Ends a stream's [rest](feed::Feed::rest).
    pub fn rouse(&self, stream: StreamId) {
        self.inner().streams.get_mut(stream.0).expect("the stream is open").rouse();
    }

    /// Whether a feed has sent a watcher events since the last call.
    pub fn take_fed(&self, watcher: WatcherId) -> bool {
        self.inner().watchers.owner(watcher).is_some_and(|owner| std::mem::take(&mut owner.was_fed))
    }

    /// About how much memory the newest events take, as they are and encoded.
    pub fn event_bytes(&self) -> usize {
        self.inner().watchers.ring_bytes() + self.encodings.bytes()
    }

    /// How much is watched.
    pub fn figures(&self) -> Figures {
        let inner = self.inner();
        let behind = inner.watchers.behind() as u64;
        Figures {
            watchers: inner.watchers.len() as u64,
            slow: behind,
            streams: inner.streams.len() as u64,
            pending: inner.streams.iter().map(|(_, stream)| stream.ready.len() as u64).sum(),
            largest_stream: inner.streams.iter().map(|(_, stream)| stream.watchers.len() as u64).max().unwrap_or(0),
        }
    }

    /// Removes a stream and its watchers.
    pub fn close(&self, stream: StreamId) {
        let inner = &mut *self.inner();
        let Some(Stream { watchers, seat, .. }) = inner.streams.remove(stream.0) else { return };
        if let Some(queue) = seat.and_then(|seat| inner.feeds.get_mut(seat.feed)) {
            queue.closed(|stream| inner.streams.get(stream.0).is_some());
        }
        block_in_place(&*self.clock, MANY < watchers.len(), || {
            for watcher in watchers {
                inner.watchers.cancel(watcher);
            }
        });
    }

    /// Adds a watcher to a stream, whose client calls it `watch_id`. Tells the revision it was created at.
    pub fn create(
        &self,
        stream: StreamId,
        watch_id: i64,
        spec: WatchSpec,
    ) -> Result<(WatcherId, Revision), TooManyWatchers> {
        let mut inner = self.inner();
        let inner = &mut *inner;
        let stream_watchers = inner.streams.get_mut(stream.0).expect("the stream is open");
        if self.capacity.watchers_per_stream <= stream_watchers.watchers.len() {
            return Err(TooManyWatchers::OnStream);
        }
        if self.capacity.watchers <= inner.watchers.len() {
            return Err(TooManyWatchers::OnMember);
        }
        let watcher = inner.watchers.create_for(spec, Owner { stream, watch_id, was_fed: false });
        stream_watchers.watchers.insert(watcher);
        if !inner.watchers.synced(watcher) {
            inner.wake(vec![watcher]);
        }
        Ok((watcher, inner.watchers.head()))
    }

    /// Removes a watcher from a stream.
    pub fn cancel(&self, stream: StreamId, watcher: WatcherId) {
        self.inner().cancel(stream, watcher);
    }

    /// Takes what is waiting for some of the stream's watchers, each in its turn. `compacted` waits for nothing.
    pub fn pull(
        &self,
        stream: StreamId,
        compacted: impl Fn() -> Revision,
        mutants: Mutants,
    ) -> Vec<(WatcherId, Delivery)> {
        // Asked under the lock: so it is as new as what was published.
        self.inner().pull(stream, compacted(), self.limits.batch, mutants)
    }

    /// Notes what a watcher was given from the history: see [`Watchers::advance`].
    pub fn advance(&self, watcher: WatcherId, from: Revision, next: Revision) -> Option<Revision> {
        self.inner().watchers.advance(watcher, from, next)
    }

    /// The newest published revision.
    pub fn head(&self) -> Revision {
        self.inner().watchers.head()
    }

    /// Up to where a watcher has seen everything, if it has.
    pub fn progress(&self, watcher: WatcherId) -> Option<Revision> {
        self.inner().watchers.progress(watcher)
    }

    /// Up to where all watchers of a stream have seen everything.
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
    /// The planted bugs of watchers that a snapshot sends back, or forward too early.
    fn misremember(&mut self, seen: Revision, store: &Store, mutants: Mutants) -> Vec<WatcherId> {
        let ids: Vec<WatcherId> = self.watchers.ids().collect();
        let mut fell_behind = Vec::new();
        for id in ids {
            let start = self.watchers.spec(id).map_or(0, |spec| spec.start_revision);
            let back = if start <= seen.0 { Revision(start) } else { Revision(store.revision().0 + 1) };
            let planted = if start <= seen.0 { Mutant::WatchTimeTravel } else { Mutant::FutureWatch };
            if start > 0 && mutants.bites(planted, || self.watchers.rewind(id, back)) {
                fell_behind.push(id);
            }
        }
        fell_behind
    }

    fn wake(&mut self, ready: Vec<WatcherId>) {
        for watcher in ready {
            let id = self.watchers.owner(watcher).expect("it was just named").stream;
            let stream = self.streams.get_mut(id.0).expect("a watcher's stream is open");
            stream.ready.push_back(watcher);
            match stream.seat.as_mut().filter(|seat| seat.rests_on.is_some()) {
                Some(seat) if seat.is_queued => {}
                Some(seat) => {
                    seat.is_queued = true;
                    self.feeds.get_mut(seat.feed).expect("a feed outlives its streams").push(id);
                }
                None => stream.signal.ring(),
            }
        }
    }

    fn cancel(&mut self, stream: StreamId, watcher: WatcherId) {
        self.watchers.cancel(watcher);
        let stream = self.streams.get_mut(stream.0).expect("the stream is open");
        stream.watchers.remove(&watcher);
        stream.ready.retain(|ready| *ready != watcher);
    }

    fn pull(
        &mut self,
        id: StreamId,
        compacted: Revision,
        limit: PullLimit,
        mutants: Mutants,
    ) -> Vec<(WatcherId, Delivery)> {
        let Some(stream) = self.streams.get_mut(id.0) else { return Vec::new() };
        stream.seat.iter_mut().for_each(|seat| seat.rests_on = None);
        // No watcher twice: what it is given may end it.
        let turns = stream.ready.len().min(PULLED_MAX);
        let (mut pulled, mut bytes) = (Vec::with_capacity(turns), 0);
        for _ in 0..turns {
            let watcher = stream.ready.pop_front().expect("counted");
            match self.watchers.pull_recent(watcher, compacted, limit) {
                Err(missed) => {
                    let spec = self.watchers.spec(watcher).expect("it was asked for").clone();
                    stream.ready.push_back(watcher);
                    pulled.push((watcher, Delivery::Missed(spec, missed)));
                    break;
                }
                Ok(Pull::Batch(batch)) => {
                    // Only an empty pull makes it synced.
                    let mut rest = || self.watchers.pull_recent(watcher, compacted, limit);
                    if batch.next <= batch.head || !matches!(rest(), Ok(Pull::UpToDate { .. })) {
                        stream.ready.push_back(watcher);
                    }
                    let events = batch.revisions.iter().flat_map(|revision| revision.events());
                    bytes += events.map(|event| event.size_bytes(true)).sum::<usize>();
                    pulled.push((watcher, Delivery::Batch(batch)));
                }
                Ok(Pull::UpToDate { .. }) => {}
                Ok(Pull::Compacted { compact_revision }) if mutants.on(Mutant::WatchStarvedLoss) => {
                    self.watchers.skip(watcher, compact_revision);
                    stream.ready.push_back(watcher);
                }
                Ok(Pull::Compacted { compact_revision }) => {
                    self.watchers.cancel(watcher);
                    stream.watchers.remove(&watcher);
                    pulled.push((watcher, Delivery::Compacted { compact_revision }));
                }
                Ok(Pull::Gone) => unreachable!("a cancelled watcher leaves the queue"),
            }
            if PULLED_BYTES_MAX <= bytes {
                break;
            }
        }
        stream.signal.set(!stream.ready.is_empty());
        pulled
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
