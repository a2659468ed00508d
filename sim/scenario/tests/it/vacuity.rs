//! Tests which passing expectations count as tested.

use evenkeel_scenario::{Monitor, Outcome, Value};

use crate::common::{Run, expectation};

/// Returns the reason why `run` does not test the expectation, or `None` if it does.
fn untested(keys: &str, run: &Run) -> Option<String> {
    match Monitor::new(&expectation(keys)).finish(run).unwrap() {
        Outcome::Held => None,
        Outcome::Untested(why) => Some(why.rsplit(": ").next().unwrap().to_owned()),
        other => panic!("{keys}: {other:?}"),
    }
}

#[test]
fn a_count_of_zero_tests_a_small_bound() {
    let probes = ["writes(w)", "reads(w)", "acks(w)", "wal_appends(n1)", "fsyncs(n1)", "snapshots_sent", "restarts"];
    for count in probes.into_iter().chain(["snapshots_installed", "count(elected)"]) {
        let mut run = Run::at("20s");
        run.answer(count, Value::Number(0.0));
        for keys in ["at_end = '@ <= 3'", "always = '3 >= @'", "never = '@ > 3'", "at_end = '@ in 5s..9s < 1'"] {
            assert_eq!(untested(&keys.replace('@', count), &run), None, "{keys} with {count}");
        }
    }
}

#[test]
fn a_large_bound_on_requests_is_tested_if_they_are_hindered() {
    for (writes, errors, expected) in [
        (0.0, vec![], None),
        (2.0, vec![Value::text("timeout")], None),
        (2.0, vec![], Some("it reached only 0.2 % of it")),
    ] {
        let mut run = Run::at("20s");
        run.answer("writes(w)", Value::Number(writes)).answer("errors(w)", Value::List(errors));
        assert_eq!(untested("at_end = 'writes(w) <= 1000'", &run).as_deref(), expected);
    }
}

#[test]
fn a_time_or_a_member_that_the_run_never_had_tests_nothing() {
    let mut run = Run::at("20s");
    run.answer("writes(w)", Value::Number(0.0)).answer("leader", Value::text("n1")).answer("who(L)", Value::Missing);
    run.event("boot", "0s");
    for (keys, expected) in [
        ("at_end = 'writes(w) in 30s..40s <= 3'", Some("the run ended before 30s")),
        ("never = 'step_down in 30s..40s'", Some("the run ended before 30s")),
        ("at_end = 'writes(w) <= 3 during restart'", Some("`writes(w) <= 3 during restart` does not apply at the end")),
        ("never = \"leader == 'n3'\"", Some("n3 never started")),
        ("never = 'elected(n3)'", Some("n3 never started")),
        ("never = 'step_down(L)'", Some("L was never bound to a member")),
        ("never = 'elected(n1)'", None),
        ("never = 'boot(n3)'", None),
    ] {
        assert_eq!(untested(keys, &run).as_deref(), expected, "{keys}");
    }
}

#[test]
fn a_duration_far_below_its_bound_is_a_good_result() {
    let mut run = Run::at("20s");
    run.answer("max_unavail(w)", Value::Duration(evenkeel_scenario::Nanos::from_millis(3)));
    assert_eq!(untested("at_end = 'max_unavail(w) < 300ms'", &run), None);
}
