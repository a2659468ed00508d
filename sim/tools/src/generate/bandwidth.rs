//! Makes size cost time in generated runs: large values, limited bandwidth, and clients that share the members' links.
//!
//! Runs stay recoverable within the usual deadlines. Large values are a fixed list of puts in the fault phase, so their
//! total size is known. The bandwidth of the healthy cluster is derived from everything that the run can write, and
//! lower limits come only from steps, which end.

use evenkeel_scenario::Selector::{self, All, Any, Leader, Node, Others, Random};
use evenkeel_types::limits::MAX_REQUEST_BYTES;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::exclusions::reconcile;
use super::knobs::Frame;
use super::load;
use super::profile::Family;
use super::scenario::until_ms;
use super::value::{Value, list, ms, one_way, request, secs, sized_put, two_way};
use super::verb::Verb;

/// The ID of the client group that writes large values.
const LARGE: &str = "large";
/// The ID of the expectation that congestion alone does not depose a leader.
const LEADER_STAYS: &str = "leader stays";
/// The ID of the expectation that retransmissions do not keep a congested link full.
const LINK_DRAINS: &str = "link drains";

/// The fraction of runs with network faults and fixed members that test congestion instead.
const CONGESTED: f64 = 0.08;
/// The fraction of runs with a low request rate that have large values.
const WITH_LARGE_VALUES: f64 = 0.1;
/// The highest request rate of those runs. Every range request and every watch can return the large values.
const RATE_MAX: f64 = 60.0;
/// The fraction of the other runs that have limited bandwidth.
const LIMITED: f64 = 0.12;
/// The fraction of runs in which client groups are located at members.
const LOCATED: f64 = 0.25;

/// The range of the size of a large value. The rest of the request fits into the last 512 bytes.
const VALUE_BYTES: (u64, u64) = (200 << 10, MAX_REQUEST_BYTES as u64 - 512);
/// The maximum number of large values in a run, and their maximum total size.
const VALUES_MAX: (u64, u64) = (4, 3 << 20);
/// The range of the bandwidth that a step leaves, in bytes per second.
const THROTTLED: (f64, f64) = (8_192.0, 2_000_000.0);
/// The maximum number of steps that limit the bandwidth.
const THROTTLES_MAX: u64 = 3;

/// When a fault ends, a link or a disk may have this many copies of the run's data waiting, because entries are sent
/// again after a lost message or an election, and then once more in a Raft snapshot.
const COPIES: f64 = 3.0;
/// The time in which the healthy cluster must transfer those copies. The shortest deadline of a checker is two seconds.
const DRAIN_SECONDS: f64 = 1.0;
/// The lowest bandwidth of a healthy cluster, which covers heartbeats, checkpoints and retransmitted snapshot chunks.
const HEALTHY_MIN: f64 = 1_048_576.0;
/// The most bytes that a key and its metadata add to a value in a response.
const KEY_BYTES: f64 = 350.0;
/// The number of bytes that a client connection carries in one network latency.
const WINDOW_BYTES: f64 = 131_072.0;

/// Adds large values, bandwidth limits and client locations to some of the finished drafts.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let has_fixed_members = !frame.has(Family::Membership) && !frame.has(Family::Releases);
    let may_congest = frame.has(Family::Mess) && has_fixed_members && frame.liveness.is_none();
    if may_congest && choices.chance("bandwidth/congested", CONGESTED) {
        return congest(draft, frame, choices);
    }
    let rate: f64 = draft.clients.iter().filter_map(|group| group.number("rate")).sum();
    let has_room = rate <= RATE_MAX && !draft.cluster.has("quota");
    let mut moments = Vec::new();
    if has_room && choices.chance("bandwidth/large", WITH_LARGE_VALUES) {
        moments = large_values(draft, frame, choices);
        draft.mention("large values");
    }
    if !moments.is_empty() || choices.chance("bandwidth/limited", LIMITED) {
        for (table, key) in [("net", "bandwidth"), ("net", "client_bandwidth"), ("disk", "bandwidth")] {
            if choices.chance(&format!("bandwidth/{table}/{key}"), 0.7) {
                let bandwidth = HEALTHY_MIN * choices.log(&format!("bandwidth/{table}/{key}/bytes"), 1.0, 16.0);
                draft.cluster.set_inner(table, key, bandwidth as u64);
            }
        }
        for number in 0..choices.range("bandwidth/steps", 1, THROTTLES_MAX) {
            draft.steps.push(throttle(frame, &moments, &format!("bandwidth/{number}"), choices));
        }
        draft.mention("limited bandwidth");
    }
    if 1 < frame.nodes && choices.chance("bandwidth/located", LOCATED) {
        for (index, group) in draft.clients.iter_mut().enumerate() {
            let own = Node(choices.range(&format!("location/{index}/node"), 1, frame.nodes));
            let location = choices.pick(&format!("location/{index}"), &[own, Any]);
            group.set("location", location);
        }
    }
    reconcile(draft);
}

/// Makes the bandwidth of the healthy cluster sufficient for the workload.
pub(super) fn keep_recoverable(draft: &mut Draft) {
    let Draft { cluster, clients, steps, .. } = draft;
    let large = large_bytes(clients);
    let written = load::bytes_per_second(clients);
    let data = large + written * until_ms(steps).unwrap_or_default() / 1_000.0;
    let backlog = COPIES * data / DRAIN_SECONDS;

    // At worst, every request returns all keys.
    let sum = |key| clients.iter().filter_map(|group| group.number(key)).sum::<f64>();
    let rate = sum("rate");
    let responses = rate * (large + sum("keys") * KEY_BYTES) + sum("keys") * written;
    let latency_ms = load::latency_ms(cluster).map(|(_, most)| most);
    if WINDOW_BYTES < responses * latency_ms.unwrap_or_default() / 1_000.0 {
        clients.iter_mut().for_each(|group| group.remove("location"));
    }
    let located = if clients.iter().any(|group| group.has("location")) { responses } else { 0.0 };

    // A disk also fills new WAL segments with zeros, and copies values during garbage collection.
    let needs = [
        ("net", "bandwidth", backlog + located),
        ("net", "client_bandwidth", backlog + responses),
        ("disk", "bandwidth", 3.0 * (backlog + HEALTHY_MIN)),
    ];
    for (table, key, needed) in needs {
        if let Some(&Value::Number(bandwidth, _)) = cluster.inner(table, key) {
            cluster.set_inner(table, key, bandwidth.max(needed) as u64);
        }
    }
    if 0.0 < large {
        // Small chunks would need too many round trips, and all transfers share the rate limit.
        cluster.remove("snapshot_piece");
        if let (Some(rate), Some(nodes)) = (cluster.number("snapshot_rate"), cluster.number("nodes")) {
            cluster.set("snapshot_rate", rate.max(data * nodes / DRAIN_SECONDS) as u64);
        }
    }
}

/// Adds a group that writes a few large values and usually deletes them soon. Returns the times of the writes.
fn large_values(draft: &mut Draft, frame: &Frame, choices: &mut Choices) -> Vec<f64> {
    let mut ops = Vec::new();
    let mut moments = Vec::new();
    let mut left = VALUES_MAX.1;
    for number in 0..choices.range("large/count", 1, VALUES_MAX.0) {
        let label = |what: &str| format!("large/{number}/{what}");
        let drawn = choices.log_int(&label("size"), VALUE_BYTES.0, VALUE_BYTES.1);
        let size = if choices.chance(&label("limit"), 0.15) { VALUE_BYTES.1 } else { drawn };
        let Some(rest) = left.checked_sub(size) else { break };
        let at = frame.moment(&label("at"), choices).floor();
        // With plain keys, the other groups use this key too.
        let key = format!("k/{:04}", choices.range(&label("key"), 0, 2));
        ops.push((at, sized_put(at, &key, size)));
        let deleted = (at + choices.log(&label("lives"), 100.0, 3_000.0)).floor();
        if deleted < frame.until_ms - 1.0 {
            ops.push((deleted, request(deleted, format!("delete {key}"))));
        }
        moments.push(at);
        left = rest;
    }
    ops.sort_by(|one, other| one.0.total_cmp(&other.0));
    draft.clients.push(scripted(ops.into_iter().map(|(_, request)| request), Any));
    moments
}

/// Returns the group that sends these requests.
fn scripted(ops: impl IntoIterator<Item = Value>, on: Selector) -> Table {
    // The last request must end before the deadline at which every group has been served.
    table! { id = LARGE, on = on, timeout = secs(2.0), ops = list(ops) }
}

/// Returns a step that limits the bandwidth of links, client connections or disks. If there are large values, it
/// usually starts shortly before one of them is written.
fn throttle(frame: &Frame, large_values: &[f64], label: &str, choices: &mut Choices) -> Table {
    let label = |what: &str| format!("{label}/{what}");
    let lasts = choices.log(&label("lasts"), 500.0, 8_000.0);
    let mut at = frame.moment(&label("at"), choices);
    if !large_values.is_empty() && choices.chance(&label("aimed"), 0.8) {
        let ahead = lasts * choices.unit(&label("ahead")) / 4.0;
        at = (choices.pick(&label("value"), large_values) - ahead).max(frame.from_ms);
    }
    let links = if 1 < frame.nodes { 4.0 } else { 0.0 };
    let verb = choices.weighted(&label("verb"), &[(Verb::Slow, links), (Verb::Disk, 2.0), (Verb::SlowClients, 1.0)]);
    let step = Table::step(at, verb);
    let step = if verb == Verb::Slow {
        let links = [one_way(All, All), one_way(All, All), one_way(Leader, Others), two_way(Random(1), Others)];
        step.with("link", choices.pick(&label("link"), &links))
    } else {
        step.with("node", choices.pick(&label("node"), &[All, Leader, Random(1)]))
    };
    step.with("bandwidth", choices.log(&label("bytes"), THROTTLED.0, THROTTLED.1) as u64).with("for", ms(lasts))
}

/// Replaces the draft with a run in which a large value needs several election timeouts to cross a link, and a
/// connection may break meanwhile. Heartbeats have their own stream, so the leader must stay. The value needs at most
/// two transfers, so small writes must resume before a third could end.
fn congest(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let mut cluster = Table::new();
    for key in ["nodes", "tick", "election_ticks", "heartbeat_ticks", "mutants"] {
        cluster.copy(key, &draft.cluster);
    }
    let from_ms = (8.0 * frame.election_ms).floor();
    let transfer_ms = frame.election_ms * choices.log("congested/transfer", 2.5, 5.0);
    let until_ms = (from_ms + 3.0 * transfer_ms).floor();
    // The server treats a link as broken if it carries less than 64 KiB per second.
    let size = choices.log_int("congested/size", 1 << 20, VALUE_BYTES.1);
    let step = Table::step(from_ms, Verb::Slow).with("link", one_way(All, All));
    let step = step.with("bandwidth", (size as f64 * 1_000.0 / transfer_ms) as u64);
    let small = table! { id = "small", mix = table! { put = 3, get = 1 }, rate = 30, count = 2 };
    let mut steps = vec![step, Table::step(until_ms, Verb::Quiesce)];
    // A value is transferred twice if a follower forwards it, or if its connection breaks.
    let breaks = choices.chance("congested/reset", 0.6);
    if breaks {
        let at = from_ms + transfer_ms * (0.1 + 0.5 * choices.unit("congested/reset/at"));
        steps.push(Table::step(at, Verb::Reset).with("link", one_way(Leader, Others)));
    }
    let on = if breaks { Leader } else { Any };
    *draft = Draft {
        name: draft.name.clone(),
        features: vec!["congestion".into()],
        seed: draft.seed,
        run: table! { for = ms(until_ms + 12.0 * frame.election_ms + 5_000.0), settle = secs(1.5) },
        cluster,
        clients: vec![small, scripted([sized_put(from_ms + 1.0, "large", size)], on)],
        steps,
        ..Draft::default()
    };
    let within_ms = 10.0 * frame.election_ms + 4_000.0;
    draft.expects.push(load::minimum(&draft.clients, &draft.cluster, &[Verb::Slow], until_ms, within_ms));
    reconcile(draft);
    let never = format!("step_down(any) in {from_ms}ms..{until_ms}ms");
    draft.expects.push(table! { id = LEADER_STAYS, never = never });
    let resumed = format!("writes(small) in {}ms..{until_ms}ms >= 1", (from_ms + 1.5 * transfer_ms).floor());
    draft.expects.push(table! { id = LINK_DRAINS, at_end = resumed });
}

/// Returns the total size of the values in the clients' lists of operations.
fn large_bytes(clients: &[Table]) -> f64 {
    fn bytes(value: &Value) -> u64 {
        match value {
            Value::List(requests) => requests.iter().map(bytes).sum(),
            Value::Request(_, _, Some(size)) => *size,
            _ => 0,
        }
    }
    clients.iter().filter_map(|group| group.get("ops")).map(bytes).sum::<u64>() as f64
}

#[cfg(test)]
mod tests {
    use evenkeel_scenario::cluster::MutantList;

    use super::*;
    use crate::generate::value::ms_range;
    use crate::generate::{Profile, draft};

    fn drafts() -> Vec<Draft> {
        (0..600).map(|seed| draft(&Profile::default(), seed, &MutantList::default())).collect()
    }

    #[test]
    fn the_default_profile_generates_every_kind_of_limit() {
        let drafts = drafts();
        for (table, key) in [("net", "bandwidth"), ("net", "client_bandwidth"), ("disk", "bandwidth")] {
            assert!(drafts.iter().any(|draft| draft.cluster.inner(table, key).is_some()), "{table}.{key}");
        }
        for verb in [Verb::Slow, Verb::SlowClients, Verb::Disk] {
            let limits = |step: &Table| step.does(verb) && step.has("bandwidth");
            assert!(drafts.iter().any(|draft| draft.steps.iter().any(limits)), "{verb}");
        }
        for part in ["location = ", LEADER_STAYS, LINK_DRAINS, &format!("size={}", VALUE_BYTES.1)] {
            assert!(drafts.iter().any(|draft| draft.text().contains(part)), "{part}");
        }
    }

    #[test]
    fn a_heavier_workload_raises_the_bandwidth_of_the_healthy_cluster() {
        let mut draft = Draft::default();
        draft.cluster.set("net", table! { latency = ms_range(1.0, 4.0), bandwidth = 1_000 });
        draft.clients.push(scripted([sized_put(5.0, "a", 700_000), sized_put(9.0, "b", 300_000)], Any));
        keep_recoverable(&mut draft);
        assert!(draft.cluster.is("net", table! { latency = ms_range(1.0, 4.0), bandwidth = 3_000_000 }));
        assert_eq!(draft.cluster.get("disk"), None, "an unlimited disk stays unlimited");
    }
}
