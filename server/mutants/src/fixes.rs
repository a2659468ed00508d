//! The last rows of the table of mutants: those that undo the fix of one of our own bugs, and then the controls, which are the
//! harmless changes and the canary.

/// Declares the table with the given rows, followed by these.
macro_rules! before_fixes { ($($first:tt)*) => { crate::known::after_known_bugs! {
    $($first)*
    FailedCheckpointNotRetried = 267, "failed-checkpoint-not-retried", Own,
        "a member reports a full disk for ever after a checkpoint that no entry has triggered did not fit";
    SurveyWithoutLinksCounts = 268, "survey-without-links-counts", Own,
        "a leader on lossy links stays, because it compares the voters by reports in which they have not measured their links";
    UnservedFollowerIsHandedBack = 269, "unserved-follower-is-handed-back", Own,
        "a leader blames a follower that it cannot serve, after `move-leader` has moved the leadership away and back";
    SnapshotKeepsLocations = 270, "snapshot-keeps-locations", Own,
        "a member keeps the WAL locations of the entries that a Raft snapshot has removed from the end of its log";
    RepeatedLockRewritesKey = 271, "repeated-lock-rewrites-key", Own,
        "a repeated Lock call of the holder writes its key again";
    ProxyClientsShareQuota = 272, "proxy-clients-share-quota", Own,
        "all clients of the gRPC proxy share one quota of memory, and the same connections to the members";
    ForceIgnoresRefusingPeers = 273, "force-ignores-refusing-peers", Own,
        "--force-new-cluster is accepted beside a working quorum that knows another directory of a founder",
        model("wipes", "false stop");
    LostHashStopsMember = 274, "lost-hash-stops-member", Own,
        "a healthy member stops serving beside a corrupt one, because the response of the third was lost once";
    BriefRouteCounts = 275, "brief-route-counts", Own,
        "leadership returns to a member with a lossy link, which it has measured during a moment in which it was relayed";
    SmallLossKeepsOutage = 276, "small-loss-keeps-outage", Own,
        "a leader that cannot serve a follower stays, because the other clients would wait slightly longer under a successor";
    ProbeCarriesAllReports = 277, "probe-carries-all-reports", Own,
        "no route is found around a link that drops large messages, because one probe carries the reports of all members";
    AuthorizationBlocksWatches = 278, "authorization-blocks-watches", Own,
        "the watches of a stream receive nothing while a member catches up to authorize another watch on that stream";
    SegmentEndsAtOldTime = 279, "segment-ends-at-old-time", Own,
        "a restore by time includes later writes, because the backup agent's clock was set back during a read";
    UnrelatedTimelineExpires = 280, "unrelated-timeline-expires", Own,
        "the backup agent deletes the timeline of a cluster from which its own was not recovered";
    BusyFollowerReportsNothing = 281, "busy-follower-reports-nothing", Own,
        "a leader that receives no proposals stays, because a follower under steady load never reports them as pending";
    LeaderIgnoresHiddenVoter = 282, "leader-ignores-hidden-voter", Own,
        "a leader that cannot serve one follower stays, because it takes another for dead that only this follower reaches";
    UndoFillsQuota = 283, "undo-fills-quota", Own,
        "an undo that just fits into the quota raises the NOSPACE alarm, because a member admits a put only with room to spare";
    UndoDeletesPastQuota = 284, "undo-deletes-past-quota", Own,
        "an undo that only deletes keys raises the NOSPACE alarm, because deletions use quota too";
    FounderYieldsWithEntries = 285, "founder-yields-with-entries", Own,
        "a founder stops and says that its directory counts as empty, although it has stored entries since it asked its peers";
    LateEntriesKeepLeader = 286, "late-entries-keep-leader", Own,
        "a leader stays although its entries reach a follower seconds late, because its heartbeats are not delayed";
    SlowLinkHidesLoss = 287, "slow-link-hides-loss", Own,
        "a voter with a slow and lossy link becomes the leader and hands over again, because it has measured that link with few requests";
    StaleSurveyCounts = 288, "stale-survey-counts", Own,
        "leadership moves twice, because the link to the best successor came back while the leader compared the voters";
    LateEntriesMoveLeaderAgain = 289, "late-entries-move-leader-again", Own,
        "leadership keeps moving, because every leader's entries reach a follower late";
    BriefStarvationCounts = 290, "brief-starvation-counts", Own,
        "a leader hands over for a follower that has stored nothing for only a moment";
    GracePeriodHidesOutage = 291, "grace-period-hides-outage", Own,
        "a leader stays although its entries are so late that writes time out, because it has taken over shortly before";
    FailedTransferIgnoresSlowVoter = 292, "failed-transfer-ignores-slow-voter", Own,
        "a leader whose entries reach no quorum repeats a futile transfer for ever, because one voter's report takes longer than an election timeout";
    DyingProcessHidesExit = 293, "dying-process-hides-exit", Own,
        "followers wait for the election timeout, because the leader's dying process has accepted one more connection";
    ProbesShareLimit = 294, "probes-share-limit", Own,
        "a leader that serves no quorum stays, because the voters count the probes that exceed their own limit on peer RPCs as lost";
    StalledLeaderSeeksNoVoter = 295, "stalled-leader-seeks-no-voter", Own,
        "a leader that cannot commit stays, because it takes a voter for dead that only its followers reach";
    VerySlowLeaderStays = 296, "very-slow-leader-stays", Own,
        "a leader whose round trips take many seconds stays, because it blames its own load, and its surveys never finish";
    SmallSnapshotCountsAsLoad = 297, "small-snapshot-counts-as-load", Own,
        "a leader with slow links stays, because it takes any Raft snapshot for a load that fills them";
    VerySlowDrainIsShort = 298, "very-slow-drain-is-short", Own,
        "a busy leader whose round trips take seconds stays, because its followers cannot catch up while it holds proposals back";
    VerySlowSurveyIsShort = 299, "very-slow-survey-is-short", Own,
        "a leader whose round trips exceed the request timeout stays, because its surveys end before the reports arrive";
    RecoveredLinksMoveLeader = 300, "recovered-links-move-leader", Own,
        "a leader hands over for slow links, although the voters have measured theirs only after a shared fault";
    ChanceLossMovesLeader = 301, "chance-loss-moves-leader", Own,
        "a leader hands over because one of its links has lost a few heartbeats, although all links lose as many";
    BriefLagIsInherited = 302, "brief-lag-is-inherited", Own,
        "a leader stays although it cannot serve a follower, because that follower was restarting when this member took over";
    StallTimeoutGrowsWithCluster = 303, "stall-timeout-grows-with-cluster", Own,
        "a leader whose large entry reaches no quorum stays for a minute, because it waits longer for each further follower";
    OutdatedDiskDelayCounts = 304, "outdated-disk-delay-counts", Own,
        "a leader stays although it cannot serve a follower, because that follower's last write was slow, long ago";
    HiddenVoterMovesLeader = 305, "hidden-voter-moves-leader", Own,
        "leaders keep handing over for a voter that responds to the others' surveys, but to nobody's heartbeats";
    NewSnapshotCountsAsService = 306, "new-snapshot-counts-as-service", Own,
        "a leader stays although a follower receives no entries, because each Raft snapshot that it begins restarts the wait";
    SnapshotsShareProgress = 307, "snapshots-share-progress", Own,
        "a leader stays although a follower receives nothing, because the Raft snapshot of another follower advances";
    BriefServiceEndsLag = 308, "brief-service-ends-lag", Own,
        "a leader stays although a follower is unserved most of the time, because its entries get through now and then";
    FlappingFollowerMovesLeader = 309, "flapping-follower-moves-leader", Own,
        "a leader hands over for a follower that is cut off from all members again and again";
    DiskStallsMoveLeader = 310, "disk-stalls-move-leader", Own,
        "a leader hands over for a follower whose own disk stalls again and again";
    DeposedLeaderResponds = 311, "deposed-leader-responds", Own,
        "a deposed leader responds to administrative requests from its own state, although authentication has been enabled since";
    TwinRecoveryStops = 312, "twin-recovery-stops", Own,
        "a restored cluster stops for the recovery of a separate cluster that was restored from the same file";
    BenignSmallBatches = 54, "benign-small-batches", Benign,
        "a group commit omits the one pending write that is queued behind it";
    BenignExtraHeartbeat = 55, "benign-extra-heartbeat", Benign,
        "every proposal starts a heartbeat round";
    BenignYield = 56, "benign-yield", Benign,
        "the apply task yields to other tasks";
    Canary = 57, "canary", Canary,
        "every put response reports the revision before its own";
} }; }

pub(crate) use before_fixes;
