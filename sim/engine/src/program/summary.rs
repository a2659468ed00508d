//! Checks the history at the end of a run, and lists the kinds of call that faults can be aimed at.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_check::history::{Body, KeyRange};
use evenkeel_check::program::{self, Finding, Findings, PRESENT, STALLED};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::CallKind;
use evenkeel_sim_base::record::program::{CallGroup, ProgramSummary};
use evenkeel_sim_base::record::spec::Rule;

use super::{Programs, State, decode};

/// The longest TTL that a run waits for.
const TTL_MAX: Duration = Duration::from_secs(300);
/// A first run continues until the program has made no new kind of call for this long.
const STEADY_MS: u64 = 6_000;
/// How long it may continue, and how long it waits for a program that has only read a few keys.
const EXPLORE_MS: (u64, u64) = (60_000, 30_000);
/// The keys of calls are grouped by ever shorter prefixes until there are at most this many groups.
const GROUPS_MAX: usize = 12;
/// The largest number of path segments in the prefix of a group.
const SEGMENTS_MAX: usize = 3;

/// Returns up to `segments` path segments of the first key. It stops at a number or an ID, which may differ in the next run.
pub(super) fn stable_prefix(keys: Option<&KeyRange>, segments: usize) -> String {
    let key = keys.and_then(|keys| keys.key.utf8_chunks().next()).map_or("", |chunk| chunk.valid());
    let is_stable = |segment: &&str| {
        let digits = segment.bytes().filter(u8::is_ascii_digit).count();
        segment.ends_with('/') && (digits == 0 || digits == 1 && segment.starts_with(char::is_alphabetic))
    };
    let prefix = String::from_iter(
        key.split_inclusive('/').take(segments + usize::from(key.starts_with('/'))).take_while(is_stable),
    );
    if prefix == "/" { String::new() } else { prefix }
}

/// What a program that has not recovered is entitled to.
pub struct Grace {
    /// The time that it gets in addition to the recovery period.
    pub time: Duration,
    /// Whether the faults that outlast the steps must end.
    pub needs_healing: bool,
    /// Whether the program has stopped making progress.
    pub is_stalled: bool,
}

impl Programs {
    /// Returns the findings without the allowed warnings, and the length of the baseline that is missing.
    fn findings(&self, state: &State) -> (Findings, Option<u64>) {
        if state.obstacle.is_some() {
            // Without the store's history, only the processes can be checked.
            let processes = state.history.processes.clone();
            return (program::findings(&program::History { processes, ..Default::default() }, Vec::new()), None);
        }
        let is_wanted = state.has_faults && self.spec.is_denied(STALLED, b"") != Some(false);
        let stalled = if is_wanted { state.stalled(&self.spec) } else { Ok(Vec::new()) };
        let mut found = program::findings(&state.history, stalled.clone().unwrap_or_default());
        for list in [&mut found.warnings, &mut found.notes] {
            list.retain(|it| self.spec.is_denied(it.check, &it.keys.key) != Some(false));
        }
        (found, stalled.err())
    }

    /// Returns the grace period, if the run would now end with a finding that more time can remove. A program notices a
    /// lost lease only with its next keep-alive, and the lock of a killed process lasts for its TTL.
    pub fn grace(&self, healthy_for: Duration) -> Option<Grace> {
        self.host.read_assertions(self);
        let mut state = self.state();
        state.end(self.run_log.now(), Some(healthy_for));
        let found = self.findings(&state).0;
        let history = &state.history;
        let open =
            Vec::from_iter(found.failures.iter().chain(&found.warnings).filter(|it| it.may_end_with_lease(history)));
        if open.is_empty() || found.failures.iter().any(|it| it.at < history.end) {
            return None;
        }
        let ttls = history.calls.iter().filter_map(|call| match call.response.as_ref()?.body {
            Some(Body::LeaseGrant { ttl, .. }) => Some(Duration::from_secs(ttl.unsigned_abs())),
            _ => None,
        });
        let work_ms = self.spec.baseline.as_ref().map_or(0, |it| match it.has_exited {
            true => 2 * it.length_ms,
            false => it.work.iter().map(|it| 2 * (it.startup_ms + it.gap_ms)).max().unwrap_or(0),
        });
        let needs_healing = open.iter().any(|it| it.check != PRESENT);
        let reconnection = if needs_healing { self.spec.recovery } else { Duration::ZERO };
        let time = ttls.max().unwrap_or_default().min(TTL_MAX) + Duration::from_millis(work_ms) + reconnection;
        Some(Grace { time, needs_healing, is_stalled: open.iter().any(|it| it.check == STALLED) })
    }

    /// Returns whether a first run must continue, because the program may still be starting.
    pub fn is_unexplored(&self) -> bool {
        let state = self.state();
        let now = state.step_time_ms(self.run_log.now().as_nanos() as u64);
        let groups = self.groups(&state, 1);
        let is_idle = groups
            .iter()
            .all(|it| it.kind == CallKind::Get.name() && it.sent_ms.1 < it.sent_ms.0 + 1_000 && it.count < 10);
        self.spec.explores
            && (is_idle && now < EXPLORE_MS.1
                || now < EXPLORE_MS.0 && groups.iter().any(|it| now < it.sent_ms.0 + STEADY_MS))
    }

    /// Returns the first failure, if any, and the summary of the run.
    pub fn check(&self) -> (Option<Finding>, ProgramSummary) {
        let state = self.state();
        let history = &state.history;
        let (report, needs_baseline_ms) = self.findings(&state);
        let all =
            report.warnings.iter().map(|it| (it, self.spec.is_strict)).chain(report.notes.iter().map(|it| (it, false)));
        let mut warnings =
            Vec::from_iter(all.map(|(it, fails)| (it, self.spec.is_denied(it.check, &it.keys.key).unwrap_or(fails))));
        warnings.sort_by_key(|(it, fails)| (!fails, it.at));
        let mut seen = BTreeSet::new();
        warnings.retain(|(it, _)| seen.insert((it.check, state.owners[it.process])));
        let failure = report.failures.first().or(warnings.first().filter(|(_, fails)| *fails).map(|it| it.0)).cloned();
        let option = |(it, fails): &(&Finding, bool)| {
            Rule {
                warning: it.check.to_owned(),
                prefix: stable_prefix(Some(&it.keys), SEGMENTS_MAX),
                is_denied: !fails,
            }
            .option()
        };
        let mut callers = history.calls.iter().map(|it| it.process).chain(history.watches.iter().map(|it| it.process));
        let has_called = callers.any(|process| !self.spec.programs[state.instance_of(process).program].is_background);
        let first = state.first_connection.unwrap_or_default().max(state.origin).as_nanos() as u64;
        let mut all_groups = (0..=SEGMENTS_MAX).rev().map(|segments| self.groups(&state, segments));
        let is_unused = match state.first_connection {
            None => Some("the program never connected to the cluster".to_owned()),
            Some(_) if !has_called => Some("the program connected, but made no call that could be recorded".to_owned()),
            // A program may have no use for the store, but then none of its instances has.
            Some(_) => state.instances.iter().enumerate().find_map(|(index, it)| {
                let has_sibling = state.connected.iter().any(|other| state.instances[*other].program == it.program);
                (has_sibling && !state.connected.contains(&index))
                    .then(|| format!("{} never connected to the cluster", it.name))
            }),
        };
        let unfired = state.faults.unfired.values().next().map(|text| format!("nothing matched the step {text}"));
        let failed_process = failure.as_ref().and_then(|it| history.processes.get(it.process));
        let summary = ProgramSummary {
            obstacle: state.obstacle.clone().or(is_unused).or(unfired).map(|why| program::inert(&why)),
            failed_instance: failed_process.map(|process| process.instance.clone()),
            warnings: warnings.iter().map(|(it, _)| (it.check.to_owned(), it.message.clone())).collect(),
            options: warnings.iter().map(option).collect(),
            activity: state.activity(&self.spec),
            needs_baseline_ms,
            sometimes: report.sometimes.clone(),
            calls: (history.calls.len() + history.watches.len()) as u64,
            assertions: history.statements.len() as u64,
            restarts: state.restarts,
            opaque_connections: state.opaque_connections,
            exited_after_ms: state.has_finished(&self.spec).then_some(history.end.saturating_sub(first) / 1_000_000),
            groups: all_groups.find(|groups| groups.len() <= GROUPS_MAX).unwrap_or_else(|| self.groups(&state, 0)),
        };
        (failure, summary)
    }

    /// Counts the calls that steps can reach, by program, by kind, and by the first `segments` path segments of their first key.
    fn groups(&self, state: &State, segments: usize) -> Vec<CallGroup> {
        let calls = (state.history.calls.iter()).map(|it| {
            (
                it.process,
                it.sent,
                decode::kind(&it.operation),
                decode::is_write(&it.operation),
                it.keys().into_iter().next(),
            )
        });
        let watches = state
            .history
            .watches
            .iter()
            .map(|it| (it.process, it.sent, CallKind::Watch, false, Some(it.request.keys.clone())));
        let mut groups = BTreeMap::new();
        for (process, sent, kind, is_write, keys) in calls.chain(watches) {
            let program = &self.spec.programs[state.instance_of(process).program];
            // A watch and a lease from before the program was ready can still be ended.
            let is_early =
                sent.nanos < state.origin.as_nanos() as u64 && ![CallKind::Watch, CallKind::LeaseGrant].contains(&kind);
            if kind == CallKind::Other || program.is_background || is_early && self.spec.ready.is_some() {
                continue;
            }
            let program = program.name.clone();
            let prefix = stable_prefix(keys.as_ref(), segments);
            let at = state.step_time_ms(sent.nanos);
            let new = CallGroup {
                program: program.clone(),
                kind: kind.name().to_owned(),
                prefix: prefix.clone(),
                is_write,
                count: 0,
                sent_ms: (at, at),
            };
            let group = groups.entry((program, kind, prefix)).or_insert(new);
            if group.count < 3 {
                group.sent_ms.1 = at;
            }
            (group.count, group.is_write) = (group.count + 1, group.is_write || is_write);
        }
        groups.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_a_process_id() {
        for (key, prefix) in [("/v1/jobs/a", "/v1/jobs/"), ("hosts/web-4711/load", "hosts/"), ("/7/a", ""), ("key", "")]
        {
            assert_eq!(stable_prefix(Some(&KeyRange::one(key)), SEGMENTS_MAX), prefix);
        }
    }
}
