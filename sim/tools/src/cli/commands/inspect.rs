//! `sim inspect`: shows the members at one moment of a run.
//!
//! A failure or an event is first located by an ordinary run. The run is then repeated in this process, where a debugger can stop it.
//!
//! A panic is inspected just before it happens. For a time, the debugger stops at the first event after it. JSON output
//! has no limit.

mod export;
mod keys;
mod print;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_scenario::Nanos;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::os::panics;
use evenkeel_sim_base::record::inspection::{Member, Request};
use evenkeel_sim_base::record::trace::moment;
use evenkeel_sim_base::record::trace_reader::{self, Line};
use evenkeel_sim_base::record::{LOG, RunReport, Verdict, World};

use super::replay::until::{self, Until};
use super::replay::{OneRun, attempt};
use crate::cli::args::Format;
use crate::cli::output::text::what_and_when;
use crate::runner::attempt::Attempt;
use crate::runner::plan::checked;
use crate::runner::pool::{Extras, run_decided};
use crate::triage::faults::{Fault, Faults};

/// Arguments of `sim inspect`.
#[derive(clap::Args, Debug)]
pub struct InspectArgs {
    #[command(flatten)]
    run: OneRun,
    /// The moment: a time such as `1.2s`, an event number, an event name such as `elected` (its first occurrence), the ID of a
    /// step, or `failure` (default: the failure, or else the end of the run)
    #[arg(long, value_name = "TIME|EVENT", value_parser = until::until)]
    at: Option<Until>,
    /// List the keys with this prefix, and their leases; '' lists all
    #[arg(long, value_name = "KEY")]
    prefix: Option<String>,
    /// Print at most this many keys, leases, differences and log lines each; 0 prints all
    #[arg(long, value_name = "N", default_value_t = 40)]
    limit: usize,
    /// Print the server's log up to the moment, at this level (default: info)
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "info")]
    #[arg(value_parser = LEVELS, ignore_case = true)]
    log: Option<String>,
    /// Print the log only of these members, such as n1,n3
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "log", alias = "member")]
    members: Vec<String>,
    /// Print the log only from this time on
    #[arg(long, value_name = "TIME", requires = "log", value_parser = time)]
    since: Option<Duration>,
    /// Write the members' data directories to this new directory, with a script that starts the real server on them
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The log levels, from the most severe.
const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

fn time(text: &str) -> Result<Duration, String> {
    let time = Nanos::parse(text).ok().filter(|time| 0 <= time.0);
    time.map(|time| time.to_std()).ok_or_else(|| "expected a time such as 1.2s".to_owned())
}

/// A moment of a run.
struct Moment {
    at: Duration,
    /// The number of the event at which a debugger stops. A panic stops it anyway.
    event: u64,
    /// What happens there.
    label: String,
}

/// All that is known about a moment.
struct Inspection {
    moment: Moment,
    members: Vec<Member>,
    faults: Vec<Fault>,
    log: Vec<Line>,
    /// The whole run, which has continued after the moment.
    report: RunReport,
}

/// Prints the state of a run at a moment.
pub fn inspect(args: &InspectArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    args.export.as_deref().map(export::require_empty).transpose()?;
    let attempt = attempt(&args.run, world)?;
    let moment = locate(args.at.as_ref(), &attempt, world)?;
    let mut inspection = repeat(args, &attempt, moment, world)?;
    require_known(&args.members, &inspection)?;
    inspection.log.retain(|line| is_shown(line, args));
    let has_users = checked(&attempt.text, &attempt.file, world)?.steps.iter().any(|it| it.action.verb() == "users");
    // The export comes first, because the reader of the output may leave early.
    let exported = args.export.as_ref().map(|it| export::write(it, &inspection.members, has_users)).transpose()?;
    match args.format {
        Format::Text => print::text(&inspection, args, out)?,
        Format::Json => print::json(&inspection, args, out)?,
    }
    if let Some(instructions) = exported {
        note(format_args!("\n{instructions}"));
    }
    Ok(true)
}

/// The machines of a separate cluster are known only from the log.
fn require_known(wanted: &[String], Inspection { members, log, .. }: &Inspection) -> Result<(), Error> {
    let logging = log.iter().map(|line| line.text("machine").to_owned());
    let known = BTreeSet::from_iter(members.iter().map(|member| print::name(member.number)).chain(logging));
    let Some(name) = wanted.iter().find(|name| !known.contains(*name)) else { return Ok(()) };
    Err(Error::Usage(format!("--members: there is no member {name}; choose from {}", Vec::from_iter(known).join(", "))))
}

fn locate(wanted: Option<&Until>, attempt: &Attempt, world: &World) -> Result<Moment, Error> {
    if let Some(Until::Moment(at)) = wanted {
        return Ok(Moment { at: at.to_std(), event: 0, label: String::new() });
    }
    let (report, events) = attempt.run_with_events(world)?;
    let (failed_ns, failure) = match &report.verdict {
        Verdict::Error { message } => return Err(unfinished(message)),
        Verdict::Pass => (None, None),
        Verdict::Violation { at_ns, what, .. } => (Some(*at_ns), Some(what)),
        // The task that panics leaves its member in an unknown state.
        Verdict::Panic { at_ns, .. } => (Some(at_ns.saturating_sub(1)), None),
    };
    let event = match wanted {
        Some(Until::Event(number)) => events.get(*number),
        Some(Until::Name(name)) if Some(name) != failure => {
            let named = events.iter().find(|it| it.kind == *name || it.kind == "happened" && it.text("what") == name);
            named.or_else(|| events.iter().find(|it| it.kind == "acts" && it.text("step") == name))
        }
        None if failed_ns.is_none() => return Ok(Moment { at: Duration::MAX, event: 0, label: "the end".to_owned() }),
        _ => {
            let at_ns = failed_ns.ok_or_else(|| Error::Usage("--at: the run does not fail".to_owned()))?;
            let event = events.iter().find(|it| it.kind == "violation").map_or(u64::MAX, |it| it.n);
            let label = if failure.is_some() { "the failure" } else { "just before the panic" };
            return Ok(Moment { at: Duration::from_nanos(at_ns), event, label: label.to_owned() });
        }
    };
    match (event, wanted) {
        (Some(it), _) => {
            Ok(Moment { at: Duration::from_nanos(it.at_ns), event: it.n, label: format!("event {}", it.n) })
        }
        (None, Some(Until::Name(name))) => Err(Error::Usage(format!("--at: {}", until::unknown(name, &report)))),
        (None, _) => {
            Err(Error::Usage(format!("--at: the run has only {} events; a time needs a unit, as in 5s", events.len())))
        }
    }
}

fn unfinished(message: &str) -> Error {
    Error::Usage(format!("the run does not finish: {message}"))
}

fn repeat(args: &InspectArgs, attempt: &Attempt, mut moment: Moment, world: &World) -> Result<Inspection, Error> {
    let log_level = args.log.clone().unwrap_or_else(|| "info".to_owned());
    let request = Request { at: moment.at, log_level, reads_files: args.export.is_some(), result: Default::default() };
    let scenario = checked(&attempt.text, &attempt.file, world)?;
    let trace = tempfile::NamedTempFile::new()?;
    let extras = Extras { trace: Some(trace.path().to_owned()), window: None };
    panics::install_hook();
    let report = run_decided(&scenario, &scenario.cells()[0], attempt.decisions.clone(), &extras, |mut input| {
        input.recorder.lock().expect("no run has used it").set_breakpoint(moment.at, moment.event);
        input.inspection = Some(request.clone());
        (world.run)(input)
    });
    if let Verdict::Error { message } = &report.verdict {
        return Err(unfinished(message));
    }
    let mut lines = trace_reader::read_if(trace.path(), |_| true)?;
    let end = Duration::from_nanos(lines.last().map_or(0, |line| line.at_ns).max(report.simulated_ns));
    // A panic leaves no state to read at the end.
    let Some(members) = request.result.get().filter(|_| moment.at <= end || !moment.label.is_empty()).cloned() else {
        return Err(Error::Usage(format!("--at: the run ends at {} ({})", moment_text(end), what_and_when(&report))));
    };
    if moment.at == Duration::MAX {
        moment.at = end;
    }
    lines.retain(|line| Duration::from_nanos(line.at_ns) <= moment.at);
    let log = lines.extract_if(.., |line| line.kind() == LOG).collect();
    let faults = Faults::until(&lines, u64::MAX).into_iter().filter(|fault| fault.until == u64::MAX).collect();
    Ok(Inspection { moment, members, faults, log, report })
}

fn moment_text(at: Duration) -> String {
    moment(at).trim().to_owned()
}

fn is_shown(line: &Line, args: &InspectArgs) -> bool {
    let rank = |level: &str| LEVELS.iter().position(|known| known.eq_ignore_ascii_case(level));
    args.log.as_ref().is_some_and(|level| rank(line.text("level")) <= rank(level))
        && args.since.is_none_or(|since| since <= Duration::from_nanos(line.at_ns))
        && (args.members.is_empty() || args.members.iter().any(|name| name == line.text("machine")))
}
