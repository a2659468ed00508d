//! The corpus of a guided search: the scenarios that reached new coverage.
//!
//! The search runs those with the rarest coverage again, with other seeds. It changes nothing else, so it cannot produce a
//! combination that the generator excludes.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_scenario::Scenario;
use serde::{Deserialize, Serialize};

use super::choice::Choices;
use super::draft::Draft;

/// The maximum number of entries. The oldest entry is evicted first.
const ENTRIES_MAX: usize = 2_000;
/// The tournament size: a parent is the entry with the rarest coverage among this many random entries.
const TOURNAMENT: usize = 4;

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

    /// Returns a corpus entry with the seed and the mutants of `fresh`. Returns `None` if the corpus is empty, or if the entry
    /// comes from a build whose scenarios are not valid in this one.
    pub fn child(&self, number: u64, fresh: &Draft) -> Option<Draft> {
        let parent = &self.pick("parent", &mut Choices::new(number, "corpus"))?.draft;
        let mut child = Draft { name: format!("{}-child", fresh.name), seed: fresh.seed, ..parent.clone() };
        child.cluster.copy("mutants", &fresh.cluster);
        Scenario::parse(&child.text(), &child.name).ok().map(|_| child)
    }

    fn pick(&self, label: &str, choices: &mut Choices) -> Option<&Entry> {
        let last = self.entries.len().checked_sub(1)? as u64;
        let rarity = |entry: &&Entry| entry.own.iter().map(|point| self.hits[point]).min();
        let drawn = (0..TOURNAMENT).map(|_| &self.entries[choices.range(label, 0, last) as usize]);
        drawn.min_by_key(rarity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{Profile, draft};
    use evenkeel_scenario::Selector::All;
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
    fn a_child_differs_from_its_parent_only_in_its_name_and_its_seed() {
        let mut corpus = Corpus::default();
        assert!(corpus.child(0, &fresh(0)).is_none());
        corpus.add(&fresh(1), &[1]);
        let child = corpus.child(7, &fresh(7)).expect("the corpus has an entry");
        assert_eq!(child, Draft { name: "default-7-child".into(), seed: 7, ..fresh(1) });
    }
}
