//! Writes checkpoints of the state, and loads the newest one at startup.
//!
//! Only one checkpoint is written at a time. It takes effect atomically when its file is renamed.
//! [`super::checkpointer`] decides when a checkpoint is due.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::{Index, Mutants, Term, mutant};
use evenkeel_storage::checkpoint::{
    CheckpointError, Sealed, newest as newest_file, open, prune, remove_temporary_files,
};
use evenkeel_storage::wal::Identity;
use evenkeel_storage::{CheckpointHeader, CheckpointWriter, Disk, LogStart};
use evenkeel_types::thresholds;

use super::log::WeakLog;
use super::pauses::PausePermit;
use super::records::{self, Rebuild};
use super::stored::Checkpoints;
use crate::member::space::{self, is_checkpoint_out_of_space};
use crate::member::{Context, Ids, failpoint};
use crate::release::{Release, Version};
use crate::state::State;
use crate::util::duty_cycle::DutyCycle;

/// The limit for the total of one checkpoint's pauses, which add to the entries that a restart has to replay.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// A state loaded from a checkpoint, with the WAL position at which replay starts.
pub struct Loaded {
    /// The state.
    pub state: State,
    /// The WAL position at which replay starts.
    pub start: LogStart,
    /// The storage version.
    pub storage: Version,
    /// Whether the file has a flipped bit, which was corrected in memory. The state hash has confirmed the correction.
    pub was_corrected: bool,
}

/// Loads the newest readable checkpoint. Returns `None` if there are no checkpoints.
pub async fn newest(disk: &dyn Disk, identity: Identity, mutants: Mutants) -> Result<Option<Loaded>, String> {
    let found = newest_file(disk, identity).await.map_err(|e| e.to_string())?;
    for rejected in &found.rejected {
        tracing::error!(index = rejected.index.0, error = %rejected.error, "a checkpoint cannot be used");
    }
    let Some(mut reader) = found.reader else {
        return match found.rejected.into_iter().next() {
            None => Ok(None),
            Some(rejected) => Err(rejected.error.to_string()),
        };
    };
    let start = reader.header().start;
    let mut rebuild = Rebuild::default();
    while let Some(block) = reader.next_block().await.map_err(|e| e.to_string())? {
        for (kind, record) in block.records() {
            rebuild.take(kind, record).map_err(|e| e.to_string())?;
        }
    }
    let storage = rebuild.storage().map_err(|e| e.to_string())?;
    let state = rebuild.finish().map_err(|e| e.to_string())?;
    if state.store.applied() != (start.index.0, start.term.0) {
        return Err(format!("the checkpoint at index {} contains the state of a different index or term", start.index));
    }
    mutant!(mutants, enabled CheckpointHalfJoint | RevDecrease =>
        let state = super::mutants::alter_loaded_state(state, mutants));
    let was_corrected = !reader.corrected_blocks().is_empty();
    mutant!(mutants, CheckpointNotCorrected, when was_corrected => return Err("the checkpoint is corrupt".into()));
    Ok(Some(Loaded { state, start, storage, was_corrected }))
}

/// Atomically replaces a checkpoint that [was corrected](Loaded::was_corrected) with an intact copy, so that it survives
/// another flipped bit and earlier releases can read it. On a full disk, the file stays until the next checkpoint.
pub(crate) async fn rewrite(disk: &Arc<dyn Disk>, identity: Identity, index: Index) -> Result<(), CheckpointError> {
    tracing::error!(index = index.0, "corrected a flipped bit in the checkpoint; nothing is lost. Check the disk");
    let copy = async {
        let mut reader = open(&**disk, index, identity).await?;
        let mut writer = CheckpointWriter::create(Arc::clone(disk), *reader.header()).await?;
        while let Some(block) = reader.next_block().await? {
            for (kind, record) in block.records() {
                if writer.push(kind, record) {
                    writer.flush().await?;
                }
            }
        }
        writer.finish().await
    };
    match copy.await {
        Err(error) if is_checkpoint_out_of_space(&error) => remove_temporary_files(&**disk).await,
        copied => copied.map(|_| ()),
    }
}

/// Whether checkpoints exist and all of them are corrupt.
pub async fn all_damaged(disk: &dyn Disk, identity: Identity) -> bool {
    newest_file(disk, identity).await.is_ok_and(|found| found.reader.is_none() && !found.rejected.is_empty())
}

/// Writes the initial checkpoint at bootstrap. After this, the data directory counts as initialized.
pub async fn write_initial(
    disk: &Arc<dyn Disk>,
    ids: Ids,
    state: &State,
    start: LogStart,
) -> Result<(), CheckpointError> {
    let sealed = seal_at(disk, ids, state, start, state.cluster().level(), None).await?;
    sealed.publish().await.map(|_| ()).map_err(space::in_doubt)
}

/// Writes a checkpoint of `state` and removes older ones. Returns `None` if one that is at least as new exists.
pub async fn write(
    stored: &Checkpoints,
    state: &State,
    permit: Option<PausePermit>,
) -> Result<Option<LogStart>, CheckpointError> {
    // Hold the lock throughout, so that pruning cannot remove a newer checkpoint or one that is being written.
    let mut newest = stored.lock_newest().await;
    // A joining member's initial checkpoint is empty. It lacks even the cluster's bootstrap state, which arrives as a
    // Raft snapshot at index 0 and must be able to replace it.
    let holds_nothing = *newest == Index(0) && stored.shared.state().cluster().configuration.members().is_empty();
    if Index(state.store.applied().0) <= *newest && !holds_nothing {
        return Ok(None);
    }
    // The checkpoint must include everything that the cluster version enables. Data of a higher storage version is kept
    // until a migration removes it.
    let level = stored.storage().level().max(state.cluster().level());
    failpoint!(stored.context, "checkpoint.before_write");
    let (sealed, start) = seal(stored, &newest, state, level, permit).await?;
    failpoint!(stored.context, "checkpoint.before_rename");
    sealed.publish().await.map_err(space::in_doubt)?;
    failpoint!(stored.context, "checkpoint.written");
    published(stored, &mut newest, start, level).await?;
    failpoint!(stored.context, "checkpoint.pruned");
    Ok(Some(start))
}

/// Replaces checkpoint `newest`, which may be at the same index, with a checkpoint of `state` whose storage version is
/// the cluster version. The storage version changes atomically with the rename.
pub(crate) async fn migrate(stored: &Checkpoints, newest: &mut Index, state: &State) -> Result<(), CheckpointError> {
    let level = state.cluster().level();
    failpoint!(stored.context, "storage.migrate.before_checkpoint");
    let (sealed, start) = seal(stored, newest, state, level, None).await?;
    failpoint!(stored.context, "storage.migrate.before_commit");
    sealed.publish().await.map_err(space::in_doubt)?;
    failpoint!(stored.context, "storage.migrate.after_commit");
    published(stored, newest, start, level).await
}

/// Writes a checkpoint of the current state, even if one exists at the same index, and releases the WAL segments that
/// only the old checkpoint needed.
pub(crate) async fn renew(stored: &Checkpoints, log: &WeakLog) -> Result<(), CheckpointError> {
    let mut newest = stored.lock_newest().await;
    let (state, unused) = stored.shared.checkpoint_state();
    if Index(state.store.applied().0) < *newest {
        return Ok(()); // A Raft snapshot with its own checkpoint is about to replace the state.
    }
    let level = stored.storage().level().max(state.cluster().level());
    let (sealed, start) = seal(stored, &newest, &state, level, None).await?;
    sealed.publish().await.map_err(space::in_doubt)?;
    published(stored, &mut newest, start, level).await?;
    drop(newest); // The WAL task may be waiting for this lock.
    log.release(start, unused).await;
    Ok(())
}

/// Writes and syncs a checkpoint file, but does not publish it yet.
async fn seal(
    stored: &Checkpoints,
    newest: &Index,
    state: &State,
    level: Release,
    permit: Option<PausePermit>,
) -> Result<(Sealed, LogStart), CheckpointError> {
    let (index, term) = state.store.applied();
    assert!(*newest <= Index(index), "a checkpoint must not replace a newer one");
    let start = stored.shared.values().log().log_start(Index(index), Term(term));
    let disk = &stored.context.env.disk;
    let began = stored.context.now();
    let sealed = seal_at(disk, stored.context.ids, state, start, level, Some((&stored.context, permit))).await;
    let (metrics, took) = (&stored.context.metrics, stored.context.since(began).as_secs_f64());
    [&metrics.checkpoint_duration, &metrics.snapshot_save_duration]
        .iter()
        .for_each(|histogram| histogram.observe(took));
    let lacking = sealed.as_ref().err().filter(|error| is_checkpoint_out_of_space(error));
    stored.context.space.checkpoint_lacks(lacking);
    if lacking.is_some() {
        remove_temporary_files(&**disk).await?;
    }
    Ok((sealed?, start))
}

/// Records a published checkpoint and removes the older ones.
async fn published(
    stored: &Checkpoints,
    newest: &mut Index,
    start: LogStart,
    level: Release,
) -> Result<(), CheckpointError> {
    *newest = start.index;
    stored.storage().written(level, start.index);
    prune(&*stored.context.env.disk, &[start.index]).await
}

/// Writes and syncs a checkpoint file. `running` is absent before the member has started.
pub(super) async fn seal_at(
    disk: &Arc<dyn Disk>,
    ids: Ids,
    state: &State,
    start: LogStart,
    level: Release,
    running: Option<(&Context, Option<PausePermit>)>,
) -> Result<Sealed, CheckpointError> {
    let identity = Identity { cluster_id: ids.cluster, member_id: ids.member };
    let mut writer =
        CheckpointWriter::create(Arc::clone(disk), CheckpointHeader { format: state.format(), identity, start })
            .await?;
    let now = || running.as_ref().map_or(Duration::ZERO, |(context, _)| context.now());
    let (mut encoded, mut cycle, mut began) = (Vec::new(), DutyCycle::new(DELAY_MAX), now());
    for (count, record) in records::of(state, level).enumerate() {
        encoded.clear();
        let kind = record.encode(&mut encoded);
        if writer.push(kind, &encoded) {
            writer.flush().await?;
            began = now();
        }
        if count % thresholds::CHECKPOINT_RECORDS_PER_TURN.get() == thresholds::CHECKPOINT_RECORDS_PER_TURN.get() - 1 {
            match &running {
                Some((context, permit)) => {
                    context.pace(&mut cycle, began, !permit.as_ref().is_some_and(PausePermit::is_valid)).await
                }
                None => tokio::task::yield_now().await,
            }
            began = now();
        }
    }
    writer.seal().await
}

#[cfg(test)]
mod tests;
