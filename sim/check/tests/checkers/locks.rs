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
    let mut locks = Locks::new(0);
    let truth = Linearizable::new(0);
    locks.observe(second(1), LockEvent::Alive(LEASE, 2), None, &truth).unwrap();
    locks.lease_ended(second(2), LEASE);
    let violation = locks.observe(second(3), LockEvent::Alive(LEASE, 2), None, &truth).unwrap_err();
    assert!(violation.to_string().contains("claims to be alive"), "{violation}");
}

#[test]
fn a_lock_is_not_acquired_with_a_key_that_does_not_exist() {
    let mut locks = Locks::new(0);
    let truth = Linearizable::new(0);
    let acquired = LockEvent::Acquired(LEASE, "queue/a/7".into(), truth.model().head());
    let violation = locks.observe(second(1), acquired, None, &truth).unwrap_err();
    assert!(violation.to_string().contains("the first key of the queue was"), "{violation}");
}

#[test]
fn a_write_for_a_client_has_its_key_its_value_and_its_lease() {
    let write = |key: &'static str, value: &'static str, lease| model::Write {
        key: key.into(),
        live: Some(model::Live { value: value.into(), created: Revision(2), version: 1, lease }),
    };
    for (writes, wrong) in [
        (vec![write("queue/a/7", "v", LEASE)], None),
        (vec![write("queue/b/7", "v", LEASE)], Some("no client has asked")),
        (vec![write("queue/a/7", "", LEASE)], Some("has not given the value")),
        (vec![write("queue/a/7", "v", LeaseId::NONE)], Some("instead of the lease in its name")),
        (vec![write("queue/a/7", "v", LEASE), write("queue/a/8", "v", LEASE)], Some("another key")),
    ] {
        let mut checkers = suite::Checkers::new(&suite::Config::default()).unwrap();
        let put = history::Put { key: "queue/a/7".into(), value: "v".into(), ..Default::default() };
        checkers.note_unrecorded(&history::Request::Put(put));
        let applied = observation::Applied { revision: Revision(2), writes: Some(writes), ..Default::default() };
        checkers.observe(second(1), Observation::Applied { member: MemberId(1), applied });
        let found = checkers.violations().iter().find(|it| it.oracle == "locks");
        assert_eq!(found.is_some(), wrong.is_some(), "{found:?}");
        assert!(found.zip(wrong).is_none_or(|(found, wrong)| found.message.contains(wrong)), "{found:?}");
    }
}

#[test]
fn a_range_delete_excuses_the_deletion_of_a_queue_only_until_it_has_returned() {
    for has_returned in [false, true] {
        let mut checkers = suite::Checkers::new(&suite::Config::default()).unwrap();
        checkers
            .note_unrecorded(&history::Request::Put(history::Put { key: "queue/a/7".into(), ..Default::default() }));
        let delete = history::DeleteRange { keys: history::KeyRange::all(), prev_kv: false };
        let op = OpId(1);
        let request = history::Request::DeleteRange(delete);
        checkers.observe(second(1), Observation::Call { op, client: ClientId(0), member: MemberId(1), request });
        if has_returned {
            let outcome = history::Outcome::DefinitelyNot(history::Rejection::Denied);
            checkers.observe(second(2), Observation::Return { op, outcome });
        }
        let writes = ["queue/a/7", "queue/a/8"].map(|key| model::Write { key: key.into(), live: None });
        let applied = observation::Applied { revision: Revision(2), writes: Some(writes.into()), ..Default::default() };
        checkers.observe(second(3), Observation::Applied { member: MemberId(1), applied });
        assert_eq!(checkers.violations().iter().any(|it| it.oracle == "locks"), has_returned);
    }
}
