//! The rules of the checker of locks and elections.

use evenkeel_check::locks::LockEvent::{self, *};
use evenkeel_check::locks::NAME;

use super::*;

const FIRST: &str = "queue/a/7";
const SECOND: &str = "queue/a/8";

fn first() -> KeyValue {
    KeyValue { lease: LEASE, ..row(FIRST, "v", 2) }
}

fn second() -> KeyValue {
    KeyValue { lease: OTHER_LEASE, ..row(SECOND, "v", 3) }
}

/// Creates a queue with [`FIRST`] at r2 and [`SECOND`] at r3.
fn begin(story: &mut Story) {
    story.checkers.note_unrecorded(&put(FIRST, "v"));
    story.checkers.note_unrecorded(&put(SECOND, "v"));
    story.apply(2, Cause::Unknown, &[written(first())]);
    story.apply(3, Cause::Unknown, &[written(second())]);
}

fn report(story: &mut Story, event: LockEvent) {
    story.see(Observation::Locks(Box::new(event)));
}

/// Creates the queue, and lets its first key acquire the lock at r3. That key is then deleted at r4.
fn hold_and_lose(story: &mut Story, cause: Cause) {
    begin(story);
    report(story, Acquired(LEASE, FIRST.into(), Revision(3)));
    story.apply(4, cause, &[deleted(FIRST)]);
}

#[test]
fn what_a_client_is_told_agrees_with_the_queue_at_that_revision() {
    let acquired = |revision| Acquired(OTHER_LEASE, SECOND.into(), Revision(revision));
    let leader = |revision| Leader(OTHER_LEASE, "queue/a/".into(), second(), Revision(revision));
    for (event, message) in [
        (acquired(4), None),
        (acquired(3), Some(r#"at r3, but the first key of the queue was b"queue/a/7""#)),
        (leader(4), None),
        (leader(3), Some("leads at r3, but the leader was")),
        (Fenced(LEASE, true, Revision(3)), None),
        (Fenced(LEASE, true, Revision(4)), Some("as true, but it was not at r4")),
        (Fenced(LEASE, false, Revision(4)), None),
        (Fenced(LEASE, false, Revision(3)), Some("as false, but it was not at r3")),
        (Released(LEASE, Revision(4)), None),
        (Released(LEASE, Revision(3)), Some("but the key still exists at r3")),
    ] {
        let mut story = Story::new(NAME);
        hold_and_lose(&mut story, Cause::LeaseRevoked(LEASE));
        report(&mut story, event);
        story.reports(message);
    }
}

#[test]
fn a_holder_loses_its_key_only_with_its_lease_or_to_a_delete_of_that_key() {
    const MESSAGE: &str = "at r4, but it has not released it and its lease is alive";
    differs(NAME, MESSAGE, |story, is_wrong| {
        hold_and_lose(story, if is_wrong { Cause::Unknown } else { Cause::LeaseRevoked(LEASE) });
        report(story, Fenced(LEASE, false, Revision(4)));
    });
    differs(NAME, MESSAGE, |story, is_wrong| {
        story.checkers.note_unrecorded(&delete(if is_wrong { SECOND } else { FIRST }));
        hold_and_lose(story, Cause::Unknown);
        report(story, Fenced(LEASE, false, Revision(4)));
    });
    differs(NAME, MESSAGE, |story, is_wrong| {
        story.call(1, delete(if is_wrong { SECOND } else { FIRST }));
        hold_and_lose(story, Cause::Unknown);
        report(story, Fenced(LEASE, false, Revision(4)));
    });
}

#[test]
fn an_observer_sees_only_leaders_in_order() {
    for (leaders, message) in [
        ([first(), second()], None),
        ([first(), first()], Some("twice or out of order")),
        ([second(), first()], Some("twice or out of order")),
    ] {
        let mut story = Story::new(NAME);
        hold_and_lose(&mut story, Cause::LeaseRevoked(LEASE));
        leaders.into_iter().for_each(|leader| report(&mut story, Observed(OTHER_LEASE, leader)));
        story.reports(message);
    }
    differs(NAME, "but that never was the leader", |story, is_wrong| {
        begin(story);
        report(story, Observed(LEASE, if is_wrong { second() } else { first() }));
    });
}

#[test]
fn a_waiter_notices_its_turn_within_eleven_seconds_without_a_fault() {
    const MESSAGE: &str = "but no key has been ahead of it since r3";
    for (lease, key, healed, end, message) in [
        (LEASE, FIRST, 1, 11, None),
        (LEASE, FIRST, 1, 13, Some(MESSAGE)),
        (OTHER_LEASE, SECOND, 1, 13, None),
        (LEASE, FIRST, 5, 15, None),
        (LEASE, FIRST, 5, 17, Some(MESSAGE)),
    ] {
        let mut story = Story::new(NAME);
        begin(&mut story);
        report(&mut story, Waiting(lease, key.into()));
        story.see(Observation::Disturbed);
        story.wait_until(healed);
        story.see(Observation::Calm);
        story.wait_until(end);
        report(&mut story, Waiting(lease, key.into()));
        story.reports(message);
    }
}

#[test]
fn a_waiter_whose_time_has_started_again_must_still_notice_its_turn() {
    differs(NAME, "but no key has been ahead of it since r3", |story, is_wrong| {
        begin(story);
        report(story, Waiting(LEASE, FIRST.into()));
        story.see(Observation::Calm);
        story.wait_until(10);
        report(story, GaveUp(LEASE));
        report(story, Waiting(LEASE, FIRST.into()));
        story.wait_until(if is_wrong { 22 } else { 20 });
        report(story, Waiting(LEASE, FIRST.into()));
    });
}

#[test]
fn an_ordinary_put_excuses_a_write_of_its_own_key_only() {
    differs(NAME, r#"its client has not given the value b"x""#, |story, is_wrong| {
        begin(story);
        story.call(1, leased_put(if is_wrong { SECOND } else { FIRST }, "x", LEASE));
        story.apply(4, Cause::Unknown, &[written(updated(first(), "x", 4))]);
    });
}

#[test]
fn a_put_excuses_a_write_to_a_queue_only_while_it_may_still_be_applied() {
    differs(NAME, "has not given the value", |story, is_wrong| {
        story.checkers.note_unrecorded(&put(FIRST, "v"));
        match is_wrong {
            true => story.reject(1, put(FIRST, "x"), Rejection::Denied),
            false => story.time_out(1, put(FIRST, "x")),
        }
        story.apply(2, Cause::Unknown, &[written(row(FIRST, "x", 2))]);
    });
}

#[test]
fn a_session_is_alive_for_at_most_a_ttl_after_its_last_keep_alive_has_arrived() {
    differs(NAME, "its last renewal was at", |story, is_wrong| {
        report(story, SessionBegan(LEASE));
        story.wait_until(5);
        story.see(Observation::RenewalAsked { member: N1, lease: LEASE });
        story.wait_until(if is_wrong { 16 } else { 14 });
        report(story, Alive(LEASE, TTL));
    });
}
