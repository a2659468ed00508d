//! `scripts/mutation-score`: the share of a random sample of mechanical mutations that generated runs detect.
//!
//! [`sites`] lists the possible mutations, [`sample`] builds a simulator with the switches from [`rewrite`], and
//! [`trials`] runs it. This module schedules the runs and prints the report.

mod rewrite;
mod sample;
mod sites;
mod trials;

use std::ops::Range;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use self::sample::Mutation;
use self::trials::{Outcome, Results, Trial};
use crate::exclusions::Exclusions;
use crate::simulator::{self, Options, Run};
use crate::{Result, files, percent, source};

/// The directory for the copy of the sources, the build and the results.
const WORK: &str = "target/mutation";
/// The number of seeds that all mutations finish before the next ones start.
const BATCH_SEEDS: u64 = 25;

/// The options of `scripts/mutation-score`.
#[derive(clap::Args)]
pub struct Args {
    /// Number of mutations in the sample
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..))]
    count: u16,
    /// Leave out the first N mutations of the sample, for example because their survivors have led to new checks
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u16,
    /// Seed that selects the sample
    #[arg(long, value_name = "N", default_value_t = 0)]
    sample_seed: u64,
    /// Maximum number of runs of each mutation
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Maximum number of surviving mutations that share one run
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..))]
    group: u16,
    /// Run only this mutation of the sample, even if it has a result; can be repeated
    #[arg(long, value_name = "ID")]
    only: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// Measures the mutation score and prints the report.
pub fn measure(args: &Args) -> Result<()> {
    if args.count <= args.skip {
        return Err(format!("--skip {} leaves nothing of --count {}; raise --count", args.skip, args.count).into());
    }
    let root = Path::new(".");
    let work = Path::new(WORK);
    let sources = source::load(root)?;
    let exclusions = Exclusions::load(root, &sources)?;
    let mutated = sources.iter().filter(|source| source.path.starts_with("server/") || source.package == "client");
    let sites: Vec<_> = mutated.map(|source| (source, sites::find(source))).collect();
    let mutations = sample::shuffled(&sites, &exclusions, args.sample_seed);
    let number_of = |id: &String| {
        let number = mutations.iter().position(|mutation| mutation.id == *id);
        number.ok_or_else(|| format!("no mutation has the ID {id:?}; use the first column of the report"))
    };
    let only = args.only.iter().map(number_of).collect::<std::result::Result<Vec<_>, _>>()?;

    let _lock = files::lock(work)?;
    let build = sample::build(&mutations, &sources, args.count.into(), &args.options, work)?;
    let path = work.join(format!("results-{:016x}.ndjson", build.fingerprint));
    let mut results = Results::open(path, args.runs as usize)?;
    for &number in &only {
        if !build.sample.contains(&number) {
            let id = &mutations[number].id;
            return Err(format!("{id} is not in this sample; pass the --count and --sample-seed of its report").into());
        }
        results.forget(number);
    }
    let mut numbers = build.sample.clone();
    numbers.retain(|number| {
        if only.is_empty() { build.sample[usize::from(args.skip)] <= *number } else { only.contains(number) }
    });
    let results = Mutex::new(results);
    let names: Vec<String> = mutations.iter().map(Mutation::to_string).collect();
    let seeds = run_all(&numbers, &names, args, &results)?;

    let results = lock(&results);
    let failed: Vec<u64> =
        results.baselines(&seeds).filter(|it| it.run.failure.is_some()).map(|it| it.run.seed).collect();
    if failed.len() as u64 == seeds.end - seeds.start {
        return Err(
            format!("every seed fails without a mutation; see `{} fuzz`", simulator::program(work).display()).into()
        );
    }
    numbers.sort_by_key(|&number| (&mutations[number].source.path, mutations[number].site.line));
    let outcomes: Vec<_> = numbers.iter().map(|&number| (&*names[number], results.outcome(number, &seeds))).collect();
    print!("{}", listing(&outcomes));
    if !failed.is_empty() {
        println!("WARNING: these seeds fail without a mutation, and were not used: {failed:?}");
    }
    if only.is_empty() {
        let dropped = build.sample.last().map_or(0, |last| last + 1 - build.sample.len());
        println!(
            "Sample {}: {} of {} mutations, after {} that were skipped; {dropped} more did not compile.",
            args.sample_seed,
            numbers.len(),
            mutations.len(),
            args.skip
        );
        println!("Seeds {seeds:?} of the default profile, and at most {} runs of each mutation.", args.runs);
        print!("{}", score(&Vec::from_iter(outcomes.into_iter().map(|(_, outcome)| outcome))));
    }
    for number in only {
        let id = &mutations[number].id;
        let program = simulator::program(work);
        println!("To use any simulator command with {id}: EVENKEEL_MUTATION={number} {} ...", program.display());
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Executes the runs that are missing from `results`, until all mutations are decided. Returns the seeds that it used.
fn run_all(numbers: &[usize], names: &[String], args: &Args, results: &Mutex<Results>) -> Result<Range<u64>> {
    let options = &args.options;
    let work = Path::new(WORK);
    let all = options.seeds();
    let mut seeds = all.start..all.start;
    let mut open = numbers.to_vec();
    while seeds.end < all.end && !open.is_empty() {
        let batch = seeds.end..all.end.min(seeds.end + BATCH_SEEDS);
        seeds.end = batch.end;
        let missing: Vec<u64> = batch.clone().filter(|&seed| lock(results).get(None, seed).is_none()).collect();
        eprintln!("seeds {seeds:?} of {all:?}: {} of {} mutations are undecided", open.len(), numbers.len());
        in_parallel(&missing, options.jobs(), |&seed, directory| {
            let baseline = Trial::run(work, directory, &[], &Run { seed, ..Run::default() })?;
            lock(results).add(baseline)
        })?;
        in_parallel(&Vec::from_iter(batch), options.jobs(), |&seed, directory| {
            let baseline = lock(results).get(None, seed).cloned().expect("every seed of the batch has a baseline");
            let groups = lock(results).groups(&open, &seeds, seed, args.group.into());
            for mut group in groups {
                group.retain(|&number| !lock(results).is_decided(number, &seeds));
                if group.is_empty() {
                    continue;
                }
                for trial in trials::bisect(&group, &mut |group| Trial::run(work, directory, group, &baseline))? {
                    if let (Some(failure), Some(number)) = (&trial.run.failure, trial.mutation) {
                        // A run that ends without a verdict may be the victim of an overloaded machine.
                        if failure.signature == "error" {
                            confirm(work, directory, &baseline)?;
                        }
                        eprintln!("  killed by {}, seed {seed}: {}", failure.signature, names[number]);
                    }
                    lock(results).add(trial)?;
                }
            }
            Ok(())
        })?;
        open.retain(|&number| !lock(results).is_decided(number, &seeds));
    }
    Ok(seeds)
}

/// Fails unless a baseline can still be reproduced.
fn confirm(work: &Path, directory: &Path, baseline: &Run) -> Result<()> {
    if Trial::run(work, directory, &[], baseline)?.run.hash == baseline.hash {
        return Ok(());
    }
    Err(format!("seed {} no longer repeats its run without a mutation; check the machine's load", baseline.seed).into())
}

/// Calls `task` for each item on `jobs` threads, each of which has a directory of its own. Stops at the first error.
fn in_parallel<T: Sync>(items: &[T], jobs: usize, task: impl Fn(&T, &Path) -> Result<()> + Sync) -> Result<()> {
    let queue = Mutex::new(items.iter());
    let worker = |job: usize| -> Result<()> {
        let directory = Path::new(WORK).join(format!("job-{job}"));
        let mut items = std::iter::from_fn(|| lock(&queue).next());
        items.try_for_each(|item| task(item, &directory)).inspect_err(|_| *lock(&queue) = [].iter())
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|job| scope.spawn(move || worker(job))).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })
}

/// The classes of the report. [`class`] returns an index into this list.
const CLASSES: [&str; 5] =
    ["Killed", "Unchanged", "Not reached", "Survived with the same hashes", "Survived with a different hash"];

fn class(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Killed { .. } => 0,
        Outcome::Unchanged { .. } => 1,
        Outcome::NotReached => 2,
        Outcome::Survived { changed, .. } if changed.is_empty() => 3,
        Outcome::Survived { .. } => 4,
    }
}

/// Lists the mutations by class.
fn listing(outcomes: &[(&str, Outcome)]) -> String {
    let line = |(name, outcome): &(&str, Outcome)| match outcome {
        Outcome::Killed { check, seed, runs } => format!("  {name} ({check}; seed {seed}, run {runs})\n"),
        Outcome::Survived { runs, changed } => match changed.first() {
            Some(seed) => format!("  {name} (changed {} of {runs} runs, first seed {seed})\n", changed.len()),
            None => format!("  {name} (runs: {runs})\n"),
        },
        Outcome::Unchanged { runs } => format!("  {name} (runs that reached it: {runs})\n"),
        Outcome::NotReached => format!("  {name}\n"),
    };
    let section = |(index, title): (usize, &str)| {
        let lines: String = outcomes.iter().filter(|(_, outcome)| class(outcome) == index).map(line).collect();
        (!lines.is_empty()).then(|| format!("{title}:\n{lines}\n"))
    };
    CLASSES.into_iter().enumerate().filter_map(section).collect()
}

/// Counts the classes, and computes the score.
fn score(outcomes: &[Outcome]) -> String {
    let counts: [usize; 5] = std::array::from_fn(|index| outcomes.iter().filter(|it| class(it) == index).count());
    let rows: String =
        CLASSES.iter().zip(counts).map(|(title, count)| format!("| {title:<30} | {count:>9} |\n")).collect();
    let [killed, unchanged, _, same_hashes, _] = counts;
    let share = |total: usize| format!("{killed} of {total} killed, or {}", percent(killed, total));
    format!(
        "\n| Result                         | Mutations |\n|--------------------------------|----------:|\n{rows}\n\
         Mutation score: {}. It counts all mutations except the unchanged ones.\n\
         Without the survivors that changed no hash: {}.\n",
        share(outcomes.len() - unchanged),
        share(outcomes.len() - unchanged - same_hashes),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreached_mutations_and_all_survivors_lower_the_score() {
        let text = score(&[
            Outcome::Killed { check: "ledger".to_owned(), seed: 0, runs: 1 },
            Outcome::Unchanged { runs: 1 },
            Outcome::NotReached,
            Outcome::Survived { runs: 1, changed: Vec::new() },
            Outcome::Survived { runs: 1, changed: vec![0] },
        ]);
        assert!(text.contains("Mutation score: 1 of 4 killed, or 25.0%."), "{text}");
        assert!(text.contains("changed no hash: 1 of 3 killed, or 33.3%."), "{text}");
    }
}
