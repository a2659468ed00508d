//! Decides how many seeds each matrix cell of a file runs.
//!
//! Seeds run in rounds. After a round has finished, the file's expectations are evaluated, and the cells that an open
//! expectation depends on get more seeds. A round depends only on the results of the earlier rounds, so the same runs
//! are made at any degree of parallelism.
//!
//! With fewer seeds than the file's `count`, an expectation is decided only if the runs are conclusive at 95%
//! confidence. Without `--seeds`, a cell with a `ratio` or a `compare` stops once it is decided, but not before 50
//! seeds. If a `ratio` misses its range by less than the sampling error, the cell continues up to four times `count` or
//! 200 seeds, whichever is more.

use std::collections::BTreeSet;
use std::ops::Range;

use evenkeel_scenario::RunSummary;
use evenkeel_scenario::campaign::{NEAR_MISS_SEEDS, SampleSize};
use evenkeel_scenario::expect::{ExpectKind, ExpectKindSpec, ExpectSpec};

use super::aggregate::{Evaluation, Scope, judge_file};
use super::plan::{Job, PlannedFile};

/// The number of seeds that every cell runs before sampling may stop, because each run also tests the other
/// expectations and the built-in checks.
const EARLY_STOP_SEEDS_MIN: u64 = 50;
/// A round adds this many seeds to a cell, except that it at most doubles them and at least adds a fifth.
const ROUND_SEEDS: u64 = 10;
/// A `ratio` that narrowly misses its range may use this multiple of the file's seeds.
const RATIO_FACTOR_MAX: u64 = 4;

/// How the number of seeds is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Run exactly the selected seeds.
    Exact,
    /// Run the selected seeds. Then, if an expectation is untested or not met, add seeds until it is decided.
    DecideDoubts,
    /// Run the file's seeds. If the file has a `ratio` or a `compare`, run as many as its expectations need.
    DecideAll,
}

/// The sampling of one file.
pub struct Sampling {
    policy: Policy,
    scope: Scope,
    /// For each chosen cell, the seeds of the current round. All earlier seeds have run.
    round: Vec<Range<u64>>,
    /// The expectations, with their cells, that were not met after some round.
    doubted: BTreeSet<(String, Option<String>)>,
}

impl Sampling {
    /// Plans the first round.
    pub fn new(file: &PlannedFile, policy: Policy) -> Sampling {
        let estimates = |spec: &ExpectSpec| {
            matches!(spec.kind, ExpectKindSpec::Across(_) | ExpectKindSpec::Run { kind: ExpectKind::Ratio { .. }, .. })
        };
        let policy = if file.recorded.is_some() { Policy::Exact } else { policy };
        let planned = file.scenario.seeds.count;
        let selected = file.seeds.end - file.seeds.start;
        let may_stop = policy == Policy::DecideAll && file.scenario.expects.iter().any(estimates);
        let first = if may_stop { selected.min(EARLY_STOP_SEEDS_MIN) } else { selected };
        let limit =
            if policy == Policy::Exact { 0 } else { planned.saturating_mul(RATIO_FACTOR_MAX).max(NEAR_MISS_SEEDS) };
        let scope = Scope {
            many_seeds: 1 < selected || policy == Policy::DecideDoubts && 1 < planned,
            all_cells: file.chosen.len() == file.cells.len(),
            size: SampleSize { planned, limit },
        };
        let round = vec![file.seeds.start..file.seeds.start + first; file.chosen.len()];
        Sampling { policy, scope, round, doubted: BTreeSet::new() }
    }

    /// The number of runs in the current round. It is 0 once sampling has ended.
    pub fn runs(&self) -> u64 {
        self.round.iter().map(|seeds| seeds.end - seeds.start).fold(0, u64::saturating_add)
    }

    /// Returns the runs of the current round, ordered by seed and then by cell. `index` is the file's index in its plan.
    pub fn jobs<'a>(&'a self, index: usize, file: &'a PlannedFile) -> impl Iterator<Item = Job> + 'a {
        let start = self.round.iter().map(|seeds| seeds.start).min().unwrap_or(0);
        (start..self.end()).flat_map(move |seed| {
            let cells = file.chosen.iter().zip(&self.round).filter(move |(_, seeds)| seeds.contains(&seed));
            cells.map(move |(cell, _)| Job { file: index, cell: *cell, seed: file.seed(seed) })
        })
    }

    /// The seed after the last one of any cell.
    pub fn end(&self) -> u64 {
        self.round.iter().map(|seeds| seeds.end).max().unwrap_or(0)
    }

    /// Evaluates the expectations over `runs`, which include the whole current round, and plans the next round.
    pub fn next_round(&mut self, file: &PlannedFile, runs: &[RunSummary]) -> Vec<Evaluation> {
        let evaluations = judge_file(file, runs, self.scope);
        let open: Vec<&Evaluation> = evaluations.iter().filter(|evaluation| self.is_open(evaluation)).collect();
        let SampleSize { planned, limit } = self.scope.size;
        for (cell, seeds) in file.chosen.iter().zip(&mut self.round) {
            let done = seeds.end - file.seeds.start;
            let may_use = |open: &&Evaluation| match open.assessment.cells.contains(&file.cells[*cell]) {
                true if done < planned => planned,
                true if is_ratio(file, open) => limit,
                _ => 0,
            };
            let left = open.iter().map(may_use).max().unwrap_or(0).saturating_sub(done);
            *seeds = seeds.end..seeds.end.saturating_add(ROUND_SEEDS.min(done).max(done / 5).min(left));
        }
        evaluations
    }

    /// Returns whether the expectation should get more seeds.
    fn is_open(&mut self, evaluation: &Evaluation) -> bool {
        let assessment = &evaluation.assessment;
        let key = (assessment.verdict.expect.clone(), assessment.verdict.cell.as_ref().map(ToString::to_string));
        // A doubted expectation stays open until it is decided. Stopping as soon as the observed values meet it would
        // let a wrong one pass by chance.
        if !assessment.met_so_far {
            self.doubted.insert(key.clone());
        }
        match self.policy {
            Policy::Exact => false,
            Policy::DecideDoubts => evaluation.is_untested() || !assessment.decided && self.doubted.contains(&key),
            Policy::DecideAll => evaluation.is_untested() || !assessment.decided,
        }
    }
}

fn is_ratio(file: &PlannedFile, evaluation: &Evaluation) -> bool {
    let spec = file.scenario.expects.iter().find(|spec| spec.id == evaluation.assessment.verdict.expect);
    spec.is_some_and(|spec| matches!(spec.kind, ExpectKindSpec::Run { kind: ExpectKind::Ratio { .. }, .. }))
}
