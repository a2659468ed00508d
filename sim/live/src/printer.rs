//! Prints each run when it ends, and adds the runs up to one verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;

use evenkeel_check::program::inert;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::unwritable;
use evenkeel_sim_tools::cli::args::Format;
use evenkeel_sim_tools::cli::output::text::quoted;
use serde_json::json;

use crate::args::Common;
use crate::outcome::{Outcome, Status};
use crate::worker::Origin;

pub struct Printer<'a> {
    args: &'a Common,
    /// The options that a command needs in order to repeat a run.
    options: Vec<String>,
    out: &'a mut dyn Write,
    counts: BTreeMap<Status, usize>,
    warned: BTreeSet<String>,
    sometimes: BTreeMap<String, bool>,
    /// Whether any run with random faults has had one, if there was such a run.
    had_random_fault: Option<bool>,
    /// The worst verdict so far, and whether that run had a warning. `--report` shows the first such run.
    reported: (Status, bool),
    notes: BTreeSet<&'static str>,
    /// Whether a run has ended before the command did.
    was_stopped: bool,
    /// Why the test as a whole is incomplete.
    gaps: Vec<String>,
}

impl<'a> Printer<'a> {
    pub fn new(args: &'a Common, mut options: Vec<String>, out: &'a mut dyn Write) -> Printer<'a> {
        let flags = [("--strict", args.strict), ("--tls", args.tls), ("--restart", args.restart)];
        options.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| (*flag).to_owned()));
        options.extend((args.store.store != "evenkeel").then(|| format!("--store={}", args.store.store)));
        options.extend(args.store.old.iter().map(|old| format!("--old={}", old.display())));
        options.extend((args.instances != 1).then(|| format!("--instances={}", args.instances)));
        options.extend(args.with.iter().flat_map(|line| ["--with".to_owned(), line.clone()]));
        options.extend(args.command.first().map(|_| "--".to_owned()).into_iter().chain(args.command.clone()));
        let (counts, warned, sometimes, had_random_fault, reported, notes, was_stopped, gaps) = Default::default();
        Printer { args, options, out, counts, warned, sometimes, had_random_fault, reported, notes, was_stopped, gaps }
    }

    /// Prints a line of text, unless the format is JSON.
    pub fn say(&mut self, line: &str) -> Result<(), Error> {
        if self.args.format == Format::Text {
            writeln!(self.out, "{line}")?;
        }
        Ok(self.out.flush()?)
    }

    pub fn json(&mut self, value: &serde_json::Value) -> Result<(), Error> {
        if self.args.format == Format::Json {
            writeln!(self.out, "{value}")?;
        }
        Ok(self.out.flush()?)
    }

    /// Makes the verdict incomplete, for this reason.
    pub fn note_gap(&mut self, why: &str) {
        self.gaps.push(why.to_owned());
    }

    fn command(&self, place: &Path) -> String {
        let scenario = place.join("scenario.toml").display().to_string();
        let words = ["evenkeel-live", "run", &scenario].into_iter().chain(self.options.iter().map(String::as_str));
        words.map(|word| quoted(word).to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Prints a run. `position` says which of how many runs it is.
    pub fn run(&mut self, outcome: &Outcome, position: &str) -> Result<(), Error> {
        let Outcome { job, summary, status, .. } = outcome;
        let warnings: Vec<_> = summary.warnings.iter().filter(|(check, _)| self.warned.insert(check.clone())).collect();
        self.count(outcome);
        let (place, is_kept) = (outcome.place(&self.args.out), *status != Status::Passed || !warnings.is_empty());
        let (command, rank) = (self.command(&place), (*status, !summary.warnings.is_empty()));
        let calls = if job.programs.is_some() {
            summary.calls
        } else {
            outcome.report.counters.get("operations").copied().unwrap_or(0)
        };
        let faults = match job.origin {
            Origin::Random if outcome.faults.is_empty() => " (no fault found a target)".to_owned(),
            Origin::Random => format!(" ({})", outcome.faults.join(", ")),
            _ => String::new(),
        };
        let counted = |count: u64, what: &str| if 0 < count { format!(", {count} {what}") } else { String::new() };
        let stated = counted(summary.assertions, "assertions") + &counted(summary.restarts, "failed exits");
        let (word, seconds, title) = (status.word(), outcome.took.as_secs_f64(), inert(&job.title));
        self.say(&format!("{position:>7}  {word:<10} {seconds:>4.0} s {calls:>6} calls{stated}  {title}{faults}"))?;
        let (failure, indent) = (outcome.failure(), " ".repeat(9));
        let mut lines = match &failure {
            Some(_) => outcome.timeline(),
            None => outcome.gaps.clone(),
        };
        lines.extend(outcome.last_output().into_iter().map(|line| format!("| {line}")));
        let is_new = |message: &String| failure.as_ref().is_none_or(|(_, failure)| !failure.contains(message));
        lines.extend(
            warnings
                .iter()
                .filter(|(_, it)| is_new(it))
                .map(|(check, message)| format!("Warning `{check}`: {message}")),
        );
        lines.iter().try_for_each(|line| self.say(&format!("{indent}{line}")))?;
        if is_kept {
            outcome.keep(&place, &command)?;
            self.say(&format!("{indent}report: {}", place.join("report.html").display()))?;
            if job.programs.as_ref().is_none_or(|spec| !spec.is_interactive) {
                self.say(&format!("{indent}repeat: {}", inert(&command)))?;
            }
        }
        if let Some(path) =
            self.args.report.as_ref().filter(|_| self.reported < rank || self.reported == Default::default())
        {
            std::fs::write(path, outcome.page(&command)).map_err(|error| unwritable(path, &error))?;
            self.reported = rank;
        }
        self.json(&json!({
            "type": "run", "title": job.title, "seed": job.seed, "verdict": status, "seconds": seconds, "calls": calls,
            "restarts": summary.restarts, "faults": outcome.faults, "check": failure.as_ref().map(|it| it.0), "message": failure.as_ref().map(|it| &it.1),
            "incomplete": outcome.gaps, "ignored": outcome.ignored, "warnings": summary.warnings, "kept": is_kept.then_some(&place),
        }))
    }

    fn count(&mut self, Outcome { job, summary, status, faults, .. }: &Outcome) {
        *self.counts.entry(*status).or_default() += 1;
        summary.sometimes.iter().for_each(|(name, held)| *self.sometimes.entry(name.clone()).or_default() |= held);
        if job.origin == Origin::Random {
            *self.had_random_fault.get_or_insert(false) |= !faults.is_empty();
        }
        let Some(spec) = &job.programs else { return };
        if 0 < summary.opaque_connections {
            self.notes.insert(
                "Some connections were not gRPC. Network faults applied to them, but their calls were not checked.",
            );
        }
        self.was_stopped |= summary.exited_after_ms.is_none() && !spec.waits && !spec.is_interactive;
        if !spec.is_strict && !summary.warnings.is_empty() {
            self.notes.insert("Warnings fail a run only with --strict.");
        }
    }

    /// Prints the verdict of all runs, and returns it.
    pub fn finish(mut self) -> Result<Status, Error> {
        let mut status = self.counts.keys().max().copied().unwrap_or(Status::Incomplete);
        let mut notes: Vec<String> = self.notes.iter().map(|note| (*note).to_owned()).collect();
        if self.had_random_fault == Some(false) && status == Status::Passed {
            self.note_gap("No random fault took effect while the program ran.");
        }
        status = status.max(if self.gaps.is_empty() { Status::Passed } else { Status::Incomplete });
        notes.append(&mut self.gaps);
        if self.was_stopped && status == Status::Passed {
            notes.push(
                "The command was stopped after the faults. If it is a test suite whose exit code counts, use --wait."
                    .to_owned(),
            );
        }
        for (name, _) in self.sometimes.iter().filter(|(_, held)| !**held) {
            notes.push(inert(&format!("An assertion needs \"{name}\" in some run, but that was never true.")));
            status = status.max(if self.args.strict { Status::Failed } else { Status::Incomplete });
        }
        let counts = self.counts.iter().map(|(status, count)| format!("{count} {}", status.word().to_lowercase()));
        let warnings = Vec::from_iter(self.warned.iter().cloned());
        let warned = if warnings.is_empty() { String::new() } else { format!("; warnings: {}", warnings.join(", ")) };
        let counts = if self.counts.is_empty() { "no runs".to_owned() } else { Vec::from_iter(counts).join(", ") };
        let line = format!("{} (runs: {counts}{warned})", status.word());
        self.say("")?;
        notes.iter().chain([&line]).try_for_each(|line| self.say(line))?;
        self.json(
            &json!({"type": "verdict", "verdict": status, "runs": self.counts, "warnings": warnings, "notes": notes}),
        )?;
        Ok(status)
    }
}
