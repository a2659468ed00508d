//! Chooses the run whose terms illustrate a failed `sometimes` or `ratio` expectation, which no single run fails.

use std::collections::BTreeMap;

use evenkeel_scenario::campaign::Assessment;
use evenkeel_scenario::expect::{ExpectKind, ExpectKindSpec};
use evenkeel_scenario::{Outcome, RunSummary};
use evenkeel_sim_base::record::{RunReport, Terms};

use super::plan::{PlannedFile, cell_key};

/// The terms of the runs of one file, by cell and seed.
#[derive(Default)]
pub struct Examples(BTreeMap<(String, u64), Terms>);

impl Examples {
    /// Adds a run.
    pub fn add(&mut self, report: &RunReport) {
        if !report.terms.is_empty() {
            self.0.insert((report.cell.clone(), report.seed), report.terms.clone());
        }
    }

    /// Returns the first run that contributes to the failure of an expectation, and its terms at the end.
    pub fn of<'a>(
        &'a self,
        failed: &Assessment,
        file: &PlannedFile,
        runs: &'a [RunSummary],
    ) -> Option<(&'a RunSummary, &'a [String])> {
        let id = &failed.verdict.expect;
        let outcomes = runs.iter().filter(|run| failed.cells.contains(&run.cell)).filter_map(|run| {
            let (_, outcome) = run.outcomes.iter().find(|(name, _)| name == id)?;
            Some((run, outcome))
        });
        let unwanted = match &file.scenario.expects.iter().find(|spec| spec.id == *id)?.kind {
            ExpectKindSpec::Run { kind: ExpectKind::Sometimes(_), .. } => None,
            ExpectKindSpec::Run { kind: ExpectKind::Ratio { bound, .. }, .. } => {
                let hits = outcomes.clone().filter(|(_, outcome)| **outcome == Outcome::Counts(true)).count();
                Some(Outcome::Counts(bound.high * (outcomes.clone().count() as f64) < hits as f64))
            }
            _ => return None,
        };
        let mut contributing = outcomes.filter(|(_, outcome)| unwanted.as_ref().is_none_or(|it| it == *outcome));
        contributing.find_map(|(run, _)| Some((run, &self.0.get(&(cell_key(&run.cell), run.seed))?.get(id)?[..])))
    }
}
