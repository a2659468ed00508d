//! The arguments of the steps that test corruption checks, disaster recovery and the migration from etcd.

use super::RestartKind;
use crate::Spread;
use crate::field::words;
use crate::section::{needed, section, unset};
use crate::select::Selector;
use crate::time::Nanos;

words! {
    /// The data that a `corrupt` step changes.
    pub enum Corruption, "kind of corruption" {
        /// The member applies a put with a different value.
        Key = "key",
        /// The member does not apply a put.
        Write = "write",
        /// The member grants a lease with a different TTL.
        Lease = "lease",
        /// The member gets a role that nobody has added.
        Role = "role",
        /// A bit of a value flips on the member's disk.
        Value = "value",
        /// A bit flips in the next Raft snapshot that the member receives.
        Snapshot = "snapshot",
        /// A bit flips in the member's newest checkpoint.
        Checkpoint = "checkpoint",
    }
}

words! {
    /// A fault of one file.
    pub enum FileFault, "file fault" {
        /// A bit flips.
        Flip = "flip",
        /// A block is filled with zeros.
        Zero = "zero",
        /// The file loses its end.
        Truncate = "truncate",
        /// The file disappears.
        Delete = "delete",
    }
}

words! {
    /// A situation for which the manual describes the cluster's reaction, or a procedure.
    pub enum Incident, "incident" {
        /// A member whose disk was rolled back helps to elect a leader that lacks committed entries.
        RolledBackQuorum = "rolled-back-quorum",
        /// The members' data differs, and no majority has the same hash.
        NoMajorityHash = "no-majority-hash",
        /// A member loses its disk, and is started with wrong flags.
        LostDisk = "lost-disk",
        /// A value is corrupt in a cluster of one member.
        LostValue = "lost-value",
        /// A member's checkpoints are corrupt, it loses power while it rejoins, and its disk then fails again.
        FailingDisk = "failing-disk",
        /// A follower needs a corrupt value to apply an entry.
        CorruptValue = "corrupt-value",
        /// The last write of a stopped follower is corrupt.
        CorruptLastWrite = "corrupt-last-write",
        /// The disk of the only member fills up.
        FullDisk = "full-disk",
        /// A slow disk makes requests slow enough to be logged.
        SlowDisk = "slow-disk",
        /// The store reaches its quota.
        ExceededQuota = "exceeded-quota",
        /// Two of three members are down.
        LostQuorum = "lost-quorum",
        /// A learner is added, but never starts.
        AbsentLearner = "absent-learner",
        /// A member keeps running after its removal.
        RemovedMember = "removed-member",
        /// An operator compares the metrics with the requests that were sent.
        MixedLoad = "mixed-load",
        /// More than 20,000 writes arrive within a second.
        WriteBurst = "write-burst",
        /// Reads of many keys or bytes arrive together.
        ExpensiveReads = "expensive-reads",
        /// A client reads its responses late.
        UnreadResponses = "unread-responses",
        /// Clients stop in the middle of their requests.
        UnfinishedRequests = "unfinished-requests",
        /// The winner of an application's election dies.
        FailedCandidate = "failed-candidate",
        /// A member applies a put, a lease grant and a change of roles wrongly.
        DivergedState = "diverged-state",
        /// Authentication is enabled while a follower's disk hangs.
        HungDisk = "hung-disk",
        /// The history grows, and automatic compaction is enabled.
        GrowingHistory = "growing-history",
        /// A member is shut down while it has requests in flight.
        PlannedShutdown = "planned-shutdown",
        /// Clients send no preface, ignore pings, or only acknowledge them.
        SilentClients = "silent-clients",
        /// A user with random permissions sends every kind of request.
        RestrictedUser = "restricted-user",
        /// A single member gets a learner and then a third voter.
        GrowingCluster = "growing-cluster",
        /// A member is shut down while its clients keep their connections open.
        OpenConnections = "open-connections",
        /// An operator makes mistakes with users and roles.
        UserMistakes = "user-mistakes",
        /// A dead voter and then the leader are removed.
        ShrinkingCluster = "shrinking-cluster",
        /// A connection reaches its limits on streams and pings, and a call reaches its deadline.
        BusyConnection = "busy-connection",
        /// Tokens are forged, expire, and outlive their password.
        ExpiredTokens = "expired-tokens",
        /// An isolated leader accepts a `member add`.
        DiscardedAddition = "discarded-addition",
        /// The connection of the client library dies, loses responses, or is refused.
        DeadConnection = "dead-connection",
        /// Clients guess passwords, repeat a wrong one, and log in without a quorum.
        FailedLogins = "failed-logins",
        /// An operator enables a downgrade and cancels it.
        CanceledDowngrade = "canceled-downgrade",
        /// Transactions change a key twice, and requests exceed their limits.
        InvalidRequests = "invalid-requests",
        /// The leader changes twice during the lifetime of a lease.
        LeaderChanges = "leader-changes",
        /// The quorum depends on a Raft snapshot with a low rate limit.
        SlowSnapshot = "slow-snapshot",
        /// Watchers reach their limits, are canceled, and get fragments.
        ManyWatchers = "many-watchers",
        /// Several sessions wait for a lock.
        ContendedLock = "contended-lock",
        /// A follower's disk is rolled back.
        RolledBackFollower = "rolled-back-follower",
        /// Watches are idle, and then resume after a restart and a compaction.
        IdleWatches = "idle-watches",
        /// Values are read again from a slow disk.
        RepeatedReads = "repeated-reads",
        /// A member loses a write whose other copy is unreachable or lost too.
        LastCopy = "last-copy",
        /// The Raft snapshot that would repair a member does not arrive.
        StalledRepair = "stalled-repair",
        /// The WAL of the only member is corrupt.
        CorruptWal = "corrupt-wal",
        /// An operator compares the hashes and the revisions that a member reports with its history.
        DataAudit = "data-audit",
        /// The only member loses power during a write.
        TornWrite = "torn-write",
        /// A client leaves each kind of large response unread.
        UnreadKinds = "unread-kinds",
        /// Reads need more memory than their pool has.
        FullPool = "full-pool",
        /// Unread watch responses fill their connection.
        CloggedWatches = "clogged-watches",
        /// Headers repeat a large field of the dynamic table.
        RepeatedHeaders = "repeated-headers",
        /// The store has more prefixes than `top` and the metrics can list.
        ManyPrefixes = "many-prefixes",
        /// A follower is down until it needs a Raft snapshot.
        LaggingFollower = "lagging-follower",
        /// The leader's disk hangs after the last write has arrived.
        HungLeader = "hung-leader",
        /// A follower's WAL is full while authentication is enabled.
        FullFollower = "full-follower",
        /// The WAL has more segments than the process may open.
        ManySegments = "many-segments",
        /// A segment's header has a flipped bit.
        CorruptHeader = "corrupt-header",
        /// A proxy with a namespace registers itself, and reaches its memory budget.
        NamespacedProxy = "namespaced-proxy",
        /// etcd's log has entries that its database file lacks.
        ImportedLog = "imported-log",
        /// Transactions wait for a slow disk.
        RunningTransactions = "running-transactions",
        /// Connections fill the memory budget with unfinished requests.
        CrowdedBudget = "crowded-budget",
        /// A client with a long round trip sends large requests.
        DistantClient = "distant-client",
        /// A new leader takes over many leases after a downgrade.
        InheritedLeases = "inherited-leases",
        /// One of two watchers on a stream loses its permission.
        RevokedWatch = "revoked-watch",
        /// A follower restarts from a checkpoint of a diverged state.
        DivergedCheckpoint = "diverged-checkpoint",
        /// A former leader returns with many uncommitted entries.
        DivergedLog = "diverged-log",
        /// The leader changes during a Raft snapshot.
        RestartedSnapshot = "restarted-snapshot",
        /// A few segments are mostly dead, and then most are.
        ToleratedGarbage = "tolerated-garbage",
        /// An operator restores different, corrupt and foreign files.
        WrongBackups = "wrong-backups",
        /// The leader is elected again during a Raft snapshot, which is all that its receiver hears from it.
        ReelectedSender = "reelected-sender",
        /// Clients write more during a Raft snapshot than the leader may keep in memory.
        WritesDuringSnapshot = "writes-during-snapshot",
        /// A client repeats a range of large values that do not all fit into the cache.
        RepeatedRanges = "repeated-ranges",
        /// Clients write more during a Raft snapshot than the leader may keep in memory and on its disk together.
        FullSpool = "full-spool",
        /// A follower gets random vote requests and appends, and must respond as Raft prescribes.
        RandomMessages = "random-messages",
        /// A follower falls silent, and a peer that was never added appears.
        UnknownPeer = "unknown-peer",
        /// A learner loses contact during a membership change.
        IsolatedLearner = "isolated-learner",
        /// A follower stores entries faster than it can apply them.
        SlowApply = "slow-apply",
        /// Many writes arrive during one slow fsync.
        ConcurrentWrites = "concurrent-writes",
        /// The WAL's end file is deleted, and later its newest segment.
        MissingFiles = "missing-files",
        /// A member restarts with an `auth enable` in its log that is never committed.
        DiscardedAuthChange = "discarded-auth-change",
        /// A client keeps replacing the entries of HPACK's dynamic table.
        ChangingHeaders = "changing-headers",
        /// The member that serves a watch stops applying entries, and the cluster later loses its quorum.
        StuckMember = "stuck-member",
        /// A client leaves many small responses and a long range unread.
        AbsentReader = "absent-reader",
        /// A watcher gets more events than the member may cache.
        LargeEvents = "large-events",
        /// Writes arrive faster than a slow disk empties a short WAL queue.
        FullWalQueue = "full-wal-queue",
        /// One member loses its disk and another its last write, so no leader is elected.
        LeaderlessReplacement = "leaderless-replacement",
        /// No request arrives for longer than any timeout of the leader.
        IdleCluster = "idle-cluster",
        /// A forwarded write is lost, and the leader is later isolated.
        IsolatedLeader = "isolated-leader",
        /// A new member has one silent peer, and one that responds late.
        SlowWitness = "slow-witness",
        /// A member without a leader is restarted repeatedly.
        RepeatedStarts = "repeated-starts",
        /// A server resets calls, limits their headers, and sends pings without reading.
        ForeignServer = "foreign-server",
        /// The leader fails while the WAL of a follower is full.
        FullVoter = "full-voter",
        /// Nothing is committed while a disk is full.
        StalledCommits = "stalled-commits",
        /// Segments consist mostly of padding.
        TinyValues = "tiny-values",
        /// The membership is changed through a member whose disk is slow.
        SlowMemberList = "slow-member-list",
        /// A client leaves lists of roles unread, and sends a large watch request.
        UnreadLists = "unread-lists",
        /// An old WAL segment is deleted, and the newest one is rolled back.
        LostSegment = "lost-segment",
        /// etcd is killed before it has applied the requests of several users.
        ImportedUsers = "imported-users",
        /// First one peer and then both run etcd.
        IncompleteMigration = "incomplete-migration",
    }
}

words! {
    /// The program that a member runs.
    pub enum Program, "program" {
        /// A simulated member that stands in for etcd.
        Etcd = "etcd",
        /// Evenkeel.
        Evenkeel = "evenkeel",
    }
}

section! {
    /// The arguments of `move`, which stops members one at a time in random order, converts their data directories, and
    /// starts them as the other program. Members that run different programs cannot reach each other until `quiesce`.
    MoveSpec => Move, "the step `move`" {
        /// The affected members.
        node: Selector = Some(Selector::All),
        /// The program that they run afterwards.
        to: Program = needed(),
        /// How the members are stopped, as in `restart`.
        kind: RestartKind = Some(RestartKind::Kill),
        /// Delay between moving one member and moving the next, sampled for each member.
        stagger: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Whether the members that stand in for etcd write etcd's kind of entries. Those have no logins, so a scenario
        /// with users must turn this off.
        rewrite_entries: bool = Some(true),
    }
}
section! {
    /// The arguments of `drill`, which causes an incident in a separate cluster and follows the manual's procedure for it.
    DrillSpec => Drill, "the step `drill`" {
        /// The incident.
        incident: Incident = needed(),
    }
}
section! {
    /// The arguments of `recover`, which copies a member's disk and rehearses disaster recovery on the copy: `util check`,
    /// `util accept-loss` and `--force-new-cluster`. The cluster itself is not affected.
    RecoverSpec => Recover, "the step `recover`" {
        /// The member whose disk is copied.
        node: Selector = Some(Selector::Any),
        /// A fault that first affects a random file of the copy.
        fault: Option<FileFault> = unset(),
    }
}
section! {
    /// The arguments of `corrupt`, which corrupts one member's data and requires that the member detects and repairs it.
    CorruptSpec => Corrupt, "the step `corrupt`" {
        /// The affected member.
        node: Selector = Some(Selector::Any),
        /// What to corrupt. With `key`, `write`, `lease` and `role`, the member's state diverges at the next suitable
        /// entry. `value` flips a bit on its disk. These need `corrupt_check`. `snapshot` flips a bit in the next Raft
        /// snapshot that it receives. `checkpoint` flips a bit in its newest checkpoint, which the next start must correct, and corrupts an incremental one.
        what: Corruption = needed(),
        /// Whether the member is killed and restarted after its repair, which shows that the repair is durable.
        restart: bool = Some(false),
    }
}
section! {
    /// The arguments of `restore`, which saves a snapshot file, and then replaces the cluster with one that is restored
    /// from it on the initial machines. The clients keep running.
    RestoreSpec => Restore, "the step `restore`" {
        /// The member from which the snapshot file is saved.
        node: Selector = Some(Selector::Any),
        /// Time from saving the file until the members are killed. The writes of this period are lost.
        age: Nanos = Some(Nanos::ZERO),
        /// The number to add to the revision, as with `--bump-revision` and `--mark-compacted`.
        bump_revision: u64 = Some(0),
    }
}

impl Drill {
    /// A drill that takes longer fails.
    pub const TIMEOUT: Nanos = Nanos::from_secs(85);
}
