//! Checks etcd's watch guarantees, for each watch and across a client's sequence of resumed watches.
//!
//! Properties that depend only on the order of arrival are checked immediately. Comparisons with the actual writes wait
//! until the reference model of [`crate::linearizable`] has reached the revision. In identifiers, a *bookmark* is a
//! progress notification.
//!
//! - `compare.rs` compares events with the model. A watch receives exactly the events that match its range and filters,
//!   in the order of the writes within each revision, and with the right fields and `prev_kv`. A revision is split
//!   across responses only by fragmentation. A progress notification comes after all events up to its revision.
//! - [`Watches::events`] and [`Watches::progress`] check that revisions never decrease, that no event is repeated or
//!   lies below the start revision, and that no event follows a progress notification that covered it. The header must
//!   name the right member and a revision not below that of the last event.
//! - [`Watches::open`] checks that a resumed watch continues without a gap or a duplicate.
//! - [`Watches::created`] checks that each `watch_id` is unique among the live watches of a stream.
//! - [`Watches::canceled`] checks that the server cancels a watch on its own only because of compaction, the watcher
//!   limit or an invalid request. Compaction is a valid reason only if it was requested and covers a revision that the
//!   watch still needs. No message may follow the cancellation.
//! - [`Watches::finish`] checks that, after a fault-free period, every open watch has caught up or was cancelled, and
//!   that every cancel request was confirmed.
//! - [`Watches::idle`] and [`Watches::finish`] check that idle watches receive periodic progress notifications while no
//!   fault is active.
//!
//! The suite also reports any response for a watch that does not exist on its stream.

mod compare;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::excuses::{Cause, Excuses, Scope};
use crate::history::*;
use crate::ids::*;
use crate::linearizable::{Cover, Linearizable};
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "watch";

/// The time that the client library may need to notice a half-open connection and to reconnect. It checks the member's
/// health every 5 s, and waits for up to 1 s after a check and before a new connection.
const RECONNECT_NANOS: u64 = 7 * NANOS_PER_SECOND;

/// The longest time that a login waits for a forwarded proposal that was lost, before it is repeated.
const LOST_LOGIN_NANOS: u64 = 10 * NANOS_PER_SECOND;

/// The time limits of the liveness checks.
#[derive(Clone, Copy, Debug)]
pub struct WatchConfig {
    /// The time within which an event must reach every open watch while no fault is active.
    pub delivery_nanos: u64,
    /// The total additional delay that the client may cause by pausing its reads.
    pub reader_nanos: u64,
    /// The server's progress notification interval. If it is 0, no periodic notifications are expected.
    pub progress_interval_nanos: u64,
}

/// A response that is waiting to be compared with the reference model.
#[derive(Clone, Debug)]
enum PendingCheck {
    /// These must be all matching events up to the last event's revision.
    Events(Vec<Event>),
    /// All matching events up to this revision must have been delivered.
    Bookmark(Revision),
}

impl PendingCheck {
    fn revision(&self) -> Revision {
        match self {
            PendingCheck::Events(events) => events.last().expect("an event claim has events").kv.modified,
            PendingCheck::Bookmark(revision) => *revision,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The client has sent the create request.
    Opening,
    /// The server has responded with `created`.
    Created,
    /// The server has responded with `canceled`, or the stream has ended.
    Over,
}

#[derive(Clone, Debug)]
struct Watch {
    request: WatchRequest,
    stream: StreamId,
    member: MemberId,
    state: State,
    watch_id: Option<i64>,
    /// The history below this revision was certainly compacted when the watch was requested.
    compacted_at_open: Revision,
    cancel_asked: Option<Moment>,
    /// The first revision that the responses have not covered yet. For a watch without a start revision, it is 0 until
    /// the `created` response gives the current revision.
    next: Revision,
    /// The first revision that has not been compared with the reference model.
    checked: Revision,
    /// The events received so far of a fragmented response.
    partial: Vec<Event>,
    /// The header revision of those fragments.
    partial_at: Revision,
    claims: VecDeque<PendingCheck>,
    opened: Moment,
    /// When this watch last received an event or a progress notification of its own, or else when its start revision
    /// was first known to exist. Requested notifications for the whole stream do not replace periodic ones.
    idle_since: Option<Moment>,
}

/// The watch checker.
#[derive(Clone, Debug)]
pub struct Watches {
    config: WatchConfig,
    watches: BTreeMap<WatchKey, Watch>,
    /// Live watches per stream.
    streams: BTreeMap<StreamId, BTreeSet<WatchKey>>,
    /// The first pending claim of each watch, ordered by the revision that it is waiting for.
    waiting: BTreeSet<(Revision, WatchKey)>,
    /// Ended watches, in the order in which they ended. Only about the last [`OVER_KEPT`] are kept.
    over: VecDeque<WatchKey>,
    /// The highest key of an ended watch that has been discarded.
    forgotten: Option<WatchKey>,
    /// The revision ranges that watches have delivered completely since the last call of `take_shown`.
    shown: Vec<(Cover, Vec<Event>)>,
    /// Whether a member has lost power, which leaves its connections half-open.
    pub(crate) has_power_loss: bool,
    /// Whether the run uses authentication, so that clients may have to log in.
    pub(crate) has_users: bool,
    pub(crate) excuses: Excuses,
}

/// The number of ended watches that are kept, so that a watch that resumes one of them can be checked. The start
/// revision of a watch that resumes an older one is not checked.
const OVER_KEPT: usize = 1 << 14;

/// The cancel reason for a watch with an empty key range.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// The cancel reason for a watch with a negative start revision.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// The cancel reason when the member has reached its watcher limit.
const TOO_MANY: &str = "evenkeel: too many watchers";
const LIMITED: &str = "rpc error: code = ResourceExhausted desc = etcdserver: too many requests";

/// Returns whether the server may cancel a watch with this request for this reason, without a cancel request.
fn may_end(request: &WatchRequest, reason: &str) -> bool {
    let KeyRange { key, end } = &request.keys;
    match reason {
        EMPTY_RANGE => !end.is_empty() && !request.keys.is_open() && end <= key,
        COMPACTED => request.start.0 < 0,
        // The check of errors verifies that a limit was reached.
        TOO_MANY | LIMITED => true,
        _ => false,
    }
}

/// Returns the violation for a response to a watch that the client never opened.
pub(crate) fn stray(at: Moment, stream: StreamId, member: MemberId, watch_id: i64, what: &str) -> Box<Violation> {
    let message = format!("{member} sent {what} for watch_id {watch_id} on {stream}, which has no such watch");
    Violation::new(NAME, at, message).with([Related::Member(member)])
}

fn fail(at: Moment, watch: WatchKey, message: String) -> Box<Violation> {
    Violation::new(NAME, at, format!("{watch} {message}")).with([Related::Watch(watch)])
}

impl Watches {
    /// Creates the checker, with no watches.
    pub fn new(config: WatchConfig) -> Self {
        Watches {
            config,
            watches: BTreeMap::new(),
            streams: BTreeMap::new(),
            waiting: BTreeSet::new(),
            over: VecDeque::new(),
            forgotten: None,
            shown: Vec::new(),
            has_power_loss: false,
            has_users: false,
            excuses: Excuses::default(),
        }
    }

    /// Records a client's create request, and checks its start revision if it resumes another watch.
    #[allow(clippy::too_many_arguments)]
    pub fn open(
        &mut self,
        at: Moment,
        key: WatchKey,
        stream: StreamId,
        member: MemberId,
        request: WatchRequest,
        resumes: Option<WatchKey>,
        truth: &Linearizable,
    ) -> Verdict {
        if let Some(resumed) = resumes
            && let Some(before) = self.watches.get(&resumed)
        {
            if before.state != State::Over {
                return Err(fail(at, key, format!("resumes {resumed}, but that watch has not ended")));
            }
            if before.next.0 != 0 && before.next != request.start {
                let message =
                    format!("starts at {}, but the watch that it resumes needed {} next", request.start, before.next);
                return Err(fail(at, key, message));
            }
        }
        let next = request.start;
        let watch = Watch {
            request,
            stream,
            member,
            state: State::Opening,
            watch_id: None,
            compacted_at_open: truth.certainly_compacted(),
            cancel_asked: None,
            next,
            checked: next,
            partial: Vec::new(),
            partial_at: Revision(0),
            claims: VecDeque::new(),
            opened: at,
            idle_since: None,
        };
        match self.watches.insert(key, watch) {
            None => Ok(()),
            Some(_) => Err(fail(at, key, "was opened twice (a bug in the test harness)".to_string())),
        }
    }

    /// Checks a `created` response.
    pub fn created(&mut self, at: Moment, key: WatchKey, watch_id: i64, header: Header) -> Verdict {
        let watch = live(&mut self.watches, at, key)?;
        if watch.state != State::Opening {
            return Err(fail(at, key, "was created twice".to_string()));
        }
        watch.state = State::Created;
        watch.watch_id = Some(watch_id);
        answered_by(watch, at, key, header)?;
        if watch.request.start <= header.revision {
            watch.idle_since = Some(at);
        }
        if watch.request.start.0 == 0 {
            (watch.next, watch.checked) = (header.revision.next(), header.revision.next());
        }
        let stream = watch.stream;
        let siblings = self.streams.entry(stream).or_default();
        siblings.insert(key);
        let duplicate = siblings.iter().find(|other| **other != key && self.watches[other].watch_id == Some(watch_id));
        match duplicate {
            None => Ok(()),
            Some(duplicate) => Err(fail(
                at,
                key,
                format!("was assigned watch_id {watch_id}, but {duplicate} on the same stream already has that ID"),
            )),
        }
    }

    /// Checks a response with events. `head` is the newest revision of the reference model.
    #[allow(clippy::too_many_arguments)]
    pub fn events(
        &mut self,
        at: Moment,
        key: WatchKey,
        header: Header,
        mut events: Vec<Event>,
        fragment: bool,
        head: Revision,
    ) -> Verdict {
        let watch = created(&mut self.watches, at, key)?;
        answered_by(watch, at, key, header)?;
        if fragment && !watch.request.fragment {
            return Err(fail(at, key, "received a fragment, but it did not enable fragmentation".to_string()));
        }
        if !watch.partial.is_empty() && header.revision != watch.partial_at {
            let message = format!(
                "received fragments of one response with different header revisions, {} and {}",
                watch.partial_at, header.revision
            );
            return Err(fail(at, key, message));
        }
        watch.partial_at = header.revision;
        if events.is_empty() && fragment {
            return Err(fail(at, key, "received a fragment without events".to_string()));
        }
        if events.is_empty() && watch.partial.is_empty() {
            return Err(fail(
                at,
                key,
                "received a response that has no events and is not a progress notification".to_string(),
            ));
        }
        let mut last = watch.partial.last().map(|event| event.kv.modified);
        for event in &events {
            let revision = event.kv.modified;
            if revision < watch.next {
                let what =
                    if revision < watch.request.start { "below its start revision" } else { "twice or out of order" };
                let message = format!(
                    "received {:?} at {revision} {what}: it expects only revisions after {}",
                    event.kv.key,
                    watch.next.prev()
                );
                return Err(fail(at, key, message).with([Related::Revision(revision)]));
            }
            if let Some(last) = last.filter(|last| revision < *last) {
                let message = format!("received an event at {revision} after one at {last} in the same response");
                return Err(fail(at, key, message).with([Related::Revision(revision)]));
            }
            last = Some(revision);
        }
        if let Some(last) = last.filter(|last| header.revision < *last) {
            let message = format!("received events up to {last}, but the header revision is {}", header.revision);
            return Err(fail(at, key, message));
        }
        watch.idle_since = Some(at);
        watch.partial.append(&mut events);
        if fragment {
            return Ok(());
        }
        let events = std::mem::take(&mut watch.partial);
        let upto = last.expect("there are events");
        if head < upto {
            self.shown.push((watch.cover(upto), events.clone()));
        }
        watch.next = upto.next();
        push(&mut self.waiting, watch, key, PendingCheck::Events(events));
        Ok(())
    }

    /// Checks a progress notification for one watch or, if `one` is `None`, for all watches of the stream. `head` is
    /// the newest revision of the reference model.
    pub fn progress(
        &mut self,
        at: Moment,
        stream: StreamId,
        one: Option<WatchKey>,
        header: Header,
        head: Revision,
    ) -> Verdict {
        let keys: Vec<WatchKey> = match one {
            Some(key) => vec![key],
            None => self.streams.get(&stream).into_iter().flatten().copied().collect(),
        };
        for key in keys {
            let watch = created(&mut self.watches, at, key)?;
            answered_by(watch, at, key, header)?;
            match one {
                Some(_) => watch.idle_since = Some(at),
                None if watch.request.start <= header.revision => _ = watch.idle_since.get_or_insert(at),
                None => {}
            }
            if !watch.partial.is_empty() {
                return Err(fail(
                    at,
                    key,
                    "received a progress notification in the middle of a fragmented response".to_string(),
                ));
            }
            if header.revision < watch.next.prev() {
                let message = format!(
                    "received a progress notification for {}, but it had already reached {}",
                    header.revision,
                    watch.next.prev()
                );
                return Err(fail(at, key, message).with([Related::Revision(header.revision)]));
            }
            if head < header.revision {
                self.shown.push((watch.cover(header.revision), Vec::new()));
            }
            watch.next = header.revision.next();
            push(&mut self.waiting, watch, key, PendingCheck::Bookmark(header.revision));
        }
        Ok(())
    }

    /// Checks that no watch of the stream is overdue for a periodic progress notification. No fault has been active
    /// since `healed_at`.
    pub fn idle(&self, at: Moment, stream: StreamId, healed_at: Moment, truth: &Linearizable) -> Verdict {
        let keys = self.streams.get(&stream).into_iter().flatten();
        let idle = |key: WatchKey| self.watches[&key].idle(at, key, healed_at, &self.config);
        keys.copied().try_for_each(idle).or_else(|late| self.unless_behind(at, stream, truth, late))
    }

    /// Returns the violation `late`, unless a watch on the same stream is still catching up, for example because it
    /// started at an old revision. Notifications queue behind that watch's events, so their delay is not a violation.
    fn unless_behind(&self, at: Moment, stream: StreamId, truth: &Linearizable, late: Box<Violation>) -> Verdict {
        let late_now =
            |revision| truth.first_seen(revision).nanos.saturating_add(self.config.delivery_nanos) <= at.nanos;
        let watches = self.streams.get(&stream).into_iter().flatten().filter_map(|key| self.watches.get(key));
        let mut created = watches.filter(|watch| watch.state == State::Created);
        if created.any(|watch| watch.first_missing(truth, late_now).is_some()) { Ok(()) } else { Err(late) }
    }

    /// Records a client's cancel request.
    pub fn cancel(&mut self, at: Moment, key: WatchKey) -> Verdict {
        live(&mut self.watches, at, key)?.cancel_asked = Some(at);
        Ok(())
    }

    /// Checks a `canceled` response.
    pub fn canceled(
        &mut self,
        at: Moment,
        key: WatchKey,
        compact_revision: Revision,
        reason: &str,
        truth: &Linearizable,
    ) -> Verdict {
        live(&mut self.watches, at, key)?;
        let watch = &*self.ended(key);
        if compact_revision.0 != 0 {
            if compact_revision <= watch.next {
                let next = watch.next;
                let message = format!(
                    "was cancelled with compact revision {compact_revision}, \
                     but the next revision that it needed, {next}, is not below that"
                );
                return Err(fail(at, key, message).with([Related::Revision(compact_revision)]));
            }
            let possible = truth.possibly_compacted();
            if possible < compact_revision {
                let message = format!(
                    "was cancelled with compact revision {compact_revision}, \
                     but no compaction up to that revision was requested"
                );
                return Err(fail(at, key, message).with([Related::Revision(compact_revision)]));
            }
        } else if watch.cancel_asked.is_none() && !may_end(&watch.request, reason) {
            let why = if reason.is_empty() {
                "the server gave no reason".into()
            } else {
                format!("the reason {reason:?} does not apply")
            };
            return Err(fail(at, key, format!("was cancelled, but its client did not request that and {why}")));
        }
        Ok(())
    }

    /// Records that the watch's stream has ended.
    pub fn closed(&mut self, at: Moment, key: WatchKey) -> Verdict {
        if self.watches.contains_key(&key) {
            self.ended(key).partial.clear();
            return Ok(());
        }
        match self.forgotten {
            Some(newest) if key <= newest => Ok(()),
            _ => Err(fail(at, key, "was closed without having been opened (a bug in the test harness)".to_string())),
        }
    }

    /// Marks the watch as ended. If too many ended watches are kept, discards the oldest one, provided that all its
    /// responses have been checked.
    fn ended(&mut self, key: WatchKey) -> &mut Watch {
        let watch = self.watches.get_mut(&key).expect("the caller has checked that the watch exists");
        if watch.state != State::Over {
            watch.state = State::Over;
            if let Some(siblings) = self.streams.get_mut(&watch.stream) {
                siblings.remove(&key);
                if siblings.is_empty() {
                    self.streams.remove(&watch.stream);
                }
            }
            self.over.push_back(key);
            if OVER_KEPT < self.over.len() {
                let oldest = self.over.pop_front().expect("the queue of ended watches is not empty");
                let stream = self.watches[&oldest].stream;
                if !self.streams.contains_key(&stream) {
                    self.excuses.forget(Cause::SlowReader, Scope::Stream(stream));
                }
                if self.watches[&oldest].claims.is_empty() {
                    self.watches.remove(&oldest);
                    self.forgotten = self.forgotten.max(Some(oldest));
                } else {
                    self.over.push_back(oldest);
                }
            }
        }
        self.watches.get_mut(&key).expect("the watch that just ended is not the one that was discarded")
    }

    /// Returns the revision ranges that watches have delivered completely since the last call, with their events.
    pub fn take_shown(&mut self) -> Vec<(Cover, Vec<Event>)> {
        std::mem::take(&mut self.shown)
    }

    /// Checks the queued responses whose revisions the reference model has reached.
    pub fn settle(&mut self, at: Moment, truth: &Linearizable) -> Verdict {
        let head = truth.model().head();
        while let Some(&(revision, key)) = self.waiting.first() {
            if head < revision {
                break;
            }
            self.waiting.pop_first();
            let watch = self.watches.get_mut(&key).expect("waiting watches exist");
            let claim = watch.claims.pop_front().expect("a waiting watch has a claim");
            if let Some(next) = watch.claims.front() {
                self.waiting.insert((next.revision(), key));
            }
            watch.check(at, key, &claim, truth)?;
        }
        Ok(())
    }

    /// Returns the time from which [`Watches::finish`] can check that every open watch has received all writes made so
    /// far. Returns `None` if no watch is open.
    pub fn decidable_from(&self, healed_at: Moment, truth: &Linearizable) -> Option<u64> {
        let late = self.config.delivery_nanos + self.config.reader_nanos;
        // The revision of a store without any write is never seen.
        let newest =
            Some(truth.first_seen(truth.model().head())).filter(|at| *at != Moment::NEVER).map_or(0, |at| at.nanos);
        let open = self.watches.values().filter(|watch| watch.state != State::Over);
        let deadline = |watch: &Watch| {
            let read_since = self.excuses.end_of(Cause::SlowReader, Scope::Stream(watch.stream)).unwrap_or(0);
            let usual = watch.opened.nanos.max(healed_at.nanos).max(newest).max(read_since) + late;
            let is_overdue = |_: &u64| {
                let is_silent = watch.progress_due(healed_at, &self.config).is_some_and(|(_, due)| due < usual);
                is_silent || watch.first_missing(truth, |_| true).is_some()
            };
            usual.max(self.reconnected_by(watch, healed_at).filter(is_overdue).unwrap_or(0))
        };
        open.map(deadline).max()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decidable_from`")]
    pub fn judged_from(&self, healed_at: Moment, truth: &Linearizable) -> Option<u64> {
        self.decidable_from(healed_at, truth)
    }

    /// Runs the final checks. `healed_at` is when the last fault was healed, or `None` if a fault is still active.
    pub fn finish(&mut self, at: Moment, healed_at: Option<Moment>, truth: &Linearizable) -> Verdict {
        self.settle(at, truth)?;
        let Some(healed_at) = healed_at else { return Ok(()) };
        let late = self.config.delivery_nanos + self.config.reader_nanos;
        for (&key, watch) in &self.watches {
            // Recently opened watches and recent events are not due yet. Other responses do not extend the deadline.
            if watch.state == State::Over || at.nanos < watch.opened.nanos + late {
                continue;
            }
            let excuse = self.excuse(watch, at.nanos - late, healed_at);
            if !self.excuses.judges("watch: final delivery", excuse) {
                continue;
            }
            if let Some(asked) = watch.cancel_asked {
                if at.nanos < asked.nanos.saturating_add(late) {
                    continue;
                }
                return Err(fail(
                    at,
                    key,
                    format!("was not cancelled, but its client requested cancellation at {asked}"),
                ));
            }
            if watch.state == State::Opening {
                return Err(fail(at, key, "was never created".to_string()));
            }
            let due = |revision| truth.first_seen(revision).nanos.saturating_add(late) <= at.nanos;
            if let Some(write) = watch.first_missing(truth, due) {
                let revision = write.0;
                let lost = watch.next < watch.compacted_at_open;
                let end =
                    if lost { " and was not cancelled either, even though its next revision is compacted" } else { "" };
                let message = format!("never received {:?} at {revision}{end}", write.1);
                return Err(fail(at, key, message).with([Related::Revision(revision)]));
            }
            let stream = watch.stream;
            watch.idle(at, key, healed_at, &self.config).or_else(|late| self.unless_behind(at, stream, truth, late))?;
        }
        Ok(())
    }

    /// Returns why the watch could not make progress for the whole time since `since`.
    fn excuse(&self, watch: &Watch, since: u64, healed_at: Moment) -> Option<Cause> {
        let late = self.config.delivery_nanos + self.config.reader_nanos;
        // The library logs in to create or resume a watch.
        let is_silent = watch.idle_since.is_none_or(|heard| heard.nanos < since);
        let may_log_in = self.has_users && watch.member == MemberId::ANY && is_silent;
        let lost_since = since.saturating_sub(LOST_LOGIN_NANOS).max(watch.opened.nanos);
        let is_half_open = self.reconnected_by(watch, healed_at).is_some_and(|deadline| since + late < deadline);
        ((since < healed_at.nanos).then_some(Cause::Fault))
            .or(self.excuses.find(&[Cause::SlowReader], Scope::Stream(watch.stream), since + 1))
            .or(self.excuses.find(&[Cause::MessageLoss], Scope::Cluster, lost_since).filter(|_| may_log_in))
            .or((is_half_open && watch.state == State::Created).then_some(Cause::DeadConnection))
    }

    /// After a power loss, returns the later deadline of a watch of the client library that has received nothing since the
    /// faults ended. Its connection stays half-open until the library sends something.
    fn reconnected_by(&self, watch: &Watch, healed_at: Moment) -> Option<u64> {
        let is_silent = watch.opened < healed_at && watch.idle_since.is_none_or(|since| since < healed_at);
        (self.has_power_loss && watch.member == MemberId::ANY && is_silent)
            .then(|| healed_at.nanos + RECONNECT_NANOS + self.config.delivery_nanos)
    }
}

impl Watch {
    /// For a watch with `progress_notify`, returns its last response and the deadline for the next. The server must send
    /// something within two intervals. The deadline allows a third for jitter and clock drift, plus the delivery time.
    fn progress_due(&self, healed_at: Moment, config: &WatchConfig) -> Option<(Moment, u64)> {
        let interval = config.progress_interval_nanos;
        let since = self.idle_since.filter(|_| self.request.progress_notify && 0 < interval)?;
        let timeout = interval.saturating_mul(3).saturating_add(config.delivery_nanos);
        Some((since, since.nanos.max(healed_at.nanos).saturating_add(timeout)))
    }

    /// Checks that a watch with `progress_notify` is not silent for too long while no fault is active.
    fn idle(&self, at: Moment, key: WatchKey, healed_at: Moment, config: &WatchConfig) -> Verdict {
        match self.progress_due(healed_at, config) {
            Some((since, due)) if due < at.nanos => {
                Err(fail(at, key, format!("has received no periodic progress notification since {since}")))
            }
            _ => Ok(()),
        }
    }
}

fn push(waiting: &mut BTreeSet<(Revision, WatchKey)>, watch: &mut Watch, key: WatchKey, claim: PendingCheck) {
    if watch.claims.is_empty() {
        waiting.insert((claim.revision(), key));
    }
    watch.claims.push_back(claim);
}

fn answered_by(watch: &mut Watch, at: Moment, key: WatchKey, header: Header) -> Verdict {
    if header.member == watch.member || watch.member == MemberId::ANY {
        return Ok(());
    }
    Err(fail(at, key, format!("was opened on {}, but the response header names {}", watch.member, header.member)))
}

fn live(watches: &mut BTreeMap<WatchKey, Watch>, at: Moment, key: WatchKey) -> Verdict<&mut Watch> {
    match watches.get_mut(&key) {
        None => Err(fail(at, key, "is unknown or ended long ago, but there is still a message for it".to_string())),
        Some(watch) if watch.state == State::Over => {
            Err(fail(at, key, "has ended, but there is still a message for it".to_string()))
        }
        Some(watch) => Ok(watch),
    }
}

fn created(watches: &mut BTreeMap<WatchKey, Watch>, at: Moment, key: WatchKey) -> Verdict<&mut Watch> {
    let watch = live(watches, at, key)?;
    match watch.state {
        State::Created => Ok(watch),
        _ => Err(fail(at, key, "received a response before it was created".to_string())),
    }
}
