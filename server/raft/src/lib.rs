//! The Raft consensus algorithm as a deterministic state machine without I/O.
//!
//! A [`Raft`] is one member. It processes one [`Input`] at a time ([`Raft::step`]) and returns the resulting work to
//! the caller ([`Raft::take_ready`]). It never blocks, reads a clock or uses system randomness. Time arrives as ticks,
//! randomness comes from a seed, and the completion of a disk write is an input. The same inputs give the same outputs.
//!
//! # What the caller must do
//!
//! 1. After any number of inputs, call `take_ready` until it returns `None`. Process the fields of each [`Ready`] in
//!    order.
//! 2. `Ready::messages` may be sent immediately, so a leader sends entries before they are on its own disk. Send
//!    `Write::messages` only when that write is durable.
//! 3. Perform writes in order, and report the newest durable one with [`Input::Persisted`]. Several may be in flight.
//! 4. Apply committed entries in order and exactly once, then report them with [`Input::Applied`].
//! 5. Never reuse a [`ReadContext`], even after a restart. Start the numbering at a new value in each process
//!    incarnation.
//! 6. Stop the member if a write cannot be made durable. A write may be delayed for any length of time.
//! 7. If the member may have lost durable entries, call [`Raft::set_missing_entries`] before the first input.
//!
//! Messages may be lost, duplicated, delayed and reordered. No message from a peer makes a step panic: a message that
//! no correct member would send is dropped. An assertion fails only if the caller breaks these rules or this crate has
//! a bug.
//!
//! # Guarantees
//!
//! - Each term has at most one leader.
//! - An entry delivered as committed is the same on every member and is in the log of every later leader.
//! - A read index covers every entry that was delivered on any member before the read began.
//!
//! # Terms
//!
//! - *Persisted*: confirmed as durable on this member's disk.
//! - *Committed*: permanently decided by the cluster.
//! - *Delivered*: returned in [`Ready::committed`].
//! - *Applied*: confirmed by the caller as applied to the state machine.
//! - *Base*: the last entry that was compacted from the log. A checkpoint covers it.
//!
//! # Not supported
//!
//! Lease-based reads are omitted on purpose, because their safety would depend on clocks.
#![cfg_attr(not(test), no_std)]
extern crate alloc;

mod append;
mod check;
mod config;
pub mod configuration;
mod contradiction;
mod election;
mod fingerprint;
mod held;
mod log;
mod loss;
pub mod message;
pub mod mutant;
#[cfg(feature = "mutants")]
mod mutants;
mod pending_writes;
mod progress;
pub mod quorum;
mod random;
mod read;
pub mod ready;
mod receive;
mod replication;
mod role;
mod snapshot;
pub mod transfer;
pub mod types;

use alloc::vec::Vec;
use core::mem;

pub use config::{Config, Restored};
pub use configuration::{ChangeError, MemberChange};
pub use election::Candidacy;
pub use held::Held;
pub use message::{Body, Message, ReadContext, Round};
pub use mutant::{Mutant, Mutants};
pub use pending_writes::WRITES_IN_FLIGHT_MAX;
pub use progress::{ProgressView, ReplicationState};
#[doc(hidden)]
pub use ready::Standing;
pub use ready::{Data, Input, ProposeError, ReadState, Ready, Role, SoftState, Write, WriteSeq};
pub use types::{
    ConfigEntry, Configuration, Entry, HardState, Index, MissingEntries, NodeId, Payload, Position, SnapshotMeta, Term,
};

use configuration::Configurations;
use log::Log;
use pending_writes::PendingWrites;
use random::Random;
use role::{RoleState, Ticks};

/// One member of a cluster.
#[derive(Clone, Debug)]
pub struct Raft {
    config: Config,
    configurations: Configurations,
    hard_state: HardState,
    state: RoleState,
    ticks: Ticks,
    random: Random,
    candidacy: Candidacy,
    /// See `loss.rs`.
    missing: Option<MissingEntries>,
    /// See `contradiction.rs`.
    contradicted_by: Option<NodeId>,
    /// An index that was committed before this process started. See `contradiction.rs`.
    committed_earlier: Index,

    log: Log,
    pending_writes: PendingWrites,
    committed: Index,
    /// The last index returned in `Ready::committed`.
    delivered: Index,
    applied: Index,

    // Pending output for the next `Ready`.
    messages: Vec<(NodeId, Message)>,
    read_states: Vec<ReadState>,
    snapshots_wanted: Vec<NodeId>,
    /// The soft state that was last reported in a `Ready`.
    prev_soft_state: SoftState,
}

impl Raft {
    /// Starts a member from the state restored from disk. Panics if that state is inconsistent, for example if the log
    /// has a gap or the current term is older than the last entry's.
    pub fn new(config: Config, restored: Restored) -> Raft {
        config.check();
        let Restored { hard_state, snapshot, entries, first_prev_term, applied } = restored;
        assert_eq!(applied, snapshot.index, "the applied index must equal the checkpoint's index");
        let log = match (entries.first().map(|entry| entry.index), entries.last().map(|entry| entry.index)) {
            (Some(first), Some(last)) if snapshot.index <= last => {
                assert!(first <= snapshot.index.next(), "a gap between checkpoint {} and log {first}", snapshot.index);
                Log::new(first.prev(), first_prev_term, entries)
            }
            // There are no entries, or all precede the checkpoint: a snapshot was installed and the old log not yet
            // removed.
            _ => Log::new(snapshot.index, snapshot.term, Vec::new()),
        };
        assert_eq!(log.term_at(applied), Some(snapshot.term), "checkpoint and log disagree at {applied}");
        let mut configurations = Configurations::new(snapshot.index, snapshot.configuration);
        (snapshot.index.next().0..=log.last().0).filter_map(|index| log.get(Index(index))).for_each(|entry| {
            configurations.appended(entry);
        });
        let mut raft = Raft {
            random: Random::new(config.seed),
            config,
            configurations,
            hard_state,
            state: RoleState::follower(None),
            ticks: Ticks::default(),
            candidacy: Candidacy::default(),
            missing: None,
            contradicted_by: None,
            committed_earlier: Index(0),
            pending_writes: PendingWrites::new(log.last(), hard_state),
            log,
            committed: applied,
            delivered: applied,
            applied,
            messages: Vec::new(),
            read_states: Vec::new(),
            snapshots_wanted: Vec::new(),
            prev_soft_state: SoftState { term: hard_state.term, ..SoftState::default() },
        };
        raft.reset_election_timer();
        raft.check();
        raft
    }

    /// Processes one input. Never fails.
    pub fn step(&mut self, input: Input) {
        match input {
            Input::Tick => self.tick(),
            Input::Message { from, message } => self.receive(from, message),
            Input::Read { context } => self.read(context),
            Input::Persisted { write } => {
                let own_vote = self.pending_writes.completed(write);
                if let Some(term) = own_vote {
                    self.own_vote_persisted(term);
                }
                self.advance_commit();
            }
            Input::Applied { index } => {
                assert!(index <= self.delivered, "applied {index}, but only {} was delivered", self.delivered);
                self.applied = self.applied.max(index);
            }
            Input::Compact { upto } => self.compact(upto),
            Input::Unreachable { peer } => self.unreachable(peer),
            Input::SnapshotDone { peer } => self.handle_snapshot_done(peer),
            Input::Campaign => self.campaign(),
            Input::Suspect { peer } => self.handle_peer_down(peer),
            Input::Transfer { to } => self.transfer(to),
            Input::Resign { to } => self.resign(to),
        }
        self.clear_recovered_loss();
        self.check();
    }

    /// Returns the pending output, or `None` if there is none.
    pub fn take_ready(&mut self) -> Option<Ready> {
        self.broadcast();
        let mut messages = mem::take(&mut self.messages);
        let write = self.pending_writes.take(self.config.id, self.hard_state, &self.log, &mut messages);
        let committed = self.next_committed_entries();
        let soft_state = self.soft_state();
        let soft_state_changed = mem::replace(&mut self.prev_soft_state, soft_state) != soft_state;
        let reconfigured = self.configurations.take_changed();
        let has_ready = soft_state_changed
            || reconfigured
            || !messages.is_empty()
            || write.is_some()
            || !committed.is_empty()
            || !self.read_states.is_empty()
            || !self.snapshots_wanted.is_empty();
        if !has_ready {
            return None;
        }
        self.check();
        Some(Ready {
            standing: soft_state_changed.then_some(soft_state),
            configuration: reconfigured.then(|| self.configuration().clone()),
            messages,
            write,
            committed,
            reads: mem::take(&mut self.read_states),
            snapshots_wanted: mem::take(&mut self.snapshots_wanted),
        })
    }

    /// Returns the next committed entries that are also durable on this member, so that applied entries survive a
    /// crash. Otherwise a checkpoint could cover entries that the log lacks, and a client could read data that this
    /// member then loses. The cost is that a slow disk delays the responses of its own member. The other members commit
    /// and apply without it.
    fn next_committed_entries(&mut self) -> Vec<Entry> {
        let durable = self.pending_writes.persisted();
        mutant!(self.config.mutants, enabled AckBeforeFsync | SingleNodeAck,
            when mutants::counts_unsynced(self) => let durable = self.log.last());
        let upto = self.committed.min(durable);
        let (entries, _) = self.log.slice(self.delivered.next(), upto, self.config.max_committed_batch_bytes);
        self.delivered = entries.last().map_or(self.delivered, |entry| entry.index);
        entries
    }

    /// Queues a message to be sent immediately.
    fn send(&mut self, to: NodeId, body: Body) {
        self.messages.push((to, Message { term: self.hard_state.term, body }));
    }

    /// Queues a message to be sent when the current state is durable.
    fn send_when_durable(&mut self, to: NodeId, body: Body) {
        self.pending_writes.send_when_durable(to, Message { term: self.hard_state.term, body });
    }

    /// Advances only the election timer by `ticks`, so that a member that has just started need not wait a full
    /// timeout. Has no effect on a leader. A campaign starts at the next tick at the earliest.
    pub fn advance_election_clock(&mut self, ticks: u32) {
        if !matches!(self.state, RoleState::Leader(_)) {
            self.ticks.elapsed = self.ticks.elapsed.saturating_add(ticks);
        }
    }

    /// Returns the ticks since this member last heard from a leader, across failed campaigns. Returns 0 on a leader.
    pub fn elapsed_since_leader_ticks(&self) -> u32 {
        if matches!(self.state, RoleState::Leader(_)) { 0 } else { self.ticks.leaderless }
    }

    /// Returns the commit index.
    pub fn committed(&self) -> Index {
        self.committed
    }

    /// Returns the last index that is durable on this member's disk.
    pub fn persisted(&self) -> Index {
        self.pending_writes.persisted()
    }

    /// Returns the last index that has been submitted in a write. It falls when the log is truncated.
    pub fn submitted(&self) -> Index {
        self.pending_writes.submitted()
    }

    /// Returns the last index that the state machine has applied.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the index of the last entry.
    pub fn last_index(&self) -> Index {
        self.log.last()
    }

    /// Returns the index of the oldest entry in memory, or the last index plus one if there is none.
    pub fn first_index(&self) -> Index {
        self.log.first()
    }

    /// Payload bytes of the entries in memory.
    pub fn log_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// Returns the lowest index up to which the log must be compacted so that at most `max_bytes` remain in memory.
    pub fn newest_within(&self, max_bytes: usize) -> Index {
        self.log.newest_within(max_bytes)
    }

    /// Returns the term of the entry at `index`. Terms are known from `first_index() - 1` to `last_index()`.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The entry at `index`, when it is in memory.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.get(index)
    }

    /// Returns the snapshot that has replaced the log, until its write is returned in a [`Ready`].
    pub fn pending_snapshot(&self) -> Option<&SnapshotMeta> {
        self.pending_writes.pending_snapshot()
    }

    /// Returns the term and vote in memory. They may not be durable yet.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the payload bytes of the leader's uncommitted entries, or 0 if this member is not the leader.
    pub fn uncommitted_bytes(&self) -> usize {
        match &self.state {
            RoleState::Leader(leader_state) => leader_state.uncommitted_bytes,
            _ => 0,
        }
    }

    /// Returns the replication progress of each follower. Empty if this member is not the leader.
    pub fn progress(&self) -> impl Iterator<Item = (NodeId, ProgressView)> {
        let leader_state = match &self.state {
            RoleState::Leader(leader_state) => Some(leader_state),
            _ => None,
        };
        leader_state
            .into_iter()
            .flat_map(|leader_state| leader_state.progress.iter().map(|(&peer, progress)| (peer, progress.view())))
    }
}
