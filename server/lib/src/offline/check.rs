//! Verifies every checksum of a data directory: those of the checkpoint, of all WAL batches and of all values in use.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_mvcc::{Key, Revision};
use evenkeel_storage::wal::{Dump, Dumped, END_FILE, LossKind, segment_path};
use evenkeel_storage::{OpenMode, ReadPriority, value_crc, without_advice};
use evenkeel_types::thresholds;

use super::{Directory, auth_changes};
use crate::disk::delta::Skipped;
use crate::state::values::values_of;

/// A report lists at most this many WAL problems, and at most this many corrupt values.
pub const NAMED_MAX: usize = 100;
/// The problem of a directory with a [contradiction](Directory::contradiction).
pub const CONTRADICTED: &str =
    "the member has stopped because the leader lacks entries that it has committed, or a peer has another history";
/// A group of values that are read together ends at this size.
const GROUP_BYTES: u64 = 8 << 20;

/// The condition of a data directory, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Every checksum matches. The last write may be torn, which a power loss explains.
    #[default]
    Intact,
    /// There is corruption, but only in data that is no longer needed.
    Harmless,
    /// Entries or values are lost, but the member can still start.
    Degraded,
    /// The member cannot start from this directory.
    Unusable,
}

/// What a check has found.
#[derive(Debug, Default)]
pub struct Report {
    /// The worst finding.
    pub verdict: Verdict,
    /// The problems found, each with its file and offset.
    pub problems: Vec<String>,
    /// The first and the last of the entries that are known to be lost.
    pub lost_entries: Option<(u64, u64)>,
    /// The kinds of the changes to users, roles and authentication among the readable ones of these.
    pub lost_auth_changes: BTreeSet<String>,
    /// Whether the member votes only for candidates that have the entries which it may have lost.
    pub awaits_entries: bool,
    /// The number of values in use that cannot be read.
    pub lost_values: u64,
    /// The keys and revisions of the first of these.
    pub lost_keys: Vec<(Key, Revision)>,
    /// The number of WAL records that were verified.
    pub records: u64,
    /// The number of values that were verified.
    pub values: u64,
}

impl Report {
    fn found(&mut self, verdict: Verdict, problem: String) {
        self.verdict = self.verdict.max(verdict);
        // Recovery adds the affected entries to the text of a problem.
        let is_known = self.problems.iter().any(|known| known.starts_with(&problem));
        if !is_known && self.problems.len() < NAMED_MAX {
            self.problems.push(problem);
        }
    }
}

impl Directory {
    /// Checks the directory. `progress` is called frequently with a description of the current work.
    pub async fn check(&self, mut progress: impl FnMut(&dyn Fn() -> String)) -> Result<Report, String> {
        let mut report = Report::default();
        self.check_recovery(&mut report).await?;
        if self.checkpoint.was_corrected {
            report.found(Verdict::Harmless, "the checkpoint has a flipped bit, which the next start corrects".into());
        }
        if let Some(Skipped::Unreadable(problem) | Skipped::Inconsistent(problem)) = &self.checkpoint.skipped {
            report.found(Verdict::Harmless, format!("{problem}; the next start replays the WAL instead"));
        }
        if self.contradiction.is_some() {
            report.found(Verdict::Unusable, CONTRADICTED.to_owned());
        }
        let mut dump = Dump::open(self.disk.clone(), 0).await.map_err(|error| error.to_string())?;
        while let Some((_, item)) = dump.next_item().await.map_err(|error| error.to_string())? {
            match item {
                Dumped::Corruption(error) => report.found(Verdict::Harmless, without_advice(&error)),
                _ => report.records += 1,
            }
            progress(&|| format!("checking the WAL: {} segments left", dump.segments_left() + 1));
        }
        // Recovery has not examined the end of the WAL if it stopped at an earlier corruption.
        if self.wal.is_err()
            && let Some((_, error)) = dump.corrupt_end().await.map_err(|error| error.to_string())?
        {
            report.found(Verdict::Degraded, without_advice(&error));
        }
        self.check_values(&mut report, &mut progress).await;
        Ok(report)
    }

    async fn check_recovery(&self, report: &mut Report) -> Result<(), String> {
        if let Some(refusal) = self.refusal() {
            report.found(Verdict::Unusable, without_advice(&refusal));
        }
        if let Ok(survey) = &self.wal {
            match survey.loss() {
                Some(loss) if loss.kind == LossKind::Uncertain => {
                    report.found(Verdict::Intact, without_advice(&loss.error()))
                }
                Some(loss) => report.found(Verdict::Degraded, without_advice(&loss.error())),
                None if survey.has_partial_batch() => {
                    let file = segment_path(survey.end().0);
                    let offset = survey.end().1;
                    report.found(Verdict::Intact, format!("{file}: the last write, at offset {offset}, is torn"));
                }
                None => {}
            }
            report.awaits_entries = self.has_other_voters()
                && (survey.missing_entries().is_some()
                    || survey.loss().is_some_and(|loss| Some(survey.last()) < loss.last));
            if let Some(missing) = survey.missing_entries() {
                let verdict = if missing.is_certain { Verdict::Degraded } else { Verdict::Intact };
                report.found(verdict, format!("the member is still waiting for entries up to {}", missing.last.index));
            }
            if survey.has_lost_end_file() {
                report.found(
                    Verdict::Harmless,
                    format!("{END_FILE}: the file is missing or corrupt; the next start writes it again"),
                );
            }
        }
        if let Some(index) = self.blocking_entry().await {
            let verdict = if self.has_other_voters() { Verdict::Degraded } else { Verdict::Unusable };
            report
                .found(verdict, format!("entry {index} cannot be applied, because it compares or sorts a lost value"));
        }
        if Verdict::Degraded <= report.verdict {
            let salvage = self.salvage().await?;
            let first = salvage.last().index.next().0;
            let last = salvage.highest().0;
            report.lost_entries = (first <= last).then_some((first, last));
            report.lost_auth_changes = auth_changes(&salvage);
        }
        Ok(())
    }

    /// Reads the files directly, so that values are found even in a segment that recovery rejects.
    async fn check_values(&self, report: &mut Report, progress: &mut impl FnMut(&dyn Fn() -> String)) {
        let mut values = values_of(&self.checkpoint.state.store).peekable();
        while values.peek().is_some() {
            let mut group = BTreeMap::<u32, Vec<_>>::new();
            let mut count = 0;
            let mut bytes = 0;
            while let Some((row, at)) =
                values.next_if(|_| count < thresholds::CHECKED_VALUES.get() && bytes < GROUP_BYTES)
            {
                (count, bytes) = (count + 1, bytes + u64::from(at.len));
                group.entry(at.segment).or_default().push((row, at));
            }
            for (segment, wanted) in group {
                let ranges =
                    wanted.iter().map(|(_, at)| u64::from(at.offset)..u64::from(at.offset) + u64::from(at.len));
                let mut found = match self.disk.open(&segment_path(segment), OpenMode::Read).await {
                    Ok(file) => file.read(ranges.collect(), ReadPriority::One).await.into_iter(),
                    Err(_) => Vec::new().into_iter(),
                };
                for (row, at) in wanted {
                    report.values += 1;
                    if !found.next().is_some_and(|value| value.is_ok_and(|value| value_crc(&value) == at.crc)) {
                        report.verdict = report.verdict.max(Verdict::Degraded);
                        report.lost_values += 1;
                        report
                            .lost_keys
                            .extend((report.lost_values <= NAMED_MAX as u64).then_some((row.key, row.main)));
                    }
                }
            }
            progress(&|| format!("checking values: {} done", report.values));
        }
    }
}
