//! Prints each run when it ends, and adds the runs up to one verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;

use evenkeel_check::program::inert;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::unwritable;
use evenkeel_sim_engine::program::Spec;
use evenkeel_sim_tools::cli::args::Format;
use evenkeel_sim_tools::cli::output::text::quoted;
use serde_json::json;

use crate::args::Common;
use crate::junit::{self, Case};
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
    /// For random runs and for aimed ones, whether a fault has taken effect in any.
    had_fault: BTreeMap<Origin, bool>,
    cases: Vec<Case>,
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
        options.extend(crate::setup::rules(args).iter().map(|rule| rule.option()));
        options.extend(args.setup.iter().map(|line| format!("--setup={line}")));
        options.extend(args.user.iter().map(|(name, password)| format!("--user={name}:{password}")));
        options.extend(args.command.first().map(|_| "--".to_owned()).into_iter().chain(args.command.clone()));
        let (counts, warned, sometimes, had_fault, cases, reported, notes, was_stopped, gaps) = Default::default();
        Printer { args, options, out, counts, warned, sometimes, had_fault, cases, reported, notes, was_stopped, gaps }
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

    fn command(&self, place: &Path, outcome: &Outcome) -> String {
        // A single scenario has no run without faults that would show that the program hangs.
        let hangs = outcome.failure().is_some_and(|(_, message)| message.contains(Spec::UNFINISHED));
        let timeout = outcome.job.programs.as_ref().and_then(|spec| spec.timeout).or(hangs.then_some(outcome.took));
        let timeout = timeout.map(|time| format!("--timeout={}", time.as_secs()));
        let scenario = place.join("scenario.toml").display().to_string();
        let words = ["evenkeel-live", "run", &scenario]
            .into_iter()
            .chain(timeout.iter().chain(&self.options).map(String::as_str));
        words.map(|word| quoted(word).to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Prints a run. `position` says which of how many runs it is.
    pub fn run(&mut self, outcome: &Outcome, position: &str) -> Result<(), Error> {
        let Outcome { job, summary, status, .. } = outcome;
        let failure = outcome.failure();
        let is_failure = |message: &String| failure.as_ref().is_some_and(|(_, failure)| failure == message);
        let warnings = summary.warnings.iter().zip(&summary.options);
        let warnings =
            Vec::from_iter(warnings.filter(|((check, it), _)| self.warned.insert(check.clone()) || is_failure(it)));
        self.count(outcome);
        let place = outcome.place(&self.args.out);
        let is_kept = *status != Status::Passed || !warnings.is_empty();
        let command = self.command(&place, outcome);
        let rank = (*status, !summary.warnings.is_empty());
        let calls = if job.programs.is_some() {
            summary.calls
        } else {
            outcome.report.counters.get("operations").copied().unwrap_or(0)
        };
        let faults = match job.origin {
            Origin::Random | Origin::Aimed if outcome.faults.is_empty() => " (no fault found a target)".to_owned(),
            Origin::Random => format!(" ({})", outcome.faults.join(", ")),
            _ => String::new(),
        };
        let counted = |count: u64, what: &str| if 0 < count { format!(", {count} {what}") } else { String::new() };
        let stated = counted(summary.assertions, "assertions") + &counted(summary.restarts, "failed exits");
        let word = status.word();
        let seconds = outcome.took.as_secs_f64();
        let title = inert(&job.title);
        self.say(&format!("{position:>7}  {word:<10} {seconds:>4.0} s {calls:>6} calls{stated}  {title}{faults}"))?;
        let mut lines = match &failure {
            Some(_) => outcome.timeline(),
            None => outcome.gaps.clone(),
        };
        lines.extend(outcome.last_output().into_iter().map(|line| format!("| {line}")));
        for ((check, message), option) in warnings {
            if failure.as_ref().is_none_or(|(_, failure)| !failure.contains(message)) {
                lines.push(format!("Warning `{check}`: {message}"));
            }
            let [allow, deny] =
                [option.replacen("--deny=", "--allow=", 1), option.clone()].map(|it| inert(&quoted(&it)));
            let or_deny = if allow == deny { String::new() } else { format!(", and {deny} makes it a failure") };
            lines.push(format!("{allow} ignores this warning{or_deny}."));
        }
        if is_kept {
            outcome.keep(&place, &command)?;
            lines.push(format!("report: {}", place.join("report.html").display()));
            if job.programs.as_ref().is_none_or(|spec| !spec.is_interactive) {
                lines.push(format!("repeat: {}", inert(&command)));
            }
        }
        lines.iter().try_for_each(|line| self.say(&format!("{:9}{line}", "")))?;
        let message = failure.as_ref().map(|(check, it)| format!("{check}: {it}")).unwrap_or(outcome.gaps.join("; "));
        self.add_case(Case { name: title, status: *status, seconds, message, lines })?;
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

    /// Prints a smaller form of a failed run, which does not count as another run.
    pub fn reduced(&mut self, outcome: &Outcome) -> Result<(), Error> {
        let counts = self.counts.clone();
        self.run(outcome, "").map(|()| self.counts = counts)
    }

    /// The file is written after each run, so that it exists even if CI ends the test early.
    fn add_case(&mut self, case: Case) -> Result<(), Error> {
        let Some(path) = &self.args.junit else { return Ok(()) };
        self.cases.push(case);
        std::fs::write(path, junit::render(&self.cases)).map_err(|error| unwritable(path, &error))
    }

    fn count(&mut self, Outcome { job, summary, status, faults, .. }: &Outcome) {
        *self.counts.entry(*status).or_default() += 1;
        summary.sometimes.iter().for_each(|(name, held)| *self.sometimes.entry(name.clone()).or_default() |= held);
        if matches!(job.origin, Origin::Random | Origin::Aimed) {
            *self.had_fault.entry(job.origin).or_default() |= faults.iter().any(|verb| *verb != "restore");
        }
        let Some(spec) = &job.programs else { return };
        if 0 < summary.opaque_connections {
            self.notes.insert(
                "Some connections, such as WebSockets, could not be decoded. Network faults applied to them, but their calls were not checked.",
            );
        }
        self.was_stopped |= summary.exited_after_ms.is_none() && !spec.waits && !spec.is_interactive;
    }

    /// Prints the verdict of all runs, and returns it.
    pub fn finish(mut self) -> Result<Status, Error> {
        let of_runs = self.counts.keys().max().copied().unwrap_or(Status::Incomplete);
        let mut notes: Vec<String> = self.notes.iter().map(|note| (*note).to_owned()).collect();
        for (origin, kind) in [(Origin::Aimed, "aimed"), (Origin::Random, "random")] {
            if self.had_fault.get(&origin) == Some(&false) && of_runs == Status::Passed {
                self.note_gap(&format!("No {kind} fault took effect while the program ran."));
            }
        }
        let mut reasons = Vec::from_iter(self.gaps.drain(..).map(|why| (Status::Incomplete, why)));
        // After a failure, the runs in which a condition would have been true may be missing.
        for (name, _) in self.sometimes.iter().filter(|(_, held)| !**held && of_runs != Status::Failed) {
            let why = inert(&format!("An assertion needs \"{name}\" in some run, but that was never true."));
            reasons.push((if self.args.strict { Status::Failed } else { Status::Incomplete }, why));
        }
        let status = reasons.iter().map(|(status, _)| *status).fold(of_runs, Status::max);
        for (status, message) in reasons {
            notes.push(message.clone());
            self.add_case(Case { name: "all runs".to_owned(), status, seconds: 0.0, message, lines: Vec::new() })?;
        }
        if self.was_stopped && status == Status::Passed {
            notes.push(
                "The command was stopped after the faults. If it is a test suite whose exit code counts, use --wait."
                    .to_owned(),
            );
        }
        let counts = self.counts.iter().map(|(status, count)| format!("{count} {}", status.word().to_lowercase()));
        let warnings = Vec::from_iter(self.warned.iter().cloned());
        let warned = if warnings.is_empty() { String::new() } else { format!("; warnings: {}", warnings.join(", ")) };
        let counts = if self.counts.is_empty() { "no runs".to_owned() } else { Vec::from_iter(counts).join(", ") };
        let why = if status == of_runs { "" } else { " for the reason above, not because of a single run" };
        let line = format!("{}{why} (runs: {counts}{warned})", status.word());
        self.say("")?;
        notes.iter().chain([&line]).try_for_each(|line| self.say(line))?;
        self.json(
            &json!({"type": "verdict", "verdict": status, "runs": self.counts, "warnings": warnings, "notes": notes}),
        )?;
        Ok(status)
    }
}
