//! The rules and the excuses of the access control checker.

use std::collections::BTreeSet;

use evenkeel_check::access::PermissionType::{self, Read, Write};
use evenkeel_check::access::{AuthEvent, Change, Fact, Login, NAME};
use evenkeel_check::excuses::Cause as Excuse;
use evenkeel_check::rejections::Condition;

use super::*;

const NOT_AUTHORIZED: &str = "of user app succeeded, but the user was not authorized";
const TOKEN_WAS_VALID: &str = "was rejected as unauthenticated, but its token was valid";

fn report(story: &mut Story, event: AuthEvent) {
    story.see(Observation::Users(Box::new(event)));
}

/// Lets n1 apply a change of the users or roles.
fn change(story: &mut Story, change: Change) {
    story.apply(1, Cause::Unknown, &[]);
    report(story, AuthEvent::Changed(story.index, Revision(1), change));
}

fn permit(story: &mut Story, key: &'static str, rights: &[PermissionType]) {
    change(story, Change::Permission { role: "r".into(), keys: KeyRange::one(key), rights: rights.to_vec() });
}

/// Enables authentication, and returns a login of the user `app`, whose role `r` has these rights for the key `a`.
fn begin(story: &mut Story, rights: &[PermissionType]) -> Login {
    change(story, Change::Password { user: "app".into(), password: "one".into() });
    change(story, Change::AddRole { role: "r".into() });
    change(story, Change::Role { user: "app".into(), role: "r".into(), has: true });
    permit(story, "a", rights);
    change(story, Change::Enable);
    let during = story.tick().nanos..story.tick().nanos;
    Login { user: "app".into(), password: "one".into(), during, good_until: u64::MAX }
}

/// Sends op1 with the token of `login`.
fn call_as(story: &mut Story, login: Login, member: MemberId, request: Request) {
    story.see(Observation::Call { op: OpId(1), client: ClientId(1), member, request: request.clone() });
    report(story, AuthEvent::Calls(OpId(1), member, request, Some(login)));
}

fn serializable_get() -> Request {
    Request::Range(Range { serializable: true, ..Range::of(KeyRange::one("a")) })
}

#[test]
fn an_applied_request_needs_every_right_that_it_may_use() {
    let keys = || KeyRange::one("a");
    let put = |prev_kv| Put { key: "a".into(), prev_kv, ..Put::default() };
    let delete = |prev_kv| DeleteRange { keys: keys(), prev_kv };
    let compares = vec![Compare { keys: keys(), relation: Relation::Equal, target: Target::Version(0) }];
    let otherwise = |op| Txn { failure: vec![op], ..Txn::default() };
    let nested = TxnOp::Txn(Box::new(otherwise(TxnOp::Put(put(false)))));
    for (request, enough, too_few) in [
        (Request::Put(put(false)), &[Write][..], &[Read]),
        (Request::Put(put(true)), &[Read, Write], &[Write]),
        (Request::DeleteRange(delete(false)), &[Write], &[Read]),
        (Request::DeleteRange(delete(true)), &[Read, Write], &[Write]),
        (Request::Txn(Txn { compares, ..Txn::default() }), &[Read], &[Write]),
        (Request::Txn(otherwise(TxnOp::Range(Range::of(keys())))), &[Read], &[Write]),
        (Request::Txn(otherwise(TxnOp::DeleteRange(delete(false)))), &[Write], &[Read]),
        (Request::Txn(otherwise(nested)), &[Write], &[Read]),
    ] {
        differs(NAME, "op1 of user app was applied, but the user was not authorized", |story, is_wrong| {
            let login = begin(story, if is_wrong { too_few } else { enough });
            call_as(story, login, N1, request.clone());
            story.apply(1, Cause::Operation(OpId(1)), &[]);
        });
    }
}

#[test]
fn a_request_for_a_lease_needs_a_right_for_its_keys() {
    let with_keys = Body::LeaseTimeToLive { ttl: TTL, granted: TTL, keys: vec!["z".into()] };
    for (request, revision, body, enough, too_few) in [
        (leased_put("a", "2", LEASE), 3, stored(), Write, Read),
        (Request::LeaseRevoke { lease: LEASE }, 3, Body::LeaseRevoke, Write, Read),
        (Request::LeaseTimeToLive { lease: LEASE, keys: true }, 2, with_keys, Read, Write),
    ] {
        differs(NAME, NOT_AUTHORIZED, |story, is_wrong| {
            let login = begin(story, &[Write]);
            permit(story, "z", &[if is_wrong { too_few } else { enough }]);
            story.call(2, leased_put("z", "1", LEASE));
            story.apply(2, Cause::Unknown, &[written(KeyValue { lease: LEASE, ..row("z", "1", 2) })]);
            call_as(story, login, N1, request.clone());
            story.apply(revision, Cause::Unknown, &[]);
            story.respond(1, revision, body.clone());
        });
    }
}

#[test]
fn only_root_compacts_while_authentication_is_enabled() {
    differs(NAME, NOT_AUTHORIZED, |story, is_wrong| {
        let login = begin(story, &[Read, Write]);
        if !is_wrong {
            change(story, Change::Disable);
        }
        call_as(story, login, N1, Request::Compact { revision: Revision(1) });
        story.respond(1, 1, Body::Compact);
    });
}

#[test]
fn an_administrative_rpc_is_not_authorized_for_an_ordinary_user() {
    differs(NAME, "n1 authorized UserList for a caller who may not use it", |story, is_wrong| {
        let login = begin(story, &[Read, Write]);
        call_as(story, login, N1, get("a"));
        report(story, AuthEvent::Privileged(OpId(1), "UserList", is_wrong));
    });
}

#[test]
fn an_auth_rpc_reports_only_what_is_true() {
    let names = |name: &str| BTreeSet::from([name.to_owned()]);
    let permissions = |right| Fact::PermissionsOf("r".into(), [(KeyRange::one("a"), vec![right])].into());
    let lacks = |key: &'static str| Fact::LacksPermission("r".into(), KeyRange::one(key));
    for (truth, lie) in [
        (Fact::Enabled(true), Fact::Enabled(false)),
        (Fact::Users(names("app")), Fact::Users(names("other"))),
        (Fact::Roles(names("r")), Fact::Roles(names("other"))),
        (Fact::HasUser("app".into(), true), Fact::HasUser("app".into(), false)),
        (Fact::HasRole("r".into(), true), Fact::HasRole("r".into(), false)),
        (Fact::RolesOf("app".into(), names("r")), Fact::RolesOf("app".into(), names("other"))),
        (Fact::LacksRole("app".into(), "other".into()), Fact::LacksRole("app".into(), "r".into())),
        (permissions(Read), permissions(Write)),
        (lacks("b"), lacks("a")),
    ] {
        differs(NAME, &format!("an Auth RPC reported {lie:?}, but that was not true"), |story, is_wrong| {
            begin(story, &[Read]);
            report(story, AuthEvent::Stated(story.now.nanos, if is_wrong { &lie } else { &truth }.clone()));
        });
    }
}

#[test]
fn a_watch_is_denied_only_without_the_right_to_read() {
    differs(NAME, "op1 of user app was denied, but the user was authorized", |story, is_wrong| {
        let login = begin(story, &[if is_wrong { Read } else { Write }]);
        call_as(story, login, N1, get("a"));
        report(story, AuthEvent::WatchEnded(OpId(1), Some(Rejection::Denied)));
    });
}

#[test]
fn a_full_or_corrupt_disk_excuses_old_permissions_on_its_member_for_fifteen_seconds() {
    for (condition, member, sent, excuse) in [
        (Condition::DiskFull, N1, 24, Some(Excuse::FullDisk)),
        (Condition::DiskFull, N1, 26, None),
        (Condition::DiskFull, N2, 24, None),
        (Condition::Corrupt, N1, 24, Some(Excuse::Corruption)),
        (Condition::Corrupt, N1, 26, None),
        (Condition::Corrupt, N2, 24, None),
        (Condition::Fault, N1, 24, None),
    ] {
        let mut story = Story::new(NAME);
        let login = begin(&mut story, &[Read]);
        permit(&mut story, "a", &[]);
        story.see(Observation::Condition { member, condition, holds: true });
        story.wait_until(10);
        story.see(Observation::Condition { member, condition, holds: false });
        story.wait_until(sent);
        call_as(&mut story, login, N1, serializable_get());
        story.respond(1, 1, rows(&[]));
        assert_eq!(story.checkers.tally().get(&("access: current permissions", excuse)), Some(&1));
        story.reports(excuse.is_none().then_some(NOT_AUTHORIZED));
    }
}

#[test]
fn an_unapplied_entry_excuses_a_rejected_token_only_for_a_local_read_on_the_lagging_member() {
    for (member, has_caught_up, request, message) in [
        (N2, false, serializable_get(), None),
        (N2, true, serializable_get(), Some(TOKEN_WAS_VALID)),
        (N1, false, serializable_get(), Some(TOKEN_WAS_VALID)),
        (N2, false, get("a"), Some(TOKEN_WAS_VALID)),
    ] {
        let mut story = Story::new(NAME);
        let login = begin(&mut story, &[Read]);
        if has_caught_up {
            let applied = Applied { index: story.index, revision: Revision(1), ..Applied::default() };
            story.see(Observation::Applied { member: N2, applied });
        }
        call_as(&mut story, login, member, request);
        story.end(1, Outcome::DefinitelyNot(Rejection::NotLoggedIn));
        story.reports(message);
    }
}

#[test]
fn a_restart_invalidates_only_the_earlier_tokens_of_its_member() {
    let restart = |member| Observation::Booted { member, found: Default::default() };
    for (before_login, after_login, message) in [(N2, N1, None), (N1, N2, Some(TOKEN_WAS_VALID))] {
        let mut story = Story::new(NAME);
        story.see(restart(before_login));
        let login = begin(&mut story, &[Read]);
        story.see(restart(after_login));
        call_as(&mut story, login, N1, get("a"));
        story.end(1, Outcome::DefinitelyNot(Rejection::NotLoggedIn));
        story.reports(message);
    }
}

#[test]
fn a_restart_of_another_member_explains_a_rejected_token_only_while_the_member_forwards() {
    for (forwarder, until, request, message) in [
        (N1, 40, get("a"), None),
        (N1, 40, serializable_get(), Some(TOKEN_WAS_VALID)),
        (N1, 20, get("a"), Some(TOKEN_WAS_VALID)),
        (N2, 40, get("a"), Some(TOKEN_WAS_VALID)),
    ] {
        let mut story = Story::new(NAME);
        let login = begin(&mut story, &[Read]);
        story.see(Observation::Booted { member: N2, found: Default::default() });
        story.wait_until(40);
        story.checkers.excuse(Excuse::Forwarding, forwarder.into(), until * NANOS_PER_SECOND);
        call_as(&mut story, login, N1, request);
        story.end(1, Outcome::DefinitelyNot(Rejection::NotLoggedIn));
        story.reports(message);
    }
}
