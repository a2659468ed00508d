//! Runs generated scenarios with and without each mutation, keeps their results, and classifies the mutations.
//!
//! The baseline of a seed is its run without any mutation. A mutation that makes no difference anywhere in the baseline
//! would repeat that run exactly, so only the other seeds are run with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::simulator::{self, Run};
use crate::{Result, files};

/// A mutated run may use this many times the CPU time of its baseline, and at least `CPU_SECONDS_MIN`.
const CPU_FACTOR: u64 = 10;
const CPU_SECONDS_MIN: u64 = 10;
/// A mutation runs alone so many times before it joins a group. Most kills happen in these runs.
const SINGLE_RUNS: usize = 4;
/// How the simulator reports SIGXCPU, and how Rust reports a failed allocation.
const LIMIT_MESSAGES: [(&str, &str); 2] = [("by signal 24", "CPU limit"), ("memory allocation of", "memory limit")];

/// One run, as a line of the results file.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Trial {
    /// The enabled mutation, or `None` in a baseline.
    pub mutation: Option<usize>,
    pub run: Run,
    /// Whether other mutations were enabled too, so that a changed hash says nothing about this one.
    in_group: bool,
    /// The mutations whose code a baseline executed.
    reached: BTreeSet<usize>,
    /// Those of them that would have computed something else at least once.
    differing: BTreeSet<usize>,
}

impl Trial {
    /// Runs one seed in `directory`, with the simulator that was built in `work`.
    pub fn run(work: &Path, directory: &Path, mutations: &[usize], baseline: &Run) -> Result<Trial> {
        let mutation = mutations.first().copied();
        files::empty_directory(directory)?;
        let reached = directory.join("reached");
        let mut sim = Command::new(simulator::program(work));
        match mutation {
            Some(_) => {
                let seconds = (baseline.cpu_ns * CPU_FACTOR).div_ceil(1_000_000_000).max(CPU_SECONDS_MIN);
                sim.env("EVENKEEL_MUTATION", Vec::from_iter(mutations.iter().map(usize::to_string)).join(","))
                    .env("EVENKEEL_MUTATION_CPU_SECONDS", seconds.to_string())
            }
            None => sim.env_remove("EVENKEEL_MUTATION").env("EVENKEEL_MUTATION_REACHED", &reached),
        };
        let run = simulator::fuzz(&mut sim, baseline.seed..baseline.seed + 1, 1, &directory.join("fuzz"))?.remove(0);
        let mut trial = Trial { mutation, run, ..Trial::default() };
        if mutation.is_none() {
            for bytes in std::fs::read(&reached).map_err(files::at(&reached))?.as_chunks().0 {
                let record = u32::from_le_bytes(*bytes) as usize;
                trial.reached.insert(record / 2);
                trial.differing.extend((record % 2 == 1).then_some(record / 2));
            }
        }
        if let Some(failure) = &mut trial.run.failure
            && let Some((_, limit)) = LIMIT_MESSAGES.iter().find(|(text, _)| failure.message.contains(text))
        {
            failure.signature = (*limit).to_owned();
        }
        Ok(trial)
    }
}

/// Tries `group` on one seed, and returns a trial for each mutation. `run` executes the seed with some mutations enabled.
///
/// A run that passes counts for all of its mutations. One that fails is repeated with each half, so only a mutation that fails
/// alone is killed. Mutations that hide each other can lower the score, but nothing can raise it.
pub fn bisect(group: &[usize], run: &mut impl FnMut(&[usize]) -> Result<Trial>) -> Result<Vec<Trial>> {
    let trial = run(group)?;
    let in_group = 1 < group.len();
    if in_group && trial.run.failure.is_some() {
        let (left, right) = group.split_at(group.len() / 2);
        return Ok([bisect(left, run)?, bisect(right, run)?].concat());
    }
    Ok(group.iter().map(|&number| Trial { mutation: Some(number), in_group, ..trial.clone() }).collect())
}

/// What the runs have shown about a mutation.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The last of `runs` runs failed.
    Killed {
        check: String,
        seed: u64,
        runs: usize,
    },
    /// All runs passed. `changed` lists the seeds on which the mutation alone has changed the hash.
    Survived {
        runs: usize,
        changed: Vec<u64>,
    },
    /// So many baselines executed the code, and the mutation would have made no difference in any.
    Unchanged {
        runs: usize,
    },
    NotReached,
}

/// The results of all runs of one build, by mutation and seed.
pub struct Results {
    trials: BTreeMap<(Option<usize>, u64), Trial>,
    /// The maximum number of runs of a mutation.
    runs_max: usize,
    file: Option<(PathBuf, File)>,
}

impl Results {
    /// Opens a results file, and loads the runs that it already contains.
    pub fn open(path: PathBuf, runs_max: usize) -> Result<Results> {
        let file = OpenOptions::new().create(true).append(true).open(&path).map_err(files::at(&path))?;
        let text = files::read(&path)?;
        // A line is incomplete if the command was interrupted while writing it. That run is repeated.
        let trials = text.lines().filter_map(|line| serde_json::from_str::<Trial>(line).ok());
        let trials = trials.map(|trial| ((trial.mutation, trial.run.seed), trial)).collect();
        Ok(Results { trials, runs_max, file: Some((path, file)) })
    }

    pub fn add(&mut self, trial: Trial) -> Result<()> {
        if let Some((path, file)) = &mut self.file {
            file.write_all(format!("\n{}", serde_json::to_string(&trial)?).as_bytes()).map_err(files::at(path))?;
        }
        self.trials.insert((trial.mutation, trial.run.seed), trial);
        Ok(())
    }

    /// Discards the runs of a mutation, so that they are repeated.
    pub fn forget(&mut self, number: usize) {
        self.trials.retain(|&(mutation, _), _| mutation != Some(number));
    }

    pub fn get(&self, mutation: Option<usize>, seed: u64) -> Option<&Run> {
        self.trials.get(&(mutation, seed)).map(|trial| &trial.run)
    }

    /// The known baselines of `seeds`.
    pub fn baselines(&self, seeds: &Range<u64>) -> impl Iterator<Item = &Trial> {
        self.trials.range((None, seeds.start)..(None, seeds.end)).map(|(_, trial)| trial)
    }

    /// A seed that fails without a mutation says nothing about one.
    fn passing(&self, seeds: &Range<u64>) -> impl Iterator<Item = &Trial> {
        self.baselines(seeds).filter(|baseline| baseline.run.failure.is_none())
    }

    /// The baselines of the seeds on which a mutation is tried, in order.
    fn relevant(&self, number: usize, seeds: &Range<u64>) -> impl Iterator<Item = &Run> {
        let differing = self.passing(seeds).filter(move |baseline| baseline.differing.contains(&number));
        differing.map(|baseline| &baseline.run).take(self.runs_max)
    }

    /// Divides the mutations that still need a run on `seed` into groups of at most `size`, which differ from seed to seed.
    pub fn groups(&self, numbers: &[usize], seeds: &Range<u64>, seed: u64, size: usize) -> Vec<Vec<usize>> {
        let mut groups = Vec::new();
        let mut shared = Vec::new();
        for &number in numbers.iter().filter(|&&it| self.get(Some(it), seed).is_none() && !self.is_decided(it, seeds)) {
            match self.relevant(number, seeds).position(|baseline| baseline.seed == seed) {
                Some(..SINGLE_RUNS) => groups.push(vec![number]),
                Some(_) => shared.push(number),
                None => {}
            }
        }
        shared.sort_by_key(|number| files::hash(seed, number.to_string()));
        let count = shared.len().div_ceil(size);
        groups.extend((0..count).map(|first| shared.iter().copied().skip(first).step_by(count).collect()));
        groups
    }

    /// Whether more seeds could not change the outcome of a mutation.
    pub fn is_decided(&self, number: usize, seeds: &Range<u64>) -> bool {
        match self.outcome(number, seeds) {
            Outcome::Killed { .. } => true,
            Outcome::Survived { runs, .. } => runs == self.runs_max,
            Outcome::Unchanged { .. } | Outcome::NotReached => false,
        }
    }

    /// Classifies a mutation by the runs so far.
    pub fn outcome(&self, number: usize, seeds: &Range<u64>) -> Outcome {
        let mut runs = 0;
        let mut changed = Vec::new();
        for baseline in self.relevant(number, seeds) {
            let Some(Trial { run, in_group, .. }) = self.trials.get(&(Some(number), baseline.seed)) else { continue };
            runs += 1;
            if let Some(failure) = &run.failure {
                return Outcome::Killed { check: failure.signature.clone(), seed: run.seed, runs };
            }
            changed.extend((!in_group && run.hash != baseline.hash).then_some(run.seed));
        }
        match self.passing(seeds).filter(|baseline| baseline.reached.contains(&number)).count() {
            _ if 0 < runs => Outcome::Survived { runs, changed },
            0 => Outcome::NotReached,
            runs => Outcome::Unchanged { runs },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulator::Failure;

    fn run(seed: u64, hash: &str, fails: bool) -> Run {
        let failure = fails.then(|| Failure { signature: "ledger".to_owned(), message: String::new() });
        Run { seed, hash: hash.to_owned(), cpu_ns: 0, failure }
    }

    #[test]
    fn only_a_mutation_that_fails_alone_is_killed() {
        let fails = |group: &[usize]| group.contains(&5) || group.starts_with(&[0, 1]);
        let mut execute = |group: &[usize]| Ok(Trial { run: run(0, "", fails(group)), ..Trial::default() });
        let trials = bisect(&[0, 1, 2, 3, 4, 5, 6, 7], &mut execute).unwrap();
        let having = |has: fn(&&Trial) -> bool| Vec::from_iter(trials.iter().filter(has).flat_map(|it| it.mutation));
        assert_eq!(trials.len(), 8);
        assert_eq!(having(|it| it.run.failure.is_some()), [5]);
        assert_eq!(having(|it| it.in_group), [2, 3, 6, 7]);
    }

    #[test]
    fn a_mutation_runs_only_on_passing_seeds_where_it_differs_until_one_fails() {
        let mut results = Results { trials: BTreeMap::new(), runs_max: 2, file: None };
        let seeds = 0..5;
        let baselines: [(bool, &[usize], &[usize]); 5] = [
            (true, &[0, 1, 2, 3], &[0, 1, 2, 3]),
            (false, &[0, 1, 2], &[1]),
            (false, &[0, 1, 2], &[0, 1]),
            (false, &[0, 1], &[0, 1]),
            (false, &[0], &[0]),
        ];
        for (seed, (fails, reached, differing)) in (0..).zip(baselines) {
            let reached = reached.iter().copied().collect();
            let differing = differing.iter().copied().collect();
            results
                .add(Trial { mutation: None, run: run(seed, "same", fails), reached, differing, in_group: false })
                .unwrap();
        }
        let mut tried = Vec::new();
        for number in 0..4 {
            for seed in seeds.clone() {
                if results.groups(&[number], &seeds, seed, 1).is_empty() {
                    continue;
                }
                tried.push((number, seed));
                let run = run(seed, if seed == 2 { "other" } else { "same" }, number == 0);
                results.add(Trial { mutation: Some(number), run, ..Trial::default() }).unwrap();
            }
        }
        assert_eq!(tried, [(0, 2), (1, 1), (1, 2)]);
        assert_eq!(
            [0, 1, 2, 3].map(|number| (results.outcome(number, &seeds), results.is_decided(number, &seeds))),
            [
                (Outcome::Killed { check: "ledger".to_owned(), seed: 2, runs: 1 }, true),
                (Outcome::Survived { runs: 2, changed: vec![2] }, true),
                (Outcome::Unchanged { runs: 2 }, false),
                (Outcome::NotReached, false),
            ]
        );
    }
}
