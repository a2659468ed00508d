//! The first rows of the table of mutants: bugs that other systems have had, with the most valuable ones at the top.

/// Declares the table with these rows, followed by the given ones.
macro_rules! after_known_bugs { ($($rest:tt)*) => { crate::row::mutant_table! {
    CiAhead = 44, "ci-ahead", adapted("etcd 13766",
            "index and state are pinned together and compared on load, so the mutant relabels the state too"),
        "a checkpoint is labeled with the index of an entry that it does not contain yet",
        gate(151, "state-hash"), scenario("outages/index-ahead-of-the-data", "state-hash").seed(10);
    VoteNotDurable = 1, "vote-not-durable", known("redpanda 14"),
        "a member sends its vote before the vote is durable",
        gate(0, "ledger"), scenario("everything-at-once", "ledger"), scenario("everything-and-membership", "ledger");
    AckBeforeFsync = 0, "ack-before-fsync", known("etcd 14143"),
        "entries are acknowledged, counted toward a commit and applied before they are durable",
        gate(0, "ledger"), scenario("power-loss-at-points", "ledger").cell("point=wal-before"),
        scenario("leader-loses-unsynced-tail", "ledger"), scenario("power-loss-of-all", "ledger"),
        scenario("everything-at-once", "ledger"), scenario("steady-load", "ledger"), scenario("failing-disk", "ledger"),
        scenario("everything-else", "ledger"), scenario("outages/power-blip", "ledger");
    CommitOldTerm = 3, "commit-old-term", known("Raft, figure 8"),
        "a leader commits entries of earlier terms by counting replicas",
        gate(3, "raft"), scenario("leaders-come-and-go", "raft"), scenario("everything-at-once", "raft").seed(3);
    ReadIndexReuse = 4, "readindex-reuse", adapted("etcd 20418",
            "numbered rounds confirm reads, not request contexts, so the mutant counts an earlier round"),
        "responses to a heartbeat round that started before a read are used to confirm that read",
        gate(0, "read-quorum"), scenario("old-rounds-confirm-nothing", "linearizable");
    ReadIndexNoTermCommit = 5, "readindex-no-term-commit", known("etcd 7331"),
        "a leader serves reads before it has committed an entry of its own term",
        gate(24, "linearizable"), scenario("everything-at-once", "linearizable").seed(62).controls(10..20);
    ConfChangeUnapplied = 6, "confchange-unapplied", adapted("etcd 12133, Ongaro 2015",
            "a change takes effect when it is appended, so campaigning with an unapplied change is harmless"),
        "a leader changes the membership before a commit in its own term, or while another change is in progress",
        gate(65, "raft"), scenario("changes-at-elections", "raft");
    WatchTimeTravel = 30, "watch-time-travel", adapted("etcd 15271",
            "cursors of synced watchers are not updated per event, so the mutant resets them to their start"),
        "after a Raft snapshot, watchers receive events that they have already seen",
        gate(326, "watch"), scenario("watchers-behind-a-snapshot", "watch");
    WatchStarvedLoss = 45, "watch-starved-loss", adapted("etcd 17529",
            "a cancellation is pulled instead of queued and cannot be lost, so the mutant omits it"),
        "a watcher whose next revision was compacted continues with the remaining history",
        gate(11, "watch");
    ProgressUnsynced = 46, "progress-unsynced", known("etcd 15220"),
        "a requested progress notification overtakes pending events",
        gate(1344, "watch");
    CompactDropsTombstone = 47, "compact-drops-tombstone", known("etcd 18089"),
        "compaction at a revision drops the tombstones of that revision",
        gate(11, "state-hash");
    RevDecrease = 48, "rev-decrease", adapted("etcd 17780",
            "the revision is stored and the newest tombstone survives compaction, so the mutant skips tombstones"),
        "a restart ignores tombstones when it recovers the current revision",
        gate(6, "state-hash"), scenario("outages/everything-rebooted", "state-hash").seed(1);
    SingleNodeAck = 10, "single-node-ack", known("etcd 14370"),
        "the only voter of a cluster responds before the entry is durable",
        gate(24, "ledger");
    TxnStrip = 49, "txn-strip", known("etcd 18667"),
        "members on which no client is waiting skip the reads in a transaction, and miss their errors",
        gate(6, "state-hash");
    DefragSkipsCi = 50, "defrag-skips-ci", adapted("etcd 14685",
            "there is nothing to defragment, so the mutant writes the current state to the newest checkpoint"),
        "defragmentation stores the state without its log index",
        gate(33, "state-hash");
    OldLeaderRevokes = 27, "old-leader-revokes", known("etcd 15247"),
        "a deposed leader forwards its lease revocations to the new leader",
        gate(260, "lease"), scenario("old-leader-wakes", "lease");
    RenewAfterRevoke = 29, "renew-after-revoke", known("etcd 20615"),
        "a delayed keep-alive does not check that the lease still exists",
        gate(33, "lease"), scenario("keep-alive-against-expiry", "lease");
    FutureWatch = 31, "future-watch", known("etcd 20221"),
        "a Raft snapshot lowers the start revision of a watch on a future revision",
        gate(446, "watch"), scenario("watchers-behind-a-snapshot", "watch");
    TruncOnStaleAppend = 7, "trunc-on-stale-append", known("textbook"),
        "a stale append message truncates entries that match it",
        gate(0, "raft"), scenario("everything-at-once", "ledger");
    AsyncAppendAba = 8, "async-append-aba", known("etcd raft 897e1cf"),
        "a completed disk write marks entries as durable although they were truncated in the meantime",
        gate(50, "panic"), scenario("everything-at-once", "panic").seed(2).controls(120..130);
    PreVoteTermEcho = 9, "prevote-term-echo", known("etcd raft d4471b2"),
        "a granted pre-vote contains the voter's own term",
        gate(1, "availability"), scenario("everything-at-once", "availability");
    FsyncRetry = 51, "fsync-retry", known("PostgreSQL 2018"),
        "a failed fsync is retried, and the successful retry is trusted",
        gate(24, "ledger"), scenario("handovers-among-faults", "ledger").seed(7),
        scenario("space-runs-out-among-faults", "ledger").seed(1);
    MidlogAsTorn = 52, "midlog-as-torn", known("FAST 2018"),
        "corruption in the middle of the WAL is truncated like a torn write",
        gate(178, "ledger");
    SnapWalOrder = 53, "snap-wal-order", adapted("etcd 10219",
            "renaming the checkpoint installs the snapshot, so the mutant writes the WAL marker first"),
        "the WAL records a Raft snapshot as installed before its checkpoint exists",
        gate(0, "ledger"), scenario("power-loss-after-failed-sync", "ledger");
    AuthCacheStale = 68, "auth-cache-stale", adapted("etcd 14571",
            "entries are authorized by the state itself, so the mutant keeps the copy that the services use"),
        "after a Raft snapshot, requests are authorized with the previous users and roles",
        gate(320, "access"), scenario("users-among-faults", "access");
    ClientStaysOnPartitioned = 69, "client-stays-on-partitioned", known("etcd client 3.2"),
        "a client keeps using a member that is partitioned from its peers",
        gate(19, "recovery"),
        scenario("client-leaves-partitioned-member", "no call fails once that could be known").seed(1);
    ClientKeepsBlackHole = 70, "client-keeps-black-hole", known("etcd client 3.3"),
        "a client keeps sending requests to an address that never responds",
        gate(229, "recovery"),
        scenario("client-leaves-black-hole", "no call fails once that could be known");
    ClientWatchHangs = 71, "client-watch-hangs", known("etcd client 3.4"),
        "a client keeps its watch on a member that has no leader",
        gate(19, "recovery"),
        scenario("watch-leaves-leaderless-member", "no watch waits for the cut to heal");
    ClientRepeatsWrite = 72, "client-repeats-write", known("textbook"),
        "a client retries a write that may already have been applied",
        gate(46, "linearizable"), scenario("connections-break-under-load", "linearizable");
    $($rest)*
} }; }

pub(crate) use after_known_bugs;
