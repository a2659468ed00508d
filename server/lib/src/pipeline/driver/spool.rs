//! Moves the entries that are retained for the receiver of a Raft snapshot from memory to the disk.
//!
//! Sending a large store takes minutes, and the receiver then needs everything that was written in the meantime. Once the
//! Raft log exceeds its usual size, the data of its oldest entries is therefore *spooled*: it is appended to the WAL as
//! pinned value records, and evicted from the core. An append with such entries waits here until their data has been read
//! back and verified. To Raft that is only a delayed message, and the follower sees no difference.
//!
//! The payloads that a start has [evicted](crate::state::evicted) are sent in the same way, from their own WAL records.
//!
//! The spool is not needed for safety. A restart forgets it, and so does a full disk or a failed read, after which the
//! follower gets another snapshot. It stops growing at the size of the store, because another snapshot would then be cheaper,
//! or at the limit `retained_bytes` if that is larger.
//!
//! Further entries stay in memory: 256 MiB, or an eighth of the store up to the memory budget. After a spooled entry
//! was corrupt, a leader that restarts before a checkpoint has passed that segment may have to rejoin.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_mvcc::ValueRef;
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::ready::Input as RaftInput;
use evenkeel_raft::{Index, NodeId, Payload, Raft, mutant};
use evenkeel_storage::{Purpose, ValueError, value_crc, without_advice};
use evenkeel_types::thresholds;
use tokio::task::JoinHandle;

use crate::disk::log::Log;
use crate::disk::stored::Checkpoints;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::member::space::FreeSpace;
use crate::peers::message;
use crate::pipeline::Parts;
use crate::state::shared::Shared;
use crate::state::values::{Pin, ValueReader, wanted};

/// The maximum size of one write to the spool. A single larger entry is not split.
const BATCH_BYTES: usize = 2 << 20;
/// The spool logs its size when it starts, and whenever it has grown by this much.
const REPORT_BYTES: u64 = 128 << 20;

pub(super) struct Spool {
    context: Arc<Context>,
    shared: Arc<Shared>,
    stored: Arc<Checkpoints>,
    /// The location of the data of each evicted command, by ascending index.
    places: VecDeque<(Index, ValueRef)>,
    /// The last index of each batch, and the pin that keeps the batch in the WAL.
    pins: VecDeque<(Index, Pin)>,
    bytes: u64,
    /// Appends in the order in which they must be sent. Each follower's flow-control window limits their number.
    delayed: VecDeque<Append>,
    writing: Option<JoinHandle<Outcome>>,
    reading: Option<(NodeId, JoinHandle<Outcome>)>,
    /// A write has failed since the last tick.
    is_paused: bool,
}

/// An append, and the locations of the data that it lacks.
struct Append {
    to: NodeId,
    prev_index: Index,
    message: Message,
    missing: Vec<(Index, ValueRef)>,
}

/// The result of a write or a read.
pub(super) enum Outcome {
    Written { upto: Index, places: Vec<(Index, ValueRef)>, pin: Pin },
    NotWritten,
    Restored(NodeId, Message),
    Unreadable(Index, ValueError),
}

impl Spool {
    pub fn new(parts: &Parts<'_>, evicted: Vec<(Index, ValueRef)>) -> Spool {
        let locations = Vec::from_iter(evicted.iter().map(|(_, payload)| wanted(payload).place));
        let pins = evicted.last().map(|(last, _)| (*last, parts.shared.values().pin(&locations))).into_iter().collect();
        let bytes = locations.iter().map(|location| u64::from(location.len)).sum();
        let places = evicted.into();
        let (delayed, writing, reading, is_paused) = Default::default();
        let context = parts.context.clone();
        let shared = parts.shared.clone();
        let stored = parts.stored.clone();
        Spool { context, shared, stored, places, pins, bytes, delayed, writing, reading, is_paused }
    }

    pub fn usage(&self) -> [Usage; 3] {
        [
            Usage::of("spooled_bytes", self.bytes as usize),
            Usage::of("spooled_batches", self.pins.len()),
            Usage::of("delayed_appends", self.delayed.len()),
        ]
    }

    fn limit_bytes(&self) -> u64 {
        self.shared.published().used_bytes().max(self.context.config.limits.retained_bytes as u64)
    }

    fn has_disk_space(&self) -> bool {
        self.context.space.room() == FreeSpace::Enough
    }

    /// Gives up the spooled entries if the disk needs their space.
    pub fn tick(&mut self, raft: &mut Raft) {
        self.is_paused = false;
        if self.places.front().is_some_and(|(first, _)| *first <= raft.applied()) && !self.has_disk_space() {
            tracing::warn!(
                "the disk is full, so the entries for a snapshot receiver are dropped; it will need another snapshot"
            );
            raft.step(RaftInput::Compact { upto: raft.last_evicted() });
        }
    }

    /// Releases the data of the entries that the core has dropped.
    pub fn trim(&mut self, raft: &Raft) {
        if self.places.is_empty() {
            return;
        }
        while let Some((_, place)) = self.places.pop_front_if(|(index, _)| *index < raft.first_index()) {
            self.bytes -= u64::from(place.len);
        }
        // A leader may replace entries that were evicted at startup.
        while let Some((_, place)) = self.places.pop_back_if(|(index, _)| raft.last_evicted() < *index) {
            self.bytes -= u64::from(place.len);
        }
        while self.pins.pop_front_if(|(last, _)| *last < raft.first_index() || self.places.is_empty()).is_some() {}
        self.stored.set_first_spooled(self.places.front().map(|(_, place)| place.segment));
        if self.places.is_empty() {
            tracing::info!("released the spooled entries");
            self.places.shrink_to_fit();
        }
    }

    /// Starts to write a batch if the core's log is too large.
    pub fn fill(&mut self, raft: &Raft, log: &Log) {
        let config = &self.context.config;
        let is_full = self.limit_bytes() <= self.bytes;
        mutant!(config.mutants, SpoolUnlimited, when is_full => let is_full = false);
        let may_write = self.writing.is_none() && !self.is_paused && !is_full && self.has_disk_space();
        // Each batch costs an fsync, so wait until there is a full one.
        let batch_bytes = BATCH_BYTES.min(config.raft_log_bytes);
        if !may_write || raft.log_bytes() <= config.raft_log_bytes.saturating_add(batch_bytes) {
            return;
        }
        mutant!(config.mutants, NoSpool => return);
        let excess = BATCH_BYTES.min(raft.log_bytes() - config.raft_log_bytes);
        let mut batch = Vec::new();
        let mut bytes = 0;
        let last = raft.applied().min(raft.submitted());
        for index in (raft.last_evicted().next().0..=last.0).map(Index) {
            if let Payload::Data(data) = &raft.entry(index).expect("it is after the evicted entries").payload
                && !data.is_empty()
            {
                bytes += data.len();
                batch.push((index, Bytes::from_owner(data.clone())));
            }
            if excess <= bytes || thresholds::SPOOLED_ENTRIES.get() <= batch.len() {
                break;
            }
        }
        if let Some(&(upto, _)) = batch.last() {
            self.writing = Some(tokio::spawn(write(log.clone(), upto, batch)));
        }
    }

    /// Sends the core's messages. An append that needs spooled data is delayed, and so are later ones to the same follower.
    pub fn send(&mut self, raft: &Raft, mut messages: Vec<(NodeId, Message)>) {
        self.trim(raft);
        if !self.places.is_empty() || self.reading.is_some() {
            messages = messages.into_iter().filter_map(|(to, message)| self.delay(to, message)).collect();
            self.read_next();
        }
        message::send_all(&self.context, self.shared.published(), messages);
    }

    /// Queues a message, or returns it if it can be sent now.
    fn delay(&mut self, to: NodeId, message: Message) -> Option<(NodeId, Message)> {
        let Body::AppendRequest { prev_index, ref entries, .. } = message.body else { return Some((to, message)) };
        // The core has gone back to this index, so it will send the later entries again.
        self.delayed.retain(|other| other.to != to || other.prev_index < prev_index);
        let after = |last: u64| self.places.partition_point(|(index, _)| index.0 <= last);
        let missing = after(prev_index.0)..after(prev_index.0 + entries.len() as u64);
        mutant!(self.context.config.mutants, SpooledDataNotRestored, when !missing.is_empty() => let missing = 0..0);
        let mut waiting = self.reading.iter().map(|(to, _)| *to).chain(self.delayed.iter().map(|other| other.to));
        if missing.is_empty() && !waiting.any(|other| other == to) {
            return Some((to, message));
        }
        self.delayed.push_back(Append {
            to,
            prev_index,
            message,
            missing: self.places.range(missing).copied().collect(),
        });
        None
    }

    fn read_next(&mut self) {
        if self.reading.is_none()
            && let Some(append) = self.delayed.pop_front()
        {
            self.reading = Some((append.to, tokio::spawn(restore(self.shared.values().clone(), append))));
        }
    }

    pub fn is_busy(&self) -> bool {
        self.writing.is_some() || self.reading.is_some()
    }

    /// Waits for the running write or read. Returns `None` if its task was canceled or has panicked.
    pub async fn next_outcome(&mut self) -> Option<Outcome> {
        tokio::select! {
            biased;
            Some(outcome) = async { Some(self.writing.as_mut()?.await) } => {
                self.writing = None;
                outcome.ok()
            }
            Some(outcome) = async { Some((&mut self.reading.as_mut()?.1).await) } => {
                self.reading = None;
                outcome.ok()
            }
        }
    }

    pub fn complete(&mut self, raft: &mut Raft, outcome: Outcome) {
        match outcome {
            Outcome::Written { upto, places, pin } => {
                let before = self.bytes;
                self.bytes += places.iter().map(|(_, place)| u64::from(place.len)).sum::<u64>();
                self.places.extend(places);
                self.pins.push_back((upto, pin));
                raft.evict(upto);
                if before.div_ceil(REPORT_BYTES) < self.bytes.div_ceil(REPORT_BYTES) {
                    let bytes = self.bytes;
                    let limit_bytes = self.limit_bytes();
                    let entries = self.places.len();
                    tracing::info!(bytes, limit_bytes, entries, "spooling entries for a snapshot receiver");
                }
            }
            Outcome::NotWritten => self.is_paused = true,
            Outcome::Restored(to, message) => {
                message::send_all(&self.context, self.shared.published(), vec![(to, message)])
            }
            // The entry was dropped and released while its append was waiting.
            Outcome::Unreadable(index, _) if index < raft.first_index() => {}
            Outcome::Unreadable(index, error) => {
                let error = without_advice(&error);
                tracing::warn!(
                    index = index.0,
                    error,
                    "a spooled entry cannot be read, so its receiver will need another snapshot; check this disk"
                );
                raft.step(RaftInput::Compact { upto: index });
            }
        }
        self.read_next();
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // A write holds a handle that keeps the WAL task running.
        self.writing.iter().chain(self.reading.iter().map(|(_, task)| task)).for_each(JoinHandle::abort);
    }
}

async fn write(log: Log, upto: Index, batch: Vec<(Index, Bytes)>) -> Outcome {
    let values = batch.iter().map(|(_, data)| data.clone()).collect();
    let Some((places, pin)) = log.store(values, false).await else { return Outcome::NotWritten };
    assert_eq!(places.len(), batch.len(), "each spooled entry must have a location");
    let places = batch.iter().zip(places).map(|((index, data), at)| {
        (*index, ValueRef { segment: at.segment, offset: at.offset, len: at.len, crc: value_crc(data) })
    });
    Outcome::Written { upto, places: places.collect(), pin }
}

async fn restore(reader: ValueReader, Append { to, prev_index, mut message, missing }: Append) -> Outcome {
    let Body::AppendRequest { entries, .. } = &mut message.body else { unreachable!("only appends are delayed") };
    let (indexes, places): (Vec<Index>, Vec<ValueRef>) = missing.into_iter().unzip();
    for (index, data) in indexes.into_iter().zip(reader.read(&places, Purpose::PassOn).await) {
        match data {
            Ok(data) => entries[(index.0 - prev_index.next().0) as usize].payload = Payload::Data(data[..].into()),
            Err(error) => return Outcome::Unreadable(index, error),
        }
    }
    Outcome::Restored(to, message)
}
