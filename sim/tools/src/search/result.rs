//! The results of a campaign: one JSON line for each run, independent of the machine and the shard.
//!
//! Lines from several files merge into one [`Summary`]. Their order does not matter, and a seed that was run twice
//! counts once. Only the CPU time may differ between two runs of a seed; it is summed but never compared.
//! [`super::repeats`] checks that such runs were identical.
//!
//! A summary does not store the lines, because a campaign may have a million of them, each several kilobytes long. To
//! plot coverage growth in seed order, it stores the first run that reached each coverage feature.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_scenario::renamed::FAILPOINTS;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::counters::{EXCUSED_BY, RULE};
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::{RunReport, Verdict};
use serde::{Deserialize, Serialize};

use super::repeats::Origin;

/// One run of a campaign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The campaign that the run belongs to.
    #[serde(flatten)]
    pub campaign: Campaign,
    /// The binary that executed the run.
    #[serde(flatten)]
    pub origin: Origin,
    /// The seed.
    pub seed: u64,
    /// The failure, or `None` if the run passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The path of its scenario file, relative to the result file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// Simulated time.
    pub simulated_ns: u64,
    /// CPU time of the run's process.
    pub cpu_ns: u64,
    /// Events in its log.
    pub events: u64,
    /// The hash of all events. Two runs are identical if their hashes are equal.
    #[serde(default)]
    pub hash: String,
    /// Acknowledged operations.
    pub operations: u64,
    /// The event kinds and failpoints that the run reached.
    pub seen: BTreeSet<String>,
    /// The observations that each rule has judged or excused, by the name of the counter without its prefix [`RULE`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rules: BTreeMap<String, u64>,
    /// The coverage features that the run reached; see `observe::coverage`.
    #[serde(default)]
    pub places: Vec<u32>,
}

/// The settings that, together with the seed, determine a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Campaign {
    /// The profile.
    pub profile: String,
    /// Whether the results are from the guided search of release 0.4.0 or earlier, where a seed alone does not reproduce a run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guided: bool,
    /// The enabled mutants, separated by commas.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mutants: String,
}

/// How a run failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Equal for failures of one kind.
    pub signature: String,
    /// The failure message.
    pub message: String,
}

impl Line {
    /// Builds the result line from a run's report.
    pub fn of(report: &RunReport, campaign: &Campaign, seed: u64) -> Line {
        Line {
            campaign: campaign.clone(),
            origin: Origin::here(),
            seed,
            failure: failure(&report.verdict),
            scenario: None,
            simulated_ns: report.simulated_ns,
            cpu_ns: report.cpu_ns,
            events: report.chain.events,
            hash: report.chain.hash.to_string(),
            operations: report.counters.get("operations").copied().unwrap_or(0),
            seen: report
                .counters
                .iter()
                .filter(|(name, count)| name.contains(' ') && !name.starts_with(RULE) && **count > 0)
                .map(|(name, _)| name.clone())
                .collect(),
            rules: (report.counters.iter())
                .filter_map(|(name, count)| Some((name.strip_prefix(RULE)?.to_owned(), *count)))
                .collect(),
            places: report.coverage.clone(),
        }
    }
}

/// The signature of runs that the simulator could not finish.
pub const UNFINISHED: &str = "error";

/// The failure of a verdict, if any.
pub fn failure(verdict: &Verdict) -> Option<Failure> {
    let message = match verdict {
        Verdict::Pass => return None,
        Verdict::Violation { message, .. } | Verdict::Panic { message, .. } | Verdict::Error { message } => message,
    };
    let signature = match Signature::of(verdict) {
        Some(signature) => signature.as_str().to_owned(),
        None => UNFINISHED.to_owned(),
    };
    Some(Failure { signature, message: message.clone() })
}

/// Identifies a run. Keys are ordered by campaign and then by seed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The campaign that the run belongs to.
    pub campaign: Rc<Campaign>,
    /// Its seed.
    pub seed: u64,
}

/// Failures of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Their signature.
    pub signature: String,
    /// How many runs failed like this.
    pub runs: u64,
    /// The first of them.
    pub first: Key,
    /// The file of its scenario.
    pub scenario: Option<String>,
    /// The failure message of the first run.
    pub message: String,
}

impl Group {
    /// The command that runs the first one again.
    pub fn again(&self) -> String {
        let Key { campaign, seed } = &self.first;
        match (campaign.guided, &self.scenario) {
            (true, Some(path)) => format!("{SIM} run {path}"),
            (true, None) => "(this run's scenario was not saved: repeat the guided search)".to_owned(),
            (false, _) => {
                let names = campaign.mutants.split(',').filter(|name| !name.is_empty());
                let mutants: String = names.map(|name| format!(" --mutant {name}")).collect();
                format!("{SIM} fuzz --profile {} --first {seed} --seeds 1{mutants}", campaign.profile)
            }
        }
    }
}

/// The sums of a campaign.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sums {
    /// Runs.
    pub runs: u64,
    /// Runs that failed.
    pub failed: u64,
    /// Simulated time.
    pub simulated_ns: u64,
    /// CPU time.
    pub cpu_ns: u64,
    /// Events.
    pub events: u64,
    /// Acknowledged operations.
    pub operations: u64,
}

/// The cumulative results of the first runs of a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct GrowthPoint {
    /// The number of runs.
    pub runs: usize,
    /// The number of coverage features reached.
    pub places: usize,
    /// Kinds of failures.
    pub failures: usize,
}

/// The observations of one rule of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts {
    /// Those that it has judged.
    pub judged: u64,
    /// Those that it has excused, by cause.
    pub excused: BTreeMap<String, u64>,
}

/// A campaign as a whole.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    runs: BTreeMap<Rc<Campaign>, BTreeSet<u64>>,
    sums: Sums,
    seen: BTreeMap<String, u64>,
    rules: BTreeMap<String, RuleCounts>,
    groups: BTreeMap<String, Group>,
    /// The first run that reached each coverage feature.
    places: BTreeMap<u32, Key>,
}

impl Summary {
    /// Adds a run and returns its key. If its seed was already added, returns the run as the error.
    pub fn add(&mut self, line: Line) -> Result<Key, Box<Line>> {
        let known = self.runs.get_key_value(&line.campaign).map(|(campaign, _)| campaign.clone());
        let campaign = known.unwrap_or_else(|| Rc::new(line.campaign.clone()));
        if !self.runs.entry(campaign.clone()).or_default().insert(line.seed) {
            return Err(Box::new(line));
        }
        let key = Key { campaign, seed: line.seed };
        self.sums.runs += 1;
        self.sums.simulated_ns += line.simulated_ns;
        self.sums.cpu_ns += line.cpu_ns;
        self.sums.events += line.events;
        self.sums.operations += line.operations;
        for name in line.seen {
            // The result files of earlier releases have the old names of failpoints.
            let point = name.strip_prefix("point ").map(|point| format!("point {}", FAILPOINTS.current(point)));
            let name = point.unwrap_or(name);
            *self.seen.entry(name).or_default() += 1;
        }
        for (name, count) in line.rules {
            match name.split_once(EXCUSED_BY) {
                Some((rule, cause)) => {
                    *self.rules.entry(rule.to_owned()).or_default().excused.entry(cause.to_owned()).or_default() +=
                        count;
                }
                None => self.rules.entry(name).or_default().judged += count,
            }
        }
        for place in line.places {
            let first = self.places.entry(place).or_insert_with(|| key.clone());
            if key < *first {
                *first = key.clone();
            }
        }
        self.failed(&key, line.failure, line.scenario);
        Ok(key)
    }

    /// Counts the failure of a second run of a seed that was already added.
    pub fn add_failure(&mut self, line: Line) {
        let key = Key { campaign: Rc::new(line.campaign), seed: line.seed };
        self.failed(&key, line.failure, line.scenario);
    }

    fn failed(&mut self, key: &Key, failure: Option<Failure>, scenario: Option<String>) {
        if let Some(Failure { signature, message }) = failure {
            self.sums.failed += 1;
            let runs = self.groups.get(&signature).map_or(0, |group| group.runs) + 1;
            let first = self.groups.get(&signature).is_none_or(|group| *key < group.first);
            match self.groups.get_mut(&signature) {
                Some(group) if !first => group.runs = runs,
                _ => {
                    let group = Group { runs, first: key.clone(), scenario, message, signature };
                    self.groups.insert(group.signature.clone(), group);
                }
            }
        }
    }

    /// The number of seeds missing between the first and last seed of each unguided campaign. Gaps mean that a shard
    /// ended early, or that several seed ranges were merged.
    pub fn missing(&self) -> u64 {
        let gaps = |(campaign, seeds): (&Rc<Campaign>, &BTreeSet<u64>)| match (seeds.first(), seeds.last()) {
            (Some(first), Some(last)) if !campaign.guided => last - first + 1 - seeds.len() as u64,
            _ => 0,
        };
        self.runs.iter().map(gaps).sum()
    }

    /// The sums.
    pub fn sums(&self) -> &Sums {
        &self.sums
    }

    /// The failures by signature, the most frequent first.
    pub fn groups(&self) -> Vec<&Group> {
        let mut groups: Vec<&Group> = self.groups.values().collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.runs));
        groups
    }

    /// The cumulative results in seed order, sampled at up to `moments` points.
    pub fn growth(&self, moments: usize) -> Vec<GrowthPoint> {
        fn sorted<'s>(firsts: impl Iterator<Item = &'s Key>) -> Vec<(&'s Campaign, u64)> {
            let mut firsts: Vec<_> = firsts.map(|key| (&*key.campaign, key.seed)).collect();
            firsts.sort_unstable();
            firsts
        }
        let places = sorted(self.places.values());
        let failures = sorted(self.groups.values().map(|group| &group.first));
        let runs: usize = self.runs.values().map(BTreeSet::len).sum();
        let every = runs.div_ceil(moments).max(1);
        let keys = self.runs.iter().flat_map(|(campaign, seeds)| seeds.iter().map(move |seed| (&**campaign, *seed)));
        let until = |firsts: &[(&Campaign, u64)], key: (&Campaign, u64)| firsts.partition_point(|first| *first <= key);
        let grown = |(number, key): (usize, (&Campaign, u64))| GrowthPoint {
            runs: number,
            places: until(&places, key),
            failures: until(&failures, key),
        };
        (1..).zip(keys).filter(|(number, _)| number % every == 0 || *number == runs).map(grown).collect()
    }

    /// The observations of each rule.
    pub fn rules(&self) -> &BTreeMap<String, RuleCounts> {
        &self.rules
    }

    /// The number of runs that reached each event kind and each failpoint.
    pub fn seen(&self) -> &BTreeMap<String, u64> {
        &self.seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(seed: u64, signature: Option<&str>) -> Line {
        let failure = signature.map(|text| Failure { signature: text.into(), message: format!("{text} {seed}") });
        Line {
            campaign: Campaign { profile: "p".into(), ..Campaign::default() },
            origin: Origin { program: "a".into() },
            seed,
            failure,
            scenario: None,
            simulated_ns: 5,
            cpu_ns: 1,
            events: 2,
            hash: format!("{seed:x}"),
            operations: 3,
            seen: [format!("event {}", seed % 2)].into(),
            rules: [("lease".to_owned(), 2), ("lease excused by fault".to_owned(), 1)].into(),
            places: vec![seed as u32 / 2],
        }
    }

    #[test]
    fn order_and_repetition_do_not_matter() {
        let lines = [line(3, Some("b")), line(1, None), line(2, Some("a")), line(4, Some("b"))];
        let mut there = Summary::default();
        let mut back = Summary::default();
        lines.iter().for_each(|line| assert!(there.add(line.clone()).is_ok()));
        lines.iter().rev().for_each(|line| assert!(back.add(line.clone()).is_ok()));
        assert_eq!(back.add(lines[0].clone()), Err(Box::new(lines[0].clone())));
        assert_eq!((back.missing(), back.sums().failed), (0, 3));
        assert_eq!((there.sums(), there.groups(), there.seen()), (back.sums(), back.groups(), back.seen()));
        let groups = there.groups();
        assert_eq!((groups[0].signature.as_str(), groups[0].runs, groups[0].first.seed), ("b", 2, 3));
        assert_eq!(groups[0].message, "b 3");
        assert_eq!(there.seen(), &[("event 0".to_owned(), 2), ("event 1".to_owned(), 2)].into());
        assert_eq!(there.rules()["lease"], RuleCounts { judged: 8, excused: [("fault".to_owned(), 4)].into() });
        let grown = |runs, places, failures| GrowthPoint { runs, places, failures };
        assert_eq!(there.growth(10), [grown(1, 1, 0), grown(2, 2, 1), grown(3, 2, 2), grown(4, 3, 2)]);
        assert_eq!(there.growth(2), [grown(2, 2, 1), grown(4, 3, 2)]);
        assert_eq!(back.growth(10), there.growth(10));
        back.add_failure(line(1, Some("c")));
        assert_eq!((back.sums().runs, back.sums().failed, back.groups().len()), (4, 4, 3));
        back.add(line(9, None)).expect("a new seed");
        assert_eq!(back.missing(), 4);
        assert_eq!(Summary::default().growth(10), []);
    }

    #[test]
    fn a_failure_names_a_command_that_plays_it() {
        let guided = Campaign { profile: "p".into(), guided: true, mutants: "a,b".into() };
        let seeds = Campaign { guided: false, ..guided.clone() };
        let path = Some("failures/x.toml");
        for (campaign, scenario, again) in [
            (&seeds, path, "cargo sim fuzz --profile p --first 7 --seeds 1 --mutant a --mutant b"),
            (&guided, path, "cargo sim run failures/x.toml"),
            (&guided, None, "(this run's scenario was not saved: repeat the guided search)"),
        ] {
            let mut summary = Summary::default();
            let line = Line { campaign: campaign.clone(), scenario: scenario.map(str::to_owned), ..line(7, Some("a")) };
            let text = serde_json::to_string(&line).unwrap();
            assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), line, "{text}");
            summary.add(line).expect("a new seed");
            assert_eq!(summary.groups()[0].again(), again);
        }
    }
}
