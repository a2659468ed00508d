//! The central record of a run. It passes events to the event log and the checkers, and stores them for expressions.
//!
//! A run has one thread, so the lock is never contended. Every observation gets a sequence number, so no two have the
//! same moment.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use evenkeel_check::access::{AuthEvent, Fact};
use evenkeel_check::excuses::{Cause, Scope};
use evenkeel_check::history::{Body, Outcome, QuorumRequest, Request};
use evenkeel_check::observation::Observation;
use evenkeel_check::suite::RECOVERY;
use evenkeel_check::{Checkers, ClientId, MemberId, Moment, OpId, Rollback, Violation};
use evenkeel_scenario::Nanos;
use evenkeel_scenario::expr::Event;
use evenkeel_sim_base::record::trace::{Field, Value};
use evenkeel_sim_base::record::{IN_DRILL, SharedRecorder};
use serde_json::{Value as Json, json};

use super::api::ApiUse;
#[cfg(madsim)]
use super::copies::Digests;
use super::coverage::Coverage;
use super::divergence::Divergence;
use super::event_index::EventIndex;
use super::failpoints::Failpoints;
use super::lock_waiters::LockWaiters;
use super::stats::{Stats, is_failure};
use super::{ops_text, trace_text};
use crate::env::timer::Time;

/// The property of a step's event that says that the step affected no member.
pub const MISSED: &str = "missed";
/// The property of a client's event that holds the ID of its group.
pub(crate) const GROUP: &str = "group";
/// The property of a denial that says that the request was for a lock or an election.
pub(crate) const OF_LOCK: &str = "lock";
/// The property of an event that says that its effect continues. A duration gives the time at which the effect ended,
/// `true` means that it has no end, and `false` means that it lasts until all faults end.
pub const GOES_ON: &str = "goes_on";

/// The event for a transaction that got a response. It is frequent, so it is recorded only if the scenario refers to
/// it.
pub const TXN: &str = "txn";
/// The events for a peer message and for a warning in a member's log. They too are recorded only on request.
pub const SENT: &str = "net.sent";
/// See [`SENT`].
pub const WARNING: &str = "log.warning";

/// A handle to the run's record.
#[derive(Clone)]
pub struct RunLog {
    inner: Arc<Mutex<Inner>>,
    recorder: SharedRecorder,
    time: Time,
    points: Arc<Failpoints>,
    coverage: Arc<Coverage>,
    api: Arc<ApiUse>,
    divergence: Arc<Mutex<Divergence>>,
    requested_events: Arc<OnceLock<Vec<&'static str>>>,
}

/// The state behind a [`RunLog`].
pub struct Inner {
    /// The checkers.
    pub oracles: Checkers,
    /// The events so far, for expressions.
    pub happenings: EventIndex,
    /// The statistics of the client groups.
    pub stats: Stats,
    /// The cluster version and the downgrade state, as of the newest entry known to have set them.
    pub agreed: Agreed,
    /// The digests of the states that members have copied.
    #[cfg(madsim)]
    pub digests: Digests,
    /// The recent states, while an `archive` step runs.
    #[cfg(madsim)]
    pub states: std::sync::Weak<Mutex<super::copies::States>>,
    /// The time at which the cluster was last rolled back.
    rolled_back: Option<Duration>,
    releases: BTreeMap<u64, &'static str>,
    sequence: u64,
    operations: u64,
    /// The time at which all faults ended permanently.
    healed: Option<Duration>,
    /// Whether a violation has been written to the event log.
    broken: bool,
    /// Whether a drill has reported the first violation.
    pub failed_in_drill: bool,
    /// Whether the scenario refers to the branches that transactions take.
    pub tells_branches: bool,
    /// The clients that wait for a lock.
    pub lock_waiters: LockWaiters,
    /// The liveness check that has begun, which can be a weaker one than the scenario asks for.
    pub liveness: Option<evenkeel_scenario::verb::Liveness>,
}

/// The cluster version and the downgrade state.
#[derive(Clone, Debug, Default)]
pub struct Agreed {
    index: u64,
    /// The cluster version, such as `3.6`.
    pub version: Option<String>,
    /// Whether a downgrade is in progress.
    pub downgrade: bool,
}

impl Agreed {
    /// Records the values in a member's state, whose last applied index lies in the range `newest`.
    fn learn(&mut self, newest: RangeInclusive<u64>, version: Option<String>, downgrade: bool) {
        // A member that lags or is replaying its log may report outdated values.
        if !newest.is_empty() && self.index <= *newest.start() {
            *self = Agreed { index: *newest.end(), version, downgrade };
        }
    }
}

impl RunLog {
    /// Creates an empty record for a run with `groups` client groups.
    pub fn new(recorder: SharedRecorder, oracles: Checkers, groups: usize, time: Time) -> RunLog {
        let inner = Inner {
            oracles,
            happenings: EventIndex::default(),
            stats: Stats::new(groups),
            agreed: Agreed::default(),
            #[cfg(madsim)]
            digests: Digests::default(),
            #[cfg(madsim)]
            states: Default::default(),
            rolled_back: None,
            releases: BTreeMap::new(),
            sequence: 0,
            operations: 0,
            healed: None,
            broken: false,
            failed_in_drill: false,
            tells_branches: false,
            lock_waiters: LockWaiters::default(),
            liveness: None,
        };
        let (points, coverage, api, divergence, requested_events) = Default::default();
        RunLog {
            inner: Arc::new(Mutex::new(inner)),
            recorder,
            time,
            points,
            coverage,
            api,
            divergence,
            requested_events,
        }
    }

    /// Enables the optional events that the scenario refers to.
    pub fn request_events(&self, is_mentioned: impl Fn(&str) -> bool) {
        self.lock().tells_branches = is_mentioned(TXN);
        self.requested_events.get_or_init(|| [SENT, WARNING].into_iter().filter(|it| is_mentioned(it)).collect());
    }

    /// Returns whether the scenario refers to the event [`SENT`] or [`WARNING`].
    pub fn wants(&self, event: &str) -> bool {
        self.requested_events.get().is_some_and(|events| events.contains(&event))
    }

    /// Records an event of a member for expressions, but not in the event log.
    pub fn note_quietly(&self, name: &str, node: Option<u64>, fields: BTreeMap<String, evenkeel_scenario::Value>) {
        let at = self.nanos();
        self.lock().happenings.push(Event { name: name.to_owned(), at, until: Some(at), node, step: None, fields });
    }

    /// The run's clock.
    pub fn time(&self) -> &Time {
        &self.time
    }

    /// The run's failpoints.
    pub fn points(&self) -> &Failpoints {
        &self.points
    }

    /// The run's coverage.
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// The RPCs and fields that the run has used.
    pub fn api(&self) -> &ApiUse {
        &self.api
    }

    /// The injected divergence of a member's state.
    pub fn divergence(&self) -> MutexGuard<'_, Divergence> {
        self.divergence.lock().expect("one thread")
    }

    /// Returns whether the cluster was rolled back at or after `time`.
    pub fn was_rolled_back_since(&self, time: Duration) -> bool {
        self.lock().rolled_back.is_some_and(|rolled_back| time <= rolled_back)
    }

    /// Returns whether the response to a request that was sent at `sent` must be right. It need not be if a member had
    /// an undetected divergence, or if the cluster has been rolled back.
    pub fn is_checked(&self, sent: Duration) -> bool {
        let divergence = self.divergence().excuses(sent).then_some(Cause::Divergence);
        let rollback = self.was_rolled_back_since(sent).then_some(Cause::Rollback);
        self.judges("responses outside the history", divergence.or(rollback))
    }

    /// Counts an observation for `rule`, and returns whether it must be judged. See [`evenkeel_check::excuses`].
    pub fn judges(&self, rule: &'static str, excuse: Option<Cause>) -> bool {
        self.lock().oracles.excuses().judges(rule, excuse)
    }

    /// Records an excuse that lasts until `until`.
    pub fn excuse(&self, cause: Cause, scope: Scope, until: Duration) {
        self.lock().oracles.excuse(cause, scope, until.as_nanos() as u64);
    }

    /// Ends an excuse now.
    pub fn end_excuse(&self, cause: Cause, scope: Scope) {
        self.lock().oracles.end_excuse(cause, scope, self.now().as_nanos() as u64);
    }

    /// Returns `cause` if such an excuse has covered `scope` within the last `period`.
    pub fn recent_excuse(&self, cause: Cause, scope: Scope, period: Duration) -> Option<Cause> {
        let since = self.now().saturating_sub(period).as_nanos() as u64;
        self.lock().oracles.excuses().find(&[cause], scope, since)
    }

    /// Records a violation of the check `name` that was found outside the checkers.
    pub fn report(&self, name: &'static str, message: String) {
        let mut inner = self.lock();
        let moment = inner.moment(self.now());
        inner.oracles.report(moment, name, message);
        self.log_violation(&mut inner);
    }

    /// Reports a failed drill as a violation of the `recovery` check.
    pub fn report_drill(&self, message: String) {
        let mut inner = self.lock();
        let moment = inner.moment(self.now());
        let is_first = inner.oracles.violations().is_empty();
        inner.oracles.report(moment, RECOVERY, message);
        // Nothing is recorded if the scenario has disabled the check.
        if is_first && !inner.oracles.violations().is_empty() {
            inner.failed_in_drill = true;
        }
        self.log_violation(&mut inner);
    }

    /// Passes what the response to an Auth RPC, which was sent at `sent`, says to the access checker.
    pub fn stated(&self, sent: Duration, fact: Fact) {
        if self.is_checked(sent) {
            self.observe(Observation::Users(Box::new(AuthEvent::Stated(sent.as_nanos() as u64, fact))));
        }
    }

    /// Starts the checks over, because the whole cluster is rolled back.
    pub fn roll_back(&self, rollback: &Rollback) {
        self.happened("rolled_back", None);
        let mut inner = self.lock();
        let now = self.now();
        let moment = inner.moment(now);
        inner.oracles.roll_back(moment, rollback);
        inner.rolled_back = Some(now);
        #[cfg(madsim)]
        std::mem::take(&mut inner.digests);
        inner.agreed.index = 0;
        *self.divergence() = Divergence::default();
    }

    /// Time since the run began.
    pub fn now(&self) -> Duration {
        self.time.now()
    }

    /// Locks the record.
    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line to the event log.
    pub fn log(&self, kind: &'static str, fields: &[Field<'_>]) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).event(self.now(), kind, fields);
    }

    /// Adds a line to the event log, with details for the trace. See [`evenkeel_sim_base::record::trace::Recorder::event_with`].
    pub fn log_with(&self, kind: &'static str, fields: &[Field<'_>], detail: impl FnOnce() -> Json) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).event_with(self.now(), kind, fields, detail);
    }

    /// Adds a line to the trace only. See [`evenkeel_sim_base::record::trace::Recorder::aside`].
    pub fn aside(&self, kind: &'static str, detail: impl FnOnce() -> Json) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).aside(self.now(), kind, detail);
    }

    /// Passes an observation to the checkers.
    pub fn observe(&self, observation: Observation) {
        self.tell_watch(&observation);
        self.tell(&mut self.lock(), self.now(), observation);
    }

    fn tell(&self, inner: &mut Inner, now: Duration, observation: Observation) {
        inner.observe(now, observation);
        self.log_violation(inner);
    }

    fn log_violation(&self, inner: &mut Inner) {
        if !inner.broken
            && let Some(violation) = inner.oracles.violations().first()
        {
            inner.broken = true;
            let related: Vec<String> = violation.related.iter().map(ToString::to_string).collect();
            let oracle = violation.oracle;
            let at = violation.at.nanos;
            let message = &violation.message;
            let in_drill = inner.failed_in_drill;
            self.violated(oracle, || json!({"at_ns": at, "message": message, "related": related, IN_DRILL: in_drill}));
        }
    }

    /// Logs a failed check or expectation, unless a violation has already been logged.
    pub fn broken(&self, what: &str, at: Duration, message: &str) {
        if !std::mem::replace(&mut self.lock().broken, true) {
            self.violated(what, || json!({"at_ns": at.as_nanos() as u64, "message": message, "related": []}));
        }
    }

    fn violated(&self, what: &str, detail: impl FnOnce() -> Json) {
        self.log_with("violation", &[("what", Value::Text(what))], detail);
    }

    /// Writes a client's watch observations to the event log.
    fn tell_watch(&self, observation: &Observation) {
        match observation {
            Observation::WatchOpen { watch, member, request, resumes, .. } => {
                let what = ops_text::watched(request);
                let fields = [
                    ("watch", Value::U64(watch.0)),
                    ("node", Value::U64(member.0)),
                    ("what", Value::Text(&what)),
                    ("resumes", Value::U64(resumes.map_or(0, |before| before.0))),
                ];
                self.log("watch", &fields);
            }
            Observation::WatchEvents { watch, events, .. } => {
                let last = events.last().map_or(0, |event| event.kv.modified.0);
                let fields = [
                    ("watch", Value::U64(watch.0)),
                    ("count", Value::U64(events.len() as u64)),
                    ("revision", Value::I64(last)),
                ];
                self.log_with("watch_events", &fields, || json!({"text": trace_text::events(events)}));
            }
            Observation::WatchCanceled { watch, compact_revision, reason } => {
                let fields = [
                    ("watch", Value::U64(watch.0)),
                    ("compacted", Value::I64(compact_revision.0)),
                    ("reason", Value::Text(reason)),
                ];
                self.log("watch_canceled", &fields);
            }
            _ => {}
        }
    }

    /// Records an event for expressions and in the event log. Returns its index, with which it can be updated later.
    pub fn happened(&self, name: &str, node: Option<u64>) -> usize {
        self.note(Event {
            name: name.to_owned(),
            at: self.nanos(),
            until: Some(self.nanos()),
            node,
            step: None,
            fields: BTreeMap::new(),
        })
    }

    /// Like [`RunLog::happened`], but takes a complete event.
    pub fn note(&self, event: Event) -> usize {
        let fields = [
            ("what", Value::Text(&event.name)),
            ("node", Value::U64(event.node.unwrap_or(0))),
            ("step", Value::Text(event.step.as_deref().unwrap_or(""))),
        ];
        self.log_with("happened", &fields, || {
            let known = event.fields.iter().map(|(name, value)| (name.clone(), Json::from(value.to_string())));
            known.collect::<serde_json::Map<_, _>>().into()
        });
        self.lock().happenings.push(event)
    }

    /// Records that the event with the index `place` ends now.
    pub fn ended(&self, place: usize) {
        let now = self.nanos();
        self.lock().happenings[place].until = Some(now);
    }

    /// Sets a property of the event with the index `place`.
    pub fn mark(&self, place: usize, property: &str, value: evenkeel_scenario::Value) {
        self.lock().happenings[place].fields.insert(property.to_owned(), value);
    }

    /// Sets whether the step of the event with the index `place` affected no member.
    pub fn misses(&self, place: usize, missed: bool) {
        let fields = &mut self.lock().happenings[place].fields;
        match missed {
            true => _ = fields.insert(MISSED.to_owned(), evenkeel_scenario::Value::Bool(true)),
            false => _ = fields.remove(MISSED),
        }
    }

    /// Marks the event with the index `place` as ongoing until [`RunLog::ended`] is called.
    pub fn goes_on(&self, place: usize) {
        self.lock().happenings[place].until = None;
    }

    /// Records the release that a member runs.
    pub fn runs(&self, node: u64, release: &'static str) {
        self.lock().releases.insert(node, release);
    }

    /// Returns the release that a member ran most recently.
    pub fn release_of(&self, node: u64) -> Option<&'static str> {
        self.lock().releases.get(&node).copied()
    }

    /// Records the cluster version and the downgrade state of a member whose last applied index lies in the range
    /// `newest`. Returns true if this starts a downgrade.
    pub fn agreed(&self, newest: RangeInclusive<u64>, version: Option<String>, downgrade: bool) -> bool {
        let mut inner = self.lock();
        let began = inner.agreed.downgrade;
        inner.agreed.learn(newest, version, downgrade);
        !began && inner.agreed.downgrade
    }

    /// Records that all faults have ended permanently.
    pub fn healed(&self) {
        let now = self.now();
        self.lock().healed.get_or_insert(now);
    }

    /// Once all faults have ended, returns a kind of request that must still succeed before the group counts as
    /// recovered.
    pub fn unserved(&self, group: usize) -> Option<QuorumRequest> {
        let now = self.now();
        let inner = self.lock();
        inner.stats.group(group).unserved(inner.healed?, now)
    }

    /// Returns the current time in the scenario language's type.
    pub fn nanos(&self) -> Nanos {
        Nanos(self.now().as_nanos() as i64)
    }

    /// Returns the first violation that a checker has found, if any.
    pub fn violation(&self) -> Option<Violation> {
        self.lock().oracles.violations().first().cloned()
    }

    /// Returns the ID for an operation that is not passed to the checkers.
    pub fn next_op(&self) -> OpId {
        let mut inner = self.lock();
        inner.operations += 1;
        OpId(inner.operations)
    }

    /// Records that a client sends a request, and returns the operation's ID.
    pub fn call(&self, group: usize, client: ClientId, member: MemberId, request: &Request) -> OpId {
        let now = self.now();
        let op = self.next_op();
        let mut inner = self.lock();
        let what = ops_text::asked(request);
        let fields = [
            ("op", Value::U64(op.0)),
            ("client", Value::U64(client.0)),
            ("node", Value::U64(member.0)),
            ("request", Value::Text(kind_of(request))),
            ("what", Value::Text(&what)),
        ];
        self.log_with("call", &fields, || {
            let (text, keys) = trace_text::request(request);
            json!({"text": text, "keys": keys, "group": group, "local": request.is_serializable()})
        });
        inner.stats.called(group, op, now, request);
        self.tell(&mut inner, now, Observation::Call { op, client, member, request: request.clone() });
        op
    }

    /// Records the outcome of an operation.
    pub fn returned(&self, op: OpId, outcome: Outcome) {
        let now = self.now();
        let mut inner = self.lock();
        let (result, revision) = match &outcome {
            Outcome::Ok(header, _) => ("ok", header.revision.0),
            Outcome::Unknown(cause) => (unknown_reason_name(*cause), 0),
            Outcome::DefinitelyNot(_) => ("refused", 0),
        };
        let answer = ops_text::answered(&outcome);
        let fields = [
            ("op", Value::U64(op.0)),
            ("result", Value::Text(result)),
            ("revision", Value::I64(revision)),
            ("answer", Value::Text(&answer)),
        ];
        self.log_with(
            "return",
            &fields,
            || json!({"text": trace_text::outcome(&outcome), "failed": is_failure(&outcome)}),
        );
        inner.stats.returned(op, now, &outcome);
        if let Outcome::Ok(_, Body::Txn(reply)) = &outcome
            && inner.tells_branches
        {
            let branch = if reply.succeeded { "then" } else { "else" };
            let at = Nanos::from(now);
            let branch = evenkeel_scenario::Value::text(branch);
            let fields = [("branch".to_owned(), branch)].into();
            let name = TXN.to_owned();
            inner.happenings.push(Event { name, at, until: Some(at), node: None, step: None, fields });
        }
        self.tell(&mut inner, now, Observation::Return { op, outcome });
    }
}

impl Inner {
    /// Returns the time at which all faults ended, if they have.
    pub fn healed(&self) -> Option<Duration> {
        self.healed
    }

    fn observe(&mut self, now: Duration, observation: Observation) {
        let moment = self.moment(now);
        self.stats.observe(now, &observation);
        self.oracles.observe(moment, observation);
    }

    /// Returns a moment at `now` with the next sequence number.
    pub fn moment(&mut self, now: Duration) -> Moment {
        self.sequence += 1;
        Moment::new(now.as_nanos() as u64, self.sequence)
    }
}

/// Returns the name of a request's kind in the event log.
pub fn kind_of(request: &Request) -> &'static str {
    match request {
        Request::Put(_) => "put",
        Request::Range(_) => "range",
        Request::DeleteRange(_) => "delete",
        Request::Txn(_) => "txn",
        Request::Compact { .. } => "compact",
        Request::LeaseGrant { .. } => "lease_grant",
        Request::LeaseRevoke { .. } => "lease_revoke",
        Request::LeaseKeepAlive { .. } => "keep_alive",
        Request::LeaseTimeToLive { .. } => "time_to_live",
        Request::LeaseLeases => "leases",
    }
}

/// Returns the name of an unknown outcome in the event log.
pub fn unknown_reason_name(cause: evenkeel_check::history::UnknownReason) -> &'static str {
    use evenkeel_check::history::UnknownReason;
    match cause {
        UnknownReason::Timeout => "timeout",
        UnknownReason::Unavailable => "unavailable",
        UnknownReason::ConnectionReset => "connection_reset",
        UnknownReason::LeaderChanged => "leader_changed",
        UnknownReason::Stopped => "stopped",
        UnknownReason::Cancelled => "cancelled",
        UnknownReason::Other => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_older_takes_nothing_back() {
        let mut agreed = Agreed::default();
        for (low, high, told, known) in [
            (4, 9, "3.0", "3.0"),
            (8, 12, "3.5", "3.0"),
            (9, 12, "3.5", "3.5"),
            (10, 20, "3.0", "3.5"),
            (12, 11, "3.0", "3.5"),
            (12, 12, "3.6", "3.6"),
        ] {
            agreed.learn(low..=high, Some(told.to_owned()), false);
            assert_eq!(agreed.version.as_deref(), Some(known), "{told} at {low} to {high}");
        }
    }
}
