//! What a member tells who looks on: the simulator's oracles, and nobody in production.

use std::future::Future;
use std::pin::Pin;

use evenkeel_raft::{Index, NodeId, Standing, Term};

use crate::release::{Release, Version};

/// Looks on. Sees what no client can see; changes nothing.
pub trait Observer: Send + Sync {
    /// Told of `event` the moment it happens, on the member's own task.
    fn observe(&self, event: Event<'_>);
    /// Told that a task has come to a [point](crate::env::points); the task waits for what is returned.
    fn point(&self, _name: &'static str) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }
}

/// What an observer is told.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The member starts, having read its disk.
    Booted {
        /// Its durable term and vote.
        hard_state: evenkeel_raft::HardState,
        /// The end of its log.
        last_index: Index,
        /// The term there.
        last_term: Term,
        /// Its state as of its newest checkpoint.
        applied: Index,
        /// That state's revision.
        revision: i64,
        /// Its hash.
        state_hash: u128,
        /// The level of that checkpoint.
        storage: Release,
        /// The release it runs at.
        release: Release,
        /// The entries of its log, by place and term. The first is the one before the log, and stands for a snapshot
        /// of all up to it.
        log: &'a [(Index, Term)],
    },
    /// The member is starting, and drops an unreadable last batch that it may have acknowledged.
    LastBatchDropped,
    /// What was read or received is not what it must be. The member goes on without it, but somebody's disk or program is
    /// at fault.
    Distrusted {
        /// What it was.
        reason: &'a str,
    },
    /// The member's role, term or leader changed.
    Standing(Standing),
    /// A batch was written to the log and synced, or so the disk says.
    Placed {
        /// The segment.
        segment: u32,
        /// First byte of the batch.
        offset: u64,
        /// Bytes of the batch.
        len: u64,
        /// Term and vote in the batch, if any.
        hard_state: Option<evenkeel_raft::HardState>,
        /// The entries in the batch.
        entries: &'a [evenkeel_raft::Entry],
        /// The batch replaces the whole log by a snapshot.
        snapshot: Option<(Index, Term)>,
    },
    /// An entry was applied.
    Applied {
        /// Its index.
        index: Index,
        /// Its term.
        term: Term,
        /// The store's revision afterwards.
        revision: i64,
        /// The state hash afterwards.
        state_hash: u128,
        /// The request it carried (0 when none): member-unique id chosen by the member that proposed it.
        request: u64,
        /// The lease it ended, if any.
        lease_revoked: Option<i64>,
        /// What it changed, when the revision moved.
        changes: Option<&'a evenkeel_mvcc::RevisionEvents>,
    },
    /// Entries entered the log in memory. The first may replace older ones.
    Appended {
        /// The entries.
        entries: &'a [evenkeel_raft::Entry],
    },
    /// The commit index moved.
    Committed {
        /// To here.
        index: Index,
    },
    /// What the log in memory holds.
    LogHeld {
        /// Entries.
        entries: u64,
        /// Their payload bytes.
        bytes: u64,
    },
    /// A checkpoint became durable.
    Checkpoint {
        /// It holds the state after this entry.
        index: Index,
        /// The level of the newest checkpoint.
        storage: Release,
    },
    /// A transfer of a snapshot began, at the beginning.
    SnapshotBegun {
        /// The receiver.
        to: NodeId,
        /// The state after this entry.
        index: Index,
    },
    /// A snapshot was sent to a member and taken.
    SnapshotSent {
        /// The receiver.
        to: NodeId,
        /// The state after this entry.
        index: Index,
    },
    /// A snapshot replaces this member's log, and will replace its state once what was handed to it before is applied:
    /// see [`Event::StateReplaced`].
    SnapshotInstalled {
        /// The state after this entry.
        index: Index,
        /// That entry's term.
        term: Term,
        /// Its revision.
        revision: i64,
    },
    /// A snapshot's state has taken the place of this member's.
    StateReplaced {
        /// The last entry it contains.
        index: Index,
        /// Its revision.
        revision: i64,
        /// The state hash.
        state_hash: u128,
    },
    /// The leader's state took the place of a damaged one, after the same entry. The log stays.
    StateRepaired {
        /// The entry.
        index: Index,
        /// The store's revision.
        revision: i64,
        /// The hash of the state.
        state_hash: u128,
    },
    /// A repair has come to its end, and is durable.
    Repaired,
    /// An entry about users or roles was applied, and not refused.
    UsersChanged {
        /// The entry.
        index: Index,
        /// The store's revision.
        revision: i64,
        /// What it asked for.
        request: &'a evenkeel_proto::etcdserverpb::InternalRaftRequest,
    },
    /// This member, as leader, found a lease past its deadline and proposes to revoke it.
    LeaseExpired {
        /// The lease.
        lease: i64,
    },
    /// This member, as leader, was asked to renew a lease.
    RenewalAsked {
        /// The lease.
        lease: i64,
    },
    /// It has answered, or nobody waits for that any more.
    RenewalAnswered {
        /// The lease.
        lease: i64,
    },
    /// This member, as leader, is about to propose a compaction that nobody asked for.
    Compacting {
        /// Up to here.
        revision: i64,
        /// The rule by which it goes.
        keep: crate::config::Keep,
    },
    /// What the cluster has agreed on was decided anew, as this member applied it.
    ClusterVersion {
        /// The cluster version.
        version: Option<Version>,
        /// Where an enabled downgrade goes.
        downgrade: Option<Version>,
    },
    /// A migration of the stored data begins.
    Migrating {
        /// The level of the newest checkpoint.
        from: Release,
        /// The level of the one to be written.
        to: Release,
    },
    /// It is durable.
    Migrated {
        /// The level of the newest checkpoint.
        to: Release,
    },
    /// The member serves clients.
    Ready,
    /// The member stopped because it cannot go on.
    Fatal {
        /// Why.
        reason: &'a str,
    },
}

/// Watches nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nobody;

impl Observer for Nobody {
    fn observe(&self, _: Event<'_>) {}
}
