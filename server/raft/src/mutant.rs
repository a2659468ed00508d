//! Mutants: deliberate bugs that show that the tests can detect them. Enabling one requires `--features mutants`.

/// Injects a mutant. Deleting the statement leaves the correct program.
///
/// Unless the calling crate has its feature `mutants` enabled, the statement generates no code. It then only names the
/// set of mutants, so that a parameter or field that carries the set does not count as unused.
///
/// | Statement | Effect if the mutant `Name` is in `set` |
/// |---|---|
/// | `mutant!(set, Name => action);` | Runs `action`, which is often a `return` |
/// | `mutant!(set, Name => let x = value);` | Shadows the variable `x`, or a tuple of variables |
/// | `mutant!(set, Name, when a => action);` | Acts, and counts as reached, only if `a` is true |
/// | `mutant!(set, Name, differs b => action);` | Counts as reached, but acts only if `b` is true |
/// | `mutant!(set, enabled Name => action);` | Counts nothing, because `action` calls [`Mutants::bites`] itself |
///
/// `when` can precede `differs`, and can follow `enabled`. Several names after `enabled` are separated by `|`.
/// `mutant!(let x = value);` saves a value for a later `mutant!` statement.
#[macro_export]
macro_rules! mutant {
    (@act $set:expr, $is_active:expr, let $variable:tt = $value:expr) => {
        let _ = &$set;
        #[cfg(feature = "mutants")]
        let $variable = if $is_active { $value } else { $variable };
    };
    (@act $set:expr, $is_active:expr, $action:expr) => {
        let _ = &$set;
        #[cfg(feature = "mutants")]
        if $is_active {
            $action;
        }
    };
    (let $variable:ident = $value:expr) => {
        #[cfg(feature = "mutants")]
        let $variable = $value;
    };
    ($set:expr, enabled $($name:ident)|+ $(, when $when:expr)? => $($action:tt)+) => {
        $crate::mutant!(
            @act $set,
            [$($crate::Mutant::$name),+].into_iter().any(|mutant| $set.has(mutant)) $(&& $when)?,
            $($action)+
        );
    };
    ($set:expr, $name:ident $(, when $when:expr)? $(, differs $differs:expr)? => $($action:tt)+) => {
        $crate::mutant!(
            @act $set,
            $set.has($crate::Mutant::$name) $(&& $when)? && $set.bites($crate::Mutant::$name, || true $(&& $differs)?),
            $($action)+
        );
    };
}

/// A deliberate bug for mutation testing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Mutant {
    /// A follower acknowledges entries, and a leader counts its own, before they are durable.
    AckBeforeFsync,
    /// A member grants a vote before the vote is durable.
    VoteNotDurable,
    /// A leader serves reads without confirming that it still leads.
    ReadWithoutConfirm,
    /// A leader commits entries of earlier terms by counting replicas.
    CommitOldTerm,
    /// A read is confirmed by responses to a heartbeat round that began before the read arrived.
    ReadIndexReuse,
    /// A leader serves reads before an entry of its own term is committed.
    ReadIndexNoTermCommit,
    /// A leader changes the configuration before it has committed an entry of its own term, or while an earlier change
    /// is uncommitted. (Campaigning with an unapplied change is not a bug here, because a configuration takes effect
    /// when it is appended.)
    ConfChangeUnapplied,
    /// A follower truncates its log after an append's `prev_index`, even if the entries match.
    TruncOnStaleAppend,
    /// Truncating the log does not adjust pending writes, so their completions confirm entries that were removed.
    AsyncAppendAba,
    /// A granted pre-vote carries the voter's own term.
    PreVoteTermEcho,
    /// A single voter commits and applies entries before they are on its disk (etcd issue 14370).
    SingleNodeAck,
    /// The driver blocks on its own disk before it does anything else.
    SyncInDriver,
    /// No snapshot is sent to a member that lacks entries.
    NoSnapshots,
    /// A Raft snapshot transfer restarts from the beginning when a chunk is lost.
    SnapshotRestart,
    /// The receiver of a Raft snapshot keeps its current transfer after the leader has changed.
    SnapshotNoTakeover,
    /// WAL segments are freed while a Raft snapshot is still being read from them.
    SnapshotNoHold,
    /// The Raft log is compacted although the receiver of a snapshot will need the entries.
    SnapshotNoRetention,
    /// Values received in an incomplete Raft snapshot are stored again when the next snapshot contains them.
    SnapshotStoredAnew,
    /// The cluster version is raised without waiting for members that do not respond.
    VersionWithoutAll,
    /// The effect of an entry depends on the release of the member that applies it.
    GateByRelease,
    /// A Raft snapshot is encoded for the sender's release instead of the cluster version.
    SnapshotAtOwnLevel,
    /// WAL segments that are mostly garbage are never collected.
    NoCollection,
    /// Garbage collection frees segments before a checkpoint records the new locations of their values.
    CollectWithoutCheckpoint,
    /// Linearizable reads go through the log.
    ReadThroughLog,
    /// A watch starts at the current revision and ignores the requested start revision.
    WatchFromNow,
    /// A new leader gives leases no grace period.
    LeaseNoGrace,
    /// Lease deadlines follow the wall clock.
    LeaseByWallClock,
    /// A leader revokes expired leases without confirming that it still leads, and its proposal is forwarded to the
    /// current leader (etcd issue 15247).
    OldLeaderRevokes,
    /// Expired leases are revoked without a rate limit, and a new leader does not spread their deadlines.
    LeasesAllAtOnce,
    /// A keep-alive that had to wait does not check again that the lease exists (etcd issue 20615). Here a keep-alive
    /// waits for the revocation of an expired lease, or for a lease checkpoint to be cleared.
    RenewAfterRevoke,
    /// After a Raft snapshot, a synced watcher restarts from the revision at which it was created (etcd issue 15271).
    /// Here the cursor of such a watcher is not updated for events that it does not match, so the mutant moves the
    /// cursor back.
    WatchTimeTravel,
    /// A Raft snapshot lowers a watch's future start revision to the next revision (etcd issue 20221).
    FutureWatch,
    /// A leader shuts down without transferring leadership.
    NoHandover,
    /// Followers wait for the election timeout even when they know that the leader's process is gone.
    NoSuspicion,
    /// A proposal sent to an earlier leader is proposed again to each new leader, whether or not it was lost.
    RetryInDoubt,
    /// A request that is valid in only one term, and that waits for a leadership transfer, is sent to the next leader.
    ParkedForgetsTerm,
    /// Idle watches get no periodic progress notifications, only those that they request.
    NoPeriodicProgress,
    /// A learner counts like a voter when entries are committed.
    LearnerCounts,
    /// A joint configuration uses only its new voters for commits and elections.
    JointOneHalf,
    /// Only the leader that entered a joint configuration leaves it.
    LeaveNotReproposed,
    /// A learner is promoted however far behind it is.
    PromoteUnready,
    /// The target version of a downgrade is not validated.
    DowngradeUnchecked,
    /// A leadership transfer never times out.
    TransferForEver,
    /// A member with an empty disk rejoins under its old ID.
    WipedDiskAccepted,
    /// A checkpoint gets the index that is applied when its records become durable, instead of the index of the state
    /// that it holds (etcd issue 13766, where the consistent index ran ahead). Here the index and the state are pinned
    /// together, and a checkpoint that disagrees with its own records is rejected, so the mutant changes the index in
    /// the records too.
    CiAhead,
    /// A watcher whose cursor was compacted silently continues with the remaining events (etcd issue 17529). Here the
    /// stream pulls cancellations instead of queuing them, so none can be lost, and the mutant omits the cancellation.
    WatchStarvedLoss,
    /// A requested progress notification is sent immediately, ahead of pending events (etcd issue 15220).
    ProgressUnsynced,
    /// Compaction at a revision drops that revision's own tombstones (etcd 18089).
    CompactDropsTombstone,
    /// A restart uses the revision of the newest put as the current revision (etcd issue 17780). Here the revision has
    /// its own record and the newest tombstone survives every compaction, so the largest stored revision is always the
    /// current one. The mutant therefore ignores tombstones.
    RevDecrease,
    /// Members on which no client is waiting skip the reads in a transaction, and so miss their errors (etcd issue
    /// 18667).
    TxnStrip,
    /// Defragmentation stores the state but not its applied index (etcd issue 14685). Here there is nothing to
    /// defragment, so the mutant overwrites the newest checkpoint with the current state.
    DefragSkipsCi,
    /// A failed fsync is retried, and its success is trusted.
    FsyncRetry,
    /// Recovery truncates the WAL at the first unreadable batch, even in the middle of the WAL.
    MidlogAsTorn,
    /// The WAL records a snapshot as installed before its checkpoint exists (etcd issue 10219). Here only the rename of
    /// the checkpoint decides, and the mutant swaps the two steps.
    SnapWalOrder,
    /// Harmless: a group commit omits the one pending write that is queued behind it.
    BenignSmallBatches,
    /// Harmless: leaders begin a heartbeat round with every append.
    BenignExtraHeartbeat,
    /// Harmless: the apply task yields to other tasks.
    BenignYield,
    /// Every put response reports the revision before its own. Any working test setup must detect this.
    Canary,
    /// A keep-alive does not clear the lease's checkpointed remaining TTL, so the next leader expires the lease too
    /// early.
    RenewalKeepsRemaining,
    /// Clearing a follower's in-flight window does not reset its byte count.
    WindowKeepsBytes,
    /// A checkpoint drops the outgoing half of a joint configuration, and a member starts from it.
    CheckpointHalfJoint,
    /// A learner's acknowledgement counts towards the quorum, without increasing the quorum's size.
    LearnerAnswers,
    /// A write is authorized by the member that receives it, but not again when it is applied.
    AuthNotAtApply,
    /// A watcher keeps receiving events after its user has lost the permission to read them.
    WatchOutlivesRight,
    /// A backup continues with a newer state although a compaction has removed versions that it needs.
    BackupPassedByCompaction,
    /// A backup has no tombstones.
    BackupWithoutDeletions,
    /// After a Raft snapshot, a member still authorizes requests with its previous users and roles (etcd issue 14571).
    AuthCacheStale,
    /// A client stays connected to a member that is partitioned from the cluster.
    ClientStaysOnPartitioned,
    /// A client keeps using an address that never responds.
    ClientKeepsBlackHole,
    /// A client's watch stays on a member without a leader.
    ClientWatchHangs,
    /// A client retries a write that may already have been applied.
    ClientRepeatsWrite,
    /// A member that cannot apply the log authorizes requests by its outdated view of the users.
    StaleAuthServes,
    /// Corruption at the end of the WAL is treated as a torn write.
    TailCorruptionAsTorn,
    /// A member that may have lost acknowledged entries votes and campaigns as if it had lost none.
    VotesAfterLoss,
    /// A leader ignores that a follower has lost entries which it had acknowledged.
    LostEntriesIgnored,
    /// A member that joined through an entry that was dropped keeps running under the ID from that entry.
    StaysAfterDroppedAdd,
    /// The replacement for a learner is promoted to a voter.
    ReplacedLearnerVotes,
    /// The start of a member is not recorded, so an empty disk can take its ID until its name is committed.
    StartNotRecorded,
    /// A member is added only while every voter is connected.
    AddNeedsAllVoters,
    /// A new leader counts its followers as connected only from their first responses.
    ElectionResetsContact,
}

/// The set of mutants enabled in one member. Without the `mutants` feature, this type has no size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mutants {
    #[cfg(feature = "mutants")]
    set: u128,
}

impl Mutants {
    /// The empty set.
    pub const NONE: Mutants = Mutants {
        #[cfg(feature = "mutants")]
        set: 0,
    };

    /// Returns whether `mutant` is enabled. Without the `mutants` feature, this is the constant `false`.
    #[inline]
    pub const fn has(self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        {
            self.set & (1 << mutant as u8) != 0
        }
        #[cfg(not(feature = "mutants"))]
        {
            let _ = mutant;
            false
        }
    }

    /// Like [`Mutants::has`], and also counts that the mutant was reached. Call it where the mutant acts.
    #[inline]
    pub fn on(self, mutant: Mutant) -> bool {
        self.bites(mutant, || true)
    }

    /// Like [`Mutants::on`], but returns true only if `differs` reports that the mutant changes the behavior here.
    #[inline]
    pub fn bites(self, mutant: Mutant, differs: impl FnOnce() -> bool) -> bool {
        if !self.has(mutant) {
            return false;
        }
        let differs = differs();
        #[cfg(feature = "mutants")]
        counted::count(mutant, differs);
        differs
    }
}

#[cfg(feature = "mutants")]
mod counted {
    //! Counts how often each mutant was reached in this process, and how often it changed the behavior. The counts are
    //! only for test reports and never affect execution.

    use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::{Mutant, Mutants};

    static REACHED: [AtomicU64; u128::BITS as usize] = [const { AtomicU64::new(0) }; u128::BITS as usize];
    static DIVERGED: [AtomicU64; u128::BITS as usize] = [const { AtomicU64::new(0) }; u128::BITS as usize];

    pub(super) fn count(mutant: Mutant, differs: bool) {
        REACHED[mutant as usize].fetch_add(1, Relaxed);
        DIVERGED[mutant as usize].fetch_add(u64::from(differs), Relaxed);
    }

    impl Mutants {
        /// Returns this set with `mutant` added.
        #[must_use]
        pub const fn with(self, mutant: Mutant) -> Mutants {
            Mutants { set: self.set | 1 << mutant as u8 }
        }
    }

    impl Mutant {
        /// Returns how often this process reached this mutant's code while the mutant was enabled.
        pub fn reached(self) -> u64 {
            REACHED[self as usize].load(Relaxed)
        }

        /// Returns how often this mutant changed the behavior.
        pub fn diverged(self) -> u64 {
            DIVERGED[self as usize].load(Relaxed)
        }
    }
}
