//! Tests the values that are listed for the terms of each kind of expectation.

use evenkeel_scenario::{Monitor, Value};
use expect_test::{Expect, expect};

use crate::common::{Run, expectation, time};

/// Lists the terms at 9 s. Members were elected at 1 s and at 6 s, and restarted from 2 s to 3 s and from 5 s to 7 s.
fn check(keys: &str, expected: Expect) {
    let mut run = Run::at("9s");
    run.event("elected", "1s").lasting("restart", "2s", "3s").lasting("restart", "5s", "7s").event("elected", "6s");
    run.answer("who(all)", Value::List(vec![Value::text("n1"), Value::text("n3")]))
        .answer("disk_bytes(n1)", Value::Number(1_100_000.0))
        .answer("disk_bytes(n3)", Value::Number(2_400_000.0))
        .answer("disk_bytes(all)", Value::List(vec![Value::Number(1_100_000.0), Value::Number(2_400_000.0)]))
        .answer("stall(w)", Value::Duration(time("1234567us")))
        .answer("stall(all)", Value::List(vec![Value::Duration(time("1234567us"))]));
    let mut monitor = Monitor::new(&expectation(keys));
    monitor.finish(&run).unwrap();
    expected.assert_eq(&monitor.terms(&run, &["w".to_owned()]).join("; "));
}

#[test]
fn both_sides_and_all_operands_are_listed_with_units() {
    check(
        "at_end = 'disk_bytes(n3) <= 2 * disk_bytes(n1) && stall(w) < 9s && disk_bytes(n3) > 0'",
        expect!["disk_bytes(n3) = 2.4 MB; disk_bytes(n1) = 1.1 MB; stall(w) = 1235ms"],
    );
}

#[test]
fn a_list_is_split_by_member_and_client_group() {
    check(
        "always = 'max(disk_bytes) < 1MB || all(stall < 1s)'",
        expect!["disk_bytes(n1) = 1.1 MB; disk_bytes(n3) = 2.4 MB; stall(w) = 1235ms"],
    );
}

#[test]
fn a_term_names_the_period_that_decided() {
    check("never = 'elected in 4s..8s'", expect!["elected in 4s..8s = true (first at 6.000s)"]);
    check(
        "at_end = 'count(elected) == 0 during restart'",
        expect!["count(elected) in 5s..7s = 1; restart = true (first at 2.000s)"],
    );
    check("within = '2s'\nafter = 'restart'\nthat = 'elected'", expect!["elected in 2s..4s = false"]);
}

#[test]
fn expectations_over_many_runs_have_terms_too() {
    check("sometimes = 'elected'\nsometimes_too = ['count(restart) > 5']", expect!["count(restart) = 2"]);
    check(
        "ratio = 'time_to(elected) from restart < 1s'\nat_least = 0.5",
        expect!["time_to(elected) from restart = 4s"],
    );
}
