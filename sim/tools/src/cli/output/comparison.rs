//! Collects what the report of several runs shows: the figures of each cell, and the traces of its median run and its worst run.

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::record::{World, trace_reader};

use super::measurements::Statistic;
use super::progress::Progress;
use super::text::replay_command;
use crate::cli::commands::run::FileResult;
use crate::report::html::chart::Chart;
use crate::report::html::comparison::{Card, Comparison, Run};
use crate::runner::plan::{Job, Plan};
use crate::runner::pool::{Extras, run_jobs};

/// Further cells have no card.
const CELLS_MAX: usize = 24;

/// Repeats two runs of each cell with a trace. Returns `None` unless the plan has several runs of one file.
pub fn of(plan: &Plan, results: &[FileResult], world: &World) -> Result<Option<Comparison>, Error> {
    let ([file], [result]) = (&plan.files[..], results) else { return Ok(None) };
    if result.total.runs < 2 {
        return Ok(None);
    }
    if CELLS_MAX < file.chosen.len() {
        note(format_args!("the report shows only the first {CELLS_MAX} cells; select others with --cell"));
    }
    let mut progress = Progress::new("drawing the charts", file.chosen.len().min(CELLS_MAX) as u64);
    let trace = tempfile::NamedTempFile::new()?;
    let mut cards = Vec::new();
    let groups = Vec::from_iter(file.scenario.clients.iter().map(|group| group.id.clone()));
    for (cell, measured) in file.chosen.iter().copied().zip(&result.measured).take(CELLS_MAX) {
        let mut seeds = Vec::from([Statistic::Median, Statistic::Worst].map(|it| (it, measured.seed_of(it))));
        seeds.dedup_by_key(|(_, seed)| *seed);
        let mut runs = Vec::new();
        for (statistic, seed) in seeds.into_iter().filter_map(|(statistic, seed)| Some((statistic, seed?))) {
            let extras = Extras { trace: Some(trace.path().into()), window: None };
            let mut command = String::new();
            let job = Job { file: 0, cell, seed };
            run_jobs(&plan.files, [job], 1, &extras, world, |_, report| {
                command = replay_command(&report, &plan.changes)
            });
            let chart = Chart::of(&trace_reader::read(trace.path())?, groups.clone());
            runs.push(Run { title: format!("The {} run: seed {seed}", statistic.name()), command, chart });
        }
        let title = file.cells[cell].to_string();
        let refusal = file.server_refusal(cell);
        let seeds = measured.runs();
        let failed = measured.failed();
        cards.push(Card { title, refusal, seeds, failed, figures: measured.summary(&groups), runs });
        progress.step(false);
    }
    progress.clear();
    Ok(Some(Comparison { name: file.scenario.name.clone(), about: file.scenario.about.clone(), cards }))
}
