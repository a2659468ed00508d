//! The short way of events: from the ring straight to a connection, for all its streams together.
//!
//! To wake a stream and let it pull touches a dozen allocations of its own, and with a stream for each watcher that is most of
//! what an event costs. So a stream with nothing else to say *rests*: while it does, its watchers are served by the *feed* of its
//! connection, which touches only the hub's tables. The feed does the simple case alone: few events, in the ring, their values in
//! memory, a client that takes them. For anything else it rouses the stream, which finds its watchers as they were.
//!
//! Feed and streams run in the task of their connection, so neither can overtake the other.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context as Task, Poll};

use bytes::Bytes;
use evenkeel_mvcc::{PullLimit, Revision, WatcherId, Watchers};
use evenkeel_proto::etcdserverpb as pb;
use prometheus::IntCounter;
use prost::Message;

use super::{Hub, Inner, Owner, Signal, StreamId};
use crate::consensus::Consensus;
use crate::env::Context;
use crate::state::shared::Shared;
use crate::watch::response::{Encodings, HEAD_BYTES_MAX, name_watcher};

/// Watchers served under one hold of the hub's lock.
const WATCHERS_MAX: usize = 256;
/// What one stream gets before it is the next one's turn, and the events of one response.
const STREAM_BYTES_MAX: usize = 32 << 10;
/// A watcher that is behind by more events, of any keys, pulls for itself.
const BEHIND_MAX: usize = 512;
/// So many of the responses made last are looked at for one with the same events.
const ALIKE_MAX: usize = 4;

/// The hub's part of a feed.
#[derive(Default)]
pub(super) struct Queue {
    /// Those that may have a watcher to be served, each once. Closed ones stay until their turn or a sweep.
    streams: VecDeque<StreamId>,
    /// Streams that rest here, or did.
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
        if 2 * self.open + WATCHERS_MAX < self.streams.len() {
            self.streams.retain(is_open);
        }
    }
}

/// Where a stream rests.
#[derive(Clone, Copy)]
pub(super) struct Seat {
    pub feed: u64,
    /// What the connection calls the stream.
    call: u32,
    pub is_queued: bool,
    /// Set while it rests.
    pub rests_on: Option<Trust>,
}

/// What a stream has checked before it rests. When one of the two numbers changes, it must look again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Trust {
    /// [`Published::auth_changes`](crate::state::published::Published::auth_changes), at which all its watchers had their rights.
    pub auth_changes: u64,
    /// [`Damage::times`](crate::env::damage::Damage::times) when it began.
    pub damages: u64,
}

/// The feed of one connection.
pub struct Feed {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    hub: Arc<Hub>,
    name: u64,
    signal: Arc<Signal>,
    responses: IntCounter,
}

/// Events for any number of watchers.
struct Made {
    /// Each one's revision and its place there.
    names: Vec<(Revision, usize)>,
    prev_kv: bool,
    events: Bytes,
}

/// What is decided under one hold of the lock.
struct Round<'a> {
    shared: &'a Shared,
    encodings: &'a Encodings,
    limit: PullLimit,
    compacted: Revision,
    made: Vec<Made>,
    names: Vec<(Revision, usize)>,
    /// Call, watch id, and which of `made`.
    responses: Vec<(u32, i64, usize)>,
}

impl Feed {
    /// A feed without streams. Its `responses` are counted there.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        hub: &Arc<Hub>,
        responses: IntCounter,
    ) -> Feed {
        let queue = Queue::default();
        let (signal, name) = (queue.signal.clone(), hub.inner().feeds.insert(queue));
        let (context, shared, consensus, hub) = (context.clone(), shared.clone(), consensus.clone(), hub.clone());
        Feed { context, shared, consensus, hub, name, signal, responses }
    }

    /// Whether there may be something to take.
    pub fn is_ready(&self) -> bool {
        self.signal.is_ready()
    }

    /// Ready once there is.
    pub fn poll_ready(&self, cx: &Task<'_>) -> Poll<()> {
        self.signal.poll_ready(cx)
    }

    /// The stream of this call has said all that it had to say, and rests until it is roused.
    pub fn rest(&self, id: StreamId, call: u32, trust: Trust) {
        let inner = &mut *self.hub.inner();
        let stream = inner.streams.get_mut(id.0).expect("the stream is open");
        let queue = inner.feeds.get_mut(self.name).expect("the feed is open");
        queue.open += usize::from(stream.seat.is_none());
        let seat = stream.seat.get_or_insert(Seat { feed: self.name, call, is_queued: false, rests_on: None });
        seat.rests_on = Some(trust);
        stream.signal.set(false);
        if !stream.ready.is_empty() && !std::mem::replace(&mut seat.is_queued, true) {
            queue.push(id);
        }
    }

    /// Gives `send` responses of about so many bytes, each as a call and the two parts of its message. A call that is not `free`
    /// gets none.
    pub fn take<C>(
        &self,
        bytes: usize,
        connection: &mut C,
        is_free: impl Fn(&C, u32) -> bool,
        mut send: impl FnMut(&mut C, u32, &[u8], &[u8]),
    ) {
        let (config, batch) = (&self.context.config, self.hub.limits.batch);
        let unsplit = config.watch_fragment_limit().saturating_sub(HEAD_BYTES_MAX);
        let mut inner = self.hub.inner();
        // Asked under the lock: so all is as new as what was published.
        let published = self.shared.published();
        let trust = Trust { auth_changes: published.auth_changes(), damages: self.context.damage.times() };
        let mut round = Round {
            shared: &self.shared,
            encodings: &self.hub.encodings,
            limit: PullLimit { bytes: batch.bytes.min(unsplit).min(STREAM_BYTES_MAX), ..batch },
            compacted: Revision(published.compacted()),
            made: Vec::new(),
            names: Vec::new(),
            responses: Vec::with_capacity(WATCHERS_MAX),
        };
        round.play(&mut inner, self.name, bytes, |seat| seat.rests_on == Some(trust) && is_free(connection, seat.call));
        let header = Some(self.consensus.header(inner.watchers.head().0));
        drop(inner);

        let mut head = pb::WatchResponse { header, ..Default::default() }.encode_to_vec();
        let (common, mut events) = (head.len(), 0);
        for &(call, watch_id, made) in &round.responses {
            head.truncate(common);
            name_watcher(watch_id, &mut head);
            send(connection, call, &head, &round.made[made].events);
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
    fn play(&mut self, inner: &mut Inner, feed: u64, bytes_max: usize, may_serve: impl Fn(&Seat) -> bool) {
        let queue = inner.feeds.get_mut(feed).expect("the feed is open");
        let (mut looks, mut bytes) = (WATCHERS_MAX, 0);
        // No stream twice: whether its client has room is known only once this was sent.
        for _ in 0..queue.streams.len() {
            let Some(id) = queue.streams.pop_front_if(|_| 0 < looks && bytes < bytes_max) else { break };
            looks -= 1;
            let Some(stream) = inner.streams.get_mut(id.0) else { continue };
            let seat = stream.seat.as_mut().expect("it was queued");
            let (end, mut is_simple) = (bytes + STREAM_BYTES_MAX, may_serve(seat));
            while is_simple && let Some(&watcher) = stream.ready.front() {
                let served = self.serve(&mut inner.watchers, watcher, seat.call);
                stream.ready.pop_front_if(|_| served.is_some());
                (is_simple, bytes) = (served.is_some(), bytes + served.unwrap_or(0));
                if stream.ready.is_empty() || looks == 0 || end <= bytes {
                    break;
                }
                looks -= 1;
            }
            seat.is_queued = is_simple && !stream.ready.is_empty();
            if seat.is_queued {
                queue.streams.push_back(id);
            } else if !is_simple {
                stream.rouse();
            }
        }
        queue.signal.set(!queue.streams.is_empty());
    }

    /// Notes the response to a watcher, and says how large it is. None when that is not simple: then nothing has changed.
    fn serve(&mut self, watchers: &mut Watchers<Owner>, watcher: WatcherId, call: u32) -> Option<usize> {
        let prev_kv = watchers.spec(watcher)?.prev_kv;
        let waiting = || watchers.peek(watcher, self.compacted, BEHIND_MAX);
        self.names.clear();
        self.names
            .extend(waiting()?.take(self.limit.events.saturating_add(1)).map(|(source, at)| (source.revision, at)));
        if self.limit.events < self.names.len() {
            return None;
        }
        let is_alike = |made: &Made| made.prev_kv == prev_kv && made.names == self.names;
        let made = match self.made.iter().rev().take(ALIKE_MAX).position(is_alike) {
            Some(back) => self.made.len() - 1 - back,
            None => {
                let events = self.encodings.at_hand(waiting()?, prev_kv, self.limit.bytes, self.shared)?;
                self.made.push(Made { names: self.names.clone(), prev_kv, events });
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
