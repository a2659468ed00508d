//! `sim check-determinism`: executes every run twice, in separate processes, and locates the first difference.
//!
//! The two processes are made to differ in everything that a run must not depend on: the number of parallel runs, the
//! salt of the standard library's hash maps, and the address space layout. The output shows which of these actually
//! differed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::fork::{ProcessLayout, SALT, poll_readable, set_nonblocking, with_fixed_layout};
use evenkeel_sim_base::record::trace::{CHECKPOINT_EVENTS, ChainSummary, Window};
use evenkeel_sim_base::record::{RunReport, Verdict, World};

use super::worker::{Answer, COMMAND, WorkerInfo, WorkerInput};
use crate::cli::args::{Parallel, Selection};
use crate::cli::output::progress::Progress;
use crate::cli::output::table::{Table, count};
use crate::cli::output::text::{failure, replay_command};

/// The maximum number of differences that are located and printed in full.
const DIFFERENCES_TOLD: usize = 3;

/// The number of events shown before the first difference, and from each run after it.
const EVENTS_BEFORE: usize = 8;
const EVENTS_AFTER: usize = 5;

/// A difference may not recur, so the runs are repeated up to this many times to locate it.
const LOOKS_MAX: usize = 5;

/// Arguments of `sim check-determinism`.
#[derive(clap::Args, Debug)]
pub struct CheckArgs {
    /// The scenarios and seeds to run.
    #[command(flatten)]
    pub selection: Selection,
    /// The number of parallel runs.
    #[command(flatten)]
    pub parallel: Parallel,
}

/// Runs the selection twice. Returns true if every run was identical both times.
pub fn check(args: &CheckArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let plan = args.selection.plan(&Default::default(), world)?;
    plan.warn();
    let orders = WorkerInput {
        files: plan.files.iter().map(|file| file.path.clone()).collect(),
        changes: plan.changes.clone(),
        jobs: plan.jobs().into_iter().map(|job| (job.file, job.cell, job.seed)).collect(),
        parallel: args.parallel.jobs().div_ceil(2),
        window: None,
    };
    let mut progress = Progress::new("simulating twice", orders.jobs.len() as u64);
    let mut files = vec![Sums::default(); plan.files.len()];
    let mut different = Vec::new();
    let both = run_twice(&orders, |first, second| {
        let sums = &mut files[first.job.0];
        sums.runs += 1;
        sums.events += first.report.chain.events;
        let same = same(&first.report, &second.report);
        progress.step(!same);
        if !same {
            sums.different += 1;
            different.push((first, second));
        }
    })?;
    progress.clear();

    different.sort_by_key(|(first, _)| first.job);
    for (first, second) in different.iter().take(DIFFERENCES_TOLD) {
        tell(&orders, first, second, out)?;
    }
    if DIFFERENCES_TOLD < different.len() {
        writeln!(out, "{} more differences\n", different.len() - DIFFERENCES_TOLD)?;
    }
    let mut table = Table::new(&["scenario", ">cells", ">seeds", ">events", "verdict"]);
    for (file, sums) in plan.files.iter().zip(&files) {
        table.row([
            file.scenario.name.clone(),
            file.chosen.len().to_string(),
            (file.seeds.end - file.seeds.start).to_string(),
            count(sums.events),
            match sums.different {
                0 => "same".to_owned(),
                different => format!("DIFFERENT {different} of {}", sums.runs),
            },
        ]);
    }
    for line in surroundings(&both) {
        writeln!(out, "{line}")?;
    }
    out.write_all(table.render().as_bytes())?;
    Ok(different.is_empty())
}

#[derive(Clone, Copy, Default)]
struct Sums {
    runs: u64,
    events: u64,
    different: u64,
}

/// A run that crashed proves nothing about determinism, so it does not count as identical.
fn same(a: &RunReport, b: &RunReport) -> bool {
    let crashed = matches!(a.verdict, Verdict::Error { .. });
    !crashed && a.chain == b.chain && a.verdict == b.verdict && a.simulated_ns == b.simulated_ns
}

/// Describes the environments of both processes, with a warning for each property that did not differ.
fn surroundings(both: &[WorkerInfo; 2]) -> Vec<String> {
    let mut lines: Vec<String> = both
        .iter()
        .zip(1..)
        .map(|(WorkerInfo { place, parallel }, number)| {
            let ProcessLayout { code, stack, heap, salt } = place;
            format!(
                "process {number}: {parallel} in parallel; code at {code:#x}, stack at {stack:#x}, heap at {heap:#x}; \
                 maps salted with {salt}"
            )
        })
        .collect();
    let [a, b] = both;
    let shared = [
        ("number of parallel runs", a.parallel == b.parallel),
        ("code address", a.place.code == b.place.code),
        ("stack address", a.place.stack == b.place.stack),
        ("heap address", a.place.heap == b.place.heap),
        ("salt", a.place.salt == b.place.salt),
    ];
    let shared = shared.into_iter().filter(|(_, same)| *same);
    lines.extend(shared.map(|(what, _)| format!("NOT TESTED: both processes had the same {what}")));
    lines
}

/// Sends the same jobs to two new processes with different environments, and passes each pair of results to `pair`.
fn run_twice(orders: &WorkerInput, mut pair: impl FnMut(Answer, Answer)) -> Result<[WorkerInfo; 2], Error> {
    let mut workers = [Worker::start(orders, Side::Ordinary)?, Worker::start(orders, Side::Perturbed)?];
    let mut waiting: [BTreeMap<(usize, usize, u64), Answer>; 2] = Default::default();
    while workers.iter().any(|worker| worker.answers.is_some()) {
        let open: Vec<&File> = workers.iter().filter_map(|worker| worker.answers.as_ref()).collect();
        poll_readable(&open, Duration::from_secs(1));
        for side in 0..2 {
            for answer in workers[side].read()? {
                match waiting[1 - side].remove(&answer.job) {
                    Some(other) if side == 0 => pair(answer, other),
                    Some(other) => pair(other, answer),
                    None => {
                        waiting[side].insert(answer.job, answer);
                    }
                }
            }
        }
    }
    let mut dead = false;
    for worker in &mut workers {
        dead |= !worker.process.wait()?.success();
    }
    if dead || waiting.iter().any(|waiting| !waiting.is_empty()) {
        return Err(Error::Usage("a worker process exited before finishing its runs".to_owned()));
    }
    let [first, second] = workers.map(|worker| worker.greeting);
    first
        .zip(second)
        .map(Into::into)
        .ok_or_else(|| Error::Usage("a worker process exited without any output".to_owned()))
}

/// Identifies one of the two processes.
#[derive(Clone, Copy)]
enum Side {
    /// An ordinary process.
    Ordinary,
    /// A process with one more parallel run, a different salt, and no address space randomization.
    Perturbed,
}

struct Worker {
    process: Child,
    greeting: Option<WorkerInfo>,
    /// The pipe for results, or `None` once the worker has closed it.
    answers: Option<File>,
    received: Vec<u8>,
}

impl Worker {
    fn start(orders: &WorkerInput, side: Side) -> io::Result<Worker> {
        let mut orders = orders.clone();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(COMMAND).stdin(Stdio::piped()).stdout(Stdio::piped());
        match side {
            Side::Ordinary => _ = command.env(SALT, "1"),
            Side::Perturbed => {
                orders.parallel += 1;
                command.env(SALT, "2");
                with_fixed_layout(&mut command);
            }
        }
        let mut process = command.spawn()?;
        let answers = File::from(OwnedFd::from(process.stdout.take().expect("it was piped")));
        set_nonblocking(&answers)?;
        let text = serde_json::to_string(&orders).expect("orders can be written as JSON");
        process.stdin.take().expect("it was piped").write_all(text.as_bytes())?;
        Ok(Worker { process, greeting: None, answers: Some(answers), received: Vec::new() })
    }

    /// Returns the results that have arrived since the last call.
    fn read(&mut self) -> io::Result<Vec<Answer>> {
        let Some(pipe) = &mut self.answers else { return Ok(Vec::new()) };
        let mut ended = false;
        loop {
            let mut chunk = [0; 64 << 10];
            match pipe.read(&mut chunk) {
                Ok(0) => {
                    ended = true;
                    break;
                }
                Ok(count) => self.received.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if ended {
            self.answers = None;
        }
        let whole = self.received.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.received.drain(..whole).collect();
        let mut lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        if self.greeting.is_none()
            && let Some(line) = lines.next()
        {
            self.greeting = Some(serde_json::from_slice(line)?);
        }
        lines.map(|line| Ok(serde_json::from_slice(line)?)).collect()
    }
}

/// Prints where two runs of one seed diverged.
fn tell(orders: &WorkerInput, first: &Answer, second: &Answer, out: &mut dyn Write) -> Result<(), Error> {
    if matches!(first.report.verdict, Verdict::Error { .. }) {
        out.write_all(failure(&first.report, &orders.changes).as_bytes())?;
        return Ok(());
    }
    let report = &first.report;
    let cell = if report.cell.is_empty() { String::new() } else { format!(" [{}]", report.cell) };
    writeln!(out, "DIFFERENT {}{cell} seed {}", report.file, report.seed)?;
    for report in [&first.report, &second.report] {
        writeln!(
            out,
            "  {} after {} events: {}",
            report.chain.hash,
            report.chain.events,
            verdict_name(&report.verdict)
        )?;
    }
    let mut window = window_of(&first.report.chain, &second.report.chain);
    writeln!(out, "  the first difference is within events {} to {}", window.start, window.end - 1)?;
    for _ in 0..LOOKS_MAX {
        let look = WorkerInput { jobs: vec![first.job], parallel: 1, window: Some(window.clone()), ..orders.clone() };
        let mut both = None;
        run_twice(&look, |first, second| both = Some((first.report, second.report)))?;
        let Some((a, b)) = both else { continue };
        if let Some(lines) = first_difference(&a.window, &b.window, window.start) {
            lines.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
            writeln!(out, "  replay: {}\n", replay_command(report, &orders.changes))?;
            return Ok(());
        }
        // The difference may be at another event this time.
        if a.chain != b.chain {
            window = window_of(&a.chain, &b.chain);
        }
    }
    writeln!(
        out,
        "  the difference did not recur in {LOOKS_MAX} further pairs of runs\n  replay: {}\n",
        replay_command(report, &orders.changes)
    )?;
    Ok(())
}

fn verdict_name(verdict: &Verdict) -> &str {
    match verdict {
        Verdict::Pass => "passed",
        Verdict::Violation { what, .. } => what,
        Verdict::Panic { .. } => "panicked",
        Verdict::Error { .. } => "crashed",
    }
}

/// The events between the last hash checkpoint that matches and the first one that does not.
fn window_of(a: &ChainSummary, b: &ChainSummary) -> Window {
    let agree = a.checkpoints.iter().zip(&b.checkpoints).take_while(|(a, b)| a == b).count() as u64;
    agree * CHECKPOINT_EVENTS..(agree + 1) * CHECKPOINT_EVENTS + EVENTS_AFTER as u64
}

/// Formats both event logs around their first difference. `start` is the number of the first event in the logs.
fn first_difference(a: &[String], b: &[String], start: u64) -> Option<Vec<String>> {
    let at = (0..a.len().max(b.len())).find(|at| a.get(*at) != b.get(*at))?;
    let mut lines = vec![format!("event {}:", start + at as u64)];
    lines.extend(a[at.saturating_sub(EVENTS_BEFORE)..at.min(a.len())].iter().map(|line| format!("    {line}")));
    for (mark, log) in [('1', a), ('2', b)] {
        let end = (at + EVENTS_AFTER).min(log.len());
        lines.extend(log[at.min(end)..end].iter().map(|line| format!("  {mark} {line}")));
        if log.len() <= at {
            lines.push(format!("  {mark} (the run has ended)"));
        }
    }
    Some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_sim_base::record::trace::Hash128;
    use expect_test::expect;

    fn lines(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_first_difference_is_shown_with_what_came_before() {
        let (a, b) = (lines("a b c d e f g h i j X k l"), lines("a b c d e f g h i j Y"));
        expect![[r#"
            event 1034:
                c
                d
                e
                f
                g
                h
                i
                j
              1 X
              1 k
              1 l
              2 Y"#]]
        .assert_eq(&first_difference(&a, &b, 1024).unwrap().join("\n"));
        assert_eq!(first_difference(&a, &a, 0), None);
        let ended = first_difference(&a[..2], &a[..1], 0).unwrap();
        assert_eq!(ended, ["event 1:", "    a", "  1 b", "  2 (the run has ended)"]);
    }

    #[test]
    fn the_window_starts_at_the_last_checkpoint_that_agrees() {
        let chain = |checkpoints: &[u128]| ChainSummary {
            checkpoints: checkpoints.iter().map(|hash| Hash128(*hash)).collect(),
            ..ChainSummary::default()
        };
        for (a, b, start) in
            [(&[][..], &[][..], 0), (&[1], &[2], 0), (&[1, 2, 3], &[1, 2, 4], 2048), (&[1, 2], &[1, 2, 3], 2048)]
        {
            assert_eq!(window_of(&chain(a), &chain(b)).start, start);
        }
    }
}
