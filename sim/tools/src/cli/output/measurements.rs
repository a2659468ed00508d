//! Prints what the runs have measured: elections, terms, the longest time without writes, failed calls and latency.
//!
//! A few files get one row for each matrix cell and client group, with the medians and the worst values in separate tables.
//! A larger selection gets one row for each file. Every column is aggregated on its own, so a row need not be one run.
//!
//! The median of an even number of runs is the higher of the two middle values, so two runs get only the table of the worst.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use evenkeel_scenario::Value;
use evenkeel_sim_base::record::RunReport;
use evenkeel_sim_base::record::counters::{ELECTIONS, FAILED_CALLS, LATENCIES, NEW_TERMS, UNWRITTEN, of_group};

use super::table::{Table, average, count, short_time};
use crate::cli::commands::run::FileResult;
use crate::runner::plan::{Plan, PlannedFile};

/// With more files than this, each gets a single row.
const DETAILED_FILES_MAX: usize = 10;

const LEGEND: &str = "Measured from the first successful call. Latency covers only successful calls.";

/// One measured quantity.
struct Column {
    heading: &'static str,
    counter: &'static str,
    /// The part of the counter that belongs to the cluster's startup.
    startup: u64,
    format: fn(u64) -> String,
}

const COLUMNS: [Column; 6] = [
    Column { heading: ">elections", counter: ELECTIONS, startup: 1, format: count },
    Column { heading: ">new\nterms", counter: NEW_TERMS, startup: 0, format: count },
    Column { heading: ">longest time\nwithout writes", counter: UNWRITTEN, startup: 0, format: microseconds },
    Column { heading: ">failed\ncalls", counter: FAILED_CALLS, startup: 0, format: count },
    Column { heading: ">latency\np50", counter: LATENCIES.0, startup: 0, format: microseconds },
    Column { heading: ">latency\np99", counter: LATENCIES.1, startup: 0, format: microseconds },
];

fn microseconds(value: u64) -> String {
    short_time(Duration::from_micros(value))
}

/// The measurements of the runs of one matrix cell.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    /// For each counter, the values of the runs that have it.
    values: BTreeMap<String, Vec<u64>>,
    seeds: Vec<u64>,
    failed: u64,
    /// The longest time without writes and the p99 latency of the worst client group of each run, by which runs are ranked.
    ranks: Vec<[u64; 2]>,
}

impl Measurements {
    /// The number of runs.
    pub fn runs(&self) -> u64 {
        self.seeds.len() as u64
    }

    /// The number of runs that did not pass.
    pub fn failed(&self) -> u64 {
        self.failed
    }

    /// Returns the seed of the median or the worst run.
    pub fn seed_of(&self, statistic: Statistic) -> Option<u64> {
        statistic.of(self.ranks.iter().zip(&self.seeds).collect()).map(|(_, seed)| *seed)
    }

    /// Returns each column's heading, median and worst value. One of several `groups` may suffer an outage that the others hide, so
    /// each has figures of its own.
    pub fn summary(&self, groups: &[String]) -> Vec<[String; 3]> {
        let mut figures = Vec::new();
        for group in [None].into_iter().chain(groups.iter().filter(|_| 1 < groups.len()).map(|id| Some(id.as_str()))) {
            let [median, worst] =
                [Statistic::Median, Statistic::Worst].map(|it| it.row(std::slice::from_ref(self), group));
            for ((column, median), worst) in COLUMNS.iter().zip(median).zip(worst) {
                let heading = column.heading[1..].replace('\n', " ");
                match group {
                    None => figures.push([heading, median, worst]),
                    Some(id) if [UNWRITTEN, FAILED_CALLS].contains(&column.counter) => {
                        figures.push([format!("{heading} of {id}"), median, worst]);
                    }
                    Some(_) => {}
                }
            }
        }
        figures
    }

    /// Adds a run.
    pub fn add(&mut self, report: &RunReport) {
        self.seeds.push(report.seed);
        self.failed += u64::from(!report.verdict.passed());
        let highest =
            |prefix| report.counters.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, it)| *it).max();
        self.ranks.push([UNWRITTEN, LATENCIES.1].map(|prefix| highest(prefix).unwrap_or(0)));
        let is_shown = |name: &str| COLUMNS.iter().any(|column| name.starts_with(column.counter));
        for (name, value) in report.counters.iter().filter(|(name, _)| is_shown(name)) {
            self.values.entry(name.clone()).or_default().push(*value);
        }
    }
}

/// How the values of several runs become one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Statistic {
    /// The middle value, or the higher of the two middle ones.
    Median,
    /// The highest value.
    Worst,
}

impl Statistic {
    fn of<T: Ord>(self, mut values: Vec<T>) -> Option<T> {
        values.sort_unstable();
        let place = if self == Statistic::Median { values.len() / 2 } else { values.len().checked_sub(1)? };
        values.into_iter().nth(place)
    }

    /// The name in titles.
    pub fn name(self) -> &'static str {
        match self {
            Statistic::Median => "median",
            Statistic::Worst => "worst",
        }
    }

    /// Returns the columns of a row, for one client group or for the whole cluster.
    fn row(self, cells: &[Measurements], group: Option<&str>) -> [String; COLUMNS.len()] {
        COLUMNS.map(|column| {
            let name = group.map_or(column.counter.to_owned(), |group| of_group(column.counter, group));
            let value = self.of(cells.iter().filter_map(|cell| cell.values.get(&name)).flatten().collect());
            value.map_or("-".to_owned(), |value| (column.format)(value.saturating_sub(column.startup)))
        })
    }
}

/// Prints the tables of all files.
pub fn write(plan: &Plan, results: &[FileResult], out: &mut dyn Write) -> io::Result<()> {
    let has_values = |result: &FileResult| result.measured.iter().any(|cell| !cell.values.is_empty());
    if DETAILED_FILES_MAX < plan.files.len() {
        let title = "worst values of each scenario; run it alone to see its cells, client groups and medians";
        section(title, &worst_of_files(plan, results), out)?;
        return writeln!(out, "{LEGEND}\n");
    }
    let files = || plan.files.iter().zip(results);
    for (file, result) in files().filter(|(_, result)| has_values(result)) {
        write_file(file, result, out)?;
    }
    if results.iter().any(has_values) {
        writeln!(out, "{LEGEND}\n")?;
    }
    // The legend does not apply to these tables, because an expression has its own window.
    files().try_for_each(|(file, result)| write_compared(file, result, out))
}

fn section(title: &str, table: &Table, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{title}")?;
    table.render().lines().try_for_each(|line| writeln!(out, "  {line}"))?;
    writeln!(out)
}

fn table_with(labels: &[&str]) -> Table {
    Table::new(&[labels, &COLUMNS.map(|column| column.heading)].concat())
}

fn worst_of_files(plan: &Plan, results: &[FileResult]) -> Table {
    let mut table = table_with(&["scenario"]);
    for (file, result) in plan.files.iter().zip(results) {
        table.row([file.scenario.name.clone()].into_iter().chain(Statistic::Worst.row(&result.measured, None)));
    }
    table
}

fn param_names(file: &PlannedFile) -> Vec<&str> {
    file.scenario.params.iter().map(|param| param.name.as_str()).collect()
}

/// The last value is marked if the real server cannot run with the cell's settings.
fn param_values(file: &PlannedFile, cell: usize) -> Vec<String> {
    let mut values = Vec::from_iter(file.cells[cell].0.iter().map(|(_, value)| value.plain()));
    if let Some(last) = values.last_mut().filter(|_| file.server_refusal(cell).is_some()) {
        last.push_str(" *");
    }
    values
}

/// Returns the title of a table, such as `steady-load, seed 7` or `steady-load, median of 20 seeds`.
fn title(file: &PlannedFile, result: &FileResult, statistic: &str) -> String {
    let counts: BTreeSet<usize> = result.measured.iter().map(|cell| cell.seeds.len()).collect();
    let seeds = match (counts.first().copied().unwrap_or(0), counts.last().copied().unwrap_or(0)) {
        (1, 1) => format!("seed {}", result.measured[0].seeds[0]),
        (least, most) if least == most => format!("{statistic} of {most} seeds"),
        (least, most) => format!("{statistic} of {least} to {most} seeds"),
    };
    format!("{}, {seeds}", file.scenario.name)
}

fn write_file(file: &PlannedFile, result: &FileResult, out: &mut dyn Write) -> io::Result<()> {
    let are_equal = result.measured.iter().all(|cell| cell.seeds.len() <= 2);
    let statistics = if are_equal { &[Statistic::Worst][..] } else { &[Statistic::Median, Statistic::Worst] };
    for statistic in statistics {
        let remark = if result.total.failed == 0 { "" } else { " (a failed run counts up to its failure)" };
        let title = title(file, result, statistic.name()) + remark;
        section(&title, &cell_table(file, result, *statistic), out)?;
    }
    let refusals = BTreeSet::from_iter(file.chosen.iter().filter_map(|cell| file.server_refusal(*cell)));
    let rows = if file.scenario.params.is_empty() { "these settings" } else { "the rows with *" };
    refusals.iter().try_for_each(|why| writeln!(out, "Warning: the real server cannot run with {rows}: {why}.\n"))
}

fn cell_table(file: &PlannedFile, result: &FileResult, statistic: Statistic) -> Table {
    let has_groups = 1 < file.scenario.clients.len();
    let mut table = table_with(&[param_names(file), Vec::from_iter(has_groups.then_some("clients"))].concat());
    for (cell, measured) in file.chosen.iter().zip(result.measured.chunks(1)) {
        let labels = param_values(file, *cell);
        let blanks = vec![String::new(); labels.len()];
        let all = has_groups.then(|| "all".to_owned());
        table.row(labels.into_iter().chain(all).chain(statistic.row(measured, None)));
        for group in file.scenario.clients.iter().filter(|_| has_groups) {
            let labels = blanks.iter().cloned().chain([group.id.clone()]);
            table.row(labels.chain(statistic.row(measured, Some(&group.id))));
        }
    }
    table
}

/// Prints one table for each metric by which an expectation compares cells.
fn write_compared(file: &PlannedFile, result: &FileResult, out: &mut dyn Write) -> io::Result<()> {
    let metrics: BTreeSet<&String> = result.means.iter().flat_map(BTreeMap::keys).collect();
    for metric in metrics {
        let heading = format!(">{metric}");
        let mut table = Table::new(&[param_names(file), vec![&heading]].concat());
        for (cell, means) in file.chosen.iter().zip(&result.means) {
            let mean = match means.get(metric) {
                Some(Value::Duration(time)) => short_time(time.to_std()),
                Some(Value::Number(number)) => average(*number),
                _ => continue,
            };
            table.row(param_values(file, *cell).into_iter().chain([mean]));
        }
        section(&title(file, result, "mean"), &table, out)?;
    }
    Ok(())
}
