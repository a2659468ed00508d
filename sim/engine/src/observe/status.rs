//! The last known state of one member, and the events derived from its changes, such as elections and step-downs.
//!
//! A simulated member reports its state through the server's observer. A real member is polled.

use std::sync::Mutex;
use std::time::Duration;

use evenkeel_check::observation::Observation;
use evenkeel_check::{MemberId, Term};
use evenkeel_raft::SoftState;
use evenkeel_raft::ready::Role;
use evenkeel_scenario::{Event as Happening, Value as ExprValue};
use evenkeel_sim_base::record::trace::Value;

use super::names::Names;
use super::run_log::RunLog;
use super::timeline::Timeline;

/// The last reported state of one member, which expressions can query.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Term, role, leader.
    pub standing: SoftState,
    /// Commit index.
    pub committed: u64,
    /// The term that it would lead after the last `transfer` step to it.
    pub appointed_for: u64,
    /// When it has last found a leader after it knew none.
    pub found_leader: std::time::Duration,
    /// When it has last stepped down.
    pub stepped_down: Option<std::time::Duration>,
    /// The index of the entry that it last appended. Only simulated members report it.
    pub last_appended: u64,
    /// Applied index.
    pub applied: u64,
    /// The highest index that has ever been durable in its WAL. Only simulated members report it.
    pub durable: u64,
    /// Store revision.
    pub revision: i64,
    /// State hash.
    pub state_hash: u128,
    /// Whether it serves clients.
    pub ready: bool,
    /// Whether a graceful shutdown is in progress.
    pub is_stopping: bool,
    /// The time at which it began to serve clients.
    pub ready_since: Duration,
    /// The ID in its data directory, once its server has reported that the cluster does not have that ID.
    pub dropped: Option<u64>,
    /// The reason why its server failed or did not start.
    pub fatal: Option<String>,
    /// A failure that it reported although no injected fault or step explains it. This fails the run.
    pub unexplained_failure: Option<String>,
    /// How often it has found data to be corrupt.
    pub detections: u64,
    /// How often it has completed a repair.
    pub repairs: u64,
    /// The release that it runs, such as `3.6`.
    pub release: Option<&'static str>,
    /// Its storage version.
    pub storage: Option<&'static str>,
    /// The index of the event for its storage migration, while one is in progress.
    pub(crate) migration: Option<usize>,
    /// The entries that it appended to its Raft log.
    pub appended: Timeline,
    /// Its fsyncs. They are sampled, so each counts at the time of the next sample.
    pub syncs: Timeline,
    /// The number of WAL segments that it has begun, sampled with its fsyncs. Only simulated members report it.
    pub segments: u32,
    /// The Raft snapshots that it sent successfully.
    pub snapshots_sent: Timeline,
    /// The largest number of entries that its Raft log has held in memory.
    pub log_entries: u64,
    /// The largest number of payload bytes that its Raft log has held in memory.
    pub log_bytes: u64,
}

/// Tracks one member's [`Status`] for the whole run, across restarts.
pub struct StatusReporter {
    pub(crate) number: MemberId,
    pub(crate) run_log: RunLog,
    pub(crate) names: Names,
    seen: Mutex<Status>,
}

impl StatusReporter {
    /// Creates a reporter with an empty status for the member with this number.
    pub fn new(number: u64, run_log: RunLog, names: Names) -> StatusReporter {
        StatusReporter { number: MemberId(number), run_log, names, seen: Mutex::default() }
    }

    /// Calls `read` with the last reported status.
    pub fn with<T>(&self, read: impl FnOnce(&Status) -> T) -> T {
        read(&self.seen.lock().expect("one thread"))
    }

    /// Term, role and leader.
    pub fn standing(&self) -> SoftState {
        self.with(|seen| seen.standing)
    }

    /// Records that the process is gone. Resets the role and the leader, and keeps the term.
    pub fn stopped(&self) {
        let led = {
            let mut seen = self.seen.lock().expect("one thread");
            let led = seen.standing.role == Role::Leader;
            seen.migration.take().into_iter().for_each(|place| self.run_log.ended(place));
            seen.standing = SoftState { term: seen.standing.term, ..SoftState::default() };
            seen.ready = false;
            seen.is_stopping = false;
            led
        };
        if led {
            self.run_log.observe(Observation::SteppedDown { member: self.number });
        }
        self.run_log.observe(Observation::Stopped { member: self.number });
    }

    /// Records that the process was asked to stop. A graceful shutdown can take as long as a request timeout, so the
    /// checkers no longer expect the member to serve clients.
    pub fn stopping(&self) {
        self.change(|seen| seen.is_stopping = true);
        self.run_log.observe(Observation::Stopping { member: self.number });
    }

    /// Records that the server did not start, or exited with an error.
    pub fn refused(&self, reason: &str) {
        self.change(|seen| seen.fatal = Some(reason.to_owned()));
        self.exited(1);
        self.run_log.log("refused", &[("node", Value::U64(self.number.0)), ("reason", Value::Text(reason))]);
    }

    /// Updates the status.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.seen.lock().expect("one thread"));
    }

    /// Records that the server exited without being asked to. It serves no clients until it is restarted.
    pub(crate) fn exited(&self, code: u8) {
        self.run_log.observe(Observation::Stopped { member: self.number });
        self.happened("exit", [("code", ExprValue::Number(code.into()))]);
    }

    /// Records an event at this member and returns the event's index.
    pub(crate) fn happened<const N: usize>(&self, name: &str, fields: [(&str, ExprValue); N]) -> usize {
        self.run_log.note(Happening {
            name: name.to_owned(),
            at: self.run_log.nanos(),
            until: Some(self.run_log.nanos()),
            node: Some(self.number.0),
            step: None,
            fields: fields.into_iter().map(|(field, value)| (field.to_owned(), value)).collect(),
        })
    }

    /// Records a new term, role or leader, and derives elections and step-downs from the change.
    pub(crate) fn standing_changed(&self, standing: SoftState) {
        let before = self.standing();
        self.change(|seen| seen.standing = standing);
        self.run_log.coverage().role_changed(self.number.0, standing.role);
        let member = self.number;
        self.run_log.log(
            "standing",
            &[
                ("node", Value::U64(member.0)),
                ("term", Value::U64(standing.term.0)),
                ("role", Value::Text(role_name(standing.role))),
                ("leader", Value::U64(standing.leader.map_or(0, |id| self.names.number(id.0)))),
            ],
        );
        if before.term < standing.term {
            self.run_log.observe(Observation::Term { member, term: Term(standing.term.0) });
        }
        let now = self.run_log.now();
        if before.leader.is_none() && standing.leader.is_some() {
            self.change(|seen| seen.found_leader = now);
        }
        let led = before.role == Role::Leader;
        let leads = standing.role == Role::Leader;
        if led && (!leads || before.term != standing.term) {
            self.run_log.observe(Observation::SteppedDown { member });
            self.change(|seen| seen.stepped_down = Some(now));
            self.run_log.happened("step_down", Some(member.0));
        }
        if leads && (!led || before.term != standing.term) {
            self.run_log.observe(Observation::Elected { member, term: Term(standing.term.0) });
            let release = self.with(|seen| seen.release).unwrap_or_default();
            let fields =
                [("term", ExprValue::Number(standing.term.0 as f64)), ("release", ExprValue::Text(release.into()))];
            self.happened("elected", fields);
        }
    }
}

/// Returns the name of a role in the event log.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}
