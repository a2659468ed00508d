//! `replay --until`: selects the last event to print.
//!
//! Events are numbered from 0, as in the event log. The number in a checker's timestamp (`3.009001s#29`) is different:
//! it counts the inputs of the checkers, and not every input is an event.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_scenario::Nanos;
use evenkeel_sim_base::record::trace::moment;
use evenkeel_sim_base::record::{RunReport, Verdict};

/// Where to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Until {
    /// At the event of this number.
    Event(usize),
    /// At the failure.
    Failure,
    /// At a simulated time.
    Moment(Nanos),
    /// At the first event of this name.
    Name(String),
}

/// Parses the value of `--until`.
pub fn until(text: &str) -> Result<Until, String> {
    match text.chars().next() {
        Some('#') => Err(format!(
            "{text} counts checker inputs, not events: use \"failure\", or the event number that is printed with the \
             failure"
        )),
        _ if text == "failure" => Ok(Until::Failure),
        Some('0'..='9') => {
            let number = text.parse().map(Until::Event);
            number.or_else(|_| {
                let wanted = "an event number, a time such as 1.2s, \"failure\", or an event name";
                Nanos::parse(text).map(Until::Moment).map_err(|_| format!("\"{text}\": expected {wanted}"))
            })
        }
        Some(_) => Ok(Until::Name(text.to_owned())),
        None => Err("expected an event".to_owned()),
    }
}

impl Until {
    /// The number of events from the start of the run up to and including the selected one.
    pub fn count(&self, report: &RunReport) -> Result<usize, String> {
        let kept = report.window.len();
        let is_cut = (kept as u64) < report.chain.events;
        let found = match self {
            Until::Event(number) if is_cut => (*number < kept).then_some(number.saturating_add(1)),
            Until::Event(number) => Some(number.saturating_add(1).min(kept)),
            Until::Failure => match failure(report) {
                None if report.verdict.passed() => return Err("the run does not fail".to_owned()),
                place => place.map(|place| place + 1),
            },
            Until::Moment(at) => {
                let count = up_to(report, at.to_std());
                (count < kept || !is_cut).then_some(count)
            }
            Until::Name(name) => match report.window.iter().position(|line| names(line).contains(&name.as_str())) {
                None if matches!(&report.verdict, Verdict::Violation { what, .. } if what == name) => {
                    return Until::Failure.count(report);
                }
                None if !is_cut => return Err(unknown(name, report)),
                place => place.map(|place| place + 1),
            },
        };
        found.ok_or_else(|| format!("only the first {kept} events of a run can be shown: use --trace"))
    }
}

/// The number of the event at which a run fails: the violation event, or else the last event before the failure.
pub fn failure(report: &RunReport) -> Option<usize> {
    let at_ns = match &report.verdict {
        Verdict::Violation { at_ns, .. } | Verdict::Panic { at_ns, .. } => *at_ns,
        Verdict::Pass | Verdict::Error { .. } => return None,
    };
    if let Some(place) = report.window.iter().position(|line| names(line)[0] == "violation") {
        return Some(place);
    }
    if (report.window.len() as u64) < report.chain.events {
        return None;
    }
    up_to(report, Duration::from_nanos(at_ns)).checked_sub(1)
}

/// The number of events up to and including the time `at`.
fn up_to(report: &RunReport, at: Duration) -> usize {
    // Each line starts with its time, to the microsecond.
    let last = micros(&moment(at));
    report.window.partition_point(|line| micros(line) <= last)
}

fn micros(line: &str) -> u64 {
    let digits = line.trim_start().chars().take_while(|c| *c != 's').filter(char::is_ascii_digit);
    digits.collect::<String>().parse().unwrap_or(0)
}

/// The names by which `--until` can select an event: its kind and, for a `happened` event, its `what` field.
fn names(line: &str) -> [&str; 2] {
    let mut words = line.split_whitespace().skip(1);
    let kind = words.next().unwrap_or_default();
    let what = words.next().and_then(|word| word.strip_prefix("what=")).filter(|_| kind == "happened");
    [kind, what.unwrap_or(kind)]
}

/// The error message for a name that no event has.
pub fn unknown(name: &str, report: &RunReport) -> String {
    let all: BTreeSet<&str> = report.window.iter().flat_map(|line| names(line)).collect();
    let all: Vec<&str> = all.into_iter().collect();
    format!("no event of this run is named \"{name}\"; its event names are: {}", all.join(", "))
}
