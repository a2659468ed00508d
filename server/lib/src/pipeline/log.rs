//! The WAL task: owns the write-ahead log and performs one group commit at a time.
//!
//! All writes that were queued during the previous fsync form the next batch, which takes one write and one fsync. Only
//! after that fsync are the batch's messages (votes and acknowledgments) sent and the Raft core notified.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::ready::{Write, WriteSeq};
use evenkeel_raft::{Entry, Index, Term, mutant};
use evenkeel_storage::{Batch, Committed, Release, ValueLocation, Wal, WalError};
use tokio::sync::{mpsc, oneshot, watch};

use super::Parts;
use super::apply::ApplyWork;
use super::locations::PayloadLocations;
use crate::config::limits::Limits;
use crate::disk::checkpoint;
use crate::disk::log::{LogWork, size_bytes};
use crate::disk::stored::Checkpoints;
use crate::env::Event;
use crate::member::{Context, failpoint, incarnation, space};
use crate::peers::message;
use crate::state::received::ReceivedSnapshot;
use crate::state::shared::Shared;
use crate::state::values::Pin;
use crate::util::poll_on_wake::PollOnWake;

mod disk_full;

use disk_full::{Held, Turn};

/// The delay between a commit and the update of the WAL's end file. Until the update, the only member of a cluster
/// cannot distinguish corruption of its last batch from a torn write. Under load, this costs one fsync per interval.
const END_FILE_DELAY: Duration = Duration::from_millis(200);

/// As in etcd, a commit that takes longer is logged.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The WAL task's state.
pub struct LogTask {
    context: Arc<Context>,
    shared: Arc<Shared>,
    stored: Arc<Checkpoints>,
    places: Arc<PayloadLocations>,
    wal: Wal,
    works: mpsc::Receiver<LogWork>,
    /// Tells the driver the newest durable write.
    persisted: watch::Sender<WriteSeq>,
    apply: mpsc::Sender<ApplyWork>,
    /// Work that is waiting for disk space.
    held: Held,
    /// The index and term of an installed snapshot that is not recorded in the WAL yet.
    marker: Option<(Index, Term)>,
    /// Runs while the end file lags behind the WAL.
    end_file_timer: Option<PollOnWake<()>>,
}

/// The reason why a work item was not completed.
enum Halt {
    /// The disk is full. `left` must be retried when there is space.
    NoRoom { left: Vec<LogWork>, reason: String },
    /// The member must stop.
    Failed(String),
}

impl From<WalError> for Halt {
    fn from(error: WalError) -> Halt {
        Halt::Failed(format!("the log failed: {error}"))
    }
}

impl LogTask {
    /// Creates a WAL task that takes its work from `works`.
    pub fn new(
        parts: &Parts<'_>,
        wal: Wal,
        places: &Arc<PayloadLocations>,
        works: mpsc::Receiver<LogWork>,
        persisted: watch::Sender<WriteSeq>,
        apply: mpsc::Sender<ApplyWork>,
    ) -> LogTask {
        LogTask {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            stored: parts.stored.clone(),
            places: places.clone(),
            wal,
            works,
            persisted,
            apply,
            held: Held::default(),
            marker: None,
            end_file_timer: None,
        }
    }

    /// Runs until the member stops or the disk fails. A failed write or fsync is fatal and is not retried, because the
    /// disk's contents are unknown afterwards. A full disk is not such a failure; see `log/disk_full.rs`.
    pub async fn run(mut self) {
        loop {
            let outcome = match self.turn().await {
                Turn::Work(work) if self.held.waits(&work) => self.hold(work).await,
                Turn::Work(work) => self.execute(work).await,
                Turn::Look => self.check_for_space().await,
                Turn::Freed(freed) => freed.map_err(Halt::from),
                Turn::UpdateEndFile => {
                    self.end_file_timer = None;
                    self.wal.update_end_file().await.map_err(Halt::from)
                }
                Turn::End => {
                    if let Err(error) = self.wal.sync_end_file().await {
                        tracing::error!(%error, "failed to record the end of the WAL at shutdown");
                    }
                    return;
                }
            };
            match outcome {
                Ok(()) => {}
                Err(Halt::NoRoom { left, reason }) => self.hold_for_space(left, reason),
                Err(Halt::Failed(reason)) => {
                    self.context.fail(reason);
                    return;
                }
            }
            self.publish_free_space();
            if self.end_file_timer.is_none() && self.wal.end_file_lags() {
                self.end_file_timer = Some(PollOnWake::boxed(self.context.timer(END_FILE_DELAY)));
            }
        }
    }

    async fn execute(&mut self, work: LogWork) -> Result<(), Halt> {
        let Limits { group_commit, group_commit_bytes, .. } = self.context.config.limits;
        if !self.context.incarnation.is_stored() && !incarnation::store(&self.context).await {
            return Err(Halt::Failed("the cluster incarnation cannot be stored".into()));
        }
        match work {
            LogWork::Write { write, received: None } => {
                let mut writes = vec![write];
                let mut bytes = size_bytes(&writes[0].entries);
                // The mutant acts only if exactly one write is queued. With more, a slow disk would never catch up.
                mutant!(self.context.config.mutants, BenignSmallBatches,
                    differs self.works.len() == 1 => let group_commit = 1);
                mutant!(self.context.config.mutants, NoGroupCommit, when !self.works.is_empty() => let group_commit = 1);
                while writes.len() < group_commit && bytes < group_commit_bytes {
                    match self.held.next().or_else(|| self.works.try_recv().ok()) {
                        Some(LogWork::Write { write, received: None }) => {
                            bytes += size_bytes(&write.entries);
                            writes.push(write);
                        }
                        Some(other) => {
                            self.held.put_back(other);
                            break;
                        }
                        None => break,
                    }
                }
                self.commit(writes).await
            }
            LogWork::Write { write, received: Some(received) } => self.install(write, received).await,
            LogWork::StoreValues { values, retry_when_full, reply } => self.carry(values, retry_when_full, reply).await,
            LogWork::Release { start, unused } => {
                failpoint!(self.context, "wal.before_release");
                let released =
                    self.wal.release(Release { keep_from: start.index.next(), start, unused: &unused }).await;
                failpoint!(self.context, "wal.released");
                self.held.schedule_space_check(self.context.now());
                released?;
                Ok(())
            }
            LogWork::LeaveSegment(reply) => match self.wal.rotate_segment().await {
                Ok(()) => {
                    let _ = reply.send(self.wal.last().0);
                    Ok(())
                }
                Err(WalError::NoRoom { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            },
            LogWork::NoteMissing(missing) => {
                self.wal.note_missing(missing);
                Ok(self.wal.sync_end_file().await?)
            }
            LogWork::ReclaimSpace => {
                self.held.schedule_space_check(self.context.now());
                Ok(())
            }
            LogWork::YieldSpace => {
                self.held.schedule_space_check(self.context.now() + disk_full::YIELD_DURATION);
                self.wal.free_spare().await?;
                Ok(())
            }
        }
    }

    async fn commit(&mut self, writes: Vec<Write>) -> Result<(), Halt> {
        let hard_state = writes.iter().rev().find_map(|w| w.hard_state);
        let entries: Vec<Entry> = writes.iter().flat_map(|w| w.entries.iter().cloned()).collect();
        let snapshot = self.marker;
        if hard_state.is_some() || snapshot.is_some() || !entries.is_empty() {
            let stored = self.store(Batch { hard_state, snapshot, entries: &entries, carries: &[] }).await;
            if let Err(WalError::NoRoom { .. }) = &stored {
                let reason = stored.expect_err("matched").to_string();
                let left = writes.into_iter().map(|write| LogWork::Write { write, received: None }).collect();
                return Err(Halt::NoRoom { left, reason });
            }
            stored?;
            self.marker = None;
        }
        self.finished(writes);
        failpoint!(self.context, "wal.notified");
        Ok(())
    }

    async fn write_and_sync(&mut self, batch: Batch<'_>) -> Result<Committed, WalError> {
        mutant!(self.context.config.mutants, SingleNodeAck =>
            return super::mutants::publish_before_sync(&mut self.wal, &self.places, batch).await);
        self.wal.commit(batch).await
    }

    /// Makes a batch durable, and reports its locations and size to the apply task, the observer and the metrics.
    async fn store(&mut self, batch: Batch<'_>) -> Result<(), WalError> {
        failpoint!(self.context, "wal.before_write");
        let began = self.context.env.clock.monotonic();
        let committed = self.write_and_sync(batch).await?;
        let env = &self.context.env;
        let metrics = &self.context.metrics;
        let took = env.clock.monotonic().saturating_sub(began);
        metrics.wal_synced(took, committed.bytes_written);
        if SLOW_SYNC < took {
            tracing::warn!(?took, expected_duration = ?SLOW_SYNC, advice = "check the disk of the WAL", "slow fdatasync");
        }
        for (number, placed) in (1..).zip(&committed.batches) {
            // A large write takes several batches. Its contents are reported once, because later entries may replace earlier ones.
            let contents = if number == committed.batches.len() { batch } else { Batch::default() };
            env.observer.observe(Event::Placed {
                segment: placed.segment,
                offset: u64::from(placed.offset),
                len: u64::from(placed.len),
                hard_state: contents.hard_state,
                entries: contents.entries,
                snapshot: contents.snapshot,
            });
        }
        failpoint!(env, "wal.synced");
        mutant!(self.context.config.mutants, enabled SingleNodeAck => return Ok(()));
        self.places.put(batch.entries.iter().map(|e| e.index), &committed.places);
        Ok(())
    }

    fn finished(&mut self, writes: Vec<Write>) {
        let newest = writes.last().expect("a batch is not empty").seq;
        for write in writes {
            message::send_all(&self.context, self.shared.published(), write.messages);
        }
        self.persisted.send_replace(newest);
    }

    /// Installs a Raft snapshot, which replaces the Raft log and the state. The installation takes effect atomically
    /// when its checkpoint is renamed. The marker in the WAL only repeats that fact.
    async fn install(&mut self, write: Write, received: Box<ReceivedSnapshot>) -> Result<(), Halt> {
        let marker = (received.meta.index, received.meta.term);
        mutant!(self.context.config.mutants, SnapshotDropsTerm,
            differs write.hard_state.is_some() => let write = Write { hard_state: None, ..write });
        // Persist the term first, because a checkpoint must never have a newer term than the WAL.
        if write.hard_state.is_some() {
            let batch = Batch { hard_state: write.hard_state, ..Batch::default() };
            if let Err(error) = self.wal.commit(batch).await {
                return Err(disk_full::held(error, LogWork::Write { write, received: Some(received) }));
            }
            failpoint!(self.context, "snapshot.term_written");
        }
        mutant!(self.context.config.mutants, SnapWalOrder =>
            self.wal.commit(Batch { snapshot: Some(marker), ..Batch::default() }).await?);
        failpoint!(self.context, "snapshot.before_install");
        let start = match checkpoint::write(&self.stored, &received.state, checkpoint::Source::Other, None).await {
            Ok(start) => start,
            Err(error) if space::is_checkpoint_out_of_space(&error) => {
                let left = vec![LogWork::Write { write, received: Some(received) }];
                return Err(Halt::NoRoom { left, reason: error.to_string() });
            }
            Err(error) => return Err(Halt::Failed(format!("a received snapshot could not be stored: {error}"))),
        };
        failpoint!(self.context, "snapshot.installed");
        let last_kept = marker.0;
        mutant!(self.context.config.mutants, SnapshotKeepsLocations => let last_kept = Index(u64::MAX));
        self.places.forget_after(last_kept);
        if self.apply.send(ApplyWork::Install { received, start }).await.is_err() {
            return Err(Halt::Failed("a received snapshot could not be applied".into()));
        }
        failpoint!(self.context, "snapshot.queued_for_apply");
        self.marker = Some(marker);
        mutant!(self.context.config.mutants, enabled SnapWalOrder => self.marker = None);
        self.commit(vec![write]).await
    }

    async fn carry(
        &mut self,
        values: Vec<Bytes>,
        retry_when_full: bool,
        reply: oneshot::Sender<(Vec<ValueLocation>, Pin)>,
    ) -> Result<(), Halt> {
        failpoint!(self.context, "wal.before_value_write");
        if reply.is_closed() {
            return Ok(()); // The caller gave up while this was waiting for space.
        }
        let committed = match self.wal.commit(Batch { carries: &values, ..Batch::default() }).await {
            Ok(committed) => committed,
            Err(WalError::NoRoom { .. }) if !retry_when_full => return Ok(()),
            Err(error) => return Err(disk_full::held(error, LogWork::StoreValues { values, retry_when_full, reply })),
        };
        failpoint!(self.context, "wal.values_written");
        // Pin the values now, because the next work item may free unused segments.
        let pin = self.shared.values().pin(&committed.carry_places);
        let _ = reply.send((committed.carry_places, pin));
        Ok(())
    }
}
