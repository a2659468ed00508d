//! Computes statistics that mean the same in simulated and real runs: how long the cluster had no leader, and the
//! availability and latency that its clients saw.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_check::excuses::Tally;
use evenkeel_scenario::verb::RestartKind;
use evenkeel_scenario::{Event, Nanos, Value, Word};
pub use evenkeel_sim_base::record::counters::*;

use crate::nemesis::steps::KIND;
use crate::observe::stats::{Group, Stats, Totals};

/// How a member lost its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// The leader shut down gracefully or stepped down.
    Left,
    /// The leader was killed, exited or was paused.
    Lost,
}

/// A change of leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Change {
    loss: Loss,
    /// When the old leader was lost.
    from: Nanos,
    /// When the new leader was elected.
    to: Nanos,
}

/// Returns the leader changes of a run.
fn changes(happenings: &[Event]) -> Vec<Change> {
    let mut leader = None;
    let mut loss = None::<(Loss, Nanos)>;
    let mut paused = None;
    let mut changes = Vec::new();
    for event in happenings {
        let of_leader = leader.is_some() && event.node == leader;
        match event.name.as_str() {
            "restart" if of_leader && loss.is_none() => {
                let clean = event.fields.get(KIND) == Some(&Value::Text(RestartKind::Clean.name().to_owned()));
                loss = Some((if clean { Loss::Left } else { Loss::Lost }, event.at));
            }
            "step_down" if of_leader && loss.is_none() => loss = Some((Loss::Left, event.at)),
            // A graceful shutdown also ends with one of these events, but `loss` is already set by then.
            "fault.kill" | "fault.power_loss" | "exit" if of_leader && loss.is_none() => {
                loss = Some((Loss::Lost, event.at));
            }
            "pause" => paused = Some(event.at),
            "elected" => {
                let silent = paused.take().filter(|_| leader.is_some() && !of_leader).map(|at| (Loss::Lost, at));
                let ended = loss.take().or(silent);
                changes.extend(ended.map(|(loss, from)| Change { loss, from, to: event.at }));
                leader = event.node;
            }
            _ => {}
        }
    }
    changes
}

/// Returns the statistics of a run as counters.
pub fn figures(happenings: &[Event], stats: &Stats, groups: &[String], until: Duration) -> BTreeMap<String, u64> {
    let mut figures = BTreeMap::new();
    let mut note = |name: &str, value: u64| _ = figures.insert(name.to_owned(), value);
    note(OPERATIONS, stats.acks());
    note(ELECTIONS, happenings.iter().filter(|event| event.name == "elected").count() as u64);
    let changes = changes(happenings);
    let writes = stats.writes(until);
    let seen = |change: &Change| Some(change.to);
    let written = |change: &Change| {
        let first = writes.partition_point(|at| Nanos::from(*at) < change.to);
        writes.get(first).map(|at| Nanos::from(*at))
    };
    type Until<'a> = &'a dyn Fn(&Change) -> Option<Nanos>;
    let timed: [(Loss, (&str, &str), Until<'_>); 3] =
        [(Loss::Left, HANDOVERS, &seen), (Loss::Lost, FAILOVERS, &seen), (Loss::Lost, FAILOVERS_WRITE, &written)];
    for (loss, names, until) in timed {
        let alike = changes.iter().filter(|change| change.loss == loss);
        let took: Vec<u64> = alike.filter_map(|it| Some((until(it)? - it.from).0 as u64 / 1000)).collect();
        note(names.0, took.len() as u64);
        if !took.is_empty() {
            note(names.1, took.iter().sum::<u64>() / took.len() as u64);
        }
    }
    let all: Vec<&Group> = (0..groups.len()).map(|index| stats.group(index)).collect();
    let gaps = all.iter().filter_map(|group| Some(group.longest_gap(first_response(group, until)?, until)));
    note(UNAVAILABLE, gaps.max().unwrap_or_default().as_micros() as u64);
    for (name, value) in client_figures(&stats.totals, &all, until) {
        note(name, value);
    }
    for (id, group) in groups.iter().zip(&all).filter(|_| 1 < groups.len()) {
        for (name, value) in client_figures(&group.totals, &[group], until) {
            note(&of_group(name, id), value);
        }
    }
    figures
}

/// Returns the number of terms after that of the first leader. `highest_term` is the members' highest term at the end.
pub fn new_terms(happenings: &[Event], highest_term: u64) -> u64 {
    let elections = happenings.iter().filter(|event| event.name == "elected");
    let terms: Vec<u64> = elections.filter_map(|event| Some(event.fields.get("term")?.as_f64()? as u64)).collect();
    terms.iter().copied().fold(highest_term, u64::max) - terms.first().unwrap_or(&0)
}

/// Returns the time of a group's first response. Before that, the cluster is still bootstrapping.
fn first_response(group: &Group, until: Duration) -> Option<Duration> {
    group.acks(Duration::ZERO, until).first().map(|ack| ack.at)
}

/// Returns the failed calls, the longest time without writes and the latencies of these client groups together.
fn client_figures(totals: &Totals, groups: &[&Group], until: Duration) -> Vec<(&'static str, u64)> {
    let mut figures = vec![(FAILED_CALLS, totals.failed_calls)];
    figures.extend(totals.longest_unwritten(until).map(|longest| (UNWRITTEN, longest.as_micros() as u64)));
    let mut latencies = Vec::new();
    for group in groups {
        let Some(first) = first_response(group, until) else { continue };
        let asked_then = group.acks(first, until).iter().filter(|ack| first <= ack.at.saturating_sub(ack.latency));
        latencies.extend(asked_then.map(|ack| ack.latency));
    }
    latencies.sort_unstable();
    if let Some(last) = latencies.len().checked_sub(1) {
        figures.push((LATENCIES.0, latencies[last / 2].as_micros() as u64));
        figures.push((LATENCIES.1, latencies[last * 99 / 100].as_micros() as u64));
    }
    figures
}

/// Returns the counters of the observations that each rule has judged and excused.
pub fn rules(tally: &Tally) -> impl Iterator<Item = (String, u64)> {
    tally.iter().map(|((rule, excuse), count)| match excuse {
        None => (format!("{RULE}{rule}"), *count),
        Some(cause) => (format!("{RULE}{rule}{EXCUSED_BY}{}", cause.name()), *count),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_check::OpId;
    use evenkeel_check::history::{Body, Header, Outcome, Put, PutReply, Range, Request, UnknownReason};

    fn at(ms: i64, name: &str, node: u64) -> Event {
        Event {
            name: name.to_owned(),
            at: Nanos::from_millis(ms),
            until: None,
            node: Some(node).filter(|node| *node > 0),
            step: None,
            fields: BTreeMap::new(),
        }
    }

    fn ids() -> [String; 2] {
        ["a", "b"].map(str::to_owned)
    }

    fn clean(ms: i64, node: u64) -> Event {
        let kind = (KIND.to_owned(), Value::Text("clean".to_owned()));
        Event { fields: [kind].into(), ..at(ms, "restart", node) }
    }

    #[test]
    fn a_change_of_leaders_is_timed_by_what_ended_the_leader_term() {
        let told = [
            at(100, "elected", 1),
            clean(1000, 1),
            at(1030, "step_down", 1),
            at(1050, "elected", 2),
            at(1060, "fault.kill", 1), // its process is gone by now
            clean(1500, 2),
            at(1530, "fault.kill", 2), // gone before anybody has seen its successor
            at(1550, "elected", 3),
            at(1900, "elected", 2),
            at(2000, "restart", 2),
            at(2000, "fault.kill", 2),
            at(2400, "elected", 3),
            at(3000, "fault.kill", 1), // a follower
            at(4000, "pause", 0),
            at(5500, "elected", 1),
        ];
        let change = |loss, from, to| Change { loss, from: Nanos::from_millis(from), to: Nanos::from_millis(to) };
        assert_eq!(
            changes(&told),
            [
                change(Loss::Left, 1000, 1050),
                change(Loss::Left, 1500, 1550),
                change(Loss::Lost, 2000, 2400),
                change(Loss::Lost, 4000, 5500),
            ]
        );
    }

    #[test]
    fn terms_count_from_the_first_leader_and_include_those_without_one() {
        let term = |term| Event { fields: [("term".to_owned(), Value::Number(term))].into(), ..at(0, "elected", 1) };
        assert_eq!(new_terms(&[term(2.0)], 2), 0);
        assert_eq!(new_terms(&[term(2.0), term(5.0)], 9), 7);
        assert_eq!(new_terms(&[term(2.0), term(5.0)], 0), 3, "all members are down");
    }

    #[test]
    fn a_group_that_cannot_write_is_not_hidden_by_one_that_can() {
        let mut stats = Stats::new(2);
        let ms = Duration::from_millis;
        let ok = Outcome::Ok(Header::default(), Body::Put(PutReply::default()));
        let timeout = Outcome::Unknown(UnknownReason::Timeout);
        // The first call fails during the startup. Group `a` stops writing at 1.5 s.
        let calls = [(1, 0, &timeout), (0, 1000, &ok), (1, 1100, &timeout), (0, 1500, &ok), (1, 2000, &timeout)];
        for (op, (group, sent, outcome)) in (1..).zip(calls) {
            stats.called(group, OpId(op), ms(sent), &Request::Put(Put::default()));
            stats.returned(OpId(op), ms(sent), outcome);
        }
        let figures = figures(&[], &stats, &ids(), ms(3000));
        let of_each = |counter: &str| ids().map(|id| figures[&of_group(counter, &id)]);
        assert_eq!((figures[UNWRITTEN], of_each(UNWRITTEN)), (1_500_000, [500_000, 2_000_000]));
        assert_eq!((figures[FAILED_CALLS], of_each(FAILED_CALLS)), (2, [0, 2]));
    }

    #[test]
    fn a_failover_ends_with_the_first_write_that_the_next_leader_answers() {
        let told = [at(100, "elected", 1), at(1000, "fault.kill", 1), at(1400, "elected", 2)];
        let mut stats = Stats::new(2);
        let put = Request::Put(Put::default());
        for (op, group, ms, request) in [
            (1, 0, 200, &put),
            (2, 1, 700, &put),
            (3, 0, 1410, &Request::Range(Range::default())),
            (4, 0, 1460, &put),
            (5, 1, 1900, &put),
        ] {
            stats.called(group, OpId(op), Duration::from_millis(ms - 1), request);
            let answer = Outcome::Ok(Header::default(), Body::Put(PutReply::default()));
            stats.returned(OpId(op), Duration::from_millis(ms), &answer);
        }
        let figures = figures(&told, &stats, &ids(), Duration::from_millis(2000));
        let expected = [(FAILOVERS.0, 1), (FAILOVERS.1, 400_000), (FAILOVERS_WRITE.0, 1), (FAILOVERS_WRITE.1, 460_000)];
        for (name, value) in expected.into_iter().chain([(UNWRITTEN, 760_000)]) {
            assert_eq!(figures.get(name), Some(&value), "{name}");
        }
    }
}
