//! One watch stream: its watchers and the responses that its client receives.
//!
//! - A watcher's first response is `created`, and its last is `canceled`.
//! - Revisions are delivered complete and in order, without gaps or duplicates. A revision is split only if the client
//!   enabled fragmentation.
//! - The stream sends a progress notification only when its watchers have no events pending, so it never overtakes one.
//! - No backlog is queued for a slow client: responses are built when the transport polls for them. Until then a
//!   watcher is only a cursor. If compaction passes the cursor, the watcher is canceled and the client is notified.
//! - Memory is reserved before the history is searched, and before the values of a response are read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Batch, Interval, Revision, WatchSpec, WatcherId};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Mutants, mutant};
use futures_core::future::BoxFuture;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

use super::catch_up::{CatchUp, EVENT_BYTES, Turn};
use super::fast_path::FastPathState;
use super::fragment::fragments;
use super::hub::feed::Feed;
use super::hub::{Delivery, Hub, Progress, Signal, StreamId, TooManyWatchers};
use super::permission::{self, WatchPermission};
use super::response::Response;
use super::withheld::Withheld;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::budget::{Account, Pool, Reservation, UNRESERVED_BYTES, WatchCharge};
use crate::member::{Context, failpoint};
use crate::metrics::limits::WATCHER_BYTES;
use crate::state::shared::Shared;
use crate::transport::ClientName;
use crate::util::random::RandomPurpose;

/// The watch ID of responses that concern no watcher, or all watchers of the stream.
const NO_WATCH: i64 = -1;
/// The watch ID with which a request lets the server choose the ID.
const CHOOSE_ID: i64 = 0;
/// The minimum interval between periodic progress notifications.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const REASON_EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const REASON_DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const REASON_TOO_MANY: &str = "evenkeel: too many watchers";
const REASON_NO_MEMORY: &str = "evenkeel: too many watchers for the memory budget; raise --max-bytes-in-flight";
const REASON_LONG_KEYS: &str = "evenkeel: too many watchers with long keys; raise --max-bytes-in-flight";
/// The encoded size of an event, excluding its key and value.
const ENCODED_EVENT_BYTES: usize = 32;
/// While a response is built, its values exist as read, as single events, and joined.
const RESPONSE_COPIES: usize = 3;
/// A watcher's keys are part of its fixed cost up to this size. Longer ones are charged to the budget, for each copy.
const INCLUDED_KEY_BYTES: usize = 256;
const KEY_COPIES: usize = 3;

/// The result of one attempt to produce responses.
enum Delivered {
    /// A response was queued, or the next attempt may queue one.
    Something,
    /// Like `Something`, but other tasks should run first.
    Pause,
    /// There is nothing to send.
    Nothing,
}

/// The response to a batch, which the next watcher may get as well.
struct BatchResponse {
    batch: Batch,
    prev_kv: bool,
    events: u64,
    response: Response,
}

/// One of the stream's watchers.
struct Watching {
    id: i64,
    watcher: WatcherId,
    right: WatchPermission,
    prev_kv: bool,
    fragment: bool,
    /// `Some` if the client requested progress notifications, and `Some(true)` if one is due at the next timer tick.
    progress: Option<bool>,
    /// Whether the member is known to have applied everything that was acknowledged before this watcher was created.
    has_caught_up: bool,
    _memory: WatchCharge,
    _keys: Reservation,
}

/// The next round of periodic progress notifications.
struct ProgressTimer {
    /// A busy stream compares this with the clock, because it never waits for `sleep`.
    due: Duration,
    sleep: BoxFuture<'static, ()>,
}

impl ProgressTimer {
    fn start(context: &Context, interval: Duration) -> ProgressTimer {
        ProgressTimer { due: context.now().saturating_add(interval), sleep: context.timer(interval) }
    }
}

/// The watchers of one stream and their pending responses.
pub struct WatchStream {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    hub: Arc<Hub>,
    account: Arc<Account>,
    hub_stream: StreamId,
    signal: Arc<Signal>,
    by_id: BTreeMap<i64, WatcherId>,
    watching: BTreeMap<WatcherId, Box<Watching>>,
    next_auto_id: i64,
    /// The outgoing responses of one request, one pull, or one round of progress notifications.
    outbox: VecDeque<Response>,
    requests_turn: bool,
    /// The history search for watchers that are far behind.
    catch_up: CatchUp,
    /// The client asked for the progress of the whole stream.
    progress_asked: bool,
    progress_interval: Duration,
    withheld: Withheld,
    /// Started when the first watcher requests progress notifications.
    progress_timer: Option<ProgressTimer>,
    rest: Option<FastPathState>,
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.close(self.hub_stream);
    }
}

impl WatchStream {
    /// Creates a stream without watchers. `feed` is the connection's fast path and the HTTP/2 stream ID. If it is
    /// given, the stream delegates delivery to it while idle.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        hub: &Arc<Hub>,
        account: &Arc<Account>,
        feed: Option<(Arc<Feed>, u32)>,
    ) -> WatchStream {
        let (hub_stream, signal) = hub.open();
        let interval = context.config.watch_progress_notify_interval.max(PROGRESS_INTERVAL_MIN);
        let progress_interval = interval + jitter(interval, context.env.seed ^ hub_stream.0);
        WatchStream {
            hub_stream,
            signal,
            by_id: BTreeMap::new(),
            watching: BTreeMap::new(),
            next_auto_id: 0,
            outbox: VecDeque::new(),
            requests_turn: false,
            catch_up: CatchUp::new(account.clone(), context.config.mutants),
            account: account.clone(),
            progress_asked: false,
            progress_interval,
            withheld: Withheld::default(),
            progress_timer: None,
            rest: feed.map(|(feed, call)| FastPathState::new(feed, call, context.damage.times())),
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            hub: hub.clone(),
        }
    }

    /// Records which client the stream belongs to.
    pub(crate) fn name_client(&self, client: ClientName) {
        self.hub.name_client(self.hub_stream, client);
    }

    pub(crate) fn mutants(&self) -> Mutants {
        self.context.config.mutants
    }

    /// Returns true on every second call, so that requests and events alternate.
    pub fn requests_turn(&mut self) -> bool {
        self.requests_turn = !self.requests_turn;
        self.requests_turn
    }

    /// Removes and returns the next response that is ready to be sent.
    pub fn take_response(&mut self) -> Option<Response> {
        self.outbox.pop_front()
    }

    /// Builds the next responses, or makes progress towards them. Returns false if there is nothing to do until the
    /// stream is [woken](Self::woken).
    pub async fn advance(&mut self) -> Result<bool, RequestError> {
        failpoint!(self.context, "watch.before_delivery");
        // Also delegate after each pull, because under a steady flow of events the stream would never become idle.
        if self.rest.as_mut().is_some_and(FastPathState::take_pulled) {
            self.rest();
        }
        self.release_withheld()?;
        let delivered = self.deliver().await?;
        if matches!(delivered, Delivered::Nothing) {
            self.rest();
        } else if self.progress_timer.as_ref().is_some_and(|timer| timer.due <= self.context.now()) {
            self.progress_due();
        }
        if matches!(delivered, Delivered::Pause) {
            failpoint!(self.context, "watch.catching_up");
            tokio::task::yield_now().await;
        }
        Ok(!matches!(delivered, Delivered::Nothing) || !self.outbox.is_empty())
    }

    /// Delegates the watchers to the fast path, unless a response, a progress request or a withheld watcher is pending. The
    /// fast path does not send progress notifications.
    fn rest(&mut self) {
        let is_idle = self.outbox.is_empty() && !self.progress_asked && self.withheld.is_empty();
        if let Some(rest) = self.rest.as_mut().filter(|_| is_idle) {
            rest.begin(
                self.hub_stream,
                self.shared.published(),
                self.watching.values().map(|watching| &watching.right),
            );
        }
    }

    /// Takes the stream off the fast path, whose events could otherwise overtake the next queued response.
    fn leave_fast_path(&mut self) {
        if self.rest.is_some() {
            self.hub.leave_fast_path(self.hub_stream);
        }
    }

    /// Resolves when events or progress notifications may be pending. The future is cancellation safe.
    pub fn woken(&mut self) -> impl Future<Output = ()> {
        std::future::poll_fn(|cx| {
            if self.signal.poll_ready(cx).is_ready() || self.withheld.poll_ready(cx).is_ready() {
                return Poll::Ready(());
            }
            let Some(timer) = &mut self.progress_timer else { return Poll::Pending };
            timer.sleep.as_mut().poll(cx).map(|()| self.progress_due())
        })
    }

    fn queue_response(&mut self, response: pb::WatchResponse) {
        self.outbox.push_back(response.into());
    }

    fn header(&self, revision: Revision) -> Option<pb::ResponseHeader> {
        Some(self.consensus.header(revision.0))
    }

    /// Handles an authorized request from the client.
    pub fn request(&mut self, request: pb::WatchRequest, caller: &Caller) {
        self.leave_fast_path();
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request, caller),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id, String::new()),
            Some(RequestUnion::ProgressRequest(_)) => self.progress_wanted(),
            None => {} // Like etcd, ignore an empty request and keep the stream open.
        }
    }

    fn progress_wanted(&mut self) {
        mutant!(self.context.config.mutants, ProgressUnsynced,
            differs self.hub.progress_all(self.hub_stream) == Progress::Behind =>
            return self.progress(NO_WATCH, self.hub.head()));
        self.progress_asked = true;
    }

    fn create(&mut self, request: pb::WatchCreateRequest, caller: &Caller) {
        let wanted_id = request.watch_id;
        let spec = match watch_spec(&request) {
            Ok(_) if wanted_id != CHOOSE_ID && self.by_id.contains_key(&wanted_id) => {
                return self.refuse(REASON_DUPLICATE_ID);
            }
            Ok(spec) => spec,
            Err(reason) => return self.refuse(reason),
        };
        mutant!(self.context.config.mutants, WatchFromNow => let spec = WatchSpec { start_revision: 0, ..spec });
        let prev_kv = spec.prev_kv;
        let fragment = spec.fragment;
        let progress = spec.progress_notify.then_some(true);
        let keys = match request.key.len() + request.range_end.len() {
            ..=INCLUDED_KEY_BYTES => Some(Reservation::default()),
            bytes => self.account.try_charge(KEY_COPIES * bytes),
        };
        let Some(_keys) = keys else { return self.refuse(REASON_LONG_KEYS) };
        let Some(_memory) = self.context.budget.try_charge_watch(WATCHER_BYTES) else {
            return self.refuse(REASON_NO_MEMORY);
        };
        let id = if wanted_id == CHOOSE_ID { self.auto_id() } else { wanted_id };
        let (watcher, revision) = match self.hub.create(self.hub_stream, id, spec) {
            Ok(created) => created,
            Err(too_many) => {
                let limits = &self.context.metrics.limits;
                match too_many {
                    TooManyWatchers::OnStream => limits.watchers_per_stream.reached.inc(),
                    TooManyWatchers::OnMember => limits.watchers.reached.inc(),
                }
                return self.refuse(REASON_TOO_MANY);
            }
        };
        self.next_auto_id += i64::from(wanted_id == CHOOSE_ID);
        let is_checked = self.shared.published().auth().is_some_and(|auth| auth.is_enabled());
        mutant!(self.context.config.mutants, WatchKeepsOldToken, differs !is_checked => let is_checked = true);
        let right = WatchPermission::new(caller, &request, is_checked);
        self.rest.iter_mut().for_each(|rest| rest.add(&right, self.shared.published()));
        let has_caught_up = false;
        self.insert(Box::new(Watching {
            id,
            watcher,
            right,
            prev_kv,
            fragment,
            progress,
            has_caught_up,
            _memory,
            _keys,
        }));
        if progress.is_some() {
            self.progress_timer.get_or_insert_with(|| ProgressTimer::start(&self.context, self.progress_interval));
        }
        let header = self.header(revision);
        self.queue_response(pb::WatchResponse { header, watch_id: id, created: true, ..Default::default() });
    }

    fn insert(&mut self, watching: Box<Watching>) {
        self.by_id.insert(watching.id, watching.watcher);
        self.watching.insert(watching.watcher, watching);
    }

    /// Removes a watcher from the stream, but not from the hub.
    fn remove(&mut self, watcher: WatcherId) -> Box<Watching> {
        let watching = self.watching.remove(&watcher).expect("the hub knows the stream's watchers only");
        self.by_id.remove(&watching.id);
        self.catch_up.forget(watcher);
        self.withheld.forget(watcher);
        watching
    }

    /// Returns the smallest ID that the server has not assigned before and that is not in use.
    fn auto_id(&mut self) -> i64 {
        while self.by_id.contains_key(&self.next_auto_id) {
            self.next_auto_id += 1;
        }
        self.next_auto_id
    }

    /// Rejects a create request that the client is not authorized to make.
    pub fn forbid(&mut self, error: RequestError) {
        self.refuse(&permission::reason(error));
    }

    fn refuse(&mut self, reason: &str) {
        self.queue_response(pb::WatchResponse {
            header: self.header(self.hub.head()),
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..Default::default()
        });
    }

    fn cancel(&mut self, id: i64, cancel_reason: String) {
        let Some(&watcher) = self.by_id.get(&id) else { return };
        self.remove(watcher);
        self.hub.cancel(self.hub_stream, watcher);
        let header = self.header(self.hub.head());
        self.queue_response(pb::WatchResponse {
            header,
            watch_id: id,
            canceled: true,
            cancel_reason,
            ..Default::default()
        });
    }

    /// Queues the next responses. It may wait for memory and for values to be read, but not for new events.
    async fn deliver(&mut self) -> Result<Delivered, RequestError> {
        if self.signal.is_ready() {
            let mut last = None;
            self.rest.iter_mut().for_each(FastPathState::pulled);
            for (watcher, delivery) in self.hub.pull(
                self.hub_stream,
                || Revision(self.shared.published().compacted()),
                self.context.config.mutants,
            ) {
                let (batch, _found) = match delivery {
                    Delivery::Batch(batch) => (batch, None),
                    // This is always the last delivery of a pull.
                    Delivery::Missed(spec, missed) => {
                        match self.catch_up.turn(&self.hub, watcher, (spec, missed), || self.shared.view()) {
                            Turn::Found(batch, scan) => (batch, Some(scan)),
                            Turn::Pause => return Ok(Delivered::Pause),
                            // Responses in the outbox hold memory of later pools, so they must leave first.
                            Turn::NeedsMemory if self.outbox.is_empty() => {
                                Box::pin(self.catch_up.reserve()).await;
                                continue;
                            }
                            Turn::NeedsMemory | Turn::Nothing => continue,
                        }
                    }
                    Delivery::Compacted { compact_revision } => {
                        self.compacted(watcher, compact_revision);
                        continue;
                    }
                };
                self.events(watcher, batch, &mut last).await?;
            }
            return Ok(Delivered::Something);
        }
        if !self.progress_asked || !self.withheld.is_empty() {
            return Ok(Delivered::Nothing);
        }
        match self.hub.progress_all(self.hub_stream) {
            Progress::Synced(revision) => self.progress(NO_WATCH, revision),
            Progress::Behind => return Ok(Delivered::Something), // Pull the newly published events first.
            Progress::None => {}
        }
        self.progress_asked = false;
        Ok(if self.outbox.is_empty() { Delivered::Nothing } else { Delivered::Something })
    }

    /// Cancels or rewinds the withheld watchers for which the member has caught up. If it cannot catch up, the stream ends, and
    /// the client resumes on another member.
    fn release_withheld(&mut self) -> Result<(), RequestError> {
        for (watcher, from) in self.withheld.release(&self.consensus)? {
            let watching = self.watching.get_mut(&watcher).expect("a canceled watcher is not withheld");
            if let Err(error) = watching.right.holds(self.shared.published()) {
                self.deny(watcher, error)?;
                continue;
            }
            let mut watching = self.remove(watcher);
            watching.has_caught_up = true;
            watching.watcher = self.hub.rewind(self.hub_stream, watcher, from);
            self.insert(watching);
        }
        Ok(())
    }

    /// Cancels a watcher that has lost its permission, or ends the stream if its client must log in first.
    fn deny(&mut self, watcher: WatcherId, error: RequestError) -> Result<(), RequestError> {
        if error != RequestError::PermissionDenied {
            return Err(RequestError::AuthTurnedOn);
        }
        self.cancel(self.watching[&watcher].id, permission::reason(error));
        Ok(())
    }

    async fn events(
        &mut self,
        watcher: WatcherId,
        mut batch: Batch,
        last: &mut Option<BatchResponse>,
    ) -> Result<(), RequestError> {
        if self.withheld.contains(watcher) {
            return Ok(());
        }
        let watching = self.watching.get_mut(&watcher).expect("the hub knows the stream's watchers only");
        let permitted = watching.right.holds(self.shared.published());
        mutant!(self.context.config.mutants, WatchOutlivesRight, when permitted.is_err() => let permitted = Ok(()));
        match permitted {
            Ok(()) => {}
            Err(RequestError::PermissionDenied) if !watching.has_caught_up => {
                mutant!(self.context.config.mutants, LaggingMemberCancelsWatch =>
                    return self.deny(watcher, RequestError::PermissionDenied));
                self.withheld.add(watcher, batch.revisions.first().map_or(batch.next, |first| first.revision()));
                return Ok(());
            }
            Err(error) => return self.deny(watcher, error),
        }
        let prev_kv = watching.prev_kv;
        let mut memory = Reservation::default();
        let made = match last {
            Some(made) if made.prev_kv == prev_kv && made.batch.is_shared_with(&batch) => made,
            _ => {
                let all = batch.revisions.iter().flat_map(|revision| revision.events());
                let len: usize = all.map(|event| ENCODED_EVENT_BYTES + event.size_bytes(prev_kv)).sum();
                if self.account.budget().largest() < len {
                    let id = watching.id;
                    // Go's client drops the reason, so the log is the only place where an operator can find it.
                    tracing::warn!(
                        revision = batch.next.0 - 1,
                        bytes = len,
                        "canceled a watch because the events of one revision do not fit into --max-bytes-in-flight"
                    );
                    self.context.metrics.limits.bytes_in_flight.reached.inc();
                    self.cancel(id, RequestError::ExceedsMemoryBudget.text().to_owned());
                    return Ok(());
                }
                let pool = Pool::of_response(len);
                let bytes = RESPONSE_COPIES * len + events_of(&batch) * EVENT_BYTES;
                memory = match len {
                    ..=UNRESERVED_BYTES => memory,
                    // A stream must not wait for a pool that its outbox holds memory of. A pull has few such responses.
                    _ if self.outbox.iter().any(|held| pool <= Pool::of_response(held.events.len())) => {
                        self.account.charge(bytes)
                    }
                    _ => Box::pin(self.account.clone().reserve(pool, bytes)).await,
                };
                let mutants = self.context.config.mutants;
                let encoded = loop {
                    let encoded = self.hub.encodings.of(&batch, prev_kv, &self.shared, mutants).await;
                    mutant!(mutants, CompactionCancelsWaitingWatch, when encoded.is_err() => break encoded);
                    // Events at the compact revision remain, and lose only their previous values.
                    match encoded {
                        Err(RequestError::Compacted) if batch.remove_compacted_prev(self.shared.view().compacted()) => {
                        }
                        encoded => break encoded,
                    }
                };
                let events = match encoded {
                    // A compaction removed these events after they were pulled.
                    Err(RequestError::Compacted) => {
                        self.hub.cancel(self.hub_stream, watcher);
                        self.compacted(watcher, self.shared.view().compacted());
                        return Ok(());
                    }
                    encoded => encoded?,
                };
                // A client that resumes after the header's revision must not miss events that did not fit this batch.
                let header = Some(self.consensus.header(batch.head.0.min(batch.next.0 - 1)));
                let response = Response { events, ..pb::WatchResponse { header, ..Default::default() }.into() };
                let events = events_of(&batch) as u64;
                last.insert(BatchResponse { batch, prev_kv, events, response })
            }
        };
        self.context.metrics.events.inc_by(made.events);
        watching.progress = watching.progress.map(|_| false);
        let response = Response { memory, ..made.response.to(watching.id) };
        if watching.fragment {
            self.outbox.extend(fragments(response, self.context.config.watch_fragment_limit()));
        } else {
            self.outbox.push_back(response);
        }
        Ok(())
    }

    fn compacted(&mut self, watcher: WatcherId, compacted: Revision) {
        let watching = self.remove(watcher);
        self.queue_response(pb::WatchResponse {
            header: self.header(Revision(0)),
            watch_id: watching.id,
            canceled: true,
            compact_revision: compacted.0,
            ..Default::default()
        });
    }

    fn progress(&mut self, watch_id: i64, revision: Revision) {
        let header = self.header(revision);
        self.queue_response(pb::WatchResponse { header, watch_id, ..Default::default() });
    }

    /// Sends a progress notification to each watcher that has received no events since the last timer tick.
    fn progress_due(&mut self) {
        self.progress_timer = Some(ProgressTimer::start(&self.context, self.progress_interval));
        self.leave_fast_path();
        let mut quiet = Vec::new();
        for watching in self.watching.values_mut() {
            if let Some(due) = &mut watching.progress
                && std::mem::replace(due, true) & !self.hub.take_fed(watching.watcher)
            {
                quiet.push((watching.id, watching.watcher));
            }
        }
        mutant!(self.context.config.mutants, NoPeriodicProgress, differs !quiet.is_empty() => return);
        for (id, watcher) in quiet {
            if let Some(revision) = self.hub.progress(watcher).filter(|_| !self.withheld.contains(watcher)) {
                self.progress(id, revision);
            }
        }
    }
}

fn events_of(batch: &Batch) -> usize {
    batch.revisions.iter().map(|revision| revision.places().count()).sum()
}

/// Spreads streams that were opened together over a tenth of the interval.
fn jitter(interval: Duration, seed: u64) -> Duration {
    let tenth = u64::try_from(interval.as_nanos() / 10).unwrap_or(u64::MAX).max(1);
    Duration::from_nanos(RandomPurpose::Progress.number(seed) % tenth)
}

/// Converts a create request to a `WatchSpec`, or returns the reason for rejecting it.
fn watch_spec(request: &pb::WatchCreateRequest) -> Result<WatchSpec, &'static str> {
    if request.start_revision < 0 {
        return Err(RequestError::Compacted.text());
    }
    // An empty key stands for the smallest key.
    let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
    let interval = Interval::from_wire(key, &request.range_end);
    if interval.is_empty() {
        return Err(REASON_EMPTY_RANGE);
    }
    let filtered = |filter: FilterType| request.filters.contains(&(filter as i32));
    Ok(WatchSpec {
        interval,
        start_revision: request.start_revision,
        no_put: filtered(FilterType::Noput),
        no_delete: filtered(FilterType::Nodelete),
        prev_kv: request.prev_kv,
        progress_notify: request.progress_notify,
        fragment: request.fragment,
    })
}

#[cfg(test)]
mod tests;
