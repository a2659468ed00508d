//! The watch workload. A client opens watches, reads them at its own pace, and resumes them on a newly chosen member
//! when their stream breaks.
//!
//! A stream carries one or a few watches. Its client may read slowly, requests progress notifications at its own
//! interval, and may cancel a watch and open another on the same stream. Watches outlive the load, so that the checkers
//! can detect missing events at the end of the run.
//!
//! An *audit* is a watch on all keys, on one member, for the whole run. When the checkers do not rely on the members'
//! internal reports, audits identify the operations whose responses were lost.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::access::Login;
use evenkeel_check::history::*;
use evenkeel_check::observation::Observation;
use evenkeel_check::{MemberId, Revision, StreamId, WatchKey};
use evenkeel_client::raw::Sender;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Nanos;
use evenkeel_types::error::RequestError;
use futures_util::future::join_all;
use prost::Message;
use serde_json::json;

use super::client::Client;
use crate::cluster::connection::{Connection, WATCH};
use crate::cluster::convert;

/// The client abandons a stream that is silent for this long, because a network partition produces no error.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The longest interval between progress requests, which also serve as pings.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval between progress requests.
const PING_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The delay before a watch is resumed on a new stream.
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of streams that a client tries for one set of watches.
const RESUMES_MAX: u32 = 50;
/// The maximum number of watches that a stream starts with.
const SHARED_MAX: u64 = 4;
/// The maximum number of watches that are opened to replace cancelled ones.
const OPENED_LATER_MAX: u64 = 6;
/// The longest single pause of a slow reader.
const PAUSE_MAX: Duration = Duration::from_millis(700);
/// The longest total pause over a stream and the streams that resume it. Pauses are limited because the server is not
/// at fault if a client that does not read misses events.
pub const PAUSES_MAX: Duration = Duration::from_secs(2);

/// The watch ID of a response that applies to all watches of a stream.
const ALL: i64 = -1;
/// The watch IDs that clients choose are above this, and so above those that the server assigns.
const CHOSEN_IDS: i64 = 1_000;

/// How a stream ended.
enum End {
    /// The client closed it.
    Closed,
    /// Every watch on it was cancelled, for example because of a compaction.
    Cancelled,
    /// The stream failed or was silent for too long.
    Broken,
    /// The member rejected the token.
    NotLoggedIn,
}

/// How a client reads its stream.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The fraction of responses after which the client pauses.
    pauses: f64,
    /// The length of a pause.
    pause: Duration,
    /// The interval between progress requests.
    ping: Duration,
    /// The total time for which the client may still pause.
    left: Duration,
}

impl Pace {
    /// A reader that rarely pauses.
    pub const STEADY: Pace =
        Pace { pauses: 0.02, pause: Duration::from_millis(500), ping: PING_INTERVAL, left: PAUSES_MAX };

    fn draw(client: &Client) -> Pace {
        let ping = client.between("watch-pace", PING_INTERVAL_MIN, PING_INTERVAL);
        if client.chance("watch-pace", 0.75) {
            return Pace { ping, ..Pace::STEADY };
        }
        let pause = client.between("watch-pace", Duration::ZERO, PAUSE_MAX);
        Pace { pauses: 0.5, pause, ping, left: PAUSES_MAX }
    }
}

/// Runs a stream of random watches for a random duration.
pub async fn keep(client: Client) {
    let count = if client.chance("watch-shared", 0.3) { 2 + client.below("watch-shared", SHARED_MAX - 1) } else { 1 };
    let requests = (0..count).map(|_| draw(&client)).collect();
    let until = client.shared.run_log.now() + client.between("watch", Duration::from_secs(3), Duration::from_secs(40));
    follow(&client, requests, Pace::draw(&client), until, None).await;
    client.kept[0].fetch_sub(1, Ordering::Relaxed);
}

/// Generates a watch that starts at the current revision, in the future, in the past, or near the compact revision.
fn draw(client: &Client) -> WatchRequest {
    let newest = client.shared.newest.load(Ordering::Relaxed);
    let compacted = client.shared.compacted.load(Ordering::Relaxed);
    let start = match client.below("watch", 10) {
        0..2 => Revision(0),
        2..4 => Revision(newest + client.at("watch-ahead", &client.group.knobs.watch_ahead).round().max(1.0) as i64),
        4 => Revision((compacted + client.below("watch", 5) as i64 - 2).max(1)),
        _ => Revision((newest - client.below("watch", 30) as i64).max(1)),
    };
    WatchRequest {
        keys: if client.chance("watch", 0.4) { KeyRange::one(client.key()) } else { client.keys() },
        start,
        filters: WatchFilters { no_put: client.chance("watch", 0.05), no_delete: client.chance("watch", 0.1) },
        prev_kv: client.chance("watch", 0.3),
        progress_notify: client.chance("watch", 0.3),
        fragment: client.chance("watch", 0.2),
    }
}

/// Watches everything on one member until the run ends.
pub async fn audit(client: Client, member: MemberId) {
    let mut request = WatchRequest { keys: KeyRange::all(), start: Revision(1), ..WatchRequest::default() };
    let mut before = None;
    while !client.finished() {
        let mut follow = WatchStream::new(&client, Pace::STEADY, true);
        follow.open(member, &[(request.clone(), before.take())]);
        let end = follow.run(Duration::MAX).await;
        let line = &follow.lines[0];
        if !line.cancelled {
            client.shared.run_log.observe(Observation::WatchClosed { watch: line.key });
        }
        match end {
            End::Cancelled => request.start = follow.compacted.max(Revision(1)),
            End::Closed | End::Broken | End::NotLoggedIn => (request.start, before) = (line.next, Some(line.key)),
        }
        client.shared.run_log.time().sleep(RESUME_PAUSE).await;
    }
}

/// Runs watches on one stream, and resumes them together whenever the stream breaks. The first stream goes to the
/// member `first`, if one is given.
pub async fn follow(
    client: &Client,
    requests: Vec<WatchRequest>,
    pace: Pace,
    until: Duration,
    first: Option<MemberId>,
) {
    let is_balanced = client.group.knobs.balanced && first.is_none_or(|first| first == MemberId::ANY);
    // The library opens one stream for each watch. Streams with several watches exercise more of a proxy.
    let is_proxied = is_balanced && client.group.knobs.proxy && client.chance("watch-proxied", 0.7);
    if is_balanced && !is_proxied {
        join_all(requests.into_iter().map(|request| client.watch_anywhere(request, until))).await;
        return;
    }
    let mut follow = WatchStream::new(client, pace, false);
    let mut wanted: Vec<(WatchRequest, Option<WatchKey>)> =
        requests.into_iter().map(|request| (request, None)).collect();
    for round in 0..RESUMES_MAX {
        let member = first.filter(|_| round == 0).or(is_proxied.then_some(MemberId::ANY));
        let member = member.unwrap_or_else(|| client.one_of(&client.group.knobs.on));
        follow.open(member, &wanted);
        if round == 0 {
            client.watched(*follow.first.insert(follow.lines[0].key), true);
        }
        let end = follow.run(until).await;
        for line in follow.lines.iter().filter(|line| !line.cancelled) {
            client.watch_ended(line.key, "");
            client.shared.run_log.observe(Observation::WatchClosed { watch: line.key });
        }
        match end {
            End::NotLoggedIn if member == MemberId::ANY => Box::pin(client.renew_library_token()).await,
            End::NotLoggedIn => Box::pin(client.log_in()).await,
            _ => {}
        }
        match end {
            End::Closed | End::Cancelled => break,
            _ if client.finished() || until <= client.shared.run_log.now() => break,
            End::Broken | End::NotLoggedIn => {
                let left = follow.lines.iter().filter(|line| !line.cancelled && !line.unwanted);
                let again =
                    |line: &WatchState| (WatchRequest { start: line.next, ..line.request.clone() }, Some(line.key));
                wanted = left.map(again).collect();
                if wanted.is_empty() {
                    break;
                }
                client.shared.run_log.happened("watch_resumed", None);
                client.shared.run_log.time().sleep(RESUME_PAUSE).await;
            }
        }
    }
    follow.watched(false);
}

/// One watch of a stream.
struct WatchState {
    key: WatchKey,
    request: WatchRequest,
    /// The watch ID that the client has chosen, or 0.
    chosen_id: i64,
    /// The watch ID that the server assigned, once the watch is created.
    id: Option<i64>,
    /// The revision at which to resume the watch, or 0 if that is not known yet.
    next: Revision,
    /// Whether the client has asked to cancel the watch.
    unwanted: bool,
    cancelled: bool,
}

struct WatchStream<'a> {
    client: &'a Client,
    stream: StreamId,
    /// The first watch of the first stream, which identifies the streams across resumptions. `None` for an audit.
    first: Option<WatchKey>,
    /// The member that serves the stream.
    member: MemberId,
    /// The connection to that member, and the login that the stream uses.
    credentials: Option<(Connection, Option<Login>)>,
    opened: Duration,
    pace: Pace,
    /// Whether this is an audit, which reads without pausing and records the revision that it has reached.
    audits: bool,
    lines: Vec<WatchState>,
    /// The indexes in `lines` of the watches whose creation the server has not confirmed yet, in request order.
    created: VecDeque<usize>,
    /// The compact revision in the latest cancellation.
    compacted: Revision,
    /// The sending half of the stream.
    requests: Option<Sender>,
    opened_later: u64,
    /// Whether a fragmented response has been received.
    fragmented: bool,
}

impl<'a> WatchStream<'a> {
    fn new(client: &'a Client, pace: Pace, audits: bool) -> WatchStream<'a> {
        WatchStream {
            client,
            stream: StreamId(0),
            first: None,
            member: MemberId(0),
            credentials: None,
            opened: Duration::ZERO,
            pace,
            audits,
            lines: Vec::new(),
            created: VecDeque::new(),
            compacted: Revision(0),
            requests: None,
            opened_later: 0,
            fragmented: false,
        }
    }

    fn watched(&self, goes_on: bool) {
        self.first.into_iter().for_each(|first| self.client.watched(first, goes_on));
    }

    fn open(&mut self, member: MemberId, wanted: &[(WatchRequest, Option<WatchKey>)]) {
        self.lines.clear();
        self.created.clear();
        (self.member, self.opened) = (member, self.client.shared.run_log.now());
        // An audit must see every key, so it runs as root.
        let root = || (self.client.pinned(member).clone(), None);
        self.credentials = Some(if self.audits { root() } else { self.client.credentials(member) });
        for (request, resumes) in wanted {
            self.note_open(request.clone(), *resumes);
        }
    }

    fn note_open(&mut self, request: WatchRequest, resumes: Option<WatchKey>) {
        let shared = &self.client.shared;
        let watch = WatchKey(1 + shared.watches.fetch_add(1, Ordering::Relaxed));
        if self.lines.is_empty() {
            self.stream = StreamId(watch.0);
        }
        let stream = self.stream;
        let member = self.member;
        shared.run_log.aside("watching", || json!({"watch": watch.0, "client": self.client.id.0}));
        shared.run_log.observe(Observation::WatchOpen { watch, stream, member, request: request.clone(), resumes });
        self.client.watch_opened(
            watch,
            member,
            &request,
            self.credentials.as_ref().and_then(|(_, login)| login.clone()),
        );
        self.created.push_back(self.lines.len());
        let next = request.start;
        let chosen_id = if self.client.is_rare() { CHOSEN_IDS + watch.0 as i64 } else { 0 };
        self.lines.push(WatchState {
            key: watch,
            request,
            chosen_id,
            id: None,
            next,
            unwanted: false,
            cancelled: false,
        });
    }

    /// Cancels a random watch, with the probability that the group configures.
    fn cancel_some(&mut self) {
        let share = self.client.group.knobs.watch_cancels.0;
        if self.audits || share <= 0.0 || !self.client.chance("watch-cancel", share) {
            return;
        }
        let place = self.client.below("watch-cancel", self.lines.len() as u64) as usize;
        let WatchState { key: watch, id: Some(watch_id), unwanted: false, cancelled: false, .. } = self.lines[place]
        else {
            return;
        };
        if self.send(&cancel_request(watch_id)) {
            self.lines[place].unwanted = true;
            self.client.shared.run_log.observe(Observation::WatchCancel { watch });
        }
    }

    /// Sends a request on the stream. Returns false if the stream has ended.
    fn send(&self, request: &pb::WatchRequest) -> bool {
        self.client.shared.run_log.api().record(WATCH, &request.encode_to_vec());
        self.requests.as_ref().is_some_and(|requests| requests.send(request).is_ok())
    }

    /// Sometimes opens a new watch on the stream to replace one that the client cancelled.
    fn open_another(&mut self) {
        if self.opened_later == OPENED_LATER_MAX || !self.client.chance("watch-again", 0.7) {
            return;
        }
        self.opened_later += 1;
        self.note_open(draw(self.client), None);
        self.send(&create(self.lines.last().expect("it was just added")));
    }

    async fn run(&mut self, until: Duration) -> End {
        let shared = &self.client.shared;
        let time = shared.run_log.time();
        let (connection, login) = self.credentials.clone().expect("the stream was opened");
        let can_time_out = !shared.quiet.load(Ordering::Relaxed);
        let opened = tokio::select! {
            biased;
            opened = connection.watch() => opened,
            () = time.sleep(SILENCE_MAX), if can_time_out => return End::Broken,
        };
        let (requests, mut incoming) = match opened {
            Ok(opened) => opened,
            // On a balanced channel, the library logs in before it opens the stream.
            Err(error) if self.member == MemberId::ANY && error.message() == RequestError::AuthFailed.text() => {
                self.client.password_rejected(login);
                return End::Broken;
            }
            Err(error) => {
                connection.refused(&"Watch", error.status());
                return End::Broken;
            }
        };
        self.requests = Some(requests);
        if !self.lines.iter().all(|line| self.send(&create(line))) {
            return End::Broken;
        }
        // Some clients request progress immediately, before they have received the past events.
        let from_the_past = self.lines.iter().any(|line| line.request.start.0 != 0);
        if !self.audits && from_the_past && self.client.chance("eager-progress", 0.25) {
            self.send(&progress_request());
        }
        let mut heard = shared.run_log.now();
        let mut ping = shared.run_log.now() + self.pace.ping;
        let mut finish = shared.finish.clone();
        loop {
            let now = shared.run_log.now();
            if until <= now {
                return End::Closed;
            }
            let silence = if can_time_out { heard + SILENCE_MAX } else { until };
            let alarm = ping.min(silence).min(until);
            tokio::select! {
                biased;
                () = async { let _ = finish.wait_for(|finish| *finish).await.is_ok(); } => return End::Closed,
                message = incoming.message() => match message {
                    Ok(Some(_)) if self.may_be_diverged() => return End::Broken,
                    Ok(Some(message)) => {
                        heard = shared.run_log.now();
                        if let Some(end) = self.take(message) {
                            return end;
                        }
                        let own = &self.client.group.knobs.watch_pause;
                        if !self.audits && Nanos::ZERO < own.high {
                            self.client.pause_reading(self.stream).await;
                            continue;
                        }
                        let may_pause = !self.audits && self.pace.pause <= self.pace.left;
                        if may_pause && self.client.chance("slow-watch", self.pace.pauses) {
                            self.pace.left -= self.pace.pause;
                            time.sleep(self.pace.pause).await;
                        }
                    }
                    Ok(None) => return End::Broken,
                    Err(error) => {
                        connection.refused(&"Watch", error.status());
                        connection.failed("Watch", self.opened, None, &error);
                        return End::Broken;
                    }
                },
                () = time.alarm(alarm) => {
                    let now = shared.run_log.now();
                    if heard + SILENCE_MAX <= now && can_time_out {
                        return End::Broken;
                    }
                    if ping <= now {
                        ping = now + self.pace.ping;
                        self.send(&progress_request());
                        self.cancel_some();
                    }
                }
            }
        }
    }

    /// Whether the stream may be served from the state of a member that has diverged.
    fn may_be_diverged(&self) -> bool {
        let divergence = self.client.shared.run_log.divergence();
        divergence.excuses_member(self.member.0, self.opened)
            || self.member == MemberId::ANY && divergence.excuses(self.opened)
    }

    /// Returns the watch with the server-assigned ID `id`.
    fn line(&mut self, id: i64) -> Option<&mut WatchState> {
        self.lines.iter_mut().rev().find(|line| line.id == Some(id))
    }

    /// Records a response that belongs to no watch of this stream.
    fn stray(&self, message: &pb::WatchResponse) -> Option<End> {
        let stream = self.stream;
        let member = self.member;
        let watch_id = message.watch_id;
        let what = kind_of(message);
        self.client.shared.run_log.observe(Observation::WatchStray { stream, member, watch_id, what });
        None
    }

    /// Records one response. Returns `Some` if the response ends the stream.
    fn take(&mut self, message: pb::WatchResponse) -> Option<End> {
        let end = self.note(message);
        if self.audits {
            self.client.shared.audited.fetch_max(self.lines[0].next.0, Ordering::Relaxed);
        }
        end
    }

    fn note(&mut self, message: pb::WatchResponse) -> Option<End> {
        let client = self.client;
        let run_log = &client.shared.run_log;
        let names = &client.shared.names;
        let header = convert::header(message.header.as_ref(), |header| names.responder(header));
        if message.created
            && let Some(place) = self.created.pop_front()
        {
            self.lines[place].id = Some(message.watch_id);
            if ![0, message.watch_id].contains(&self.lines[place].chosen_id) && !message.canceled {
                return self.stray(&message);
            }
        }
        if self.line(message.watch_id).is_none() && message.watch_id != ALL {
            return self.stray(&message);
        }
        if message.created && !message.canceled {
            let Some(line) = self.line(message.watch_id) else { return self.stray(&message) };
            run_log.observe(Observation::WatchCreated { watch: line.key, watch_id: message.watch_id, header });
            if line.next.0 == 0 {
                line.next = header.revision.next();
            }
            return None;
        }
        if message.canceled {
            let Some(line) = self.line(message.watch_id) else { return self.stray(&message) };
            let key = line.key;
            let unwanted = line.unwanted;
            let rejection = client.watch_ended(key, &message.cancel_reason);
            if rejection == Some(Rejection::NotLoggedIn) {
                return Some(End::NotLoggedIn);
            }
            line.cancelled = true;
            self.compacted = Revision(message.compact_revision);
            if !unwanted {
                run_log.happened("watch_cancelled", None);
            }
            if message.compact_revision != 0 {
                run_log.happened("watch_compacted", None);
            }
            // The access checker has judged a rejection.
            if rejection.is_none() {
                let compact_revision = Revision(message.compact_revision);
                let reason = message.cancel_reason;
                run_log.observe(Observation::WatchCanceled { watch: key, compact_revision, reason });
            }
            run_log.observe(Observation::WatchClosed { watch: key });
            if unwanted {
                self.open_another();
            }
            return self.lines.iter().all(|line| line.cancelled).then_some(End::Cancelled);
        }
        if message.events.is_empty() {
            let mut watch = None;
            if message.watch_id == ALL {
                let alive = self.lines.iter_mut().filter(|line| line.id.is_some() && !line.cancelled);
                alive.for_each(|line| line.next = line.next.max(header.revision.next()));
            } else {
                let line = self.line(message.watch_id)?;
                line.next = line.next.max(header.revision.next());
                watch = Some(line.key);
            }
            run_log.observe(Observation::WatchProgress { stream: self.stream, watch, header });
            return None;
        }
        if self.line(message.watch_id).is_none() {
            return self.stray(&message);
        }
        if message.fragment && !std::mem::replace(&mut self.fragmented, true) {
            run_log.happened("watch_fragment", None);
        }
        self.watched(true);
        let events: Vec<Event> = message.events.into_iter().map(convert::event).collect();
        if !self.audits {
            client.watch_delivered(self.opened, &events);
        }
        let line = self.line(message.watch_id)?;
        // The connection may break between fragments, in which case the entire response must be requested again.
        if let Some(last) = events.last().filter(|_| !message.fragment) {
            line.next = line.next.max(last.kv.modified.next());
        }
        client.watch_reached(line.key, &events);
        run_log.observe(Observation::WatchEvents { watch: line.key, header, events, fragment: message.fragment });
        None
    }
}

/// Describes the kind of a response.
fn kind_of(message: &pb::WatchResponse) -> &'static str {
    match (message.created, message.canceled, message.events.is_empty()) {
        (true, ..) => "the creation",
        (_, true, _) => "the end",
        (.., true) => "a bookmark",
        _ => "events",
    }
}

fn progress_request() -> pb::WatchRequest {
    let progress = pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    pb::WatchRequest { request_union: Some(progress) }
}

fn cancel_request(watch_id: i64) -> pb::WatchRequest {
    let cancel = pb::watch_request::RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
    pb::WatchRequest { request_union: Some(cancel) }
}

fn create(watch: &WatchState) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { watch_id: watch.chosen_id, ..convert::watch(&watch.request) };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}
