//! What is known of one member, and what follows from it: a change of its standing is an election, or a leader's end.
//!
//! A simulated member reports all of it itself (its server is told to look there); a real one is asked again and again.

use std::sync::Mutex;
use std::time::Duration;

use evenkeel_check::observation::Observation;
use evenkeel_check::{MemberId, Term};
use evenkeel_raft::Standing;
use evenkeel_raft::ready::Role;
use evenkeel_scenario::{Event as Happening, Value as Told};

use super::names::Names;
use super::run_log::RunLog;
use crate::record::trace::Value;

/// What expressions may ask about one member, as last reported.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Term, role, leader.
    pub standing: Standing,
    /// Commit index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Store revision.
    pub revision: i64,
    /// State hash.
    pub state_hash: u128,
    /// It serves clients.
    pub ready: bool,
    /// Since when it does.
    pub ready_since: Duration,
    /// The ID in its data directory, once its server has said that the cluster does not have that ID.
    pub dropped: Option<u64>,
    /// Why its server gave up.
    pub fatal: Option<String>,
    /// What it does not trust, without a reason that the run gave it.
    pub doubt: Option<String>,
    /// The release it runs at, such as `3.6`.
    pub release: Option<&'static str>,
    /// The level of its stored data.
    pub storage: Option<&'static str>,
    /// The migration of its stored data that goes on: its place among what happened.
    pub(crate) migration: Option<usize>,
    /// When entries entered its log, and how many.
    pub appended: Vec<(Duration, u64)>,
    /// Snapshots it sent that were taken.
    pub snapshots_sent: u64,
    /// The most entries its log has held in memory.
    pub log_entries: u64,
    /// The most payload bytes.
    pub log_bytes: u64,
}

/// So many of the newest appends are known one by one; older ones count as one.
const APPENDS_KEPT: usize = 1 << 16;

impl Status {
    /// Entries enter its log.
    pub(crate) fn appended(&mut self, at: Duration, entries: u64) {
        self.appended.push((at, entries));
        if APPENDS_KEPT < self.appended.len() {
            let older: u64 = self.appended.drain(..APPENDS_KEPT / 4).map(|(_, count)| count).sum();
            self.appended[0].1 += older;
        }
    }
}

/// One member's reporter; lives as long as the run, over restarts of the member.
pub struct StatusReporter {
    pub(crate) number: MemberId,
    pub(crate) run_log: RunLog,
    pub(crate) names: Names,
    seen: Mutex<Status>,
}

impl StatusReporter {
    /// Of the member with this number nothing is known yet.
    pub fn new(number: u64, run_log: RunLog, names: Names) -> StatusReporter {
        StatusReporter { number: MemberId(number), run_log, names, seen: Mutex::default() }
    }

    /// Looks at what was reported last.
    pub fn with<T>(&self, look: impl FnOnce(&Status) -> T) -> T {
        look(&self.seen.lock().expect("one thread"))
    }

    /// Term, role and leader.
    pub fn standing(&self) -> Standing {
        self.with(|seen| seen.standing)
    }

    /// The process is gone: nothing it reported about its standing holds any more.
    pub fn stopped(&self) {
        let led = {
            let mut seen = self.seen.lock().expect("one thread");
            let led = seen.standing.role == Role::Leader;
            seen.migration.take().into_iter().for_each(|place| self.run_log.ended(place));
            seen.standing = Standing { term: seen.standing.term, ..Standing::default() };
            seen.ready = false;
            led
        };
        if led {
            self.run_log.observe(Observation::SteppedDown { member: self.number });
        }
        self.run_log.observe(Observation::Stopped { member: self.number });
    }

    /// The process is asked to stop. It may take as long as a request may, serving nobody: nobody counts on it any more.
    pub fn stopping(&self) {
        self.run_log.observe(Observation::Stopping { member: self.number });
    }

    /// The server would not start.
    pub fn refused(&self, reason: &str) {
        self.change(|seen| seen.fatal = Some(reason.to_owned()));
        self.exited(1);
        self.run_log.log("refused", &[("node", Value::U64(self.number.0)), ("reason", Value::Text(reason))]);
    }

    /// Something new is known.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.seen.lock().expect("one thread"));
    }

    /// The server ended by itself, and not because it was asked to. It serves nobody until it is started again.
    pub(crate) fn exited(&self, code: u8) {
        self.run_log.observe(Observation::Stopped { member: self.number });
        self.happened("exit", [("code", Told::Number(code.into()))]);
    }

    /// Something happened at this member. Gives its place among what happened.
    pub(crate) fn happened<const N: usize>(&self, name: &str, fields: [(&str, Told); N]) -> usize {
        self.run_log.note(Happening {
            name: name.to_owned(),
            at: self.run_log.nanos(),
            until: Some(self.run_log.nanos()),
            node: Some(self.number.0),
            step: None,
            fields: fields.into_iter().map(|(field, value)| (field.to_owned(), value)).collect(),
        })
    }

    /// Its term, role or leader are these now.
    pub(crate) fn stands(&self, standing: Standing) {
        let before = self.standing();
        self.change(|seen| seen.standing = standing);
        self.run_log.coverage().stands(self.number.0, standing.role);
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
        let (led, leads) = (before.role == Role::Leader, standing.role == Role::Leader);
        if led && (!leads || before.term != standing.term) {
            self.run_log.observe(Observation::SteppedDown { member });
            self.run_log.happened("step_down", Some(member.0));
        }
        if leads && (!led || before.term != standing.term) {
            self.run_log.observe(Observation::Elected { member, term: Term(standing.term.0) });
            let release = self.with(|seen| seen.release).unwrap_or_default();
            let fields = [("term", Told::Number(standing.term.0 as f64)), ("release", Told::Text(release.into()))];
            self.happened("elected", fields);
        }
    }
}

/// The word for a role.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}
