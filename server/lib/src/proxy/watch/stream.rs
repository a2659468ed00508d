//! One client's watch stream, whose watchers read from feeds.
//!
//! Requests are handled in order, and the next one is read only after a member has accepted or rejected a new watcher.
//!
//! A progress notification must name one revision that every watcher has reached and none has passed, although their feeds
//! advance independently. A progress request is therefore forwarded to every feed. When all have responded, the stream
//! chooses the revision, holds back later events until every watcher has reached it, and sends the notification.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use futures_core::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use pb::watch_request::RequestUnion;
use prost::Message;
use tonic::Status;

use super::Interest;
use super::feed::{End, Feeds, Inbox, Position, Signal, Start, Subscription};
use super::upstream::WHOLE_STREAM;
use crate::error::RequestError;
use crate::proxy::Proxy;
use crate::proxy::clients::{Client, FixedCost};
use crate::transport::call::{Encoded, Piece, Requests};
use crate::watch::fragment::fragments;
use crate::watch::response::Response;

/// The estimated memory of a watcher, apart from its feed, its keys and its token.
const WATCHER_BYTES: usize = 2 << 10;
/// The stream ends after this many consecutive feeds of one watcher have failed.
const FAILURES_MAX: u32 = 4;
/// The delay before a failed feed is replaced, multiplied by the number of consecutive failures.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Events are held back for a progress notification for at most this long. The request then gets no response, as on a
/// member whose watchers are behind.
const HOLD_MAX: Duration = Duration::from_millis(500);
/// While events are pending, a request is read after this many watchers have been served.
const WATCHERS_PER_REQUEST: u32 = 16;

const REASON_DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
pub(super) const REASON_NO_MEMORY: &str =
    "evenkeel: too many watchers for the memory budget; raise --max-bytes-in-flight";
/// The error of a stream whose watcher a member has accepted once, but not again. Its code makes clients log in and resume.
const NOT_RESUMED: &str = "evenkeel: the proxy could not resume a watch; watch again";

struct Watcher {
    subscription: Subscription,
    signal: Arc<Signal>,
    /// The first revision that the watcher has not read. It is 0 until a member has decided where the watcher starts.
    cursor: i64,
    /// The newest revision that has been reported to the client.
    reported: i64,
    fragment: bool,
    /// The number of the feed's periodic notifications that the watcher has seen, if its client wants them.
    notifications: Option<u64>,
    /// The number of the feed's progress responses before the one that the watcher waits for.
    progress_responses: u64,
    failures: u32,
    _memory: FixedCost,
}

impl Watcher {
    fn request_progress(&mut self) {
        self.signal.awaits_progress.store(true, Relaxed);
        self.progress_responses = self.subscription.request_progress();
    }

    fn move_to(&mut self, subscription: Subscription) {
        self.subscription = subscription;
        self.notifications = self.notifications.map(|_| self.subscription.feed.state().notifications);
        if self.signal.awaits_progress.load(Relaxed) {
            self.request_progress();
        }
    }
}

/// A progress request that has no response yet.
#[derive(Default)]
struct Progress {
    /// The watchers whose feeds have not responded, or that have not reached the chosen revision.
    awaited: BTreeSet<i64>,
    /// The chosen revision, and the timer after which it is abandoned.
    target: Option<(i64, BoxFuture<'static, ()>)>,
}

pub(super) struct WatchStream {
    proxy: Arc<Proxy>,
    client: Client,
    _memory: FixedCost,
    /// The caller's part of every watcher's interest.
    caller: Interest,
    /// `None` once the client has closed its side. Events continue.
    requests: Option<Requests>,
    watchers: BTreeMap<i64, Watcher>,
    next_auto_id: i64,
    /// The watcher that no member has accepted yet.
    opening: Option<i64>,
    inbox: Arc<Inbox>,
    ready: VecDeque<i64>,
    /// The number of watchers served since requests were last read.
    served: u32,
    progress: Option<Progress>,
    /// The header of the latest response from any feed.
    header: pb::ResponseHeader,
    outbox: VecDeque<Response>,
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.proxy.metrics.watchers.sub(self.watchers.len() as i64);
    }
}

impl WatchStream {
    pub fn new(
        proxy: Arc<Proxy>,
        client: Client,
        _memory: FixedCost,
        caller: Interest,
        requests: Requests,
    ) -> WatchStream {
        let (watchers, inbox, ready, header, outbox) = Default::default();
        let requests = Some(requests);
        let opening = None;
        let progress = None;
        WatchStream {
            proxy,
            client,
            _memory,
            caller,
            requests,
            watchers,
            next_auto_id: 0,
            opening,
            inbox,
            ready,
            served: 0,
            progress,
            header,
            outbox,
        }
    }

    pub fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Piece> {
        loop {
            if let Some(Response { head, events, memory }) = self.outbox.pop_front() {
                return Poll::Ready(Piece::Message(Encoded { own: head, shared: events, memory }));
            }
            match self.step(cx) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(status) => return Poll::Ready(Piece::Failed(status)),
            }
        }
    }

    /// Does one piece of work. Returns false if there is none until the task is woken.
    fn step(&mut self, cx: &mut Context<'_>) -> Result<bool, Status> {
        if self.advance_progress(cx) {
            return Ok(true);
        }
        if self.ready.is_empty() || WATCHERS_PER_REQUEST <= self.served {
            self.served = 0;
            let (ready, waker) = &mut *self.inbox.0.lock().expect("not poisoned");
            self.ready.extend(ready.drain(..));
            waker.get_or_insert_with(|| cx.waker().clone());
        }
        let may_read = self.served == 0 && self.opening.is_none() && self.target().is_none();
        let requests = self.requests.as_mut().filter(|_| may_read);
        let mut has_worked = true;
        match requests.map(|requests| requests.poll_next_unpin(cx)) {
            Some(Poll::Ready(Some(request))) => self.request(request?)?,
            Some(Poll::Ready(None)) => self.requests = None,
            _ => has_worked = false,
        }
        let Some(id) = self.ready.pop_front() else { return Ok(has_worked) };
        self.served += 1;
        if self.opening == Some(id) { self.open(id) } else { self.serve(id) }.map(|()| true)
    }

    fn request(&mut self, request: Bytes) -> Result<(), Status> {
        let malformed = |error| Status::internal(format!("grpc: failed to unmarshal the received message: {error}"));
        match pb::WatchRequest::decode(request).map_err(malformed)?.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) if self.watchers.contains_key(&cancel.watch_id) => {
                self.cancel(cancel.watch_id, pb::WatchResponse { header: Some(self.header), ..Default::default() });
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            Some(RequestUnion::CancelRequest(_)) | None => {}
        }
        Ok(())
    }

    fn create(&mut self, create: pb::WatchCreateRequest) {
        let pb::WatchCreateRequest { mut key, mut range_end, mut filters, start_revision: start, prev_kv, .. } = create;
        let bytes =
            WATCHER_BYTES + 2 * (key.len() + range_end.len()) + 2 * self.caller.token.as_ref().map_or(0, Bytes::len);
        let _memory = match self.client.try_charge_fixed(&self.proxy, bytes) {
            _ if create.watch_id != 0 && self.watchers.contains_key(&create.watch_id) => {
                return self.reject(REASON_DUPLICATE_ID);
            }
            None => return self.reject(REASON_NO_MEMORY),
            Some(memory) => memory,
        };
        // An empty key stands for the smallest key. Prefixing also copies the keys out of the connection's buffer.
        key = if key.is_empty() { Bytes::from_static(&[0]) } else { key };
        self.proxy.namespace.range(&mut key, &mut range_end);
        filters = Vec::from_iter([0, 1].into_iter().filter(|known| filters.contains(known)));
        let interest = Arc::new(Interest { key, range_end, prev_kv, filters, ..self.caller.clone() });

        let mut watch_id = create.watch_id;
        if watch_id == 0 {
            watch_id = (self.next_auto_id..).find(|id| !self.watchers.contains_key(id)).expect("some ID is free");
            self.next_auto_id = watch_id + 1;
        }
        let is_waiting = false.into();
        let awaits_progress = false.into();
        let signal = Arc::new(Signal {
            client: self.client.clone(),
            watch_id,
            start,
            inbox: self.inbox.clone(),
            is_waiting,
            awaits_progress,
        });
        let at = Start { from: start, requested: start, delay: Duration::ZERO };
        let watcher = Watcher {
            subscription: Feeds::open(&self.proxy, interest, at, &signal),
            signal,
            cursor: start,
            reported: 0,
            fragment: create.fragment,
            notifications: create.progress_notify.then_some(0),
            progress_responses: 0,
            failures: 0,
            _memory,
        };
        self.watchers.insert(watch_id, watcher);
        self.proxy.metrics.watchers.inc();
        self.opening = Some(watch_id);
        self.ready.push_back(watch_id);
    }

    fn reject(&mut self, reason: &str) {
        let header = Some(self.header);
        let cancel_reason = reason.to_owned();
        let response = pb::WatchResponse { header, watch_id: WHOLE_STREAM, cancel_reason, ..Default::default() };
        self.outbox.push_back(pb::WatchResponse { created: true, canceled: true, ..response }.into());
    }

    fn remove(&mut self, id: i64) {
        self.watchers.remove(&id);
        self.proxy.metrics.watchers.dec();
        self.progress.iter_mut().for_each(|progress| _ = progress.awaited.remove(&id));
    }

    fn cancel(&mut self, watch_id: i64, response: pb::WatchResponse) {
        self.remove(watch_id);
        self.outbox.push_back(pb::WatchResponse { watch_id, created: false, canceled: true, ..response }.into());
    }

    /// Reports the member's decision on a new watcher, once there is one.
    fn open(&mut self, watch_id: i64) -> Result<(), Status> {
        let watcher = self.watchers.get_mut(&watch_id).expect("the opening watcher exists");
        let (created, end) = {
            let state = watcher.subscription.feed.state();
            watcher.signal.is_waiting.store(true, Relaxed);
            (state.created, state.end.clone())
        };
        match (created, end) {
            (Some(header), _) => {
                if watcher.signal.start == 0 {
                    (watcher.cursor, watcher.reported) = (header.revision + 1, header.revision);
                }
                (self.header, self.opening) = (header, None);
                let response =
                    pb::WatchResponse { header: Some(header), watch_id, created: true, ..Default::default() };
                self.outbox.push_back(response.into());
                self.ready.push_back(watch_id);
            }
            (None, Some(End::Canceled(rejection))) => {
                self.opening = None;
                self.next_auto_id -= i64::from(self.next_auto_id == watch_id.wrapping_add(1) && 0 <= watch_id);
                self.remove(watch_id);
                self.outbox.push_back((*rejection).into());
            }
            (None, Some(End::Failed(status))) => {
                watcher.failures += 1;
                if FAILURES_MAX <= watcher.failures {
                    return Err(status);
                }
                let at = Start {
                    from: watcher.signal.start,
                    requested: watcher.signal.start,
                    delay: RETRY_PAUSE * watcher.failures,
                };
                watcher.move_to(Feeds::open(
                    &self.proxy,
                    watcher.subscription.feed.interest.clone(),
                    at,
                    &watcher.signal,
                ));
                self.ready.push_back(watch_id);
            }
            (None, Some(End::Unused | End::Stalled) | None) => {}
        }
        Ok(())
    }

    /// Queues the next response of a watcher, and moves it to another feed if it can or must.
    fn serve(&mut self, watch_id: i64) -> Result<(), Status> {
        let target = self.target();
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return Ok(()) };
        let read = watcher.subscription.read(&mut watcher.cursor, target.unwrap_or(i64::MAX), &watcher.signal);
        let response = |revision| {
            let header = Some(pb::ResponseHeader { revision, ..read.header });
            Response::from(pb::WatchResponse { header, watch_id, ..Default::default() })
        };
        let is_notified = watcher
            .notifications
            .as_mut()
            .is_some_and(|seen| std::mem::replace(seen, read.notifications) != read.notifications);
        if let Some((revision, events)) = read.events {
            watcher.reported = revision;
            let response = Response { events, ..response(revision) };
            match watcher.fragment && self.proxy.message_bytes_max() <= response.head.len() + response.events.len() {
                true => {
                    // The fragments wait here, where the connection does not count them.
                    let memory = self.client.account.charge(response.events.len());
                    self.outbox.extend(fragments(Response { memory, ..response }, self.proxy.message_bytes_max()));
                }
                false => self.outbox.push_back(response),
            }
        } else if is_notified
            && matches!(read.position, Position::Waiting { .. })
            && watcher.signal.start < watcher.cursor
        {
            watcher.reported = target.unwrap_or(i64::MAX).min(watcher.cursor - 1);
            self.outbox.push_back(response(watcher.reported));
        }
        if read.header.revision != 0 {
            self.header = read.header;
        }
        if let Some(progress) = self.progress.as_mut().filter(|_| watcher.signal.awaits_progress.load(Relaxed)) {
            let has_response = watcher.progress_responses < read.progress_responses;
            if target.map_or(has_response, |target| target < watcher.cursor) {
                watcher.signal.awaits_progress.store(false, Relaxed);
                progress.awaited.remove(&watch_id);
            } else if has_response {
                // The feed's member is behind that of another feed.
                watcher.request_progress();
            }
        }
        match read.position {
            Position::Behind => self.ready.push_back(watch_id),
            Position::Waiting { may_move } => {
                let older =
                    may_move.then(|| watcher.subscription.older(watcher.cursor, &watcher.signal, &self.proxy.feeds));
                if let Some(older) = older.flatten() {
                    watcher.move_to(older);
                    self.ready.push_back(watch_id);
                }
            }
            Position::Evicted | Position::Ended { end: End::Stalled, .. } => {
                self.resume(watch_id, Duration::ZERO, false)
            }
            Position::Ended { end: End::Canceled(response), .. } => self.canceled(watch_id, *response)?,
            Position::Ended { end: End::Failed(status), was_created } => {
                watcher.failures = if was_created { 1 } else { watcher.failures + 1 };
                if FAILURES_MAX <= watcher.failures {
                    return Err(status);
                }
                let delay = RETRY_PAUSE * watcher.failures;
                self.resume(watch_id, delay, false);
            }
            Position::Ended { end: End::Unused, .. } => unreachable!("this watcher uses the feed"),
        }
        Ok(())
    }

    /// Handles a member's cancellation of a watcher's feed.
    fn canceled(&mut self, watch_id: i64, response: pb::WatchResponse) -> Result<(), Status> {
        if (1..=self.watchers[&watch_id].cursor).contains(&response.compact_revision) {
            // Only the feed needed the compacted revisions.
            self.resume(watch_id, Duration::ZERO, true);
        } else if response.created && !response.cancel_reason.ends_with(RequestError::PermissionDenied.text()) {
            return Err(Status::unavailable(NOT_RESUMED));
        } else {
            self.cancel(watch_id, response);
        }
        Ok(())
    }

    /// Moves a watcher to a feed that contains its cursor, and opens one if there is none.
    ///
    /// A member sends no progress notifications to a watch whose start revision does not exist yet, which on an idle store is
    /// true of the cursor. The new feed therefore starts one revision earlier, unless that one `is_compacted`.
    fn resume(&mut self, watch_id: i64, delay: Duration, is_compacted: bool) {
        let watcher = self.watchers.get_mut(&watch_id).expect("it was just served");
        mutant!(self.proxy.config.mutants, ProxyResumeSkipsRevision => watcher.cursor += 1);
        let interest = &watcher.subscription.feed.interest;
        let from = watcher.cursor;
        let at = Start { from, requested: (from - i64::from(!is_compacted)).max(1), delay };
        let found = self.proxy.feeds.find(interest, from, &watcher.signal).filter(|_| !is_compacted);
        let subscription = found.unwrap_or_else(|| Feeds::open(&self.proxy, interest.clone(), at, &watcher.signal));
        watcher.move_to(subscription);
        self.ready.push_back(watch_id);
    }

    /// The revision after which events are held back.
    fn target(&self) -> Option<i64> {
        Some(self.progress.as_ref()?.target.as_ref()?.0)
    }

    fn request_progress(&mut self) {
        match &self.progress {
            // A member ignores a request while its watch is behind, so the request is repeated.
            Some(progress) => {
                progress.awaited.iter().for_each(|id| _ = self.watchers[id].subscription.request_progress())
            }
            None => {
                self.watchers.values_mut().for_each(Watcher::request_progress);
                self.progress = Some(Progress { awaited: self.watchers.keys().copied().collect(), target: None });
            }
        }
    }

    /// Takes the next step towards a progress notification. Returns whether there was one.
    fn advance_progress(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(progress) = self.progress.as_mut().filter(|_| self.opening.is_none()) else { return false };
        let is_complete = progress.awaited.is_empty();
        match &mut progress.target {
            None if !is_complete => return false,
            None => {
                let reached = self.watchers.values().map(|watcher| watcher.subscription.feed.state().next - 1).min();
                let reported = self.watchers.values().map(|watcher| watcher.reported).max();
                // As on a member, there is no response while the start revision of a watcher does not exist.
                let target = reached
                    .max(reported)
                    .filter(|it| self.watchers.values().all(|watcher| watcher.signal.start <= *it));
                self.progress = target.map(|target| {
                    for watcher in self.watchers.values_mut() {
                        watcher.signal.awaits_progress.store(true, Relaxed);
                        if watcher.subscription.feed.state().next <= target {
                            watcher.request_progress();
                        }
                    }
                    let awaited = self.watchers.keys().copied().collect();
                    mutant!(self.proxy.config.mutants, ProxyProgressOvertakes => let awaited = BTreeSet::new());
                    Progress { awaited, target: Some((target, self.proxy.clock.sleep(HOLD_MAX))) }
                });
            }
            Some((revision, _)) if is_complete => {
                let header = Some(pb::ResponseHeader { revision: *revision, ..self.header });
                self.watchers.values_mut().for_each(|watcher| watcher.reported = *revision);
                self.outbox
                    .push_back(pb::WatchResponse { header, watch_id: WHOLE_STREAM, ..Default::default() }.into());
                self.progress = None;
            }
            Some((_, timer)) => {
                if timer.poll_unpin(cx).is_pending() {
                    return false;
                }
                self.watchers.values().for_each(|watcher| watcher.signal.awaits_progress.store(false, Relaxed));
                self.progress = None;
            }
        }
        // The limit has changed, so every watcher may have something to send.
        self.ready = self.watchers.keys().copied().collect();
        true
    }
}
