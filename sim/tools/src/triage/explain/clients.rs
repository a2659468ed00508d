//! Describes what a client group experienced in the period that a failed expectation is about.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::trace_reader::Line;

use super::evidence::Reading;
use super::setup::Setup;
use super::{counted, duration, member_list, seconds};

/// Requests that are sent this soon after the first election can fail because the members are not ready yet.
const BOOTSTRAP_NS: u64 = 500_000_000;

/// What a group experienced.
pub(super) struct Experience {
    pub sentence: String,
    /// The moment whose state explains it best, such as the middle of a stall.
    pub at_ns: u64,
    /// The length of the stall or of the slow request. `at_ns` is its middle.
    pub wait_ns: u64,
    /// The members that the requests in question went to. Empty if the client library chose them.
    pub members: BTreeSet<u64>,
    /// The reason that members gave, if they rejected most of the failed requests.
    pub rejection: Option<String>,
}

/// A request and its response.
#[derive(Clone, Copy)]
struct Operation<'a> {
    call: &'a Line,
    response: Option<&'a Line>,
}

impl Operation<'_> {
    fn end_ns(&self) -> u64 {
        self.response.map_or(u64::MAX, |line| line.at_ns)
    }

    fn is_ok(&self) -> bool {
        self.response.is_some_and(|line| line.text("result") == "ok")
    }

    fn is_read(&self) -> bool {
        self.call.text("request") == "range"
    }

    fn is_write(&self) -> bool {
        matches!(self.call.text("request"), "put" | "delete" | "txn")
    }

    /// Returns the reason for a rejection in words: `NotLoggedIn` becomes `not logged in`.
    fn rejection(&self) -> Option<String> {
        let name = self.response?.text("text").strip_prefix("refused: ")?;
        let spaced: String =
            name.chars().flat_map(|c| c.is_uppercase().then_some(' ').into_iter().chain([c])).collect();
        Some(spaced.trim().to_lowercase())
    }

    /// Returns the kind of error as the probe `errors` names it.
    fn error(&self) -> Option<String> {
        let kind = self.rejection().or(self.response.map(|line| line.text("result").to_owned()))?.replace(' ', "_");
        match kind.as_str() {
            "ok" => None,
            "not_taken" | "connection_reset" | "stopped" => Some("unavailable".to_owned()),
            _ => Some(kind),
        }
    }
}

/// Returns the requests of a trace with their responses, in the order in which they were sent.
fn operations(trace: &[Line]) -> impl Iterator<Item = Operation<'_>> {
    let responses: BTreeMap<u64, &Line> =
        trace.iter().filter(|line| line.kind() == "return").map(|line| (line.number("op"), line)).collect();
    let calls = trace.iter().filter(|line| line.kind() == "call");
    calls.map(move |call| Operation { call, response: responses.get(&call.number("op")).copied() })
}

/// Returns the `start` of a group that is still waiting for it at the time `at_ns`.
pub(super) fn awaited_start(trace: &[Line], setup: &Setup, group: &str, at_ns: u64) -> Option<u64> {
    let has_begun = operations(trace).any(|it| it.call.at_ns <= at_ns && setup.group_of(it.call) == Some(group));
    setup.starts_ns.get(group).copied().filter(|start| at_ns < *start && !has_begun)
}

/// If no request of a group has succeeded by the time `at_ns`, returns when the first one failed after the bootstrap.
pub(super) fn failing_since(trace: &[Line], setup: &Setup, group: &str, at_ns: u64) -> Option<u64> {
    let elected = trace.iter().find(|line| line.kind() == "standing" && line.text("role") == "leader")?;
    let ended = operations(trace).filter(|it| it.end_ns() <= at_ns && setup.group_of(it.call) == Some(group));
    let ended: Vec<Operation<'_>> = ended.collect();
    let failures = ended.iter().filter(|it| elected.at_ns + BOOTSTRAP_NS <= it.call.at_ns);
    failures.map(Operation::end_ns).min().filter(|_| !ended.iter().any(Operation::is_ok))
}

/// Returns when the NOSPACE alarm that is active at the time `at_ns` was raised. A member reports it again when it replays its
/// WAL, so this is the first report after the last successful put.
pub(super) fn alarm_since(trace: &[Line], at_ns: u64) -> Option<u64> {
    let puts = operations(trace).filter(|it| it.call.text("request") == "put" && it.is_ok() && it.end_ns() <= at_ns);
    let period = puts.map(|it| it.call.at_ns).max().unwrap_or(0)..=at_ns;
    let alarms = trace.iter().filter(|line| line.kind() == "happened" && line.text("what") == "alarm");
    alarms.map(|line| line.at_ns).find(|at| period.contains(at))
}

/// Describes the experience of `group` that led to `reading`. `end_ns` is the time at which the workload stopped.
pub(super) fn experience(trace: &[Line], setup: &Setup, group: &str, reading: &Reading, end_ns: u64) -> Experience {
    let from = reading.from_ns;
    let to = reading.to_ns.min(end_ns).max(reading.from_ns);
    if reading.name == "watch_stall"
        && let Some(stall) = watch_stall(trace, setup, group, reading, to)
    {
        return stall;
    }
    let all: Vec<Operation<'_>> = operations(trace)
        .filter(|operation| setup.group_of(operation.call) == Some(group))
        .filter(|operation| operation.call.at_ns <= to && from <= operation.end_ns())
        .collect();
    if reading.name == "latency"
        && let Some(slow) = latency(&all, group, reading, to)
    {
        return slow;
    }
    let reads = ("read", all.iter().copied().filter(Operation::is_read).collect::<Vec<_>>());
    let writes = ("write", all.iter().copied().filter(Operation::is_write).collect::<Vec<_>>());
    let is_served = |operations: &[Operation<'_>]| operations.iter().any(|it| it.is_ok() && it.end_ns() <= to);
    let (noun, operations) = match reading.name.as_str() {
        "reads" => reads,
        "writes" => writes,
        // A group is not served if only its reads or only its writes succeed.
        "served" if is_served(&writes.1) && !is_served(&reads.1) && !reads.1.is_empty() => reads,
        "served" if is_served(&reads.1) && !is_served(&writes.1) && !writes.1.is_empty() => writes,
        _ => ("request", all),
    };
    let gap = longest_gap(&operations, from, to);
    let (from, to) = if matches!(reading.name.as_str(), "stall" | "max_unavail") { gap } else { (from, to) };
    let operations: Vec<Operation<'_>> = (operations.into_iter())
        .filter(|it| it.call.at_ns <= to && from <= it.end_ns() && !(it.is_ok() && it.end_ns() == from))
        .collect();
    let failed: Vec<&Operation<'_>> = operations.iter().filter(|it| !it.is_ok() && it.end_ns() <= to).collect();
    let mut wait = gap;
    let mut suspects: Vec<&Operation<'_>> =
        operations.iter().filter(|it| it.call.at_ns <= gap.1 && gap.0 < it.end_ns() && !it.is_ok()).collect();
    if reading.name == "errors" {
        // With `subset`, the condition lists the errors that are allowed. Otherwise it names the unwanted one.
        let is_unwanted = |kind: String| {
            reading.value.contains(&kind) && reading.condition.contains(&kind) != reading.condition.contains(" subset ")
        };
        let unwanted = failed.iter().find(|it| it.error().is_some_and(is_unwanted)).or(failed.first());
        if let Some(first) = unwanted {
            (wait, suspects) = ((first.call.at_ns, first.end_ns()), vec![*first]);
        }
    }
    let asked = members_of(operations.iter());
    let sent = match operations.len() as u64 {
        0 => format!("make no {noun}s"),
        count if asked.is_empty() => format!("make {}: {}", counted(count, noun), outcomes(&operations, to)),
        count => format!("make {} to {}: {}", counted(count, noun), member_list(&asked), outcomes(&operations, to)),
    };
    // A request that is not accepted only shows that the member has no leader.
    let reasons = tally(suspects.iter().filter_map(|it| it.rejection()).filter(|reason| reason != "not taken"));
    Experience {
        sentence: format!("From {} to {} the clients of `{group}` {sent}.", seconds(from), seconds(to)),
        at_ns: wait.0.midpoint(wait.1),
        wait_ns: wait.1 - wait.0,
        members: if suspects.is_empty() { asked } else { members_of(suspects.iter().copied()) },
        rejection: reasons
            .into_iter()
            .next()
            .filter(|(_, count)| suspects.len() < 2 * count && !has_too_many_successes(reading))
            .map(|it| it.0),
    }
}

/// Returns whether a count of successful requests has exceeded an upper bound, which rejections cannot explain.
fn has_too_many_successes(reading: &Reading) -> bool {
    let words = Vec::from_iter(reading.condition.split(' '));
    let exceeds =
        |bound: &str| bound.parse::<f64>().ok().zip(reading.amount).is_some_and(|(bound, amount)| bound < amount);
    ["reads", "writes", "acks"].contains(&reading.name.as_str())
        && matches!(words[..], [.., "<" | "<=" | "==", bound] | [bound, ">" | ">=" | "==", ..] if exceeds(bound))
}

/// Returns the longest time that a request had taken by the time `at_ns`.
pub(super) fn longest_request(trace: &[Line], at_ns: u64) -> u64 {
    operations(trace).map(|it| it.end_ns().min(at_ns).saturating_sub(it.call.at_ns)).max().unwrap_or(0)
}

fn members_of<'a>(operations: impl Iterator<Item = &'a Operation<'a>>) -> BTreeSet<u64> {
    operations.map(|it| it.call.number("node")).filter(|node| *node != 0).collect()
}

/// Counts equal items, and returns the most frequent first.
fn tally(items: impl Iterator<Item = String>) -> Vec<(String, usize)> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    let mut counts: Vec<(String, usize)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

/// Counts the operations by their outcome before the time `to`.
fn outcomes(operations: &[Operation<'_>], to: u64) -> String {
    let successes = operations.iter().filter(|it| it.is_ok() && it.end_ns() < to).count();
    let others = operations.iter().filter_map(|it| match it.response.filter(|line| line.at_ns < to) {
        None => Some("still pending".to_owned()),
        Some(line) => match (it.rejection(), line.text("result")) {
            (Some(reason), _) if reason == "not taken" => Some("rejected (unavailable)".to_owned()),
            (Some(reason), _) => Some(format!("rejected ({reason})")),
            (None, "ok") => None,
            (None, "timeout") => Some("timed out".to_owned()),
            (None, error) => Some(format!("failed ({})", error.replace('_', " "))),
        },
    });
    let first = if successes == 0 { "none succeeded".to_owned() } else { format!("{successes} succeeded") };
    tally(others).into_iter().fold(first, |text, (outcome, count)| format!("{text}, {count} {outcome}"))
}

/// Returns the longest period between `from` and `to` in which none of the operations succeeded.
fn longest_gap(operations: &[Operation<'_>], from: u64, to: u64) -> (u64, u64) {
    let successes = operations.iter().filter(|it| it.is_ok()).map(Operation::end_ns).filter(|at| *at <= to);
    let mut times: Vec<u64> = successes.chain([from, to]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| (pair[0], pair[1])).max_by_key(|(from, to)| to - from).unwrap_or((from, to))
}

/// Describes the successful operation whose latency is the percentile that was read.
fn latency(operations: &[Operation<'_>], group: &str, reading: &Reading, to: u64) -> Option<Experience> {
    let nanos = (reading.amount? * 1e9) as u64;
    let took = |it: &Operation<'_>| it.end_ns() - it.call.at_ns;
    let successes = operations.iter().filter(|it| it.is_ok() && it.end_ns() <= to);
    let slow = successes.clone().min_by_key(|it| took(it).abs_diff(nanos))?;
    let members = members_of([slow].into_iter());
    let sentence = format!(
        "At {} a client of `{group}` sends `{}` (op{}){}; it takes {}, which is the {} latency of {}.",
        seconds(slow.call.at_ns),
        slow.call.text("what"),
        slow.call.number("op"),
        members.first().map_or_else(String::new, |node| format!(" to n{node}")),
        duration(took(slow)),
        reading.word.as_deref().unwrap_or_default(),
        counted(successes.count() as u64, "successful request"),
    );
    Some(Experience {
        sentence,
        at_ns: slow.call.at_ns.midpoint(slow.end_ns()),
        wait_ns: took(slow),
        members,
        rejection: None,
    })
}

/// Returns the revision of the first event in a `watch_events` line, whose text lists each event as `… (r7)`.
fn first_revision(line: &Line) -> u64 {
    let listed = line.text("text").split_once(" (r").and_then(|(_, rest)| rest.split(')').next()?.parse().ok());
    listed.unwrap_or(line.number("revision"))
}

/// Describes the wait of a watch for an event whose length is closest to the one that was read.
fn watch_stall(trace: &[Line], setup: &Setup, group: &str, reading: &Reading, to: u64) -> Option<Experience> {
    let is_own = |line: &&Line| line.kind() == "watching" && setup.group_of(line) == Some(group);
    let own: BTreeSet<u64> = trace.iter().filter(is_own).map(|line| line.number("watch")).collect();
    // For each open watch, the line that opened it and the time since which it has been silent.
    let mut open: BTreeMap<u64, (&Line, u64)> = BTreeMap::new();
    let mut silences = Vec::new();
    // When each revision was first applied. An event is not due before that.
    let mut applied_at = BTreeMap::new();
    for line in trace.iter().filter(|line| line.at_ns <= to) {
        let watch = line.number("watch");
        let resumes = line.number("resumes");
        match line.kind() {
            "watch" if own.contains(&watch) || open.contains_key(&resumes) => {
                let since = open.remove(&resumes).map_or(line.at_ns, |(_, since)| since);
                open.insert(watch, (line, since));
            }
            "watch_events" => {
                if let Some((opened, since)) = open.get_mut(&watch) {
                    let due = applied_at.get(&first_revision(line)).copied().unwrap_or(0);
                    silences.push((*opened, std::mem::replace(since, line.at_ns).max(due), line.at_ns));
                }
            }
            "applied" => _ = applied_at.entry(line.number("revision")).or_insert(line.at_ns),
            _ => {}
        }
    }
    // The trace does not show when a client closes a watch, so a final silence can be shorter than it appears.
    let nanos = (reading.amount? * 1e9) as u64;
    let closed = open.into_values().map(|(opened, since)| (opened, since, to.min(since + nanos)));
    let error = |(_, from, to): &(&Line, u64, u64)| (to - from).abs_diff(nanos);
    // A final silence may only mean that the keys did not change, so a wait that ended with an event is preferred.
    let ended = silences.iter().copied().min_by_key(error).filter(|wait| error(wait) <= nanos / 20);
    let (opened, from, to) = ended.or_else(|| silences.into_iter().chain(closed).min_by_key(error))?;
    let applied = trace.iter().filter(|line| line.kind() == "applied");
    let revision = |at: u64| applied.clone().filter(|it| it.at_ns <= at).map(|it| it.number("revision")).max();
    let members: BTreeSet<u64> = [opened.number("node")].into_iter().filter(|node| *node != 0).collect();
    let sentence = format!(
        "From {} to {} watch {} of `{group}` (`{}`{}) receives no event, while the store advances by {}.",
        seconds(from),
        seconds(to),
        opened.number("watch"),
        opened.text("what"),
        members.first().map_or_else(String::new, |node| format!(", on n{node}")),
        counted(revision(to).unwrap_or(0) - revision(from).unwrap_or(0), "revision"),
    );
    Some(Experience { sentence, at_ns: from.midpoint(to), wait_ns: to - from, members, rejection: None })
}
