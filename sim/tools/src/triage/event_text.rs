//! Describes single trace events in words, for the report page and for exported traces.

use std::collections::BTreeSet;

use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{DRILL_ACTION, INSTANCE, LOAD_ENDS, SIDE_WARNING};
use serde_json::Value;

use super::step_text;

/// The maximum number of links that are listed by name.
const LINKS_MAX: usize = 10;

fn node(number: u64) -> String {
    format!("n{number}")
}

/// The message types whose description includes the term.
const VOTES: [&str; 4] = ["vote", "vote answer", "pre-vote", "pre-vote answer"];

/// Describes a message by its type, its term if it belongs to an election, and its text.
pub fn said(say: &str, term: u64, text: &str) -> String {
    let term = if VOTES.contains(&say) { format!(" (term {term})") } else { String::new() };
    let text = if text.is_empty() { String::new() } else { format!(": {text}") };
    format!("{say}{term}{text}")
}

/// Describes an event or an aside (an unhashed trace line). The text has no subject, because the caller shows the
/// member next to it.
pub fn describe_event(kind: &str, line: &Line) -> String {
    let number = |name: &str| line.number(name);
    let text = |name: &str| line.text(name);
    match kind {
        "standing" => match (text("role"), number("leader")) {
            ("leader", _) => format!("is the leader in term {}", number("term")),
            ("candidate", _) => format!("starts an election in term {}", number("term")),
            ("pre-candidate", _) => format!("requests pre-votes (term {})", number("term")),
            (_, 0) => format!("knows no leader in term {}", number("term")),
            (_, leader) => format!("follows {} in term {}", node(leader), number("term")),
        },
        "starting" => format!("starts ({})", text("release")),
        "booted" => format!(
            "has recovered from disk: term {}, last log index i{}, applied i{}",
            number("term"),
            number("last"),
            number("applied")
        ),
        DRILL_ACTION => format!("(in a drill) {}", text("text")),
        SIDE_WARNING => format!("{} logs: {}", text("machine"), text("text")),
        INSTANCE => format!("{} {}", text("name"), text("text")),
        "assertion" => format!("{} asserts {}", text("name"), text("text")),
        "stopping" => "begins a graceful shutdown".to_owned(),
        "ready" => "serves clients".to_owned(),
        "fatal" | "refused" => format!("exits with an error: {}", text("reason")),
        "step_refused" => format!("{} is rejected: {}", text("step"), text("reason")),
        "fault.kill" => "process ends".to_owned(),
        "fault.power_loss" => "loses power".to_owned(),
        "paused" => "is paused".to_owned(),
        "resumed" => "resumes".to_owned(),
        "appended" => format!("appends {}", text("text")),
        "committed" => format!("commits up to i{}", number("index")),
        "durable" if line.detail.contains_key("index") => format!("has i{} on disk", number("index")),
        "durable" => format!("has term {} and its vote on disk", number("term")),
        "applied" => {
            let writes = line
                .get("writes")
                .as_array()
                .map_or_else(Vec::new, |writes| writes.iter().map(|write| written(&write[0], &write[1])).collect());
            let what = if writes.is_empty() { String::new() } else { format!(": {}", writes.join(", ")) };
            format!("applies i{}@t{}{what} → r{}", number("index"), number("term"), line.get("revision"))
        }
        "placed" => format!("writes to {}", text("path")),
        "file_removed" => format!("removes or renames {}", text("path")),
        "fp" => format!("reaches the failpoint {}", text("point")),
        "state_loaded" => format!("has loaded the state at i{} with r{}", number("index"), line.get("revision")),
        LOAD_ENDS => "the workload stops".to_owned(),
        "snapshot_installed" => format!("installs a snapshot at i{}", number("index")),
        "snapshot_begun" => format!("starts sending {} a snapshot at i{}", node(number("to")), number("index")),
        "snapshot_sent" => format!("has sent {} a snapshot at i{}", node(number("to")), number("index")),
        "checkpoint" if number("index") > 0 => format!("writes a checkpoint at i{}", number("index")),
        "configured" => format!("adopts the membership configuration at i{}: {}", number("index"), text("members")),
        "reset" => format!("detects that {} is down", node(number("peer"))),
        "lease_expired" if line.event.as_deref() == Some("lease_expired") => {
            format!("finds that lease {} has expired", line.get("lease"))
        }
        "keep_alive" => format!("receives a keep-alive for lease {}", line.get("lease")),
        "previous_build" => "runs the previous release".to_owned(),
        "compacting" => format!("auto-compacts the history up to r{}", number("revision")),
        "cluster_version" => format!("cluster version {}, downgrade {}", text("version"), text("downgrade")),
        "storage_migrating" => format!("migrates its data from {} to {}", text("from"), text("to")),
        "storage_migrated" => format!("has migrated its data to {}", text("to")),
        "elected" => "is elected".to_owned(),
        "step_down" => "steps down".to_owned(),
        "step" => format!("step {}", text("step")),
        "trouble" => format!("{} on {} → {}", text("what"), node(number("from")), node(number("to"))),
        "relief" => "link fault ends".to_owned(),
        "clients_trouble" => {
            format!("its client connections are {}", text("what").trim_end_matches("_clients"))
        }
        "clients_relief" => "fault on its client connections ends".to_owned(),
        "clients_paused" => format!("the clients of `{}` are paused", text("group")),
        "clients_resumed" => format!("the clients of `{}` resume", text("group")),
        "restoring" => format!("all members are killed for the restore ({})", text("step")),
        "disk_trouble" => format!("disk fault: {}", text("what")),
        "disk_relief" => "disk fault ends".to_owned(),
        "clock" => clock(line),
        "bound" => format!("is bound to the name ${}", text("name")),
        "watch_events" => format!("watch{} receives {}", number("watch"), text("text")),
        "acts" => format!("scenario step: {}", step_text::in_words(text("verb"), text("arguments"), &[])),
        "chosen" => format!("{} resolves to {} ({})", text("selector"), text("members"), text("step")),
        "violation" => format!("{}: {}", text("what"), text("message")),
        other => match text("step") {
            "" => other.replace('_', " "),
            step => format!("{} ({step})", other.replace('_', " ")),
        },
    }
}

/// Describes a clock fault.
pub fn clock(line: &Line) -> String {
    let jump = line.get("offset_ns").as_i64().map(|by| format!("jumps by {} ms", by as f64 / 1e6));
    let drift = line.get("drift").as_f64().map(|drift| match drift {
        0.0 => "runs at normal speed again".to_owned(),
        drift => format!("runs {:.2} % too {}", drift.abs() * 100.0, if drift < 0.0 { "slowly" } else { "fast" }),
    });
    format!("its clock {}", [jump, drift].into_iter().flatten().collect::<Vec<_>>().join(" and "))
}

fn written(key: &Value, value: &Value) -> String {
    let key = key.as_str().unwrap_or_default();
    value.as_str().map_or_else(|| format!("{key} deleted"), |value| format!("{key} = {value}"))
}

/// Describes a set of links, and returns the members that they concern. If the links connect one member with all the
/// others, only that member is returned.
pub fn links(links: &[(u64, u64)], nodes: Vec<u64>) -> (Vec<u64>, String) {
    let set: BTreeSet<(u64, u64)> = links.iter().copied().collect();
    let has = |from: u64, to: u64| set.contains(&(from, to));
    // Look for one member whose links to or from all other members make up the whole set.
    for (into, back) in [(true, true), (true, false), (false, true)] {
        for centre in &nodes {
            let others = nodes.iter().filter(|other| *other != centre);
            let all = others.clone().all(|other| has(*other, *centre) == into && has(*centre, *other) == back);
            let expected = (nodes.len() - 1) * (usize::from(into) + usize::from(back));
            if all && set.len() == expected && 2 < nodes.len() {
                let way = match (into, back) {
                    (true, true) => "from and to all others",
                    (true, false) => "from all others",
                    _ => "to all others",
                };
                return (vec![*centre], format!("{} {way}", node(*centre)));
            }
        }
    }
    let mut told: Vec<String> = Vec::new();
    for (from, to) in &set {
        match (has(*to, *from), from < to) {
            (true, true) => told.push(format!("{} ↔ {}", node(*from), node(*to))),
            (true, false) => {}
            (false, _) => told.push(format!("{} → {}", node(*from), node(*to))),
        }
    }
    let more = told.len().saturating_sub(LINKS_MAX);
    told.truncate(LINKS_MAX);
    let more = if more > 0 { format!(" and {more} more links") } else { String::new() };
    (nodes, told.join(", ") + &more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_told_as_a_person_would() {
        let both = |a: u64, b: u64| [(a, b), (b, a)];
        let off: Vec<(u64, u64)> = [both(2, 1), both(2, 3)].concat();
        for (given, nodes, text) in [
            (off, vec![2], "n2 from and to all others"),
            (vec![(1, 3), (2, 3)], vec![3], "n3 from all others"),
            (vec![(3, 1), (3, 2)], vec![3], "n3 to all others"),
            (both(1, 2).to_vec(), vec![1, 2], "n1 ↔ n2"),
            (vec![(1, 2)], vec![1, 2], "n1 → n2"),
            ([both(1, 2), both(1, 3), both(2, 4)].concat(), vec![1, 2, 3, 4], "n1 ↔ n2, n1 ↔ n3, n2 ↔ n4"),
        ] {
            let mut all: Vec<u64> = given.iter().flat_map(|(a, b)| [*a, *b]).collect();
            all.sort_unstable();
            all.dedup();
            assert_eq!(links(&given, all), (nodes, text.to_owned()));
        }
    }
}
