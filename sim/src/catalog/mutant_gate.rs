//! The mutants that `sim mutants --gate` must detect: every known bug, each mutant that no scenario detects, and those
//! that test the generated runs with a single fault.

use evenkeel_raft::Mutant;

/// A mutant, a seed at or shortly after which it is detected, and the check that must detect it.
const DETECTIONS: &[(Mutant, u64, &str)] = &[
    (Mutant::CiAhead, 105, "state-hash"),
    (Mutant::VoteNotDurable, 0, "ledger"),
    (Mutant::AckBeforeFsync, 0, "ledger"),
    (Mutant::CommitOldTerm, 3, "raft"),
    (Mutant::ReadIndexReuse, 0, "linearizable"),
    (Mutant::ReadIndexNoTermCommit, 44, "linearizable"),
    (Mutant::ConfChangeUnapplied, 1591, "raft"),
    (Mutant::WatchTimeTravel, 86, "watch"),
    (Mutant::WatchStarvedLoss, 11, "watch"),
    (Mutant::ProgressUnsynced, 1321, "watch"),
    (Mutant::CompactDropsTombstone, 67, "resources"),
    (Mutant::RevDecrease, 6, "state-hash"),
    (Mutant::SingleNodeAck, 24, "ledger"),
    (Mutant::TxnStrip, 1, "state-hash"),
    (Mutant::DefragSkipsCi, 33, "state-hash"),
    (Mutant::OldLeaderRevokes, 0, "lease"),
    (Mutant::RenewAfterRevoke, 0, "lease"),
    (Mutant::FutureWatch, 741, "watch"),
    (Mutant::TruncOnStaleAppend, 48, "raft"),
    (Mutant::AsyncAppendAba, 446, "panic"),
    (Mutant::PreVoteTermEcho, 1, "availability"),
    (Mutant::FsyncRetry, 40, "ledger"),
    (Mutant::MidlogAsTorn, 16, "ledger"),
    (Mutant::SnapWalOrder, 0, "ledger"),
    (Mutant::AuthCacheStale, 0, "access"),
    (Mutant::ClientStaysOnPartitioned, 1, "no call fails once that could be known"),
    (Mutant::ClientKeepsBlackHole, 0, "no call fails once that could be known"),
    (Mutant::ClientWatchHangs, 0, "no watch waits for the cut to heal"),
    (Mutant::ClientRepeatsWrite, 0, "linearizable"),
    (Mutant::CheckpointHalfJoint, 644, "state-hash"),
    (Mutant::WindowKeepsBytes, 1, "resources"),
    (Mutant::TokenOutlivesPassword, 100, "access"),
    (Mutant::AlarmAllowsGrants, 134, "rejections"),
    (Mutant::BacklogTooEarly, 13, "rejections"),
    (Mutant::QuotaReachedEarly, 6, "rejections"),
    (Mutant::AbandonedProposalStays, 0, "resources"),
    (Mutant::FailedSnapshotKeepsHold, 75, "resources"),
    (Mutant::NoSuspicion, 149, "single fault: a failover is fast"),
    (Mutant::NoHandover, 28, "single fault: the outage is brief"),
    (Mutant::SyncInDriver, 92, "single fault: the leader stays"),
    (Mutant::TransferForEver, 360, "single fault: no valid request fails"),
    (Mutant::ReadThroughLog, 101, "single fault: nothing is appended"),
    (Mutant::SnapshotRestart, 211, "single fault: the snapshot arrives"),
    (Mutant::LaggingLeaderStays, 144, "single fault: the number of elections"),
    (Mutant::LeaderIgnoresBacklog, 461, "single fault: the leader's backlog is bounded"),
    (Mutant::LearnerCounts, 222, "single fault: the outage is brief"),
    (Mutant::LeasesAllAtOnce, 115, "single fault: revocations are spread"),
    (Mutant::WipedDiskAccepted, 183, "recovery"),
    (Mutant::UnreadResponseStays, 37, "protocol"),
    (Mutant::StatusInsideMessage, 37, "protocol"),
    (Mutant::ContradictionForgotten, 39, "recovery"),
    (Mutant::SplitRaisesNoAlarm, 32, "recovery"),
];

/// Returns the first seed to try and the check that must fail, if the gate must detect this mutant.
pub fn expected_detection(mutant: Mutant) -> Option<(u64, &'static str)> {
    DETECTIONS.iter().find(|(listed, ..)| *listed == mutant).map(|(_, seed, check)| (*seed, *check))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::mutants::{CATALOG, Origin};

    #[test]
    fn every_known_bug_is_listed_and_no_harmless_change_is() {
        for info in CATALOG.iter().filter(|info| info.origin != Origin::Own) {
            let is_known = matches!(info.origin, Origin::Known { .. });
            assert_eq!(expected_detection(info.mutant).is_some(), is_known, "{}", info.name);
        }
    }
}
