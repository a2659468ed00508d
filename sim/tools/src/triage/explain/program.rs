//! Explains a run with a program under test: the faults in order, and then the finding.

use evenkeel_check::program::inert;
use evenkeel_sim_base::record::program::ProgramSummary;
use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{INSTANCE, RunReport, Verdict};

use super::{Cause, Explanation, Setup, duration, property, seconds, steps};

/// The maximum number of faults that are listed. The last ones are kept.
const FAULTS_MAX: usize = 10;
/// The steps that do not disturb anything, and those whose restarts are listed individually.
const OMITTED: [&str; 4] = ["bind", "mark", "restart", "attrition"];

/// Explains `trace`, which ends at `at_ns`. The programs were stopped at `load_end_ns`.
pub(super) fn explain(
    trace: &[Line],
    report: &RunReport,
    setup: &Setup,
    load_end_ns: Option<u64>,
    at_ns: u64,
) -> Explanation {
    // A step that acts on a program is described by the events of its instance, which name the call.
    let steps = steps::executed(trace, setup, load_end_ns, at_ns);
    let is_listed = |step: &&steps::Step<'_>| {
        !OMITTED.contains(&step.line.text("verb")) && !setup.program_steps.contains(step.line.text("step"))
    };
    let mut faults: Vec<(usize, String)> =
        steps.iter().filter(is_listed).map(|it| (it.place, it.words.clone())).collect();
    for (place, line) in trace.iter().enumerate().filter(|(_, line)| line.kind() == "down") {
        let how = match line.text("kind") {
            "clean" => "shuts down",
            "kill" => "is killed",
            _ => "loses power",
        };
        faults.push((
            place,
            format!("n{} {how} and is down for {}", line.number("node"), duration(line.number("down_ns"))),
        ));
    }
    let mut started = Vec::new();
    for (place, line) in trace.iter().enumerate().filter(|(_, line)| line.kind() == INSTANCE) {
        match started.contains(&line.text("name")) {
            true => faults.push((place, format!("{} {}", line.text("name"), line.text("text")))),
            false => started.push(line.text("name")),
        }
    }
    faults.sort();
    let omitted = faults.len().saturating_sub(FAULTS_MAX);
    let mut sentences = vec![format!("The run starts {}.", started.join(", "))];
    sentences.extend((0 < omitted).then(|| format!("The first {omitted} events are omitted.")));
    let timed = |(place, words): &(usize, String)| inert(&format!("At {} {words}.", seconds(trace[*place].at_ns)));
    sentences.extend(faults[omitted..].iter().map(timed));
    let mut explanation = Explanation::default();
    match &report.verdict {
        Verdict::Violation { what, message, .. } => {
            let requires = property(what).map(|it| format!(" It requires that {it}.")).unwrap_or_default();
            sentences.push(format!("At {} the `{what}` check fails.{requires}", seconds(at_ns)));
            let named = setup.instances.values().filter(|(_, name)| message.contains(name));
            explanation.groups = named.map(|(program, _)| program.clone()).collect();
            // The page opens at the last call that the message names, or else at the last fault.
            let is_named =
                |line: &Line| line.kind() == "call" && message.contains(&format!("(op{},", line.number("op")));
            let place = trace.iter().rposition(is_named).or(faults.last().map(|(place, _)| *place));
            let effect_ns = place.map_or(at_ns, |place| trace[place].at_ns);
            let text = message.clone();
            let steps = Default::default();
            explanation.cause = Some(Cause {
                text,
                place,
                is_disturbance: place.is_some(),
                effect_ns,
                steps,
                members: Default::default(),
            });
            sentences.push(message.clone());
        }
        Verdict::Panic { message, .. } | Verdict::Error { message } => {
            sentences.push(format!("The run fails: {message}."))
        }
        Verdict::Pass => {
            let ProgramSummary { warnings, obstacle, .. } = ProgramSummary::of(report).unwrap_or_default();
            sentences.extend(warnings.into_iter().map(|(check, message)| format!("Warning `{check}`: {message}")));
            sentences
                .push(obstacle.map_or("No check fails.".to_owned(), |why| format!("The run is incomplete: {why}.")));
        }
    }
    Explanation { sentences, ..explanation }
}
