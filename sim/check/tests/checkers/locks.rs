//! Tests of the checker of locks and sessions.

use evenkeel_check::linearizable::Linearizable;
use evenkeel_check::locks::{LockEvent, Locks};
use evenkeel_check::*;

const LEASE: LeaseId = LeaseId(7);

fn second(number: u64) -> Moment {
    Moment::new(number * 1_000_000_000, number)
}

#[test]
fn a_session_is_not_alive_after_its_lease_has_ended() {
    let (mut locks, truth) = (Locks::new(0), Linearizable::new(0));
    locks.observe(second(1), LockEvent::Alive(LEASE, 2), None, &truth).unwrap();
    locks.lease_ended(second(2), LEASE);
    let violation = locks.observe(second(3), LockEvent::Alive(LEASE, 2), None, &truth).unwrap_err();
    assert!(violation.to_string().contains("claims to be alive"), "{violation}");
}

#[test]
fn a_lock_is_not_acquired_with_a_key_that_does_not_exist() {
    let (mut locks, truth) = (Locks::new(0), Linearizable::new(0));
    let acquired = LockEvent::Acquired(LEASE, "queue/a/7".into(), truth.model().head());
    let violation = locks.observe(second(1), acquired, None, &truth).unwrap_err();
    assert!(violation.to_string().contains("the first key of the queue was"), "{violation}");
}
