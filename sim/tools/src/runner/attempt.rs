//! Executes one run, in its own process, from a scenario's text, a seed and any overridden random choices.

use std::io::{self, BufReader};

use evenkeel_scenario::Decisions;
use evenkeel_sim_base::record::events::{self, Event};
use evenkeel_sim_base::record::trace::Window;
use evenkeel_sim_base::record::{RunReport, Verdict, World};

use super::pool::{Extras, WALL_LIMIT, run_attempts};
use super::repro_file::Repro;

/// The maximum number of events that are kept as text for a line-by-line comparison.
pub const LOG_EVENTS_MAX: u64 = 65_536;

/// The input of one run.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The text of a scenario. If it has a matrix, the first cell is run.
    pub text: String,
    /// The name of the scenario's file, for messages.
    pub file: String,
    /// The source of random choices.
    pub decisions: Decisions,
}

impl Attempt {
    /// Returns the run that a repro file records.
    pub fn of(repro: &Repro, file: &str) -> Result<Attempt, String> {
        Ok(Attempt { text: repro.run.scenario.clone(), file: file.to_owned(), decisions: repro.decisions()? })
    }

    /// Executes the run once.
    pub fn run(&self, extras: &Extras, world: &World) -> RunReport {
        let mut ended = None;
        run_attempts([((), self.clone())], 1, WALL_LIMIT, extras, world, |(), report| ended = Some(report));
        ended.expect("one attempt has one report")
    }

    /// Executes the run once, and also returns all of its events. The report holds the first [`LOG_EVENTS_MAX`] as
    /// text.
    pub fn run_with_events(&self, world: &World) -> io::Result<(RunReport, Vec<Event>)> {
        let trace = tempfile::NamedTempFile::new()?;
        let window: Window = 0..LOG_EVENTS_MAX;
        let extras = Extras { trace: Some(trace.path().to_owned()), window: Some(window) };
        let report = self.run(&extras, world);
        let events = match &report.verdict {
            Verdict::Error { .. } => Vec::new(),
            _ => events::read(BufReader::new(trace.reopen()?))?,
        };
        Ok((report, events))
    }
}
