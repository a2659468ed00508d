//! Human-readable results: failures as they occur, and tables at the end.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::trace::moment;
use evenkeel_sim_base::record::{RunReport, Verdict};

use super::measurements;
use super::table::{Table, count, duration, speed_up};
use crate::cli::commands::run::{FileResult, Tally};
use crate::runner::aggregate::{Evaluation, Subject};
use crate::runner::plan::{Changes, Plan, cell_key};

/// The maximum number of failures of one file that are printed in full.
const FAILURES_TOLD: u64 = 3;

/// Prints the first few failures of each file, and counts the rest.
#[derive(Default)]
pub struct Failures {
    by_file: BTreeMap<String, u64>,
}

impl Failures {
    /// Prints one failure, with the command that replays it.
    pub fn tell(&mut self, report: &RunReport, changes: &Changes, out: &mut dyn Write) -> io::Result<()> {
        let told = self.by_file.entry(report.file.clone()).or_default();
        *told += 1;
        if *told <= FAILURES_TOLD { out.write_all(failure(report, changes).as_bytes()) } else { Ok(()) }
    }

    /// Prints how many failures were omitted.
    pub fn tell_rest(&self, out: &mut dyn Write) -> io::Result<()> {
        for (file, all) in self.by_file.iter().filter(|(_, all)| FAILURES_TOLD < **all) {
            writeln!(out, "{file}: {} more failures\n", all - FAILURES_TOLD)?;
        }
        Ok(())
    }
}

/// Formats a failure: the check, the time, the terms of an expectation or else the preceding events, and the commands
/// to investigate it.
pub fn failure(report: &RunReport, changes: &Changes) -> String {
    let cell = if report.cell.is_empty() { String::new() } else { format!(" [{}]", report.cell) };
    let mut text = format!("FAILED {}{cell} seed {}\n", report.file, report.seed);
    let events: &[String] = match &report.verdict {
        Verdict::Pass | Verdict::Error { .. } => &[],
        Verdict::Violation { events, .. } | Verdict::Panic { events, .. } => events,
    };
    what_and_when(report).lines().for_each(|line| text.push_str(&format!("  {line}\n")));
    let terms = if let Verdict::Violation { what, .. } = &report.verdict { report.terms.get(what) } else { None };
    if let Some(terms) = terms {
        terms.iter().for_each(|term| text.push_str(&format!("    {term}\n")));
    } else if !events.is_empty() {
        text.push_str("  last events:\n");
        events.iter().for_each(|event| text.push_str(&format!("    {event}\n")));
    }
    text.push_str(&format!("  replay: {}\n", replay_command(report, changes)));
    text.push_str(&format!("  explain: {}\n", command("explain", report, changes)));
    text.push_str(&format!("  shrink: {}\n\n", command("shrink", report, changes)));
    text
}

/// How a run ended.
pub fn what_and_when(report: &RunReport) -> String {
    what_and_where(report, None)
}

/// How a run ended, with the number of the event at which it failed.
pub fn what_and_where(report: &RunReport, event: Option<usize>) -> String {
    let event = event.map_or_else(String::new, |number| format!(" (event {number})"));
    match &report.verdict {
        Verdict::Pass => "passed".to_owned(),
        Verdict::Violation { what, at_ns, message, .. } => format!("{what} at {}{event}: {message}", time(*at_ns)),
        Verdict::Panic { message, at_ns, .. } => format!("panic at {}{event}: {message}", time(*at_ns)),
        Verdict::Error { message } => message.clone(),
    }
}

/// The one command that replays a run.
pub fn replay_command(report: &RunReport, changes: &Changes) -> String {
    command("run", report, changes)
}

fn command(verb: &str, report: &RunReport, changes: &Changes) -> String {
    let cell = if report.cell.is_empty() { String::new() } else { format!(" --cell {}", quoted(&report.cell)) };
    let overrides =
        changes.overrides.iter().map(|(key, values)| format!(" --set {}", quoted(&format!("{key}={values}"))));
    let options: String =
        overrides.chain(changes.mutants.iter().map(|name| format!(" --mutant {}", quoted(name)))).collect();
    format!("{SIM} {verb} {} --seed {}{cell}{options}", quoted(&report.file), report.seed)
}

/// A file's name in a command.
pub fn quoted_path(path: &Path) -> String {
    quoted(&path.display().to_string())
}

/// Quotes a word for the shell, if necessary.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "._-/=,+:".contains(c);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

fn time(at_ns: u64) -> String {
    moment(Duration::from_nanos(at_ns)).trim().to_owned()
}

/// Prints the final tables and the results of expectations. `wall` is the total wall-clock time.
pub fn summary(plan: &Plan, results: &[FileResult], wall: Duration, out: &mut dyn Write) -> io::Result<()> {
    measurements::write(plan, results, out)?;
    for (file, result) in plan.files.iter().zip(results) {
        for told in result.told.iter().filter(|told| told.is_worth_it()) {
            writeln!(out, "{}: {}", file.scenario.name, told.assessment)?;
            if let Some((run, terms)) = result.example(file, told) {
                let cell = if run.cell.0.is_empty() { String::new() } else { format!(" [{}]", cell_key(&run.cell)) };
                writeln!(out, "  at the end of seed {}{cell}:", run.seed)?;
                terms.iter().try_for_each(|term| writeln!(out, "    {term}"))?;
            }
        }
    }
    if results.iter().any(|result| result.told.iter().any(Evaluation::is_worth_it)) {
        writeln!(out)?;
    }
    out.write_all(overview(plan, results, wall).as_bytes())
}

fn overview(plan: &Plan, results: &[FileResult], wall: Duration) -> String {
    let headings = ["scenario", ">cells", ">seeds", ">simulated", ">wall", ">speed-up", ">events", "verdict"];
    let mut table = Table::new(&headings);
    for (file, result) in plan.files.iter().zip(results) {
        table.row([
            file.scenario.name.clone(),
            file.chosen.len().to_string(),
            (file.seeds.end - file.seeds.start).to_string(),
            duration(result.total.simulated),
            duration(result.wall),
            speed_up(result.total.simulated, result.total.cpu),
            count(result.total.events),
            verdict(&result.total, result.holds()) + &remarks(std::slice::from_ref(result)),
        ]);
    }
    if 1 < results.len() {
        let mut total = Tally::default();
        results.iter().for_each(|result| total.merge(&result.total));
        table.row([
            "total".to_owned(),
            plan.files.iter().map(|file| file.chosen.len()).sum::<usize>().to_string(),
            plan.files.iter().map(|file| file.seeds.end - file.seeds.start).sum::<u64>().to_string(),
            duration(total.simulated),
            duration(wall),
            speed_up(total.simulated, total.cpu),
            count(total.events),
            verdict(&total, results.iter().all(FileResult::holds)) + &remarks(results),
        ]);
    }
    table.render()
}

/// The notes on the parts of scenarios that have not failed, but that no run exercised or that need more seeds.
fn remarks(results: &[FileResult]) -> String {
    let remark = |count: usize, noun: &str, state: &str| match count {
        0 => String::new(),
        1 => format!(", 1 {noun} {state}"),
        many => format!(", {many} {noun}s {state}"),
    };
    let untested = |subject: Subject, noun: &str| {
        let all = results.iter().flat_map(|result| &result.told);
        remark(all.filter(|told| told.subject == subject && told.is_untested()).count(), noun, "never tested")
    };
    [
        untested(Subject::Expectation, "expectation"),
        untested(Subject::Step, "step"),
        untested(Subject::ClientGroup, "client group"),
        remark(results.iter().map(FileResult::undecided).sum(), "expectation", "undecided (too few seeds)"),
    ]
    .concat()
}

fn verdict(tally: &Tally, holds: bool) -> String {
    match tally.failed {
        0 if holds => "ok".to_owned(),
        0 => "FAILED".to_owned(),
        failed => format!("FAILED {failed} of {}", tally.runs),
    }
}
