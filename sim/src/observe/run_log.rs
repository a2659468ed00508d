//! Where everything a run shows comes together: the event log, the oracles, and what expressions may ask about.
//!
//! One lock, one thread: it is never waited for. Every report gets the next moment, so that no two are equal.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use evenkeel_check::history::{Asked, Body, Outcome, Request};
use evenkeel_check::observation::Observation;
use evenkeel_check::{ClientId, MemberId, Moment, OpId, Oracles, Violation};
use evenkeel_scenario::Nanos;
use evenkeel_scenario::expr::Event;
use serde_json::{Value as Json, json};

use super::coverage::Coverage;
use super::event_index::Happenings;
use super::failpoints::Points;
use super::stats::Stats;
use super::{ops_text, trace_text};
use crate::env::timer::Time;
use crate::record::SharedRecorder;
use crate::record::trace::{Field, Value};

/// The property of a step's event that says: it hit nobody.
pub const MISSED: &str = "missed";
/// And: what it began goes on, until then, or, when that is not known, until all faults end; when this is true, for good.
pub const GOES_ON: &str = "goes_on";

/// The event of a transaction that was answered. There are many: it is told only where somebody asks for it.
pub const TXN: &str = "txn";

/// A handle to the run's record.
#[derive(Clone)]
pub struct RunLog {
    inner: Arc<Mutex<Inner>>,
    recorder: SharedRecorder,
    time: Time,
    points: Arc<Points>,
    coverage: Arc<Coverage>,
}

/// What the handle leads to.
pub struct Inner {
    /// The oracles.
    pub oracles: Oracles,
    /// What happened so far, for expressions.
    pub happenings: Happenings,
    /// How clients fare.
    pub stats: Stats,
    /// What the cluster has agreed on, as of the newest entry that says so.
    pub agreed: Agreed,
    releases: BTreeMap<u64, &'static str>,
    sequence: u64,
    operations: u64,
    /// When all faults ended for good.
    healed: Option<Duration>,
    /// The violation is in the event log.
    broken: bool,
    /// Somebody asks which branches transactions take.
    pub tells_branches: bool,
}

/// What the cluster has agreed on about versions.
#[derive(Clone, Debug, Default)]
pub struct Agreed {
    index: u64,
    /// The cluster version, such as `3.6`.
    pub version: Option<String>,
    /// A downgrade is under way.
    pub downgrade: bool,
}

impl Agreed {
    /// A member's state says this, and the newest entry in it is one of `newest`.
    fn learn(&mut self, newest: RangeInclusive<u64>, version: Option<String>, downgrade: bool) {
        // A member that lags, or reads its log again, may know less.
        if !newest.is_empty() && self.index <= *newest.start() {
            *self = Agreed { index: *newest.end(), version, downgrade };
        }
    }
}

impl RunLog {
    /// An empty record of a run with so many groups of clients.
    pub fn new(recorder: SharedRecorder, oracles: Oracles, groups: usize, time: Time) -> RunLog {
        let inner = Inner {
            oracles,
            happenings: Happenings::default(),
            stats: Stats::new(groups),
            agreed: Agreed::default(),
            releases: BTreeMap::new(),
            sequence: 0,
            operations: 0,
            healed: None,
            broken: false,
            tells_branches: false,
        };
        RunLog { inner: Arc::new(Mutex::new(inner)), recorder, time, points: Arc::default(), coverage: Arc::default() }
    }

    /// The run's clock.
    pub fn time(&self) -> &Time {
        &self.time
    }

    /// The points in the code, and who waits for them.
    pub fn points(&self) -> &Points {
        &self.points
    }

    /// Where the run has come.
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Time since the run began.
    pub fn now(&self) -> Duration {
        self.time.now()
    }

    /// The record itself.
    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line to the event log.
    pub fn log(&self, kind: &'static str, fields: &[Field<'_>]) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).event(self.now(), kind, fields);
    }

    /// Adds a line of which the trace tells more; see [`crate::record::trace::Recorder::event_with`].
    pub fn log_with(&self, kind: &'static str, fields: &[Field<'_>], detail: impl FnOnce() -> Json) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).event_with(self.now(), kind, fields, detail);
    }

    /// Notes something in the trace only; see [`crate::record::trace::Recorder::aside`].
    pub fn aside(&self, kind: &'static str, detail: impl FnOnce() -> Json) {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner).aside(self.now(), kind, detail);
    }

    /// Tells the oracles.
    pub fn observe(&self, observation: Observation) {
        self.tell_watch(&observation);
        self.tell(&mut self.lock(), self.now(), observation);
    }

    fn tell(&self, inner: &mut Inner, now: Duration, observation: Observation) {
        inner.observe(now, observation);
        if !inner.broken
            && let Some(violation) = inner.oracles.violations().first()
        {
            inner.broken = true;
            let related: Vec<String> = violation.related.iter().map(ToString::to_string).collect();
            let (oracle, at) = (violation.oracle, violation.at.nanos);
            self.violated(oracle, || json!({"at_ns": at, "message": violation.message, "related": related}));
        }
    }

    /// A promise or an expectation is broken, unless that was told before.
    pub fn broken(&self, what: &str, at: Duration, message: &str) {
        if !std::mem::replace(&mut self.lock().broken, true) {
            self.violated(what, || json!({"at_ns": at.as_nanos() as u64, "message": message, "related": []}));
        }
    }

    fn violated(&self, what: &str, detail: impl FnOnce() -> Json) {
        self.log_with("violation", &[("what", Value::Text(what))], detail);
    }

    /// What a client sees of its watches, in the event log.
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

    /// Notes something for expressions, and in the event log. Gives its place, to end it later.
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

    /// As [`RunLog::happened`], with everything given.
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

    /// Something that lasted has ended.
    pub fn ended(&self, place: usize) {
        let now = self.nanos();
        self.lock().happenings[place].until = Some(now);
    }

    /// Something that happened has another property.
    pub fn mark(&self, place: usize, property: &str, value: evenkeel_scenario::Value) {
        self.lock().happenings[place].fields.insert(property.to_owned(), value);
    }

    /// A step's event hit nobody, or somebody after all.
    pub fn misses(&self, place: usize, missed: bool) {
        let fields = &mut self.lock().happenings[place].fields;
        match missed {
            true => _ = fields.insert(MISSED.to_owned(), evenkeel_scenario::Value::Bool(true)),
            false => _ = fields.remove(MISSED),
        }
    }

    /// Something goes on until [`RunLog::ended`].
    pub fn goes_on(&self, place: usize) {
        self.lock().happenings[place].until = None;
    }

    /// A member runs at this release.
    pub fn runs(&self, node: u64, release: &'static str) {
        self.lock().releases.insert(node, release);
    }

    /// The release a member ran at last.
    pub fn release_of(&self, node: u64) -> Option<&'static str> {
        self.lock().releases.get(&node).copied()
    }

    /// A member's state says this, and the newest entry in it is one of `newest`. True when a downgrade begins with it.
    pub fn agreed(&self, newest: RangeInclusive<u64>, version: Option<String>, downgrade: bool) -> bool {
        let mut inner = self.lock();
        let began = inner.agreed.downgrade;
        inner.agreed.learn(newest, version, downgrade);
        !began && inner.agreed.downgrade
    }

    /// All faults have ended for good.
    pub fn healed(&self) {
        let now = self.now();
        self.lock().healed.get_or_insert(now);
    }

    /// What a group of clients has still to see answered before it is healed, if all faults have ended.
    pub fn owed(&self, group: usize) -> Option<Asked> {
        let now = self.now();
        let inner = self.lock();
        inner.stats.group(group).owed(inner.healed?, now)
    }

    /// The present moment in the language's unit.
    pub fn nanos(&self) -> Nanos {
        Nanos(self.now().as_nanos() as i64)
    }

    /// The first broken promise, if any.
    pub fn violation(&self) -> Option<Violation> {
        self.lock().oracles.violations().first().cloned()
    }

    /// A client sends a request.
    pub fn call(&self, group: usize, client: ClientId, member: MemberId, request: &Request) -> OpId {
        let now = self.now();
        let mut inner = self.lock();
        inner.operations += 1;
        let op = OpId(inner.operations);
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

    /// A request of a client has ended.
    pub fn returned(&self, op: OpId, outcome: Outcome) {
        let now = self.now();
        let mut inner = self.lock();
        let (result, revision) = match &outcome {
            Outcome::Ok(header, _) => ("ok", header.revision.0),
            Outcome::Unknown(doubt) => (doubt_name(*doubt), 0),
            Outcome::DefinitelyNot(_) => ("refused", 0),
        };
        let answer = ops_text::answered(&outcome);
        let fields = [
            ("op", Value::U64(op.0)),
            ("result", Value::Text(result)),
            ("revision", Value::I64(revision)),
            ("answer", Value::Text(&answer)),
        ];
        self.log_with("return", &fields, || json!({"text": trace_text::outcome(&outcome)}));
        inner.stats.returned(op, now, &outcome);
        if let Outcome::Ok(_, Body::Txn(reply)) = &outcome
            && inner.tells_branches
        {
            let branch = if reply.succeeded { "then" } else { "else" };
            let (at, branch) = (Nanos::from(now), evenkeel_scenario::Value::text(branch));
            let fields = [("branch".to_owned(), branch)].into();
            let name = TXN.to_owned();
            inner.happenings.push(Event { name, at, until: Some(at), node: None, step: None, fields });
        }
        self.tell(&mut inner, now, Observation::Return { op, outcome });
    }
}

impl Inner {
    /// Since when all faults are over.
    pub fn healed(&self) -> Option<Duration> {
        self.healed
    }

    fn observe(&mut self, now: Duration, observation: Observation) {
        let moment = self.moment(now);
        self.oracles.observe(moment, observation);
    }

    /// The next moment.
    pub fn moment(&mut self, now: Duration) -> Moment {
        self.sequence += 1;
        Moment::new(now.as_nanos() as u64, self.sequence)
    }
}

/// The word for a request in the event log.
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

/// The word for an unknown outcome, as the events of a run have it.
pub fn doubt_name(doubt: evenkeel_check::history::Doubt) -> &'static str {
    use evenkeel_check::history::Doubt;
    match doubt {
        Doubt::Timeout => "timeout",
        Doubt::Unavailable => "unavailable",
        Doubt::ConnectionReset => "connection_reset",
        Doubt::LeaderChanged => "leader_changed",
        Doubt::Stopped => "stopped",
        Doubt::Cancelled => "cancelled",
        Doubt::Other => "other",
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
