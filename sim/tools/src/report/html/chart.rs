//! Draws the latency and the failed calls of one run over time, with its faults shaded.

use std::collections::BTreeMap;
use std::fmt::Write;

use evenkeel_sim_base::record::LOAD_ENDS;
use evenkeel_sim_base::record::trace_reader::Line;

use super::escaped;
use crate::triage::faults::{Fault, Faults};

/// The time axis is divided into this many intervals.
const INTERVALS: u64 = 90;
const WIDTH: f64 = 330.0;
/// The horizontal range of both plots, and the vertical range of each from its bottom to its top.
const TIME: (f64, f64) = (46.0, 316.0);
const LATENCY: (f64, f64) = (132.0, 16.0);
const FAILURES: (f64, f64) = (176.0, 146.0);
const HEIGHT: f64 = 194.0;
/// The colors of the client groups, in turn.
const COLORS: [&str; 5] = ["append", "propose", "vote", "read", "snapshot"];

struct Call {
    group: usize,
    sent_ns: u64,
    /// `None` if the call has failed.
    latency_ns: Option<u64>,
}

/// What the chart of one run shows.
pub struct Chart {
    groups: Vec<String>,
    calls: Vec<Call>,
    faults: Vec<Fault>,
    /// The time and the winner of each election.
    elections: Vec<(u64, u64)>,
    end_ns: u64,
}

/// The axes, which all charts of a page share.
pub struct Scale {
    end_ns: u64,
    /// The powers of ten of the lowest and the highest latency, in nanoseconds.
    decades: (u32, u32),
    failures_max: u64,
}

impl Scale {
    /// Returns the smallest axes that fit all charts.
    pub fn of(charts: &[&Chart]) -> Scale {
        let end_ns = charts.iter().map(|chart| chart.end_ns).fold(1, u64::max);
        let decades = || charts.iter().flat_map(|it| &it.calls).filter_map(|call| call.latency_ns?.checked_ilog10());
        let failures = charts.iter().flat_map(|chart| chart.failures(end_ns).into_values());
        let decades = (decades().min().unwrap_or(6), decades().max().unwrap_or(6) + 1);
        Scale { end_ns, decades, failures_max: failures.fold(1, u64::max) }
    }

    fn x(&self, at_ns: u64) -> f64 {
        between(TIME, at_ns.min(self.end_ns) as f64 / self.end_ns as f64)
    }

    fn y(&self, latency_ns: u64) -> f64 {
        let low = f64::from(self.decades.0);
        let high = f64::from(self.decades.1);
        between(LATENCY, (((latency_ns as f64).log10() - low) / (high - low)).max(0.0))
    }

    fn axes(&self) -> String {
        let label = |x: f64, y: f64, anchor: &str, text: &str| {
            format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#)
        };
        let rule = |y: f64| format!(r#"<path class="grid" d="M{} {y:.1}H{}"/>"#, TIME.0, TIME.1);
        let mut svg = rule(FAILURES.0) + &label(TIME.0 - 5.0, FAILURES.0, "end", "failed");
        svg += &label(TIME.0 - 5.0, FAILURES.1 + 8.0, "end", &self.failures_max.to_string());
        for nanos in (self.decades.0..=self.decades.1).map(|decade| 10u64.pow(decade)) {
            svg += &(rule(self.y(nanos)) + &label(TIME.0 - 5.0, self.y(nanos) + 3.0, "end", &round_time(nanos)));
        }
        let mut steps = (6..15).flat_map(|decade| [1, 2, 5].map(|digit| digit * 10u64.pow(decade)));
        let step = steps.find(|step| self.end_ns / step < 7).unwrap_or(self.end_ns);
        for at_ns in (0..=self.end_ns).step_by(step as usize) {
            svg += &label(self.x(at_ns), HEIGHT - 4.0, "middle", &round_time(at_ns));
        }
        svg
    }
}

fn between((from, to): (f64, f64), share: f64) -> f64 {
    from + share * (to - from)
}

fn interval_of(at_ns: u64, end_ns: u64) -> u64 {
    (at_ns * INTERVALS / end_ns).min(INTERVALS - 1)
}

fn round_time(nanos: u64) -> String {
    match nanos {
        1..1_000_000_000 => format!("{} ms", nanos as f64 / 1e6),
        _ => format!("{} s", nanos as f64 / 1e9),
    }
}

/// Returns the color of the client group with this index, as a CSS value.
pub(super) fn color(group: usize) -> String {
    format!("var(--{})", COLORS[group % COLORS.len()])
}

impl Chart {
    /// Reads the calls of the client groups with these IDs. As in the tables, calls during the cluster's startup do not count.
    pub fn of(trace: &[Line], groups: Vec<String>) -> Chart {
        let trace = &trace[..trace.iter().position(|line| line.kind() == "violation").unwrap_or(trace.len())];
        let end = trace.iter().find(|line| line.kind() == LOAD_ENDS).or(trace.last());
        let mut open = BTreeMap::new();
        let mut calls = Vec::new();
        let mut elections = Vec::new();
        let mut started = None;
        for line in trace {
            match line.kind() {
                "call" if line.number("client") != 0 => _ = open.insert(line.number("op"), line),
                "return" => {
                    let Some(call) = open.remove(&line.number("op")) else { continue };
                    let latency_ns = (line.text("result") == "ok").then_some(line.at_ns - call.at_ns);
                    let is_counted = latency_ns.is_some() || line.get("failed") == true;
                    if is_counted && started.is_some_and(|started| started <= call.at_ns) {
                        calls.push(Call { group: call.number("group") as usize, sent_ns: call.at_ns, latency_ns });
                    }
                    started = started.or(latency_ns.map(|_| line.at_ns));
                }
                "happened" if line.text("what") == "elected" => elections.push((line.at_ns, line.number("node"))),
                _ => {}
            }
        }
        Chart { groups, calls, faults: Faults::of(trace), elections, end_ns: end.map_or(0, |line| line.at_ns) }
    }

    /// The IDs of the client groups.
    pub(super) fn groups(&self) -> &[String] {
        &self.groups
    }

    /// Counts the failed calls by the interval in which they were sent.
    fn failures(&self, end_ns: u64) -> BTreeMap<u64, u64> {
        let mut counts = BTreeMap::new();
        for call in self.calls.iter().filter(|call| call.latency_ns.is_none()) {
            *counts.entry(interval_of(call.sent_ns, end_ns)).or_default() += 1;
        }
        counts
    }

    /// Draws the longest latency in each interval. The line is interrupted where no call that was sent has succeeded.
    fn latencies(&self, group: usize, scale: &Scale) -> String {
        let mut longest = BTreeMap::<u64, u64>::new();
        for call in self.calls.iter().filter(|call| call.group == group) {
            let Some(latency) = call.latency_ns else { continue };
            let known = longest.entry(interval_of(call.sent_ns, scale.end_ns)).or_default();
            *known = latency.max(*known);
        }
        let points = longest.iter().map(|(interval, latency)| {
            let continues = interval.checked_sub(1).is_some_and(|before| longest.contains_key(&before));
            let x = between(TIME, (*interval as f64 + 0.5) / INTERVALS as f64);
            let y = scale.y(*latency);
            format!("{}{x:.1} {y:.1}h0", if continues { 'L' } else { 'M' })
        });
        format!(r#"<path class="latency" stroke="{}" d="{}"/>"#, color(group), points.collect::<String>())
    }

    /// Returns the chart as an SVG element.
    pub(super) fn svg(&self, scale: &Scale) -> String {
        let mut svg = format!(
            r#"<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="Latency and failed calls over time">"#
        );
        let mut bar = |class: &str, (left, right): (f64, f64), (bottom, top): (f64, f64), title: String| {
            let size = format!(r#"width="{:.1}" height="{:.1}""#, (right - left).max(1.0), (bottom - top).max(1.0));
            let title = escaped(&title);
            _ = write!(svg, r#"<rect class="{class}" x="{left:.1}" y="{top:.1}" {size}><title>{title}</title></rect>"#);
        };
        for fault in self.faults.iter().filter(|fault| fault.from < self.end_ns) {
            bar("fault", (scale.x(fault.from), scale.x(fault.until)), (FAILURES.0, LATENCY.1), fault.in_words());
        }
        for (interval, count) in self.failures(scale.end_ns) {
            let [left, right] = [interval, interval + 1].map(|it| between(TIME, it as f64 / INTERVALS as f64));
            let top = between(FAILURES, count as f64 / scale.failures_max as f64);
            bar("failed", (left, right), (FAILURES.0, top), format!("failed calls: {count}"));
        }
        for (at_ns, node) in self.elections.iter().filter(|(at_ns, _)| *at_ns <= self.end_ns) {
            let title = format!("n{node} is elected at {:.2} s", *at_ns as f64 / 1e9);
            bar("election", (scale.x(*at_ns) - 1.0, scale.x(*at_ns) + 1.0), (LATENCY.1 - 3.0, 3.0), title);
        }
        svg += &scale.axes();
        svg.extend((0..self.groups.len()).map(|group| self.latencies(group, scale)));
        svg + "</svg>"
    }
}
