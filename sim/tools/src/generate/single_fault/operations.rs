//! Most of the drills, and two faults of replication.

use evenkeel_scenario::Selector::{All, Leader, Others};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{Drill, Incident};

use super::{Fault, Run, START, rare};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{list, ms_range, one_way, sized_put};
use crate::generate::verb::Verb;

const DRILLS: &str = "an operator handles several incidents";
/// The number of runs among which the drills are divided.
const DRILL_TURNS: usize = 3;

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); 5] = [
    (DRILLS, |run, _| incidents_are_handled(run, 0)),
    (DRILLS, |run, _| incidents_are_handled(run, 2)),
    ("a connection breaks under a large value", large_value_is_interrupted),
    (DRILLS, |run, _| incidents_are_handled(run, 1)),
    ("appends are duplicated and reordered", appends_are_reordered),
];

/// Runs a share of the drills that have no turn among the [`rare`] situations, so a new drill needs no change here.
fn incidents_are_handled(run: &mut Run, turn: usize) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 1);
    run.draft.clients[0].set("count", 1);
    // The drills wait for each other, in the order in which they start.
    let mut incidents = Incident::ALL.iter().skip(rare::DRILLS + turn).step_by(DRILL_TURNS).zip(0..).peekable();
    while let Some(((incident, _), index)) = incidents.next() {
        run.last_step_ms += Drill::TIMEOUT.to_std().as_millis() as f64;
        let step = run.step(START + f64::from(index) / 100.0, Verb::Drill).with("incident", *incident);
        match incidents.peek() {
            Some(_) => run.add(step.with("id", incident.replace('-', "_"))),
            None => run.end_with(step),
        }
    }
}

/// The value needs three election timeouts to cross a link. It must be sent only once more, and must not delay heartbeats.
fn large_value_is_interrupted(run: &mut Run, choices: &mut Choices) {
    const TRANSFER: f64 = 3.0;
    let size = choices.log_int("operations/size", 1 << 20, 1_400_000);
    run.period.1 = START + 3.0 * TRANSFER;
    run.draft.cluster.set("nodes", 3);
    run.draft.clients[0].set("rate", 10);
    let put = list([sized_put(run.millis(START + 0.1), "large", size)]);
    run.draft.clients.push(table! { id = "large", on = Leader, ops = put });
    let bandwidth = size as f64 * 1_000.0 / (TRANSFER * run.election_ms);
    run.add(run.step(START, Verb::Slow).with("link", one_way(All, All)).with("bandwidth", bandwidth as u64));
    run.add(
        run.step(START + 0.5 + choices.unit("operations/reset"), Verb::Reset).with("link", one_way(Leader, Others)),
    );
    run.expect_leader_stays();
    run.expect_at_end(
        "the link drains",
        format!("writes(w) in {} >= 1", run.range(START + 2.5 * TRANSFER, run.period.1)),
    );
}

/// The leader gets outdated rejections. It must not mistake them for lost entries, or fall back to a Raft snapshot.
fn appends_are_reordered(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 4.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("net", table! { latency = ms_range(1.0, 2.0) });
    run.draft.cluster.set("disk", table! { fsync = ms_range(1.0, 2.0) });
    run.draft.clients[0].set("mix", table! { put = 1 });
    run.draft.clients[0].set("rate", 100);
    let fault = |run: &Run, verb| run.step(START, verb).with("link", one_way(All, All)).with("match", "raft.append");
    run.add(fault(run, Verb::Dup).with("fraction", 0.3));
    run.add(fault(run, Verb::Reorder).with("fraction", 0.3).with("by", ms_range(1.0, 15.0)));
    run.expect("no member logs a warning", "count(log.warning)", "== 0");
    run.expect("no snapshot is sent", "count(snapshot_begin)", "== 0");
    run.expect_leader_stays();
}
