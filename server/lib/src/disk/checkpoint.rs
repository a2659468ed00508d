//! Writes checkpoints of the state, and loads the newest one at startup.
//!
//! Only one checkpoint is written at a time. It takes effect atomically when its file is renamed.
//! [`super::checkpointer`] decides when a checkpoint is due.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::{Index, Mutants, Term, mutant};
use evenkeel_storage::checkpoint::{
    CheckpointError, Sealed, mark_deltas, newest as newest_file, open, prune, remove_temporary_files,
};
use evenkeel_storage::wal::{Identity, Options};
use evenkeel_storage::{CheckpointHeader, CheckpointWriter, Disk, LogStart, Wal};
use evenkeel_types::thresholds;
use futures_core::future::BoxFuture;

use super::delta::{self, Chain, Skipped};
use super::log::WeakLog;
use super::pauses::PausePermit;
use super::records::{self, PREDECESSOR, Rebuild, Record};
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
    /// The index of the full checkpoint. It is below that of `start` if deltas follow.
    pub base: Index,
    /// Why a delta and those after it were not used.
    pub skipped: Option<Skipped>,
    /// The storage version.
    pub storage: Version,
    /// Whether the full checkpoint has a flipped bit, which was corrected in memory. The state hash has confirmed the correction.
    pub was_corrected: bool,
    /// Whether the WAL is known to have had the last entry. Otherwise the state may be a Raft snapshot.
    pub follows_wal: bool,
}

impl Loaded {
    /// Whether this checkpoint and the WAL on `disk` prove that their member has never stored an entry.
    pub(crate) async fn is_blank(&self, disk: &Arc<dyn Disk>, options: Options) -> bool {
        if self.start.index != Index(0) {
            return false;
        }
        let survey = Wal::survey(Arc::clone(disk), options, LogStart::BEGINNING).await;
        survey.is_ok_and(|wal| wal.last().index == Index(0) && wal.loss().is_none() && wal.missing_entries().is_none())
    }
}

/// Where the state of a checkpoint comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The member has applied the entries of its own WAL.
    Wal,
    /// A Raft snapshot, or the data with which a directory begins.
    Other,
}

/// Loads the newest readable checkpoint with its deltas. Returns `None` if there are no checkpoints.
pub async fn newest(disk: &Arc<dyn Disk>, identity: Identity, mutants: Mutants) -> Result<Option<Loaded>, String> {
    let found = newest_file(&**disk, identity).await.map_err(|e| e.to_string())?;
    for rejected in &found.rejected {
        tracing::error!(index = rejected.index.0, error = %rejected.error, "a checkpoint cannot be used");
    }
    let Some(mut reader) = found.reader else {
        return match found.rejected.into_iter().next() {
            None => Ok(None),
            Some(rejected) => Err(rejected.error.to_string()),
        };
    };
    let mut start = reader.header().start;
    let mut rebuild = Rebuild::default();
    while let Some(block) = reader.next_block().await.map_err(|e| e.to_string())? {
        for (kind, record) in block.records() {
            rebuild.take(kind, record).map_err(|e| e.to_string())?;
        }
    }
    let storage = rebuild.storage().map_err(|e| e.to_string())?;
    let mut state = rebuild.finish().map_err(|e| e.to_string())?;
    if state.store.applied() != (start.index.0, start.term.0) {
        return Err(format!("the checkpoint at index {} contains the state of a different index or term", start.index));
    }
    let base = start.index;
    let skipped = Box::pin(delta::apply_all(disk, identity, &mut state, &mut start, mutants, |_, _| {})).await.err();
    mutant!(mutants, enabled CheckpointHalfJoint | RevDecrease =>
        let state = super::mutants::alter_loaded_state(state, mutants));
    let was_corrected = !reader.corrected_blocks().is_empty();
    mutant!(mutants, CheckpointNotCorrected, when was_corrected => return Err("the checkpoint is corrupt".into()));
    let follows_wal = reader.follows_wal() || base < start.index;
    Ok(Some(Loaded { state, start, base, skipped, storage, was_corrected, follows_wal }))
}

/// Atomically replaces a checkpoint that [was corrected](Loaded::was_corrected) with an intact copy, so that it survives
/// another flipped bit and earlier releases can read it. On a full disk, the file stays until the next checkpoint.
pub(crate) async fn rewrite(disk: &Arc<dyn Disk>, identity: Identity, index: Index) -> Result<(), CheckpointError> {
    tracing::error!(index = index.0, "corrected a flipped bit in the checkpoint; nothing is lost. Check the disk");
    let copy = async {
        let mut reader = open(&**disk, index, identity).await?;
        let mut writer = match reader.follows_wal() {
            true => CheckpointWriter::following_wal(Arc::clone(disk), *reader.header()).await?,
            false => CheckpointWriter::create(Arc::clone(disk), *reader.header()).await?,
        };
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

/// Replaces the deltas that were `found` with a full checkpoint. On a full disk, they stay until the next checkpoint.
pub(crate) async fn merge_deltas(
    disk: &Arc<dyn Disk>,
    ids: Ids,
    found: &Loaded,
    level: Release,
) -> Result<(), CheckpointError> {
    match seal_at(disk, ids, &found.state, found.start, level).await {
        Err(error) if is_checkpoint_out_of_space(&error) => remove_temporary_files(&**disk).await,
        sealed => {
            sealed?.publish().await.map_err(space::in_doubt)?;
            prune(&**disk, &[found.start.index]).await
        }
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
    let sealed = seal_at(disk, ids, state, start, state.cluster().level()).await?;
    sealed.publish().await.map(|_| ()).map_err(space::in_doubt)
}

/// Writes a full checkpoint of `state` and removes older ones. Returns `None` if one that is at least as new exists.
pub async fn write(
    stored: &Checkpoints,
    state: &State,
    source: Source,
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
    let (sealed, start) = seal(stored, &newest, state, source, level, permit).await?;
    failpoint!(stored.context, "checkpoint.before_rename");
    let bytes = sealed.publish().await.map_err(space::in_doubt)?;
    failpoint!(stored.context, "checkpoint.written");
    published(stored, &mut newest, Chain::new(start, state.store.revision(), bytes), level).await?;
    failpoint!(stored.context, "checkpoint.pruned");
    Ok(Some(start))
}

/// Writes a delta of `state`, if the last full checkpoint then needs fewer than `segments_max` further WAL segments. Returns its
/// size, or `None` if the checkpoint must be a full one.
pub(super) async fn write_delta(
    stored: &Checkpoints,
    state: &State,
    segments_max: u64,
    permit: &mut Option<PausePermit>,
) -> Result<Option<u64>, CheckpointError> {
    let mut newest = stored.lock_newest().await;
    let context = &stored.context;
    let level = stored.storage().level();
    let start = start_of(stored, state);
    let chain = stored.chain().filter(|chain| {
        *newest < start.index
            && level == state.cluster().level()
            && u64::from(start.segment.saturating_sub(chain.base.segment)) < segments_max
            && chain.admits(&state.store, context.config.mutants)
    });
    let Some(chain) = chain else { return Ok(None) };
    failpoint!(context, "checkpoint.before_write");
    let sealing = async {
        mark_deltas(&*context.env.disk).await?;
        let mut writer = create(&context.env.disk, context.ids, state, start, Source::Wal).await?;
        let _ = writer.push(PREDECESSOR, &delta::predecessor(&[chain.base, chain.last]));
        fill(writer, &mut records::after(state, level, chain.revision), Some((context, permit.take()))).await
    };
    let sealed = measured(context, Box::pin(sealing)).await?;
    failpoint!(context, "checkpoint.before_rename");
    let bytes = sealed.publish_delta().await.map_err(space::in_doubt)?;
    failpoint!(context, "checkpoint.written");
    advance(stored, &mut newest, chain.extended(start, state.store.revision(), bytes), level);
    Ok(Some(bytes))
}

/// Replaces checkpoint `newest`, which may be at the same index, with a checkpoint of `state` whose storage version is
/// the cluster version. The storage version changes atomically with the rename.
pub(crate) async fn migrate(stored: &Checkpoints, newest: &mut Index, state: &State) -> Result<(), CheckpointError> {
    let level = state.cluster().level();
    failpoint!(stored.context, "storage.migrate.before_checkpoint");
    let (sealed, start) = seal(stored, newest, state, Source::Wal, level, None).await?;
    failpoint!(stored.context, "storage.migrate.before_commit");
    let bytes = sealed.publish().await.map_err(space::in_doubt)?;
    failpoint!(stored.context, "storage.migrate.after_commit");
    published(stored, newest, Chain::new(start, state.store.revision(), bytes), level).await
}

/// The result of [`renew`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    Written,
    NoSpace,
    /// The member has been told to stop.
    Failed,
}

/// Writes a checkpoint of the current state, even if one exists at the same index, and releases the WAL segments that
/// only the old checkpoint needed.
pub(crate) async fn renew(stored: &Checkpoints, log: &WeakLog) -> Renewal {
    match try_renew(stored, log).await {
        Ok(()) => Renewal::Written,
        Err(error) if is_checkpoint_out_of_space(&error) => Renewal::NoSpace,
        Err(error) => {
            stored.context.fail(format!("a checkpoint could not be written: {error}"));
            Renewal::Failed
        }
    }
}

async fn try_renew(stored: &Checkpoints, log: &WeakLog) -> Result<(), CheckpointError> {
    let mut newest = stored.lock_newest().await;
    let (state, unused) = stored.shared.checkpoint_state();
    if Index(state.store.applied().0) < *newest {
        return Ok(()); // A Raft snapshot with its own checkpoint is about to replace the state.
    }
    let level = stored.storage().level().max(state.cluster().level());
    let (sealed, start) = seal(stored, &newest, &state, Source::Wal, level, None).await?;
    let bytes = sealed.publish().await.map_err(space::in_doubt)?;
    published(stored, &mut newest, Chain::new(start, state.store.revision(), bytes), level).await?;
    drop(newest); // The WAL task may be waiting for this lock.
    log.release(start, unused).await;
    Ok(())
}

/// Writes and syncs a checkpoint file, but does not publish it yet.
async fn seal(
    stored: &Checkpoints,
    newest: &Index,
    state: &State,
    source: Source,
    level: Release,
    permit: Option<PausePermit>,
) -> Result<(Sealed, LogStart), CheckpointError> {
    let context = &stored.context;
    let start = start_of(stored, state);
    assert!(*newest <= start.index, "a checkpoint must not replace a newer one");
    let sealing = async {
        let writer = create(&context.env.disk, context.ids, state, start, source).await?;
        fill(writer, &mut records::of(state, level), Some((context, permit))).await
    };
    Ok((measured(context, Box::pin(sealing)).await?, start))
}

fn start_of(stored: &Checkpoints, state: &State) -> LogStart {
    let (index, term) = state.store.applied();
    stored.shared.values().log().log_start(Index(index), Term(term))
}

/// Records how long a file takes to write, and whether it fits on the disk. Removes it if it does not.
async fn measured(
    context: &Context,
    sealing: BoxFuture<'_, Result<Sealed, CheckpointError>>,
) -> Result<Sealed, CheckpointError> {
    let began = context.now();
    let sealed = sealing.await;
    let metrics = &context.metrics;
    let took = context.since(began).as_secs_f64();
    [&metrics.checkpoint_duration, &metrics.snapshot_save_duration]
        .iter()
        .for_each(|histogram| histogram.observe(took));
    let lacking = sealed.as_ref().err().filter(|error| is_checkpoint_out_of_space(error));
    context.space.checkpoint_lacks(lacking);
    if lacking.is_some() {
        remove_temporary_files(&*context.env.disk).await?;
    }
    sealed
}

/// Records a published file.
fn advance(stored: &Checkpoints, newest: &mut Index, chain: Chain, level: Release) {
    (*newest, *stored.chain()) = (chain.last.index, Some(chain));
    stored.storage().written(level, *newest);
}

/// Records a published full checkpoint and removes the older files.
async fn published(
    stored: &Checkpoints,
    newest: &mut Index,
    chain: Chain,
    level: Release,
) -> Result<(), CheckpointError> {
    advance(stored, newest, chain, level);
    prune(&*stored.context.env.disk, &[*newest]).await
}

/// Writes and syncs a checkpoint file for a member that is not running.
pub(super) async fn seal_at(
    disk: &Arc<dyn Disk>,
    ids: Ids,
    state: &State,
    start: LogStart,
    level: Release,
) -> Result<Sealed, CheckpointError> {
    fill(create(disk, ids, state, start, Source::Other).await?, &mut records::of(state, level), None).await
}

async fn create(
    disk: &Arc<dyn Disk>,
    ids: Ids,
    state: &State,
    start: LogStart,
    source: Source,
) -> Result<CheckpointWriter, CheckpointError> {
    let identity = Identity { cluster_id: ids.cluster, member_id: ids.member };
    let header = CheckpointHeader { format: state.format(), identity, start };
    match source {
        Source::Wal => CheckpointWriter::following_wal(Arc::clone(disk), header).await,
        Source::Other => CheckpointWriter::create(Arc::clone(disk), header).await,
    }
}

async fn fill<'a>(
    mut writer: CheckpointWriter,
    records: &mut (dyn Iterator<Item = Record<'a>> + Send),
    running: Option<(&Context, Option<PausePermit>)>,
) -> Result<Sealed, CheckpointError> {
    let now = || running.as_ref().map_or(Duration::ZERO, |(context, _)| context.now());
    let mut encoded = Vec::new();
    let mut cycle = DutyCycle::new(DELAY_MAX);
    let mut began = now();
    for (count, record) in records.enumerate() {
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
