//! The closing line of a result file. It records why the campaign or shard ended, which shards the file covers, and the
//! number of runs.
//!
//! A file without a closing line comes from a process that was killed or is still running. Its results are valid but
//! incomplete.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::result::Campaign;

/// The prefix that distinguishes a closing line from the line of a run.
const BEGINNING: &str = "{\"ended\":";

/// Why a part came to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EndReason {
    /// All its seeds were run.
    Whole,
    /// Its time limit was reached.
    Time,
    /// It stopped at the first failure, because of `--stop`.
    Failure,
    /// Too many consecutive runs could not be finished.
    GaveUp,
    /// It was merged from parts that were all complete.
    Merged,
}

/// Identifies one shard of a campaign.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shard {
    /// The campaign.
    pub campaign: Campaign,
    /// The first seed of the whole campaign.
    pub first: u64,
    /// The number of shards.
    pub of: u64,
    /// The index of this shard, starting at 0.
    pub index: u64,
}

/// The closing line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Footer {
    /// Why the part ended.
    pub ended: EndReason,
    /// The number of runs before this line.
    pub runs: u64,
    /// The shards that the runs belong to, if the campaign is sharded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<Shard>,
}

impl Footer {
    /// Parses `line` if it is a closing line.
    pub fn read(line: &str) -> Option<Result<Footer, serde_json::Error>> {
        line.starts_with(BEGINNING).then(|| serde_json::from_str(line))
    }
}

/// A sequence of runs in a file, and its closing line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The number of runs.
    pub runs: u64,
    /// The line that follows them.
    pub closing: Option<Footer>,
}

impl Part {
    /// A warning if the part is incomplete.
    pub fn told(&self) -> Option<String> {
        let Part { runs, closing } = self;
        match closing {
            None => Some(format!("ended early, after {runs} runs (no closing line): rerun it")),
            Some(closing) if closing.runs != *runs => {
                Some(format!("contains {runs} runs, but its closing line counts {}", closing.runs))
            }
            Some(Footer { ended: EndReason::Failure, .. }) => {
                Some(format!("stopped at a failure, after {runs} runs (--stop)"))
            }
            Some(Footer { ended: EndReason::GaveUp, .. }) => {
                Some(format!("was aborted after {runs} runs, because runs could not be finished: rerun it"))
            }
            Some(Footer { ended: EndReason::Whole | EndReason::Time | EndReason::Merged, .. }) => None,
        }
    }
}

/// Tracks what is missing from a campaign that is merged from files.
#[derive(Debug, Default)]
pub struct MissingResults {
    /// Warnings about incomplete parts.
    told: Vec<String>,
    /// The shards that are present.
    shards: BTreeSet<Shard>,
    /// Whether a part ended at its time limit, so that the shards may have stopped at different seeds.
    is_by_time: bool,
}

impl MissingResults {
    /// Records the parts of one file.
    pub fn note(&mut self, path: &Path, parts: &[Part]) {
        self.told.extend(parts.iter().filter_map(Part::told).map(|what| format!("{} {what}", path.display())));
        let closings = parts.iter().filter_map(|part| part.closing.as_ref());
        self.shards.extend(closings.flat_map(|closing| closing.shards.iter().cloned()));
        let is_by_time = |part: &Part| part.closing.as_ref().is_some_and(|closing| closing.ended == EndReason::Time);
        self.is_by_time |= parts.iter().any(is_by_time);
    }

    /// The closing line of the merged file, given the number of seeds that are `missing` within its range. Returns
    /// `None` if a part is incomplete, or if neither a time limit nor an absent shard explains the missing seeds.
    pub fn closing(&self, runs: u64, missing: u64) -> Option<Footer> {
        let ended = if self.is_by_time { EndReason::Time } else { EndReason::Merged };
        let shards = self.shards.iter().cloned().collect();
        let explained = missing == 0 || self.is_by_time || !self.absent().is_empty();
        (self.told.is_empty() && explained).then_some(Footer { ended, runs, shards })
    }

    /// Whether the campaign is complete.
    pub fn is_nothing(&self, missing: u64) -> bool {
        self.told.is_empty() && self.absent().is_empty() && (missing == 0 || self.is_by_time)
    }

    /// A warning for each absent shard of a campaign that has other shards present.
    fn absent(&self) -> Vec<String> {
        let there = |shard: &Shard| self.shards.contains(shard);
        let all = |shard: &Shard| (0..shard.of).map(|index| Shard { index, ..shard.clone() }).collect::<Vec<_>>();
        let absent: BTreeSet<Shard> = self.shards.iter().flat_map(all).filter(|shard| !there(shard)).collect();
        let name = |Shard { campaign, first, of, index }: &Shard| {
            format!("shard {index}/{of} is missing: profile {}, seeds starting at {first}", campaign.profile)
        };
        absent.iter().map(name).collect()
    }

    /// All warnings about missing results.
    pub fn told(&self, missing: u64) -> Vec<String> {
        let why = match self.is_by_time {
            true => "shards with a time limit stop at different seeds",
            false => "a result file is incomplete or missing",
        };
        let gaps = format!("{missing} seeds between the first and the last are missing: {why}");
        self.told.iter().cloned().chain(self.absent()).chain((0 < missing).then_some(gaps)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closing_line_reads_back_and_is_no_run() {
        let closing = Footer { ended: EndReason::GaveUp, runs: 7, shards: Vec::new() };
        let line = serde_json::to_string(&closing).unwrap();
        assert_eq!(line, "{\"ended\":\"gave-up\",\"runs\":7}");
        assert_eq!(Footer::read(&line).unwrap().unwrap(), closing);
        assert!(Footer::read("{\"profile\":\"p\",\"seed\":1}").is_none());
        assert!(Footer::read("{\"ended\":\"who").unwrap().is_err());
    }

    #[test]
    fn a_part_says_what_it_lacks() {
        let part = |runs, closing| Part { runs, closing };
        let closed = |ended, runs| Some(Footer { ended, runs, shards: Vec::new() });
        for (part, told) in [
            (part(3, None), Some("ended early, after 3 runs")),
            (part(3, closed(EndReason::Whole, 4)), Some("contains 3 runs, but its closing line counts 4")),
            (part(3, closed(EndReason::Failure, 3)), Some("stopped at a failure, after 3 runs")),
            (part(3, closed(EndReason::GaveUp, 3)), Some("was aborted after 3 runs")),
            (part(3, closed(EndReason::Whole, 3)), None),
            (part(0, closed(EndReason::Time, 0)), None),
        ] {
            let said = part.told();
            assert_eq!(said.is_some(), told.is_some(), "{said:?}");
            assert!(said.unwrap_or_default().starts_with(told.unwrap_or_default()));
        }
    }
}
