//! Makes size cost time in generated runs: large values, limited bandwidth, and clients that share the members' links.
//!
//! Runs stay recoverable within the usual deadlines. Large values are a fixed list of puts in the fault phase, so their
//! total size is known. The bandwidth of the healthy cluster is derived from everything that the run can write, and
//! lower limits come only from steps, which end.

use evenkeel_scenario::quote;
use evenkeel_types::limits::MAX_REQUEST_BYTES;

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::load;
use super::profile::Family;
use super::scenario::{millis, reconcile, until_ms};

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
    if frame.has(Family::Mess) && has_fixed_members && choices.chance("bandwidth/congested", CONGESTED) {
        return congest(draft, frame, choices);
    }
    let rate: f64 = draft.clients.iter().filter_map(|group| number(group, "rate")).sum();
    let has_room = rate <= RATE_MAX && draft.cluster.get("quota").is_none();
    let mut moments = Vec::new();
    if has_room && choices.chance("bandwidth/large", WITH_LARGE_VALUES) {
        moments = large_values(draft, frame, choices);
        draft.mention("large values");
    }
    if !moments.is_empty() || choices.chance("bandwidth/limited", LIMITED) {
        for (table, key) in [("net", "bandwidth"), ("net", "client_bandwidth"), ("disk", "bandwidth")] {
            if choices.chance(&format!("bandwidth/{table}/{key}"), 0.7) {
                let bandwidth = HEALTHY_MIN * choices.log(&format!("bandwidth/{table}/{key}/bytes"), 1.0, 16.0);
                set_inner(&mut draft.cluster, table, key, bandwidth);
            }
        }
        for number in 0..choices.range("bandwidth/steps", 1, THROTTLES_MAX) {
            draft.steps.push(throttle(frame, &moments, &format!("bandwidth/{number}"), choices));
        }
        draft.mention("limited bandwidth");
    }
    if 1 < frame.nodes && choices.chance("bandwidth/located", LOCATED) {
        for (place, group) in draft.clients.iter_mut().enumerate() {
            let own = format!("n{}", choices.range(&format!("location/{place}/node"), 1, frame.nodes));
            let location = choices.pick(&format!("location/{place}"), &[own.as_str(), "any"]);
            group.set("location", quote(location));
        }
    }
    reconcile(draft);
}

/// Makes the bandwidth of the healthy cluster sufficient for the workload, whether it was generated or mutated.
pub(super) fn keep_recoverable(draft: &mut Draft) {
    // These expectations do not hold if a mutation adds other faults.
    draft.expects.retain(|expect| !matches!(expect.get_text("id"), Some(LEADER_STAYS | LINK_DRAINS)));
    let Draft { cluster, clients, steps, .. } = draft;
    let (large, written) = (large_bytes(clients), load::bytes_per_second(clients));
    let data = large + written * until_ms(steps).unwrap_or_default() / 1_000.0;
    let backlog = COPIES * data / DRAIN_SECONDS;

    // At worst, every request returns all keys.
    let sum = |key| clients.iter().filter_map(|group| number(group, key)).sum::<f64>();
    let rate = sum("rate");
    let responses = rate * (large + sum("keys") * KEY_BYTES) + sum("keys") * written;
    let latency_ms = inner(cluster, "net", "latency").and_then(|range| millis(range.rsplit("..").next()?));
    if WINDOW_BYTES < responses * latency_ms.unwrap_or_default() / 1_000.0 {
        clients.iter_mut().for_each(|group| group.remove("location"));
    }
    let located = if clients.iter().any(|group| group.get("location").is_some()) { responses } else { 0.0 };

    // A disk also fills new WAL segments with zeros, and copies values during garbage collection.
    let needs = [
        ("net", "bandwidth", backlog + located),
        ("net", "client_bandwidth", backlog + responses),
        ("disk", "bandwidth", 3.0 * (backlog + HEALTHY_MIN)),
    ];
    for (table, key, needed) in needs {
        if let Some(bandwidth) = inner(cluster, table, key).and_then(|bytes| bytes.parse::<f64>().ok()) {
            set_inner(cluster, table, key, bandwidth.max(needed));
        }
    }
    if 0.0 < large {
        // Small chunks would need too many round trips, and all transfers share the rate limit.
        cluster.remove("snapshot_piece");
        if let (Some(rate), Some(nodes)) = (number(cluster, "snapshot_rate"), number(cluster, "nodes")) {
            cluster.set("snapshot_rate", rate.max(data * nodes / DRAIN_SECONDS) as u64);
        }
    }
}

/// Adds a group that writes a few large values and usually deletes them soon. Returns the times of the writes.
fn large_values(draft: &mut Draft, frame: &Frame, choices: &mut Choices) -> Vec<f64> {
    let (mut ops, mut moments, mut left) = (Vec::new(), Vec::new(), VALUES_MAX.1);
    for number in 0..choices.range("large/count", 1, VALUES_MAX.0) {
        let label = |what: &str| format!("large/{number}/{what}");
        let drawn = choices.log_whole(&label("size"), VALUE_BYTES.0, VALUE_BYTES.1);
        let size = if choices.chance(&label("limit"), 0.15) { VALUE_BYTES.1 } else { drawn };
        let Some(rest) = left.checked_sub(size) else { break };
        let at = frame.moment(&label("at"), choices).floor();
        // With plain keys, the other groups use this key too.
        let key = format!("k/{:04}", choices.range(&label("key"), 0, 2));
        ops.push((at, format!("put {key} size={size}")));
        let deleted = (at + choices.log(&label("lives"), 100.0, 3_000.0)).floor();
        if deleted < frame.until_ms - 1.0 {
            ops.push((deleted, format!("delete {key}")));
        }
        moments.push(at);
        left = rest;
    }
    draft.clients.push(scripted(ops, "any"));
    moments
}

/// Returns the group that sends these requests, each at its time in milliseconds.
fn scripted(mut ops: Vec<(f64, String)>, on: &str) -> Table {
    ops.sort_by(|one, other| one.0.total_cmp(&other.0));
    let ops: Vec<String> = ops.iter().map(|(at, request)| quote(&format!("{at}ms {request}"))).collect();
    // The last request must end before the deadline at which every group has been served.
    Table::new().text("id", LARGE).text("on", on).text("timeout", "2s").with("ops", format!("[{}]", ops.join(", ")))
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
    let verb = choices.weighted(&label("verb"), &[("slow", links), ("disk", 2.0), ("slow_clients", 1.0)]);
    let step = Table::new().with("at", ms(at)).text("do", verb);
    let step = if verb == "slow" {
        let links = ["all -> all", "all -> all", "leader -> others", "random(1) -/- others"];
        step.text("link", choices.pick(&label("link"), &links))
    } else {
        step.text("node", choices.pick(&label("node"), &["all", "leader", "random(1)"]))
    };
    step.with("bandwidth", choices.log(&label("bytes"), THROTTLED.0, THROTTLED.1) as u64).with("for", ms(lasts))
}

/// Replaces the draft with a run in which a large value needs several election timeouts to cross a link, and a
/// connection may break meanwhile. Heartbeats have their own stream, so the leader must stay. The value needs at most
/// two transfers, so small writes must resume before a third could end.
fn congest(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let mut cluster = Table::new();
    for key in ["nodes", "tick", "election_ticks", "heartbeat_ticks", "mutants"] {
        draft.cluster.get(key).into_iter().for_each(|value| cluster.set(key, value));
    }
    let from_ms = (8.0 * frame.election_ms).floor();
    let transfer_ms = frame.election_ms * choices.log("congested/transfer", 2.5, 5.0);
    let until_ms = (from_ms + 3.0 * transfer_ms).floor();
    // The server treats a link as broken if it carries less than 128 KiB per second.
    let size = choices.log_whole("congested/size", 1 << 20, VALUE_BYTES.1);
    let step = Table::new().with("at", ms(from_ms)).text("do", "slow").text("link", "all -> all");
    let step = step.with("bandwidth", (size as f64 * 1_000.0 / transfer_ms) as u64);
    let small = Table::new().text("id", "small").with("mix", "{ put = 3, get = 1 }").with("rate", 30).with("count", 2);
    let mut steps = vec![step, Table::new().with("at", ms(until_ms)).text("do", "quiesce")];
    // A value is transferred twice if a follower forwards it, or if its connection breaks.
    let breaks = choices.chance("congested/reset", 0.6);
    if breaks {
        let at = from_ms + transfer_ms * (0.1 + 0.5 * choices.unit("congested/reset/at"));
        steps.push(Table::new().with("at", ms(at)).text("do", "reset").text("link", "leader -> others"));
    }
    let on = if breaks { "leader" } else { "any" };
    *draft = Draft {
        name: draft.name.clone(),
        about: "Generated: congestion.".into(),
        seed: draft.seed,
        run: Table::new().with("for", ms(until_ms + 12.0 * frame.election_ms + 5_000.0)).text("settle", "1.5s"),
        cluster,
        clients: vec![small, scripted(vec![(from_ms + 1.0, format!("put large size={size}"))], on)],
        steps,
        expects: Vec::new(),
    };
    let within = ms(10.0 * frame.election_ms + 4_000.0);
    draft.expects.push(load::minimum(&draft.clients, &draft.cluster, &["slow"], until_ms, &within));
    reconcile(draft);
    let never = format!("step_down(any) in {from_ms}ms..{until_ms}ms");
    draft.expects.push(Table::new().text("id", LEADER_STAYS).text("never", never));
    let resumed = format!("writes(small) in {}ms..{until_ms}ms >= 1", (from_ms + 1.5 * transfer_ms).floor());
    draft.expects.push(Table::new().text("id", LINK_DRAINS).text("at_end", resumed));
}

/// Returns the total size of the values in the clients' lists of operations.
fn large_bytes(clients: &[Table]) -> f64 {
    let sizes = clients.iter().filter_map(|group| group.get("ops")).flat_map(|ops| ops.split("size=").skip(1));
    sizes.filter_map(|rest| rest.split(['"', ' ']).next()?.parse::<f64>().ok()).sum()
}

fn number(table: &Table, key: &str) -> Option<f64> {
    table.get(key)?.parse().ok()
}

/// Returns the `key = value` pairs of the inline table `table`.
fn pairs<'a>(cluster: &'a Table, table: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let text = cluster.get(table).unwrap_or_default().trim_matches(['{', '}', ' ']);
    text.split(", ").filter_map(|pair| pair.split_once(" = "))
}

/// Returns the value of `key` in the inline table `table`.
pub(super) fn inner<'a>(cluster: &'a Table, table: &str, key: &str) -> Option<&'a str> {
    pairs(cluster, table).find(|(known, _)| *known == key).map(|(_, value)| value)
}

fn set_inner(cluster: &mut Table, table: &str, key: &str, bytes: f64) {
    let others = pairs(cluster, table).filter(|(known, _)| *known != key);
    let all: Vec<String> =
        others.map(|(key, value)| format!("{key} = {value}")).chain([format!("{key} = {}", bytes as u64)]).collect();
    cluster.set(table, format!("{{ {} }}", all.join(", ")));
}

#[cfg(test)]
mod tests {
    use evenkeel_scenario::cluster::MutantList;

    use super::*;
    use crate::generate::{Profile, draft};

    fn drafts() -> Vec<Draft> {
        (0..600).map(|seed| draft(&Profile::default(), seed, &MutantList::default())).collect()
    }

    #[test]
    fn the_default_profile_generates_every_kind_of_limit() {
        let drafts = drafts();
        for (table, key) in [("net", "bandwidth"), ("net", "client_bandwidth"), ("disk", "bandwidth")] {
            assert!(drafts.iter().any(|draft| inner(&draft.cluster, table, key).is_some()), "{table}.{key}");
        }
        for verb in ["slow", "slow_clients", "disk"] {
            let limits = |step: &Table| step.get_text("do") == Some(verb) && step.get("bandwidth").is_some();
            assert!(drafts.iter().any(|draft| draft.steps.iter().any(limits)), "{verb}");
        }
        for part in ["location = ", LEADER_STAYS, LINK_DRAINS, &format!("size={}", VALUE_BYTES.1)] {
            assert!(drafts.iter().any(|draft| draft.text().contains(part)), "{part}");
        }
    }

    #[test]
    fn a_heavier_workload_raises_the_bandwidth_of_the_healthy_cluster() {
        let mut draft = Draft::default();
        draft.cluster.set("net", r#"{ latency = "1ms..4ms", bandwidth = 1000 }"#);
        draft.clients.push(scripted(vec![(5.0, "put a size=700000".into()), (9.0, "put b size=300000".into())], "any"));
        keep_recoverable(&mut draft);
        assert_eq!(draft.cluster.get("net"), Some(r#"{ latency = "1ms..4ms", bandwidth = 3000000 }"#));
        assert_eq!(draft.cluster.get("disk"), None, "an unlimited disk stays unlimited");
    }
}
