//! Checks the history at the end of a run, and lists the kinds of call that faults can be aimed at.

use std::collections::BTreeMap;

use evenkeel_check::program::{self, Finding};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::CallKind;
use evenkeel_sim_base::record::program::{CallGroup, ProgramSummary};

use super::{Programs, State, decode};

/// The keys of calls are grouped by ever shorter prefixes until there are at most this many groups.
const GROUPS_MAX: usize = 12;
/// The largest number of path segments in the prefix of a group.
const SEGMENTS_MAX: usize = 3;

impl Programs {
    /// Returns the first failure, if any, and the summary of the run.
    pub fn check(&self) -> (Option<Finding>, ProgramSummary) {
        let state = self.state();
        let history = &state.history;
        let report = match state.obstacle {
            None => program::check(history),
            // Without the store's history, only the processes can be checked.
            Some(_) => program::check(&program::History { processes: history.processes.clone(), ..Default::default() }),
        };
        let failure = report.failures.first().or(report.warnings.first().filter(|_| self.spec.is_strict)).cloned();
        let first = state.first_connection.unwrap_or_default().as_nanos() as u64;
        let mut awaited = state.instances.iter().filter(|it| !self.spec.programs[it.program].is_background);
        let mut all_groups = (0..=SEGMENTS_MAX).rev().map(|segments| self.groups(&state, segments));
        let is_unused = match state.first_connection {
            None => Some("the program never connected to the cluster".to_owned()),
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
            warnings: report.warnings.into_iter().map(|it| (it.check.to_owned(), it.message)).collect(),
            sometimes: report.sometimes,
            calls: (history.calls.len() + history.watches.len()) as u64,
            assertions: history.statements.len() as u64,
            restarts: state.restarts,
            opaque_connections: state.opaque_connections,
            exited_after_ms: awaited.all(|it| it.has_finished).then_some(history.end.saturating_sub(first) / 1_000_000),
            groups: all_groups.find(|groups| groups.len() <= GROUPS_MAX).unwrap_or_else(|| self.groups(&state, 0)),
        };
        (failure, summary)
    }

    /// Counts the calls by program, by kind, and by the first `segments` path segments of their first key.
    fn groups(&self, state: &State, segments: usize) -> Vec<CallGroup> {
        let calls = (state.history.calls.iter()).map(|it| {
            (it.process, decode::kind(&it.operation), decode::is_write(&it.operation), it.keys().into_iter().next())
        });
        let watches =
            state.history.watches.iter().map(|it| (it.process, CallKind::Watch, false, Some(it.request.keys.clone())));
        let mut groups = BTreeMap::new();
        for (process, kind, is_write, keys) in calls.chain(watches).filter(|(_, kind, ..)| *kind != CallKind::Other) {
            let key = keys.as_ref().and_then(|keys| keys.key.utf8_chunks().next()).map_or("", |chunk| chunk.valid());
            let end = key.match_indices('/').filter(|(at, _)| 0 < *at).take(segments).last();
            let prefix = end.map_or("", |(at, _)| &key[..=at]).to_owned();
            let program = self.spec.programs[state.instances[state.owners[process]].program].name.clone();
            let new = CallGroup {
                program: program.clone(),
                kind: kind.name().to_owned(),
                prefix: prefix.clone(),
                is_write,
                count: 0,
            };
            let group = groups.entry((program, kind, prefix)).or_insert(new);
            (group.count, group.is_write) = (group.count + 1, group.is_write || is_write);
        }
        groups.into_values().collect()
    }
}
