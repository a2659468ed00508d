//! Expands the files, matrix cells and seeds of a command into a list of runs.
//!
//! A warning reports each input that changes no run: a matrix parameter that nothing reads, two of its values that give
//! the same runs, an `only` or `where` that selects no cell, a key that depends on something that the file lacks, and a
//! file without a cell that `--cell` selects. Repro files cause no warnings, because they list every key.

use std::ops::Range;

use evenkeel_scenario::{
    Cell, Decisions, MutantList, MutantSelection, Problem, Scenario, Selector, nearest, with_overrides,
};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::World;
use serde::{Deserialize, Serialize};

use super::input::{self, OUTAGES_DIR, SCENARIOS_DIR, read_text};
use super::repro_file::Repro;

/// The maximum number of matrix cells that an error message lists.
const CELLS_TOLD: usize = 30;

/// A filter for matrix cells: the parameter values that a cell must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CellChoice(pub Vec<(String, String)>);

/// The keys and values of `--set`.
pub type Overrides = [(String, String)];

/// What the command line changes in every file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Changes {
    /// The mutants that it enables.
    pub mutants: Vec<String>,
    /// See [`Overrides`].
    pub overrides: Vec<(String, String)>,
}

/// One run of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Job {
    /// Index of the file.
    pub file: usize,
    /// Index of the cell in the file's matrix.
    pub cell: usize,
    /// The seed.
    pub seed: u64,
}

/// A scenario file and its cells.
pub struct PlannedFile {
    /// The path, as it was given or found.
    pub path: String,
    /// The parsed scenario.
    pub scenario: Scenario,
    /// Every cell of its matrix.
    pub cells: Vec<Cell>,
    /// The indexes of the selected cells.
    pub chosen: Vec<usize>,
    /// The seeds to run, before [`PlannedFile::seed`] has rotated them.
    pub seeds: Range<u64>,
    /// The position among the file's own seeds at which the runs start.
    rotation: u64,
    /// For a repro file, the recorded seed and overridden random choices.
    pub recorded: Option<Decisions>,
}

impl PlannedFile {
    /// Returns the seeds that the file specifies.
    fn own_seeds(&self) -> Range<u64> {
        self.recorded.as_ref().map_or_else(|| self.scenario.seed_range(), |it| it.seed()..it.seed() + 1)
    }

    /// Selects `count` consecutive seeds of the file's own, starting at `position` and wrapping around.
    pub fn rotate(&mut self, position: u64, count: u64) {
        let own = self.own_seeds();
        self.rotation = position % (own.end - own.start);
        self.seeds = own.start..own.end.min(own.start.saturating_add(count));
    }

    /// Returns the seed that runs instead of `planned`. The rotation permutes the file's own seeds, and leaves those
    /// unchanged that sampling adds beyond them.
    pub fn seed(&self, planned: u64) -> u64 {
        let own = self.own_seeds();
        if own.contains(&planned) {
            own.start + (planned - own.start + self.rotation) % (own.end - own.start)
        } else {
            planned
        }
    }

    /// Returns why the real server cannot run with the settings of a cell. A repro file is no advice, so it has no such reason.
    pub fn server_refusal(&self, cell: usize) -> Option<String> {
        self.scenario.server_refusal(&self.cells[cell]).filter(|_| self.recorded.is_none())
    }

    /// Returns the source of random choices for `seed`. A repro file's overrides apply only to its recorded seed.
    pub fn decisions(&self, seed: u64) -> Decisions {
        let recorded = self.recorded.as_ref().filter(|recorded| recorded.seed() == seed);
        recorded.cloned().unwrap_or_else(|| Decisions::new(seed))
    }
}

/// All runs of a command.
pub struct Plan {
    /// The files, in order.
    pub files: Vec<PlannedFile>,
    /// What a command needs to repeat one of the runs.
    pub changes: Changes,
    /// The files that were named on the command line, but have none of the selected cells.
    skipped: Vec<String>,
}

impl Plan {
    /// Prints a warning for each input that has no effect. Returns whether there is any.
    pub fn warn(&self) -> bool {
        for path in &self.skipped {
            note(format_args!("{path}: warning: this file is not run, because it has no cell that --cell selects\n"));
        }
        let mut has_warnings = !self.skipped.is_empty();
        for file in &self.files {
            has_warnings |= warn(&file.scenario, file.recorded.as_ref());
        }
        has_warnings
    }

    /// Rejects scenarios with steps that act on a program under test.
    pub fn require_no_program(&self) -> Result<(), Error> {
        for file in &self.files {
            let resolve =
                |cell: &usize| file.scenario.resolve(&file.cells[*cell], &mut file.decisions(file.seeds.start));
            let mut steps = file.chosen.iter().flat_map(|cell| resolve(cell).steps);
            if let Some(step) = steps.find(|step| step.action.instance().is_some()) {
                let advice = "use the scenario with evenkeel-live or evenkeel-test; see docs/testing/programs.md";
                return Err(Error::Usage(format!(
                    "{}: step {} needs a program under test: {advice}",
                    file.path, step.id
                )));
            }
        }
        Ok(())
    }

    /// Reads and checks the files at `paths`. Each file runs with `seeds`, or with its own seeds if that is `None`.
    pub fn new(paths: &[String], seeds: Option<Range<u64>>, world: &World) -> Result<Plan, Error> {
        Plan::of_cells(paths, seeds, &CellChoice::default(), world)
    }

    /// Works like [`Plan::new`], and keeps only the matrix cells that match `cell`.
    pub fn of_cells(
        paths: &[String],
        seeds: Option<Range<u64>>,
        cell: &CellChoice,
        world: &World,
    ) -> Result<Plan, Error> {
        Plan::with_overrides(paths, seeds, cell, &[], world)
    }

    /// Works like [`Plan::of_cells`], and replaces values in each file.
    pub fn with_overrides(
        paths: &[String],
        seeds: Option<Range<u64>>,
        cell: &CellChoice,
        overrides: &Overrides,
        world: &World,
    ) -> Result<Plan, Error> {
        let mut files = Vec::new();
        let mut problems = Vec::new();
        for path in find(paths)? {
            let (checked, recorded) = load_recorded(&path, overrides, world)?;
            match checked {
                Ok(scenario) => {
                    let cells = scenario.cells();
                    let chosen: Vec<usize> = (0..cells.len()).filter(|at| fits(&cells[*at], cell)).collect();
                    let own = recorded.as_ref().map(|it| it.seed()..it.seed() + 1);
                    let seeds = seeds.clone().or(own).unwrap_or_else(|| scenario.seed_range());
                    let resolve = |at: &usize| scenario.resolve(&cells[*at], &mut Decisions::new(seeds.start));
                    if let Some(conflict) = chosen.iter().find_map(|at| resolve(at).build_conflict()) {
                        return Err(Error::Usage(format!("{path}: {conflict}")));
                    }
                    files.push(PlannedFile { path, scenario, cells, chosen, seeds, rotation: 0, recorded });
                }
                Err(found) => problems.extend(found),
            }
        }
        if !problems.is_empty() {
            return Err(Error::Usage(render_problems(&problems)));
        }
        if files.iter().all(|file| file.chosen.is_empty()) {
            let scenarios: Vec<&Scenario> = files.iter().map(|file| &file.scenario).collect();
            return Err(Error::Usage(no_such_cell(cell, &scenarios)));
        }
        let skipped = files.extract_if(.., |file| file.chosen.is_empty()).map(|file| file.path);
        let skipped = skipped.filter(|path| paths.contains(path)).collect();
        Ok(Plan { files, changes: Changes { mutants: Vec::new(), overrides: overrides.to_vec() }, skipped })
    }

    /// Enables the mutants with these names in every member of every file.
    pub fn enable(&mut self, names: &[String], world: &World) -> Result<(), Error> {
        let mutants = mutants(names, world)?;
        for file in &mut self.files {
            file.scenario.cluster.mutants.0.extend_from_slice(&mutants.0);
        }
        self.changes.mutants.extend_from_slice(names);
        Ok(())
    }

    /// Returns the runs, ordered by file, then by seed, then by cell.
    pub fn jobs(&self) -> Vec<Job> {
        let of_file = |(index, file): (usize, &PlannedFile)| {
            let chosen = file.chosen.clone();
            let runs = move |seed| chosen.clone().into_iter().map(move |cell| Job { file: index, cell, seed });
            file.seeds.clone().map(|planned| file.seed(planned)).flat_map(runs).collect::<Vec<_>>()
        };
        self.files.iter().enumerate().flat_map(of_file).collect()
    }
}

/// Returns the inputs of a file that have no effect. A repro file has none to report, because it lists every key.
pub fn warnings(scenario: &Scenario, recorded: Option<&Decisions>) -> Vec<Problem> {
    if recorded.is_some() { Vec::new() } else { scenario.warnings() }
}

/// Prints the [`warnings`] of a file. Returns whether there is any.
pub fn warn(scenario: &Scenario, recorded: Option<&Decisions>) -> bool {
    let warnings = warnings(scenario, recorded);
    warnings.iter().for_each(|warning| note(format_args!("{warning}\n")));
    !warnings.is_empty()
}

/// Selects the mutants with these names for every member, and rejects unknown names.
pub fn mutants(names: &[String], world: &World) -> Result<MutantList, Error> {
    let known = (world.mutants)();
    let select = |name: &String| {
        if known.contains(&name.as_str()) {
            return Ok(MutantSelection::new(name.clone(), Selector::All));
        }
        let near = nearest(name, known.iter().copied());
        let hint = near.map_or(String::new(), |near| format!(", did you mean \"{near}\"?"));
        Err(Error::Usage(format!("unknown mutant \"{name}\"{hint}; list the mutants with: {SIM} mutants --list")))
    };
    names.iter().map(select).collect::<Result<_, _>>().map(MutantList)
}

/// Expands files and directories into scenario files. The default is `scenarios/` and `scenarios/outages/`.
pub fn find(paths: &[String]) -> Result<Vec<String>, Error> {
    let mut default = vec![SCENARIOS_DIR.to_owned()];
    default.extend(input::is_dir(OUTAGES_DIR).then(|| OUTAGES_DIR.to_owned()));
    let mut files = Vec::new();
    for path in if paths.is_empty() { &default } else { paths } {
        if !input::is_dir(path) {
            files.push(path.clone());
            continue;
        }
        let found = input::toml_files(path).map_err(|error| Error::Usage(format!("cannot read {path}: {error}")))?;
        if found.is_empty() {
            return Err(Error::Usage(format!("there is no scenario (*.toml) in {path}")));
        }
        files.extend(found.iter().map(|path| path.display().to_string()));
    }
    files.dedup();
    Ok(files)
}

/// A valid scenario, or its validation errors.
type Checked = Result<Scenario, Vec<Problem>>;

/// Reads a scenario file or a repro file. If the scenario is invalid, the inner result holds its problems.
pub fn load(path: &str, world: &World) -> Result<Checked, Error> {
    Ok(load_recorded(path, &[], world)?.0)
}

/// Works like [`load`], and also returns the random choices of a repro file.
pub fn load_recorded(path: &str, overrides: &Overrides, world: &World) -> Result<(Checked, Option<Decisions>), Error> {
    let (text, recorded) = read(path)?;
    let text = with_overrides(&text, overrides);
    let checked = if recorded.is_some() { check(&text, path, world) } else { lint(&text, path, world) };
    Ok((checked, recorded))
}

/// Works like [`check`], and also rejects steps that never fire. Only a saved run may have such steps.
pub fn lint(text: &str, path: &str, world: &World) -> Checked {
    let scenario = check(text, path, world)?;
    let late = scenario.check_unreachable_steps();
    if late.is_empty() { Ok(scenario) } else { Err(late) }
}

/// Reads a file, or the scenario with this name. If neither exists, the error suggests a similar name.
pub fn text_of(path: &str) -> Result<String, Error> {
    read_text(path).map_err(|error| {
        let near = input::nearest(path).filter(|_| error.kind() == std::io::ErrorKind::NotFound);
        let hint = near.map_or(String::new(), |near| format!("; did you mean {}?", near.display()));
        Error::Usage(format!("cannot read {path}: {error}{hint}"))
    })
}

/// Returns the text of the scenario in a file and, for a repro file, its random choices.
pub fn read(path: &str) -> Result<(String, Option<Decisions>), Error> {
    let text = text_of(path)?;
    if !Repro::is_repro(&text) {
        return Ok((text, None));
    }
    let repro = Repro::parse(&text).and_then(|repro| Ok((repro.decisions()?, repro.run.scenario)));
    let (decisions, scenario) =
        repro.map_err(|error| Error::Usage(format!("{path} is not a valid repro file: {error}")))?;
    Ok((scenario, Some(decisions)))
}

/// Parses and validates the text of a scenario.
pub fn check(text: &str, path: &str, world: &World) -> Checked {
    let mut scenario = Scenario::parse(text, path)?;
    let mut problems = scenario.check_mutants(&(world.mutants)(), &(world.switches)());
    let limits = (world.limits)();
    let limits: Vec<(&str, u64)> = limits.iter().map(|limit| (limit.name, limit.least)).collect();
    scenario.free_invalid_limits(&limits);
    problems.extend(scenario.check_limits(&limits));
    let points: Vec<&str> = world.points.iter().map(|(name, _)| *name).collect();
    problems.extend(scenario.check_failpoints(&points));
    if problems.is_empty() { Ok(scenario) } else { Err(problems) }
}

/// Works like [`check`], and turns the problems into a usage error.
pub fn checked(text: &str, path: &str, world: &World) -> Result<Scenario, Error> {
    check(text, path, world).map_err(|problems| Error::Usage(render_problems(&problems)))
}

/// Formats a list of problems, followed by their count.
pub fn render_problems(problems: &[impl ToString]) -> String {
    let each: Vec<String> = problems.iter().map(ToString::to_string).collect();
    let count = problems.len();
    let noun = if problems.len() == 1 { "problem" } else { "problems" };
    format!("{}\n\n{count} {noun}", each.join("\n\n"))
}

/// Formats a cell in the syntax of `--cell`, such as `a=1,b=two`.
pub fn cell_key(cell: &Cell) -> String {
    let pairs: Vec<String> = cell.0.iter().map(|(name, value)| format!("{name}={}", value.plain())).collect();
    pairs.join(",")
}

/// Returns the cell that `choice` selects. It is an error if no cell or more than one matches.
pub fn one_cell(scenario: &Scenario, choice: Option<&CellChoice>, path: &str) -> Result<Cell, Error> {
    let none = CellChoice::default();
    let choice = choice.unwrap_or(&none);
    let mut cells = scenario.cells();
    cells.retain(|cell| fits(cell, choice));
    match &cells[..] {
        [cell] => Ok(cell.clone()),
        [] => Err(Error::Usage(no_such_cell(choice, &[scenario]))),
        several => Err(Error::Usage(format!("{path}: {}", several_cells(several)))),
    }
}

/// Returns the error message that asks the user to select one of `cells`.
pub fn several_cells(cells: &[Cell]) -> String {
    let named = cells.iter().take(CELLS_TOLD).map(|cell| format!("\n  --cell {}", cell_key(cell)));
    let more = match cells.len().saturating_sub(CELLS_TOLD) {
        0 => String::new(),
        more => format!("\n  and {more} more"),
    };
    format!(
        "this command needs a single run, but {} matrix cells match; select one with:{}{more}",
        cells.len(),
        named.collect::<String>()
    )
}

fn fits(cell: &Cell, choice: &CellChoice) -> bool {
    let same = |(name, value): &(String, String)| cell.get(name).is_some_and(|known| known.plain() == *value);
    choice.0.iter().all(same)
}

fn no_such_cell(cell: &CellChoice, scenarios: &[&Scenario]) -> String {
    let wanted: Vec<String> = cell.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mut known: Vec<String> = Vec::new();
    for param in scenarios.iter().flat_map(|scenario| &scenario.params) {
        let values: Vec<String> = param.values.iter().map(|value| value.plain()).collect();
        let line = format!("{} ({})", param.name, values.join(", "));
        if !known.contains(&line) {
            known.push(line);
        }
    }
    let known =
        if known.is_empty() { "there is no matrix".to_owned() } else { format!("the matrix has {}", known.join("; ")) };
    let hint = cell.0.iter().find_map(|(name, value)| nearest_choice(name, value, scenarios));
    let hint = hint.map_or(String::new(), |near| format!("; did you mean {near}?"));
    format!("no cell has {}: {known}{hint}", wanted.join(","))
}

/// Returns the correction of `name=value`, if the name or the value is misspelled.
fn nearest_choice(name: &str, value: &str, scenarios: &[&Scenario]) -> Option<String> {
    let params = || scenarios.iter().flat_map(|scenario| &scenario.params);
    let near_name = nearest(name, params().map(|param| param.name.as_str()))?;
    let values = params().filter(|param| param.name == near_name).flat_map(|param| &param.values);
    let values: Vec<String> = values.map(|value| value.plain()).collect();
    let near_value = nearest(value, values.iter().map(String::as_str))?;
    ((near_name, near_value) != (name, value)).then(|| format!("{near_name}={near_value}"))
}
