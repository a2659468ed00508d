//! Runs without any fault, which bound the cost of normal operation: latency, messages, fsyncs and checkpoints.
//!
//! A mechanism that only saves work, such as batching or an immediate wake-up, can break without making any response wrong. A false
//! warning or error counter also changes nothing that clients see. Both show only where nothing else explains them.

use evenkeel_scenario::Selector::All;

use super::{Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{Unit, Value, bound, list, micros, ms_range, request};
use crate::generate::verb::Verb;

/// A request that is faster than this did not wait for a tick, which lasts at least 50 ms.
const FAST: Value = Unit::Millis.of(45.0);
/// The number of requests in a burst.
const BURST: usize = 150;

/// Sets short latencies and the default checkpoint interval, and adds the expectations that all of these runs share.
fn begin(run: &mut Run, elections: f64) {
    run.period.1 = START + elections;
    run.draft.cluster.set("net", table! { latency = ms_range(1.0, 3.0) });
    run.draft.cluster.set("disk", table! { fsync = ms_range(1.0, 3.0) });
    run.draft.cluster.set("snapshot_count", 10_000);
    run.draft.cluster.set("checkpoint_every", 10_000);
    run.expect("no member campaigns", "count(net.sent('raft.vote'))", "== 0");
    run.expect("no member logs a warning", "count(log.warning)", "== 0");
    run.expect_at_end("no checkpoint is written", "count(checkpoint) == 0".into());
}

fn peers(run: &Run) -> u64 {
    run.nodes() - 1
}

/// Members exchange nothing but heartbeats, also after a new member has joined.
pub(super) fn cluster_is_idle(run: &mut Run, _: &mut Choices) {
    const ELECTIONS: f64 = 4.0;
    run.draft.clients[0].set("mix", table! { get = 1 });
    run.draft.clients[0].set("serializable", 1);
    run.draft.clients[0].set("rate", 5);
    let mut peers = peers(run);
    let mut settled = 0.0;
    if run.variant(&[false, true]) {
        (peers, settled) = (peers + 1, 4.0);
        run.draft.set_limit("healthy_for", 1);
        run.add(run.step(START, Verb::Member).with("change", "add-learner").with("wait", "healthy"));
    }
    run.period.0 = START + settled;
    begin(run, settled + ELECTIONS);
    let heartbeats = run.during_period("count(net.sent('raft.heartbeat'))");
    run.expect("only heartbeats are sent", "count(net.sent)", &format!("== {heartbeats}"));
    let ticks = 10 * ELECTIONS as u64 + 2;
    let of_leader = "count(net.sent('raft.heartbeat') on leader)";
    run.expect("the leader sends one heartbeat per tick", of_leader, &format!("<= {}", peers * ticks));
    // A follower probes a member to which it has sent nothing for two ticks. That can be the leader too, if their ticks coincide.
    let probes = peers * peers * ticks / 2;
    run.expect_at_end("there is one heartbeat per tick", format!("{heartbeats} <= {}", 2 * peers * ticks + probes));
    run.expect_at_end("nothing is written", format!("sum({}) == 0", run.during_period("fsyncs(all)")));
}

/// No request or watch event waits for a timer, and each entry is sent to each follower once.
pub(super) fn load_is_steady(run: &mut Run, _: &mut Choices) {
    begin(run, 3.0);
    // The clients wait for this name, so that none of their requests can time out before the first election.
    run.add(run.step(START - 0.5, Verb::Bind).with("V", All));
    run.draft.clients[0].set("on", bound("V"));
    let mix = table! {
        put = 4, get = 2, range = 1, txn = 1, txn_cas = 1, delete = 1, watch = 0.3, lease = 0.1, compact = 0.1
    };
    run.draft.clients[0].set("mix", mix);
    run.draft.clients[0].set("watch_pause", micros(1.0));
    run.expect("no request fails", "errors(w)", "subset ['invalid']");
    run.expect("no request waits for a timer", "latency(w, max)", &format!("< {FAST}"));
    // An entry and its commit index are each sent and acknowledged.
    let appends = format!("<= {} * ({} + 2)", 4 * peers(run), run.during_period("wal_appends(n1)"));
    run.expect("entries are sent once", "count(net.sent('raft.append'))", &appends);
    run.expect("no snapshot is sent", "count(net.sent('raft.snapshot'))", "== 0");
    run.expect_at_end("the metrics report no problem", "sum(metrics.problems(all)) == 0".into());
}

/// Concurrent requests on one connection run in parallel, and share their messages and fsyncs.
pub(super) fn requests_arrive_at_once(run: &mut Run, choices: &mut Choices) {
    begin(run, 2.0);
    // An invalid request can be a reason for a warning.
    run.draft.clients[0].set("mix", table! { put = 3, get = 1, txn_cas = 1 });
    run.draft.clients[0].set("rate", 2);
    let member = choices.range("healthy/member", 1, run.nodes());
    let burst = |after, verb| {
        let at = run.millis(START + after);
        (0..BURST).map(move |number| request(at, format!("n{member} {verb} burst/{number:03}")))
    };
    let ops = Vec::from_iter(burst(0.5, "put").chain(burst(1.0, "get")).chain(burst(1.5, "delete")));
    run.draft.clients.push(table! { id = "burst", ops = list(&ops) });
    run.expect("all requests succeed", "acks(burst)", &format!("== {}", ops.len()));
    run.expect("requests run in parallel", "latency(burst, max)", &format!("< {FAST}"));
    let batches = BURST as u64 / 3;
    run.expect_at_end("fsyncs are shared", format!("max({}) <= {batches}", run.during_period("fsyncs(all)")));
    run.expect("appends are batched", "count(net.sent('raft.append'))", &format!("<= {}", 4 * batches * peers(run)));
    run.expect("reads are batched", "count(net.sent('raft.read'))", &format!("<= {batches}"));
}
