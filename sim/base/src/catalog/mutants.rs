//! The mutant catalog: deliberate bugs that show that the simulator can detect them.
//!
//! A passing run proves little unless the checkers are known to fail on real bugs. Known bugs from other systems and
//! from textbooks are therefore reproduced in the server's code. A scenario enables a mutant on all members
//! (`mutants = ["ack-before-fsync"]`) or on a single one, and a release build cannot enable any. If Evenkeel's design
//! rules out the original bug, the mutant is its closest equivalent, and [`Origin::Known`] explains the difference.
//!
//! The catalog also has harmless changes ([`Origin::Benign`]), which must never cause a failure, and a canary, which
//! every run must detect.
//!
//! The names and descriptions come from the table in `server/raft/src/mutant.rs`. `docs/testing/searching.md` explains
//! how to add a mutant.

use std::collections::BTreeMap;

use evenkeel_raft::Mutant;

/// The origin of a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A known bug from another system or from the literature.
    Known {
        /// The system, issue or publication that the bug comes from.
        source: &'static str,
        /// Why the original bug cannot occur here, and what the mutant does instead. Empty if it is the original bug.
        relative: &'static str,
    },
    /// Disables a mechanism that Evenkeel's own design depends on.
    Own,
    /// Changes only batching or timing, and must never cause a failure.
    Benign,
    /// Must be detected by every run.
    Canary,
}

/// A mutant's entry in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MutantInfo {
    /// Its name in scenarios.
    pub name: &'static str,
    /// The variant that enables it in the code.
    pub mutant: Mutant,
    /// What it does wrong.
    pub about: &'static str,
    /// Where it comes from.
    pub origin: Origin,
}

const fn info(mutant: Mutant, origin: Origin) -> MutantInfo {
    MutantInfo { name: mutant.name(), mutant, about: mutant.description(), origin }
}

const fn known(mutant: Mutant, source: &'static str) -> MutantInfo {
    info(mutant, Origin::Known { source, relative: "" })
}

const fn own(mutant: Mutant) -> MutantInfo {
    info(mutant, Origin::Own)
}

const fn benign(mutant: Mutant) -> MutantInfo {
    info(mutant, Origin::Benign)
}

impl MutantInfo {
    const fn instead(self, relative: &'static str) -> MutantInfo {
        match self.origin {
            Origin::Known { source, .. } => MutantInfo { origin: Origin::Known { source, relative }, ..self },
            _ => self,
        }
    }
}

/// All mutants. The known bugs come first, with the most valuable ones at the top.
pub const CATALOG: &[MutantInfo] = &[
    known(Mutant::CiAhead, "etcd 13766")
        .instead("index and state are pinned together and compared on load, so the mutant relabels the state too"),
    known(Mutant::VoteNotDurable, "redpanda 14"),
    known(Mutant::AckBeforeFsync, "etcd 14143"),
    known(Mutant::CommitOldTerm, "Raft, figure 8"),
    known(Mutant::ReadIndexReuse, "etcd 20418")
        .instead("numbered rounds confirm reads, not request contexts, so the mutant counts an earlier round"),
    known(Mutant::ReadIndexNoTermCommit, "etcd 7331"),
    known(Mutant::ConfChangeUnapplied, "etcd 12133, Ongaro 2015")
        .instead("a change takes effect when it is appended, so campaigning with an unapplied change is harmless"),
    known(Mutant::WatchTimeTravel, "etcd 15271")
        .instead("cursors of synced watchers are not updated per event, so the mutant resets them to their start"),
    known(Mutant::WatchStarvedLoss, "etcd 17529")
        .instead("a cancellation is pulled instead of queued and cannot be lost, so the mutant omits it"),
    known(Mutant::ProgressUnsynced, "etcd 15220"),
    known(Mutant::CompactDropsTombstone, "etcd 18089"),
    known(Mutant::RevDecrease, "etcd 17780")
        .instead("the revision is stored and the newest tombstone survives compaction, so the mutant skips tombstones"),
    known(Mutant::SingleNodeAck, "etcd 14370"),
    known(Mutant::TxnStrip, "etcd 18667"),
    known(Mutant::DefragSkipsCi, "etcd 14685")
        .instead("there is nothing to defragment, so the mutant writes the current state to the newest checkpoint"),
    known(Mutant::OldLeaderRevokes, "etcd 15247"),
    known(Mutant::RenewAfterRevoke, "etcd 20615"),
    known(Mutant::FutureWatch, "etcd 20221"),
    known(Mutant::TruncOnStaleAppend, "textbook"),
    known(Mutant::AsyncAppendAba, "etcd raft 897e1cf"),
    known(Mutant::PreVoteTermEcho, "etcd raft d4471b2"),
    known(Mutant::FsyncRetry, "PostgreSQL 2018"),
    known(Mutant::MidlogAsTorn, "FAST 2018"),
    known(Mutant::SnapWalOrder, "etcd 10219")
        .instead("renaming the checkpoint installs the snapshot, so the mutant writes the WAL marker first"),
    known(Mutant::AuthCacheStale, "etcd 14571")
        .instead("entries are authorized by the state itself, so the mutant keeps the copy that the services use"),
    known(Mutant::ClientStaysOnPartitioned, "etcd client 3.2"),
    known(Mutant::ClientKeepsBlackHole, "etcd client 3.3"),
    known(Mutant::ClientWatchHangs, "etcd client 3.4"),
    known(Mutant::ClientRepeatsWrite, "textbook"),
    own(Mutant::AuthNotAtApply),
    own(Mutant::WatchOutlivesRight),
    own(Mutant::WaiterWinsWithoutKey),
    own(Mutant::ProxyReadsLocally),
    own(Mutant::ProxyResumeSkipsRevision),
    own(Mutant::ProxyProgressOvertakes),
    own(Mutant::ImportDropsTail),
    own(Mutant::ImportForgetsVote),
    own(Mutant::ImportNotSynced),
    own(Mutant::ImportAppliesTail),
    own(Mutant::ImportIgnoresChange),
    own(Mutant::ImportDatesLeases),
    own(Mutant::RelayAlsoSendsDirectly),
    own(Mutant::RelayCountsAsSender),
    own(Mutant::RelayReversesLinks),
    own(Mutant::RelayRouteStays),
    own(Mutant::RelayWithoutAgreement),
    own(Mutant::RelayHidesStepDown),
    own(Mutant::RelayIsRemoved),
    own(Mutant::TopOutlivesRole),
    own(Mutant::ImportDropsStartRecords),
    own(Mutant::ProxyJoinsFutureWatch),
    own(Mutant::SnapshotEndsWithTerm),
    own(Mutant::BackupPassedByCompaction),
    own(Mutant::BackupWithoutDeletions),
    own(Mutant::ReadWithoutConfirm),
    own(Mutant::LearnerCounts),
    own(Mutant::LearnerAnswers),
    own(Mutant::JointOneHalf),
    own(Mutant::CheckpointHalfJoint),
    own(Mutant::LeaveNotReproposed),
    own(Mutant::PromoteUnready),
    own(Mutant::TransferForEver),
    own(Mutant::WipedDiskAccepted),
    own(Mutant::DowngradeUnchecked),
    own(Mutant::WindowKeepsBytes),
    own(Mutant::SyncInDriver),
    own(Mutant::NoSnapshots),
    own(Mutant::SnapshotRestart),
    own(Mutant::SnapshotNoTakeover),
    own(Mutant::SnapshotNoHold),
    own(Mutant::SnapshotNoRetention),
    own(Mutant::SnapshotStoredAnew),
    own(Mutant::VersionWithoutAll),
    own(Mutant::GateByRelease),
    own(Mutant::SnapshotAtOwnLevel),
    own(Mutant::NoCollection),
    own(Mutant::CollectWithoutCheckpoint),
    own(Mutant::ReadThroughLog),
    own(Mutant::WatchFromNow),
    own(Mutant::NoPeriodicProgress),
    own(Mutant::LeaseNoGrace),
    own(Mutant::LeaseByWallClock),
    own(Mutant::RenewalKeepsRemaining),
    own(Mutant::LeasesAllAtOnce),
    own(Mutant::NoHandover),
    own(Mutant::NoSuspicion),
    own(Mutant::ProbeRepeatsEntries),
    own(Mutant::HeartbeatsBehindEntries),
    own(Mutant::RetryInDoubt),
    own(Mutant::ParkedForgetsTerm),
    own(Mutant::StaleAuthServes),
    own(Mutant::TailCorruptionAsTorn),
    own(Mutant::VotesAfterLoss),
    own(Mutant::LostEntriesIgnored),
    own(Mutant::StaysAfterDroppedAdd),
    own(Mutant::RetriedAddKeepsId),
    own(Mutant::ReplacedLearnerVotes),
    own(Mutant::StartNotRecorded),
    own(Mutant::AddNeedsAllVoters),
    own(Mutant::ElectionResetsContact),
    own(Mutant::TokenOutlivesPassword),
    own(Mutant::AlarmAllowsGrants),
    own(Mutant::BacklogTooEarly),
    own(Mutant::QuotaReachedEarly),
    own(Mutant::RestoreForgetsTtl),
    own(Mutant::ForceNewDropsLog),
    own(Mutant::RejoinKeepsMarker),
    own(Mutant::StalledUploadStays),
    own(Mutant::RestoreDisablesAuth),
    own(Mutant::LeaderTrustsOwnHash),
    own(Mutant::ScrubSkipsPeriodic),
    own(Mutant::RepairNotDurable),
    own(Mutant::LockSkipsRecheck),
    own(Mutant::SessionIgnoresPause),
    own(Mutant::AbandonedProposalStays),
    own(Mutant::FailedSnapshotKeepsHold),
    own(Mutant::LaggingLeaderStays),
    own(Mutant::LeaderIgnoresBacklog),
    own(Mutant::UnreadResponseStays),
    own(Mutant::StatusInsideMessage),
    own(Mutant::ContradictionForgotten),
    own(Mutant::SplitRaisesNoAlarm),
    own(Mutant::FixedElectionTimeout),
    own(Mutant::AnyExitIsSuspected),
    own(Mutant::ForwardedProposalDropped),
    own(Mutant::CallsRunSerially),
    own(Mutant::LeaderLossCounted),
    own(Mutant::AlarmRaisedAgain),
    own(Mutant::PutsFillTheWal),
    own(Mutant::LongReadsUnlimited),
    own(Mutant::HotValuesOverLimit),
    own(Mutant::NoSpool),
    own(Mutant::SpooledDataNotRestored),
    own(Mutant::SpoolUnlimited),
    own(Mutant::ApplyQueueUncounted),
    own(Mutant::NoGroupCommit),
    own(Mutant::PreVoteIgnoresLog),
    own(Mutant::SweepStaysPaused),
    own(Mutant::CachedEventsSentWhole),
    own(Mutant::SnapshotDropsTerm),
    own(Mutant::ResponseNotPinned),
    own(Mutant::CheckpointNotDeferred),
    own(Mutant::ParkedRequestStays),
    own(Mutant::ApplySkipsRepair),
    own(Mutant::ApplyWaitsForWalQueue),
    own(Mutant::ReplaceNeedsConfirmedList),
    benign(Mutant::BenignSmallBatches),
    benign(Mutant::BenignExtraHeartbeat),
    benign(Mutant::BenignYield),
    info(Mutant::Canary, Origin::Canary),
];

/// Names that earlier releases used. They are still accepted.
const OLD_NAMES: &[(&str, Mutant)] = &[
    ("backup-passed-by-compaction", Mutant::BackupPassedByCompaction),
    ("learner-answers", Mutant::LearnerAnswers),
    ("no-collection", Mutant::NoCollection),
    ("no-handover", Mutant::NoHandover),
    ("no-suspicion", Mutant::NoSuspicion),
    ("snapshot-at-own-level", Mutant::SnapshotAtOwnLevel),
    ("snapshot-stored-anew", Mutant::SnapshotStoredAnew),
    ("transfer-for-ever", Mutant::TransferForEver),
    ("watch-outlives-right", Mutant::WatchOutlivesRight),
];

/// Returns every name that is accepted for a mutant, including the old ones.
pub fn names() -> Vec<&'static str> {
    CATALOG.iter().map(|info| info.name).chain(OLD_NAMES.iter().map(|(name, _)| *name)).collect()
}

/// Returns the mutant with this current or old name.
pub fn find(name: &str) -> Option<&'static MutantInfo> {
    let renamed = OLD_NAMES.iter().find(|(old, _)| *old == name).map(|(_, mutant)| *mutant);
    CATALOG.iter().find(|info| info.name == name || Some(info.mutant) == renamed)
}

/// Returns the key in [`counters`] for how often a mutant was reached.
pub fn reached_counter(name: &str) -> String {
    format!("mutant {name} reached")
}

/// Returns the key in [`counters`] for how often a mutant changed the behavior.
pub fn diverged_counter(name: &str) -> String {
    format!("mutant {name} diverged")
}

/// Returns both counters of each mutant that this process has reached.
pub fn counters() -> BTreeMap<String, u64> {
    let mut counters = BTreeMap::new();
    for plant in CATALOG.iter().filter(|plant| 0 < plant.mutant.reached()) {
        counters.insert(reached_counter(plant.name), plant.mutant.reached());
        counters.insert(diverged_counter(plant.name), plant.mutant.diverged());
    }
    counters
}

/// Whether a mutant belongs to the client library, so that restricting it to one member would disable it.
pub fn is_in_library(mutant: Mutant) -> bool {
    matches!(
        mutant,
        Mutant::ClientStaysOnPartitioned
            | Mutant::ClientKeepsBlackHole
            | Mutant::ClientWatchHangs
            | Mutant::ClientRepeatsWrite
            | Mutant::LockSkipsRecheck
            | Mutant::SessionIgnoresPause
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_mutant_is_listed_once_and_no_name_is_ambiguous() {
        let mut listed: Vec<Mutant> = CATALOG.iter().map(|info| info.mutant).collect();
        listed.sort_unstable();
        assert_eq!(listed, Mutant::ALL);
        assert_eq!(names().into_iter().collect::<BTreeSet<_>>().len(), names().len());
        assert!(CATALOG.iter().all(|info| !info.about.is_empty()));
    }

    #[test]
    fn old_names_are_still_accepted() {
        for (old, new) in [
            ("backup-passed-by-compaction", "backup-ignores-compaction"),
            ("learner-answers", "learner-ack-in-quorum"),
            ("no-collection", "no-garbage-collection"),
            ("no-handover", "no-leadership-transfer"),
            ("no-suspicion", "no-fast-failover"),
            ("snapshot-at-own-level", "snapshot-at-sender-version"),
            ("snapshot-stored-anew", "snapshot-values-stored-twice"),
            ("transfer-for-ever", "transfer-never-times-out"),
            ("watch-outlives-right", "watch-outlives-permission"),
        ] {
            assert!(names().contains(&old), "{old}");
            assert_eq!(find(old).map(|info| info.name), Some(new));
        }
    }

    #[test]
    fn the_known_bugs_are_twenty_nine() {
        let known = CATALOG.iter().filter(|plant| matches!(plant.origin, Origin::Known { .. })).count();
        assert_eq!(known, 29);
        assert!(
            CATALOG[..known].iter().all(|plant| matches!(plant.origin, Origin::Known { .. })),
            "known bugs must come first"
        );
    }

    #[test]
    fn the_page_about_scenarios_names_every_planted_bug() {
        let page = include_str!("../../../../scenarios/README.md");
        let named = |plant: &&MutantInfo| page.contains(&format!("`{}`", plant.name));
        let missing: Vec<&str> = CATALOG.iter().filter(|plant| !named(plant)).map(|plant| plant.name).collect();
        assert_eq!(missing, [""; 0]);
        let table = &page[page.find("| Bug | What is wrong |").expect("scenarios/README.md has the mutant table")..];
        let rows: Vec<&str> = table.lines().take_while(|line| line.starts_with('|')).skip(2).collect();
        for row in &rows {
            let name = row.strip_prefix("| `").and_then(|row| row.split_once("` |")).map(|(name, _)| name);
            let info = name.and_then(find).unwrap_or_else(|| panic!("a row of the table names no mutant: {row}"));
            let description = format!("| {}{} |", info.about[..1].to_uppercase(), &info.about[1..]);
            assert!(row.contains(&description), "the row of {} must contain: {description}", info.name);
        }
        assert!(!rows.is_empty());
    }
}
