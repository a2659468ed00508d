//! Receives a Raft snapshot. It builds the key index in memory and writes the values to the local WAL.
//!
//! The current state does not change until the last chunk has arrived and the result matches the sender's state hash.
//! The Raft core then decides whether the snapshot is still needed. Values are durable in the WAL before their chunks
//! are acknowledged, and are never all in memory at once.
//!
//! There is one transfer at a time. A newer transfer, from a new leader or from a sender that started over, replaces it
//! and starts from the beginning. Late chunks of the replaced transfer are rejected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer as pb;
use evenkeel_raft::{NodeId, Term, mutant};
use evenkeel_storage::checkpoint::BlockDecoder;
use evenkeel_types::thresholds;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::reorder::ReorderBuffer;
use super::send::PIECE_BYTES_MAX;
use super::values::ArrivedValues;
use super::window::Chunk;
use crate::consensus::Consensus;
use crate::consensus::input::Input;
use crate::disk::log::Log;
use crate::disk::records::Rebuild;
use crate::env::{Event, MessageKind};
use crate::member::space::FreeSpace;
use crate::member::{Context, failpoint};
use crate::peers::{message, relay};
use crate::release;
use crate::state::received::ReceivedSnapshot;
use crate::state::shared::Shared;
use crate::state::values::Pin;

/// A transfer that is idle for this long is discarded. The sender's timeout is shorter.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The number of superseded transfers to remember.
const OVER_MAX: usize = 16;

/// The driver's side of the receiver, which routes chunks to the task of their transfer.
pub struct Receiver {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    values: Arc<ArrivedValues>,
    /// The index of the snapshot that most recently started to arrive.
    newest: u64,
    current: Option<Current>,
    /// Superseded transfers. A late chunk of one of them must not displace the current transfer.
    over: VecDeque<(NodeId, u64)>,
    tasks: u64,
}

struct Current {
    from: NodeId,
    transfer: u64,
    term: u64,
    pieces: mpsc::Sender<pb::SnapshotChunk>,
    heard: Duration,
}

impl Receiver {
    /// A receiver that stores values through `log`.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>, log: Log) -> Receiver {
        let values = Arc::new(ArrivedValues::new(context, shared, log));
        Receiver {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            values,
            newest: 0,
            current: None,
            over: VecDeque::new(),
            tasks: 0,
        }
    }

    /// Handles a received chunk.
    pub fn chunk(&mut self, from: NodeId, chunk: pb::SnapshotChunk) {
        let id = (from, chunk.transfer);
        let now = self.context.now();
        // Drop chunks that cannot be stored. The sender retransmits, and eventually abandons the transfer.
        if PIECE_BYTES_MAX < chunk.data.len() || self.context.space.room() == FreeSpace::None {
            return;
        }
        if self.over.contains(&id) {
            // The sender is the leader again, and did not notice that another member was the leader in between.
            return self.refuse(from, chunk.transfer, "another transfer took its place");
        }
        if self.current.as_ref().is_none_or(|c| (c.from, c.transfer) != id) && !self.begin(from, &chunk) {
            return;
        }
        let current = self.current.as_mut().expect("a transfer exists or was just started");
        current.heard = now;
        current.term = current.term.max(chunk.term);
        // A full queue means that the sender is retransmitting, so it is safe to drop the chunk.
        if let Err(TrySendError::Closed(_)) = current.pieces.try_send(chunk) {
            // The transfer has failed, and the acknowledgment that reported this may have been lost.
            self.refuse(from, id.1, "the transfer has failed here");
        }
    }

    /// Starts a new transfer, replacing the current one. Returns false if the new one is obsolete or has to wait.
    fn begin(&mut self, from: NodeId, chunk: &pb::SnapshotChunk) -> bool {
        let index = chunk.meta.as_ref().map_or(0, |meta| meta.index);
        // Index 0 is allowed: a joining member may be sent the bootstrap state, and the core decides whether it is
        // needed.
        if 0 < index && index <= self.shared.applied_index().0 && !self.context.damage.awaits_state() {
            self.refuse(from, chunk.transfer, "this member is past that entry");
            return false;
        }
        if let Some(current) = &self.current {
            if chunk.term < current.term {
                return false;
            }
            mutant!(self.context.config.mutants, SnapshotNoTakeover => return false);
            self.over.push_back((current.from, current.transfer));
            if OVER_MAX < self.over.len() {
                self.over.pop_front();
            }
        }
        tracing::info!(incoming_snapshot_index = index, remote_snapshot_sender_id = %from, "receiving database snapshot");
        self.newest = index;
        self.tasks += 1;
        let limits = self.context.config.limits;
        // The queue is larger than the sender's window.
        let (pieces, queue) = mpsc::channel(2 * limits.snapshot_pieces);
        let task = Task {
            context: self.context.clone(),
            consensus: self.consensus.clone(),
            values: Arc::clone(&self.values),
            from,
            transfer: chunk.transfer,
            name: self.context.env.seed.rotate_left(29).wrapping_add(self.tasks),
            decoder: BlockDecoder::new(index),
            rebuild: Rebuild::default(),
            assembly: ReorderBuffer::new(limits.snapshot_pieces, 2 * limits.snapshot_bytes),
            pins: Vec::new(),
            done: false,
        };
        tokio::spawn(task.run(queue));
        let heard = self.context.now();
        self.current = Some(Current { from, transfer: chunk.transfer, term: chunk.term, pieces, heard });
        true
    }

    fn refuse(&self, to: NodeId, transfer: u64, why: &str) {
        acknowledge(&self.context, to, pb::SnapshotAck { transfer, error: why.into(), ..Default::default() });
    }

    /// Discards an idle transfer, and cached values that are no longer needed.
    pub fn tick(&mut self, now: Duration) {
        if self.current.as_ref().is_some_and(|c| c.heard + IDLE_MAX < now) {
            self.current = None;
        }
        if self.newest <= self.shared.applied_index().0 {
            self.values.forget(); // The member has caught up through entries instead.
        }
    }

    /// The number of values that are kept for later transfers.
    pub(crate) fn remembered_values(&self) -> usize {
        self.values.count()
    }

    /// Called just before a snapshot is installed.
    pub fn installs(&self) {
        self.values.forget();
    }
}

fn acknowledge(context: &Context, to: NodeId, ack: pb::SnapshotAck) {
    let bytes = message::encode_ack(context.ids, to, ack);
    relay::send(context, to, MessageKind::Snapshot, bytes);
}

struct Task {
    context: Arc<Context>,
    consensus: Arc<Consensus>,
    values: Arc<ArrivedValues>,
    from: NodeId,
    transfer: u64,
    /// Identifies this task, so that the sender can detect that the receiver has started over.
    name: u64,
    decoder: BlockDecoder,
    rebuild: Rebuild,
    assembly: ReorderBuffer,
    pins: Vec<Pin>,
    done: bool,
}

impl Task {
    async fn run(mut self, mut queue: mpsc::Receiver<pb::SnapshotChunk>) {
        let began = self.context.now();
        let mut counted = Some(self.context.metrics.snapshots_received.begin(self.from.0, began));
        while let Some(first) = queue.recv().await {
            let meta = first.meta.clone().unwrap_or_default();
            let mut term = first.term;
            self.arrived(first);
            while let Ok(more) = queue.try_recv() {
                term = term.max(more.term);
                self.arrived(more);
            }
            failpoint!(self.context, "snapshot.chunk_received");
            let error = self.store_chunks(&meta, term).await.err().unwrap_or_default();
            self.context.damage.state_arrives(self.assembly.received());
            if let Some(counted) = counted.take_if(|_| self.done) {
                counted.whole(self.context.now());
                self.context.metrics.snapshot_store_duration.observe(self.context.since(began).as_secs_f64());
            }
            let failed = !error.is_empty();
            if failed && self.context.lifecycle.outcome().is_none() {
                self.context.observe(Event::Distrusted { reason: &error });
            }
            let ack = pb::SnapshotAck {
                transfer: self.transfer,
                received: self.assembly.received(),
                done: self.done,
                error,
                held: self.assembly.held(),
                receiver: self.name,
            };
            acknowledge(&self.context, self.from, ack);
            if failed {
                return;
            }
        }
    }

    fn arrived(&mut self, chunk: pb::SnapshotChunk) {
        mutant!(let chunk = super::mutants::corrupt_chunk(&*self.context.env.observer, chunk));
        if crc32c::crc32c(&chunk.data) == chunk.crc {
            self.assembly.take(Chunk { offset: chunk.offset, data: chunk.data, last: chunk.last });
        }
    }

    /// Decodes and stores the chunks that are next in sequence.
    async fn store_chunks(&mut self, meta: &pb::SnapshotMeta, term: u64) -> Result<(), String> {
        let mut bytes = 0;
        let mut last = false;
        while let Some(piece) = self.assembly.pop() {
            bytes += piece.data.len();
            last = piece.last;
            self.decoder.feed(&piece.data);
            while let Some(block) = self.decoder.next_block().map_err(|e| e.to_string())? {
                for (kind, record) in block.records() {
                    self.rebuild.take_from_peer(kind, record).map_err(|e| e.to_string())?;
                }
            }
            if self.context.config.limits.snapshot_store_bytes <= bytes {
                self.carry().await?;
                bytes = 0;
            }
        }
        self.carry().await?;
        if last { self.finish(meta, term).await } else { Ok(()) }
    }

    async fn finish(&mut self, meta: &pb::SnapshotMeta, term: u64) -> Result<(), String> {
        if !self.decoder.ended() {
            return Err("the last piece is not the end of the snapshot".into());
        }
        let meta = message::meta_from_proto(meta);
        let rebuild = std::mem::take(&mut self.rebuild);
        let storage = rebuild.storage().map_err(|e| e.to_string())?;
        let state = rebuild.finish().map_err(|e| e.to_string())?;
        if state.store.applied() != (meta.index.0, meta.term.0) {
            return Err("the state is not the one that was announced".into());
        }
        if let Err(refused) = release::admit(self.context.config.release, storage, state.cluster().version) {
            self.context.fail(refused.to_string());
            return Err(refused.to_string());
        }
        let pins = std::mem::take(&mut self.pins);
        let received = ReceivedSnapshot { from: self.from, term: Term(term), meta, state, pins };
        failpoint!(self.context, "snapshot.staged");
        let sent = self.consensus.inputs().send(Input::SnapshotArrived(Box::new(received))).await;
        self.done = sent.is_ok();
        sent.map_err(|_| "this member stops".into())
    }

    /// Writes the received values to the WAL, and adds the versions that have waited for them to the index.
    async fn carry(&mut self) -> Result<(), String> {
        if !self.rebuild.arrived().is_empty() {
            let (places, pins) = self.values.store(self.rebuild.arrived()).await?;
            self.pins.extend(pins);
            self.rebuild.placed(&places);
        }
        while self.rebuild.index(thresholds::INDEXED_VERSIONS_PER_TURN.get()).map_err(|e| e.to_string())? {
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
