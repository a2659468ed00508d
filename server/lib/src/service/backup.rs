//! The `Snapshot` stream, which `etcdctl snapshot save` uses.
//!
//! Unlike other streams, this one is pushed by a task. No WAL segment is freed during a backup, and only a separate
//! task can time out a client that has stopped reading. The number of concurrent backups is limited by
//! their memory, which they reserve in [`Pool::Backups`](crate::member::budget::Pool::Backups).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_proto::changes::Position;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use evenkeel_types::thresholds;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::Dependencies;
use super::middleware::rpc::Source;
use crate::consensus::Consensus;
use crate::disk::backup::save::Backup;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::Reservation;
use crate::state::changes;
use crate::state::shared::Shared;
use crate::transport::ResponseAllowance;

/// A backup is aborted if its client reads no chunk for this long.
const STALL_MAX: Duration = Duration::from_secs(120);

/// Makes backups.
pub(super) struct Backups {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
}

/// A chunk, and the position of its backup in the stream of changes.
type Piece = (pb::SnapshotResponse, Position);

/// The chunks of one backup in progress.
pub(super) struct Pieces {
    pieces: mpsc::Receiver<Piece>,
    outcome: oneshot::Receiver<Result<(), RequestError>>,
    /// Prepared chunks outlive the task, so their memory is held until the stream ends.
    _memory: Reservation,
}

impl Backups {
    pub(super) fn new(parts: &Dependencies<'_>) -> Backups {
        Backups { context: parts.context.clone(), shared: parts.shared.clone(), consensus: parts.consensus.clone() }
    }

    pub(super) async fn begin(
        self: Arc<Self>,
        caller: Caller,
        allowance: &ResponseAllowance,
    ) -> Result<Pieces, Status> {
        let memory = match allowance.try_backup() {
            Some(memory) => memory,
            None => {
                // A waiting backup can end a stalled one, so only an authorized caller may wait.
                self.catch_up().await?;
                self.shared.state().authorise(&caller, &pb::SnapshotRequest {})?;
                allowance.backup(&self.context).await?
            }
        };
        let (to, pieces) = mpsc::channel(thresholds::BACKUP_CHUNKS_AHEAD.get());
        let (ended, outcome) = oneshot::channel();
        tokio::spawn(async move {
            let outcome = tokio::select! {
                biased;
                () = to.closed() => Err(RequestError::Canceled),
                () = self.context.lifecycle.draining() => Err(RequestError::Stopped),
                sent = self.send(&caller, &to) => sent,
            };
            let _ = ended.send(
                outcome.inspect_err(|error| tracing::warn!(%error, "failed to send database snapshot to client")),
            );
        });
        Ok(Pieces { pieces, outcome, _memory: memory })
    }

    /// Waits until this member has the latest writes. Returns false if it knows no leader. If it knows one and cannot catch up,
    /// it fails, because another member can give a current backup.
    async fn catch_up(&self) -> Result<bool, RequestError> {
        let has_leader = || self.consensus.standing().leader.is_some();
        if !has_leader() {
            return Ok(false);
        }
        let Err(error) = self.consensus.read_barrier().await else { return Ok(true) };
        mutant!(self.context.config.mutants, StaleBackup, when has_leader() => return Ok(false));
        if has_leader() { Err(error) } else { Ok(false) }
    }

    async fn send(&self, caller: &Caller, to: &mpsc::Sender<Piece>) -> Result<(), RequestError> {
        // Continue without a leader, so that the last surviving member can still be backed up after quorum loss.
        if !self.catch_up().await? {
            tracing::warn!("no leader confirms this member's state: the snapshot may lack the latest writes");
        }
        let began = self.context.now();
        let (state, hold) = self.shared.held_state();
        state.authorise(caller, &pb::SnapshotRequest {})?;
        let position = changes::position(&state);
        let mut backup = Backup::begin(&self.context, &self.shared, state, hold).await?;
        let total_bytes = backup.bytes();
        let revision = backup.revision().0;
        let version = backup.version().unwrap_or_default();
        tracing::info!(total_bytes, revision, storage_version = version, "sending database snapshot to client");
        let header = Some(self.consensus.header(revision));
        let send = async |blob: Bytes, remaining_bytes| {
            let piece = pb::SnapshotResponse { header, remaining_bytes, blob, version: version.to_owned() };
            tokio::select! {
                biased;
                sent = to.send((piece, position)) => sent.map_err(|_| RequestError::Canceled),
                () = self.context.timer(STALL_MAX) => Err(RequestError::DeadlineExceeded),
            }
        };
        let mut sha = self.context.env.secrets.sha256();
        let mut left = total_bytes;
        while let Some(mut pages) = backup.next_pages().await? {
            sha.append(&pages);
            while !pages.is_empty() {
                let blob = pages.split_to(pages.len().min(self.context.config.snapshot_piece_bytes));
                left -= blob.len() as u64;
                send(blob, left).await?;
            }
        }
        send(sha.into_hash().into(), 0).await?;
        let took = self.context.now().saturating_sub(began);
        tracing::info!(total_bytes, revision, ?took, "successfully sent database snapshot to client");
        self.context.metrics.backups.inc();
        self.context.metrics.backup_duration.observe(took.as_secs_f64());
        Ok(())
    }
}

impl Source for Pieces {
    type Answer = pb::SnapshotResponse;

    fn size(piece: &pb::SnapshotResponse) -> usize {
        piece.blob.len()
    }

    async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>, Status> {
        Ok(self.next_piece().await?.map(|piece| piece.0))
    }
}

impl Pieces {
    pub(super) async fn next_piece(&mut self) -> Result<Option<Piece>, Status> {
        let piece = self.pieces.recv().await;
        if piece.is_none() {
            (&mut self.outcome)
                .await
                .map_err(|_| Status::internal("evenkeel: the backup has failed; see the member's log"))??;
        }
        Ok(piece)
    }
}
