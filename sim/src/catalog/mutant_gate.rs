//! The mutants that `sim mutants --gate` must detect: every known bug, each mutant that no scenario detects, and those
//! that test the generated runs with a single fault, a race, a proxy, the Lock service, a migration or relaying.

use evenkeel_raft::Mutant;

/// A mutant, a seed at or shortly after which it is detected, and the check that must detect it.
const DETECTIONS: &[(Mutant, u64, &str)] = &[
    (Mutant::CiAhead, 115, "state-hash"),
    (Mutant::VoteNotDurable, 0, "ledger"),
    (Mutant::AckBeforeFsync, 0, "ledger"),
    (Mutant::CommitOldTerm, 3, "raft"),
    (Mutant::ReadIndexReuse, 5, "linearizable"),
    (Mutant::ReadIndexNoTermCommit, 24, "linearizable"),
    (Mutant::ConfChangeUnapplied, 65, "raft"),
    (Mutant::WatchTimeTravel, 320, "watch"),
    (Mutant::WatchStarvedLoss, 11, "watch"),
    (Mutant::ProgressUnsynced, 1344, "watch"),
    (Mutant::CompactDropsTombstone, 11, "state-hash"),
    (Mutant::RevDecrease, 6, "state-hash"),
    (Mutant::SingleNodeAck, 24, "ledger"),
    (Mutant::TxnStrip, 6, "state-hash"),
    (Mutant::DefragSkipsCi, 33, "state-hash"),
    (Mutant::OldLeaderRevokes, 260, "lease"),
    (Mutant::RenewAfterRevoke, 0, "lease"),
    (Mutant::FutureWatch, 320, "watch"),
    (Mutant::TruncOnStaleAppend, 48, "raft"),
    (Mutant::AsyncAppendAba, 65, "panic"),
    (Mutant::PreVoteTermEcho, 1, "availability"),
    (Mutant::FsyncRetry, 71, "ledger"),
    (Mutant::MidlogAsTorn, 16, "ledger"),
    (Mutant::SnapWalOrder, 0, "ledger"),
    (Mutant::AuthCacheStale, 320, "access"),
    (Mutant::ClientStaysOnPartitioned, 79, "single fault: watches move"),
    (Mutant::ClientKeepsBlackHole, 229, "single fault: watches move"),
    (Mutant::ClientWatchHangs, 79, "single fault: watches move"),
    (Mutant::ClientRepeatsWrite, 45, "linearizable"),
    (Mutant::CheckpointHalfJoint, 605, "state-hash"),
    (Mutant::WindowKeepsBytes, 1, "resources"),
    (Mutant::TokenOutlivesPassword, 119, "access"),
    (Mutant::AlarmAllowsGrants, 264, "rejections"),
    (Mutant::BacklogTooEarly, 32, "rejections"),
    (Mutant::QuotaReachedEarly, 24, "rejections"),
    (Mutant::AbandonedProposalStays, 0, "resources"),
    (Mutant::FailedSnapshotKeepsHold, 194, "resources"),
    (Mutant::NoSuspicion, 212, "single fault: a failover is fast"),
    (Mutant::NoHandover, 112, "single fault: the outage is brief"),
    (Mutant::SyncInDriver, 32, "single fault: the leader stays"),
    (Mutant::TransferForEver, 17, "single fault: the failure is reported"),
    (Mutant::ReadThroughLog, 57, "single fault: nothing is appended"),
    (Mutant::SnapshotRestart, 262, "single fault: the snapshot arrives"),
    (Mutant::LaggingLeaderStays, 587, "single fault: the number of elections"),
    (Mutant::LeaderIgnoresBacklog, 482, "single fault: the leader's backlog is bounded"),
    (Mutant::LearnerCounts, 237, "single fault: no valid request fails"),
    (Mutant::LeasesAllAtOnce, 368, "single fault: revocations are spread"),
    (Mutant::WipedDiskAccepted, 323, "recovery"),
    (Mutant::UnreadResponseStays, 158, "protocol"),
    (Mutant::StatusInsideMessage, 158, "protocol"),
    (Mutant::ContradictionForgotten, 248, "recovery"),
    (Mutant::SplitRaisesNoAlarm, 53, "recovery"),
    (Mutant::FixedElectionTimeout, 72, "single fault: election timeouts are random"),
    (Mutant::AnyExitIsSuspected, 382, "single fault: no member campaigns"),
    (Mutant::ForwardedProposalDropped, 17, "single fault: no valid request fails"),
    (Mutant::CallsRunSerially, 102, "single fault: all requests succeed"),
    (Mutant::LeaderLossCounted, 9, "resources"),
    (Mutant::NoCollection, 3, "resources"),
    (Mutant::SnapshotNoRetention, 152, "single fault: one snapshot is enough"),
    (Mutant::AlarmRaisedAgain, 49, "recovery"),
    (Mutant::PutsFillTheWal, 94, "recovery"),
    (Mutant::LongReadsUnlimited, 49, "recovery"),
    (Mutant::HotValuesOverLimit, 49, "recovery"),
    (Mutant::NoSpool, 4, "recovery"),
    (Mutant::SpooledDataNotRestored, 4, "recovery"),
    (Mutant::SpoolUnlimited, 94, "recovery"),
    (Mutant::ApplyQueueUncounted, 4, "recovery"),
    (Mutant::NoGroupCommit, 49, "recovery"),
    (Mutant::PreVoteIgnoresLog, 4, "recovery"),
    (Mutant::SweepStaysPaused, 188, "resources"),
    (Mutant::CachedEventsSentWhole, 0, "watch"),
    (Mutant::ResponseNotPinned, 94, "recovery"),
    (Mutant::CheckpointNotDeferred, 4, "recovery"),
    (Mutant::ParkedRequestStays, 94, "recovery"),
    (Mutant::ApplySkipsRepair, 4, "recovery"),
    (Mutant::WaiterWinsWithoutKey, 63, "locks"),
    (Mutant::ProxyReadsLocally, 58, "linearizable"),
    (Mutant::ProxyResumeSkipsRevision, 24, "watch"),
    (Mutant::ProxyProgressOvertakes, 58, "watch"),
    (Mutant::ImportDropsTail, 30, "ledger"),
    (Mutant::ImportForgetsVote, 30, "ledger"),
    (Mutant::ImportNotSynced, 30, "ledger"),
    (Mutant::ImportAppliesTail, 30, "recovery"),
    (Mutant::ImportIgnoresChange, 105, "recovery"),
    (Mutant::ImportDatesLeases, 30, "state-hash"),
    (Mutant::RelayAlsoSendsDirectly, 10, "linearizable"),
    (Mutant::RelayCountsAsSender, 70, "single fault: n2 serves its clients"),
    (Mutant::RelayReversesLinks, 10, "single fault: n1 serves its clients"),
    (Mutant::RelayRouteStays, 10, "resources"),
    (Mutant::RelayWithoutAgreement, 190, "single fault: no message is relayed"),
    (Mutant::RelayHidesStepDown, 130, "single fault: an election follows the step-down at once"),
    (Mutant::RelayIsRemoved, 160, "single fault: the removal is rejected"),
    (Mutant::TopOutlivesRole, 49, "recovery"),
    (Mutant::ImportDropsStartRecords, 4, "recovery"),
    (Mutant::ProxyJoinsFutureWatch, 94, "recovery"),
    (Mutant::SnapshotEndsWithTerm, 94, "recovery"),
    (Mutant::LeaveNotReproposed, 20, "single fault: the next change succeeds"),
    (Mutant::ParkedForgetsTerm, 260, "lease"),
    (Mutant::StaysAfterDroppedAdd, 50, "converged"),
    (Mutant::StartNotRecorded, 80, "ledger"),
    (Mutant::ReplacedLearnerVotes, 80, "roles"),
    (Mutant::ElectionResetsContact, 110, "admission"),
    (Mutant::AddNeedsAllVoters, 110, "admission"),
    (Mutant::SnapshotNoHold, 125, "trust"),
    (Mutant::BackupPassedByCompaction, 125, "panic"),
    (Mutant::LeaseNoGrace, 140, "lease"),
    (Mutant::VersionWithoutAll, 170, "single fault: the version waits for all members"),
    (Mutant::SnapshotAtOwnLevel, 170, "trust"),
    (Mutant::RetriedAddKeepsId, 185, "converged"),
    (Mutant::StalledUploadStays, 200, "protocol"),
    (Mutant::SnapshotDropsTerm, 440, "ledger"),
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
