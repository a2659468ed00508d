//! Coverage-guided search, in which every second run repeats an earlier scenario with another seed.
//!
//! A run depends only on sequence numbers, never on the order in which runs finish. Run `n` uses the coverage of
//! exactly the runs up to `n - WINDOW`, even if later ones have already finished. The same seeds therefore produce the
//! same runs at any degree of parallelism, and a search can be repeated.

use std::collections::BTreeMap;

use evenkeel_scenario::cluster::MutantList;

use super::{Corpus, Draft, Profile, draft};

/// The maximum number of runs in flight. A run uses only the coverage of runs that are at least this far before it.
pub const WINDOW: u64 = 32;

/// A run of a guided search.
#[derive(Clone, Debug, PartialEq)]
pub struct Guided {
    /// The sequence number of the run, starting at 0.
    pub number: u64,
    /// The scenario to run.
    pub draft: Draft,
    /// Whether the scenario is an earlier one, in which case its seed alone does not reproduce it.
    pub is_child: bool,
}

/// The state of a guided search.
#[derive(Debug)]
pub struct Guide<'a> {
    profile: &'a Profile,
    mutants: &'a MutantList,
    corpus: Corpus,
    /// The number of the next run.
    next: u64,
    /// The finished runs that are not in the corpus yet, with their coverage points.
    ended: BTreeMap<u64, (Draft, Vec<u32>)>,
    /// The first run that is not in the corpus.
    taken: u64,
}

impl<'a> Guide<'a> {
    /// Starts a search from an existing corpus.
    pub fn new(profile: &'a Profile, mutants: &'a MutantList, corpus: Corpus) -> Guide<'a> {
        Guide { profile, mutants, corpus, next: 0, ended: BTreeMap::new(), taken: 0 }
    }

    /// Returns the next run, or `None` if an earlier run must finish first. `seed` must not have been used before.
    ///
    /// Every second run is newly generated. The sequence number decides which, because the seeds of a shard may all be
    /// even.
    pub fn next(&mut self, seed: u64) -> Option<Guided> {
        while self.taken + WINDOW <= self.next {
            self.take()?;
        }
        let number = self.next;
        self.next += 1;
        let fresh = draft(self.profile, seed, self.mutants);
        let child = (number % 2 == 1).then(|| self.corpus.child(seed, &fresh)).flatten();
        let is_child = child.is_some();
        Some(Guided { number, draft: child.unwrap_or(fresh), is_child })
    }

    /// Records that a run has finished, with the coverage points that it reached.
    pub fn ended(&mut self, run: Guided, points: &[u32]) {
        self.ended.insert(run.number, (run.draft, points.to_owned()));
    }

    /// Returns the corpus that the next run may use.
    pub fn corpus(&self) -> &Corpus {
        &self.corpus
    }

    /// Adds the remaining finished runs to the corpus and returns it. No run may be started afterwards.
    pub fn finish(&mut self) -> &Corpus {
        while self.take().is_some() {}
        &self.corpus
    }

    /// Adds the next run to the corpus, if it has finished.
    fn take(&mut self) -> Option<()> {
        let (draft, points) = self.ended.remove(&self.taken)?;
        self.corpus.add(&draft, &points);
        self.taken += 1;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fake coverage points, which are equal for equal runs.
    fn points(run: &Guided) -> Vec<u32> {
        let text = run.draft.text();
        vec![run.draft.steps.len() as u32, 1_000 + text.len() as u32 / 50]
    }

    /// Runs a search with `parallel` runs in flight. `choose` selects the run that finishes next.
    fn search(seeds: impl Iterator<Item = u64>, parallel: usize, choose: fn(usize) -> usize) -> Vec<Guided> {
        let mutants = MutantList::default();
        let mut guide = Guide::new(Profile::find("default").unwrap(), &mutants, Corpus::default());
        let (mut seeds, mut in_flight, mut all) = (seeds.peekable(), Vec::new(), Vec::new());
        loop {
            while in_flight.len() < parallel
                && let Some(run) = seeds.peek().and_then(|seed| guide.next(*seed))
            {
                seeds.next();
                all.push(run.clone());
                in_flight.push(run);
            }
            if in_flight.is_empty() {
                return all;
            }
            let run = in_flight.remove(choose(in_flight.len()));
            let points = points(&run);
            guide.ended(run, &points);
        }
    }

    #[test]
    fn the_same_seeds_give_the_same_runs_whichever_ends_first() {
        let alone = search(0..160, 1, |_| 0);
        assert!(alone.iter().filter(|run| run.is_child).count() > 40, "there are children");
        for (parallel, choose) in [(2, (|count| count - 1) as fn(usize) -> usize), (7, |count| count / 2), (50, |_| 0)]
        {
            assert!(search(0..160, parallel, choose) == alone, "{parallel} at once");
        }
    }

    #[test]
    fn half_of_every_shard_is_fresh() {
        for (index, of) in [(0, 1), (0, 2), (1, 2), (0, 3), (2, 3), (3, 4)] {
            let runs = search((0..160 * of).filter(|seed| seed % of == index), 2, |_| 0);
            let (fresh, made) = runs.iter().partition::<Vec<_>, _>(|run| run.number % 2 == 0);
            assert!((fresh.len(), made.len()) == (80, 80) && fresh.iter().all(|run| !run.is_child), "{index}/{of}");
            let children = made.iter().filter(|run| run.is_child).count();
            assert!(children > 40, "{children} children in shard {index}/{of}");
        }
    }
}
