//! Feeds: the buffered events of a member's watch, and the watchers that read them.
//!
//! A feed contains every matching event of the revisions `from..next`. The buffer is limited, and old events are evicted
//! once the fastest watcher has read them. The feed stops reading from its member until then, so that a single slow
//! watcher still makes progress. A feed that stays full is closed and emptied, and its watchers resume when they read again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use evenkeel_types::thresholds;
use tokio::sync::Notify;
use tonic::Status;

use super::{Interest, upstream};
use crate::member::budget::{Account, Reservation};
use crate::proxy::Proxy;
use crate::proxy::clients::{Client, Counted, Total};

/// The buffer of a feed grows with its watchers, up to this size.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// The buffers of one client's private feeds, and those of all shared feeds, may take the budget divided by this.
const PRIVATE_DIVISOR: usize = 16;
const SHARED_DIVISOR: usize = 4;
/// This is added to the ID of a private feed, so that every shared feed counts as older.
const PRIVATE: u64 = 1 << 63;
/// The memory of a buffered revision, apart from its events.
const REVISION_BYTES: usize = 128;
/// The number of feeds that a watcher considers when it looks for one to share.
const CANDIDATES_MAX: usize = 16;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("not poisoned")
}

/// All feeds of a proxy. Locks are taken in the order `groups`, a group's `feeds`, a feed's `state`, an [`Inbox`].
pub struct Feeds {
    groups: Mutex<BTreeMap<Arc<Interest>, Arc<Group>>>,
    /// Numbers feeds and subscriptions in the order of their creation.
    serial: AtomicU64,
    account: Arc<Account>,
    shared_bytes: Total,
}

/// The feeds with the same interest, oldest first.
#[derive(Default)]
struct Group {
    feeds: Mutex<BTreeMap<u64, Arc<Feed>>>,
    oldest: AtomicU64,
}

pub(super) struct Feed {
    id: u64,
    /// The client whose watcher opened the feed.
    pub client: Client,
    pub interest: Arc<Interest>,
    group: Arc<Group>,
    state: Mutex<State>,
    /// Wakes the feed's task.
    pub changed: Notify,
}

/// Why a feed has ended.
#[derive(Clone)]
pub(super) enum End {
    /// The member has rejected or canceled the watch with this response.
    Canceled(Box<pb::WatchResponse>),
    Failed(Status),
    Unused,
    /// No watcher has read the buffered events in time.
    Stalled,
}

#[derive(Default)]
pub(super) struct State {
    /// Each revision that has matching events, and their encoding.
    revisions: VecDeque<(i64, Bytes)>,
    bytes: usize,
    memory: Reservation,
    /// This buffer's part of the total for private or shared feeds, and the limit of that total.
    counted: Counted,
    total_bytes_max: usize,
    /// The start revision that was sent to the member.
    requested: i64,
    /// 0 until the member has reported where a watch without a start revision begins.
    from: i64,
    pub next: i64,
    /// The first revision that no watcher has read.
    pub read_to: i64,
    /// The header with which the member created the watch, and that of its latest response.
    pub created: Option<pb::ResponseHeader>,
    pub header: pb::ResponseHeader,
    /// Whether the member has shown that the start revision is not compacted.
    pub is_confirmed: bool,
    pub wants_progress: bool,
    /// Whether the next progress response may let the watchers move to a shared feed.
    is_superseded: bool,
    /// The number of responses to progress requests, and of periodic notifications.
    pub progress_responses: u64,
    pub notifications: u64,
    is_full: bool,
    pub end: Option<End>,
    watchers: BTreeMap<u64, Arc<Signal>>,
}

/// The watchers of one stream that have something to do.
#[derive(Default)]
pub(super) struct Inbox(pub Mutex<(Vec<i64>, Option<Waker>)>);

/// What a feed knows of one watcher, and the means to wake it.
pub(super) struct Signal {
    pub client: Client,
    pub watch_id: i64,
    /// The start revision that the client has requested, or 0.
    pub start: i64,
    pub inbox: Arc<Inbox>,
    /// Whether the watcher has read everything and waits for more.
    pub is_waiting: AtomicBool,
    pub awaits_progress: AtomicBool,
}

impl Signal {
    fn wake(&self) {
        if self.is_waiting.swap(false, Relaxed) {
            let (ready, waker) = &mut *locked(&self.inbox.0);
            ready.push(self.watch_id);
            waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl State {
    /// Whether the feed has caught up with the revision at which it was created.
    pub fn is_live(&self) -> bool {
        self.created.is_some_and(|created| created.revision < self.next)
    }

    /// Whether a watcher with this start revision can continue here at `cursor`, without waiting for history that it does not need.
    fn suits(&self, start: i64, cursor: i64) -> bool {
        // A member reports no progress until the feed's start revision exists. The watcher must not have to wait for that.
        let reports_progress = self.requested <= start.max(cursor - 1);
        let has_cursor = (1..=cursor).contains(&self.from) && (self.is_live() || cursor <= self.next);
        self.end.is_none() && reports_progress && has_cursor
    }

    pub fn create(&mut self, header: pb::ResponseHeader) {
        (self.created, self.header) = (Some(header), header);
        if self.from == 0 {
            (self.from, self.next) = (header.revision + 1, header.revision + 1);
        }
        self.is_confirmed = self.is_live();
        self.wake_all();
    }

    /// Appends the encoded events of a revision. Returns the number of watchers that share them.
    pub fn push(&mut self, revision: i64, events: Bytes) -> usize {
        if revision < self.next {
            return 0;
        }
        self.bytes += REVISION_BYTES + events.len();
        self.revisions.push_back((revision, events));
        (self.next, self.is_confirmed) = (revision + 1, true);
        self.watchers.len()
    }

    /// Records that the member has sent all events up to `revision`.
    pub fn progress(&mut self, revision: i64, is_periodic: bool) {
        let is_news = std::mem::take(&mut self.is_superseded) || is_periodic || !self.is_confirmed;
        (self.next, self.is_confirmed) = (self.next.max(revision + 1), true);
        *if is_periodic { &mut self.notifications } else { &mut self.progress_responses } += 1;
        self.watchers.values().filter(|it| is_news || it.awaits_progress.load(Relaxed)).for_each(|it| it.wake());
    }

    pub fn wake_all(&self) {
        self.watchers.values().for_each(|watcher| watcher.wake());
    }

    /// Evicts what exceeds the buffer and has been read. Returns whether there is space for more events.
    pub fn make_space(&mut self, feeds: &Feeds) -> bool {
        let is_short = feeds.account.budget().is_crowded();
        let most =
            if is_short { 0 } else { BUFFER_BYTES_MAX.min(thresholds::PROXY_BUFFER_BYTES.get() * self.watchers.len()) };
        self.evict(most.min(self.total_bytes_max.saturating_sub(self.counted.others())), feeds);
        !self.is_full
    }

    /// Ends the feed and empties its buffer. Cursors still advance to the first unread event, so that only a compaction of
    /// that event can cancel a watcher.
    pub fn stall(&mut self, feeds: &Feeds) {
        while let Some((revision, events)) = self.revisions.pop_back_if(|(revision, _)| self.read_to <= *revision) {
            (self.next, self.bytes) = (revision, self.bytes - REVISION_BYTES - events.len());
        }
        self.evict(0, feeds);
        self.revisions.shrink_to_fit();
        self.end.get_or_insert(End::Stalled);
    }

    fn evict(&mut self, most: usize, feeds: &Feeds) {
        while most < self.bytes
            && let Some((revision, events)) = self.revisions.pop_front_if(|(revision, _)| *revision < self.read_to)
        {
            (self.from, self.bytes) = (revision + 1, self.bytes - REVISION_BYTES - events.len());
        }
        if self.memory.bytes() != self.bytes {
            self.memory = feeds.account.charge(self.bytes);
            self.counted.set(self.bytes);
        }
        self.is_full = most < self.bytes;
    }

    /// Returns the next events from `cursor` up to the revision `limit`, with the revision of the last one.
    fn events(&self, cursor: i64, limit: i64) -> Option<(i64, Bytes)> {
        let first = self.revisions.partition_point(|(revision, _)| *revision < cursor);
        let mut due = self.revisions.range(first..).take_while(|(revision, _)| *revision <= limit).peekable();
        let (mut last, events) = due.next()?.clone();
        if due.peek().is_none() || thresholds::PROXY_RESPONSE_BYTES.get() <= events.len() {
            return Some((last, events));
        }
        let mut joined = events.to_vec();
        while let Some((revision, events)) =
            due.next_if(|(_, events)| joined.len() + events.len() <= thresholds::PROXY_RESPONSE_BYTES.get())
        {
            joined.extend_from_slice(events);
            last = *revision;
        }
        Some((last, joined.into()))
    }
}

impl Feed {
    pub fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub fn is_shared(&self) -> bool {
        self.id < PRIVATE
    }

    fn is_private_to(&self, client: &Client) -> bool {
        !self.is_shared() && self.client.quota.id == client.quota.id
    }

    /// Brings the private feeds of the group up to date, so that their watchers can move to this one.
    pub fn supersede_private(&self) {
        for (_, private) in locked(&self.group.feeds).range(PRIVATE..).take(CANDIDATES_MAX) {
            let mut state = private.state();
            (state.wants_progress, state.is_superseded) = (true, true);
            private.changed.notify_one();
        }
    }

    /// Ends the feed, and removes it from its group. Its watchers can still read what it contains.
    pub fn close(&self, end: End, feeds: &Feeds) {
        let mut groups = locked(&feeds.groups);
        let mut others = locked(&self.group.feeds);
        others.remove(&self.id);
        match others.first_key_value() {
            Some((oldest, _)) => self.group.oldest.store(*oldest, Relaxed),
            None => _ = groups.remove(&self.interest),
        }
        let mut state = self.state();
        state.end.get_or_insert(end);
        state.wake_all();
    }
}

/// A watcher's membership in a feed.
pub(super) struct Subscription {
    pub feed: Arc<Feed>,
    id: u64,
}

/// The result of reading a feed.
pub(super) struct Read {
    /// The encoded events, and the revision of the last one.
    pub events: Option<(i64, Bytes)>,
    pub position: Position,
    pub header: pb::ResponseHeader,
    pub progress_responses: u64,
    pub notifications: u64,
}

/// Where a watcher is after a read.
pub(super) enum Position {
    /// The feed has more events.
    Behind,
    /// The watcher has read everything that it may, and will be woken.
    Waiting { may_move: bool },
    /// The events at the cursor have been evicted.
    Evicted,
    /// The watcher has read everything, and the feed has ended.
    Ended { end: End, was_created: bool },
}

impl Subscription {
    /// Reads the next events up to the revision `limit`, and advances `cursor` past them.
    pub fn read(&self, cursor: &mut i64, limit: i64, signal: &Signal) -> Read {
        let feed = &self.feed;
        let mut state = self.feed.state();
        let is_evicted = *cursor < state.from;
        let events = state.events(*cursor, limit).filter(|_| !is_evicted);
        *cursor = events.as_ref().map_or(*cursor, |(last, _)| last + 1);
        let unread = state.revisions.get(state.revisions.partition_point(|(revision, _)| revision < cursor));
        let position = match (unread.map(|(revision, _)| *revision), &state.end) {
            _ if is_evicted => Position::Evicted,
            (Some(revision), _) if revision <= limit => Position::Behind,
            (None, Some(end)) => {
                *cursor = state.next.max(*cursor);
                Position::Ended { end: end.clone(), was_created: state.created.is_some() }
            }
            (unread, _) => {
                *cursor = unread.unwrap_or(state.next).max(*cursor);
                signal.is_waiting.store(true, Relaxed);
                Position::Waiting { may_move: state.is_confirmed && feed.group.oldest.load(Relaxed) != feed.id }
            }
        };
        if state.read_to < state.next.min(*cursor) {
            state.read_to = state.next.min(*cursor);
            state.is_full.then(|| feed.changed.notify_one());
        }
        let State { header, progress_responses, notifications, .. } = *state;
        Read { events, position, header, progress_responses, notifications }
    }

    /// Requests a progress notification from the member. Returns the number of responses so far.
    pub fn request_progress(&self) -> u64 {
        let mut state = self.feed.state();
        state.wants_progress = true;
        self.feed.changed.notify_one();
        state.progress_responses
    }

    /// Joins an older feed that contains `cursor`, if there is one.
    pub fn older(&self, cursor: i64, signal: &Arc<Signal>, feeds: &Feeds) -> Option<Subscription> {
        let others = locked(&self.feed.group.feeds);
        let older = others.range(..self.feed.id).take(CANDIDATES_MAX).map(|(_, feed)| feed);
        // A member may still reject a shared feed that was opened after this private one.
        let mut safe = older.filter(|feed| feed.is_shared() == self.feed.is_shared() || feed.state().is_confirmed);
        safe.find_map(|feed| feeds.join(feed, cursor, signal))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.feed.state();
        state.watchers.remove(&self.id);
        if state.watchers.is_empty() {
            state.end.get_or_insert(End::Unused);
            self.feed.changed.notify_one();
        }
    }
}

/// Where and when a new feed starts.
#[derive(Clone, Copy)]
pub(super) struct Start {
    /// The first revision that the feed must contain, or 0 for the member's next one.
    pub from: i64,
    /// The start revision that is sent to the member, which is at most `from`.
    pub requested: i64,
    pub delay: Duration,
}

impl Feeds {
    pub(in crate::proxy) fn new(account: Arc<Account>) -> Feeds {
        Feeds { groups: Mutex::default(), serial: AtomicU64::new(0), account, shared_bytes: Total::default() }
    }

    fn subscribe(&self, feed: &Arc<Feed>, state: &mut State, signal: &Arc<Signal>) -> Subscription {
        let id = self.serial.fetch_add(1, Relaxed);
        state.watchers.insert(id, signal.clone());
        Subscription { feed: feed.clone(), id }
    }

    fn join(&self, feed: &Arc<Feed>, cursor: i64, signal: &Arc<Signal>) -> Option<Subscription> {
        let mut state = feed.state();
        let is_open = feed.is_shared() || feed.is_private_to(&signal.client);
        (is_open && state.suits(signal.start, cursor)).then(|| self.subscribe(feed, &mut state, signal))
    }

    /// Joins any feed that contains `cursor`. The newest are tried first, because the watchers of a failed feed all need
    /// the one that the first of them has opened.
    pub(super) fn find(&self, interest: &Interest, cursor: i64, signal: &Arc<Signal>) -> Option<Subscription> {
        let group = locked(&self.groups).get(interest)?.clone();
        let feeds = locked(&group.feeds);
        let mut candidates = feeds.values().rev().take(CANDIDATES_MAX).chain(feeds.values().take(CANDIDATES_MAX));
        candidates.find_map(|feed| self.join(feed, cursor, signal))
    }

    /// Opens a new feed.
    pub(super) fn open(
        proxy: &Arc<Proxy>,
        interest: Arc<Interest>,
        start: Start,
        signal: &Arc<Signal>,
    ) -> Subscription {
        let Start { requested, from, .. } = start;
        mutant!(proxy.config.mutants, ProxyJoinsFutureWatch, differs 0 < requested => let requested = 0);
        let this = &proxy.feeds;
        let client = signal.client.clone();
        let mut groups = locked(&this.groups);
        let id = this.serial.fetch_add(1, Relaxed);
        let group = groups.entry(interest.clone()).or_default().clone();
        let is_private = locked(&group.feeds).values().next().is_none_or(|oldest| oldest.is_private_to(&client));
        let (id, counted, divisor) = match is_private {
            true => (PRIVATE + id, client.quota.buffered.add(0), PRIVATE_DIVISOR),
            false => (id, this.shared_bytes.add(0), SHARED_DIVISOR),
        };
        let total_bytes_max = proxy.config.budget_bytes / divisor;
        let state = State { requested, from, next: from, counted, total_bytes_max, ..State::default() };
        let feed = Arc::new(Feed { id, client, interest, group, state: Mutex::new(state), changed: Notify::new() });
        let subscription = this.subscribe(&feed, &mut feed.state(), signal);
        let mut feeds = locked(&feed.group.feeds);
        feeds.insert(id, feed.clone());
        feed.group.oldest.store(*feeds.keys().next().expect("one was just added"), Relaxed);
        drop((feeds, groups));
        tokio::spawn(upstream::run(proxy.clone(), feed, start));
        subscription
    }
}
