//! Evaluates expectations over many runs: violations, `ratio`, `sometimes` and comparisons between cells.
//!
//! With fewer seeds than the file asks for, a statement about many runs holds or fails only if the runs are conclusive,
//! and is undecided otherwise. The tests for that are confidence sequences, so the caller may evaluate the runs as
//! often as it likes and stop at the first verdict.
//!
//! The intervals for `mean` and `sum` need 20 seeds, and assume that the values are roughly normally distributed.

mod interval;

use crate::expect::{Bound, Comparison, ExpectKind, ExpectKindSpec};
use crate::expr::{Expr, ExprNode, eval};
use crate::matrix::Cell;
use crate::monitor::Outcome;
use crate::registry::Function;
use crate::scenario::Scenario;
use crate::stats::{Proportion, RISK, UNKNOWN, aggregate, aggregate_interval};
use crate::value::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The results of one run that are needed to evaluate expectations over many runs.
#[derive(Clone, Debug, PartialEq)]
pub struct RunSummary {
    /// The matrix cell.
    pub cell: Cell,
    /// The seed.
    pub seed: u64,
    /// The outcome of each expectation, including the default ones.
    pub outcomes: Vec<(String, Outcome)>,
    /// The values of `Scenario::metrics` at the end of the run.
    pub metrics: BTreeMap<String, Value>,
}

/// The verdict on one expectation, for one cell or for all cells.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpectationVerdict {
    /// The expectation's name.
    pub expect: String,
    /// The cell, or `None` if the verdict covers all cells.
    pub cell: Option<Cell>,
    /// Whether the expectation holds.
    pub holds: bool,
    /// Whether any run tested the expectation. If none did, it holds only vacuously.
    pub asked: bool,
    /// A description of the results behind the verdict.
    pub detail: String,
}

#[doc(hidden)]
pub use self::ExpectationVerdict as Judgement;

impl ExpectationVerdict {
    fn write(&self, word: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = self.cell.as_ref().map(Cell::to_string).filter(|cell| !cell.is_empty());
        let cell = cell.map(|cell| format!(" [{cell}]")).unwrap_or_default();
        write!(f, "{word} {}{cell}: {}", self.expect, self.detail)
    }
}

impl fmt::Display for ExpectationVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match (self.holds, self.asked) {
            (false, _) => "FAILS",
            (true, true) => "holds",
            (true, false) => "NEVER TESTED",
        };
        self.write(word, f)
    }
}

/// The number of seeds in a cell at which an expectation gets a verdict even if the runs are not conclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleSize {
    /// The number of seeds that the file asks for. From this number on, the observed values decide, except for a `ratio`
    /// whose observed share misses the expected range by less than the sampling error.
    pub planned: u64,
    /// The number of seeds up to which such a `ratio` stays undecided, because the caller will run more of them.
    pub limit: u64,
}

/// The state of one expectation after some runs.
#[derive(Clone, Debug, PartialEq)]
pub struct Assessment {
    /// The verdict. An undecided expectation has not failed, so its `holds` is true.
    pub verdict: ExpectationVerdict,
    /// Whether there are enough runs for a verdict.
    pub decided: bool,
    /// Whether the observed values meet the expectation, regardless of how conclusive they are.
    pub met_so_far: bool,
    /// The cells whose runs bear on the expectation.
    pub cells: Vec<Cell>,
}

impl Assessment {
    /// Assesses a statement about many runs. `holds` is `None` if it is undecided.
    fn new(id: &str, cell: Option<&Cell>, holds: Option<bool>, met_so_far: bool, detail: String) -> Assessment {
        let decided = holds.is_some();
        let holds = holds.unwrap_or(true);
        let verdict = ExpectationVerdict { expect: id.to_owned(), cell: cell.cloned(), holds, asked: true, detail };
        Assessment { verdict, decided, met_so_far, cells: cell.into_iter().cloned().collect() }
    }
}

impl fmt::Display for Assessment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.decided { self.verdict.fmt(f) } else { self.verdict.write("undecided", f) }
    }
}

/// Works like [`assess`], but treats `runs` as all the runs that there will be, so that every expectation gets a verdict.
pub fn judge(scenario: &Scenario, runs: &[RunSummary]) -> Vec<ExpectationVerdict> {
    assess(scenario, runs, SampleSize::default()).into_iter().map(|assessment| assessment.verdict).collect()
}

/// Evaluates every expectation for which `runs` have an outcome. Cells and expectations are returned in the order of
/// their first appearance in the runs.
pub fn assess(scenario: &Scenario, runs: &[RunSummary], size: SampleSize) -> Vec<Assessment> {
    let mut judgements = Vec::new();
    let mut ids: Vec<&str> = Vec::new();
    for (id, _) in runs.iter().flat_map(|run| &run.outcomes) {
        if !ids.contains(&id.as_str()) {
            ids.push(id);
        }
    }
    for id in ids {
        let spec = scenario.expects.iter().find(|spec| spec.id == id);
        match spec.map(|spec| &spec.kind) {
            Some(ExpectKindSpec::Run { kind: ExpectKind::Sometimes(conditions), .. }) => {
                judgements.push(judge_sometimes(id, conditions, runs, size));
            }
            Some(ExpectKindSpec::Run { kind: ExpectKind::Ratio { bound, .. }, .. }) => {
                judgements.extend(cells(runs).into_iter().filter_map(|cell| judge_ratio(id, cell, *bound, runs, size)));
            }
            _ => judgements.extend(cells(runs).into_iter().filter_map(|cell| judge_runs(id, cell, runs))),
        }
    }
    for spec in &scenario.expects {
        if let ExpectKindSpec::Across(comparison) = &spec.kind {
            let wanted = |run: &&RunSummary| {
                [spec.only.as_ref(), comparison.only.as_ref()]
                    .into_iter()
                    .all(|only| Scenario::takes_part(only, &run.cell))
            };
            let runs: Vec<&RunSummary> = runs.iter().filter(wanted).collect();
            judgements.extend(judge_across(&spec.id, comparison, &runs, &scenario.constants, size));
        }
    }
    judgements
}

fn cells<'r>(runs: impl IntoIterator<Item = &'r RunSummary>) -> Vec<&'r Cell> {
    let mut cells: Vec<&Cell> = Vec::new();
    for run in runs {
        if !cells.contains(&&run.cell) {
            cells.push(&run.cell);
        }
    }
    cells
}

fn seeds_in<'r>(cell: &Cell, runs: impl IntoIterator<Item = &'r RunSummary>) -> u64 {
    runs.into_iter().filter(|run| run.cell == *cell).count() as u64
}

fn outcomes<'r>(id: &'r str, cell: &'r Cell, runs: &'r [RunSummary]) -> impl Iterator<Item = (u64, &'r Outcome)> {
    let of_cell = runs.iter().filter(move |run| run.cell == *cell);
    of_cell.flat_map(move |run| run.outcomes.iter().filter(move |(name, _)| name == id).map(|(_, o)| (run.seed, o)))
}

fn judge_runs(id: &str, cell: &Cell, runs: &[RunSummary]) -> Option<Assessment> {
    let mut all = 0u64;
    let mut vacuous = 0u64;
    let mut untested = Vec::new();
    let mut bad = Vec::new();
    for (seed, outcome) in outcomes(id, cell, runs) {
        all += 1;
        match outcome {
            Outcome::Violated(violation) => bad.push((seed, violation.to_string())),
            Outcome::Undecided(why) => bad.push((seed, why.clone())),
            Outcome::Vacuous => vacuous += 1,
            Outcome::Untested(why) => untested.push(why),
            Outcome::Held | Outcome::Seen(_) | Outcome::Counts(_) => {}
        }
    }
    if all == 0 {
        return None;
    }
    let detail = match bad.first() {
        Some((seed, why)) => format!("{} of {all} runs, first seed {seed}: {why}", bad.len()),
        None if !untested.is_empty() => format!("in {} of {all} runs {}", untested.len(), untested[0]),
        None if vacuous > 0 => format!("in {vacuous} of {all} runs the `after` event did not occur"),
        None => format!("{all} runs"),
    };
    let mut assessment = Assessment::new(id, Some(cell), Some(bad.is_empty()), bad.is_empty(), detail);
    assessment.verdict.asked = vacuous + (untested.len() as u64) < all;
    Some(assessment)
}

fn judge_sometimes(id: &str, conditions: &[Expr], runs: &[RunSummary], size: SampleSize) -> Assessment {
    let seen_by = |index: usize| {
        let seen = |run: &&RunSummary| {
            run.outcomes.iter().any(|(name, outcome)| {
                name == id && matches!(outcome, Outcome::Seen(seen) if seen.get(index) == Some(&true))
            })
        };
        runs.iter().filter(seen).count()
    };
    let counts: Vec<usize> = (0..conditions.len()).map(seen_by).collect();
    let applies = |run: &&RunSummary| run.outcomes.iter().any(|(name, _)| name == id);
    let all = runs.iter().filter(applies).count();
    let cells = cells(runs.iter().filter(applies));
    let complete = cells.iter().all(|cell| size.planned <= seeds_in(cell, runs));
    let parts = conditions.iter().zip(&counts).map(|(condition, count)| match count {
        0 if complete => {
            format!("`{condition}` was never seen in {all} runs: the scenario does not reach this situation")
        }
        _ => format!("`{condition}` in {count} of {all} runs"),
    });
    let met = counts.iter().all(|count| *count > 0);
    let detail = parts.collect::<Vec<_>>().join(", ");
    let cells = cells.into_iter().cloned().collect();
    Assessment { cells, ..Assessment::new(id, None, (met || complete).then_some(met), met, detail) }
}

/// With this many seeds, a ratio that misses its range by less than the sampling error is close enough to hold.
pub const NEAR_MISS_SEEDS: u64 = 200;

/// A ratio fails only if its confidence interval lies outside the expected range.
fn judge_ratio(id: &str, cell: &Cell, bound: Bound, runs: &[RunSummary], size: SampleSize) -> Option<Assessment> {
    let mut proportion = Proportion { hits: 0, runs: 0 };
    for (_, outcome) in outcomes(id, cell, runs) {
        if let Outcome::Counts(counts) = outcome {
            proportion.runs += 1;
            proportion.hits += u64::from(*counts);
        }
    }
    if proportion.runs == 0 {
        return None;
    }
    let seeds = seeds_in(cell, runs);
    let is_last_look = size.planned.max(size.limit) <= seeds;
    let (low, high) = if is_last_look { proportion.interval() } else { proportion.sequential_interval() };
    let mut detail = format!(
        "{:.3} of {} runs (95 % interval {low:.3} to {high:.3}), expected {:.3} to {:.3}",
        proportion.share(),
        proportion.runs,
        bound.low,
        bound.high
    );
    let met = (bound.low..=bound.high).contains(&proportion.share());
    let holds = if high < bound.low || bound.high < low {
        Some(false)
    } else {
        let is_inside = bound.low <= low && high <= bound.high;
        (is_inside || is_last_look && NEAR_MISS_SEEDS <= seeds || met && size.planned <= seeds).then_some(true)
    };
    if holds == Some(true) && !met {
        detail += "; the difference is within the sampling error";
    }
    Some(Assessment::new(id, Some(cell), holds, met, detail))
}

/// Returns one verdict for each group of cells that differ only in the compared parameter.
fn judge_across(
    id: &str,
    comparison: &Comparison,
    runs: &[&RunSummary],
    constants: &BTreeMap<String, Value>,
    size: SampleSize,
) -> Vec<Assessment> {
    let rest = |cell: &Cell| Cell(cell.0.iter().filter(|(name, _)| *name != comparison.param).cloned().collect());
    let mut groups: Vec<(Cell, Vec<&RunSummary>)> = Vec::new();
    for run in runs {
        let key = rest(&run.cell);
        match groups.iter_mut().find(|(cell, _)| *cell == key) {
            Some((_, members)) => members.push(run),
            None => groups.push((key, vec![run])),
        }
    }
    let compare = comparison.compare.substitute(constants);
    let mut aggregates = 0.0;
    compare.walk(&mut |part| aggregates += f64::from(matches!(part.node, ExprNode::Apply { label: Some(_), .. })));
    let judge_group = |(cell, mut members): (Cell, Vec<&RunSummary>)| {
        let cells: Vec<Cell> = cells(members.iter().copied()).into_iter().cloned().collect();
        // Some cells may have run more seeds for another expectation. The comparison uses the seeds that all have.
        let seeds_of = |cell: &Cell| members.iter().filter(|run| run.cell == *cell).map(|run| run.seed).collect();
        let seeds: Vec<BTreeSet<u64>> = cells.iter().map(seeds_of).collect();
        members.retain(|run| seeds.iter().all(|seeds| seeds.contains(&run.seed)));
        let filled = compare.rewrite(&|part| {
            let (function, values) = aggregated(part, &comparison.param, &members)?;
            Some(Expr::literal(aggregate(function, &values)))
        });
        let met = eval::cell_condition(&filled, &BTreeMap::new());
        let holds = if cells.iter().all(|cell| size.planned <= seeds_in(cell, members.iter().copied())) {
            Some(met)
        } else {
            interval::truth(&compare, &|part| match aggregated(part, &comparison.param, &members) {
                Some((function, values)) => aggregate_interval(function, &values, size.planned, RISK / aggregates),
                None => UNKNOWN,
            })
        };
        let effects = effects(comparison, &members).join("; ");
        let filled = with_rounded_durations(&filled);
        let mut detail = format!("{effects} ({filled}) in {} runs", members.len());
        if holds == Some(false) {
            compare.walk(&mut |part| {
                if let Some((function, values)) = aggregated(part, &comparison.param, &members) {
                    detail += &format!("\n    {part} = {}", aggregate(function, &values).rounded());
                }
            });
        }
        Assessment { cells, ..Assessment::new(id, Some(&cell), holds, met, detail) }
    };
    groups.into_iter().map(judge_group).collect()
}

/// Returns the expression with its durations rounded for display.
fn with_rounded_durations(expr: &Expr) -> Expr {
    expr.rewrite(&|part| match &part.node {
        ExprNode::Literal(value) => Some(Expr::literal(value.rounded())),
        _ => None,
    })
}

/// Describes each compared metric: its mean in each cell and, if there are two cells, the number of seeds for which it
/// is higher or lower in the second. Runs can be paired by seed because a seed yields the same random values in both
/// cells.
fn effects(comparison: &Comparison, runs: &[&RunSummary]) -> Vec<String> {
    let labels: Vec<Value> = {
        let mut labels = Vec::new();
        for run in runs {
            if let Some(value) = run.cell.get(&comparison.param)
                && !labels.contains(&value.value)
            {
                labels.push(value.value.clone());
            }
        }
        labels
    };
    let effect = |metric: &Expr| {
        let name = metric.to_string();
        let by_seed = |label: &Value| -> BTreeMap<u64, f64> {
            let of_cell = runs.iter().filter(|run| run.cell.get(&comparison.param).is_some_and(|v| v.value == *label));
            of_cell.filter_map(|run| Some((run.seed, run.metrics.get(&name)?.as_f64()?))).collect()
        };
        let mean = |values: &BTreeMap<u64, f64>| values.values().sum::<f64>() / values.len() as f64;
        let cells: Vec<BTreeMap<u64, f64>> = labels.iter().map(by_seed).collect();
        let is_duration = runs.iter().any(|run| matches!(run.metrics.get(&name), Some(Value::Duration(_))));
        let unit = if is_duration { "s" } else { "" };
        let shown: Vec<String> =
            labels.iter().zip(&cells).map(|(label, values)| format!("{label}: {:.3}{unit}", mean(values))).collect();
        let mut text = format!("{name}: {}", shown.join(", "));
        if let [a, b] = cells.as_slice() {
            let pairs: Vec<(f64, f64)> = a.iter().filter_map(|(seed, a)| Some((*a, *b.get(seed)?))).collect();
            let more = pairs.iter().filter(|(a, b)| a < b).count();
            let less = pairs.iter().filter(|(a, b)| b < a).count();
            if mean(a) > 0.0 {
                text += &format!(", {:.2} times", mean(b) / mean(a));
            }
            text += &format!("; more in {more}, less in {less} of {} seeds", pairs.len());
        }
        text
    };
    comparison.metrics().iter().map(effect).collect()
}

/// If `expr` is an aggregate over the runs of a cell, returns its function and the values of those runs.
fn aggregated(expr: &Expr, param: &str, runs: &[&RunSummary]) -> Option<(Function, Vec<Value>)> {
    let ExprNode::Apply { function, label: Some(label), of } = &expr.node else { return None };
    let name = of.to_string();
    let of_cell = runs.iter().filter(|run| run.cell.get(param).is_some_and(|value| value.value == *label));
    Some((*function, of_cell.map(|run| run.metrics.get(&name).cloned().unwrap_or(Value::Missing)).collect()))
}

impl Comparison {
    /// Returns the expressions that each run must evaluate at its end.
    pub fn metrics(&self) -> Vec<Expr> {
        let mut metrics = Vec::new();
        self.compare.walk(&mut |part| {
            if let ExprNode::Apply { label: Some(_), of, .. } = &part.node
                && !metrics.contains(&**of)
            {
                metrics.push((**of).clone());
            }
        });
        metrics
    }
}
