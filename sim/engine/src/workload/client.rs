//! Workload clients. Each is a task that sends one request at a time through the client library, at its group's rate.
//!
//! Watches and leases run in separate tasks ([`super::watcher`], [`super::leases`]).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::StreamId;
use evenkeel_check::excuses::{Cause, Scope};
use evenkeel_check::history::*;
use evenkeel_check::{ClientId, MemberId, OpId, Revision, WatchKey};
use evenkeel_scenario::client::{Client as Group, KeyForm, KeyShape, Operation, ValueForm};
use evenkeel_scenario::decision::unit;
use evenkeel_scenario::{Label, Scalar, Spread};
pub use evenkeel_sim_base::record::CLIENT_ID_STRIDE;

use super::balanced::Balancer;
use super::bindings::Bindings;
use super::location::Processes;
use super::users::{Session, Users};
use super::{keys, leases, locks, watcher};
use crate::cluster::MemberObserver;
use crate::cluster::convert;
use crate::env::rng::Draws;
use crate::observe::names::Names;
use crate::observe::run_log::{GROUP, RunLog};

/// The interval at which a client checks whether it may begin.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of watch streams that one client keeps open.
const WATCHES_MAX: u64 = 3;
/// The probability that a client switches to another member after an operation, even if the operation succeeded.
const MOVES: f64 = 0.05;
/// If a response takes longer than this, the client sends its next request without waiting for it.
const LATE_AFTER: Duration = Duration::from_millis(50);
/// The longest pause after a connection reset. After a power loss, a client may have a dead connection to every member, and a slow
/// client would otherwise need many turns to find that out.
const RESET_PAUSE_MAX: Duration = Duration::from_millis(300);
/// The maximum number of late operations in one group. It is divided evenly among the group's clients.
const LATE_MAX: u64 = 64;
/// The lowest rate of one client. Its interval is longer than any run, but still fits into a `Duration`.
const RATE_MIN: f64 = 1e-9;
/// The maximum number of retries of a read.
const RETRIES_MAX: u32 = 5;
/// The average delay before a retry.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// State that all clients of a run share.
pub struct Shared {
    /// The record of the run.
    pub run_log: RunLog,
    /// Maps member IDs to member numbers.
    pub names: Names,
    /// The source of the run's random choices.
    pub draws: Draws,
    /// The clients' connections.
    pub processes: Processes,
    /// One client URL per member, starting with n1.
    pub urls: Vec<String>,
    /// Whether the checkers are told what the members apply.
    pub is_white_box: bool,
    /// Whether all members have the `RangeStream` RPC throughout the run.
    pub has_range_stream: bool,
    /// The peer URL of a member, if no step can remove that member.
    pub permanent_peer_url: Option<String>,
    /// Whether any client group uses rare options.
    pub uses_rare_options: bool,
    /// The space quota.
    pub quota_bytes: u64,
    /// How often the whole cluster has been rolled back.
    pub rollbacks: AtomicU64,
    /// One observer per member, starting with n1.
    pub observers: Vec<Arc<MemberObserver>>,
    /// Set when clients must stop sending requests.
    pub stop: tokio::sync::watch::Receiver<bool>,
    /// Set when watches must end too.
    pub finish: tokio::sync::watch::Receiver<bool>,
    /// Set when all faults are healed and only watches are still running. A stream that is opened after that is not
    /// abandoned for being silent, so that the checkers can detect missing events.
    pub quiet: std::sync::atomic::AtomicBool,
    /// Set while clients use their `recovered_rate`.
    pub has_recovered: std::sync::atomic::AtomicBool,
    /// The number of watches opened so far. Watch keys and stream IDs are derived from it.
    pub watches: AtomicU64,
    /// The newest revision any client has seen.
    pub newest: AtomicI64,
    /// The highest revision that a client has requested a compaction at.
    pub compacted: AtomicI64,
    /// The first revision that no audit watch has reached yet.
    pub audited: AtomicI64,
    /// The most recently granted leases.
    pub leases: leases::Known,
    /// The users that clients authenticate as.
    pub users: Arc<Users>,
    /// The member numbers for each name that `bind` has defined.
    pub bound: Arc<Bindings>,
}

impl Shared {
    /// Whether the run's load has ended.
    pub fn has_stopped(&self) -> bool {
        *self.stop.borrow()
    }
}

/// Returns the kinds of request that a group is certain to send eventually. Once all faults have ended, its clients
/// send these first, unless they have a user who may be denied them forever.
pub fn asks(group: &Group) -> Vec<QuorumRequest> {
    let wants = |operations: &[Operation]| group.knobs.mix.includes(operations);
    let mut asks = Vec::new();
    if group.knobs.ops.0.is_empty() {
        asks.extend(wants(&[Operation::Put]).then_some(QuorumRequest::Put));
        let reads = group.knobs.serializable.0 < 1.0 && wants(&[Operation::Get, Operation::Range]);
        asks.extend(reads.then_some(QuorumRequest::Read));
    }
    asks
}

/// One client.
#[derive(Clone)]
pub struct Client {
    /// The state shared by all clients.
    pub shared: Arc<Shared>,
    /// The client's group.
    pub group: Arc<Group>,
    /// The index of the group in the scenario.
    pub group_index: usize,
    /// The client's ID in this run.
    pub id: ClientId,
    /// The prefix of the labels of its random draws.
    pub label: Arc<str>,
    /// The number of unique values that it has generated.
    pub values: Arc<AtomicU64>,
    /// The number of its running watch tasks, lease tasks and sessions, in that order.
    pub kept: Arc<[AtomicU64; 3]>,
    /// The number of its operations that are still outstanding in the background.
    late: Arc<AtomicU64>,
    labels: Arc<Mutex<BTreeMap<&'static str, Label>>>,
    /// The members that it chose for each random selector.
    pub(super) choices: Arc<Mutex<BTreeMap<String, Vec<u64>>>>,
    /// Its latest login, if it authenticates as a user.
    pub(super) session: Arc<Mutex<Option<Session>>>,
    /// Its own channel, if it is a balanced client.
    pub(super) balancer: Arc<Mutex<Option<Balancer>>>,
}

impl Client {
    /// Creates the client with the index `place` in `group`.
    pub fn new(shared: Arc<Shared>, group: Arc<Group>, group_index: usize, id: u64, place: u64) -> Client {
        let label = format!("client/{}/{place}", group.id).into();
        let (values, kept, late, labels, choices, session, balancer) = Default::default();
        Client {
            shared,
            group,
            group_index,
            id: ClientId(id),
            label,
            values,
            kept,
            late,
            labels,
            choices,
            session,
            balancer,
        }
    }

    /// Returns the label of this client's random draws for the purpose `what`.
    fn about(&self, what: &'static str) -> Label {
        let mut labels = self.labels.lock().expect("one thread");
        *labels.entry(what).or_insert_with(|| self.shared.draws.label(&format!("{}/{what}", self.label)))
    }

    /// Draws a number below `count` for the purpose `what`.
    pub fn below(&self, what: &'static str, count: u64) -> u64 {
        self.shared.draws.below(self.about(what), count)
    }

    /// Returns true with the probability `share`.
    pub fn chance(&self, what: &'static str, share: f64) -> bool {
        self.shared.draws.chance(self.about(what), share)
    }

    /// Draws a duration between `low` and `high`.
    pub fn between(&self, what: &'static str, low: Duration, high: Duration) -> Duration {
        self.shared.draws.within(self.about(what), &(low..high))
    }

    /// Draws a value from `spread` for the purpose `what`.
    pub fn at<T: Scalar>(&self, what: &'static str, spread: &Spread<T>) -> T {
        spread.at(self.shared.draws.draw(self.about(what)))
    }

    /// Returns whether the next request uses a rare option.
    pub(super) fn is_rare(&self) -> bool {
        let share = self.group.knobs.rare_options.0;
        0.0 < share && self.chance("rare", share)
    }

    /// Whether the run's load has ended.
    pub fn stopped(&self) -> bool {
        self.shared.has_stopped()
    }

    /// Whether the run has ended.
    pub fn finished(&self) -> bool {
        *self.shared.finish.borrow()
    }

    /// Sleeps for `duration`, or until the load ends.
    pub async fn pause(&self, duration: Duration) {
        let mut stop = self.shared.stop.clone();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.shared.run_log.time().sleep(duration) => {}
        }
    }

    /// Makes the pause of a slow reader after a response. The pauses end with the load, so that the watch can catch up.
    pub(super) async fn pause_reading(&self, stream: StreamId) {
        let run_log = &self.shared.run_log;
        let pause = self.at("watch-pause", &self.group.knobs.watch_pause).to_std();
        if pause.is_zero() || self.stopped() {
            return run_log.time().sleep(Duration::ZERO).await;
        }
        run_log.excuse(Cause::SlowReader, Scope::Stream(stream), run_log.now() + pause);
        self.pause(pause).await;
    }

    /// Waits until `is_ready` holds, or until all faults have ended, because the group must be served from then on.
    pub(super) async fn wait_until(&self, is_ready: impl Fn() -> bool) {
        while !is_ready() && !self.stopped() && self.shared.run_log.lock().healed().is_none() {
            self.pause(POLL_INTERVAL).await;
        }
    }

    /// Chooses one of the group's keys.
    pub fn key(&self) -> Bytes {
        let keys = self.group.knobs.keys;
        let place = match self.group.knobs.key_shape {
            KeyShape::Uniform => self.below("key", keys),
            KeyShape::Skewed => self.below("key", keys).min(self.below("key", keys)).min(self.below("key", keys)),
            KeyShape::Sequential => self.values.load(Ordering::Relaxed) % keys,
            KeyShape::Clustered => {
                let home = self.values.load(Ordering::Relaxed) / 8;
                (home * 7 + self.below("key", 3)) % keys
            }
        };
        keys::name(self.group.knobs.key_form, place)
    }

    /// Chooses a range of neighbouring keys, or all keys.
    pub fn keys(&self) -> KeyRange {
        let keys = self.group.knobs.keys;
        match self.below("span", 4) {
            0 => KeyRange::all(),
            1 => keys::between(self.group.knobs.key_form, 0, keys),
            _ => {
                let from = self.below("span", keys);
                let width = 1 + self.below("span", keys.min(8));
                if self.group.knobs.key_form != KeyForm::Plain && self.chance("beginning", 0.4) {
                    return keys::beginning_with(&keys::name(self.group.knobs.key_form, from));
                }
                keys::between(self.group.knobs.key_form, from, from + width)
            }
        }
    }

    /// Generates a value that is unique in the run.
    pub fn value(&self) -> Bytes {
        let sequence = self.values.fetch_add(1, Ordering::Relaxed);
        let size = self.group.knobs.value_size.at(self.shared.draws.draw(self.about("size"))).0;
        let value = convert::unique_value(self.id.0, sequence, size as usize);
        match self.group.knobs.value_form {
            ValueForm::Dots => value,
            ValueForm::Bytes => keys::noisy(&value, self.shared.draws.draw(self.about("noise"))),
        }
    }

    /// Sends a request and records it.
    pub async fn call(&self, member: MemberId, request: Request) -> (OpId, Outcome) {
        let shared = &self.shared;
        let op = shared.run_log.call(self.group_index, self.id, member, &request);
        shared.names.called(op, &request);
        let has_range_stream = shared.has_range_stream && self.group.knobs.gateway.is_none();
        let is_rare = self.is_rare() && (has_range_stream || !matches!(request, Request::Range(_)));
        let (connection, login) = self.connection(op, member, &request);
        let connection = connection.with_rare_options(is_rare);
        let timeout = self.group.knobs.timeout.to_std();
        let (outcome, is_wrong_password) =
            connection.try_call(&request, timeout, &|header| shared.names.responder(header)).await;
        if is_wrong_password {
            self.password_rejected(login);
        }
        if let Outcome::Ok(_, Body::LeaseGrant { lease, .. }) = &outcome {
            shared.leases.granted(*lease);
        }
        if let Outcome::Ok(header, _) = &outcome {
            shared.newest.fetch_max(header.revision.0, Ordering::Relaxed);
        }
        // A failed login may have begun before this call, and has been checked separately above.
        let is_unsent = is_wrong_password && matches!(outcome, Outcome::DefinitelyNot(_));
        shared
            .run_log
            .returned(op, if is_unsent { Outcome::DefinitelyNot(Rejection::NotTaken) } else { outcome.clone() });
        self.log_in_if_required(member, &outcome).await;
        (op, outcome)
    }

    /// Records activity for the `watch_stall` measurement. `first` is the first watch of the stream. `goes_on` is true
    /// when the stream starts or receives events, and false when it ends.
    pub(super) fn watched(&self, first: WatchKey, goes_on: bool) {
        let run_log = &self.shared.run_log;
        run_log.lock().stats.watched(self.group_index, first, run_log.now(), goes_on);
    }

    /// Records an event of this client's group, and returns its index.
    pub(super) fn record_event(&self, name: &str) -> usize {
        let index = self.shared.run_log.happened(name, None);
        self.shared.run_log.mark(index, GROUP, evenkeel_scenario::Value::Text(self.group.id.clone()));
        index
    }

    /// Returns the average time between two operations of this client.
    fn interval(&self) -> Duration {
        let knobs = &self.group.knobs;
        let rate =
            knobs.recovered_rate.filter(|_| self.shared.has_recovered.load(Ordering::Relaxed)).unwrap_or(knobs.rate);
        Duration::from_secs_f64(1.0 / (rate / knobs.count as f64).max(RATE_MIN))
    }

    /// Sends requests until the load ends.
    pub async fn run(mut self) {
        self.wait_until(|| self.group.knobs.start.is_none_or(|start| start <= self.shared.run_log.nanos())).await;
        self.wait_until_bound(&self.group.knobs.on).await;
        let mut member = self.member();
        self.pause(self.between("start", Duration::ZERO, self.interval())).await;
        let mut due = self.shared.run_log.now();
        while !self.stopped() {
            let interval = self.interval();
            due += self.between("pace", interval / 2, interval * 3 / 2);
            let ended = self.answered(member).await;
            if ended == Some(Outcome::Unknown(UnknownReason::ConnectionReset)) {
                due = due.min(self.shared.run_log.now() + RESET_PAUSE_MAX);
            }
            let moves = match ended {
                Some(ended) => matches!(ended, Outcome::Unknown(_)) || self.chance("move", MOVES),
                None => {
                    self.id = ClientId(self.id.0 + CLIENT_ID_STRIDE);
                    true
                }
            };
            if moves || !self.is_meant(member) {
                member = self.member();
            }
            let now = self.shared.run_log.now();
            if due < now {
                due = now; // Do not send a burst to catch up after a slow response.
            }
            self.pause(due.saturating_sub(now)).await;
        }
    }

    /// Performs one operation. If the response is late, returns `None` and leaves the operation running in the
    /// background, so that one unresponsive member does not stop the load. [`LATE_MAX`] limits such operations.
    async fn answered(&self, member: MemberId) -> Option<Outcome> {
        let client = self.clone();
        let mut step = Box::pin(async move {
            match client.step(member).await {
                // The client has logged in since. If it waited for its next turn, the new token could expire too.
                Outcome::DefinitelyNot(Rejection::NotLoggedIn) => Box::pin(client.step(member)).await,
                outcome => outcome,
            }
        });
        if self.late.load(Ordering::Relaxed) < LATE_MAX / self.group.knobs.count {
            tokio::select! {
                biased;
                ended = &mut step => return Some(ended),
                () = self.shared.run_log.time().sleep(LATE_AFTER) => {}
            }
            let late = Arc::clone(&self.late);
            late.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(async move {
                step.await;
                late.fetch_sub(1, Ordering::Relaxed);
            });
            return None;
        }
        Some(step.await)
    }

    fn operation(&self) -> Operation {
        let mix = &self.group.knobs.mix.0;
        let total: f64 = mix.iter().map(|(_, weight)| weight).sum();
        let drawn = unit(self.shared.draws.draw(self.about("op")));
        let mut left = drawn * total;
        for (operation, weight) in mix {
            left -= weight;
            if left < 0.0 {
                return *operation;
            }
        }
        mix.last().expect("a mix is not empty").0
    }

    async fn step(&self, member: MemberId) -> Outcome {
        let prev_kv = self.chance("prev_kv", 0.2);
        // Once all faults have ended, first send the requests that must now succeed.
        match self.shared.run_log.unserved(self.group_index).filter(|_| self.group.knobs.user.is_none()) {
            Some(QuorumRequest::Put) => return self.call(member, Request::Put(self.put(prev_kv))).await.1,
            Some(QuorumRequest::Read) => {
                let read = Request::Range(Range::of(KeyRange::one(self.key())));
                return self.call_again(member, read).await;
            }
            None => {}
        }
        let request = match self.operation() {
            Operation::Put => Request::Put(self.put(prev_kv)),
            Operation::Get => Request::Range(self.read(KeyRange::one(self.key()))),
            Operation::Range => Request::Range(self.range()),
            Operation::Txn if self.shared.is_white_box && self.is_rare() => Request::Txn(self.partial_put()),
            Operation::Txn => Request::Txn(self.txn()),
            Operation::TxnAny => Request::Txn(self.any_txn()),
            Operation::TxnCas => return self.compare_and_swap(member).await,
            Operation::Delete => Request::DeleteRange(DeleteRange { keys: KeyRange::one(self.key()), prev_kv }),
            Operation::DeleteRange => Request::DeleteRange(DeleteRange { keys: self.keys(), prev_kv }),
            Operation::Compact => match self.compaction() {
                Some(revision) => Request::Compact { revision },
                None => Request::Range(self.range()),
            },
            Operation::Watch => {
                if self.kept[0].fetch_add(1, Ordering::Relaxed) < WATCHES_MAX {
                    tokio::spawn(watcher::keep(self.clone()));
                } else {
                    self.kept[0].fetch_sub(1, Ordering::Relaxed);
                }
                Request::Range(self.read(KeyRange::one(self.key())))
            }
            Operation::Lease => {
                if self.kept[1].fetch_add(1, Ordering::Relaxed) < self.group.knobs.leases {
                    tokio::spawn(leases::keep(self.clone()));
                } else {
                    self.kept[1].fetch_sub(1, Ordering::Relaxed);
                }
                Request::Range(self.read(KeyRange::one(self.key())))
            }
            Operation::LeaseAny => self.about_leases(),
            operation @ (Operation::Lock | Operation::Election) => {
                if self.kept[2].compare_exchange(0, 1, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                    tokio::spawn(locks::keep(self.clone(), operation == Operation::Election));
                }
                Request::Range(self.read(KeyRange::one(self.key())))
            }
            Operation::Inspect => {
                tokio::spawn(self.clone().inspect());
                Request::Range(self.read(KeyRange::one(self.key())))
            }
            Operation::Invalid => {
                tokio::spawn(self.clone().send_invalid());
                Request::Put(self.put(prev_kv))
            }
        };
        self.call_again(member, request).await
    }

    /// Sends a request. If the group enables retries and a read finds its member unavailable, retries the read on a
    /// newly chosen member, as typical clients do. A write is never retried, because it may have been applied. Each
    /// attempt is recorded as a separate operation.
    async fn call_again(&self, member: MemberId, request: Request) -> Outcome {
        let mut outcome = self.call(member, request.clone()).await.1;
        if !self.group.knobs.retry || !matches!(request, Request::Range(_)) {
            return outcome;
        }
        for _ in 0..RETRIES_MAX {
            let gone = matches!(&outcome, Outcome::Unknown(cause) if !matches!(cause, UnknownReason::Timeout | UnknownReason::Other));
            if !gone || self.stopped() {
                break;
            }
            self.pause(self.between("retry", RETRY_AFTER / 2, RETRY_AFTER * 3 / 2)).await;
            outcome = self.call(self.member(), request.clone()).await.1;
        }
        outcome
    }

    fn put(&self, prev_kv: bool) -> Put {
        Put { key: self.key(), value: self.value(), lease: self.some_lease(), prev_kv }
    }

    fn read(&self, keys: KeyRange) -> Range {
        let serializable = self.chance("serializable", self.group.knobs.serializable.0);
        Range { serializable, ..Range::of(keys) }
    }

    /// Generates a range request over several keys, with randomly chosen options.
    fn range(&self) -> Range {
        let mut range = self.read(self.keys());
        let newest = self.shared.newest.load(Ordering::Relaxed);
        let past = |depth: u64| Revision((newest - depth as i64).max(0));
        match self.below("range", 10) {
            0 => range.limit = 1 + self.below("range", 4) as i64,
            1 => range.revision = past(self.below("range", 20)),
            2 => range.count_only = true,
            3 => range.keys_only = true,
            4 => {
                range.sort_order = SortOrder::Descend;
                range.sort_target = SortTarget::Modified;
            }
            5 => range.min_modified = past(self.below("range", 30)),
            6 => range.max_created = past(self.below("range", 30)),
            7 => self.sorted(&mut range),
            8 => {
                range.max_modified = past(self.below("range-bound", 30));
                range.min_created = past(self.below("range-bound", 60));
                range.limit = self.below("range-bound", 3) as i64;
            }
            _ => {}
        }
        range
    }

    /// Chooses a sort order, a sort target and sometimes a limit. There is no limit without a sort order, because the
    /// limit would then be applied before sorting by the target.
    fn sorted(&self, range: &mut Range) {
        use SortTarget::*;
        range.sort_order = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend][self.below("sort", 3) as usize];
        range.sort_target = [Key, Version, Created, Modified, Value][self.below("sort", 5) as usize];
        let limit = self.below("sort", 4) as i64;
        range.limit = if range.sort_order == SortOrder::None { 0 } else { limit };
        range.keys_only = self.chance("sort", 0.2);
    }

    fn txn(&self) -> Txn {
        let a = self.key();
        let b = self.key();
        let mut success = vec![TxnOp::Put(Put { key: a.clone(), value: self.value(), ..Put::default() })];
        if a != b {
            success.push(TxnOp::Put(Put { key: b.clone(), value: self.value(), ..Put::default() }));
        }
        // Some transactions read an old revision, which may have been compacted.
        let back = if self.chance("txn-past", 0.25) { self.below("txn-past", 25) as i64 } else { 0 };
        let past = if back == 0 { 0 } else { (self.shared.newest.load(Ordering::Relaxed) - back).max(1) };
        success.push(TxnOp::Range(Range { revision: Revision(past), ..Range::of(self.keys()) }));
        if self.chance("nested", 0.2) {
            let inner = Txn {
                compares: vec![Compare {
                    keys: KeyRange::one(b),
                    relation: Relation::Greater,
                    target: Target::Version(1),
                }],
                success: vec![TxnOp::Range(Range::of(KeyRange::one(a)))],
                failure: vec![],
            };
            success.push(TxnOp::Txn(Box::new(inner)));
        }
        Txn { compares: vec![], success, failure: vec![] }
    }

    async fn compare_and_swap(&self, member: MemberId) -> Outcome {
        let key = self.key();
        let (_, seen) = self.call(member, Request::Range(Range::of(KeyRange::one(key.clone())))).await;
        let Outcome::Ok(_, Body::Range(reply)) = &seen else { return seen };
        let modified = reply.kvs.first().map_or(Revision(0), |kv| kv.modified);
        let change = if modified.0 > 0 && self.chance("cas", 0.2) {
            TxnOp::DeleteRange(DeleteRange { keys: KeyRange::one(key.clone()), prev_kv: false })
        } else {
            TxnOp::Put(Put { key: key.clone(), value: self.value(), ..Put::default() })
        };
        let compares = vec![Compare {
            keys: KeyRange::one(key.clone()),
            relation: Relation::Equal,
            target: Target::Modified(modified),
        }];
        let failure = vec![TxnOp::Range(Range::of(KeyRange::one(key)))];
        self.call(member, Request::Txn(Txn { compares, success: vec![change], failure })).await.1
    }

    fn compaction(&self) -> Option<Revision> {
        let newest = self.shared.newest.load(Ordering::Relaxed);
        // Often compact at the newest revision, so that no history remains.
        let revision = newest - self.below("compact", 20).saturating_sub(6) as i64;
        let before = self.shared.compacted.fetch_max(revision, Ordering::Relaxed);
        (before < revision && revision > 1).then_some(Revision(revision))
    }
}
