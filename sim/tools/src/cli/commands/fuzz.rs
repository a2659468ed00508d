//! `sim fuzz` runs generated scenarios, and `sim generate` prints one.
//!
//! A fuzzing run, which the code calls a campaign, covers a range of seeds. Shard I of N takes the seeds whose
//! remainder modulo N is I. The shards are therefore disjoint and complete, and their merged result files equal that of
//! an unsharded campaign. Results are written in seed order, so they do not depend on the number of parallel runs.
//!
//! The first Ctrl-C prints the results so far, and a second one exits immediately.

mod first;
mod keep;
mod output_dir;

use std::cell::RefCell;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use evenkeel_scenario::Scenario;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::interrupt;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::record::{RunReport, World};
use keep::{First, ResultWriter};

use crate::cli::args::{self, Guided, Mutants, Parallel};
use crate::cli::output::campaign;
use crate::cli::output::progress::Progress;
use crate::generate::{Draft, Profile, draft};
use crate::runner::order::InOrder;
use crate::runner::plan;
use crate::runner::pool::{Generated, run_generated};
use crate::runner::repro_file::Build;
use crate::search::repeats::Origin;
use crate::search::result::{Campaign, Line, Summary};
use crate::search::result_footer::{self, EndReason, Footer};
use crate::search::unfinished::Unfinished;

/// The number of seeds if neither `--seeds` nor `--minutes` is given.
const SEEDS: u64 = 1_000;
/// The number of seeds with `--minutes`, which no time limit can exhaust. It is also the maximum of `--first`.
const SEEDS_MAX: u64 = 1 << 48;
/// The maximum number of shards.
const SHARDS_MAX: u64 = 1 << 20;
/// The maximum number of failure signatures that one campaign shrinks.
const SHRUNK_MAX: u64 = 16;
/// The maximum number of runs that have started but whose results are not yet processed in seed order.
const OPEN_MAX: u64 = 1_024;

/// One shard of a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    index: u64,
    of: u64,
}

impl Shard {
    /// The first seed of this shard that is at least `seed`.
    fn first_from(self, seed: u64) -> u64 {
        seed + (self.index + self.of - seed % self.of) % self.of
    }

    /// The number of `seeds` that belong to this shard.
    fn count(self, seeds: &Range<u64>) -> u64 {
        seeds.end.saturating_sub(self.first_from(seeds.start)).div_ceil(self.of)
    }
}

/// Parses `I/N`, where I starts at 0.
fn shard(text: &str) -> Result<Shard, String> {
    let bad = || "expected I/N, with I from 0 to N-1".to_owned();
    let (index, of) = text.split_once('/').ok_or_else(bad)?;
    let shard = Shard { index: index.parse().map_err(|_| bad())?, of: of.parse().map_err(|_| bad())? };
    if shard.index < shard.of && shard.of <= SHARDS_MAX { Ok(shard) } else { Err(bad()) }
}

/// Arguments that control the scenario generator.
#[derive(clap::Args, Debug)]
pub struct Source {
    /// Generator profile, which determines the kind of scenarios
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = Profile::find)]
    profile: &'static Profile,
    #[command(flatten)]
    mutants: Mutants,
}

/// Arguments of `sim fuzz`.
#[derive(clap::Args, Debug)]
pub struct FuzzArgs {
    #[command(flatten)]
    source: Source,
    /// Number of seeds to run, or the seeds from A up to, but not including, B (default: 1000, unless --minutes is given)
    #[arg(long, value_name = "N|A..B", conflicts_with = "minutes", value_parser = args::seed_range)]
    seeds: Option<Range<u64>>,
    /// First seed to run
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=SEEDS_MAX))]
    first: u64,
    /// Keep running seeds for this many minutes
    #[arg(long, value_name = "M", value_parser = args::minutes)]
    minutes: Option<Duration>,
    #[command(flatten)]
    parallel: Parallel,
    /// Run only shard I of N, where I starts at 0
    #[arg(long, value_name = "I/N", value_parser = shard, default_value = "0/1")]
    shard: Shard,
    /// Directory for results.ndjson and the failing scenarios
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Time limit for shrinking the first failure of each kind, in addition to --minutes; 0 disables shrinking
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = args::seconds)]
    shrink_seconds: u64,
    /// Stop at the first failure
    #[arg(long)]
    stop: bool,
    #[command(flatten)]
    guided: Guided,
}

impl FuzzArgs {
    /// The seeds of all shards.
    fn seeds(&self) -> Range<u64> {
        let seeds = self.seeds.clone().unwrap_or(0..if self.minutes.is_some() { SEEDS_MAX } else { SEEDS });
        self.first.saturating_add(seeds.start)..self.first.saturating_add(seeds.end)
    }
}

/// Runs a campaign. Returns true if no run failed and the campaign was not interrupted.
pub fn fuzz(args: &FuzzArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mutants = plan::mutants(&args.source.mutants.names, world)?;
    if 0 < args.first && args.seeds().start != args.first {
        return Err(Error::Usage("both --first and the range in --seeds set the first seed: omit --first".to_owned()));
    }
    if SEEDS_MAX < args.seeds().start {
        return Err(Error::Usage(format!("the first seed must be at most {SEEDS_MAX}")));
    }
    let profile = args.source.profile;
    args.guided.warn();
    let keep = ResultWriter::begin(args.out.as_deref())?;
    Build::current(); // Capture the build information now; the sources may change before a failure occurs.
    Origin::here(); // Hash the binary now, so that it does not delay runs later.
    interrupt::install_handler()?;

    let search = RefCell::new(Search::new(args, keep));
    let make = |job: &Job| {
        let draft = draft(profile, job.seed, &mutants);
        Generated { scenario: validated(&draft, world).unwrap_or_else(|message| panic!("{message}")), seed: draft.seed }
    };
    let name = |job: &Job| (format!("{}-{}", profile.name, job.seed), job.seed);
    let fresh = |seed: u64| draft(profile, seed, &mutants);
    loop {
        let jobs = std::iter::from_fn(|| search.borrow_mut().next());
        let ended = |job, report| search.borrow_mut().ended(job, report, fresh);
        run_generated(jobs, args.parallel.jobs(), make, name, world, ended);
        // The search pauses when a failure needs shrinking. If none does, the search is finished.
        if !search.borrow_mut().shrink(world) {
            break;
        }
    }
    let mut search = search.into_inner();
    search.progress.clear();
    let is_cut = search.is_cut;
    if is_cut {
        note(format_args!("interrupted: showing the results of {} runs", search.summary.sums().runs));
    }
    search.save()?;
    campaign::tell(&search.summary, world, Some(search.explored()), out)?;
    search.keep.tell(out)?;
    search.unfinished.give_up(&format!("profile {}", profile.name))?;
    Ok(search.summary.sums().failed == 0 && !is_cut)
}

/// Validates a generated scenario as `run` and `lint` validate a file.
fn validated(draft: &Draft, world: &World) -> Result<Scenario, String> {
    plan::lint(&draft.text(), &draft.name, world).map_err(|problems| {
        format!("the generator produced an invalid scenario, which is a bug:\n{}", plan::render_problems(&problems))
    })
}

/// A run to execute.
struct Job {
    number: u64,
    seed: u64,
}

/// A campaign in progress.
struct Search<'a> {
    args: &'a FuzzArgs,
    campaign: Campaign,
    start: Instant,
    /// Time spent shrinking.
    shrinking: Duration,
    limit: Option<Duration>,
    /// The seeds that have not been started.
    seeds: Range<u64>,
    order: InOrder<(Job, RunReport)>,
    keep: ResultWriter,
    summary: Summary,
    progress: Progress,
    /// Failures waiting to be shrunk. No new run starts while there are any.
    first: Vec<First>,
    /// The number of failures shrunk so far.
    shrunk: u64,
    over: bool,
    /// Whether a signal interrupted the campaign before its last seed.
    is_cut: bool,
    unfinished: Unfinished,
    written: Result<(), Error>,
}

impl<'a> Search<'a> {
    fn new(args: &'a FuzzArgs, keep: ResultWriter) -> Search<'a> {
        let seeds = args.seeds();
        let total = if args.minutes.is_some() { 0 } else { args.shard.count(&seeds) };
        Search {
            args,
            campaign: Campaign {
                profile: args.source.profile.name.to_owned(),
                guided: false,
                mutants: args.source.mutants.names.join(","),
            },
            start: Instant::now(),
            shrinking: Duration::ZERO,
            limit: args.minutes,
            seeds,
            order: InOrder::default(),
            keep,
            summary: Summary::default(),
            progress: Progress::new("fuzzing", total),
            first: Vec::new(),
            shrunk: 0,
            over: false,
            is_cut: false,
            unfinished: Unfinished::default(),
            written: Ok(()),
        }
    }

    /// The next run, if one may begin now.
    fn next(&mut self) -> Option<Job> {
        let seed = self.args.shard.first_from(self.seeds.start);
        let is_late = self.limit.is_some_and(|limit| limit <= self.explored());
        let is_over = self.over || is_late || self.seeds.end <= seed;
        self.is_cut |= !is_over && interrupt::is_asked();
        if is_over || self.is_cut || !self.first.is_empty() || OPEN_MAX <= self.order.open() {
            return None;
        }
        self.seeds.start = seed + 1;
        Some(Job { number: self.order.begin(), seed })
    }

    /// Records a finished run. Results are processed in seed order.
    fn ended(&mut self, job: Job, report: RunReport, fresh: impl Fn(u64) -> Draft) {
        self.progress.step(!report.verdict.passed());
        self.unfinished.note(job.seed, &report);
        self.over |= self.unfinished.is_hopeless();
        self.order.put(job.number, (job, report));
        while let Some((job, report)) = self.order.pop() {
            let mut line = Line::of(&report, &self.campaign, job.seed);
            if self.written.is_ok() {
                match self.keep.line(&mut line, &report, || fresh(job.seed)) {
                    Ok(first) => self.first.extend(first.filter(|_| 0 < self.args.shrink_seconds)),
                    Err(error) => self.written = Err(error),
                }
            }
            self.over |= (self.args.stop && line.failure.is_some()) || self.written.is_err();
            self.summary.add(line).expect("a seed is run once");
        }
    }

    /// Shrinks the waiting failures. Returns true if there were any.
    fn shrink(&mut self, world: &World) -> bool {
        let began = Instant::now();
        let waiting = std::mem::take(&mut self.first);
        let is_any = !waiting.is_empty();
        for first in waiting {
            if self.shrunk == SHRUNK_MAX || interrupt::is_asked() {
                continue;
            }
            self.shrunk += 1;
            self.progress.clear();
            let time = Duration::from_secs(self.args.shrink_seconds);
            let told = first::shrunk(&first, time, self.args.parallel.jobs(), world);
            self.keep.told(&first.signature, told);
        }
        self.shrinking += began.elapsed();
        is_any
    }

    /// The elapsed time, excluding shrinking.
    fn explored(&self) -> Duration {
        self.start.elapsed().saturating_sub(self.shrinking)
    }

    /// The reason why the campaign ended.
    fn why(&self) -> EndReason {
        match (self.unfinished.is_hopeless(), self.over, self.limit) {
            (true, ..) => EndReason::GaveUp,
            (_, true, _) => EndReason::Failure,
            (_, _, Some(_)) => EndReason::Time,
            (_, _, None) => EndReason::Whole,
        }
    }

    /// Completes the result file, after the last run has finished.
    fn save(&mut self) -> Result<(), Error> {
        std::mem::replace(&mut self.written, Ok(()))?;
        let Shard { index, of } = self.args.shard;
        let shard = result_footer::Shard { campaign: self.campaign.clone(), first: self.args.seeds().start, of, index };
        let shards = Vec::from_iter((1 < of).then_some(shard));
        match self.is_cut {
            // Omit the closing line, so that `merge` reports the file as incomplete.
            true => self.keep.flush(),
            false => self.keep.close(Footer { ended: self.why(), runs: self.summary.sums().runs, shards }),
        }
    }
}

/// Arguments of `sim generate`.
#[derive(clap::Args, Debug)]
pub struct GenerateArgs {
    #[command(flatten)]
    source: Source,
    /// Seed from which to generate the scenario
    #[arg(long, value_name = "N")]
    seed: u64,
}

/// Prints the scenario of a seed.
pub fn print(args: &GenerateArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mutants = plan::mutants(&args.source.mutants.names, world)?;
    let draft = draft(args.source.profile, args.seed, &mutants);
    validated(&draft, world).map_err(Error::Usage)?;
    out.write_all(draft.text().as_bytes())?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_in_exactly_one_shard() {
        let shards: Vec<Shard> = (0..3).map(|index| shard(&format!("{index}/3")).unwrap()).collect();
        for seed in 0..100 {
            assert_eq!(shards.iter().filter(|shard| shard.first_from(seed) == seed).count(), 1, "{seed}");
            assert_eq!(shards.iter().map(|shard| shard.count(&(seed..seed + 40))).sum::<u64>(), 40, "{seed}");
            assert!(shards.iter().all(|shard| (seed..seed + 3).contains(&shard.first_from(seed))), "{seed}");
        }
        for bad in ["3/3", "1", "a/2", "1/0", "-1/2"] {
            assert!(shard(bad).is_err(), "{bad}");
        }
    }
}
