//! The rules of the lease checker. A lease is granted at 0 s, may expire from 10 s on, and must be gone after 15 s.

use bytes::Bytes;
use evenkeel_check::lease::NAME;

use super::*;

fn revoke(lease: LeaseId) -> Request {
    Request::LeaseRevoke { lease }
}

/// Returns a transaction with one put for each lease.
fn attach_all(leases: &[LeaseId]) -> Request {
    let put = |lease: &LeaseId| {
        let name = Bytes::from(lease.to_string());
        TxnOp::Put(Put { key: name.clone(), value: name, lease: *lease, prev_kv: false })
    };
    Request::Txn(Txn { success: leases.iter().map(put).collect(), ..Txn::default() })
}

fn listed(leases: &[LeaseId]) -> Body {
    Body::LeaseLeases { leases: leases.to_vec() }
}

#[test]
fn a_grant_returns_the_requested_id_and_at_least_the_requested_ttl() {
    for (requested, granted, ttl, message) in [
        (LEASE, LEASE, TTL, None),
        (LEASE, LEASE, TTL + 1, None),
        (LEASE, LEASE, TTL - 1, Some("lease7 was granted for 9 s, but the request was for lease7 and 10 s")),
        (LEASE, OTHER_LEASE, TTL, Some("lease8 was granted for 10 s, but the request was for lease7")),
        (LeaseId::NONE, LEASE, TTL, None),
        (LeaseId::NONE, LeaseId::NONE, TTL, Some("lease0 was granted for 10 s")),
    ] {
        let mut story = Story::new(NAME);
        let request = Request::LeaseGrant { lease: requested, ttl: TTL };
        story.succeed(1, request, 1, Body::LeaseGrant { lease: granted, ttl });
        story.reports(message);
    }
}

#[test]
fn a_lease_that_does_not_exist_has_no_ttl_and_no_keys() {
    const MESSAGE: &str = "was reported with a granted TTL of 0, but the response has keys or a TTL other than -1";
    for (ttl, keys, message) in [(-1, vec![], None), (0, vec![], Some(MESSAGE)), (-1, vec!["a".into()], Some(MESSAGE))]
    {
        let mut story = Story::new(NAME);
        let request = Request::LeaseTimeToLive { lease: LEASE, keys: true };
        story.succeed(1, request, 1, Body::LeaseTimeToLive { ttl, granted: 0, keys });
        story.reports(message);
    }
}

#[test]
fn a_put_finds_a_lease_whose_ttl_has_not_elapsed() {
    for (request, message) in [
        (leased_put("a", "1", LEASE), "lease7 was reported as not found, but its TTL of 10 s"),
        (attach_all(&[LEASE]), "lease7 was reported as not found, but its TTL of 10 s"),
        (attach_all(&[LEASE, OTHER_LEASE]), "of a transaction was reported as not found, but all are alive"),
    ] {
        differs(NAME, message, |story, is_wrong| {
            story.grant(1, LEASE);
            story.wait_until(5);
            story.grant(2, OTHER_LEASE);
            story.wait_until(if is_wrong { 9 } else { 11 });
            story.reject(3, request.clone(), Rejection::LeaseNotFound);
        });
    }
}

#[test]
fn a_revoked_lease_gets_no_keys_and_is_not_reported_as_alive() {
    let attached = Body::Txn(TxnReply { succeeded: true, replies: vec![TxnOpReply::Put(PutReply::default())] });
    let query = Request::LeaseTimeToLive { lease: LEASE, keys: false };
    let alive = Body::LeaseTimeToLive { ttl: 5, granted: TTL, keys: Vec::new() };
    for (request, revision, body, message) in [
        (leased_put("a", "1", LEASE), 2, stored(), "lease7 had a key attached after"),
        (attach_all(&[LEASE]), 2, attached, "lease7 had a key attached after"),
        (query, 1, alive, "lease7 was reported as alive after"),
    ] {
        differs(NAME, message, |story, is_wrong| {
            story.grant(1, LEASE);
            story.grant(2, OTHER_LEASE);
            story.succeed(3, revoke(if is_wrong { LEASE } else { OTHER_LEASE }), 1, Body::LeaseRevoke);
            story.wait_until(5);
            story.succeed(4, request.clone(), revision, body.clone());
        });
    }
}

#[test]
fn a_list_of_all_leases_agrees_with_its_revision() {
    differs(NAME, "is listed by LeaseLeases at r2, but it was revoked at r1", |story, is_wrong| {
        story.grant(1, LEASE);
        story.succeed(2, revoke(LEASE), 1, Body::LeaseRevoke);
        story.put(3, put("a", "1"), 2);
        story.succeed(4, Request::LeaseLeases, if is_wrong { 2 } else { 1 }, listed(&[LEASE]));
    });
    differs(NAME, "lease7 has keys at r2, but LeaseLeases omits it", |story, is_wrong| {
        story.time_out(1, Request::LeaseGrant { lease: LEASE, ttl: TTL });
        story.put(2, leased_put("a", "1", LEASE), 2);
        story.succeed(3, Request::LeaseLeases, if is_wrong { 2 } else { 1 }, listed(&[]));
    });
}

#[test]
fn a_grant_with_an_unknown_outcome_does_not_explain_the_id_zero() {
    differs(NAME, "lease0 (an invalid ID) is listed by LeaseLeases", |story, is_wrong| {
        story.time_out(1, Request::LeaseGrant { lease: LeaseId::NONE, ttl: TTL });
        story.succeed(2, Request::LeaseLeases, 1, listed(&[if is_wrong { LeaseId::NONE } else { LEASE }]));
    });
}

#[test]
fn a_revocation_in_flight_excuses_the_early_end_of_its_own_lease_only() {
    differs(NAME, "lease7 was revoked by the server, but its TTL of 10 s", |story, is_wrong| {
        story.grant(1, LEASE);
        story.call(2, revoke(if is_wrong { OTHER_LEASE } else { LEASE }));
        story.apply(1, Cause::LeaseRevoked(LEASE), &[]);
    });
}

#[test]
fn a_keep_alive_with_an_unknown_outcome_postpones_the_expiry_of_its_own_lease_by_one_ttl() {
    for (renewed, end, message) in [
        (LEASE, 22, None),
        (LEASE, 24, Some("lease7 still exists, but it should have expired by 23 s")),
        (OTHER_LEASE, 22, Some("lease7 still exists, but it should have expired by 15 s")),
    ] {
        let mut story = Story::new(NAME);
        story.grant(1, LEASE);
        story.wait_until(8);
        story.time_out(2, Request::LeaseKeepAlive { lease: renewed });
        story.wait_until(end);
        story.reports(message);
    }
}

#[test]
fn a_fault_or_an_election_postpones_an_expiry_by_one_ttl() {
    for (first, last) in [
        (Observation::Disturbed, Observation::Calm),
        (Observation::SteppedDown { member: N1 }, Observation::Elected { member: N2, term: Term(2) }),
    ] {
        differs(NAME, "lease7 still exists, but it should have expired by 35 s", |story, is_wrong| {
            story.grant(1, LEASE);
            story.see(first.clone());
            story.wait_until(20);
            story.see(last.clone());
            story.wait_until(if is_wrong { 36 } else { 34 });
        });
    }
}

#[test]
fn a_pending_keep_alive_binds_only_the_member_that_received_it() {
    differs(
        NAME,
        "was declared expired by n1, but a keep-alive that the member received in time",
        |story, is_wrong| {
            story.grant(1, LEASE);
            story.wait_until(9);
            story.see(Observation::RenewalAsked { member: if is_wrong { N1 } else { N2 }, lease: LEASE });
            story.wait_until(11);
            story.see(Observation::LeaseExpired { member: N1, lease: LEASE });
        },
    );
}

#[test]
fn a_leader_that_lags_may_declare_an_earlier_grant_expired() {
    differs(NAME, "but a keep-alive that the member received in time", |story, is_wrong| {
        story.grant(1, LEASE);
        story.wait_until(11);
        story.apply(1, Cause::LeaseRevoked(LEASE), &[]);
        story.grant(2, LEASE);
        let member = if is_wrong { N1 } else { N2 };
        story.see(Observation::RenewalAsked { member, lease: LEASE });
        story.see(Observation::LeaseExpired { member, lease: LEASE });
    });
}

#[test]
fn a_denied_keep_alive_renews_nothing() {
    differs(NAME, "should have expired", |story, is_wrong| {
        story.grant(1, LEASE);
        story.wait_until(9);
        match is_wrong {
            true => story.reject(2, Request::LeaseKeepAlive { lease: LEASE }, Rejection::Denied),
            false => story.time_out(2, Request::LeaseKeepAlive { lease: LEASE }),
        }
        story.wait_until(20);
    });
}

#[test]
fn only_a_lease_that_exists_can_be_revoked() {
    differs(NAME, "no client requested this lease", |story, is_wrong| {
        story.grant(1, LEASE);
        story.succeed(2, revoke(if is_wrong { OTHER_LEASE } else { LEASE }), 1, Body::LeaseRevoke);
    });
    differs(NAME, "it was already gone", |story, is_wrong| {
        story.grant(1, LEASE);
        story.succeed(2, revoke(LEASE), 1, Body::LeaseRevoke);
        match is_wrong {
            true => story.succeed(3, revoke(LEASE), 1, Body::LeaseRevoke),
            false => story.reject(3, revoke(LEASE), Rejection::LeaseNotFound),
        }
    });
}

#[test]
fn a_rollback_does_not_hide_a_wrong_list_of_keys() {
    differs(NAME, "was reported with the keys", |story, is_wrong| {
        story.checkers.expect_rollback();
        story.grant(1, LEASE);
        let keys = Vec::from_iter(is_wrong.then(|| "a".into()));
        let request = Request::LeaseTimeToLive { lease: LEASE, keys: true };
        story.succeed(2, request, 1, Body::LeaseTimeToLive { ttl: TTL - 1, granted: TTL, keys });
        story.roll_back(1);
    });
}
