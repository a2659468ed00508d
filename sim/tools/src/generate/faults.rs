//! Generates the steps of the fault families.
//!
//! Each family samples its strength (the fraction of time for which it is active) and the typical duration of its
//! faults. Both are log-uniform, so a family ranges from a few long faults to many short ones. `quiesce` ends every
//! fault that is still active, so the cluster can always meet the expectations at the end of the run.
//!
//! Faults are sampled independently. Clustering them around one time and one member detects fewer mutants.

use evenkeel_scenario::Link;
use evenkeel_scenario::Selector::{self, All, Leader, Minority, Node, Others, Random, RandomFollower, SelfNode};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::profile::Family;
use super::value::{Unit, decimal, fraction, ms, ms_range, one_way, two_way};
use super::verb::Verb;
use super::{corruption, partial};

/// The strength, and the typical duration in milliseconds, for profiles that do not sample them.
const PLAIN: (f64, f64) = (0.15, 500.0);
/// The maximum number of faults of one family in a run.
const FAULTS_MAX: u64 = 8;
/// The duration of an `attrition` step, as a multiple of the duration of one crash.
const ATTRITION_LASTS: f64 = 3.0;
/// The fraction of clock faults in which the clock almost stops.
const CRAWLS: f64 = 0.25;
/// The minimum duration of such a fault, in election timeouts.
const CRAWL_ELECTIONS_MIN: f64 = 4.0;
/// The maximum number of times that a different part of the code becomes the slowest.
const PRIORITIES_MAX: u64 = 4;
/// The fraction of the runs with cuts in which the leader's entries are lost for a long time.
const LOSES_ENTRIES: f64 = 0.04;
/// The fraction of cuts that are gray failures, and of slow disks that hang.
const GRAY: f64 = 0.25;
/// The range of the size up to which such a cut passes messages. Heartbeats are smaller, and most requests are too.
const SMALL_BYTES: (u64, u64) = (200, 4_000);

/// Returns the steps of all enabled fault families.
pub(super) fn steps(frame: &Frame, swarm: bool, choices: &mut Choices) -> Vec<Table> {
    let mut steps = Vec::new();
    for family in &frame.families {
        let make: fn(&Frame, &Fault, &mut Choices) -> Table = match family {
            Family::Cuts => cut,
            Family::Mess => message_fault,
            Family::Clients => clients,
            Family::Crash => crash,
            Family::Power => power,
            Family::Pause => pause,
            Family::SlowDisk => slow_disk,
            Family::BadDisk => bad_disk,
            Family::Rot => rot,
            Family::Clock => clock,
            Family::Points => at_point,
            Family::Stalls => stall,
            Family::Corruption => {
                steps.extend(corruption::steps(frame, choices));
                continue;
            }
            Family::Partial => {
                steps.extend(partial::steps(frame, choices));
                continue;
            }
            Family::Membership | Family::Transfer | Family::Maintenance | Family::Releases => continue,
        };
        let name = format!("{family:?}");
        let (strength, typical) = if swarm {
            let strength = choices.log(&format!("{name}/strength"), 0.03, 0.7);
            (strength, choices.log(&format!("{name}/typical"), 30.0, 4_000.0))
        } else {
            PLAIN
        };
        let phase_ms = (frame.until_ms - frame.from_ms) / frame.time_scale;
        let count = (frame.strength * strength * phase_ms / typical).round() as u64;
        for number in 0..count.clamp(1, FAULTS_MAX) {
            let label = format!("{name}/{number}");
            let lasts = typical * choices.log(&format!("{label}/lasts"), 0.4, 2.5);
            let at = frame.moment(&format!("{label}/at"), choices);
            let lasts = frame.stretched(at, lasts);
            let own = choices.range(&format!("{label}/own"), 1, frame.nodes);
            let crawls = *family == Family::Clock && choices.chance(&format!("{label}/crawl"), CRAWLS);
            let fault = Fault { label, at, lasts, own, crawls };
            steps.push(make(frame, &fault, choices));
            match family {
                Family::Rot => steps.push(restart_in(&fault)),
                Family::Clock => steps.extend(starved(frame, steps.last().expect("just pushed"), &fault, choices)),
                _ => {}
            }
        }
    }
    if swarm && frame.has(Family::Stalls) && choices.chance("priorities", 0.25) {
        steps.extend(priorities(frame, choices));
    }
    if swarm && frame.has(Family::Stalls) && choices.chance("slow-streams", 0.3) {
        steps.push(slow_streams(frame, choices));
    }
    steps
}

/// In a few runs with cuts, drops the leader's entries but not its heartbeats, for long enough that it steps down.
pub(super) fn lose_entries(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if 1 < frame.nodes && frame.has(Family::Cuts) && choices.chance("lose-entries", LOSES_ENTRIES) {
        let step = Table::step(frame.moment("lose-entries/at", choices) / 2.0, Verb::Cut);
        let step = step.with("link", one_way(Leader, Others)).with("match", "raft.append");
        draft.steps.insert(0, step.with("for", ms(2_000.0 + 3.0 * frame.election_ms)));
        draft.set_limit("following_patience", 1_000);
        draft.set_limit("append_bytes", 16 << 10);
        // Small appends and a small window together carry less than the clients write. A small inbox requires a small window.
        draft.lift_limits(&["inflight_appends", "inflight_bytes", "inbox_bytes"]);
    }
}

/// The parameters of one fault: its label, its start time and its duration.
struct Fault {
    label: String,
    at: f64,
    lasts: f64,
    /// The target member, for faults that consist of several steps.
    own: u64,
    /// Whether this is a clock fault in which the clock almost stops.
    crawls: bool,
}

impl Fault {
    fn at(&self, what: &str) -> String {
        format!("{}/{what}", self.label)
    }

    fn step(&self, verb: Verb) -> Table {
        Table::step(self.at, verb)
    }
}

/// Returns a random selector for one member or a few.
fn members(frame: &Frame, label: &str, choices: &mut Choices) -> Selector {
    let own = Node(choices.range(&format!("{label}/number"), 1, frame.nodes));
    let minority = if frame.nodes > 2 { 1.0 } else { 0.0 };
    let items = [(Random(1), 4.0), (Leader, 3.0), (Minority, minority), (RandomFollower, minority), (own, 1.0)];
    choices.weighted(label, &items)
}

fn link(frame: &Frame, label: &str, choices: &mut Choices) -> Link {
    let two = frame.nodes.min(2);
    let half = frame.nodes.div_ceil(2);
    let links = [
        (two_way(Random(1), Others), 4.0),
        (two_way(Leader, Others), 3.0),
        (one_way(Leader, Others), 1.0),
        (one_way(Others, Leader), 1.0),
        (one_way(Random(1), Random(two)), 2.0),
        (one_way(Random(1), Others), 1.0),
        (two_way(Minority, Others), if frame.nodes > 2 { 1.5 } else { 0.0 }),
        // After members have joined, neither side may have a quorum, and a leader may be left with only a learner.
        (two_way(Random(half), Others), if frame.nodes > 2 { 1.5 } else { 0.0 }),
    ];
    choices.weighted(label, &links)
}

/// With probability `share`, restricts a step to some kinds of message.
pub(super) fn kinds(mut step: Table, label: &str, share: f64, choices: &mut Choices) -> Table {
    const KINDS: [&str; 8] = [
        "raft.vote",
        "raft.heartbeat",
        "raft.append",
        "raft.read",
        "raft.propose",
        "raft.snapshot",
        "peer.rpc",
        "raft.heartbeat, raft.append",
    ];
    if choices.chance(label, share) {
        step.set("match", choices.pick(&format!("{label}/kind"), &KINDS));
    }
    step
}

fn cut(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    if frame.nodes > 2 && choices.chance(&fault.at("swizzle"), 0.1) {
        let gap = ms_range(fault.lasts / 8.0, fault.lasts / 2.0);
        return fault.step(Verb::Swizzle).with("gap", gap).with("for", ms(fault.lasts));
    }
    let step = fault.step(Verb::Cut).with("link", link(frame, &fault.at("link"), choices)).with("for", ms(fault.lasts));
    if frame.has_gray_failures && choices.chance(&fault.at("gray"), GRAY) {
        return gray(step, frame, &fault.at("gray"), choices);
    }
    kinds(step, &fault.at("kinds"), 0.25, choices)
}

/// Turns a cut into one that passes small messages, or that affects only some of the existing connections.
pub(super) fn gray(cut: Table, frame: &Frame, label: &str, choices: &mut Choices) -> Table {
    if frame.uses_connections && choices.chance(&format!("{label}/hangs"), 0.5) {
        return cut.with("connections", choices.pick(&format!("{label}/connections"), &[0.3, 0.6, 1.0]));
    }
    cut.with("larger_than", choices.log_int(&format!("{label}/bytes"), SMALL_BYTES.0, SMALL_BYTES.1))
}

/// In some runs, all messages to one member arrive only after its timeouts, so that it gets responses to requests that it has retried.
pub(super) fn outlast_timeouts(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if 3 <= frame.nodes && choices.chance("late", 0.12) {
        let link = one_way(Others, Node(choices.range("late/node", 1, frame.nodes)));
        let late = frame.election_ms.max(500.0) * choices.log("late/by", 1.0, 2.0);
        let step = Table::step(frame.from_ms, Verb::Slow).with("link", link).with("add", ms(late));
        draft.steps.insert(0, step.with("for", ms(frame.until_ms - frame.from_ms)));
    }
}

fn message_fault(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let link = if choices.chance(&fault.at("everywhere"), 0.3) {
        one_way(All, All)
    } else {
        link(frame, &fault.at("link"), choices)
    };
    let verb =
        choices.pick(&fault.at("verb"), &[Verb::Drop, Verb::Dup, Verb::Reorder, Verb::Slow, Verb::Slow, Verb::Reset]);
    let step = fault.step(verb).with("link", link);
    let amount = fraction(choices.log(&fault.at("share"), 0.05, 1.0));
    let late = choices.log(&fault.at("late"), 5.0, 2.0 * frame.election_ms);
    let step = match verb {
        Verb::Reset => return step,
        Verb::Slow => step.with("add", ms_range(late / 3.0, late)),
        Verb::Reorder => step.with("share", amount).with("by", ms_range(late / 3.0, late)),
        _ => step.with("share", amount),
    };
    kinds(step.with("for", ms(fault.lasts)), &fault.at("kinds"), 0.4, choices)
}

fn clients(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let verb = choices.pick(&fault.at("verb"), &[Verb::CutClients, Verb::SlowClients, Verb::ResetClients]);
    let step = fault.step(verb).with("node", members(frame, &fault.at("node"), choices));
    let way = choices.pick(&fault.at("way"), &["both", "requests", "responses"]);
    let late = choices.log(&fault.at("late"), 5.0, 2.0 * frame.election_ms);
    let step = match verb {
        Verb::CutClients => step.with("way", way),
        Verb::SlowClients => step.with("way", way).with("add", ms_range(late / 3.0, late)),
        _ if choices.chance(&fault.at("silent"), 0.4) => step,
        _ => return step,
    };
    step.with("for", ms(fault.lasts))
}

fn restart(frame: &Frame, fault: &Fault, kind: &str, all: f64, choices: &mut Choices) -> Table {
    let restarts_all = frame.nodes > 1 && choices.chance(&fault.at("all"), all);
    let node = if restarts_all { All } else { members(frame, &fault.at("node"), choices) };
    let mut step =
        fault.step(Verb::Restart).with("node", node).with("kind", kind).with("down", ms_range(5.0, fault.lasts));
    if restarts_all && choices.chance(&fault.at("stagger"), 0.5) {
        step.set("stagger", ms_range(1.0, fault.lasts / 3.0));
    }
    step
}

/// Returns a single restart, or repeated restarts.
fn crash(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    if choices.chance(&fault.at("attrition"), 0.15) {
        let step = fault.step(Verb::Attrition).with("node", members(frame, &fault.at("node"), choices));
        let step = step.with("kind", choices.pick(&fault.at("kind"), &["kill", "clean", "power_loss"]));
        let gap = ms_range(fault.lasts / 8.0, fault.lasts / 2.0);
        return step.with("gap", gap).with("for", ms(fault.lasts * ATTRITION_LASTS));
    }
    let kind = choices.weighted(&fault.at("kind"), &[("kill", 3.0), ("clean", 1.0)]);
    restart(frame, fault, kind, 0.15, choices)
}

fn power(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    restart(frame, fault, "power_loss", 0.45, choices)
}

fn pause(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    fault.step(Verb::Pause).with("node", members(frame, &fault.at("node"), choices)).with("for", ms(fault.lasts))
}

fn slow_disk(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let slow = choices.log(&fault.at("fsync"), 10.0, 3.0 * frame.election_ms);
    let node = members(frame, &fault.at("node"), choices);
    if frame.has_gray_failures && choices.chance(&fault.at("hangs"), GRAY) {
        return fault.step(Verb::Disk).with("node", node).with("hangs", true).with("for", ms(fault.lasts));
    }
    // One request may read many values, and a start opens many files.
    let (what, slow) = choices.weighted(
        &fault.at("what"),
        &[(("fsync", slow), 4.0), (("read", slow / 10.0), 1.0), (("names", slow / 10.0), 1.0)],
    );
    fault.step(Verb::Disk).with("node", node).with(what, ms_range(slow / 4.0, slow)).with("for", ms(fault.lasts))
}

fn bad_disk(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let error = choices.weighted(&fault.at("error"), &[("eio", 3.0), ("enospc", 1.0)]);
    let node = members(frame, &fault.at("node"), choices);
    let step = fault.step(Verb::Disk).with("node", node).with("error", error).with("for", ms(fault.lasts));
    // A small run makes only a few calls to the disk during the fault.
    let share = fraction(choices.log(&fault.at("share"), if frame.is_large { 0.02 } else { 0.1 }, 1.0));
    if error == "eio" { step.with("share", share) } else { step }
}

/// Corrupt reads are detected at startup, so the caller adds a restart.
fn rot(_: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let share = fraction(choices.log(&fault.at("share"), 0.1, 1.0));
    fault.step(Verb::Disk).with("node", Node(fault.own)).with("rot", share).with("for", ms(fault.lasts))
}

fn restart_in(fault: &Fault) -> Table {
    let step = Table::step(fault.at + fault.lasts / 10.0, Verb::Restart);
    let step = step.with("node", Node(fault.own)).with("kind", "kill");
    step.with("down", ms_range(5.0, fault.lasts / 3.0))
}

fn clock(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let step = fault.step(Verb::Clock).with("node", members(frame, &fault.at("node"), choices));
    let back = choices.chance(&fault.at("back"), 0.5);
    if fault.crawls {
        let drift = choices.log(&fault.at("pace"), 0.01, 0.3) - 1.0;
        return step.with("drift", decimal(drift, 4)).with("for", ms(crawl_ms(frame, fault)));
    }
    if choices.chance(&fault.at("jump"), 0.6) {
        let jump = choices.log(&fault.at("offset"), 10.0, 60_000.0).round();
        return step.with("offset", Unit::Millis.of(if back { -jump } else { jump }));
    }
    let drift = choices.log(&fault.at("drift"), 0.001, 0.1);
    let drift = if back { -drift } else { drift };
    step.with("drift", decimal(drift, 4)).with("for", ms(fault.lasts))
}

/// Sometimes also isolates a member whose clock almost stops. A machine that is starved of CPU time often cannot send
/// messages either, and does not learn that the cluster has moved on without it.
fn starved(frame: &Frame, clock: &Table, fault: &Fault, choices: &mut Choices) -> Option<Table> {
    let node = clock.members("node").filter(|node| matches!(node, Leader | Node(_)))?.clone();
    if !fault.crawls || frame.nodes == 1 || !choices.chance(&fault.at("starved"), 0.5) {
        return None;
    }
    let step = Table::step(fault.at + 1.0, Verb::Cut).with("link", two_way(node, Others));
    Some(step.with("for", ms(crawl_ms(frame, fault) * choices.log(&fault.at("starved/for"), 0.5, 1.0))))
}

/// The duration of an almost stopped clock, which must be long enough for the other members to notice.
fn crawl_ms(frame: &Frame, fault: &Fault) -> f64 {
    fault.lasts.max(CRAWL_ELECTIONS_MIN * frame.election_ms)
}

/// Makes one part of the code after another the slowest, on all members. A few priority changes find most ordering bugs
/// (Burckhardt et al., "A randomized scheduler with probabilistic guarantees of finding bugs", 2010).
fn priorities(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let changes = choices.range("priorities/changes", 1, PRIORITIES_MAX);
    let mut moments: Vec<f64> = (0..changes).map(|n| frame.moment(&format!("priorities/{n}/at"), choices)).collect();
    moments.sort_by(f64::total_cmp);
    let ends = moments.iter().skip(1).copied().chain([frame.until_ms]).collect::<Vec<f64>>();
    let slowest = |((number, at), end): ((usize, f64), f64)| {
        let label = format!("priorities/{number}");
        let by = choices.log(&format!("{label}/by"), 0.5, frame.election_ms / 8.0);
        let step = Table::step(at, Verb::Stall).with("point", part(&label, choices) + ".*");
        step.with("by", ms_range(by / 2.0, by)).with("for", ms(end - at))
    };
    moments.into_iter().enumerate().zip(ends).map(slowest).collect()
}

/// Slows down watch delivery on all members for the whole fault phase. This imitates transport backpressure, which the
/// light workload rarely causes. Without it, a watch on a past revision catches up before its client sends the next
/// request.
fn slow_streams(frame: &Frame, choices: &mut Choices) -> Table {
    let by = choices.log("slow-streams/by", 2.0, 40.0);
    let step = Table::step(frame.from_ms, Verb::Stall).with("point", "watch.before_delivery");
    let step = step.with("node", All).with("by", ms_range(by / 4.0, by));
    let often = fraction(choices.log("slow-streams/share", 0.1, 0.7));
    step.with("share", often).with("for", ms(frame.until_ms - frame.from_ms))
}

/// Delays some or all members at one failpoint, or at all failpoints in one part of the code. Often this affects the
/// same task of a member every time.
fn stall(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let mut point = point(&fault.at("point"), choices).to_owned();
    if choices.chance(&fault.at("part"), 0.3) {
        point = part(&fault.at("point"), choices) + ".*";
    }
    let by = choices.log(&fault.at("by"), 1.0, 3.0 * frame.election_ms);
    let node = if choices.chance(&fault.at("all"), 0.4) { All } else { members(frame, &fault.at("node"), choices) };
    let step = fault.step(Verb::Stall).with("point", point).with("node", node).with("by", ms_range(by / 4.0, by));
    step.with("share", fraction(choices.log(&fault.at("share"), 0.05, 1.0))).with("for", ms(fault.lasts))
}

/// Picks a failpoint. Every part of the code is equally likely, regardless of how many failpoints it has.
fn point(label: &str, choices: &mut Choices) -> &'static str {
    let chosen = part(label, choices);
    let inside: Vec<&str> = evenkeel_types::failpoints::POINTS
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| part_of(name) == chosen)
        .collect();
    choices.pick(label, &inside)
}

/// Picks a part of the code that has failpoints.
fn part(label: &str, choices: &mut Choices) -> String {
    let mut parts: Vec<&str> = evenkeel_types::failpoints::POINTS.iter().map(|(name, _)| part_of(name)).collect();
    parts.dedup();
    choices.pick(&format!("{label}/part"), &parts).to_owned()
}

fn part_of(point: &str) -> &str {
    point.split('.').next().unwrap_or(point)
}

/// The parts of the code that most requests pass through. A small run reaches the failpoints of the others only a few times.
const PER_REQUEST: [&str; 6] = ["apply", "node", "propose", "read", "wal", "watch"];

/// Returns a fault that is injected when a member reaches a failpoint.
fn at_point(frame: &Frame, fault: &Fault, choices: &mut Choices) -> Table {
    let point = point(&fault.at("point"), choices);
    let is_frequent = frame.is_large || PER_REQUEST.contains(&part_of(point));
    let nth = choices.log_int(&fault.at("nth"), 1, if is_frequent { 150 } else { 6 });
    fault_at_failpoint(frame, fault, point, nth, choices)
}

/// The failpoints between the stages of a membership change.
const BETWEEN_CHANGES: [&str; 4] =
    ["membership.appended", "membership.joint.appended", "apply.before_config", "apply.configured"];
/// The approximate number of times that a run reaches each of them.
const CHANGES: u64 = 8;

/// Returns a fault that is injected during a membership change or shortly after it. A change has several stages but
/// lasts only milliseconds, so a fault at a random time would rarely interrupt it.
pub(super) fn during_membership_change(frame: &Frame, number: u64, choices: &mut Choices) -> Table {
    let label = format!("amid/{number}");
    let lasts = choices.log(&format!("{label}/lasts"), 30.0, 3_000.0);
    let fault = Fault { label, at: 0.0, lasts, own: 1, crawls: false };
    let point = choices.pick(&fault.at("point"), &BETWEEN_CHANGES);
    let nth = choices.log_int(&fault.at("nth"), 1, CHANGES);
    let step = fault_at_failpoint(frame, &fault, point, nth, choices);
    if choices.chance(&fault.at("at_once"), 0.4) {
        return step;
    }
    step.with("delay", ms(choices.log(&fault.at("delay"), 1.0, 300.0)))
}

/// Returns a fault that is injected when `point` is reached for the `nth` time.
fn fault_at_failpoint(frame: &Frame, fault: &Fault, point: &str, nth: u64, choices: &mut Choices) -> Table {
    let on = choices.weighted(&fault.at("on"), &[("", 3.0), (" on leader", 2.0), (" on followers", 1.0)]);
    let on = if frame.nodes == 1 { "" } else { on };
    let step = table! { when = format!("fp({point}){on}"), nth = nth };
    match choices.weighted(
        &fault.at("do"),
        &[("power_loss", 4.0), ("kill", 2.0), ("pause", 2.0), ("cut", 1.0), ("everybody", 1.5)],
    ) {
        "everybody" => {
            let step = step.with("do", Verb::Restart).with("node", All).with("kind", "kill");
            step.with("down", ms_range(5.0, fault.lasts))
        }
        "pause" => step.with("do", Verb::Pause).with("node", SelfNode).with("for", ms(fault.lasts)),
        "cut" if frame.nodes > 1 => {
            step.with("do", Verb::Cut).with("link", two_way(SelfNode, Others)).with("for", ms(fault.lasts))
        }
        "cut" => step.with("do", Verb::Pause).with("node", SelfNode).with("for", ms(fault.lasts)),
        kind => {
            let step = step.with("do", Verb::Restart).with("node", SelfNode).with("kind", kind);
            step.with("down", ms_range(5.0, fault.lasts))
        }
    }
}
