//! The rules of the linearizability checker.

use evenkeel_check::linearizable::{FinalRead, NAME};

use super::*;

fn compact(revision: i64) -> Request {
    Request::Compact { revision: Revision(revision) }
}

fn get_at(key: &'static str, revision: i64) -> Request {
    Request::Range(Range { revision: Revision(revision), ..Range::of(KeyRange::one(key)) })
}

fn one_deleted() -> Body {
    Body::DeleteRange(DeleteReply { deleted: 1, prev_kvs: Vec::new() })
}

/// Puts `a` at r2 and `b` at r3, with op1 and op2.
fn two_keys(story: &mut Story) {
    story.put(1, put("a", "1"), 2);
    story.put(2, put("b", "2"), 3);
}

/// Continues [`two_keys`] with a delete of each key that times out, so only the final search can find the owner of r4.
fn two_unknown_deletes(story: &mut Story) {
    two_keys(story);
    story.time_out(3, delete("a"));
    story.time_out(4, delete("b"));
}

#[test]
fn a_malformed_history_is_blamed_on_the_test_harness() {
    differs(NAME, r#"op2 puts the value b"1", which is not unique"#, |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.call(2, put("b", if is_wrong { "1" } else { "2" }));
    });
    differs(NAME, "op1 was called twice", |story, is_wrong| {
        story.call(1, get("a"));
        story.call(if is_wrong { 1 } else { 2 }, get("a"));
    });
    differs(NAME, "op2 returned without having been called", |story, is_wrong| {
        story.call(1, get("a"));
        story.respond(if is_wrong { 2 } else { 1 }, 1, rows(&[]));
    });
    differs(NAME, "has a response of the wrong type", |story, is_wrong| {
        story.succeed(1, get("a"), 1, if is_wrong { stored() } else { rows(&[]) });
    });
}

#[test]
fn a_read_is_not_older_than_the_empty_store_or_an_applied_entry() {
    differs(NAME, "op1 saw r0, but the store was at r1", |story, is_wrong| {
        story.succeed(1, get("a"), if is_wrong { 0 } else { 1 }, rows(&[]));
    });
    differs(NAME, "op2 saw r1, but n1 had applied r2", |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
        story.succeed(2, get("b"), if is_wrong { 1 } else { 2 }, rows(&[]));
    });
}

#[test]
fn a_write_does_not_create_a_revision_that_was_seen_before_its_call() {
    differs(NAME, "op3 created r2, but op2 had returned r3", |story, is_wrong| {
        two_keys(story);
        story.put(3, put("c", "3"), if is_wrong { 2 } else { 4 });
    });
    differs(NAME, "op3 created r2, but op2 had returned r2", |story, is_wrong| {
        story.call(1, put("a", "early"));
        story.succeed(2, get("b"), 2, rows(&[]));
        story.call(3, put("a", "late"));
        story.apply(2, Cause::Unknown, &[written(row("a", if is_wrong { "late" } else { "early" }, 2))]);
    });
}

#[test]
fn a_final_read_has_the_newest_revision_and_its_keys() {
    differs(NAME, "the final read on n1 saw r1, but r2 had been seen", |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        let (revision, kvs) = if is_wrong { (1, vec![]) } else { (2, vec![row("a", "1", 2)]) };
        story.finish.reads.push(FinalRead { header: header(revision), kvs });
    });
    differs(NAME, "count is 0 instead of 1", |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        let kvs = if is_wrong { vec![] } else { vec![row("a", "1", 2)] };
        story.finish.reads.push(FinalRead { header: header(2), kvs });
    });
}

#[test]
fn a_response_has_a_revision_that_a_member_has_applied() {
    differs(NAME, "op2 returned r3, but no member has applied that revision", |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
        story.succeed(2, get("b"), if is_wrong { 3 } else { 2 }, rows(&[]));
    });
}

#[test]
fn a_response_equals_that_of_the_reference_model() {
    differs(NAME, "the flag `more` is true instead of false", |story, is_wrong| {
        story.succeed(1, get("a"), 1, Body::Range(RangeReply { more: is_wrong, ..RangeReply::default() }));
    });
    differs(NAME, "the request should have been rejected", |story, is_wrong| {
        story.succeed(1, get_at("a", if is_wrong { 2 } else { 1 }), 1, rows(&[]));
    });
    differs(NAME, "op2 returned a wrong result at r3: DeleteRange", |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        story.succeed(2, delete(if is_wrong { "b" } else { "a" }), 3, one_deleted());
    });
}

#[test]
fn no_write_creates_the_first_revision() {
    // An empty transaction is serializable, so the rule of real-time order does not report it first.
    differs(NAME, "op1 returned r1, but no write can create that revision", |story, is_wrong| {
        let replies = if is_wrong { vec![TxnOpReply::Put(PutReply::default())] } else { vec![] };
        story.succeed(1, Request::Txn(Txn::default()), 1, Body::Txn(TxnReply { succeeded: true, replies }));
    });
}

#[test]
fn every_value_was_put_by_a_client() {
    differs(NAME, r#"b"a" has the value b"2" at r2, but no client put that value"#, |story, is_wrong| {
        story.time_out(1, put("a", if is_wrong { "1" } else { "2" }));
        story.succeed(2, get("a"), 2, rows(&[row("a", "2", 2)]));
    });
    differs(NAME, r#"r2 contains the value b"2", but no client put that value"#, |story, is_wrong| {
        story.time_out(1, put("a", if is_wrong { "1" } else { "2" }));
        story.apply(2, Cause::Unknown, &[written(row("a", "2", 2))]);
    });
}

#[test]
fn a_revision_after_a_gap_has_one_owner() {
    let begin = |story: &mut Story| {
        story.call(1, put("gap", "1"));
        story.call(2, put("a", "2"));
        story.call(3, put("b", "3"));
        story.respond(2, 3, stored());
    };
    differs(NAME, "op3 and op2 both created r3", |story, is_wrong| {
        begin(story);
        story.respond(3, if is_wrong { 3 } else { 4 }, stored());
    });
    differs(NAME, "op3 and op2 both created r3", |story, is_wrong| {
        begin(story);
        story.succeed(4, get("b"), 4, rows(&[row("b", "3", if is_wrong { 3 } else { 4 })]));
    });
}

#[test]
fn a_write_returns_the_revision_at_which_it_was_applied() {
    differs(NAME, "op1 created r2, but it returned r3", |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.call(2, put("b", "2"));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
        story.apply(3, Cause::Unknown, &[written(row("b", "2", 3))]);
        story.respond(1, if is_wrong { 3 } else { 2 }, stored());
    });
    differs(NAME, "r3 was created by op1, but that operation returned a different revision", |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        story.call(2, put("a", "2"));
        let again = updated(row("a", "1", 2), if is_wrong { "1" } else { "2" }, 3);
        story.apply(3, Cause::Unknown, &[written(again)]);
    });
}

#[test]
fn a_rejected_write_is_applied_neither_before_nor_after_its_rejection() {
    const MESSAGE: &str = "op1 was rejected with an error that rules out any effect, but it created r2";
    let outcome = |is_rejected| match is_rejected {
        true => Outcome::DefinitelyNot(Rejection::Overloaded),
        false => Outcome::Unknown(UnknownReason::Timeout),
    };
    differs(NAME, MESSAGE, |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
        story.end(1, outcome(is_wrong));
    });
    differs(NAME, MESSAGE, |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.end(1, outcome(is_wrong));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
    });
}

#[test]
fn a_revision_has_the_writes_of_its_operation() {
    differs(NAME, "r2 was created by op1, which should have changed", |story, is_wrong| {
        story.time_out(1, put("a", "1"));
        story.apply(2, Cause::Operation(OpId(1)), &[written(row(if is_wrong { "b" } else { "a" }, "1", 2))]);
    });
    // The response arrives after its revision was replayed.
    differs(NAME, "op3 created r4 and should have changed", |story, is_wrong| {
        two_keys(story);
        story.call(3, delete("a"));
        story.apply(4, Cause::Unknown, &[deleted(if is_wrong { "b" } else { "a" })]);
        story.respond(3, 4, one_deleted());
    });
    // The response arrives before its revision can be replayed.
    differs(NAME, "op2 created r3 and should have changed", |story, is_wrong| {
        story.call(1, put("gap", "1"));
        story.call(2, put("a", "2"));
        story.apply(3, Cause::Unknown, &[written(row(if is_wrong { "b" } else { "a" }, "2", 3))]);
        story.respond(2, 3, stored());
    });
}

#[test]
fn all_members_make_the_same_writes() {
    differs(NAME, "on one member and", |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.apply(2, Cause::Unknown, &[written(row("a", "1", 2))]);
        let writes = Some(vec![written(row("a", if is_wrong { "2" } else { "1" }, 2))]);
        let applied = Applied { index: story.index, revision: Revision(2), writes, ..Applied::default() };
        story.see(Observation::Applied { member: N2, applied });
    });
}

#[test]
fn each_deletion_needs_a_request_of_its_own_or_an_expired_lease() {
    differs(NAME, r#"r3 deletes b"a", but no request or lease expiry accounts"#, |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        story.time_out(2, delete(if is_wrong { "b" } else { "a" }));
        story.apply(3, Cause::Unknown, &[deleted("a")]);
    });
    differs(NAME, r#"r5 deletes b"a", but no request or lease expiry accounts"#, |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        story.time_out(2, put("a", "2"));
        story.time_out(3, delete("a"));
        story.time_out(4, delete(if is_wrong { "b" } else { "a" }));
        story.apply(3, Cause::Unknown, &[deleted("a")]);
        story.apply(4, Cause::Unknown, &[written(row("a", "2", 4))]);
        story.apply(5, Cause::Unknown, &[deleted("a")]);
    });
    differs(NAME, r#"r3 deletes b"a", but no request or lease expiry accounts"#, |story, is_wrong| {
        story.grant(1, LEASE);
        story.put(2, leased_put("a", "1", LEASE), 2);
        story.wait_until(if is_wrong { 9 } else { 11 });
        story.apply(3, Cause::Unknown, &[deleted("a")]);
    });
}

#[test]
fn a_revocation_deletes_all_keys_of_its_lease() {
    differs(NAME, "revoking lease7 at r4 deleted", |story, is_wrong| {
        story.grant(1, LEASE);
        story.put(2, leased_put("a", "1", LEASE), 2);
        story.put(3, leased_put("b", "2", if is_wrong { LEASE } else { LeaseId::NONE }), 3);
        story.apply(4, Cause::LeaseRevoked(LEASE), &[deleted("a")]);
    });
    differs(NAME, r#"op3 revoked lease7 and returned r2, but b"a" is still attached"#, |story, is_wrong| {
        story.grant(1, LEASE);
        story.put(2, leased_put("a", "1", LEASE), 2);
        story.succeed(3, Request::LeaseRevoke { lease: LEASE }, if is_wrong { 2 } else { 3 }, Body::LeaseRevoke);
    });
}

#[test]
fn a_delete_does_not_return_the_revision_of_a_revocation() {
    differs(NAME, "op3 returned r3, but that revision was created by the revocation of a lease", |story, is_wrong| {
        story.grant(1, LEASE);
        story.put(2, leased_put("a", "1", LEASE), 2);
        story.call(3, delete("a"));
        let cause = if is_wrong { Cause::LeaseRevoked(LEASE) } else { Cause::Operation(OpId(3)) };
        story.apply(3, cause, &[deleted("a")]);
        story.respond(3, 3, one_deleted());
    });
}

#[test]
fn the_final_search_uses_each_operation_once() {
    differs(NAME, "r6 exists, but no request or lease expiry can have created it", |story, is_wrong| {
        two_unknown_deletes(story);
        story.succeed(5, get("c"), if is_wrong { 6 } else { 5 }, rows(&[]));
    });
    differs(NAME, "op5 took effect twice, the second time at r6", |story, is_wrong| {
        two_unknown_deletes(story);
        story.time_out(5, put("c", "3"));
        story.time_out(6, put("c", "4"));
        story.succeed(7, get("c"), 5, rows(&[row("c", "3", 5)]));
        story.succeed(8, get("c"), 6, rows(&[updated(row("c", "3", 5), if is_wrong { "3" } else { "4" }, 6)]));
    });
}

#[test]
fn the_final_search_fails_if_no_order_explains_a_read() {
    differs(NAME, "op5 returned a wrong result at r4: count is 0 instead of 1", |story, is_wrong| {
        two_unknown_deletes(story);
        story.succeed(5, Request::Range(Range::of(KeyRange::all())), if is_wrong { 4 } else { 5 }, rows(&[]));
    });
}

#[test]
fn a_compaction_lies_between_the_previous_one_and_the_current_revision() {
    differs(NAME, "op4 compacted to r2, but a compaction to r2 had completed", |story, is_wrong| {
        two_keys(story);
        story.succeed(3, compact(2), 3, Body::Compact);
        story.succeed(4, compact(if is_wrong { 2 } else { 3 }), 3, Body::Compact);
    });
    differs(NAME, "op3 compacted to r4, but its response has the lower revision r3", |story, is_wrong| {
        two_keys(story);
        story.succeed(3, compact(if is_wrong { 4 } else { 3 }), 3, Body::Compact);
    });
}

#[test]
fn only_a_request_for_a_compacted_revision_is_rejected_as_compacted() {
    const NOT_BEYOND: &str = "was rejected as compacted, but no compaction beyond that revision was requested";
    for (request, message) in [
        (get_at("a", 1), None),
        (get_at("a", 2), Some(NOT_BEYOND)),
        (get("a"), Some("op4 was rejected as compacted, but the request specifies no revision")),
        (compact(2), None),
        (compact(3), Some(NOT_BEYOND)),
    ] {
        let mut story = Story::new(NAME);
        two_keys(&mut story);
        story.succeed(3, compact(2), 3, Body::Compact);
        story.reject(4, request, Rejection::Compacted);
        story.reports(message);
    }
}

#[test]
fn a_rollback_leads_to_the_state_of_a_known_revision() {
    differs(NAME, "the cluster is rolled back to r4, which the reference model does not have", |story, is_wrong| {
        story.checkers.expect_rollback();
        two_keys(story);
        story.roll_back(if is_wrong { 4 } else { 3 });
    });
    differs(NAME, "count is 0 instead of 1", |story, is_wrong| {
        story.checkers.expect_rollback();
        two_keys(story);
        story.roll_back(2);
        story.succeed(3, get(if is_wrong { "a" } else { "b" }), 2, rows(&[]));
    });
}

#[test]
fn a_serializable_read_of_the_newest_state_is_never_in_the_future() {
    differs(NAME, "rejected as requesting a future revision", |story, is_wrong| {
        story.put(1, put("a", "1"), 2);
        let revision = Revision(if is_wrong { 0 } else { 2 });
        let read = Range { serializable: true, revision, ..Range::of(KeyRange::all()) };
        story.reject(2, Request::Range(read), Rejection::FutureRevision);
    });
}
