//! `sim lint`, `sim schema`, `sim list`, `sim show`, `sim failpoints` and `sim limits`.

use std::io::Write;

use evenkeel_scenario::renamed::LIMITS;
use evenkeel_scenario::{Decisions, Problem, Scenario};
use evenkeel_sim_base::catalog::unsupported;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::World;

use crate::cli::args::Set;
use crate::cli::output::table::Table;
use crate::runner::input::{bundled_names, bundled_text};
use crate::runner::plan::{find, load_recorded, render_problems, text_of, warnings};

/// Arguments of `sim lint`.
#[derive(clap::Args, Debug)]
pub struct LintArgs {
    /// A scenario file, or a directory of them
    #[arg(value_name = "PATH")]
    pub paths: Vec<String>,
    /// The values to replace in each file.
    #[command(flatten)]
    pub set: Set,
}

/// The number of a file's seeds for which `lint` checks that the simulator can run it.
const SEEDS_CHECKED: usize = 10;

/// Validates the files, and reports every error and warning in each of them.
pub fn lint(args: &LintArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let files = find(&args.paths)?;
    let mut problems = Vec::new();
    for path in &files {
        let (found, obstacle) = match load_recorded(path, &args.set.overrides, world)? {
            (Ok(scenario), recorded) => (warnings(&scenario, recorded.as_ref()), obstacle(&scenario)),
            (Err(errors), _) => (errors, None),
        };
        problems.extend(found.iter().map(Problem::to_string));
        problems.extend(obstacle.map(|why| format!("{path}: {why}")));
    }
    if !problems.is_empty() {
        return Err(Error::Usage(render_problems(&problems)));
    }
    let noun = if files.len() == 1 { "file" } else { "files" };
    writeln!(out, "{} {noun}, no problems", files.len())?;
    Ok(true)
}

/// Returns why the simulator would refuse to run a valid scenario.
fn obstacle(scenario: &Scenario) -> Option<String> {
    let cells = scenario.cells();
    let mut runs =
        scenario.seed_range().take(SEEDS_CHECKED).flat_map(|seed| cells.iter().map(move |cell| (cell, seed)));
    runs.find_map(|(cell, seed)| {
        let resolved = scenario.resolve(cell, &mut Decisions::new(seed));
        resolved.build_conflict().or_else(|| unsupported::feature(&resolved, false))
    })
}

/// Arguments of `sim schema`.
#[derive(clap::Args, Debug)]
pub struct SchemaArgs {
    /// Print the schema of repro files instead of scenario files
    #[arg(long)]
    pub repro: bool,
}

/// Prints the schema.
pub fn schema(args: &SchemaArgs, out: &mut dyn Write) -> Result<bool, Error> {
    let text = if args.repro { crate::runner::repro_schema::text() } else { evenkeel_scenario::schema::text() };
    out.write_all(text.as_bytes())?;
    Ok(true)
}

/// Lists the failpoints.
pub fn points(world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mut table = Table::new(&["failpoint", "where"]);
    let mut points = world.points.to_vec();
    points.sort_unstable();
    for (name, place) in points {
        table.row([name.to_owned(), place.to_owned()]);
    }
    out.write_all(table.render().as_bytes())?;
    Ok(true)
}

/// Lists the limits.
pub fn limits(world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mut table = Table::new(&["limit", ">default", ">minimum", "description"]);
    for limit in (world.limits)() {
        table.row([
            LIMITS.current(limit.name).to_owned(),
            limit.usual.to_string(),
            limit.least.to_string(),
            limit.about,
        ]);
    }
    out.write_all(table.render().as_bytes())?;
    Ok(true)
}

/// Lists the scenarios.
pub fn list(bundled: bool, out: &mut dyn Write) -> Result<bool, Error> {
    let mut table = Table::new(&["scenario", ">cells", ">seeds", "description"]);
    let mut problems = Vec::new();
    let paths = if bundled { bundled_names().collect() } else { find(&[])? };
    for path in paths {
        let text = bundled_text(&path).filter(|_| bundled).map_or_else(|| text_of(&path), Ok)?;
        match Scenario::parse(&text, &path) {
            Ok(scenario) => table.row([
                path,
                scenario.cells().len().to_string(),
                scenario.seeds.count.to_string(),
                scenario.about.split_whitespace().collect::<Vec<_>>().join(" "),
            ]),
            Err(found) => problems.extend(found),
        }
    }
    out.write_all(table.render().as_bytes())?;
    if problems.is_empty() { Ok(true) } else { Err(Error::Usage(render_problems(&problems))) }
}

/// Prints a scenario. The bundled copy takes precedence over the file on disk, which the shell may just have truncated
/// in order to redirect the output there.
pub fn show(name: &str, out: &mut dyn Write) -> Result<bool, Error> {
    out.write_all(bundled_text(name).map_or_else(|| text_of(name), Ok)?.as_bytes())?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use evenkeel_scenario::renamed::{FAILPOINTS, LIMITS};
    use evenkeel_scenario::verb::covers;
    use evenkeel_types::failpoints::POINTS;

    #[test]
    fn every_renamed_failpoint_and_limit_exists() {
        let exists = |name: &str| POINTS.iter().any(|(point, _)| covers(name, point));
        for (old, current) in FAILPOINTS.pairs {
            assert!(exists(current) && !exists(old), "{old} is now {current}");
        }
        let limits = evenkeel_sim_base::catalog::limits::all();
        let exists = |name: &str| limits.iter().any(|limit| limit.name == name);
        for (field, current) in LIMITS.pairs {
            assert!(exists(field) && !exists(current), "{field} is now {current}");
        }
    }
}
