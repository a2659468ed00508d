//! `sim mutants`: mutation testing. It measures how well the simulator detects injected bugs
//! ([`evenkeel_sim_base::catalog::mutants`]).
//!
//! Each mutant is enabled in generated runs that were not designed for it. It gets several trials with separate seeds,
//! and a trial lasts until the mutant is detected or the time limit is reached. The trials run once with all checkers
//! (white box), and once with only the checkers that use what clients observe (black box). Only the black-box results
//! are comparable with those of other test tools.
//!
//! The runs are those of the profile `staged` unless another is named, because only its drills detect some of the known
//! bugs. If no run reaches a mutant's code, the gap is in the generated runs and not in the checkers.
//!
//! One seed in four enables a mutant of the server in only one member. A run that also fails without the mutant does
//! not count.

mod gate;

use std::io::Write;
use std::time::Duration;

use clap::Args;
use evenkeel_scenario::Scenario;
use evenkeel_scenario::cluster::MutantList;
use evenkeel_sim_base::catalog::mutants::{CATALOG, MutantInfo, Origin};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::record::World;
use serde_json::{Value, json};

use crate::cli::args::{Format, Guided, Parallel};
use crate::cli::output::table::{Table, duration};
use crate::generate::profile::STAGED;
use crate::generate::{self, Profile};
use crate::report::percent;
use crate::runner::plan;
use crate::search::mutant_repro::{Shrunk, shrunk};
use crate::search::mutant_trial::{CheckerMode, Effort, Score, Source, TRIAL_SEEDS, run_trials};

/// Arguments of `sim mutants`.
#[derive(Args, Clone, Debug)]
pub struct MutantsArgs {
    /// Test only this mutant; can be repeated
    #[arg(long, alias = "mutant", value_name = "NAME", value_delimiter = ',', value_parser = parse_mutant)]
    only: Vec<&'static MutantInfo>,
    /// CPU time limit for each trial, in seconds
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = crate::cli::args::seconds)]
    seconds: u64,
    /// Number of trials for each mutant; each trial uses different seeds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    trials: u64,
    /// First seed of the first trial
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// Generator profile, which determines the kind of scenarios
    #[arg(long, value_name = "NAME", default_value = STAGED.name, value_parser = Profile::find)]
    profile: &'static Profile,
    /// Run this scenario instead of generated ones
    #[arg(long, value_name = "PATH", conflicts_with = "profile")]
    scenario: Option<String>,
    #[command(flatten)]
    guided: Guided,
    /// Also test the mutants that are specific to Evenkeel's design
    #[arg(long)]
    all: bool,
    /// Time limit for shrinking the first run that detects a known bug, and the first in which clients can observe it;
    /// 0 disables shrinking
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = crate::cli::args::seconds)]
    shrink_seconds: u64,
    /// Run the short check: bugs with a recorded seed and the canary must be detected, and harmless changes must not be
    #[arg(long, conflicts_with_all = ["seconds", "trials", "seed", "scenario", "all", "shrink_seconds", "format"])]
    gate: bool,
    /// List all mutants with their descriptions, and exit
    #[arg(long, exclusive = true)]
    list: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    parallel: Parallel,
}

fn parse_mutant(name: &str) -> Result<&'static MutantInfo, String> {
    evenkeel_sim_base::catalog::mutants::find(name).ok_or_else(|| {
        let near = evenkeel_scenario::nearest(name, CATALOG.iter().map(|info| info.name));
        near.map_or("no mutant has this name; see --list".to_owned(), |near| format!("did you mean \"{near}\"?"))
    })
}

/// Runs the mutation tests and prints the results. Returns true if every tested known bug was detected, and no harmless
/// change was.
pub fn mutants(args: &MutantsArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    if args.list {
        let mut table = Table::new(&["name", "origin", "description"]);
        for info in CATALOG {
            let from = match info.origin {
                Origin::Known { source, .. } => source,
                Origin::Own => "Evenkeel's design",
                Origin::Benign => "(harmless)",
                Origin::Canary => "(canary)",
            };
            table.row([info.name, from, info.about].map(str::to_owned));
        }
        out.write_all(table.render().as_bytes())?;
        return Ok(true);
    }
    let fixed = args.scenario.as_deref().map(|path| fixed_scenario(path, world)).transpose()?;
    if let Some(cells) = fixed.as_ref().map(Scenario::cells).filter(|cells| 1 < cells.len()) {
        let first = plan::cell_key(&cells[0]);
        note(format_args!("the scenario's matrix has {} cells; running only the first: {first}", cells.len()));
    }
    // The recorded seeds include drills and races, which `default` had when `--gate` was released.
    let profile = if args.gate && *args.profile == Profile::default() { &STAGED } else { args.profile };
    let seeds = |seed: u64| match &fixed {
        Some(scenario) => scenario.clone(),
        None => generate::generate(profile, seed, &MutantList::default()),
    };
    args.guided.warn();
    let source: Source<'_> = &seeds;
    if args.gate {
        return gate::gate(&args.only, args.parallel.jobs(), &seeds, world, out);
    }
    let effort = Effort {
        trials: args.trials,
        budget: Duration::from_secs(args.seconds),
        runs: TRIAL_SEEDS,
        first: args.seed,
        parallel: args.parallel.jobs(),
    };
    let chosen = |info: &&MutantInfo| match (args.only.is_empty(), info.origin) {
        (false, _) => args.only.contains(info),
        (true, Origin::Own) => args.all,
        (true, _) => true,
    };
    let mut rows = Vec::new();
    for info in CATALOG.iter().filter(chosen) {
        let white = run_trials(info, CheckerMode::White, effort, source, world)?;
        let black = run_trials(info, CheckerMode::Black, effort, source, world)?;
        let time = Duration::from_secs(args.shrink_seconds);
        let is_shrunk = matches!(info.origin, Origin::Known { .. }) && !time.is_zero();
        let small = |score: &Score, judged| {
            let first = score.first().filter(|_| is_shrunk)?;
            shrunk((info, judged), first, time, effort.parallel, source, world)
        };
        let shrunk = small(&white, CheckerMode::White);
        let shrunk_black = small(&black, CheckerMode::Black);
        let row = Row { info, white, black, shrunk, shrunk_black };
        match args.format {
            Format::Json => {
                let mut line = row.json();
                line["profile"] = args.scenario.as_deref().unwrap_or(args.profile.name).into();
                line["guided"] = false.into();
                writeln!(out, "{line}")?;
            }
            Format::Text => note(format_args!("{}", row.summary())),
        }
        rows.push(row);
    }
    if args.format == Format::Text {
        let runs = args.scenario.as_deref().unwrap_or(args.profile.name);
        writeln!(out, "runs of {runs}")?;
        out.write_all(render(&rows).as_bytes())?;
    }
    Ok(rows.iter().all(Row::holds))
}

/// One line of the table.
struct Row {
    info: &'static MutantInfo,
    white: Score,
    black: Score,
    /// The shrinking result for the first run that detected the mutant.
    shrunk: Option<Shrunk>,
    /// The shrinking result for the first run in which clients could observe it.
    shrunk_black: Option<Shrunk>,
}

impl Row {
    fn holds(&self) -> bool {
        if !self.white.own.is_empty() || !self.black.own.is_empty() {
            return false;
        }
        match self.info.origin {
            Origin::Known { .. } => 0 < self.white.found(),
            Origin::Canary => 0 < self.white.runs && self.white.hits == self.white.runs,
            Origin::Benign => {
                0 < self.white.runs && self.white.hits + self.black.hits == 0 && self.white.errors.is_empty()
            }
            Origin::Own => true,
        }
    }

    fn summary(&self) -> String {
        let Row { info, white, black, shrunk: shrunk_white, shrunk_black } = self;
        let told = |score: &Score| match (score.found(), score.mostly_by()) {
            (0, _) => "not found".to_owned(),
            (found, by) => format!("{found}/{} by {}", score.trials.len(), by.unwrap_or_default()),
        };
        let reached =
            format!("reached in {} and changed behavior in {} of {} runs", white.reached, white.diverged, white.runs);
        let shrunk = |shrunk: &Option<Shrunk>| match shrunk {
            Some(Shrunk { from, to, took }) => format!(", shrunk from {from} events to {to} in {}", duration(*took)),
            None => String::new(),
        };
        let small = shrunk(shrunk_white);
        let small_black = shrunk(shrunk_black);
        format!("{}: {reached}; {}{small}; black box {}{small_black}", info.name, told(white), told(black))
    }

    fn json(&self) -> Value {
        let (kind, source, relative) = match self.info.origin {
            Origin::Known { source, relative } => ("known", source, relative),
            Origin::Own => ("own", "", ""),
            Origin::Benign => ("benign", "", ""),
            Origin::Canary => ("canary", "", ""),
        };
        json!({
            "type": "mutant",
            "name": self.info.name,
            "about": self.info.about,
            "kind": kind,
            "source": source,
            "relative": relative,
            "holds": self.holds(),
            "shrunk": self.shrunk.as_ref().map(Shrunk::json),
            "shrunk_black_box": self.shrunk_black.as_ref().map(Shrunk::json),
            "white_box": score_json(&self.white),
            "black_box": score_json(&self.black),
        })
    }
}

/// Reads the scenario that `--scenario` names.
fn fixed_scenario(path: &str, world: &World) -> Result<Scenario, Error> {
    let (checked, recorded) = plan::load_recorded(path, &[], world)?;
    let scenario = checked.map_err(|problems| Error::Usage(plan::render_problems(&problems)))?;
    plan::warn(&scenario, recorded.as_ref());
    Ok(scenario)
}

fn score_json(score: &Score) -> Value {
    let (low, high) = score.share().interval();
    let trials = score.trials.iter().map(|(spent, find)| {
        json!({
            "core_seconds": spent.as_secs_f64(),
            "found": find.is_some(),
            "seed": find.as_ref().map(|find| find.seed),
            "by": find.as_ref().map(|find| find.by.as_str()),
            "message": find.as_ref().map(|find| find.message.as_str()),
        })
    });
    json!({
        "runs": score.runs,
        "reached": score.reached,
        "diverged": score.diverged,
        "hits": score.hits,
        "p": score.share().share(),
        "p_low": low,
        "p_high": high,
        "by": score.by,
        "median_core_seconds": score.median().map(|median| median.as_secs_f64()),
        "trials": trials.collect::<Vec<_>>(),
        "errors": score.errors,
        "fail_without_the_bug": score.own,
    })
}

fn render(rows: &[Row]) -> String {
    let mut table = Table::new(&[
        "mutant",
        "kind",
        ">reached",
        ">differs",
        ">found",
        "by",
        ">p per run",
        "95 %",
        ">CPU time",
        ">shrunk to",
        ">in",
        ">black box",
        "by",
        ">p per run",
        "95 %",
        ">CPU time",
        ">shrunk to",
        ">in",
    ]);
    for Row { info, white, black, shrunk, shrunk_black } in rows {
        let parse_mutant = match info.origin {
            Origin::Known { relative: "", .. } => "known bug",
            Origin::Known { .. } => "adapted bug",
            Origin::Own => "Evenkeel-specific",
            Origin::Benign => "harmless",
            Origin::Canary => "canary",
        };
        let found = |score: &Score| format!("{}/{}", score.found(), score.trials.len());
        let share = |part: u64| percent(part as f64 / white.runs.max(1) as f64);
        let median = |score: &Score| score.median().map_or("-".to_owned(), duration);
        let by = |score: &Score| score.mostly_by().unwrap_or("-").to_owned();
        let judged = |score: &Score, shrunk: &Option<Shrunk>| {
            let (low, high) = score.share().interval();
            [
                found(score),
                by(score),
                percent(score.share().share()),
                format!("{}..{}", percent(low), percent(high)),
                median(score),
                shrunk.map_or("-".to_owned(), |shrunk| shrunk.to.to_string()),
                shrunk.map_or("-".to_owned(), |shrunk| duration(shrunk.took)),
            ]
        };
        let what = [info.name.to_owned(), parse_mutant.to_owned(), share(white.reached), share(white.diverged)];
        table.row(what.into_iter().chain(judged(white, shrunk)).chain(judged(black, shrunk_black)));
    }
    let mut text = table.render();
    let known: Vec<&Row> = rows.iter().filter(|row| matches!(row.info.origin, Origin::Known { .. })).collect();
    let found = |score: fn(&Row) -> &Score| known.iter().filter(|row| score(row).median().is_some()).count();
    let white = found(|row| &row.white);
    let black = found(|row| &row.black);
    let all = known.len();
    text.push_str(&format!(
        "{white} of {all} known bugs found in at least half of the trials, {black} in black-box mode\n"
    ));
    let middle = |what: &str, mut shrunk: Vec<&Shrunk>| {
        let middle = shrunk.len() / 2;
        shrunk.sort_unstable_by_key(|shrunk| shrunk.to);
        let events = shrunk.get(middle).map(|shrunk| shrunk.to)?;
        shrunk.sort_unstable_by_key(|shrunk| shrunk.took);
        let took = duration(shrunk[middle].took);
        Some(format!("{} repros{what}, median size {events} events, median shrink time {took}\n", shrunk.len()))
    };
    let all = known.iter().filter_map(|row| row.shrunk.as_ref()).collect();
    let black = known.iter().filter_map(|row| row.shrunk_black.as_ref()).collect();
    text.extend(middle("", all).into_iter().chain(middle(" in black-box mode", black)));
    text.push_str("p per run: detections divided by runs; biased upward by a fraction of about 1/detections\n");
    text.push_str("95 %: confidence interval of p, exact if every trial ran until a detection\n");
    for row in rows {
        for error in [&row.white, &row.black].into_iter().flat_map(|score| score.own.iter().chain(&score.errors)) {
            text.push_str(&format!("not finished: {}: {error}\n", row.info.name));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use crate::cli::args::{Command, parse};

    fn profile(line: &str) -> &'static str {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        let Command::Mutants(args) = parse(&words).unwrap() else { panic!("{line} is another command") };
        args.profile.name
    }

    #[test]
    fn the_search_has_the_drills_unless_another_profile_is_named() {
        assert_eq!(profile("mutants"), "staged");
        assert_eq!(profile("mutants --profile default"), "default");
    }
}
