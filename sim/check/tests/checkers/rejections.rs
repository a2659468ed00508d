//! Tests of the checker of errors: each error is reported without its cause, and accepted with it.

use evenkeel_check::history::*;
use evenkeel_check::model::Model;
use evenkeel_check::rejections::{Admission, ClientError, Condition, Limits, Rejections};
use evenkeel_check::*;

const N1: MemberId = MemberId(1);
const N2: MemberId = MemberId(2);
const LIMITS: Limits = Limits {
    quota_bytes: Some(1_000),
    leases: 2,
    watchers: 10,
    watchers_per_stream: 10,
    watch_streams: 10,
    memory_bytes: 8 << 20,
    settle_nanos: 10,
    is_lossy: false,
};

fn put(bytes: usize) -> Request {
    Request::Put(Put { key: "k".into(), value: vec![b'v'; bytes].into(), ..Put::default() })
}

fn condition(member: MemberId, condition: Condition, holds: bool) -> Observation {
    Observation::Condition { member, condition, holds }
}

/// Returns whether n1 may return the error, between the times 100 and 110, after these observations at time 50.
fn is_justified(message: &str, request: Request, before: &[Observation]) -> bool {
    let mut checker = Rejections::new(LIMITS);
    let model = Model::default();
    let voter =
        Observation::Admission { member: N1, state: Admission { is_learner: Some(false), ..Admission::default() } };
    for observation in [&voter].into_iter().chain(before) {
        checker.observe(Moment::new(50, 0), observation, &model).unwrap();
    }
    let error = ClientError { member: N1, sent: 100, rpc: "Put", request: Some(request), message: message.into() };
    checker.observe(Moment::new(110, 1), &Observation::Failed(Box::new(error)), &model).is_ok()
}

#[test]
fn an_error_needs_its_cause() {
    let admission = |state| Observation::Admission { member: N1, state: Admission { index: Index(1), ..state } };
    for (message, cause) in [
        ("etcdserver: mvcc: database space exceeded", condition(N2, Condition::DiskFull, true)),
        ("etcdserver: too many requests", condition(N1, Condition::Backlog, true)),
        ("evenkeel: too many bytes in flight on this connection", condition(N1, Condition::LargeRequest, true)),
        ("etcdserver: no leader", condition(N1, Condition::Leaderless, true)),
        ("etcdserver: server stopped", Observation::Stopping { member: N1 }),
        ("etcdserver: corrupt cluster", condition(N1, Condition::Corrupt, true)),
        ("etcdserver: request timed out", Observation::Disturbed),
        ("evenkeel: too many leases", admission(Admission { leases: 2, ..Admission::default() })),
        (
            "etcdserver: rpc not supported for learner",
            admission(Admission { is_learner: Some(true), ..Admission::default() }),
        ),
    ] {
        assert!(!is_justified(message, put(1), &[]), "{message}");
        assert!(is_justified(message, put(1), &[cause]), "{message}");
    }
}

#[test]
fn a_cause_counts_only_on_the_member_that_was_called_and_only_while_it_lasts() {
    let [began, ended] = [true, false].map(|holds| condition(N1, Condition::Backlog, holds));
    assert!(!is_justified("too many requests", put(1), &[began, ended]));
    assert!(!is_justified("too many requests", put(1), &[condition(N2, Condition::Backlog, true)]));
    assert!(!is_justified("timed out", put(1), &[Observation::Disturbed, Observation::Calm]));
}

#[test]
fn the_quota_justifies_only_a_request_that_does_not_fit() {
    assert!(is_justified("database space exceeded", put(800), &[]));
    assert!(!is_justified("database space exceeded", put(500), &[]));
}

#[test]
fn a_connection_is_reset_only_after_the_process_of_its_member_has_ended() {
    let restart = |member| [Observation::Stopped { member }, condition(member, Condition::Down, false)];
    assert!(is_justified("connection reset", put(1), &restart(N1)));
    assert!(!is_justified("connection reset", put(1), &restart(N2)));
}

#[test]
fn a_new_member_refuses_connections_only_until_it_has_started() {
    let started = |member| [true, false].map(|holds| condition(member, Condition::Down, holds));
    assert!(is_justified("connection refused", put(1), &started(N2)));
    assert!(!is_justified("connection refused", put(1), &started(N1)));
}

#[test]
fn a_member_that_becomes_ready_while_it_shuts_down_is_still_shutting_down() {
    let ready = condition(N1, Condition::Down, false);
    assert!(is_justified("server stopped", put(1), &[Observation::Stopping { member: N1 }, ready.clone()]));
    assert!(!is_justified("server stopped", put(1), &[Observation::Stopped { member: N1 }, ready]));
}

#[test]
fn a_watch_outside_the_history_counts_towards_the_limit_of_its_member_until_it_is_closed() {
    for (member, is_closed, is_justified) in [(N1, false, true), (N1, true, false), (N2, false, false)] {
        let mut checkers = suite::Checkers::new(&suite::Config::default()).unwrap();
        checkers.check_rejections(LIMITS);
        let watches = Vec::from_iter((0..LIMITS.watch_streams).map(|_| checkers.open_unrecorded_watch(50, N1)));
        checkers.open_unrecorded_watch(50, member);
        if is_closed {
            checkers.close_unrecorded_watch(60, watches[0].unwrap());
        }
        let message = "evenkeel: too many watch streams".into();
        let error = ClientError { member: N1, sent: 100, rpc: "Watch", request: None, message };
        checkers.observe(Moment::new(110, 0), Observation::Failed(Box::new(error)));
        assert_eq!(checkers.violations().is_empty(), is_justified, "{member}, closed: {is_closed}");
    }
}
