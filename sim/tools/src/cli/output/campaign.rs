//! Prints the summary of a campaign: its totals, its features, the work of its checks, its coverage and its failures.

use std::cmp::Reverse;
use std::io::{self, Write};
use std::time::Duration;

use evenkeel_sim_base::record::World;
use evenkeel_sim_base::record::counters::FEATURE;

use super::table::{Table, count, duration, speed_up};
use crate::report::percent;
use crate::search::result::{RuleCounts, Summary};

/// The events that a long campaign should reach, in addition to all failpoints.
const WANTED: &[&str] = &[
    "elected",
    "step_down",
    "snapshot",
    "checkpoint",
    "lease_expired",
    "auto_compaction",
    "watch_resumed",
    "watch_compacted",
    "watch_fragment",
    "fault.kill",
    "fault.power_loss",
    "fault.corrupt_tail",
    "wal.tail_dropped",
    "login",
    "denied",
    "alarm",
    "lock_acquired",
    "session_lost",
    "fault.corrupt",
    "corruption_detected",
    "repaired",
    "state_repaired",
    "rolled_back",
];
/// The number of points in a campaign at which cumulative coverage is printed.
const GROWTH: usize = 10;
/// The maximum number of unreached failpoints and events that are listed.
const UNMET_TOLD: usize = 40;

/// The failpoints, events, RPCs and request fields that a long campaign should reach, named as in the result file.
pub fn wanted(world: &World) -> Vec<String> {
    let points = world.points.iter().map(|(name, _)| format!("point {name}"));
    points.chain(WANTED.iter().map(|name| format!("event {name}"))).chain((world.api)()).collect()
}

/// Prints the tables of a campaign. `wall` is its wall-clock time, if it ran in this process.
pub fn tell(summary: &Summary, world: &World, wall: Option<Duration>, out: &mut dyn Write) -> io::Result<()> {
    let sums = summary.sums();
    let simulated = Duration::from_nanos(sums.simulated_ns);
    let cpu = Duration::from_nanos(sums.cpu_ns);
    let per_hour = 3600.0 * sums.runs as f64 / cpu.as_secs_f64().max(1e-9);
    let mut table = Table::new(&[
        ">seeds",
        ">failed",
        ">simulated",
        ">CPU time",
        ">wall",
        ">speed-up",
        ">seeds/h/core",
        ">operations",
        ">events",
    ]);
    table.row([
        sums.runs.to_string(),
        sums.failed.to_string(),
        duration(simulated),
        duration(cpu),
        wall.map_or("-".to_owned(), duration),
        speed_up(simulated, cpu),
        count(per_hour as u64),
        count(sums.operations),
        count(sums.events),
    ]);
    out.write_all(table.render().as_bytes())?;

    for table in [features(summary), rules(summary)].into_iter().flatten() {
        write!(out, "\n{}", table.render())?;
    }

    let seen = summary.seen();
    let wanted = wanted(world);
    let unmet: Vec<&String> = wanted.iter().filter(|name| !seen.contains_key(name.as_str())).collect();
    writeln!(
        out,
        "\nreached: {} of {} failpoints, events, RPCs and request fields",
        wanted.len() - unmet.len(),
        wanted.len()
    )?;
    for name in unmet.iter().take(UNMET_TOLD) {
        writeln!(out, "  not reached: {name}")?;
    }

    let growth: Vec<String> = summary.growth(GROWTH).iter().map(|grown| grown.places.to_string()).collect();
    writeln!(out, "coverage features after each tenth of the runs: {}", growth.join(" "))?;

    let groups = summary.groups();
    if !groups.is_empty() {
        let mut table = Table::new(&["failure", ">runs", "first", "message"]);
        for group in groups {
            let told = cut(group.message.lines().next().unwrap_or_default(), 110);
            table.row([cut(&group.signature, 60), group.runs.to_string(), group.again(), told]);
        }
        write!(out, "\n{}", table.render())?;
    }
    Ok(())
}

/// Returns the share of the runs with each feature, the most common first, in two columns.
fn features(summary: &Summary) -> Option<Table> {
    let seen = summary.seen().iter().filter_map(|(name, runs)| Some((name.strip_prefix(FEATURE)?, *runs)));
    let mut features = Vec::from_iter(seen);
    features.sort_by_key(|(_, runs)| Reverse(*runs));
    let all = summary.sums().runs as f64;
    let cells = |feature: Option<&(&str, u64)>| {
        feature.map_or(Default::default(), |(name, runs)| [(*name).to_owned(), percent(*runs as f64 / all)])
    };
    let (left, right) = features.split_at(features.len().div_ceil(2));
    let mut table = Table::new(&["feature", ">runs", "feature", ">runs"]);
    for (row, feature) in left.iter().enumerate() {
        table.row(cells(Some(feature)).into_iter().chain(cells(right.get(row))));
    }
    (!features.is_empty()).then_some(table)
}

/// Returns how many observations each rule has judged and excused.
fn rules(summary: &Summary) -> Option<Table> {
    let mut table = Table::new(&["check", ">judged", ">excused", "excuses"]);
    for (rule, RuleCounts { judged, excused }) in summary.rules() {
        let mut causes = Vec::from_iter(excused);
        causes.sort_by_key(|(_, number)| Reverse(**number));
        let causes = Vec::from_iter(causes.iter().map(|(cause, number)| format!("{cause} {}", count(**number))));
        table.row([rule.clone(), count(*judged), count(excused.values().sum()), causes.join(", ")]);
    }
    (!summary.rules().is_empty()).then_some(table)
}

/// Truncates `text` to `length` characters, and appends an ellipsis if it was longer.
fn cut(text: &str, length: usize) -> String {
    match text.char_indices().nth(length) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
