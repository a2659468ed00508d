//! The table of mutants. "Add a mutant" in `docs/testing/searching.md` explains its rows.
//!
//! Reports list the mutants in the order of the rows, after `known.rs` and before `fixes.rs`. Numbers are public and never change.

use crate::fixes::before_fixes;
use crate::row::Origin::{Benign, Canary, Own};
use crate::row::{MutantInfo, adapted, known, scenario};

before_fixes! {
    AuthNotAtApply = 64, "auth-not-at-apply", Own,
        "a write is not authorized again when it is applied",
        scenario("users-among-faults", "access");
    OpenAtEveryRelease = 153, "open-at-every-release", Own,
        "the calls that etcd 3.5 serves without a login need none at later release levels either",
        gate(341, "access");
    WatchOutlivesRight = 65, "watch-outlives-permission", Own,
        "a watch continues after its user has lost read permission",
        scenario("users-among-faults", "access");
    WaiterWinsWithoutKey = 117, "waiter-wins-without-key", Own,
        "the Lock and Election services report success to a waiter whose key is gone",
        gate(156, "locks"), scenario("lock-services", "locks");
    ProxyReadsLocally = 118, "proxy-reads-locally", Own,
        "the gRPC proxy forwards a linearizable read as a serializable one",
        gate(58, "linearizable"), scenario("proxy-among-faults", "linearizable");
    ProxyResumeSkipsRevision = 119, "proxy-resume-skips-revision", Own,
        "the gRPC proxy skips a revision when it moves a watcher to another member",
        gate(24, "watch"), scenario("proxy-among-faults", "watch");
    ProxyProgressOvertakes = 120, "proxy-progress-overtakes", Own,
        "the gRPC proxy sends a progress notification before every watcher has reached its revision",
        gate(121, "watch"), scenario("proxy-among-faults", "watch");
    ImportDropsTail = 121, "import-drops-tail", Own,
        "an import from etcd drops the entries that are not known to be committed",
        gate(30, "ledger"), scenario("move-among-faults", "ledger");
    ImportForgetsVote = 122, "import-forgets-vote", Own,
        "an import from etcd forgets the member's vote",
        gate(30, "ledger"), scenario("move-among-faults", "ledger");
    ImportNotSynced = 123, "import-not-synced", Own,
        "a member sends messages before the retirement of etcd's directory is durable",
        gate(30, "ledger"), scenario("move-among-faults", "ledger");
    ImportAppliesTail = 124, "import-applies-tail", Own,
        "an import from etcd applies entries beyond the commit index",
        gate(30, "recovery"), scenario("move-among-faults", "recovery");
    ImportIgnoresChange = 125, "import-ignores-change", Own,
        "an import from etcd proceeds despite a pending membership change",
        gate(105, "recovery"), scenario("move-among-faults", "recovery");
    ImportDatesLeases = 126, "import-dates-leases", Own,
        "an imported lease counts as granted at the index of etcd's database file",
        gate(105, "state-hash"), scenario("move-among-faults", "state-hash");
    CopySharesWal = 156, "copy-shares-wal", Own,
        "a copy of a data directory uses the separate WAL of the original",
        gate(30, "recovery");
    MovedWalNotFound = 157, "moved-wal-not-found", Own,
        "a WAL that was moved to where `--wal-dir` points is not found",
        gate(30, "recovery");
    EmptyDirectoryTakesWal = 158, "empty-directory-takes-wal", Own,
        "an empty data directory takes over an existing WAL",
        gate(30, "recovery");
    ForeignDirectoryTakesWal = 159, "foreign-directory-takes-wal", Own,
        "a data directory takes over the WAL of another member",
        gate(30, "recovery");
    OutdatedWalAdopted = 160, "outdated-wal-adopted", Own,
        "a data directory is linked to an incomplete copy of its WAL",
        gate(30, "recovery");
    BootstrapsBesideData = 161, "bootstraps-beside-data", Own,
        "a member bootstraps although `--data-dir` is one level away from its data",
        gate(30, "recovery");
    ImportFlagBootstraps = 162, "import-flag-bootstraps", Own,
        "`--import-etcd-data` on an empty directory creates a new cluster",
        gate(30, "recovery");
    ImportsWithoutFlag = 163, "imports-without-flag", Own,
        "the directory of an etcd member is adopted as if etcdutl had restored it",
        gate(105, "recovery");
    ImportNotResumed = 164, "import-not-resumed", Own,
        "a start does not complete an import that has crashed after the exchange",
        gate(180, "recovery");
    StagingNotSynced = 165, "staging-not-synced", Own,
        "an import exchanges the directories before the new files are durable",
        gate(30, "recovery");
    PreparedNotVerified = 166, "prepared-not-verified", Own,
        "an import uses prepared values without reading them again",
        gate(2955, "recovery");
    RelayAlsoSendsDirectly = 127, "relay-also-sends-directly", Own,
        "a relayed message is also sent on the direct link",
        gate(10, "linearizable");
    RelayCountsAsSender = 128, "relay-counts-as-sender", Own,
        "a relayed message counts as a message from the last relay",
        gate(70, "single fault: n2 serves its clients"),
        scenario("hub-with-an-outdated-log", "writes resume").cell("indirect_paths=true");
    RelayReversesLinks = 129, "relay-reverses-links", Own,
        "routes use each link in the opposite of the direction in which it works",
        gate(10, "single fault: n1 serves its clients"),
        scenario("topologies-of-three", "n1 serves its clients").cell("cuts=12-23-31");
    RelayRouteStays = 130, "relay-route-stays", Own,
        "a route stays in use after the direct link has recovered",
        gate(10, "resources"), scenario("topologies-of-five", "resources").cell("cuts=12");
    RelayWithoutAgreement = 131, "relay-without-agreement", Own,
        "routes are used although a member does not support relaying",
        gate(190, "single fault: no message is relayed");
    RelayHidesStepDown = 132, "relay-hides-step-down", Own,
        "followers ignore a leader's report that it has stepped down",
        gate(130, "single fault: an election follows the step-down at once");
    RelayIsRemoved = 133, "relay-is-removed", Own,
        "a member can be removed although the quorum needs it as a relay",
        gate(160, "single fault: the removal is rejected");
    TopOutlivesRole = 134, "top-outlives-role", Own,
        "`top` responds to a user who has lost the root role during its interval",
        gate(34, "recovery");
    ImportDropsStartRecords = 135, "import-drops-start-records", Own,
        "an import from etcd forgets which members have started",
        gate(4, "recovery");
    ImportTrustsMemberList = 154, "import-trusts-member-list", Own,
        "an import from etcd takes the voters from the member list instead of the Raft configuration",
        gate(4, "recovery");
    ImportDropsBump = 155, "import-drops-bump", Own,
        "an import from etcd drops the row that a revision bump has left",
        gate(4, "recovery");
    ProxyJoinsFutureWatch = 136, "proxy-joins-future-watch", Own,
        "the gRPC proxy moves a watcher to a watch whose start revision does not exist yet",
        gate(19, "recovery");
    SnapshotEndsWithTerm = 137, "snapshot-ends-with-term", Own,
        "a Raft snapshot transfer is abandoned as soon as there is no leader",
        gate(19, "recovery");
    BackupPassedByCompaction = 66, "backup-ignores-compaction", Own,
        "a backup continues with a state that was compacted in the meantime",
        scenario("backup-among-faults", "panic");
    StaleBackup = 150, "stale-backup", Own,
        "a member that knows a leader but cannot catch up serves a backup of its old state",
        scenario("backup-from-a-full-disk", "backup");
    BackupWithoutDeletions = 67, "backup-without-deletions", Own,
        "a backup omits tombstones",
        scenario("backup-among-faults", "backup");
    ReadWithoutConfirm = 2, "read-without-confirm", Own,
        "a leader serves reads without confirming its leadership",
        scenario("stale-leader-reads", "linearizable").seed(23).controls(20..30),
        scenario("everything-at-once", "linearizable").seed(1),
        scenario("outages/forty-three-seconds", "linearizable").seed(3);
    LearnerCounts = 37, "learner-counts", Own,
        "a learner counts as a voter when entries are committed",
        gate(237, "single fault: no valid request fails"),
        scenario("learner-does-not-vote", "writes go on").cell("gone=learner-and-voter");
    LearnerAnswers = 63, "learner-ack-in-quorum", Own,
        "a learner's response counts toward a quorum whose size is computed from the voters alone",
        scenario("learner-does-not-vote", "ledger").cell("gone=learner-and-voter");
    JointOneHalf = 38, "joint-one-half", Own,
        "a joint configuration requires a majority of the new voters only",
        scenario("changes-during-joint", "ledger").cell("change=join");
    CheckpointHalfJoint = 62, "checkpoint-half-joint", Own,
        "a checkpoint omits the old voters of a joint configuration, and a member restarts from it",
        gate(605, "state-hash");
    LeaveNotReproposed = 39, "leave-not-reproposed", Own,
        "only the leader that entered a joint configuration leaves it",
        scenario("joint-change-interrupted", "the change is over").cell("lost=killed");
    PromoteUnready = 40, "promote-unready", Own,
        "a learner is promoted regardless of how far behind it is",
        scenario("promoted-too-early", "rejections");
    TransferForEver = 42, "transfer-never-times-out", Own,
        "a leadership transfer that does not complete never times out",
        gate(17, "single fault: the failure is reported"),
        scenario("transfer-during-partition", "it is given up within an election timeout, and nobody else leads")
            .cell("cut=target-before");
    WipedDiskAccepted = 43, "wiped-disk-accepted", Own,
        "a member with an empty disk rejoins under its old ID",
        gate(68, "recovery"), scenario("wiped-disk-under-old-id", "ledger"),
        scenario("outages/wrong-disk-removed", "ledger");
    DowngradeUnchecked = 41, "downgrade-unchecked", Own,
        "the target version of a downgrade is not validated",
        scenario("downgrade-cancelled", "two levels at once are refused"),
        scenario("downgrade-refused", "refused, and why");
    WindowKeepsBytes = 61, "window-keeps-bytes", Own,
        "the count of bytes in flight to a follower is not reset when its window is cleared",
        gate(6, "resources");
    SyncInDriver = 11, "sync-in-driver", Own,
        "the Raft driver blocks until its own disk write has completed",
        gate(32, "single fault: the leader stays"), scenario("slow-disk-on-leader", "the leader stays");
    NoSnapshots = 12, "no-snapshots", Own,
        "a member that is too far behind is never sent a Raft snapshot",
        scenario("lagging-member-snapshot", "converged"), scenario("replaced-under-load", "converged");
    SnapshotRestart = 13, "snapshot-restart", Own,
        "a Raft snapshot transfer starts over when one chunk is lost",
        gate(262, "single fault: the snapshot arrives"),
        scenario("snapshot-over-flapping-link", "the snapshot arrives while the link flaps");
    SnapshotNoTakeover = 14, "snapshot-no-takeover", Own,
        "a follower keeps waiting for a partly received Raft snapshot after the leader has changed",
        scenario("snapshot-outlives-its-leader", "converged");
    SnapshotNoHold = 15, "snapshot-no-hold", Own,
        "segments are freed while a Raft snapshot is still being read from them",
        scenario("snapshot-under-compaction", "trust");
    SnapshotNoRetention = 16, "snapshot-no-retention", Own,
        "the leader discards entries that the receiver of a Raft snapshot will need",
        gate(152, "single fault: one snapshot is enough"), scenario("snapshot-under-compaction", "availability");
    SnapshotStoredAnew = 17, "snapshot-values-stored-twice", Own,
        "values from an interrupted Raft snapshot are stored again when the next snapshot contains them",
        scenario("half-snapshots-are-stored-once", "disk use is bounded").seed(1);
    VersionWithoutAll = 18, "version-without-all", Own,
        "the cluster version rises although some members have not responded",
        scenario("snapshot-crosses-versions", "no version without all").seed(1);
    GateByRelease = 19, "gate-by-release", Own,
        "the effect of an entry depends on the release of the member that applies it",
        scenario("power-loss-in-migration", "panic").cell("place=before_checkpoint"),
        scenario("snapshot-crosses-versions", "panic");
    SnapshotAtOwnLevel = 20, "snapshot-at-sender-version", Own,
        "a Raft snapshot uses the sender's version instead of the cluster version",
        scenario("rolling-upgrade-downgrade-crash", "trust").seed(1),
        scenario("snapshot-crosses-versions", "trust");
    NoCollection = 21, "no-garbage-collection", Own,
        "WAL segments that are mostly garbage are never collected",
        gate(3, "resources"), scenario("half-dead-segments", "disk use is bounded");
    CollectorSleepsOnGarbage = 224, "collector-sleeps-on-garbage", Own,
        "after a scan that found nothing worth moving, garbage collection pauses for minutes, however much garbage arrives",
        scenario("snapshots-leave-nothing-behind", "disk use is bounded").seed(9);
    LeaderStaysForOneReceiver = 225, "leader-stays-for-one-receiver", Own,
        "a leader that cannot commit stays as long as any one voter receives its entries",
        scenario("entries-reach-a-minority", "writes resume");
    FailedHandoverIsRepeated = 226, "failed-handover-is-repeated", Own,
        "a leader with a faulty disk repeats a failed leadership transfer for ever instead of stepping down",
        scenario("handover-cannot-succeed", "writes resume");
    CachedTokenNeverExpires = 227, "cached-token-never-expires", Own,
        "a member accepts an expired JWT that it has verified before";
    WindowOverflowsQueue = 228, "window-overflows-queue", Own,
        "a leader sends more appends at once than the send queue of its connection holds";
    SnapshotPauseIsDeaf = 229, "snapshot-pause-is-deaf", Own,
        "after a snapshot transfer has stalled, the next one waits for 15 s although the receiver can be reached again";
    CompactionCancelsWaitingWatch = 230, "compaction-cancels-waiting-watch", Own,
        "a watch that waits for memory is canceled if a compaction frees only the previous values of its events";
    GatewayIgnoresReservation = 231, "gateway-ignores-reservation", Own,
        "the JSON gateway rejects a request for lack of the memory that is reserved for that request";
    TransferRestartsStallTimeout = 232, "transfer-restarts-stall-timeout", Own,
        "a leader that cannot commit stays as long as it keeps attempting leadership transfers";
    MinorityRestartsStallTimeout = 233, "minority-restarts-stall-timeout", Own,
        "a leader that cannot commit stays as long as a minority stores an entry now and then";
    StalledLeaderCountsItself = 234, "stalled-leader-counts-itself", Own,
        "a leader that cannot commit counts itself as a voter that stores entries, although its disk does not";
    StalledLeaderAwaitsReports = 235, "stalled-leader-awaits-reports", Own,
        "a leader that cannot commit stays if the voters respond to its heartbeats, but not to its question about their logs";
    SpaceErrorOutlastsDisk = 236, "space-error-outlasts-disk", Own,
        "writes fail with `database space exceeded` until the next commit, although the full disk has space again";
    LaggingMemberCancelsWatch = 237, "lagging-member-cancels-watch", Own,
        "a lagging member cancels a watch because of a change of permissions that is older than the watch";
    CollectWithoutCheckpoint = 22, "collect-without-checkpoint", Own,
        "garbage collection frees segments before a checkpoint records the new locations of their values",
        scenario("half-dead-segments", "trust").seed(2).controls(0..10);
    ReadThroughLog = 23, "read-through-log", Own,
        "linearizable reads are written to the Raft log",
        gate(57, "single fault: nothing is appended"), scenario("reads-write-nothing", "nothing is appended");
    WatchFromNow = 24, "watch-from-now", Own,
        "a watch ignores its start revision and starts at the current one",
        scenario("watch-survives-leader-change", "watch");
    NoPeriodicProgress = 36, "no-periodic-progress", Own,
        "idle watches receive no periodic progress notifications",
        scenario("quiet-watches-are-told", "watch");
    LeaseNoGrace = 25, "lease-no-grace", Own,
        "a new leader treats existing leases as expired",
        scenario("lease-over-leader-change", "lease").cell("how=kill"),
        scenario("lease-storm", "lease"), scenario("outages/network-gone-everywhere", "lease");
    LeaseByWallClock = 26, "lease-by-wall-clock", Own,
        "lease deadlines use the wall clock",
        scenario("clock-drift-and-jumps", "lease"), scenario("outages/leap-second", "lease").seed(1);
    RenewalKeepsRemaining = 58, "renewal-keeps-remaining", Own,
        "a keep-alive does not clear the checkpointed remaining TTL, so the next leader expires the lease too early",
        scenario("lease-time-survives-leaders", "lease");
    LeasesAllAtOnce = 28, "leases-all-at-once", Own,
        "expired leases are revoked without a rate limit, and a new leader does not spread out their deadlines",
        scenario("lease-storm", "it is spread over seconds"),
        scenario("outages/coordinator-overrun", "not all at once");
    NoHandover = 32, "no-leadership-transfer", Own,
        "a leader shuts down without transferring its leadership",
        gate(112, "single fault: the outage is brief"), scenario("clean-restart-hands-over", "writing goes on at once"),
        scenario("rolling-restart", "reads are answered throughout");
    NoSuspicion = 33, "no-fast-failover", Own,
        "followers wait for the full election timeout after the leader's process has died",
        gate(212, "single fault: a failover is fast"),
        scenario("killed-leader-is-suspected", "five times without an election timeout");
    ProbeRepeatsEntries = 59, "probe-repeats-entries", Own,
        "a leader sends the entries of an unanswered probe again in every heartbeat interval, however large they are",
        scenario("large-values-on-thin-links", "the value is sent once");
    HeartbeatsBehindEntries = 60, "heartbeats-behind-entries", Own,
        "heartbeats use the same stream as entries",
        scenario("large-values-on-thin-links", "the leader stays");
    RetryInDoubt = 34, "retry-in-doubt", Own,
        "a proposal that was sent to an earlier leader is proposed again, even if it was not lost",
        scenario("killed-leader-loses-no-request", "linearizable");
    ParkedForgetsTerm = 35, "parked-forgets-term", Own,
        "a proposal that is valid in only one term waits for a leadership transfer and is sent to the next leader",
        scenario("revocation-waits-for-transfer", "lease").seed(12).controls(0..10);
    StaleAuthServes = 73, "stale-auth-serves", Own,
        "a member that cannot apply entries authorizes requests with outdated users and roles",
        scenario("full-disk-misses-auth-enable", "access");
    TailCorruptionAsTorn = 74, "tail-corruption-as-torn", Own,
        "corruption at the end of the WAL is treated as a torn write",
        scenario("corrupt-tail-on-single-member", "ledger");
    VotesAfterLoss = 75, "votes-after-loss", Own,
        "a member that may have lost acknowledged entries votes as if it had lost none",
        scenario("corrupt-tail-on-bare-majority", "raft").seed(2);
    LostEntriesIgnored = 76, "lost-entries-ignored", Own,
        "a leader ignores that a follower has lost acknowledged entries",
        scenario("follower-disk-rolled-back", "no election").seed(3);
    StaysAfterDroppedAdd = 77, "stays-after-dropped-add", Own,
        "a new member keeps running although the entry that added it was dropped",
        scenario("addition-is-dropped", "converged").seed(4);
    RetriedAddKeepsId = 78, "retried-add-keeps-id", Own,
        "the retry of a lost member addition uses the same member ID",
        scenario("addition-is-retried", "converged").seed(9);
    ReplacedLearnerVotes = 79, "replaced-learner-votes", Own,
        "the replacement for a learner is promoted to voter",
        scenario("learner-is-replaced", "roles");
    StartNotRecorded = 80, "start-not-recorded", Own,
        "an empty disk can take the ID of a member whose name is not committed yet",
        scenario("disk-lost-before-the-name", "ledger");
    AddNeedsAllVoters = 81, "add-needs-all-voters", Own,
        "a member can be added only while every voter is connected",
        scenario("added-while-a-voter-is-down", "admission");
    ElectionResetsContact = 82, "election-resets-contact", Own,
        "a new leader counts its followers as connected only from their first responses",
        scenario("added-while-a-voter-is-down", "admission");
    TokenOutlivesPassword = 83, "token-outlives-password", Own,
        "a simple token stays valid after its user's password has changed",
        gate(236, "access");
    AlarmAllowsGrants = 84, "alarm-allows-grants", Own,
        "leases are granted although the NOSPACE alarm is active",
        gate(1701, "rejections");
    BacklogTooEarly = 85, "backlog-too-early", Own,
        "writes are rejected with `too many requests` although the backlog is small",
        gate(32, "rejections");
    QuotaReachedEarly = 86, "quota-reached-early", Own,
        "the NOSPACE alarm is raised when half of the quota is used",
        gate(24, "rejections");
    RestoreForgetsTtl = 87, "restore-forgets-ttl", Own,
        "every restored lease gets the same TTL",
        scenario("restore-under-load", "backup");
    ForceNewDropsLog = 96, "force-new-drops-log", Own,
        "--force-new-cluster drops the entries after the checkpoint",
        scenario("recovery-from-a-copied-disk", "recovery");
    CheckpointNotCorrected = 151, "checkpoint-not-corrected", Own,
        "one flipped bit makes a checkpoint unusable",
        scenario("flipped-checkpoint", "trust");
    JoinNotForwarded = 152, "join-not-forwarded", Own,
        "the queries of a joining member are not passed around a broken link",
        gate(220, "single fault: the successor gets its data");
    RejoinKeepsMarker = 97, "rejoin-keeps-marker", Own,
        "a member that has rejoined keeps the marker file of the rejoin",
        scenario("corrupt-member-rejoins", "resources");
    StalledUploadStays = 98, "stalled-upload-stays", Own,
        "an unfinished request keeps its memory while other requests wait for it",
        scenario("misbehaving-clients", "protocol");
    RestoreDisablesAuth = 88, "restore-disables-auth", Own,
        "a restored cluster has the users and roles, but authentication is off",
        scenario("restore-under-load", "backup");
    LeaderTrustsOwnHash = 89, "leader-trusts-own-hash", Own,
        "a leader ignores that the majority has a different state hash",
        scenario("corruption-is-detected", "detection").cell("what=write");
    ScrubSkipsPeriodic = 90, "scrub-skips-periodic", Own,
        "the periodic corruption check does not read the values back",
        scenario("corruption-is-detected", "detection").seed(1).cell("what=value");
    RepairNotDurable = 91, "repair-not-durable", Own,
        "a member reports a repair as complete without writing a checkpoint",
        scenario("corruption-is-detected", "converged").cell("what=value");
    LockSkipsRecheck = 92, "lock-skips-recheck", Own,
        "a client takes a lock as soon as the waiter ahead of it has left the queue",
        scenario("locks-with-paused-clients", "locks");
    SessionIgnoresPause = 93, "session-ignores-pause", Own,
        "a client that was paused trusts its session until the keep-alive task has run",
        scenario("locks-with-paused-clients", "locks");
    AbandonedProposalStays = 94, "abandoned-proposal-stays", Own,
        "a proposal whose caller has gone stays in the table of waiters",
        gate(7, "resources");
    FailedSnapshotKeepsHold = 95, "failed-snapshot-keeps-hold", Own,
        "a Raft snapshot transfer that fails never releases its hold on the WAL segments",
        gate(426, "resources");
    LaggingLeaderStays = 99, "lagging-leader-stays", Own,
        "a leader whose disk falls further and further behind keeps its leadership",
        gate(587, "single fault: the number of elections");
    LeaderIgnoresBacklog = 100, "leader-ignores-backlog", Own,
        "a leader accepts writes however many are waiting for its own disk",
        gate(482, "single fault: the leader's backlog is bounded");
    UnreadResponseStays = 101, "unread-response-stays", Own,
        "an unread response keeps its memory while other responses wait for it",
        scenario("slow-readers", "protocol").seed(4);
    StatusInsideMessage = 102, "status-inside-message", Own,
        "an unread call ends with a status in the middle of a message",
        scenario("slow-readers", "protocol").seed(1);
    ContradictionForgotten = 103, "contradiction-forgotten", Own,
        "a member whose committed entries the leader lacks starts again as usual",
        gate(8, "recovery"), scenario("recovery-drills", "recovery");
    SplitRaisesNoAlarm = 104, "split-raises-no-alarm", Own,
        "writes continue although no majority has the same data",
        gate(38, "recovery"), scenario("recovery-drills", "recovery");
    FixedElectionTimeout = 105, "fixed-election-timeout", Own,
        "the election timeout is not randomized",
        gate(72, "single fault: election timeouts are random");
    AnyExitIsSuspected = 106, "any-exit-is-suspected", Own,
        "a follower starts an election when any peer exits, not only the leader",
        gate(697, "single fault: no member campaigns");
    ForwardedProposalDropped = 107, "forwarded-proposal-dropped", Own,
        "a forwarded proposal is dropped if a leadership transfer is aborted",
        gate(17, "single fault: no valid request fails");
    CallsRunSerially = 108, "calls-run-serially", Own,
        "a connection runs only one call at a time",
        gate(102, "single fault: all requests succeed");
    LeaderLossCounted = 109, "leader-loss-counted", Own,
        "the metric for leader changes also counts the loss of a leader",
        gate(12, "resources");
    AlarmRaisedAgain = 110, "alarm-raised-again", Own,
        "every rejected write proposes the active NOSPACE alarm again",
        gate(34, "recovery");
    PutsFillTheWal = 111, "puts-fill-the-wal", Own,
        "a member with a full disk accepts puts until no compaction fits into its WAL",
        gate(19, "recovery");
    LongReadsUnlimited = 112, "long-reads-unlimited", Own,
        "long reads do not wait for each other",
        gate(34, "recovery");
    HotValuesOverLimit = 138, "hot-values-over-limit", Own,
        "the cache of large values grows to twice its limit",
        gate(34, "recovery");
    NoSpool = 139, "no-spool", Own,
        "the entries for the receiver of a Raft snapshot are kept only in memory",
        gate(4, "recovery");
    SpooledDataNotRestored = 140, "spooled-data-not-restored", Own,
        "spooled entries are sent without their data",
        gate(4, "recovery");
    SpoolUnlimited = 141, "spool-unlimited", Own,
        "the spool grows beyond its limit",
        gate(19, "recovery");
    ApplyQueueUncounted = 142, "apply-queue-uncounted", Own,
        "the entries in the apply queue do not count against the limit on unapplied bytes",
        gate(4, "recovery");
    NoGroupCommit = 143, "no-group-commit", Own,
        "each write to the WAL has its own fsync",
        gate(34, "recovery");
    PreVoteIgnoresLog = 144, "prevote-ignores-log", Own,
        "a pre-vote is granted to a candidate with an outdated log",
        gate(4, "recovery");
    SweepStaysPaused = 145, "sweep-stays-paused", Own,
        "the removal of compacted versions does not resume after a pause",
        gate(53, "resources");
    CachedEventsSentWhole = 146, "cached-events-sent-whole", Own,
        "a watcher that needs some events of a cached buffer receives all of them",
        gate(9, "watch");
    SnapshotDropsTerm = 147, "snapshot-drops-term", Own,
        "a term or a vote that is written together with a Raft snapshot is lost",
        gate(440, "ledger");
    ResponseNotPinned = 113, "response-not-pinned", Own,
        "the values of a write's response can be freed before they are sent",
        gate(19, "recovery");
    CheckpointNotDeferred = 114, "checkpoint-not-deferred", Own,
        "checkpoints follow each other without a pause under heavy load",
        gate(4, "recovery");
    ParkedRequestStays = 115, "parked-request-stays", Own,
        "a request that waits for a leader is kept after its timeout",
        gate(19, "recovery");
    ApplySkipsRepair = 116, "apply-skips-repair", Own,
        "a member exits instead of waiting for the repair of a value that an entry needs",
        gate(4, "recovery");
    ApplyWaitsForWalQueue = 148, "apply-waits-for-wal-queue", Own,
        "committed entries are not passed to the apply task while the WAL queue is full",
        gate(19, "recovery");
    ReplaceNeedsConfirmedList = 149, "replace-needs-confirmed-list", Own,
        "a replacement corrects an outdated member list only if the cluster has a leader",
        gate(4, "recovery");
    IncarnationIgnored = 167, "incarnation-ignored", Own,
        "a member accepts a peer of another cluster incarnation",
        gate(44, "recovery"), model("two-actions", "mixing");
    OnlyOriginCompared = 168, "only-origin-compared", Own,
        "two bootstraps, or two restores of one file, count as the same incarnation",
        gate(224, "recovery"), model("two-actions", "silent loss");
    NoncesNotStored = 169, "nonces-not-stored", Own,
        "a member forgets the nonces of the other founders when it restarts",
        gate(644, "recovery");
    RestoreOriginOmitsData = 170, "restore-origin-omits-data", Own,
        "directories that etcdutl has restored from different files count as the same incarnation",
        gate(18704, "recovery");
    OnlyLeaderlessAsks = 171, "only-leaderless-asks", Own,
        "members that have a leader never ask a silent peer whether it was recovered",
        gate(134, "recovery");
    AnyMismatchStops = 172, "any-mismatch-stops", Own,
        "a peer of another incarnation stops a member even if it is no recovery",
        gate(14, "recovery"), model("two-actions", "false stop");
    ForceIgnoresLeader = 173, "force-ignores-leader", Own,
        "--force-new-cluster is accepted while the other members have a leader",
        gate(704, "recovery"), model("two-actions", "false stop");
    BootstrapIgnoresOtherCluster = 174, "bootstrap-ignores-other-cluster", Own,
        "an empty member bootstraps although a peer with other IDs has seen it serve",
        gate(2534, "recovery");
    BootstrapIgnoresCallers = 177, "bootstrap-ignores-callers", Own,
        "an empty member whose flags name no peer bootstraps although its old cluster contacts it",
        gate(524, "recovery");
    CopyRunsAsMember = 175, "copy-runs-as-member", Own,
        "a copy of a running member's directory starts at other URLs",
        gate(1664, "recovery");
    LogSamplesIgnored = 176, "log-samples-ignored", Own,
        "a restarted member lets a rolled-back leader overwrite its committed entries",
        gate(674, "recovery");
    RestartForgetsCommits = 238, "restart-forgets-commits", Own,
        "a restarted member truncates committed entries for a rolled-back leader that was idle when they met";
    RecoveryObeyedAnywhere = 239, "recovery-obeyed-anywhere", Own,
        "members stop for a rehearsal on a machine that was added to their cluster but has never served in it",
        model("two-actions", "false stop");
    RecoveryHidesUrls = 240, "recovery-hides-urls", Own,
        "the old members do not stop for a restored member whose member list has other URLs than its flags",
        model("two-actions", "lasting split");
    RestoreIgnoresQuorum = 241, "restore-ignores-quorum", Own,
        "a restored member starts at its old URL while a quorum of the old cluster responds",
        model("two-actions", "false stop");
    BootstrapIgnoresData = 242, "bootstrap-ignores-data", Own,
        "an empty member bootstraps although a peer with the data of another history lists its URL",
        model("two-actions", "false start");
    BlankFounderStays = 243, "blank-founder-stays", Own,
        "a member without entries keeps the cluster that it has bootstrapped while its peers were down",
        model("two-actions", "false refusal");
    RestoreNeedsWitnesses = 244, "restore-needs-witnesses", Own,
        "an empty member cannot join a restored cluster that needs it for a quorum",
        model("restores", "false refusal");
    GivenNameCountsAsStart = 245, "given-name-counts-as-start", Own,
        "a name that etcdutl has given a member counts as a start of that member",
        model("restores", "false refusal");
    RemovedRestoreStays = 246, "removed-restore-stays", Own,
        "a removed member that is restored again keeps running",
        model("after-a-restore", "no advice");
    JoinerDrawsNoNonce = 247, "joiner-draws-no-nonce", Own,
        "an initial member that first starts with --initial-cluster-state existing cannot be told from its next directory",
        model("wipes", "silent loss");
    UpdatedUrlCountsAsServed = 248, "updated-url-counts-as-served", Own,
        "members stop for a rehearsal at a URL that `member update` has given to a member which has not moved yet",
        model("two-actions", "false stop");
    RestoreIgnoresCallers = 249, "restore-ignores-callers", Own,
        "a restored member starts although members that joined after its file was saved call it",
        model("grown", "false stop");
    ForceOutlastsElection = 250, "force-outlasts-election", Own,
        "--force-new-cluster is accepted while a quorum of the other members responds without a leader",
        model("two-actions", "false stop");
    RecoveryIsIgnored = 251, "recovery-is-ignored", Own,
        "the old members keep serving beside a recovery from their cluster",
        model("two-actions", "lasting split");
    LaneTrustsPings = 252, "lane-trusts-pings", Own,
        "a member keeps a connection on which a proxy answers pings, although the peer acknowledges nothing",
        scenario("member-returns-behind-a-proxy", "availability");
    SlowLeaderStays = 253, "slow-leader-stays", Own,
        "a leader with slow links or a slow disk keeps its leadership",
        scenario("slow-leader-hands-over", "it hands over once");
    SharedSlownessMovesLeader = 254, "shared-slowness-moves-leader", Own,
        "a slow leader hands over to a voter that is as slow",
        scenario("shared-slowness-moves-no-leader", "the leader stays");
    PauseCountsAsStall = 255, "pause-counts-as-stall", Own,
        "while memory is short, a stream is ended as soon as it has paused for one review",
        scenario("slow-readers", "protocol");
    ChangePartsMisordered = 256, "change-parts-misordered", Own,
        "a change that is sent in parts is restored in the order of its keys";
    UnreadableObjectBlocks = 257, "unreadable-object-blocks", Own,
        "an object that cannot be read counts as an outage of the whole storage";
    DisputedMemberForwards = 258, "disputed-member-forwards", Own,
        "a member forwards calls to a leader whose data differ from its own, although no majority has confirmed either",
        scenario("corrupt-leader-without-a-majority", "linearizable");
    OldPasswordRemembered = 260, "old-password-remembered", Own,
        "a password that a member has verified still works there after it was changed";
    OnlyWritesFreeSpace = 261, "only-writes-free-space", Own,
        "the checkpoint that would free WAL segments waits for further entries",
        scenario("quiet-cluster-frees-space", "the space is freed");
    CheckpointNameNotSynced = 185, "checkpoint-name-not-synced", Own,
        "a restart relies on a checkpoint whose directory entry may not be durable";
    RejoinExitsWhenFull = 186, "rejoin-exits-when-full", Own,
        "a corrupt member exits if its disk is too full for the marker file of the rejoin";
    EndFileTrusted = 187, "end-file-trusted", Own,
        "a WAL that lacks values of the checkpoint is accepted if its end file shows no loss";
    JoinQueryNotRepeated = 188, "join-query-not-repeated", Own,
        "a joining member waits for a lost query until its round ends";
    BootstrapAwaitsAllPeers = 189, "bootstrap-awaits-all-peers", Own,
        "an initial member that is confirmed as new still waits for a silent peer";
    SuccessorNeedsNoLeader = 190, "successor-needs-no-leader", Own,
        "a replacement starts as a learner whose addition no leader has confirmed";
    MinorityRulesOutStart = 191, "minority-rules-out-start", Own,
        "a learner concludes that it has never started although no majority has responded";
    UnnamedVoterNotReplaced = 192, "unnamed-voter-not-replaced", Own,
        "--replace reuses the ID of a member whose name is not in the Raft log";
    LossAwaitsUnsynced = 193, "loss-awaits-unsynced", Own,
        "a member with a torn write waits for entries that a follower holds only in memory";
    LossAwaitsUnstarted = 194, "loss-awaits-unstarted", Own,
        "a member with a torn write waits for a voter that has never started";
    LossAwaitsLearner = 195, "loss-awaits-learner", Own,
        "a member with a torn write waits for entries that only a learner has";
    LossAwaitsReplaced = 196, "loss-awaits-replaced", Own,
        "a member with a torn write waits for a voter whose successor is being promoted";
    LossAwaitsWiped = 197, "loss-awaits-wiped", Own,
        "a member with a torn write waits for a voter that has reported the loss of its log";
    LossKeepsDeadLeader = 198, "loss-keeps-dead-leader", Own,
        "a member with a torn write never forgets a leader that has died";
    NewVoterInactive = 199, "new-voter-inactive", Own,
        "a quorum check counts a voter that was just added as unresponsive";
    StartNotPassedOn = 200, "start-not-passed-on", Own,
        "the record of a member's start is not passed on to later voters";
    CollectIgnoresPadding = 201, "collect-ignores-padding", Own,
        "garbage collection ignores the headers and the padding of the batches that it writes";
    CollectUsesVoteReserve = 202, "collect-uses-vote-reserve", Own,
        "garbage collection counts on the space that a segment reserves for votes";
    EarlyRenewalIgnored = 203, "early-renewal-ignored", Own,
        "a keep-alive that arrives before the leader has applied the grant does not protect the lease";
    ExitBlamesTransferee = 204, "exit-blames-transferee", Own,
        "a leader that exits during MoveLeader responds with `bad leader transferee`";
    MemberIdBySecond = 205, "member-id-by-second", Own,
        "two additions of a member within one second use the same member ID";
    SnapshotRetriedLate = 206, "snapshot-retried-late", Own,
        "a leader always waits 30 s after it could not read a value for a Raft snapshot";
    SnapshotIgnoresRoute = 207, "snapshot-ignores-route", Own,
        "chunks of a Raft snapshot that were overtaken on a new route are retransmitted again and again";
    CorruptLeaderRetriesLate = 208, "corrupt-leader-retries-late", Own,
        "a corrupt leader waits 5 s before it retries a failed leadership transfer";
    StallCountsAsFull = 209, "stall-counts-as-full", Own,
        "stalled commits cause `database space exceeded` although every disk has space";
    TokenCheckNotRetried = 210, "token-check-not-retried", Own,
        "the check of a token fails with `too many requests` while the queue of reads is full";
    CopyCannotFinishImport = 211, "copy-cannot-finish-import", Own,
        "a copy of a data directory and its WAL cannot finish an interrupted import";
    Http1ClosesUnannounced = 178, "http1-closes-unannounced", Own,
        "an HTTP/1 connection is closed after a response that has promised to keep it open",
        gate(354, "rejections");
    WebSocketMaskRestarts = 179, "websocket-mask-restarts", Own,
        "the mask of a WebSocket frame starts again with each read from the socket",
        gate(25, "answers");
    GatewayDropsNextRequest = 180, "gateway-drops-next-request", Own,
        "the JSON gateway drops the bytes that have arrived together with the previous request of a stream",
        gate(0, "watch"), scenario("gateway-among-faults", "watch").seed(1);
    LeaderApplyUnlimited = 181, "leader-apply-unlimited", Own,
        "a leader keeps proposing requests while its own unapplied entries exceed their limit",
        gate(4, "recovery");
    UnsentResponseUncounted = 182, "unsent-response-uncounted", Own,
        "a response that waits for its client does not count against the memory budget",
        gate(4, "recovery");
    LaneGivesUp = 183, "lane-gives-up", Own,
        "a member never reconnects to a peer whose process it has seen exit";
    LanesOutliveLink = 184, "lanes-outlive-link", Own,
        "a member keeps connecting to a peer that has been removed";
    CheckpointTermIgnored = 212, "checkpoint-term-ignored", Own,
        "a member starts in the term of its WAL, although its checkpoint has a later one";
    TermMetricLate = 213, "term-metric-late", Own,
        "the metric of the Raft term is 0 until a tick has seen the member's first entry";
    WatchKeepsOldToken = 214, "watch-keeps-old-token", Own,
        "a watch that began without authentication is later judged by the unchecked token that it came with";
    BackupOutsidePool = 215, "backup-outside-pool", Own,
        "a backup takes its memory without waiting for room in the budget";
    SnapshotSkipsSharedValue = 216, "snapshot-skips-shared-value", Own,
        "a Raft snapshot sends a value only once, although several versions of a key wait for it";
    CacheKeepsOldBytes = 217, "cache-keeps-old-bytes", Own,
        "a cached value that is overwritten keeps its old bytes under the new location";
    DeltaIgnoresCompaction = 218, "delta-ignores-compaction", Own,
        "a checkpoint is incremental although a compaction has removed some of the changes since the previous one";
    StaleDeltasUsed = 259, "stale-deltas-used", Own,
        "a member loads incremental checkpoints although a release that ignores them has been started since they were written",
        test("a_delta_has_the_size_of_its_changes_and_a_corrupt_one_ends_the_chain");
    ChangesOmitRevocation = 219, "changes-omit-revocation", Own,
        "the stream of changes has the deleted keys of a revoked lease, but not the revocation";
    AgentSkipsFailedUpload = 220, "agent-skips-failed-upload", Own,
        "the backup agent moves its cursor past changes that it could not store";
    RetentionDropsBase = 221, "retention-drops-base", Own,
        "the backup agent deletes the snapshot from which the oldest retained points are restored";
    UndoWithoutGuard = 222, "undo-without-guard", Own,
        "an undo overwrites a key that has changed since its preview";
    ProxyLoginNotRepeated = 223, "proxy-login-not-repeated", Own,
        "the gRPC proxy leaves a login on a member that has gone silent";
    StartLoadsAllEntries = 262, "start-loads-all-entries", Own,
        "a start keeps the payloads of all entries since the checkpoint in memory",
        test("no_cost_grows_faster_than_its_input_and_result");
    EvictedEntryAppliedEmpty = 263, "evicted-entry-applied-empty", Own,
        "an entry whose payload a start has left in the WAL is applied without it";
    SharedSliceIgnoresFilter = 264, "shared-slice-ignores-filter", Own,
        "a watcher that catches up gets the events that were collected for a watcher with another filter";
    AuditOmitsElseBranch = 265, "audit-omits-else-branch", Own,
        "the audit log has the operations of a transaction's success branch, even if the other branch has run";
    LimitedCallTakesEffect = 266, "limited-call-takes-effect", Own,
        "a call that a limit on its client rejects is executed all the same";
}
