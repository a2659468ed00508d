//! Tests of the access control checker: requests must succeed or be denied according to the user's permissions.

use evenkeel_check::access::{Access, AuthEvent, Change, Login, PermissionType};
use evenkeel_check::history::*;
use evenkeel_check::model::Model;
use evenkeel_check::*;

fn at(time: u64) -> Moment {
    Moment::new(time, time)
}

fn password(password: &str) -> Change {
    Change::Password { user: "app".into(), password: password.into() }
}

fn role(has: bool) -> Change {
    Change::Role { user: "app".into(), role: "r".into(), has }
}

fn login(password: &str, time: u64) -> Login {
    Login { user: "app".into(), password: password.into(), during: time..time + 1, good_until: u64::MAX }
}

fn holds(oracle: &mut Access, time: u64, told: AuthEvent) -> bool {
    oracle.told(at(time), told, &Model::default()).is_ok()
}

/// `app` may read the keys from a to c.
fn oracle() -> Access {
    let mut oracle = Access::new(true);
    let grant =
        Change::Permission { role: "r".into(), keys: KeyRange::span("a", "c"), rights: vec![PermissionType::Read] };
    for (time, change) in (1..).zip([password("one"), role(true), grant, Change::Enable]) {
        assert!(holds(&mut oracle, time, AuthEvent::Changed(Index(time), Revision(1), change)));
    }
    oracle
}

#[test]
fn an_answer_is_judged_by_the_permissions_of_its_revision() {
    let answered = |revision| {
        Outcome::Ok(Header { revision: Revision(revision), ..Header::default() }, Body::Range(RangeReply::default()))
    };
    let [denied, unknown] = [Rejection::Denied, Rejection::NotLoggedIn].map(Outcome::DefinitelyNot);
    for (end, meanwhile, outcome, is_right) in [
        ("c", None, &answered(1), true),
        ("c\0", None, &answered(1), false),
        ("c", None, &denied, false),
        ("\0", None, &denied, true),
        ("c", None, &unknown, false),
        ("c", Some(role(false)), &denied, true),
        ("c", Some(role(false)), &answered(1), true),
        ("c", Some(role(false)), &answered(2), false),
        ("c", Some(password("two")), &answered(2), false),
        ("c", Some(password("two")), &unknown, true),
    ] {
        let mut oracle = oracle();
        let read = Request::Range(Range::of(KeyRange::span("a", end)));
        assert!(holds(&mut oracle, 20, AuthEvent::Calls(OpId(1), MemberId(1), read, Some(login("one", 10)))));
        assert!(meanwhile.clone().is_none_or(|change| holds(
            &mut oracle,
            21,
            AuthEvent::Changed(Index(9), Revision(1), change)
        )));
        let verdict = oracle.returned(at(22), OpId(1), outcome, &Model::default());
        assert_eq!(verdict.is_ok(), is_right, "{end:?} {meanwhile:?} {outcome:?}");
    }
}

#[test]
fn an_old_password_opens_nothing_and_a_watch_ends_with_its_role() {
    let oracle = &mut oracle();
    for (time, change) in [(10, password("two")), (11, role(false))] {
        assert!(holds(oracle, time, AuthEvent::Changed(Index(time), Revision(5), change)));
    }
    let logins = [("one", 9, true), ("one", 12, true), ("two", 12, true), ("two", 12, false)];
    assert_eq!(
        logins.map(|(word, time, ok)| holds(oracle, 20, AuthEvent::LoggedIn(login(word, time), ok))),
        [true, false, true, false]
    );
    assert_eq!(
        [5, 6].map(|revision| holds(oracle, 20, AuthEvent::Saw(Some("app".into()), "a".into(), Revision(revision)))),
        [true, false]
    );
}

#[test]
fn user_not_found_proves_authorization_only_if_the_caller_exists() {
    let deleted = Login { user: "deleted".into(), ..login("one", 10) };
    for (caller, is_right) in [(None, false), (Some(login("one", 10)), false), (Some(deleted), true)] {
        let oracle = &mut oracle();
        let read = Request::Range(Range::of(KeyRange::all()));
        assert!(holds(oracle, 20, AuthEvent::Calls(OpId(1), MemberId(1), read, caller.clone())));
        assert_eq!(holds(oracle, 21, AuthEvent::UserNotFound(OpId(1), "UserGet")), is_right, "{caller:?}");
    }
}

#[test]
fn a_new_user_does_not_inherit_the_watch_of_a_deleted_one() {
    let oracle = &mut oracle();
    let read = Request::Range(Range::of(KeyRange::one("a")));
    assert!(holds(oracle, 11, AuthEvent::Calls(OpId(1), MemberId(1), read.clone(), Some(login("one", 9)))));
    for (time, change) in (12..).zip([Change::DeleteUser { user: "app".into() }, password("two"), role(true)]) {
        assert!(holds(oracle, time, AuthEvent::Changed(Index(time), Revision(5), change)));
    }
    assert!(holds(oracle, 22, AuthEvent::Calls(OpId(2), MemberId(1), read, Some(login("two", 20)))));
    let events = [(1, 5), (1, 6), (2, 6)].map(|(op, revision)| AuthEvent::WatchDelivered(OpId(op), Revision(revision)));
    assert_eq!(events.map(|event| holds(oracle, 30, event)), [true, false, true]);
}

#[test]
fn a_response_without_a_revision_is_judged_by_the_keys_of_its_lease() {
    let lease = LeaseId(7);
    let kept = Outcome::Ok(Header::default(), Body::LeaseKeepAlive { ttl: 5 });
    let denied = Outcome::DefinitelyNot(Rejection::Denied);
    for (key, request, outcome, is_right) in [
        ("b", Request::LeaseKeepAlive { lease }, &kept, false),
        ("b", Request::LeaseKeepAlive { lease: LeaseId(8) }, &kept, true),
        ("b", Request::LeaseTimeToLive { lease, keys: true }, &denied, false),
        ("z", Request::LeaseTimeToLive { lease, keys: true }, &denied, true),
    ] {
        let mut oracle = oracle();
        let mut model = Model::default();
        let live = model::Live { value: "v".into(), created: Revision(2), version: 1, lease };
        model.commit(vec![model::Write { key: key.into(), live: Some(live) }]);
        let calls = AuthEvent::Calls(OpId(1), MemberId(1), request.clone(), Some(login("one", 10)));
        oracle.told(at(20), calls, &model).unwrap();
        assert_eq!(oracle.returned(at(22), OpId(1), outcome, &model).is_ok(), is_right, "{key} {request}");
    }
}

#[test]
fn a_serializable_read_with_a_valid_token_is_not_rejected() {
    let mut oracle = oracle();
    let read = Range { serializable: true, ..Range::of(KeyRange::one("a")) };
    oracle.reached(MemberId(1), Index(4));
    assert!(holds(
        &mut oracle,
        20,
        AuthEvent::Calls(OpId(1), MemberId(1), Request::Range(read), Some(login("one", 10)))
    ));
    let rejected = Outcome::DefinitelyNot(Rejection::NotLoggedIn);
    assert!(oracle.returned(at(22), OpId(1), &rejected, &Model::default()).is_err());
}

#[test]
fn a_token_with_a_fixed_lifetime_must_be_rejected_once_it_has_expired_by_every_clock() {
    let may_succeed = |sent, clock_error, change: Option<Change>| {
        let mut oracle = oracle();
        let read = Request::Range(Range::of(KeyRange::one("a")));
        oracle.expire_tokens_after(100);
        oracle.add_clock_error(clock_error);
        assert!(holds(&mut oracle, sent, AuthEvent::Calls(OpId(1), MemberId(1), read, Some(login("one", 10)))));
        assert!(change.is_none_or(|change| holds(&mut oracle, 200, AuthEvent::Changed(Index(9), Revision(1), change))));
        let header = Header { revision: Revision(1), ..Header::default() };
        let outcome = Outcome::Ok(header, Body::Range(RangeReply::default()));
        oracle.returned(at(300), OpId(1), &outcome, &Model::default()).is_ok()
    };
    assert!(may_succeed(111, 0, None));
    assert!(!may_succeed(112, 0, None));
    assert!(may_succeed(116, 5, None));
    assert!(!may_succeed(117, 5, None));
    assert!(may_succeed(117, 0, Some(Change::Disable)));
}
