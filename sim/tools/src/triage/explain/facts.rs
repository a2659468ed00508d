//! Merges the repeated facts of a timeline and selects the most important ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::seconds;

/// If there are too many facts, this many sentences are reserved for summaries of the less important ones.
const SUMMARIES: usize = 3;
/// A fact of at least this weight splits the timeline: facts before it are not merged with facts after it.
const DIVIDES: u32 = 8;
/// If there are too many facts, those below this weight appear only in summaries.
const TOLD: u32 = 3;
/// Replaces `TOLD` for a run that passes.
const NOTABLE: u32 = 5;

/// Describes how a group of facts is merged into one sentence.
#[derive(Clone, Debug)]
pub(super) struct Group {
    /// Facts with the same key are merged.
    pub key: String,
    /// The template of the merged sentence. `{count}` is the number of facts, `{numbers}` is their range of numbers,
    /// and `{kinds}` is the count for each kind.
    pub many: String,
    /// The words that introduce `{numbers}`.
    pub noun: Noun,
}

/// The singular and plural form of the words that precede a number.
pub(super) type Noun = (&'static str, &'static str);

/// Something that happened, once or several times.
#[derive(Clone, Debug)]
pub(super) struct Fact {
    /// The number of its first event.
    pub n: u64,
    /// The times of the first and the last occurrence.
    pub at_ns: (u64, u64),
    /// The importance of the fact. Facts with a higher weight are selected first.
    pub weight: u32,
    /// The sentence, without its timestamp.
    pub text: String,
    /// The group that the fact is always merged with, within its part of the timeline.
    pub equal: Option<Group>,
    /// The broader group that the fact is merged with if there are too many facts.
    pub alike: Option<Group>,
    /// The number of occurrences.
    pub count: u64,
    /// The lowest and highest of the associated numbers, such as revisions.
    pub numbers: Option<(i64, i64)>,
    /// The number of occurrences of each kind.
    pub kinds: BTreeMap<&'static str, u64>,
}

impl Fact {
    fn add(&mut self, other: Fact, group: &Group) {
        self.at_ns.1 = self.at_ns.1.max(other.at_ns.1);
        self.weight = self.weight.max(other.weight);
        self.count += other.count;
        self.numbers = match (self.numbers, other.numbers) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (one, other) => one.or(other),
        };
        for (kind, count) in other.kinds {
            *self.kinds.entry(kind).or_default() += count;
        }
        let numbers = match self.numbers {
            Some((low, high)) if low < high => format!("{} {low} to {high}", group.noun.1),
            Some((one, _)) => format!("{} {one}", group.noun.0),
            None => String::new(),
        };
        let mut kinds: Vec<(&str, u64)> = self.kinds.iter().map(|(kind, count)| (*kind, *count)).collect();
        kinds.sort_by_key(|(_, count)| Reverse(*count));
        let kinds: Vec<String> = kinds.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let words = group.many.replace("{count}", &self.count.to_string());
        self.text = words.replace("{numbers}", &numbers).replace("{kinds}", &kinds.join(", "));
    }

    fn sentence(&self) -> String {
        match (seconds(self.at_ns.0), seconds(self.at_ns.1)) {
            (from, to) if from == to => format!("At {from} {}.", self.text),
            (from, to) => format!("From {from} to {to} {}.", self.text),
        }
    }
}

/// Selects the facts to report and returns at most `most` sentences in chronological order.
pub(super) fn chosen(mut facts: Vec<Fact>, passed: bool, most: usize) -> Vec<String> {
    facts.sort_by_key(|fact| fact.n);
    let mut facts = added_up(facts, |fact| fact.equal.clone(), true);
    if most < facts.len() {
        // Among facts of equal weight, prefer the later ones.
        facts.sort_by_key(|fact| (Reverse(fact.weight), Reverse(fact.n)));
        let least = if passed { NOTABLE } else { TOLD };
        let apart = facts.iter().take_while(|fact| least <= fact.weight).count().min(most - SUMMARIES);
        let mut rest = facts.split_off(apart);
        rest.sort_by_key(|fact| fact.n);
        let mut sums = added_up(rest, |fact| fact.alike.clone(), false);
        sums.sort_by_key(|fact| (Reverse(fact.weight), Reverse(fact.count)));
        sums.truncate(most - facts.len());
        facts.extend(sums);
        facts.sort_by_key(|fact| fact.n);
    }
    facts.iter().map(Fact::sentence).collect()
}

/// Merges the facts of each group into the first of them, and preserves the order.
fn added_up(facts: Vec<Fact>, group: impl Fn(&Fact) -> Option<Group>, divided: bool) -> Vec<Fact> {
    let mut out: Vec<Fact> = Vec::new();
    let mut open: BTreeMap<String, usize> = BTreeMap::new();
    for fact in facts {
        if divided && DIVIDES <= fact.weight {
            open.clear();
        }
        let Some(group) = group(&fact) else {
            out.push(fact);
            continue;
        };
        match open.get(&group.key) {
            Some(place) => out[*place].add(fact, &group),
            None => {
                open.insert(group.key, out.len());
                out.push(fact);
            }
        }
    }
    out
}
