//! The fast path for watch events, which sends them from the ring buffer to all streams of a connection in one pass.
//!
//! Waking a stream so that it pulls its events touches about a dozen of its allocations. With one stream per watcher,
//! that is most of the cost of an event. An idle stream therefore delegates its watchers to the connection's [`Feed`],
//! which touches only the hub's tables. The feed handles only the simple case: there are few events, they are in the
//! ring buffer, their values are in memory, and the client is reading. Otherwise it wakes the stream without changing
//! the watcher's position.
//!
//! The feed and the streams run in their connection's task, so their responses cannot be reordered.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context as Task, Poll};

use bytes::Bytes;
use evenkeel_mvcc::{PullLimit, Revision, WatcherId, Watchers};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::thresholds;
use prometheus::IntCounter;
use prost::Message;

use super::{Hub, Inner, Owner, Signal, StreamId};
use crate::consensus::Consensus;
use crate::member::Context;
use crate::state::shared::Shared;
use crate::transport::call::{MessageSink, MessageSource};
use crate::watch::encodings::Encodings;
use crate::watch::response::{HEAD_BYTES_MAX, name_watcher};

/// The state that the hub keeps for one feed.
#[derive(Default)]
pub(super) struct Queue {
    /// The streams that may have pending events, each at most once. A closed stream stays until it reaches the front or
    /// the queue is swept.
    streams: VecDeque<StreamId>,
    /// The number of open streams that have ever delegated to this feed.
    open: usize,
    signal: Arc<Signal>,
}

impl Queue {
    pub(super) fn push(&mut self, stream: StreamId) {
        self.streams.push_back(stream);
        self.signal.ring();
    }

    pub(super) fn closed(&mut self, is_open: impl Fn(&StreamId) -> bool) {
        self.open -= 1;
        if 2 * self.open + thresholds::FED_WATCHERS.get() < self.streams.len() {
            self.streams.retain(is_open);
        }
    }
}

/// A stream's subscription to a feed.
#[derive(Clone, Copy)]
pub(super) struct Subscription {
    pub feed: u64,
    /// The HTTP/2 stream ID.
    call: u32,
    pub is_queued: bool,
    /// Set while the stream delegates to the feed.
    pub rests_on: Option<ValidatedAt>,
}

/// The counters at which a stream validated its watchers before delegating. If either changes, the feed hands the
/// watchers back to the stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ValidatedAt {
    /// The value of [`Published::auth_changes`](crate::state::published::Published::auth_changes) at which all watchers
    /// of the stream had their permissions.
    pub auth_changes: u64,
    /// The value of [`Corruption::times`](crate::member::corruption::Corruption::times) when the stream was opened.
    pub damages: u64,
}

/// The watch fast path of one connection.
pub struct Feed {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    hub: Arc<Hub>,
    name: u64,
    signal: Arc<Signal>,
    responses: IntCounter,
}

/// An encoded batch of events that several watchers can share.
struct EncodedBatch {
    /// The revision of each event, and its index in that revision.
    names: Vec<(Revision, usize)>,
    prev_kv: bool,
    events: Bytes,
}

/// The responses that are prepared during one acquisition of the hub's lock.
struct Round<'a> {
    shared: &'a Shared,
    encodings: &'a Encodings,
    limit: PullLimit,
    compacted: Revision,
    made: Vec<EncodedBatch>,
    names: Vec<(Revision, usize)>,
    /// For each response: the HTTP/2 stream ID, the watch ID, and an index into `made`.
    responses: Vec<(u32, i64, usize)>,
}

impl Feed {
    /// Creates a feed without streams. The metric `responses` counts the responses that it sends.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        hub: &Arc<Hub>,
        responses: IntCounter,
    ) -> Feed {
        let queue = Queue::default();
        let signal = queue.signal.clone();
        let name = hub.inner().feeds.insert(queue);
        let context = context.clone();
        let shared = shared.clone();
        let consensus = consensus.clone();
        let hub = hub.clone();
        Feed { context, shared, consensus, hub, name, signal, responses }
    }

    /// Takes over delivery for a stream that has no responses left to send, until the stream is woken. `call` is its
    /// HTTP/2 stream ID.
    pub fn rest(&self, id: StreamId, call: u32, trust: ValidatedAt) {
        let inner = &mut *self.hub.inner();
        let stream = inner.streams.get_mut(id.0).expect("the stream is open");
        let queue = inner.feeds.get_mut(self.name).expect("the feed is open");
        queue.open += usize::from(stream.subscription.is_none());
        let subscription =
            stream.subscription.get_or_insert(Subscription { feed: self.name, call, is_queued: false, rests_on: None });
        subscription.rests_on = Some(trust);
        stream.signal.set(false);
        if !stream.ready.is_empty() && !std::mem::replace(&mut subscription.is_queued, true) {
            queue.push(id);
        }
    }
}

impl MessageSource for Feed {
    fn is_ready(&self) -> bool {
        self.signal.is_ready()
    }

    fn poll_ready(&self, cx: &Task<'_>) -> Poll<()> {
        self.signal.poll_ready(cx)
    }

    fn take(&self, bytes: usize, sink: &mut dyn MessageSink) {
        let config = &self.context.config;
        let batch = self.hub.limits.batch;
        let unsplit = config.watch_fragment_limit().saturating_sub(HEAD_BYTES_MAX);
        let mut inner = self.hub.inner();
        // Read these under the lock, so that they are at least as recent as the published events.
        let published = self.shared.published();
        let trust = ValidatedAt { auth_changes: published.auth_changes(), damages: self.context.damage.times() };
        let mut round = Round {
            shared: &self.shared,
            encodings: &self.hub.encodings,
            limit: PullLimit { bytes: batch.bytes.min(unsplit).min(thresholds::FED_STREAM_BYTES.get()), ..batch },
            compacted: Revision(published.compacted()),
            made: Vec::new(),
            names: Vec::new(),
            responses: Vec::with_capacity(thresholds::FED_WATCHERS.get()),
        };
        round.play(&mut inner, self.name, bytes, |subscription| {
            subscription.rests_on == Some(trust) && sink.is_free(subscription.call)
        });
        let header = Some(self.consensus.header(inner.watchers.head().0));
        drop(inner);

        let mut head = pb::WatchResponse { header, ..Default::default() }.encode_to_vec();
        let common = head.len();
        let mut events = 0;
        for &(call, watch_id, made) in &round.responses {
            head.truncate(common);
            name_watcher(watch_id, &mut head);
            sink.send(call, &head, &round.made[made].events);
            events += round.made[made].names.len();
        }
        self.context.metrics.events.inc_by(events as u64);
        self.responses.inc_by(round.responses.len() as u64);
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.hub.inner().feeds.remove(self.name);
    }
}

impl Round<'_> {
    fn play(&mut self, inner: &mut Inner, feed: u64, bytes_max: usize, may_serve: impl Fn(&Subscription) -> bool) {
        let queue = inner.feeds.get_mut(feed).expect("the feed is open");
        let mut looks = thresholds::FED_WATCHERS.get();
        let mut bytes = 0;
        // Serve each stream at most once: whether its client can accept more is known only after sending.
        for _ in 0..queue.streams.len() {
            let Some(id) = queue.streams.pop_front_if(|_| 0 < looks && bytes < bytes_max) else { break };
            looks -= 1;
            let Some(stream) = inner.streams.get_mut(id.0) else { continue };
            let subscription = stream.subscription.as_mut().expect("a queued stream is subscribed to the feed");
            let end = bytes + thresholds::FED_STREAM_BYTES.get();
            let mut is_simple = may_serve(subscription);
            while is_simple && let Some(watcher) = stream.ready.front() {
                let served = self.serve(&mut inner.watchers, watcher, subscription.call);
                if served.is_some() {
                    stream.ready.pop_front();
                }
                (is_simple, bytes) = (served.is_some(), bytes + served.unwrap_or(0));
                if stream.ready.is_empty() || looks == 0 || end <= bytes {
                    break;
                }
                looks -= 1;
            }
            subscription.is_queued = is_simple && !stream.ready.is_empty();
            if subscription.is_queued {
                queue.streams.push_back(id);
            } else if !is_simple {
                stream.leave_fast_path();
            }
        }
        queue.signal.set(!queue.streams.is_empty());
    }

    /// Prepares the response for a watcher and returns its approximate size. Returns `None`, leaving the watcher
    /// unchanged, if the fast path cannot handle it.
    fn serve(&mut self, watchers: &mut Watchers<Owner>, watcher: WatcherId, call: u32) -> Option<usize> {
        let prev_kv = watchers.spec(watcher)?.prev_kv;
        let waiting = || watchers.peek(watcher, self.compacted, thresholds::FED_LAG.get());
        self.names.clear();
        self.names
            .extend(waiting()?.take(self.limit.events.saturating_add(1)).map(|(source, at)| (source.revision, at)));
        if self.limit.events < self.names.len() {
            return None;
        }
        let is_alike = |made: &EncodedBatch| made.prev_kv == prev_kv && made.names == self.names;
        let made = match self.made.iter().rev().take(thresholds::FED_BATCHES.get()).position(is_alike) {
            Some(back) => self.made.len() - 1 - back,
            None => {
                let events = self.encodings.without_reading(waiting()?, prev_kv, self.limit.bytes, self.shared)?;
                self.made.push(EncodedBatch { names: self.names.clone(), prev_kv, events });
                self.made.len() - 1
            }
        };
        watchers.caught_up(watcher);
        if !self.names.is_empty() {
            let owner = watchers.owner(watcher)?;
            owner.was_fed = true;
            self.responses.push((call, owner.watch_id, made));
        }
        Some(HEAD_BYTES_MAX + self.made[made].events.len())
    }
}
