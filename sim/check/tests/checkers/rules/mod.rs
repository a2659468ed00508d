//! Minimal pairs of histories: one breaks a single rule of a checker, and a nearly identical one passes.

mod access;
mod lease;
mod linearizable;
mod locks;
mod stores;
mod watch;

use evenkeel_check::history::*;
use evenkeel_check::model::{Live, Write};
use evenkeel_check::observation::{Applied, Cause};
use evenkeel_check::*;

const N1: MemberId = MemberId(1);
const N2: MemberId = MemberId(2);
const LEASE: LeaseId = LeaseId(7);
const OTHER_LEASE: LeaseId = LeaseId(8);
const TTL: i64 = 10;

/// A history that one checker judges. Each observation takes a microsecond, and all requests go to n1.
struct Story {
    checkers: Checkers,
    finish: Finish,
    now: Moment,
    /// The index of the last applied entry.
    index: Index,
}

impl Story {
    fn new(checker: &str) -> Story {
        let off = suite::NAMES.iter().filter(|name| **name != checker).map(|name| name.to_string()).collect();
        let checkers = Checkers::new(&Config { off, ..Config::default() }).expect("known names");
        Story { checkers, finish: Finish::default(), now: Moment::default(), index: Index(0) }
    }

    fn wait_until(&mut self, second: u64) {
        self.now.nanos = second * NANOS_PER_SECOND;
    }

    fn tick(&mut self) -> Moment {
        self.now = Moment::new(self.now.nanos + 1_000, self.now.seq + 1);
        self.now
    }

    fn see(&mut self, observation: Observation) {
        let at = self.tick();
        self.checkers.observe(at, observation);
    }

    fn call(&mut self, op: u64, request: Request) {
        self.see(Observation::Call { op: OpId(op), client: ClientId(op), member: N1, request });
    }

    fn end(&mut self, op: u64, outcome: Outcome) {
        self.see(Observation::Return { op: OpId(op), outcome });
    }

    fn respond(&mut self, op: u64, revision: i64, body: Body) {
        self.end(op, Outcome::Ok(header(revision), body));
    }

    fn succeed(&mut self, op: u64, request: Request, revision: i64, body: Body) {
        self.call(op, request);
        self.respond(op, revision, body);
    }

    fn time_out(&mut self, op: u64, request: Request) {
        self.call(op, request);
        self.end(op, Outcome::Unknown(UnknownReason::Timeout));
    }

    fn reject(&mut self, op: u64, request: Request, rejection: Rejection) {
        self.call(op, request);
        self.end(op, Outcome::DefinitelyNot(rejection));
    }

    /// Records a put that succeeds at `revision`.
    fn put(&mut self, op: u64, put: Request, revision: i64) {
        self.succeed(op, put, revision, stored());
    }

    fn grant(&mut self, op: u64, lease: LeaseId) {
        self.succeed(op, Request::LeaseGrant { lease, ttl: TTL }, 1, Body::LeaseGrant { lease, ttl: TTL });
    }

    /// Reports that n1 has applied the next entry.
    fn apply(&mut self, revision: i64, cause: Cause, writes: &[Write]) {
        self.index.0 += 1;
        let revision = Revision(revision);
        let writes = Some(writes.to_vec());
        let applied = Applied { index: self.index, revision, cause, writes, ..Applied::default() };
        self.see(Observation::Applied { member: N1, applied });
    }

    /// Restores a backup of `revision`. The history must begin with [`Checkers::expect_rollback`].
    fn roll_back(&mut self, revision: i64) {
        let at = self.tick();
        let revision = Revision(revision);
        let (index, compacted, leases) = Default::default();
        self.checkers.roll_back(at, &Rollback::Backup { index, revision, head: revision, compacted, leases });
    }

    /// Ends the run, and requires a violation that contains `message`, or no violation for `None`.
    #[track_caller]
    fn reports(mut self, message: Option<&str>) {
        let at = self.tick();
        let found = self.checkers.finish(at, &self.finish);
        let found = Vec::from_iter(found.iter().map(|violation| &violation.message));
        match message {
            Some(message) => assert!(found.iter().any(|it| it.contains(message)), "{found:?} lacks {message:?}"),
            None => {
                assert!(found.is_empty(), "the valid history fails with {found:?}");
                assert!(self.checkers.model().is_some(), "the valid history is not linearizable");
            }
        }
    }
}

/// Requires that the history of `build` fails with `message` if its argument is true, and passes otherwise.
#[track_caller]
fn differs(checker: &str, message: &str, build: impl Fn(&mut Story, bool)) {
    for is_wrong in [true, false] {
        let mut story = Story::new(checker);
        build(&mut story, is_wrong);
        story.reports(is_wrong.then_some(message));
    }
}

fn header(revision: i64) -> Header {
    Header { member: N1, revision: Revision(revision), term: Term(1), ..Header::default() }
}

fn put(key: &'static str, value: &'static str) -> Request {
    leased_put(key, value, LeaseId::NONE)
}

fn leased_put(key: &'static str, value: &'static str, lease: LeaseId) -> Request {
    Request::Put(Put { key: key.into(), value: value.into(), lease, prev_kv: false })
}

fn get(key: &'static str) -> Request {
    Request::Range(Range::of(KeyRange::one(key)))
}

fn delete(key: &'static str) -> Request {
    Request::DeleteRange(DeleteRange { keys: KeyRange::one(key), prev_kv: false })
}

/// Returns the response to a put.
fn stored() -> Body {
    Body::Put(PutReply::default())
}

/// Returns the response to a range request.
fn rows(kvs: &[KeyValue]) -> Body {
    Body::Range(RangeReply { kvs: kvs.to_vec(), more: false, count: kvs.len() as i64 })
}

/// Returns the first version of a key, which was created at `revision`.
fn row(key: &'static str, value: &'static str, revision: i64) -> KeyValue {
    let created = Revision(revision);
    let modified = Revision(revision);
    KeyValue { key: key.into(), value: value.into(), created, modified, version: 1, lease: LeaseId::NONE }
}

/// Returns the version after `before`, which was put at `revision`.
fn updated(before: KeyValue, value: &'static str, revision: i64) -> KeyValue {
    KeyValue { value: value.into(), modified: Revision(revision), version: before.version + 1, ..before }
}

fn written(KeyValue { key, value, created, version, lease, .. }: KeyValue) -> Write {
    Write { key, live: Some(Live { value, created, version, lease }) }
}

fn deleted(key: &'static str) -> Write {
    Write { key: key.into(), live: None }
}
