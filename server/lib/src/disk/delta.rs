//! Incremental checkpoints. A *delta* holds the key versions that were added since the previous checkpoint, and the rest of the
//! state, which is small.
//!
//! A delta only shortens a restart. The WAL is kept from the last full checkpoint on, so a member that cannot read a delta
//! replays the entries instead, and so does an earlier release. For the same reason, a delta need not record the values that
//! garbage collection has moved: their old locations stay valid until the next full checkpoint.
//!
//! Such a replay needs at most the size of the read cache or half of the memory budget, whichever is larger.

use std::sync::Arc;

use evenkeel_mvcc::{Revision, Store};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::checkpoint::{CheckpointError, deltas, may_have_stale_deltas, open_delta};
use evenkeel_storage::wal::{Identity, LossKind, Options, RecordedEnd};
use evenkeel_storage::{CheckpointReader, Disk, LogStart, Wal, WalError};
use evenkeel_types::thresholds;

use super::records::{BadRecords, PREDECESSOR, Rebuild};
use crate::state::State;

/// The last full checkpoint that this process has written, and the deltas after it.
#[derive(Clone, Copy)]
pub(super) struct Chain {
    /// The position of the full checkpoint.
    pub base: LogStart,
    /// The position of the newest file.
    pub last: LogStart,
    /// The revision of the newest file.
    pub revision: Revision,
    deltas: usize,
    /// The bytes by which the deltas together are smaller than the full checkpoint.
    bytes_left: u64,
}

impl Chain {
    /// Starts with a full checkpoint of `bytes`.
    pub fn new(start: LogStart, revision: Revision, bytes: u64) -> Chain {
        Chain { base: start, last: start, revision, deltas: 0, bytes_left: bytes }
    }

    /// Adds a delta of `bytes`.
    pub fn extended(self, last: LogStart, revision: Revision, bytes: u64) -> Chain {
        Chain { last, revision, deltas: self.deltas + 1, bytes_left: self.bytes_left.saturating_sub(bytes), ..self }
    }

    /// Whether a delta of `store` is possible and worthwhile.
    pub fn admits(&self, store: &Store, mutants: Mutants) -> bool {
        let is_large = thresholds::DELTA_VERSIONS.get() as u64 <= store.version_count();
        let is_worthwhile = is_large && self.deltas < thresholds::DELTAS.get() && 0 < self.bytes_left;
        let has_all_changes = store.compacted() <= self.revision;
        mutant!(mutants, DeltaIgnoresCompaction, when is_worthwhile && !has_all_changes => return true);
        is_worthwhile && has_all_changes
    }
}

/// Encodes the [`PREDECESSOR`] record from the positions of the full checkpoint and of the previous file.
pub(super) fn predecessor(files: &[LogStart]) -> Vec<u8> {
    files.iter().flat_map(|it| [it.index.0, it.term.0, it.segment.into()]).flat_map(u64::to_le_bytes).collect()
}

/// Why a delta was not used.
#[derive(Debug)]
pub enum Skipped {
    /// The file is corrupt, or the one before it is missing.
    Unreadable(String),
    /// The file is intact, but does not yield the state that it names. Only a bug or faulty memory can cause that.
    Inconsistent(String),
}

impl From<CheckpointError> for Skipped {
    fn from(error: CheckpointError) -> Skipped {
        Skipped::Unreadable(match error {
            // The usual advice is for a file that the member needs.
            CheckpointError::Damaged { file, what, .. } => format!("{file}: {what}"),
            other => other.to_string(),
        })
    }
}

impl From<BadRecords> for Skipped {
    fn from(error: BadRecords) -> Skipped {
        Skipped::Inconsistent(format!("an incremental checkpoint does not fit its predecessor: {error}"))
    }
}

/// Advances the `state` and the `start` of a full checkpoint by its deltas, up to the first one that cannot be used. `each` sees
/// the result of every delta.
///
/// After a start of an earlier release, they are used only if the WAL is corrupt, so that nothing else has their entries, and only
/// as far as they [are current](is_current). Those of another full checkpoint or member are always ignored.
pub(crate) async fn apply_all(
    disk: &Arc<dyn Disk>,
    identity: Identity,
    state: &mut State,
    start: &mut LogStart,
    mutants: Mutants,
    mut each: impl FnMut(&State, LogStart),
) -> Result<(), Skipped> {
    let base = *start;
    let may_be_stale = may_have_stale_deltas(&**disk).await?;
    mutant!(mutants, StaleDeltasUsed, when may_be_stale => let may_be_stale = false);
    if may_be_stale && !is_wal_corrupt(disk, identity, base).await {
        return Ok(());
    }
    for index in deltas(&**disk).await?.into_iter().filter(|index| base.index < *index) {
        let reader = match open_delta(&**disk, index, identity).await {
            Err(CheckpointError::Foreign { .. }) => break,
            opened => opened?,
        };
        if may_be_stale && !is_current(disk, identity, reader.header().start).await {
            break;
        }
        let Some(next) = apply(reader, &state.store, base, *start).await? else { break };
        (*state, *start) = next;
        each(state, *start);
    }
    Ok(())
}

/// Whether no earlier release can have replaced the last entry of a delta: the WAL still has it, or no later term has begun.
pub(crate) async fn is_current(disk: &Arc<dyn Disk>, identity: Identity, delta: LogStart) -> bool {
    let survey = Wal::survey(Arc::clone(disk), Options::new(identity), delta).await.ok();
    if survey.as_ref().is_some_and(|survey| !survey.is_superseded()) {
        return true;
    }
    let recorded = RecordedEnd::read(&**disk, identity).await.ok().flatten().map(|end| end.term);
    recorded.max(survey.map(|survey| survey.hard_state().term)).is_some_and(|term| term <= delta.term)
}

async fn is_wal_corrupt(disk: &Arc<dyn Disk>, identity: Identity, start: LogStart) -> bool {
    match Wal::survey(Arc::clone(disk), Options::new(identity), start).await {
        Ok(survey) => survey.loss().is_some_and(|loss| loss.kind == LossKind::Unbounded),
        Err(error) => {
            matches!(error, WalError::Damaged { .. } | WalError::MissingSegment { .. } | WalError::Gap { .. })
        }
    }
}

/// Returns `None` if the delta belongs to another full checkpoint than `base`.
async fn apply(
    mut reader: CheckpointReader,
    store: &Store,
    base: LogStart,
    previous: LogStart,
) -> Result<Option<(State, LogStart)>, Skipped> {
    let index = reader.header().start.index;
    let mut rebuild = Rebuild::after(store.clone());
    while let Some(block) = reader.next_block().await? {
        for (kind, record) in block.records() {
            match kind {
                PREDECESSOR if record == predecessor(&[base, previous]) => {}
                PREDECESSOR if !record.starts_with(&predecessor(&[base])) => return Ok(None),
                PREDECESSOR => {
                    return Err(Skipped::Unreadable(format!(
                        "the checkpoint before the one at index {index} is missing"
                    )));
                }
                _ => rebuild.take(kind, record)?,
            }
        }
    }
    let state = rebuild.finish()?;
    let start = reader.header().start;
    if state.store.applied() != (start.index.0, start.term.0) {
        return Err(Skipped::Inconsistent(format!(
            "the checkpoint at index {index} contains the state of another entry"
        )));
    }
    if !reader.corrected_blocks().is_empty() {
        tracing::error!(index = index.0, "corrected a flipped bit in an incremental checkpoint. Check the disk");
    }
    Ok(Some((state, start)))
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use evenkeel_raft::{HardState, Index, Term};
    use evenkeel_storage::Batch;
    use evenkeel_storage_fixtures::{IDENTITY, TestDisk, entry, options};

    use super::*;

    #[tokio::test]
    async fn a_delta_beyond_the_wal_is_stale_once_a_later_term_has_begun() {
        let disk = TestDisk::new().shared();
        let mut wal = Wal::create(disk.clone(), options(16 << 10)).await.unwrap();
        let in_term = |term| Batch { hard_state: Some(HardState { term: Term(term), vote: None }), ..Batch::default() };
        let entries = Vec::from_iter((1..=5).map(|index| entry(1, index, 10, 0)));
        wal.commit(Batch { entries: &entries, ..in_term(1) }).await.unwrap();
        let delta = |index| LogStart { index: Index(index), term: Term(1), ..LogStart::BEGINNING };
        assert!(is_current(&disk, IDENTITY, delta(8)).await);
        wal.commit(in_term(2)).await.unwrap();
        assert!(!is_current(&disk, IDENTITY, delta(8)).await);
        assert!(is_current(&disk, IDENTITY, delta(3)).await, "the WAL still has its last entry");
    }
}
