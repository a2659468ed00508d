//! Tests that an excuse covers only its scope and its time, and that it is counted.

use evenkeel_check::excuses::{Cause, Excuses, ONGOING, Scope};
use evenkeel_check::history::*;
use evenkeel_check::rejections::{ClientError, Condition, Limits};
use evenkeel_check::*;

const N1: MemberId = MemberId(1);
const N2: MemberId = MemberId(2);

#[test]
fn an_excuse_covers_its_scope_until_it_ends() {
    let mut excuses = Excuses::default();
    excuses.grant(Cause::Fault, N1.into(), ONGOING);
    let covers =
        |excuses: &Excuses, member: MemberId, since| excuses.find(&[Cause::Fault], member.into(), since).is_some();
    assert!(covers(&excuses, N1, 9) && covers(&excuses, MemberId::ANY, 9) && !covers(&excuses, N2, 0));
    assert_eq!(excuses.find(&[Cause::Election], Scope::Cluster, 0), None);
    excuses.end(Cause::Fault, N1.into(), 5);
    assert!(covers(&excuses, N1, 5) && !covers(&excuses, N1, 6));
    excuses.grant(Cause::Fault, Scope::Cluster, 7);
    assert!(covers(&excuses, N2, 7) && !covers(&excuses, N2, 8));
}

/// Returns the checkers after n1 has returned this error between the times 100 and 110.
fn after_error(message: &str, before: impl FnOnce(&mut Checkers)) -> Checkers {
    let mut checkers = Checkers::new(&Config::default()).unwrap();
    checkers.check_rejections(Limits {
        quota_bytes: None,
        leases: 9,
        watchers: 9,
        watchers_per_stream: 9,
        watch_streams: 9,
        memory_bytes: 8 << 20,
        settle_nanos: 10,
        is_lossy: true,
    });
    checkers.track_losses();
    checkers.scope_faults();
    checkers.observe(Moment::new(1, 0), Observation::Disturbed);
    before(&mut checkers);
    let request = Some(Request::Range(Range::of(KeyRange::all())));
    let error = ClientError { member: N1, sent: 100, rpc: "Range", request, message: message.into() };
    checkers.observe(Moment::new(110, 9), Observation::Failed(Box::new(error)));
    checkers
}

#[test]
fn an_outage_needs_a_recent_excuse_of_its_kind_for_its_member() {
    for (message, cause, scope, until, is_excused) in [
        ("request timed out", Cause::Fault, N1.into(), 95, true),
        ("request timed out", Cause::Fault, Scope::Cluster, 95, true),
        ("request timed out", Cause::Fault, N1.into(), 80, false),
        ("request timed out", Cause::Fault, N2.into(), ONGOING, false),
        ("request timed out", Cause::MessageLoss, N1.into(), 95, true),
        ("leader changed", Cause::MessageLoss, N1.into(), 95, false),
        ("connection reset", Cause::MessageLoss, N1.into(), 95, false),
        ("connection reset", Cause::DeadConnection, N1.into(), ONGOING, true),
        ("connection reset", Cause::DeadConnection, N1.into(), 95, false),
        ("the connection has ended: unexpected end of file", Cause::DeadConnection, N1.into(), ONGOING, false),
    ] {
        let checkers = after_error(message, |checkers| checkers.excuse(cause, scope, until));
        assert_eq!(checkers.violations().is_empty(), is_excused, "{message} {cause:?} {scope:?} {until}");
        assert_eq!(checkers.tally()[&("rejections: no outage", is_excused.then_some(cause))], 1);
    }
}

#[test]
fn corruption_and_an_older_build_explain_an_error_only_while_they_last() {
    let corrupt = |holds| Observation::Condition { member: N1, condition: Condition::Corrupt, holds };
    for has_ended in [false, true] {
        let checkers = after_error("corrupt cluster", |checkers| {
            checkers.observe(Moment::new(2, 1), corrupt(true));
            checkers.observe(Moment::new(50, 2), corrupt(!has_ended));
        });
        assert_eq!(checkers.violations().len(), usize::from(has_ended));
        let until = if has_ended { 50 } else { ONGOING };
        let checkers = after_error("n2 runs an older build", |it| it.excuse(Cause::OlderBuild, N2.into(), until));
        assert_eq!(checkers.violations().len(), usize::from(has_ended));
    }
}

#[test]
fn an_excuse_is_ended_only_for_its_own_scope_and_a_second_end_does_not_extend_it() {
    let mut excuses = Excuses::default();
    excuses.set(Cause::Fault, N1.into(), true, 1);
    excuses.set(Cause::Fault, N2.into(), true, 1);
    excuses.set(Cause::Fault, N1.into(), false, 5);
    excuses.set(Cause::Fault, N1.into(), false, 9);
    assert_eq!(excuses.end_of(Cause::Fault, N1.into()), Some(5));
    assert_eq!(excuses.end_of(Cause::Fault, N2.into()), Some(ONGOING));
    excuses.forget(Cause::Fault, N2.into());
    assert_eq!(excuses.end_of(Cause::Fault, N2.into()), None);
    assert_eq!(excuses.end_of(Cause::Fault, Scope::Cluster), Some(5));
}

#[test]
fn corruption_of_another_member_explains_a_failed_read_only_while_the_member_forwards() {
    for (forwarder, is_excused) in [(N1, true), (N2, false)] {
        let checkers = after_error("corrupt cluster", |checkers| {
            checkers.excuse(Cause::Corruption, N2.into(), ONGOING);
            checkers.excuse(Cause::Forwarding, forwarder.into(), ONGOING);
        });
        assert_eq!(checkers.violations().is_empty(), is_excused, "{forwarder}");
    }
}
