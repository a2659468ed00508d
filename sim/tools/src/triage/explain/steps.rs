//! The steps that a run executed, each with the members that it selected and the time that it really lasted.

use std::collections::BTreeSet;

use evenkeel_sim_base::record::trace_reader::Line;

use super::setup::Setup;
use super::{duration, seconds};
use crate::triage::faults::Faults;
use crate::triage::step_text;

/// One execution of a step.
pub(super) struct Step<'a> {
    /// The index of its `acts` line in the trace.
    pub place: usize,
    pub line: &'a Line,
    /// When its effect ended. For a step without a duration, this is when it began.
    pub until_ns: u64,
    pub members: BTreeSet<u64>,
    /// The step as a clause, with its rejection if there was one.
    pub words: String,
}

/// Returns the steps of `trace`, which ends at the time `end_ns`. The workload stopped at `load_end_ns`, if it did.
pub(super) fn executed<'a>(trace: &'a [Line], setup: &Setup, load_end_ns: Option<u64>, end_ns: u64) -> Vec<Step<'a>> {
    let acts = trace.iter().enumerate().filter(|(_, line)| line.kind() == "acts");
    let quiesce = acts.clone().find(|(_, line)| line.text("verb") == "quiesce").map(|(_, line)| line.at_ns);
    let liveness = trace.iter().find(|line| line.kind() == "liveness").map(|line| line.at_ns);
    let faults = if liveness.is_some() { Faults::until(trace, end_ns) } else { Vec::new() };
    let step = |(place, line): (usize, &'a Line)| {
        let id = line.text("step");
        let verb = line.text("verb");
        let arguments = line.text("arguments");
        let chosen: Vec<(&str, &str)> = (trace[place + 1..].iter())
            .take_while(|other| other.at_ns == line.at_ns)
            .filter(|other| other.kind() == "chosen" && other.text("step") == id)
            .map(|other| (other.text("selector"), other.text("members")))
            .collect();
        let names = chosen.iter().flat_map(|(_, members)| members.split(' '));
        let members = names.filter_map(|name| name.strip_prefix('n')?.parse().ok()).collect();
        let (limit, why) = match (quiesce, load_end_ns) {
            (Some(at), _) => (at, Some("all faults end")),
            (None, Some(at)) => (at, Some("the scenario ends")),
            (None, None) => (end_ns, None),
        };
        let limit = limit.max(line.at_ns);
        let own = faults.iter().filter(|fault| fault.step == id && fault.from == line.at_ns);
        // A liveness check ends some of the faults that it meets, and keeps the others.
        let observed_end = own.map(|fault| fault.until).max().unwrap_or(line.at_ns);
        let meets_liveness = |nanos| liveness.is_some_and(|at| line.at_ns < observed_end && at < line.at_ns + nanos);
        let (until_ns, lasted) = match step_text::planned(arguments) {
            Some((nanos, planned)) if meets_liveness(nanos) && liveness <= Some(observed_end) => {
                let verb = if liveness == Some(observed_end) { "ends" } else { "keeps" };
                let real = duration(observed_end - line.at_ns);
                (
                    observed_end,
                    Some(format!(" for {real} instead of {planned}, because the liveness check {verb} the fault")),
                )
            }
            Some((nanos, planned)) if limit < line.at_ns + nanos => {
                let real = duration(limit - line.at_ns);
                let lasted = match why {
                    Some(why) => format!(" for {real} instead of {planned}, because {why}"),
                    None => format!(" until the run fails {real} later"),
                };
                (limit, Some(lasted))
            }
            Some((nanos, _)) => (line.at_ns + nanos, None),
            None if setup.lasting_steps.contains(id) => (limit, None),
            None => (line.at_ns, None),
        };
        let mut words = step_text::as_executed(verb, arguments, &chosen, lasted);
        let mut own = trace[place + 1..].iter().filter(|other| other.text("step") == id);
        if let Some(end) = own.find(|other| matches!(other.kind(), "acts" | "step_refused"))
            && end.kind() == "step_refused"
        {
            words += &format!(", but the step is rejected at {} ({})", seconds(end.at_ns), end.text("reason"));
        }
        Step { place, line, until_ns, members, words }
    };
    acts.map(step).collect()
}
