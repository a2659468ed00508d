//! `evenkeel-live run` and `list`: decide which runs there are.

use std::io::Write;
use std::ops::Range;
use std::time::Duration;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_engine::cluster::process::members::ProcessEnv;
use evenkeel_sim_engine::program::Spec;
use evenkeel_sim_engine::run::real::WORLD;
use evenkeel_sim_engine::run::real_support::fit;
use evenkeel_sim_tools::cli::output::table::Table;
use evenkeel_sim_tools::runner::input::{bundled_names, bundled_text};
use evenkeel_sim_tools::runner::plan::{self, CellChoice, Plan, cell_key, checked};

use crate::args::{Common, RunArgs, StoreArgs};
use crate::outcome::{Status, is_essential, resolve};
use crate::printer::Printer;
use crate::runner::Runner;
use crate::supervisor::{run_all, take_charge};
use crate::worker::{Job, Origin};
use crate::{setup, usage};

/// The maximum number of runs of written scenarios, which are planned in advance.
const RUNS_MAX: u64 = 100_000;
/// The bundled scenario that tests two builds of a server together.
const ROLL: &str = "roll-between-builds";

/// A store that passes this scenario starts empty at revision 1 and counts revisions as etcd does, which the checkers
/// rely on.
const PROBE: &str = r#"scn = 2
name = "probe"
[cluster]
nodes = 1
[run]
for = "4s"
[[client]]
id = "probe"
ops = ["3s n1 put a", "3.2s n1 put b", "3.4s n1 put a", "3.6s n1 get a"]
"#;

fn job(title: String, scenario: String, env: &ProcessEnv) -> Job {
    Job { title, origin: Origin::Written, scenario, cell: 0, seed: 0, env: env.clone(), programs: None }
}

fn title(name: &str, cell: &evenkeel_scenario::Cell) -> String {
    if cell.0.is_empty() { name.to_owned() } else { format!("{name} [{}]", cell_key(cell)) }
}

/// Returns one job for each cell of each bundled scenario, with the first reason why it cannot run completely.
fn bundled(env: &ProcessEnv) -> Result<Vec<(Job, Option<String>)>, Error> {
    let mut jobs = Vec::new();
    for name in bundled_names() {
        let text = bundled_text(&name).expect("a bundled scenario has a text");
        let scenario = checked(&text, &name, &WORLD)?;
        for (index, cell) in scenario.cells().iter().enumerate() {
            let job = Job { cell: index, seed: scenario.seeds.first, ..job(title(&name, cell), text.clone(), env) };
            let resolved = resolve(&job)?;
            let mut skipped =
                fit(resolved.clone(), env, None).skipped.into_iter().filter(|it| is_essential(it, &resolved));
            jobs.push((job, skipped.next().map(|it| format!("{}: {}", it.what, it.why))));
        }
    }
    Ok(jobs)
}

pub fn list(args: &StoreArgs, out: &mut dyn Write) -> Result<Status, Error> {
    let mut table = Table::new(&["scenario", "runs completely"]);
    for (job, obstacle) in bundled(&setup::describe(args)?)? {
        table.row([job.title, obstacle.map_or("yes".to_owned(), |why| format!("no: {why}"))]);
    }
    out.write_all(table.render().as_bytes())?;
    Ok(Status::Passed)
}

/// Returns the runs of these scenario files.
fn written(
    paths: &[String],
    seeds: Option<Range<u64>>,
    cell: &CellChoice,
    env: &ProcessEnv,
) -> Result<Vec<Job>, Error> {
    let mut jobs = Vec::new();
    let planned = Plan::of_cells(paths, seeds.clone(), cell, &WORLD)?;
    planned.warn();
    for file in planned.files {
        let text = plan::read(&file.path)?.0;
        let seeds = seeds.clone().unwrap_or(file.seeds.start..file.seeds.start + 1);
        if RUNS_MAX
            < (seeds.end - seeds.start).saturating_mul(file.chosen.len() as u64).saturating_add(jobs.len() as u64)
        {
            return Err(usage(format!(
                "this selects more than {RUNS_MAX} runs, each of which takes real time: use fewer seeds"
            )));
        }
        for (seed, cell) in seeds.flat_map(|seed| file.chosen.iter().map(move |cell| (seed, *cell))) {
            let title = format!("{}, seed {seed}", title(&file.scenario.name, &file.cells[cell]));
            jobs.push(Job { cell, seed, ..job(title, text.clone(), env) });
        }
    }
    Ok(jobs)
}

/// Returns why the checkers cannot be used on a store, if they cannot.
fn probe(env: &ProcessEnv) -> Result<Option<String>, Error> {
    let mut problem = None;
    run_all([job("probe".to_owned(), PROBE.to_owned(), env)], 1, |outcome| {
        let failure = outcome.failure().map(|(_, message)| message);
        problem = failure.or(outcome.gaps.first().cloned());
        Ok(false)
    })?;
    Ok(problem)
}

pub fn run(args: &RunArgs, out: &mut dyn Write) -> Result<Status, Error> {
    let env = setup::environment(&args.common)?;
    let seeds = args.seed.map(|seed| seed..seed + 1).or(args.seeds.clone());
    let spec = (!args.common.command.is_empty()).then(|| setup::programs(&args.common)).transpose()?;
    let spec = spec.map(|spec| Spec {
        recovery: Duration::from_secs(args.recovery),
        waits: args.wait,
        timeout: args.timeout.map(Duration::from_secs),
        ready: args.ready.clone(),
        ..spec
    });
    if spec.is_none() && args.common.tls {
        return Err(usage("--tls applies to a command; the scenarios' own clients do not use TLS"));
    }
    let Common { setup, user, allow, deny, .. } = &args.common;
    if spec.is_none() && (setup.is_some() || 0 < user.len() + allow.len() + deny.len()) {
        return Err(usage("--setup, --user, --allow and --deny apply to a command: put it after --"));
    } else if args.duration.is_some() && !args.scenarios.is_empty() && !args.aim {
        return Err(usage("--duration applies to generated faults; a scenario has its own times"));
    }
    let mut paths = args.scenarios.clone();
    paths.extend((paths.is_empty() && env.old.is_some()).then(|| ROLL.to_owned()));
    let mut jobs = match (paths.is_empty(), &spec) {
        (false, _) => {
            written(&paths, seeds.clone(), &args.cell.clone().unwrap_or_default(), &env).map_err(|error| {
                let hint = if spec.is_none() { "\nTo test a program, put -- before its command." } else { "" };
                usage(format!("{error}{hint}"))
            })?
        }
        (true, None) if seeds.is_some() => return Err(usage("--seeds needs a scenario, or a command after --")),
        (true, None) => {
            bundled(&env)?.into_iter().filter(|(_, obstacle)| obstacle.is_none()).map(|(job, _)| job).collect()
        }
        (true, Some(_)) => Vec::new(),
    };
    jobs.iter_mut().for_each(|job| job.programs = spec.clone());
    let mut options = Vec::from_iter(args.wait.then(|| "--wait".to_owned()));
    options.extend(
        spec.iter().filter(|it| it.recovery != Spec::RECOVERY).map(|_| format!("--recovery={}", args.recovery)),
    );
    options.extend(args.ready.iter().map(|line| format!("--ready={line}")));
    take_charge()?;
    let mut runner = Runner::new(args, &env, spec.clone(), Printer::new(&args.common, options, out));
    if let Some(problem) = (!setup::is_built_in(&args.common.store)).then(|| probe(&env)).transpose()?.flatten() {
        runner.printer.note_gap(&format!(
            "This store cannot be checked. It must start empty at revision 1, and each write must increase the revision by \
             exactly one: {problem}"
        ));
        return runner.printer.finish();
    }
    if !jobs.is_empty() {
        let total = jobs.len() as u64;
        runner.printer.say(&format!(
            "Running {total} {} on {}, in real time.",
            if total == 1 { "scenario" } else { "scenarios" },
            env.store.name
        ))?;
        runner.written(jobs)?;
    }
    if spec.is_some() && (paths.is_empty() || args.aim) && !runner.has_stopped() {
        runner.generated(seeds.filter(|_| paths.is_empty()))?;
    }
    runner.investigate()?;
    runner.printer.finish()
}
