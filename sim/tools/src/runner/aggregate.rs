//! Evaluates a scenario's expectations across all of its runs.

use std::collections::BTreeMap;

use evenkeel_scenario::campaign::{Assessment, SampleSize, assess};
use evenkeel_scenario::expect::{ExpectKind, ExpectKindSpec};
use evenkeel_scenario::registry::Function;
use evenkeel_scenario::{Cell, Outcome, RunSummary, Value, stats};
use evenkeel_sim_base::record::RunReport;
use evenkeel_sim_base::record::{CLIENT_OUTCOME, STEP_CLAIM};

use super::plan::PlannedFile;

/// Determines which multi-run expectations can be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Whether more than one seed was run, which `ratio` and `sometimes` expectations require.
    pub many_seeds: bool,
    /// Whether every matrix cell was run, which comparisons between cells require.
    pub all_cells: bool,
    /// The number of seeds at which an expectation over many runs gets a verdict.
    pub size: SampleSize,
}

/// The part of a scenario that a result is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// An expectation.
    Expectation,
    /// A step, which must have an effect.
    Step,
    /// A client group, which must start.
    ClientGroup,
}

/// The result of one expectation, with what is needed to decide whether to print it.
pub struct Evaluation {
    /// The result of the expectation.
    pub assessment: Assessment,
    /// What the result is about.
    pub subject: Subject,
    /// Whether the expectation spans several runs.
    about_many: bool,
    /// Whether the scenario defines the expectation itself, as opposed to a default expectation.
    own: bool,
}

impl Evaluation {
    /// Whether this is one of the scenario's own expectations and no run exercised it.
    pub fn is_untested(&self) -> bool {
        self.own && self.assessment.verdict.holds && !self.assessment.verdict.asked
    }

    /// Whether the result should be printed: it failed, it spans several runs, or no run exercised it.
    pub fn is_worth_it(&self) -> bool {
        !self.assessment.verdict.holds || self.about_many || (self.own && !self.assessment.verdict.asked)
    }
}

/// Evaluates the expectations of one file, as far as `scope` allows.
pub fn judge_file(file: &PlannedFile, runs: &[RunSummary], scope: Scope) -> Vec<Evaluation> {
    let tell = |assessment: Assessment| {
        let judgement = &assessment.verdict;
        let spec = file.scenario.expects.iter().find(|spec| spec.id == judgement.expect);
        let kind = spec.map(|spec| &spec.kind);
        let across = matches!(kind, Some(ExpectKindSpec::Across(_)));
        let over_seeds =
            matches!(kind, Some(ExpectKindSpec::Run { kind: ExpectKind::Sometimes(_) | ExpectKind::Ratio { .. }, .. }));
        let possible = (scope.many_seeds || !(across || over_seeds)) && (scope.all_cells || !across);
        // Steps that `[swarm]` generated do not count as the scenario's own.
        let step = judgement.expect.strip_prefix(STEP_CLAIM);
        let is_client = judgement.expect.starts_with(CLIENT_OUTCOME);
        let own = spec.is_some() || is_client || file.scenario.steps.iter().any(|own| Some(own.id.as_str()) == step);
        let subject = match spec {
            None if step.is_some() => Subject::Step,
            None if is_client => Subject::ClientGroup,
            _ => Subject::Expectation,
        };
        possible.then_some(Evaluation { assessment, subject, about_many: across || over_seeds, own })
    };
    assess(&file.scenario, runs, scope.size).into_iter().filter_map(tell).collect()
}

/// Extracts the parts of a report that are needed to evaluate expectations.
pub fn summary(report: &RunReport, cell: &Cell) -> RunSummary {
    let outcome =
        |(id, outcome): &(String, evenkeel_sim_base::record::wire::Outcome)| (id.clone(), outcome.clone().of(id));
    // A failed run stops early, so its vacuous and untested outcomes say nothing about the scenario.
    let says = |(_, outcome): &(String, Outcome)| {
        report.verdict.passed() || !matches!(outcome, Outcome::Vacuous | Outcome::Untested(_))
    };
    let metrics = report.metrics.iter().map(|(name, value)| (name.clone(), Value::from(value.clone())));
    RunSummary {
        cell: cell.clone(),
        seed: report.seed,
        outcomes: report.outcomes.iter().map(outcome).filter(says).collect(),
        metrics: metrics.collect(),
    }
}

/// Returns the mean of each metric that all runs of `cell` have, for comparing cells.
pub fn means(runs: &[RunSummary], cell: &Cell) -> BTreeMap<String, Value> {
    let runs: Vec<&RunSummary> = runs.iter().filter(|run| run.cell == *cell).collect();
    let mean = |name: &String| {
        let measured = |run: &&RunSummary| run.metrics.get(name).filter(|value| value.as_f64().is_some()).cloned();
        let values: Option<Vec<Value>> = runs.iter().map(measured).collect();
        values.map(|values| (name.clone(), stats::aggregate(Function::Mean, &values)))
    };
    runs.first().map_or_else(BTreeMap::new, |first| first.metrics.keys().filter_map(mean).collect())
}
