//! The events that a member reports to an observer. The simulator's checkers use them; production ignores them.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;

use evenkeel_raft::{Index, NodeId, SoftState, Term};
pub use evenkeel_types::env::InjectedFault;

use crate::release::{Release, Version};

/// Receives internal events that clients cannot see. It does not change the member's state.
pub trait Observer: Send + Sync {
    /// Called synchronously, on the member's own task, when `event` happens.
    fn observe(&self, event: Event<'_>);
    /// Called when a task reaches a [failpoint](crate::member::failpoints). The task awaits the returned future, if there
    /// is one.
    fn point(&self, _name: &'static str) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }
    /// Called with the replicated state on each [`Occasion`], while the state is locked.
    fn state(&self, _occasion: Occasion, _state: StateView<'_>) {}
    /// Returns whether to inject `fault` now. Only builds with the feature `mutants` ask.
    fn injects(&self, _fault: InjectedFault) -> bool {
        false
    }
    /// Lets the simulator rewrite a request before it is proposed, so that the member stands in for etcd. Only builds
    /// with the feature `mutants` call this.
    fn proposing(&self, _request: &mut evenkeel_proto::etcdserverpb::InternalRaftRequest) {}
}

/// The reason why an observer is shown the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// An entry has been applied.
    Changed,
    /// The state was loaded from a checkpoint or received in a Raft snapshot.
    Loaded,
    /// The state is about to be copied, for example into a checkpoint or a Raft snapshot.
    Copied,
    /// The state is about to be written to a backup.
    BackedUp,
}

/// The replicated state of a member.
#[derive(Clone, Copy)]
pub struct StateView<'a> {
    /// The keys and leases.
    pub store: &'a evenkeel_mvcc::Store,
    /// The users and roles, if the data format supports them.
    pub users: Option<&'a evenkeel_auth::Auth>,
    /// The active alarms, as pairs of a member ID and an alarm type.
    pub alarms: &'a BTreeSet<(u64, i32)>,
    /// Whether the member is a learner, or `None` if the state does not list it.
    pub is_learner: Option<bool>,
}

/// An event that is reported to an observer.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The member starts, having read its disk.
    Booted {
        /// Its durable term and vote.
        hard_state: evenkeel_raft::HardState,
        /// The last index of its Raft log.
        last_index: Index,
        /// The term of that entry.
        last_term: Term,
        /// The applied index of its newest checkpoint.
        applied: Index,
        /// That state's revision.
        revision: i64,
        /// Its hash.
        state_hash: u128,
        /// The storage version of that checkpoint.
        storage: Release,
        /// The release it runs at.
        release: Release,
        /// The index and term of each entry in its Raft log. The first item is the entry just before the log, and
        /// represents a snapshot of everything up to that index.
        log: &'a [(Index, Term)],
    },
    /// The member is starting, and drops an unreadable last batch that it may have acknowledged.
    LastBatchDropped,
    /// Data that was read or received is invalid. The member continues without it, but a disk or a program is faulty.
    Distrusted {
        /// What was invalid.
        reason: &'a str,
    },
    /// The member's role, term or leader changed.
    Standing(SoftState),
    /// A batch was written to the WAL, and the disk reported it as synced.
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
        /// Set if the batch replaces the entire Raft log with a snapshot.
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
        /// The ID of its request, or 0 if it has none. The proposing member chose the ID, which is unique on that
        /// member.
        request: u64,
        /// The lease that it revoked, if any.
        lease_revoked: Option<i64>,
        /// Its changes, if it created a new revision.
        changes: Option<&'a evenkeel_mvcc::RevisionEvents>,
    },
    /// Entries were appended to the in-memory Raft log. They may replace older entries from their first index onward.
    Appended {
        /// The entries.
        entries: &'a [evenkeel_raft::Entry],
    },
    /// The commit index advanced.
    Committed {
        /// The new commit index.
        index: Index,
    },
    /// The size of the in-memory Raft log.
    LogHeld {
        /// The number of entries.
        entries: u64,
        /// Their payload bytes.
        bytes: u64,
    },
    /// A checkpoint became durable.
    Checkpoint {
        /// It holds the state after this entry.
        index: Index,
        /// The storage version of the newest checkpoint.
        storage: Release,
    },
    /// The transfer of a Raft snapshot started from its first chunk.
    SnapshotBegun {
        /// The receiver.
        to: NodeId,
        /// The state after this entry.
        index: Index,
    },
    /// A Raft snapshot was sent to a member, which accepted it.
    SnapshotSent {
        /// The receiver.
        to: NodeId,
        /// The state after this entry.
        index: Index,
    },
    /// A Raft snapshot has replaced this member's Raft log. It replaces the state once the entries that are already
    /// queued have been applied; see [`Event::StateReplaced`].
    SnapshotInstalled {
        /// The state after this entry.
        index: Index,
        /// That entry's term.
        term: Term,
        /// Its revision.
        revision: i64,
    },
    /// The state from a Raft snapshot has replaced this member's state.
    StateReplaced {
        /// The last entry it contains.
        index: Index,
        /// Its revision.
        revision: i64,
        /// The state hash.
        state_hash: u128,
    },
    /// The leader's state has replaced this member's corrupt state at the same index. The Raft log is unchanged.
    StateRepaired {
        /// The entry.
        index: Index,
        /// The store's revision.
        revision: i64,
        /// The hash of the state.
        state_hash: u128,
    },
    /// A repair has completed and is durable.
    Repaired,
    /// An entry that changes users or roles was applied successfully.
    UsersChanged {
        /// The entry.
        index: Index,
        /// The store's revision.
        revision: i64,
        /// The request in the entry.
        request: &'a evenkeel_proto::etcdserverpb::InternalRaftRequest,
    },
    /// This member, as leader, found a lease past its deadline and proposes to revoke it.
    LeaseExpired {
        /// The lease.
        lease: i64,
    },
    /// This member, as leader, received a keep-alive for a lease.
    RenewalAsked {
        /// The lease.
        lease: i64,
    },
    /// It has responded to the keep-alive, or the caller is no longer waiting.
    RenewalAnswered {
        /// The lease.
        lease: i64,
    },
    /// This member, as leader, is about to propose an auto-compaction.
    Compacting {
        /// The compact revision.
        revision: i64,
        /// The retention policy.
        keep: crate::config::CompactionRetention,
    },
    /// This member applied a change to the cluster version or the downgrade state.
    ClusterVersion {
        /// The cluster version.
        version: Option<Version>,
        /// The target version of an enabled downgrade.
        downgrade: Option<Version>,
    },
    /// A migration of the stored data begins.
    Migrating {
        /// The storage version of the newest checkpoint.
        from: Release,
        /// The storage version of the checkpoint to be written.
        to: Release,
    },
    /// The migration is durable.
    Migrated {
        /// The storage version of the newest checkpoint.
        to: Release,
    },
    /// The member serves clients.
    Ready,
    /// The member stopped because of a fatal error.
    Fatal {
        /// The error.
        reason: &'a str,
    },
}

/// An observer that ignores all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopObserver;

#[doc(hidden)]
pub use self::NoopObserver as Nobody;

impl Observer for NoopObserver {
    fn observe(&self, _: Event<'_>) {}
}
