//! The corpus of a guided search: the scenarios that reached new coverage, and the mutations that derive new scenarios
//! from them.
//!
//! Half of all runs use newly generated scenarios, so that the search does not get stuck near what it already knows. A
//! mutation produces an ordinary scenario, which is discarded if it is invalid. Mutations keep a run recoverable: they
//! never copy steps that change the membership.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_scenario::Scenario;
use evenkeel_scenario::Selector::{All, Leader, Minority, Random};
use serde::{Deserialize, Serialize};

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::exclusions::reconcile;
use super::load;
use super::scenario::{IDLE, quiesce_ms, timed_verbs, until_ms};
use super::value::ms;
use super::verb::Verb;

/// The maximum number of entries. The oldest entry is evicted first.
const ENTRIES_MAX: usize = 2_000;
/// The tournament size: a parent is the entry with the rarest coverage among this many random entries.
const TOURNAMENT: usize = 4;
/// The maximum number of mutations applied to one scenario.
const MUTATIONS_MAX: u64 = 4;
/// The verbs of the steps that a mutation may copy.
const COPIED: &[Verb] = &[
    Verb::Cut,
    Verb::Slow,
    Verb::Drop,
    Verb::Dup,
    Verb::Reorder,
    Verb::Reset,
    Verb::Restart,
    Verb::Pause,
    Verb::Stall,
    Verb::Disk,
    Verb::Clock,
    Verb::Swizzle,
    Verb::Transfer,
    Verb::Compact,
    Verb::Defrag,
    Verb::CutClients,
    Verb::SlowClients,
    Verb::ResetClients,
];

/// The coverage that a search has reached, and the scenarios that reached it first.
#[derive(Clone, Debug, Default)]
pub struct Corpus {
    /// The number of runs that reached each coverage point.
    hits: BTreeMap<u32, u32>,
    entries: Vec<Entry>,
}

/// A scenario that reached new coverage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    draft: Draft,
    /// The coverage points that it reached first.
    own: Vec<u32>,
}

impl Corpus {
    /// Records the coverage of a run. Keeps its scenario, and returns true, if it reached a new coverage point.
    pub fn add(&mut self, draft: &Draft, points: &[u32]) -> bool {
        let mut own = Vec::new();
        for point in points {
            let hits = self.hits.entry(*point).or_default();
            *hits += 1;
            if *hits == 1 {
                own.push(*point);
            }
        }
        self.keep(Entry { draft: draft.clone(), own })
    }

    fn keep(&mut self, entry: Entry) -> bool {
        if entry.own.is_empty() {
            return false;
        }
        if self.entries.len() == ENTRIES_MAX {
            self.entries.remove(0);
        }
        self.entries.push(entry);
        true
    }

    /// Merges the corpus of another search. Keeps only the scenarios that reached a point that is new to this corpus.
    pub fn merge(&mut self, hits: &BTreeMap<u32, u32>, entries: impl IntoIterator<Item = Entry>) {
        let known: BTreeSet<u32> = self.hits.keys().copied().collect();
        for (point, count) in hits {
            *self.hits.entry(*point).or_default() += count;
        }
        for Entry { draft, own } in entries {
            let own = own.into_iter().filter(|point| !known.contains(point) && hits.contains_key(point)).collect();
            self.keep(Entry { draft, own });
        }
    }

    /// The number of runs that reached each coverage point.
    pub fn hits(&self) -> &BTreeMap<u32, u32> {
        &self.hits
    }

    /// The scenarios, the oldest first.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The number of distinct coverage points reached so far.
    pub fn points(&self) -> usize {
        self.hits.len()
    }

    /// Mutates a corpus entry into a new scenario. `fresh` supplies the parts that do not come from a parent. Returns
    /// `None` if the corpus is empty or the result is invalid.
    pub fn child(&self, number: u64, fresh: &Draft) -> Option<Draft> {
        let choices = &mut Choices::new(number, "corpus");
        let parent = &self.pick("parent", choices)?.draft;
        let other = &self.pick("other", choices)?.draft;
        let mut child = parent.clone();
        if choices.chance("seed", 0.5) {
            child.seed = fresh.seed;
        }
        for round in 0..choices.range("mutations", 1, MUTATIONS_MAX) {
            mutate(&mut child, other, fresh, &format!("{round}"), choices);
        }
        child.name = format!("{}-child", fresh.name);
        // Use the mutants of this search, even if a parent comes from a search with other mutants.
        child.cluster.copy("mutants", &fresh.cluster);
        let idle = child.expects.iter_mut().find(|expect| expect.is("id", IDLE))?;
        let within_ms = idle.millis("within")?;
        let until_ms = until_ms(&child.steps).unwrap_or_default();
        *idle = load::minimum(&child.clients, &child.cluster, &timed_verbs(&child.steps), until_ms, within_ms);
        reconcile(&mut child);
        Scenario::parse(&child.text(), &child.name).ok().map(|_| child)
    }

    fn pick(&self, label: &str, choices: &mut Choices) -> Option<&Entry> {
        let last = self.entries.len().checked_sub(1)? as u64;
        let rarity = |entry: &&Entry| entry.own.iter().map(|point| self.hits[point]).min();
        let drawn = (0..TOURNAMENT).map(|_| &self.entries[choices.range(label, 0, last) as usize]);
        drawn.min_by_key(rarity)
    }
}

fn at(step: &Table) -> Option<f64> {
    step.millis("at")
}

fn is_quiesce(step: &Table) -> bool {
    step.does(Verb::Quiesce)
}

fn mutate(draft: &mut Draft, other: &Draft, fresh: &Draft, label: &str, choices: &mut Choices) {
    let end_ms = quiesce_ms(&draft.steps, "at").unwrap_or(f64::MAX);
    let label = |what: &str| format!("{label}/{what}");
    let timed: Vec<usize> = (0..draft.steps.len())
        .filter(|index| at(&draft.steps[*index]).is_some() && !is_quiesce(&draft.steps[*index]))
        .collect();
    let chosen = (!timed.is_empty()).then(|| choices.pick(&label("step"), &timed));
    match (choices.range(&label("kind"), 0, 7), chosen) {
        // Move a step earlier or later.
        (0, Some(index)) => {
            let shift = choices.log(&label("shift"), 1.0, 2_000.0);
            let shift = if choices.chance(&label("back"), 0.5) { -shift } else { shift };
            let moved = at(&draft.steps[index]).unwrap_or(0.0) + shift;
            draft.steps[index].set("at", ms(moved.clamp(1.0, end_ms - 1.0)));
        }
        // Change the target of a step.
        (1, Some(index)) if draft.steps[index].has("node") && !draft.steps[index].has("change") => {
            let node = choices.pick(&label("node"), &[Leader, Random(1), Minority, All]);
            draft.steps[index].set("node", node);
        }
        // Duplicate a step.
        (2, Some(index)) if COPIED.iter().any(|verb| draft.steps[index].does(*verb)) => {
            let mut copy = draft.steps[index].clone();
            copy.remove("id");
            let moved = at(&copy).unwrap_or(0.0) + choices.log(&label("later"), 10.0, 3_000.0);
            copy.set("at", ms(moved.clamp(1.0, end_ms - 1.0)));
            draft.steps.insert(index, copy);
        }
        // Remove a step.
        (3, Some(index)) if !draft.steps[index].has("id") => _ = draft.steps.remove(index),
        // Crossover: keep this scenario's steps up to a random time, and use the other scenario's steps after it.
        (4, _) => {
            let cut = choices.unit(&label("cut")) * end_ms.min(12_000.0);
            let copied = |step: &&Table| {
                at(step).is_some_and(|at| cut <= at && at < end_ms)
                    && !step.has("id")
                    && COPIED.iter().any(|verb| step.does(*verb))
            };
            draft.steps.retain(|step| {
                step.has("id") || is_quiesce(step) || at(step).is_none_or(|at| at < cut) || !copied(&step)
            });
            draft.steps.extend(other.steps.iter().filter(copied).cloned());
        }
        // Change a cluster setting.
        (5, _) => {
            let knobs =
                ["snapshot_count", "snapshot_catchup", "segment_bytes", "snapshot_piece", "pre_vote", "tick_advance"];
            let key = choices.pick(&label("knob"), &knobs);
            draft.cluster.copy(key, &fresh.cluster);
        }
        // Use the other scenario's workload.
        (6, _) => draft.clients.clone_from(&other.clients),
        // Change the seed.
        _ => draft.seed = fresh.seed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{Profile, draft};
    use evenkeel_scenario::cluster::{MutantList, MutantSelection};

    fn fresh(seed: u64) -> Draft {
        draft(&Profile::default(), seed, &MutantList::default())
    }

    #[test]
    fn only_scenarios_with_new_coverage_are_kept() {
        let mut corpus = Corpus::default();
        assert!(corpus.add(&fresh(1), &[1, 2]));
        assert!(!corpus.add(&fresh(2), &[2]));
        assert!(corpus.add(&fresh(3), &[2, 9]));
        assert_eq!((corpus.entries.len(), corpus.points()), (2, 3));
        let mut other = Corpus::default();
        other.add(&fresh(4), &[9]);
        other.merge(corpus.hits(), corpus.entries().to_vec());
        assert_eq!((other.entries.len(), other.points(), other.hits[&9]), (2, 3, 2));
        other.merge(corpus.hits(), corpus.entries().to_vec());
        assert_eq!((other.entries.len(), other.hits[&2]), (2, 6));
    }

    #[test]
    fn children_have_the_mutants_of_their_own_search() {
        fn with(seed: u64) -> Draft {
            draft(&Profile::default(), seed, &MutantList(vec![MutantSelection::new("canary", All)]))
        }
        for (parents, child_of) in [(with as fn(u64) -> Draft, fresh as fn(u64) -> Draft), (fresh, with)] {
            let mut corpus = Corpus::default();
            (0..20).for_each(|seed| _ = corpus.add(&parents(seed), &[seed as u32]));
            let mut children = (100..200).filter_map(|number| corpus.child(number, &child_of(number)));
            assert!(children.all(|child| child.cluster.get("mutants") == child_of(0).cluster.get("mutants")));
        }
    }

    #[test]
    fn children_are_scenarios_that_lose_no_more_disks_than_their_parents() {
        let mut corpus = Corpus::default();
        assert!(corpus.child(0, &fresh(0)).is_none());
        for seed in 0..60 {
            corpus.add(&fresh(seed), &[seed as u32]);
        }
        let children: Vec<Draft> = (100..400).filter_map(|number| corpus.child(number, &fresh(number))).collect();
        assert!(children.len() > 200, "{} of 300 are scenarios", children.len());
        assert!(children.iter().all(|child| child.replaced_voters() <= 1));
        assert!(children.iter().all(|child| child.steps.iter().filter(|step| is_quiesce(step)).count() == 1));
    }
}
