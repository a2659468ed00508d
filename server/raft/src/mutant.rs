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

/// Defines [`Mutant`] from rows of a variant, a name and a description.
macro_rules! mutant_table {
    ($($variant:ident, $name:literal, $description:literal;)+) => {
        /// A deliberate bug for mutation testing.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Mutant {
            $(
                #[doc = concat!("`", $name, "`: ", $description, ".")]
                $variant,
            )+
        }

        impl Mutant {
            /// All mutants, in order.
            pub const ALL: &[Mutant] = &[$(Mutant::$variant),+];

            /// Returns the name that scenarios use for this mutant.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Mutant::$variant => $name,)+
                }
            }

            /// Returns what this mutant does wrong.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Mutant::$variant => $description,)+
                }
            }
        }
    };
}

mutant_table! {
    AckBeforeFsync, "ack-before-fsync",
        "entries are acknowledged, counted toward a commit and applied before they are durable";
    VoteNotDurable, "vote-not-durable", "a member sends its vote before the vote is durable";
    ReadWithoutConfirm, "read-without-confirm", "a leader serves reads without confirming its leadership";
    CommitOldTerm, "commit-old-term", "a leader commits entries of earlier terms by counting replicas";
    ReadIndexReuse, "readindex-reuse",
        "responses to a heartbeat round that started before a read are used to confirm that read";
    ReadIndexNoTermCommit, "readindex-no-term-commit",
        "a leader serves reads before it has committed an entry of its own term";
    ConfChangeUnapplied, "confchange-unapplied",
        "a leader changes the membership before a commit in its own term, or while another change is in progress";
    TruncOnStaleAppend, "trunc-on-stale-append", "a stale append message truncates entries that match it";
    AsyncAppendAba, "async-append-aba",
        "a completed disk write marks entries as durable although they were truncated in the meantime";
    PreVoteTermEcho, "prevote-term-echo", "a granted pre-vote contains the voter's own term";
    SingleNodeAck, "single-node-ack", "the only voter of a cluster responds before the entry is durable";
    SyncInDriver, "sync-in-driver", "the Raft driver blocks until its own disk write has completed";
    NoSnapshots, "no-snapshots", "a member that is too far behind is never sent a Raft snapshot";
    SnapshotRestart, "snapshot-restart", "a Raft snapshot transfer starts over when one chunk is lost";
    SnapshotNoTakeover, "snapshot-no-takeover",
        "a follower keeps waiting for a partly received Raft snapshot after the leader has changed";
    SnapshotNoHold, "snapshot-no-hold", "segments are freed while a Raft snapshot is still being read from them";
    SnapshotNoRetention, "snapshot-no-retention",
        "the leader discards entries that the receiver of a Raft snapshot will need";
    SnapshotStoredAnew, "snapshot-values-stored-twice",
        "values from an interrupted Raft snapshot are stored again when the next snapshot contains them";
    VersionWithoutAll, "version-without-all", "the cluster version rises although some members have not responded";
    GateByRelease, "gate-by-release", "the effect of an entry depends on the release of the member that applies it";
    SnapshotAtOwnLevel, "snapshot-at-sender-version",
        "a Raft snapshot uses the sender's version instead of the cluster version";
    NoCollection, "no-garbage-collection", "WAL segments that are mostly garbage are never collected";
    CollectWithoutCheckpoint, "collect-without-checkpoint",
        "garbage collection frees segments before a checkpoint records the new locations of their values";
    ReadThroughLog, "read-through-log", "linearizable reads are written to the Raft log";
    WatchFromNow, "watch-from-now", "a watch ignores its start revision and starts at the current one";
    LeaseNoGrace, "lease-no-grace", "a new leader treats existing leases as expired";
    LeaseByWallClock, "lease-by-wall-clock", "lease deadlines use the wall clock";
    OldLeaderRevokes, "old-leader-revokes", "a deposed leader forwards its lease revocations to the new leader";
    LeasesAllAtOnce, "leases-all-at-once",
        "expired leases are revoked without a rate limit, and a new leader does not spread out their deadlines";
    RenewAfterRevoke, "renew-after-revoke", "a delayed keep-alive does not check that the lease still exists";
    WatchTimeTravel, "watch-time-travel", "after a Raft snapshot, watchers receive events that they have already seen";
    FutureWatch, "future-watch", "a Raft snapshot lowers the start revision of a watch on a future revision";
    NoHandover, "no-leadership-transfer", "a leader shuts down without transferring its leadership";
    NoSuspicion, "no-fast-failover", "followers wait for the full election timeout after the leader's process has died";
    RetryInDoubt, "retry-in-doubt",
        "a proposal that was sent to an earlier leader is proposed again, even if it was not lost";
    ParkedForgetsTerm, "parked-forgets-term",
        "a proposal that is valid in only one term waits for a leadership transfer and is sent to the next leader";
    NoPeriodicProgress, "no-periodic-progress", "idle watches receive no periodic progress notifications";
    LearnerCounts, "learner-counts", "a learner counts as a voter when entries are committed";
    JointOneHalf, "joint-one-half", "a joint configuration requires a majority of the new voters only";
    LeaveNotReproposed, "leave-not-reproposed", "only the leader that entered a joint configuration leaves it";
    PromoteUnready, "promote-unready", "a learner is promoted regardless of how far behind it is";
    DowngradeUnchecked, "downgrade-unchecked", "the target version of a downgrade is not validated";
    TransferForEver, "transfer-never-times-out", "a leadership transfer that does not complete never times out";
    WipedDiskAccepted, "wiped-disk-accepted", "a member with an empty disk rejoins under its old ID";
    CiAhead, "ci-ahead", "a checkpoint is labeled with the index of an entry that it does not contain yet";
    WatchStarvedLoss, "watch-starved-loss",
        "a watcher whose next revision was compacted continues with the remaining history";
    ProgressUnsynced, "progress-unsynced", "a requested progress notification overtakes pending events";
    CompactDropsTombstone, "compact-drops-tombstone", "compaction at a revision drops the tombstones of that revision";
    RevDecrease, "rev-decrease", "a restart ignores tombstones when it recovers the current revision";
    TxnStrip, "txn-strip",
        "members on which no client is waiting skip the reads in a transaction, and miss their errors";
    DefragSkipsCi, "defrag-skips-ci", "defragmentation stores the state without its log index";
    FsyncRetry, "fsync-retry", "a failed fsync is retried, and the successful retry is trusted";
    MidlogAsTorn, "midlog-as-torn", "corruption in the middle of the WAL is truncated like a torn write";
    SnapWalOrder, "snap-wal-order", "the WAL records a Raft snapshot as installed before its checkpoint exists";
    BenignSmallBatches, "benign-small-batches", "a group commit omits the one pending write that is queued behind it";
    BenignExtraHeartbeat, "benign-extra-heartbeat", "every proposal starts a heartbeat round";
    BenignYield, "benign-yield", "the apply task yields to other tasks";
    Canary, "canary", "every put response reports the revision before its own";
    RenewalKeepsRemaining, "renewal-keeps-remaining",
        "a keep-alive does not clear the checkpointed remaining TTL, so the next leader expires the lease too early";
    ProbeRepeatsEntries, "probe-repeats-entries",
        "a leader sends the entries of an unanswered probe again in every heartbeat interval, however large they are";
    HeartbeatsBehindEntries, "heartbeats-behind-entries", "heartbeats use the same stream as entries";
    WindowKeepsBytes, "window-keeps-bytes",
        "the count of bytes in flight to a follower is not reset when its window is cleared";
    CheckpointHalfJoint, "checkpoint-half-joint",
        "a checkpoint omits the old voters of a joint configuration, and a member restarts from it";
    LearnerAnswers, "learner-ack-in-quorum",
        "a learner's response counts toward a quorum whose size is computed from the voters alone";
    AuthNotAtApply, "auth-not-at-apply", "a write is not authorized again when it is applied";
    WatchOutlivesRight, "watch-outlives-permission", "a watch continues after its user has lost read permission";
    BackupPassedByCompaction, "backup-ignores-compaction",
        "a backup continues with a state that was compacted in the meantime";
    BackupWithoutDeletions, "backup-without-deletions", "a backup omits tombstones";
    AuthCacheStale, "auth-cache-stale",
        "after a Raft snapshot, requests are authorized with the previous users and roles";
    ClientStaysOnPartitioned, "client-stays-on-partitioned",
        "a client keeps using a member that is partitioned from its peers";
    ClientKeepsBlackHole, "client-keeps-black-hole",
        "a client keeps sending requests to an address that never responds";
    ClientWatchHangs, "client-watch-hangs", "a client keeps its watch on a member that has no leader";
    ClientRepeatsWrite, "client-repeats-write", "a client retries a write that may already have been applied";
    StaleAuthServes, "stale-auth-serves",
        "a member that cannot apply entries authorizes requests with outdated users and roles";
    TailCorruptionAsTorn, "tail-corruption-as-torn", "corruption at the end of the WAL is treated as a torn write";
    VotesAfterLoss, "votes-after-loss", "a member that may have lost acknowledged entries votes as if it had lost none";
    LostEntriesIgnored, "lost-entries-ignored", "a leader ignores that a follower has lost acknowledged entries";
    StaysAfterDroppedAdd, "stays-after-dropped-add",
        "a new member keeps running although the entry that added it was dropped";
    RetriedAddKeepsId, "retried-add-keeps-id", "the retry of a lost member addition uses the same member ID";
    ReplacedLearnerVotes, "replaced-learner-votes", "the replacement for a learner is promoted to voter";
    StartNotRecorded, "start-not-recorded", "an empty disk can take the ID of a member whose name is not committed yet";
    AddNeedsAllVoters, "add-needs-all-voters", "a member can be added only while every voter is connected";
    ElectionResetsContact, "election-resets-contact",
        "a new leader counts its followers as connected only from their first responses";
    TokenOutlivesPassword, "token-outlives-password", "a simple token stays valid after its user's password has changed";
    AlarmAllowsGrants, "alarm-allows-grants", "leases are granted although the NOSPACE alarm is active";
    BacklogTooEarly, "backlog-too-early", "writes are rejected with `too many requests` although the backlog is small";
    QuotaReachedEarly, "quota-reached-early", "the NOSPACE alarm is raised when half of the quota is used";
    RestoreForgetsTtl, "restore-forgets-ttl", "every restored lease gets the same TTL";
    RestoreDisablesAuth, "restore-disables-auth", "a restored cluster has the users and roles, but authentication is off";
    LeaderTrustsOwnHash, "leader-trusts-own-hash", "a leader ignores that the majority has a different state hash";
    ScrubSkipsPeriodic, "scrub-skips-periodic", "the periodic corruption check does not read the values back";
    RepairNotDurable, "repair-not-durable", "a member reports a repair as complete without writing a checkpoint";
    LockSkipsRecheck, "lock-skips-recheck", "a client takes a lock as soon as the waiter ahead of it has left the queue";
    SessionIgnoresPause, "session-ignores-pause",
        "a client that was paused trusts its session until the keep-alive task has run";
    AbandonedProposalStays, "abandoned-proposal-stays", "a proposal whose caller has gone stays in the table of waiters";
    FailedSnapshotKeepsHold, "failed-snapshot-keeps-hold",
        "a Raft snapshot transfer that fails never releases its hold on the WAL segments";
    ForceNewDropsLog, "force-new-drops-log", "--force-new-cluster drops the entries after the checkpoint";
    RejoinKeepsMarker, "rejoin-keeps-marker", "a member that has rejoined keeps the marker file of the rejoin";
    StalledUploadStays, "stalled-upload-stays", "an unfinished request keeps its memory while other requests wait for it";
    LaggingLeaderStays, "lagging-leader-stays", "a leader whose disk falls further and further behind keeps its leadership";
    LeaderIgnoresBacklog, "leader-ignores-backlog", "a leader accepts writes however many are waiting for its own disk";
    UnreadResponseStays, "unread-response-stays",
        "an unread response keeps its memory while other responses wait for it";
    StatusInsideMessage, "status-inside-message",
        "an unread call ends with a status in the middle of a message";
    ContradictionForgotten, "contradiction-forgotten",
        "a member whose committed entries the leader lacks starts again as usual";
    SplitRaisesNoAlarm, "split-raises-no-alarm",
        "writes continue although no majority has the same data";
    FixedElectionTimeout, "fixed-election-timeout",
        "the election timeout is not randomized";
    AnyExitIsSuspected, "any-exit-is-suspected",
        "a follower starts an election when any peer exits, not only the leader";
    ForwardedProposalDropped, "forwarded-proposal-dropped",
        "a forwarded proposal is dropped if a leadership transfer is aborted";
    CallsRunSerially, "calls-run-serially",
        "a connection runs only one call at a time";
    LeaderLossCounted, "leader-loss-counted",
        "the metric for leader changes also counts the loss of a leader";
    AlarmRaisedAgain, "alarm-raised-again",
        "every rejected write proposes the active NOSPACE alarm again";
    PutsFillTheWal, "puts-fill-the-wal",
        "a member with a full disk accepts puts until no compaction fits into its WAL";
    LongReadsUnlimited, "long-reads-unlimited",
        "long reads do not wait for each other";
    ResponseNotPinned, "response-not-pinned",
        "the values of a write's response can be freed before they are sent";
    CheckpointNotDeferred, "checkpoint-not-deferred",
        "checkpoints follow each other without a pause under heavy load";
    ParkedRequestStays, "parked-request-stays",
        "a request that waits for a leader is kept after its timeout";
    ApplySkipsRepair, "apply-skips-repair",
        "a member exits instead of waiting for the repair of a value that an entry needs";
    WaiterWinsWithoutKey, "waiter-wins-without-key",
        "the Lock and Election services report success to a waiter whose key is gone";
    ProxyReadsLocally, "proxy-reads-locally", "the gRPC proxy forwards a linearizable read as a serializable one";
    ProxyResumeSkipsRevision, "proxy-resume-skips-revision",
        "the gRPC proxy skips a revision when it moves a watcher to another member";
    ProxyProgressOvertakes, "proxy-progress-overtakes",
        "the gRPC proxy sends a progress notification before every watcher has reached its revision";
    ImportDropsTail, "import-drops-tail", "an import from etcd drops the entries that are not known to be committed";
    ImportForgetsVote, "import-forgets-vote", "an import from etcd forgets the member's vote";
    ImportNotSynced, "import-not-synced", "a member sends messages before the retirement of etcd's directory is durable";
    ImportAppliesTail, "import-applies-tail", "an import from etcd applies entries beyond the commit index";
    ImportIgnoresChange, "import-ignores-change", "an import from etcd proceeds despite a pending membership change";
    ImportDatesLeases, "import-dates-leases", "an imported lease counts as granted at the index of etcd's database file";
    RelayAlsoSendsDirectly, "relay-also-sends-directly", "a relayed message is also sent on the direct link";
    RelayCountsAsSender, "relay-counts-as-sender", "a relayed message counts as a message from the last relay";
    RelayReversesLinks, "relay-reverses-links", "routes use each link in the opposite of the direction in which it works";
    RelayRouteStays, "relay-route-stays", "a route stays in use after the direct link has recovered";
    RelayWithoutAgreement, "relay-without-agreement", "routes are used although a member does not support relaying";
    RelayHidesStepDown, "relay-hides-step-down", "followers ignore a leader's report that it has stepped down";
    RelayIsRemoved, "relay-is-removed", "a member can be removed although the quorum needs it as a relay";
    TopOutlivesRole, "top-outlives-role", "`top` responds to a user who has lost the root role during its interval";
    ImportDropsStartRecords, "import-drops-start-records", "an import from etcd forgets which members have started";
    ProxyJoinsFutureWatch, "proxy-joins-future-watch",
        "the gRPC proxy moves a watcher to a watch whose start revision does not exist yet";
    SnapshotEndsWithTerm, "snapshot-ends-with-term", "a Raft snapshot transfer is abandoned as soon as there is no leader";
    HotValuesOverLimit, "hot-values-over-limit",
        "the cache of large values grows to twice its limit";
    NoSpool, "no-spool", "the entries for the receiver of a Raft snapshot are kept only in memory";
    SpooledDataNotRestored, "spooled-data-not-restored", "spooled entries are sent without their data";
    SpoolUnlimited, "spool-unlimited", "the spool grows beyond its limit";
    ApplyQueueUncounted, "apply-queue-uncounted", "the entries in the apply queue do not count against the limit on unapplied bytes";
    NoGroupCommit, "no-group-commit", "each write to the WAL has its own fsync";
    PreVoteIgnoresLog, "prevote-ignores-log", "a pre-vote is granted to a candidate with an outdated log";
    SweepStaysPaused, "sweep-stays-paused", "the removal of compacted versions does not resume after a pause";
    CachedEventsSentWhole, "cached-events-sent-whole", "a watcher that needs some events of a cached buffer receives all of them";
    SnapshotDropsTerm, "snapshot-drops-term", "a term or a vote that is written together with a Raft snapshot is lost";
    ApplyWaitsForWalQueue, "apply-waits-for-wal-queue", "committed entries are not passed to the apply task while the WAL queue is full";
    ReplaceNeedsConfirmedList, "replace-needs-confirmed-list", "a replacement corrects an outdated member list only if the cluster has a leader";
}

/// The set of mutants enabled in one member. Without the `mutants` feature, this type has no size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mutants {
    #[cfg(feature = "mutants")]
    set: [u64; Mutant::ALL.len().div_ceil(64)],
}

impl Mutants {
    /// The empty set.
    pub const NONE: Mutants = Mutants {
        #[cfg(feature = "mutants")]
        set: [0; _],
    };

    /// Returns whether `mutant` is enabled. Without the `mutants` feature, this is the constant `false`.
    #[inline]
    pub const fn has(self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        {
            self.set[mutant as usize / 64] & (1 << (mutant as u8 % 64)) != 0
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

    static REACHED: [AtomicU64; Mutant::ALL.len()] = [const { AtomicU64::new(0) }; _];
    static DIVERGED: [AtomicU64; Mutant::ALL.len()] = [const { AtomicU64::new(0) }; _];

    pub(super) fn count(mutant: Mutant, differs: bool) {
        REACHED[mutant as usize].fetch_add(1, Relaxed);
        DIVERGED[mutant as usize].fetch_add(u64::from(differs), Relaxed);
    }

    impl Mutants {
        /// Returns this set with `mutant` added.
        #[must_use]
        pub const fn with(mut self, mutant: Mutant) -> Mutants {
            self.set[mutant as usize / 64] |= 1 << (mutant as u8 % 64);
            self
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
