//! `sim export` converts a run for other tools, and `sim fuzz-report` renders the results of a fuzzing run as HTML.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{note, unwritable, writable};
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::{Verdict, World, trace_reader};
use serde_json::Value;

use super::merge;
use crate::cli::args::{Mutants, Selection, Set};
use crate::cli::output::campaign::wanted;
use crate::report::export::{Format, write};
use crate::report::html::campaign;
use crate::report::html::model::parse_trace;
use crate::runner::plan::{CellChoice, several_cells};
use crate::runner::pool::{Extras, run_jobs};
use crate::search::result::{Group, Summary};
use crate::search::result_footer::MissingResults;

/// Arguments of `sim export`.
#[derive(clap::Args, Debug)]
pub struct ExportArgs {
    /// A trace written by `run --trace`, or a scenario or repro file (*.toml)
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Output format
    #[arg(long, value_enum)]
    format: Format,
    /// Seed to run (default: the seed of the repro file, or the first seed of the scenario)
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Matrix cell to run, if the scenario has a matrix
    #[arg(long, value_name = "NAME=VALUE,…", value_parser = crate::cli::args::cell)]
    cell: Option<CellChoice>,
    #[command(flatten)]
    mutants: Mutants,
    #[command(flatten)]
    set: Set,
    /// Write to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Writes a run in the format of another tool.
pub fn export(args: &ExportArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    args.out.as_deref().map(writable).transpose()?;
    let scratch = tempfile::tempdir()?;
    let traced = if args.file.extension().is_some_and(|extension| extension == "toml") {
        let path = scratch.path().join("trace.ndjson");
        play(args, &path, world)?;
        path
    } else if args.mutants.names.is_empty() {
        if args.seed.is_some() || args.cell.is_some() {
            note(format_args!("warning: --seed and --cell have no effect on a trace, which records a single run"));
        }
        args.file.clone()
    } else {
        return Err(Error::Usage("--mutant requires a scenario or repro file (*.toml), not a trace".to_owned()));
    };
    let refused = |error: std::io::Error| Error::Usage(format!("{}: {error}", args.file.display()));
    let model = parse_trace(&trace_reader::read(&traced).map_err(refused)?);
    match &args.out {
        None => write(&model, args.format, out)?,
        Some(path) => {
            let mut file = BufWriter::new(File::create(path).map_err(|error| unwritable(path, &error))?);
            write(&model, args.format, &mut file)?;
            file.flush()?;
        }
    }
    Ok(true)
}

fn play(args: &ExportArgs, path: &Path, world: &World) -> Result<(), Error> {
    let mut selection = Selection::of(vec![args.file.display().to_string()]);
    (selection.seed, selection.mutants, selection.set) = (args.seed, args.mutants.clone(), args.set.clone());
    let plan = selection.plan(&args.cell.clone().unwrap_or_default(), world)?;
    plan.warn();
    let file = &plan.files[0];
    let jobs = plan.jobs();
    // A repro file has one seed. For a scenario, the default is its first seed.
    let jobs: Vec<_> = jobs.into_iter().filter(|job| args.seed.is_some() || job.seed == file.seeds.start).collect();
    let [job] = jobs[..] else {
        let cells: Vec<_> = file.chosen.iter().map(|cell| file.cells[*cell].clone()).collect();
        return Err(Error::Usage(format!("{}: {}", file.path, several_cells(&cells))));
    };
    let extras = Extras { trace: Some(path.to_owned()), ..Extras::default() };
    let mut cut = None;
    run_jobs(&plan.files, [job], 1, &extras, world, |_, report| {
        if let Verdict::Error { message } = &report.verdict {
            cut = Some(message.clone());
        }
    });
    cut.map_or(Ok(()), |message| Err(Error::Usage(format!("the run did not finish: {message}"))))
}

/// Arguments of `sim fuzz-report`.
#[derive(clap::Args, Debug)]
pub struct CampaignArgs {
    /// Result files written by `fuzz --out`
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// HTML file to write
    #[arg(long, value_name = "FILE")]
    report: PathBuf,
    /// Include the mutation test results in this file, written by `mutants --format json`
    #[arg(long = "mutant-results", alias = "gallery", value_name = "FILE")]
    gallery: Option<PathBuf>,
}

/// Writes the HTML report of a fuzzing run.
pub fn campaign(args: &CampaignArgs, world: &World) -> Result<bool, Error> {
    writable(&args.report)?;
    let gallery = args.gallery.as_deref().map(gallery).transpose()?.unwrap_or_default();
    let mut summary = Summary::default();
    let mut lack = MissingResults::default();
    for path in &args.files {
        let parts = merge::read(path, |line, _| {
            if let Err(again) = summary.add(line) {
                summary.add_failure(*again);
            }
        })?;
        lack.note(path, &parts);
    }
    let lacking = lack.told(summary.missing());
    lacking.iter().for_each(|what| note(format_args!("{what}")));
    let unmet: Vec<String> = wanted(world).into_iter().filter(|name| !summary.seen().contains_key(name)).collect();
    let links = |group: &Group| match group.scenario.as_deref() {
        Some(path) => links(Path::new(path), &args.report),
        None => Vec::new(),
    };
    fs::write(&args.report, campaign::render(&summary, &lacking, &unmet, &gallery, &links))
        .map_err(|error| unwritable(&args.report, &error))?;
    Ok(true)
}

/// Returns a link and a label for each existing file of a failure. Paths below the page's directory are relative.
fn links(scenario: &Path, page: &Path) -> Vec<(String, &'static str)> {
    let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let folder = whole(page).parent().map(Path::to_owned).unwrap_or_default();
    let files = [
        ("toml", "scenario"),
        ("repro.toml", "repro file"),
        ("shrunk.repro.toml", "shrunk repro file"),
        ("shrunk.html", "report of the shrunk run"),
    ];
    let path = |ending: &str| whole(&scenario.with_extension(ending));
    let there = files.into_iter().map(|(ending, words)| (path(ending), words)).filter(|(path, _)| path.exists());
    there.map(|(path, words)| (path.strip_prefix(&folder).unwrap_or(&path).display().to_string(), words)).collect()
}

/// Reads the output of `mutants --format json`. A file without any mutant is rejected as the wrong file.
fn gallery(path: &Path) -> Result<Vec<Value>, Error> {
    let refused = |error: String| Error::Usage(format!("{}: {error}", path.display()));
    let file = File::open(path).map_err(|error| refused(error.to_string()))?;
    let read = |(number, line): (usize, std::io::Result<String>)| {
        serde_json::from_str(&line?).map_err(|error| refused(format!("line {number}: {error}")))
    };
    let mut lines: Vec<Value> = (1..).zip(BufReader::new(file).lines()).map(read).collect::<Result<_, _>>()?;
    lines.retain(|line| line["type"] == "mutant");
    if lines.is_empty() {
        let path = path.display();
        return Err(refused(format!("has no mutant results; create it with {SIM} mutants --format json > {path}")));
    }
    Ok(lines)
}
