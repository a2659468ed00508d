//! Finds work that does not resume after the faults, by comparing a run with one without faults.
//!
//! Work that has stopped may simply be finished. It counts as stalled only if the other run has lasted beyond this one's
//! faults, has done more of that work, and was still doing it at its end.

use std::collections::BTreeMap;

use evenkeel_check::history::{Body, KeyRange};
use evenkeel_check::program::{Call, Finding, Operation, STALLED, has_written};
use evenkeel_sim_base::record::program::{Baseline, Work};

use super::summary::stable_prefix;
use super::{Spec, State};

/// Fewer calls have no rhythm.
const CALLS_MIN: usize = 4;
/// Work has stopped once it has paused for this long, and for this multiple of its longest pause without faults.
const QUIET: (u64, u64) = (5_000, 3);
/// How much longer than the faults the run without faults must last.
const MARGIN_MS: u64 = 2_000;
const CHANGES: &str = "change keys";

/// The calls of each program, by their action and their prefix.
type Calls<'a> = BTreeMap<(usize, &'static str, String), Vec<&'a Call>>;

fn ms(nanos: u64) -> u64 {
    nanos / 1_000_000
}

fn ended(call: &Call) -> u64 {
    ms(call.ended.unwrap_or(call.sent).nanos)
}

fn calls(state: &State) -> Calls<'_> {
    let mut all = Calls::new();
    for call in state.history.calls.iter().filter(|call| call.received().is_some()) {
        let (action, segments) = match (&call.operation, call.response.as_ref().and_then(|it| it.body.as_ref())) {
            (Operation::Acquire(_), _) => ("get locks", 1),
            _ if has_written(call) => (CHANGES, 1),
            (_, Some(Body::Range(_) | Body::Txn(_))) => ("read keys", 0),
            (_, Some(Body::LeaseKeepAlive { ttl: 1.. })) => ("renew a lease", 0),
            _ => continue,
        };
        let prefix = stable_prefix(call.keys().first(), segments);
        all.entry((state.instance_of(call.process).program, action, prefix)).or_default().push(call);
    }
    all.values_mut().for_each(|calls| calls.sort_by_key(|call| ended(call)));
    all
}

/// Returns the longest pause between the calls, and whether they continue until `end` at that rhythm.
fn rhythm(calls: &[&Call], end: u64) -> (u64, bool) {
    let gap = calls.array_windows().map(|[one, next]| ended(next) - ended(one)).max().unwrap_or(0);
    let continues = |first, last| end.saturating_sub(last) <= (gap * 3 / 2).max(500).min((last - first) / 2);
    (gap, CALLS_MIN <= calls.len() && continues(ended(calls[0]), ended(calls[calls.len() - 1])))
}

impl State {
    fn instances_of(&self, program: usize) -> impl Iterator<Item = usize> + Clone {
        (0..self.instances.len()).filter(move |it| self.instances[*it].program == program)
    }

    fn made_by<'a>(&self, instance: usize, calls: &[&'a Call]) -> Vec<&'a Call> {
        calls.iter().copied().filter(|call| self.owners[call.process] == instance).collect()
    }

    pub(super) fn activity(&self, spec: &Spec) -> Baseline {
        let end = ms(self.history.end);
        let work = |((program, action, prefix), calls): ((usize, &str, String), Vec<&Call>)| {
            let each = Vec::from_iter(self.instances_of(program).map(|it| rhythm(&self.made_by(it, &calls), end)));
            let ((gap, continues), is_of_each) = (rhythm(&calls, end), each.iter().all(|(_, continues)| *continues));
            Work {
                program,
                action: action.to_owned(),
                prefix,
                count: calls.len(),
                startup_ms: ended(calls[0]).saturating_sub(self.started.as_millis() as u64),
                gap_ms: each.iter().filter(|_| is_of_each).map(|(gap, _)| *gap).fold(gap, u64::max),
                continues: (continues, is_of_each),
            }
        };
        let length_ms = self.step_time_ms(self.history.end);
        let has_exited = self.has_finished(spec);
        Baseline { length_ms, has_exited, work: calls(self).into_iter().map(work).collect() }
    }

    /// Returns the stalled work, or the length of the run without faults that is needed to decide.
    pub(super) fn stalled(&self, spec: &Spec) -> Result<Vec<Finding>, u64> {
        let (Some(healthy_for), end, all) = (self.history.healthy_for, ms(self.history.end), calls(self)) else {
            return Ok(Vec::new());
        };
        let needed_ms = self.step_time_ms(self.history.end - healthy_for) + MARGIN_MS;
        let is_quiet =
            |calls: &[&Call], gap: u64| calls.last().map_or(0, |it| ended(it)) + QUIET.0.max(QUIET.1 * gap) <= end;
        let running = |program| self.instances_of(program).filter(|it| self.is_running(*it));
        let is_tested = |program: usize| !spec.programs[program].is_background;
        let Some(baseline) = &spec.baseline else {
            let has_stopped = |program, calls| running(program).any(|it| is_quiet(&self.made_by(it, calls), 0));
            let is_suspect =
                all.is_empty() || all.iter().any(|((it, ..), calls)| is_tested(*it) && has_stopped(*it, calls));
            return if is_suspect { Err(needed_ms) } else { Ok(Vec::new()) };
        };
        let of = |work: &Work| {
            let found =
                all.iter().find(|(key, _)| (key.0, key.1, &key.2) == (work.program, &work.action, &work.prefix));
            found.map_or(&[][..], |(_, calls)| calls)
        };
        // A program whose input has stopped has nothing to do.
        let mut inputs =
            baseline.work.iter().filter(|it| !is_tested(it.program) && it.action == CHANGES && it.continues.0);
        if inputs.any(|work| is_quiet(of(work), work.gap_ms)) {
            return Ok(Vec::new());
        }
        let tested = || baseline.work.iter().filter(|work| is_tested(work.program));
        if baseline.has_exited {
            let writes = tested().any(|work| work.action == CHANGES);
            let is_idle = tested().filter(|it| !writes || it.action == CHANGES).all(|it| is_quiet(of(it), it.gap_ms));
            let left = (0..spec.programs.len()).filter(|it| is_idle && is_tested(*it)).flat_map(running).next();
            let problem =
                format!("makes no progress. Without faults, it exits after {:.1} s", baseline.length_ms as f64 / 1e3);
            return Ok(Vec::from_iter(left.map(|instance| self.stall(instance, "", &problem))));
        }
        let mut stalled = Vec::new();
        for work in tested().filter(|work| work.continues.0) {
            let calls = of(work);
            let count = self.instances_of(work.program).count();
            let (quiet, share) = match work.continues.1 {
                true => (
                    running(work.program)
                        .map(|it| (it, self.made_by(it, calls)))
                        .find(|it| is_quiet(&it.1, work.gap_ms)),
                    count,
                ),
                false if running(work.program).count() == count && is_quiet(calls, work.gap_ms) => {
                    let last = calls.last().map(|it| self.owners[it.process]).or(running(work.program).next());
                    (last.map(|instance| (instance, calls.to_vec())), 1)
                }
                false => continue,
            };
            let Some((instance, calls)) = quiet else { continue };
            if baseline.length_ms < needed_ms || work.count <= share * calls.len() {
                return Err(needed_ms.max(2 * baseline.length_ms));
            }
            let below = if work.prefix.is_empty() { String::new() } else { format!(" below `{}`", work.prefix) };
            let since = calls.last().map_or("at all".to_owned(), |it| format!("after {:.3} s", ended(it) as f64 / 1e3));
            let others = if share < count { ", and no other instance did" } else { "" };
            let problem = format!("did not {}{below} {since}{others}. Without faults, that continues", work.action);
            stalled.push(self.stall(instance, &work.prefix, &problem));
        }
        Ok(stalled)
    }

    fn stall(&self, instance: usize, prefix: &str, problem: &str) -> Finding {
        let name = &self.instances[instance].name;
        let process = self.instances[instance].process;
        let history = &self.history;
        let mut own = history.calls.iter().rev().filter(|call| call.process == process);
        let is_old = |call: &Call| ms(call.sent.nanos) + QUIET.0 <= ms(history.end);
        let cause = match own.find(|call| call.error.is_some() || call.ended.is_none() && is_old(call)) {
            Some(call) if call.ended.is_none() => format!(" It still waits for {call}."),
            Some(call) => format!(" Its last call that failed was {call}."),
            None => String::new(),
        };
        let healthy = history.healthy_for.unwrap_or(0) as f64 / 1e9;
        let message =
            format!("{name} is running and has had {healthy:.1} s without a new fault, but {problem}.{cause}");
        Finding { check: STALLED, process, at: history.end, keys: KeyRange::one(prefix.to_owned()), message }
    }
}
