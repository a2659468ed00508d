//! Opens the WAL at a start. A directory that is refused is not changed.

use std::sync::Arc;

use evenkeel_mvcc::ValueRef;
use evenkeel_raft::{Index, mutant};
use evenkeel_storage::checkpoint::{remove_leftovers, retain_deltas};
use evenkeel_storage::wal::{END_FILE, LossKind, Repair, Survey};
use evenkeel_storage::{LogStart, Recovered, ValueLocation, ValueRequest, Wal, WalError, without_advice};

use super::{FULL_DISK_PAUSE, bad_data, damaged, options};
use crate::config::Config;
use crate::disk::checkpoint;
use crate::env::{Env, Event};
use crate::error::ServeError;
use crate::integrity::wal;
use crate::member::Ids;
use crate::offline::older_copy::OlderCopy;
use crate::state::evicted;

/// Reads the WAL from `start` on, without changing it.
pub(super) async fn read(config: &Config, env: &Env, ids: Ids, start: LogStart) -> Result<Survey, ServeError> {
    let survey = survey(config, env, ids, start).await;
    if survey.is_err() {
        refuse_older_copy(config, env).await?;
    }
    survey.map_err(|e| bad_wal(config, e))
}

async fn survey(config: &Config, env: &Env, ids: Ids, start: LogStart) -> Result<Survey, WalError> {
    let limit = evicted::limit(config);
    mutant!(config.mutants, enabled StartLoadsAllEntries => let limit = evenkeel_storage::wal::PayloadLimit::NONE);
    Wal::survey_within(Arc::clone(&env.disk), options(config, ids), start, limit).await
}

/// A WAL that is open for writing, its contents, and the entries whose payloads are evicted.
type Opened = (Wal, Recovered, Vec<(Index, ValueRef)>);

/// Opens the WAL, unless it has lost too much.
pub(super) async fn open(
    config: &Config,
    env: &Env,
    ids: Ids,
    survey: Survey,
    found: &checkpoint::Loaded,
    has_peers: bool,
) -> Result<Opened, ServeError> {
    let refusal = wal::refusal(&survey, found, has_peers).await;
    if refusal.is_some() || OlderCopy::is_possible(&survey) {
        refuse_older_copy(config, env).await?;
    }
    mutant!(config.mutants, EndFileTrusted,
        when survey.has_end_file() && survey.loss().is_none() && !survey.has_partial_batch() =>
        let refusal = refusal.filter(|_| survey.missing_entries().is_some()));
    if let Some(refusal) = refusal {
        let is_unbounded = survey.loss().is_some_and(|loss| loss.kind == LossKind::Unbounded);
        return Err(if is_unbounded { damaged(config, refusal) } else { bad_wal(config, refusal) });
    }
    // The previous process may have left a partial or a superseded checkpoint. Remove those before any write, because the disk
    // may be full. A directory that is refused keeps them, because an older checkpoint may be the one that fits the WAL.
    remove_leftovers(&*env.disk, found.base).await.map_err(|e| bad_data(config, e))?;
    retain_deltas(&*env.disk, found.base, found.start.index).await.map_err(|e| bad_data(config, e))?;
    if survey.has_lost_end_file() {
        tracing::warn!(
            "{END_FILE} is missing or corrupt, and is being rewritten. Without it, an outdated copy of the newest \
             WAL segment cannot be detected. Check the disk"
        );
    }
    let has_loss = survey.loss().is_some();
    report_loss(env, &survey, has_peers);
    let (wal, mut recovered, evicted) = Box::pin(open_when_there_is_room(config, env, survey, found.start, ids))
        .await
        .map_err(|e| bad_wal(config, e))?;
    if let Some(Repair { file, offset, bytes }) = recovered.repaired.take().filter(|_| !has_loss) {
        tracing::warn!(file, offset, bytes, "removed a torn, unacknowledged write at the end of the log");
    }
    Ok((wal, recovered, evicted))
}

fn report_loss(env: &Env, survey: &Survey, has_peers: bool) {
    let Some(loss) = survey.loss() else { return };
    env.observer.observe(Event::LastBatchDropped);
    let problem = without_advice(&loss.error());
    let next = "the other members will resend any committed entries that it contained";
    match loss.kind {
        LossKind::Uncertain if has_peers => tracing::warn!(problem, "removed the last write of the WAL; {next}"),
        LossKind::Uncertain => tracing::warn!(problem, "removed the last write of the WAL"),
        _ if has_peers => tracing::error!(problem, "the last write of the WAL is corrupt; {next}. Check the disk"),
        _ => tracing::error!(problem, "the last write of the WAL is corrupt; nothing is lost. Check the disk"),
    }
}

/// Opening may add a record for which the last segment has no room. The member then waits for space, as a running one does.
async fn open_when_there_is_room(
    config: &Config,
    env: &Env,
    mut survey: Survey,
    start: LogStart,
    ids: Ids,
) -> Result<Opened, WalError> {
    let located =
        |ValueRequest { place: ValueLocation { segment, offset, len }, crc }| ValueRef { segment, offset, len, crc };
    loop {
        let evicted = survey.evicted().map(|(index, request)| (index, located(request))).collect();
        match survey.open().await {
            Err(error @ WalError::NoRoom { .. }) => {
                tracing::error!(%error, "the disk is full, so this member cannot start yet")
            }
            opened => return opened.map(|(wal, recovered)| (wal, recovered, evicted)),
        }
        env.clock.sleep(FULL_DISK_PAUSE).await;
        survey = self::survey(config, env, ids, start).await?;
    }
}

async fn refuse_older_copy(config: &Config, env: &Env) -> Result<(), ServeError> {
    match Box::pin(OlderCopy::search(&env.disk)).await {
        Some(copy) => Err(damaged(config, copy.advice())),
        None => Ok(()),
    }
}

fn bad_wal(config: &Config, error: WalError) -> ServeError {
    match error {
        WalError::Damaged { .. } => damaged(config, error),
        // A missing file is not corruption: it may be on a disk that is not mounted.
        error => bad_data(config, error),
    }
}
