//! Situations that random faults almost never produce, because they need much data, much time or an operator.

use evenkeel_scenario::Selector::{Leader, Others};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::Incident;

use super::{BRIEF_REQUEST, Fault, Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{bound, list, request, two_way};
use crate::generate::verb::Verb;

const INCIDENT: &str = "an operator handles an incident";

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); 6] = [
    (INCIDENT, |run, _| incident_is_handled(run, 0)),
    (INCIDENT, |run, _| incident_is_handled(run, 3)),
    (INCIDENT, |run, _| incident_is_handled(run, 1)),
    ("the store has many keys and watchers", store_is_large),
    (INCIDENT, |run, _| incident_is_handled(run, 2)),
    (INCIDENT, |run, _| incident_is_handled(run, 4)),
];

/// The number of drills that have a turn above.
pub(super) const DRILLS: usize = 5;

/// The step has its own cluster and its own checks.
fn incident_is_handled(run: &mut Run, incident: usize) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 4);
    run.end_with(run.step(START, Verb::Drill).with("incident", Incident::ALL[incident].0));
}

/// The trees that index keys and watchers grow by several levels, are sent in a Raft snapshot, and shrink again. The sweep
/// after a compaction needs so many steps that it pauses.
fn store_is_large(run: &mut Run, choices: &mut Choices) {
    const KEYS_PER_TXN: u64 = 100;
    let txns = choices.range("rare/txns", 11, 20);
    let keys = txns * KEYS_PER_TXN;
    run.period.1 = START + 4.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("snapshot_count", 20);
    run.draft.cluster.set("snapshot_catchup", 5);
    run.draft.set_limit("swept_versions", choices.log_int("rare/swept", 16, 64));
    run.choose_follower();
    run.add(run.step(START, Verb::Cut).with("link", two_way(bound("F"), Others)).with("for", run.time(1.5)));
    let mut span = |longest| {
        let first = choices.range("rare/first", 0, keys - longest);
        format!("m/{first:04}..m/{:04}", first + choices.range("rare/length", longest / 2, longest))
    };
    let mut ops = Vec::new();
    let mut add = |after, operation: String| ops.push(request(run.millis(START + after), operation));
    (0..60)
        .for_each(|number| add(-0.4, format!("watch {} for={}", span(20), run.time(2.0 + f64::from(number) / 20.0))));
    for txn in 0..txns {
        let puts = (0..KEYS_PER_TXN).map(|number| format!("put m/{:04}", number * txns + txn));
        add(txn as f64 / txns as f64, format!("txn {}", Vec::from_iter(puts).join(" ; ")));
    }
    add(1.2, "range ..".into());
    for after in [2.0, 2.6, 3.2] {
        add(after, format!("delete {}", span(keys * 3 / 4)));
        add(after + 0.2, "compact back=0".into());
        add(after + 0.4, format!("range {} descending limit=50", span(keys)));
    }
    run.draft.clients.push(table! { id = "many", on = Leader, ops = list(ops) });
    run.expect("the snapshot arrives", "count(snapshot(F))", ">= 1");
    run.expect_served_within(BRIEF_REQUEST);
}
