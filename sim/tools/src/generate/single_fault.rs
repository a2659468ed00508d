//! Generates runs with a single kind of fault on an otherwise healthy cluster, and strict expectations about its effect on clients.
//!
//! When faults overlap, a checker can only require that the cluster recovers eventually. A broken mechanism that only shortens an
//! outage, such as fast failover or a leadership transfer, then goes unnoticed. With one fault, the size of the outage is known.
//!
//! [`elections`] has the faults that concern campaigns, [`partial`] the partial partitions, and [`healthy`] the runs without a fault.
//! [`races`] uses the same builder to put several events into an order that random faults rarely produce.
//!
//! Times are in election timeouts. The network and the disks are fast compared with that, so an outage of one election timeout is
//! clearly different from a few round trips.

mod elections;
mod healthy;
mod mistakes;
mod operations;
mod partial;
mod races;
mod rare;

use evenkeel_scenario::Selector::{self, Follower, Leader, Node, Others, RandomFollower};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::exclusions::reconcile;
use super::load;
use super::profile::{Profile, SeriesId, Staging};
use super::value::{Value, bound, list, micros, ms, ms_range, numbered, one_way, request, secs, sized_put, two_way};
use super::verb::Verb;

/// The prefix of the IDs of the strict expectations.
const STRICT: &str = "single fault: ";
/// When the fault begins. The cluster has elected a leader and set its version by then.
const START: f64 = 5.0;
/// How long the workload runs before the fault.
const WARM_UP: f64 = 1.0;
/// The number of requests per election timeout.
const REQUESTS: f64 = 40.0;
/// The longest pause between two requests of one client, as a multiple of the average.
const PAUSE_MAX: f64 = 1.5;
/// The longest latency of a message or an fsync.
const LATENCY_MAX: f64 = 1.0 / 80.0;
/// An outage that is shorter than this did not wait for an election timeout.
const BRIEF_OUTAGE: f64 = 0.8;
/// A request that is faster than this did not wait for an election timeout.
const BRIEF_REQUEST: f64 = 0.5;
/// The time in which the throttled link carries a Raft snapshot.
const SNAPSHOT_SECONDS: u64 = 3;

/// The ID of a step whose end also ends the faults.
const LAST_STEP: &str = "last";

/// Adds a fault and its expectations to the run.
type Fault = fn(&mut Run, &mut Choices);

const FAULTS: [(&str, Fault); 21] = [
    ("the leader is killed", leader_is_killed),
    ("the leader is shut down", leader_is_shut_down),
    ("leadership is transferred", leadership_is_transferred),
    ("the transferee is partitioned", transferee_is_partitioned),
    ("a follower fails", follower_fails),
    ("a learner and a voter are partitioned", learner_and_voter_are_partitioned),
    ("the leader's disk is slow", leader_disk_is_slow),
    ("the leader's disk hangs", leader_disk_hangs),
    ("the leader's disk is full", leader_disk_is_full),
    ("a snapshot crosses a thin link", |run, choices| snapshot_is_sent(run, false, choices)),
    ("a snapshot crosses a flapping link", |run, choices| snapshot_is_sent(run, true, choices)),
    ("clients only read", clients_only_read),
    ("the leader's disk cannot keep up", leader_disk_cannot_keep_up),
    ("a follower restarts", elections::follower_restarts),
    ("a follower is isolated", elections::follower_is_isolated),
    ("a follower with a full disk is isolated", elections::full_follower_is_isolated),
    ("only the leader's heartbeats arrive", elections::entries_are_dropped),
    ("a removed member reaches one peer", elections::removed_member_reaches_one_peer),
    ("the cluster is idle", healthy::cluster_is_idle),
    ("the load is steady", healthy::load_is_steady),
    ("many requests arrive at once", healthy::requests_arrive_at_once),
];

/// A run under construction.
struct Run {
    draft: Draft,
    election_ms: f64,
    /// The period to which the expectations apply. The faults end with it.
    period: (f64, f64),
    /// The time that the step [`LAST_STEP`] may take.
    last_step_ms: f64,
    /// How often earlier seeds have had the same situation.
    repetition: u64,
}

/// A list of situations, and the seeds that stage them.
struct Series {
    id: SeriesId,
    /// The period and the remainder of their seeds in the profiles `default` and `staged`.
    seeds: (u64, u64),
    situations: &'static [(&'static str, Fault)],
    /// Adds one of the situations to a run.
    stage: fn(Fault, &mut Run, &mut Choices),
}

const fn series(id: SeriesId, seeds: (u64, u64), situations: &'static [(&'static str, Fault)]) -> Series {
    Series { id, seeds, situations, stage: |situation, run, choices| situation(run, choices) }
}

const SERIES: [Series; 7] = [
    series(SeriesId::SingleFault, (5, 2), &FAULTS),
    series(SeriesId::Rare, (15, 8), &rare::SITUATIONS),
    series(SeriesId::Operations, (15, 4), &operations::SITUATIONS),
    series(SeriesId::Mistakes, (30, 14), &mistakes::SITUATIONS),
    series(SeriesId::Topologies, (30, 10), &partial::SITUATIONS),
    Series { stage: races::stage, ..series(SeriesId::Races, (15, 5), &races::SITUATIONS) },
    Series { stage: races::stage, ..series(SeriesId::Imports, (75, 30), &races::imports::SITUATIONS) },
];

/// Generates the run of a seed that belongs to a series. `draft` has only its name, its seed and its mutants. The seeds of a
/// series take its situations in order, so that a short search misses none.
pub(super) fn generate(profile: &Profile, draft: Draft, choices: &mut Choices) -> Option<Draft> {
    let (series, turn) = SERIES.iter().find_map(|series| {
        let (period, remainder) = series.seeds;
        let mixed_turn = (draft.seed % period == remainder).then_some(draft.seed / period);
        let turn = match profile.staging {
            Staging::Never => None,
            Staging::Mixed(ids) => mixed_turn.filter(|_| ids.contains(&series.id)),
            Staging::All => mixed_turn,
            Staging::Only(id) => (id == series.id).then_some(draft.seed),
        };
        Some((series, turn?))
    })?;
    let count = series.situations.len() as u64;
    let (about, situation) = series.situations[(turn % count) as usize];
    let mut run = healthy_run(draft, about, turn / count, choices);
    (series.stage)(situation, &mut run, choices);
    Some(run.finish())
}

/// Draws the cluster and the clients of a run that has no fault yet.
fn healthy_run(mut draft: Draft, about: &str, repetition: u64, choices: &mut Choices) -> Run {
    let tick_ms = choices.log_int("single/tick", 50, 150);
    let election_ms = 10.0 * tick_ms as f64;
    let mut latency = |label| {
        let most = 1_000.0 * choices.log(label, 1.0, LATENCY_MAX * election_ms);
        micros(most / 4.0)..micros(most)
    };
    draft.cluster.set("net", table! { latency = latency("single/net") });
    draft.cluster.set("disk", table! { fsync = latency("single/disk") });
    draft.cluster.set("nodes", choices.weighted("single/nodes", &[(3, 7.0), (4, 1.0), (5, 1.5), (7, 0.5)]));
    draft.cluster.set("tick", ms(tick_ms as f64));
    draft.cluster.set("snapshot_count", choices.log_int("single/snapshot_count", 20, 1_000));
    let clients = table! { id = "w", mix = table! { put = 3, get = 1, txn_cas = 1, invalid = 0.1 } };
    let clients = clients.with("start", ms((START - WARM_UP) * election_ms));
    draft.clients.push(clients.with("rate", (REQUESTS * 1_000.0 / election_ms).round()).with("count", 4));

    draft.about = format!("Generated: {about}.");
    Run { draft, election_ms, period: (START, START + 8.0), last_step_ms: 120_000.0, repetition }
}

/// Begins a strict expectation.
fn strict(id: &str) -> Table {
    table! { id = format!("{STRICT}{id}") }
}

impl Run {
    fn millis(&self, elections: f64) -> f64 {
        elections * self.election_ms
    }

    fn time(&self, elections: f64) -> Value {
        ms(self.millis(elections))
    }

    fn range(&self, from: f64, to: f64) -> Value {
        (self.time(from)..self.time(to)).into()
    }

    fn step(&self, at: f64, verb: Verb) -> Table {
        table! { at = self.time(at), do = verb }
    }

    fn add(&mut self, step: Table) {
        self.draft.steps.push(step);
    }

    fn repeat(&mut self, step: Table, every: f64, times: u32) {
        self.add(step.with("repeat", table! { every = self.time(every), times = times }));
    }

    /// Adds a step of unknown duration. As with a rolling upgrade, the time of `quiesce` counts from its end.
    fn end_with(&mut self, step: Table) {
        self.period.1 = START + 4.0;
        self.add(step.with("id", LAST_STEP));
    }

    /// Gives a follower the name `F`, and connects the clients to the leader.
    fn choose_follower(&mut self) {
        self.add(self.step(START - 0.5, Verb::Bind).with("F", RandomFollower));
        self.draft.clients[0].set("on", Leader);
    }

    /// Makes n1 the leader, and connects the clients to the members `on`.
    fn lead_from_n1(&mut self, on: Selector) {
        self.add(self.step(START - 0.5, Verb::Transfer).with("to", Node(1)));
        self.draft.clients[0].set("on", on);
    }

    /// Halves the rate of the clients, for a situation that needs neither much data nor a request at a particular moment.
    fn halve_load(&mut self) {
        self.draft.clients[0].set("rate", (REQUESTS / 2.0 * 1_000.0 / self.election_ms).ceil());
    }

    fn nodes(&self) -> u64 {
        self.draft.cluster.number("nodes").expect("the size was drawn first") as u64
    }

    /// Returns another of the `variants` each time that the situation recurs.
    fn variant<T: Clone>(&self, variants: &[T]) -> T {
        variants[(self.repetition % variants.len() as u64) as usize].clone()
    }

    fn during_period(&self, probe: &str) -> String {
        format!("({probe} in {})", self.range(self.period.0, self.period.1))
    }

    /// Expects that `probe`, measured over the period, satisfies `bound`.
    fn expect(&mut self, id: &str, probe: &str, bound: &str) {
        self.expect_at_end(id, format!("{} {bound}", self.during_period(probe)));
    }

    fn expect_at_end(&mut self, id: &str, condition: String) {
        self.draft.expects.push(strict(id).with("at_end", condition));
    }

    fn expect_served_within(&mut self, latency: f64) {
        // A request that is lost must time out before the period ends.
        let timeout = self.time(latency + BRIEF_REQUEST);
        self.draft.clients[0].set("timeout", timeout);
        self.expect("no valid request fails", "errors(w)", "subset ['invalid']");
        self.expect("no request is slow", "latency(w, max)", &format!("< {}", self.time(latency)));
        // A request that is still open at the end of the period has neither a latency nor an error.
        self.expect_outage_below(latency.max(BRIEF_OUTAGE));
    }

    fn expect_outage_below(&mut self, limit: f64) {
        // The time in which no client sends a request counts as an outage too, so it must be well below the limit.
        let number = |key| self.draft.clients[0].number(key).expect("it is set");
        let longest_pause_ms = PAUSE_MAX * 1_000.0 * number("count") / number("rate");
        assert!(2.0 * longest_pause_ms <= limit * self.election_ms, "the clients are too slow to measure the outage");
        self.expect("the outage is brief", "max_unavail(w)", &format!("< {}", self.time(limit)));
    }

    fn expect_elections(&mut self, count: u32) {
        self.expect("the number of elections", "count(elected)", &format!("== {count}"));
    }

    fn expect_leader_stays(&mut self) {
        self.expect("the leader stays", "count(step_down(any))", "== 0");
    }

    fn finish(mut self) -> Draft {
        let (quiesce, step_ms) = if self.draft.steps.iter().any(|step| step.is("id", LAST_STEP)) {
            let after = table! { after = LAST_STEP, delay = self.time(self.period.1) };
            (after.with("do", Verb::Quiesce), self.last_step_ms)
        } else {
            (self.step(self.period.1, Verb::Quiesce), 0.0)
        };
        self.add(quiesce);
        let until_ms = self.period.1 * self.election_ms;
        let recovery_ms = 10.0 * self.election_ms + 4_000.0;
        let mut draft = self.draft;
        draft.run = table! { for = ms(until_ms + step_ms + recovery_ms + 2_000.0), settle = secs(1.5) };
        let idle = load::minimum(&draft.clients, &draft.cluster, &[], until_ms, recovery_ms);
        let strict = std::mem::replace(&mut draft.expects, vec![idle]);
        let cluster = draft.cluster.clone();
        reconcile(&mut draft);
        // The settings suit the one fault, and need no allowance for others.
        draft.cluster = cluster;
        draft.expects.extend(strict);
        draft.clients.iter_mut().for_each(load::slow_down_after_recovery);
        draft
    }
}

/// Fast failover can lose a race, but not three times in a row.
fn leader_is_killed(run: &mut Run, _: &mut Choices) {
    const EVERY: f64 = 4.0;
    run.period.1 = START + 3.0 * EVERY;
    if run.variant(&[false, true]) {
        // The port still accepts a follower's first new connection, which needs three messages.
        run.draft.cluster.set("transport", "connections");
        run.draft.cluster.set("port_linger", run.time(4.0 * LATENCY_MAX));
    }
    let restart = run.step(START, Verb::Restart).with("node", Leader).with("kind", "kill");
    run.repeat(restart.with("down", run.range(1.0, 2.0)), EVERY, 3);
    let is_brief = [START, START + EVERY, START + 2.0 * EVERY]
        .map(|at| format!("max_unavail(w) in {} < {}", run.range(at, at + EVERY), run.time(BRIEF_OUTAGE)));
    run.expect_at_end("a failover is fast", is_brief.join(" || "));
    run.expect("no request times out", "errors(w)", "subset ['invalid', 'unavailable', 'connection_reset']");
}

fn leader_is_shut_down(run: &mut Run, _: &mut Choices) {
    // Fast failover would hide a missing leadership transfer.
    run.draft.cluster.set("switches", list(["no-fast-failover"]));
    let restart = run.step(START, Verb::Restart).with("node", Leader).with("kind", "clean");
    run.repeat(restart.with("down", run.range(0.1, 1.0)), 4.0, 2);
    run.expect_outage_below(BRIEF_OUTAGE);
    run.expect(
        "no accepted request fails",
        "errors(w)",
        "subset ['invalid', 'unavailable', 'connection_reset', 'stopped']",
    );
}

/// Proposals wait during a transfer, and are passed on to the new leader.
fn leadership_is_transferred(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 5.0;
    run.repeat(run.step(START, Verb::Transfer), 1.0, 5);
    run.expect_elections(5);
    run.expect_served_within(BRIEF_REQUEST);
}

/// The leader aborts the transfer after an election timeout, and then proposes the requests that have waited, including those that
/// a follower has forwarded.
fn transferee_is_partitioned(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 4.0;
    run.lead_from_n1(numbered(&[1, 3]));
    run.draft.clients[0].set("count", 8);
    run.add(run.step(START - 0.1, Verb::Cut).with("link", two_way(Node(2), Others)));
    run.add(run.step(START, Verb::Transfer).with("id", "aborted").with("to", Node(2)));
    run.expect_at_end(
        "the failure is reported",
        format!("count(aborted.rejected) in {} == 1", run.range(START, START + 1.3)),
    );
    run.expect_leader_stays();
    run.expect_served_within(1.0 + BRIEF_REQUEST);
}

/// Neither the fault nor the follower's return affects the leader's clients.
fn follower_fails(run: &mut Run, choices: &mut Choices) {
    run.choose_follower();
    run.draft.cluster.set("segment_bytes", 4_096);
    let faults = [
        run.step(START, Verb::Cut).with("link", two_way(bound("F"), Others)),
        run.step(START, Verb::Cut).with("link", one_way(Leader, bound("F"))),
        run.step(START, Verb::Pause).with("node", bound("F")),
        run.step(START, Verb::Disk).with("node", bound("F")).with("fsync", run.range(1.0, 2.0)),
        run.step(START, Verb::Disk).with("node", bound("F")).with("error", "enospc"),
    ];
    let fault = run.variant(&faults);
    run.add(fault.with("for", run.time(choices.log("single/follower/for", 2.0, 5.0))));
    run.expect_leader_stays();
    run.expect_served_within(BRIEF_REQUEST);
}

/// Two of three voters are a quorum, whether or not the learner responds.
fn learner_and_voter_are_partitioned(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.period.0 = START + 4.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.set_limit("healthy_for", 1);
    run.choose_follower();
    run.add(run.step(START, Verb::Member).with("id", "add").with("change", "add-learner").with("wait", "healthy"));
    run.expect_at_end("the learner is added", format!("count(add.done) in {} == 1", run.range(START, run.period.0)));
    run.add(run.step(run.period.0, Verb::Cut).with("link", two_way(Node(4), Others)));
    run.add(run.step(run.period.0, Verb::Cut).with("link", two_way(bound("F"), Others)));
    run.expect_served_within(BRIEF_REQUEST);
}

/// Heartbeats do not wait for the disk.
fn leader_disk_is_slow(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    let disk = run.step(START, Verb::Disk).with("node", Leader).with("fsync", run.range(1.2, 2.5));
    run.add(disk.with("for", run.time(5.0)));
    run.expect_leader_stays();
}

fn leader_disk_hangs(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.period.1 = START + 6.0;
    run.draft.set_limit("disk_patience", 2 * run.election_ms as u64);
    run.add(run.step(START, Verb::Disk).with("node", Leader).with("fsync", run.time(7.0)));
    run.expect_elections(1);
}

/// Writes still complete, but the followers commit twice as many, so the leader falls further and further behind.
/// It must either slow the clients down before its backlog is large, or transfer its leadership.
fn leader_disk_cannot_keep_up(run: &mut Run, _: &mut Choices) {
    const VALUE_BYTES: f64 = 8_192.0;
    run.period.1 = START + 9.0;
    run.draft.cluster.set("segment_bytes", 65_536);
    run.draft.clients[0].set("mix", table! { put = 1 });
    run.draft.clients[0].set("value_size", VALUE_BYTES);
    run.draft.clients[0].set("on", Follower);
    let bandwidth = REQUESTS * VALUE_BYTES * 1_000.0 / run.election_ms / 2.0;
    run.add(run.step(START, Verb::Disk).with("node", Leader).with("bandwidth", bandwidth as u64));
    if run.variant(&[true, false]) {
        // Four group commits and one more value take two election timeouts to write, and as long again to preallocate.
        run.period.1 = START + 12.0;
        run.draft.set_limit("group_commit_bytes", 64 << 10);
        run.draft.cluster.set("transfer_slow_leader", false);
        let readers = table! { id = "r", mix = table! { get = 1 }, on = Leader, rate = 4 };
        run.draft.clients.push(readers.with("count", 4).with("timeout", secs(20.0)));
        run.expect("the leader's backlog is bounded", "latency(r, max)", &format!("< {}", run.time(5.0)));
        return run.expect_leader_stays();
    }
    // Each group commit ends within the timeout, but the backlog at which the leader slows its clients down does not.
    run.draft.set_limit("disk_patience", 2 * run.election_ms as u64);
    run.draft.set_limit("group_commit_bytes", (0.8 * REQUESTS * VALUE_BYTES / 2.0) as u64);
    run.expect_elections(1);
}

/// The leader transfers its leadership before its WAL has run out of space.
fn leader_disk_is_full(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("segment_bytes", 16 << 10);
    run.draft.clients[0].set("value_size", 200..600);
    run.add(run.step(START, Verb::Disk).with("node", Leader).with("error", "enospc"));
    run.expect_elections(1);
    run.expect_outage_below(BRIEF_OUTAGE);
}

/// A Raft snapshot uses at least half of a link's bandwidth, and resumes where it stopped if the link fails.
fn snapshot_is_sent(run: &mut Run, flaps: bool, choices: &mut Choices) {
    run.halve_load();
    let healed = START + 3.0;
    let second = 1_000.0 / run.election_ms;
    run.period = (healed, healed + 2.0 + SNAPSHOT_SECONDS as f64 * second * if flaps { 3.0 } else { 2.0 });
    run.choose_follower();
    run.draft.cluster.set("snapshot_count", 20);
    run.draft.cluster.set("snapshot_catchup", 5);
    run.draft.cluster.set("snapshot_piece", choices.log_int("single/chunk", 4 << 10, 32 << 10));
    let bytes = choices.log_int("single/bytes", 500_000, 1_000_000);
    let put = list([sized_put(run.millis(START + 0.5), "large", bytes)]);
    run.draft.clients.push(table! { id = "large", on = Leader, ops = put });
    let cut = |run: &Run, at| run.step(at, Verb::Cut).with("link", two_way(bound("F"), Others));
    run.add(cut(run, START).with("for", run.time(healed - START)));
    run.add(
        run.step(healed, Verb::Slow)
            .with("link", one_way(Others, bound("F")))
            .with("bandwidth", bytes / SNAPSHOT_SECONDS),
    );
    if flaps {
        run.repeat(cut(run, healed + second).with("for", ms_range(100.0, 300.0)), 1.5 * second, 8);
    } else {
        // The leader keeps the entries that are written during the transfer.
        run.expect("one snapshot is enough", "count(snapshot_begin)", "<= 1");
    }
    run.expect("the snapshot arrives", "count(snapshot(F))", ">= 1");
}

/// The leader confirms a linearizable read with messages alone, and does not wait for the next heartbeat.
fn clients_only_read(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.period.1 = START + 4.0;
    run.draft.clients[0].set("mix", table! { get = 4, range = 1 });
    let first = list([request(run.millis(START - 1.0), "put k/0000")]);
    run.draft.clients.push(table! { id = "writer", ops = first });
    let appends = format!("sum(wal_appends(all) in {}) == 0", run.range(run.period.0, run.period.1));
    run.expect_at_end("nothing is appended", appends);
    run.expect_served_within(8.0 * LATENCY_MAX);
}
