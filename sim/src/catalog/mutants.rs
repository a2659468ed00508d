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
//! To add a mutant, add a documented variant of `Mutant` (`server/raft/src/mutant.rs`), one readable `if mutants.on(…)`
//! where it acts, a row here, and a row in `scenarios/README.md`. A mutant in the client library also needs a row in
//! `catalog/mutant_config.rs`.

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

const fn known(name: &'static str, mutant: Mutant, source: &'static str, about: &'static str) -> MutantInfo {
    MutantInfo { name, mutant, about, origin: Origin::Known { source, relative: "" } }
}

const fn own(name: &'static str, mutant: Mutant, about: &'static str) -> MutantInfo {
    MutantInfo { name, mutant, about, origin: Origin::Own }
}

const fn benign(name: &'static str, mutant: Mutant, about: &'static str) -> MutantInfo {
    MutantInfo { name, mutant, about, origin: Origin::Benign }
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
    known(
        "ci-ahead",
        Mutant::CiAhead,
        "etcd 13766",
        "a checkpoint is labeled with the index of an entry that it does not contain yet",
    )
    .instead("index and state are pinned together and compared on load, so the mutant relabels the state too"),
    known(
        "vote-not-durable",
        Mutant::VoteNotDurable,
        "redpanda 14",
        "a member sends its vote before the vote is durable",
    ),
    known(
        "ack-before-fsync",
        Mutant::AckBeforeFsync,
        "etcd 14143",
        "entries are acknowledged, counted toward a commit and applied before they are durable",
    ),
    known(
        "commit-old-term",
        Mutant::CommitOldTerm,
        "Raft, figure 8",
        "a leader commits entries of earlier terms by counting replicas",
    ),
    known(
        "readindex-reuse",
        Mutant::ReadIndexReuse,
        "etcd 20418",
        "responses to a heartbeat round that started before a read are used to confirm that read",
    )
    .instead("numbered rounds confirm reads, not request contexts, so the mutant counts an earlier round"),
    known(
        "readindex-no-term-commit",
        Mutant::ReadIndexNoTermCommit,
        "etcd 7331",
        "a leader serves reads before it has committed an entry of its own term",
    ),
    known(
        "confchange-unapplied",
        Mutant::ConfChangeUnapplied,
        "etcd 12133, Ongaro 2015",
        "a leader changes the membership before a commit in its own term, or while another change is in progress",
    )
    .instead("a change takes effect when it is appended, so campaigning with an unapplied change is harmless"),
    known(
        "watch-time-travel",
        Mutant::WatchTimeTravel,
        "etcd 15271",
        "after a Raft snapshot, watchers receive events that they have already seen",
    )
    .instead("cursors of synced watchers are not updated per event, so the mutant resets them to their start"),
    known(
        "watch-starved-loss",
        Mutant::WatchStarvedLoss,
        "etcd 17529",
        "a watcher whose next revision was compacted continues with the remaining history",
    )
    .instead("a cancellation is pulled instead of queued and cannot be lost, so the mutant omits it"),
    known(
        "progress-unsynced",
        Mutant::ProgressUnsynced,
        "etcd 15220",
        "a requested progress notification overtakes pending events",
    ),
    known(
        "compact-drops-tombstone",
        Mutant::CompactDropsTombstone,
        "etcd 18089",
        "compaction at a revision drops the tombstones of that revision",
    ),
    known(
        "rev-decrease",
        Mutant::RevDecrease,
        "etcd 17780",
        "a restart ignores tombstones when it recovers the current revision",
    )
    .instead("the revision is stored and the newest tombstone survives compaction, so the mutant skips tombstones"),
    known(
        "single-node-ack",
        Mutant::SingleNodeAck,
        "etcd 14370",
        "the only voter of a cluster responds before the entry is durable",
    ),
    known(
        "txn-strip",
        Mutant::TxnStrip,
        "etcd 18667",
        "members on which no client is waiting skip the reads in a transaction, and miss their errors",
    ),
    known(
        "defrag-skips-ci",
        Mutant::DefragSkipsCi,
        "etcd 14685",
        "defragmentation stores the state without its log index",
    )
    .instead("there is nothing to defragment, so the mutant writes the current state to the newest checkpoint"),
    known(
        "old-leader-revokes",
        Mutant::OldLeaderRevokes,
        "etcd 15247",
        "a deposed leader forwards its lease revocations to the new leader",
    ),
    known(
        "renew-after-revoke",
        Mutant::RenewAfterRevoke,
        "etcd 20615",
        "a delayed keep-alive does not check that the lease still exists",
    ),
    known(
        "future-watch",
        Mutant::FutureWatch,
        "etcd 20221",
        "a Raft snapshot lowers the start revision of a watch on a future revision",
    ),
    known(
        "trunc-on-stale-append",
        Mutant::TruncOnStaleAppend,
        "textbook",
        "a stale append message truncates entries that match it",
    ),
    known(
        "async-append-aba",
        Mutant::AsyncAppendAba,
        "etcd raft 897e1cf",
        "a completed disk write marks entries as durable although they were truncated in the meantime",
    ),
    known(
        "prevote-term-echo",
        Mutant::PreVoteTermEcho,
        "etcd raft d4471b2",
        "a granted pre-vote contains the voter's own term",
    ),
    known(
        "fsync-retry",
        Mutant::FsyncRetry,
        "PostgreSQL 2018",
        "a failed fsync is retried, and the successful retry is trusted",
    ),
    known(
        "midlog-as-torn",
        Mutant::MidlogAsTorn,
        "FAST 2018",
        "corruption in the middle of the WAL is truncated like a torn write",
    ),
    known(
        "snap-wal-order",
        Mutant::SnapWalOrder,
        "etcd 10219",
        "the WAL records a Raft snapshot as installed before its checkpoint exists",
    )
    .instead("renaming the checkpoint installs the snapshot, so the mutant writes the WAL marker first"),
    known(
        "auth-cache-stale",
        Mutant::AuthCacheStale,
        "etcd 14571",
        "after a Raft snapshot, requests are authorized with the previous users and roles",
    )
    .instead("entries are authorized by the state itself, so the mutant keeps the copy that the services use"),
    known(
        "client-stays-on-partitioned",
        Mutant::ClientStaysOnPartitioned,
        "etcd client 3.2",
        "a client keeps using a member that is partitioned from its peers",
    ),
    known(
        "client-keeps-black-hole",
        Mutant::ClientKeepsBlackHole,
        "etcd client 3.3",
        "a client keeps sending requests to an address that never responds",
    ),
    known(
        "client-watch-hangs",
        Mutant::ClientWatchHangs,
        "etcd client 3.4",
        "a client keeps its watch on a member that has no leader",
    ),
    known(
        "client-repeats-write",
        Mutant::ClientRepeatsWrite,
        "textbook",
        "a client retries a write that may already have been applied",
    ),
    own("auth-not-at-apply", Mutant::AuthNotAtApply, "a write is not authorized again when it is applied"),
    own(
        "watch-outlives-right",
        Mutant::WatchOutlivesRight,
        "a watch continues after its user has lost read permission",
    ),
    own(
        "backup-passed-by-compaction",
        Mutant::BackupPassedByCompaction,
        "a backup continues with a state that was compacted in the meantime",
    ),
    own("backup-without-deletions", Mutant::BackupWithoutDeletions, "a backup omits tombstones"),
    own("read-without-confirm", Mutant::ReadWithoutConfirm, "a leader serves reads without confirming its leadership"),
    own("learner-counts", Mutant::LearnerCounts, "a learner counts as a voter when entries are committed"),
    own(
        "learner-answers",
        Mutant::LearnerAnswers,
        "a learner's response counts toward a quorum whose size is computed from the voters alone",
    ),
    own("joint-one-half", Mutant::JointOneHalf, "a joint configuration requires a majority of the new voters only"),
    own(
        "checkpoint-half-joint",
        Mutant::CheckpointHalfJoint,
        "a checkpoint omits the old voters of a joint configuration, and a member restarts from it",
    ),
    own(
        "leave-not-reproposed",
        Mutant::LeaveNotReproposed,
        "only the leader that entered a joint configuration leaves it",
    ),
    own("promote-unready", Mutant::PromoteUnready, "a learner is promoted regardless of how far behind it is"),
    own("transfer-for-ever", Mutant::TransferForEver, "a leadership transfer that does not complete never times out"),
    own("wiped-disk-accepted", Mutant::WipedDiskAccepted, "a member with an empty disk rejoins under its old ID"),
    own("downgrade-unchecked", Mutant::DowngradeUnchecked, "the target version of a downgrade is not validated"),
    own(
        "window-keeps-bytes",
        Mutant::WindowKeepsBytes,
        "the count of bytes in flight to a follower is not reset when its window is cleared",
    ),
    own("sync-in-driver", Mutant::SyncInDriver, "the Raft driver blocks until its own disk write has completed"),
    own("no-snapshots", Mutant::NoSnapshots, "a member that is too far behind is never sent a Raft snapshot"),
    own("snapshot-restart", Mutant::SnapshotRestart, "a Raft snapshot transfer starts over when one chunk is lost"),
    own(
        "snapshot-no-takeover",
        Mutant::SnapshotNoTakeover,
        "a follower keeps waiting for a partly received Raft snapshot after the leader has changed",
    ),
    own(
        "snapshot-no-hold",
        Mutant::SnapshotNoHold,
        "segments are freed while a Raft snapshot is still being read from them",
    ),
    own(
        "snapshot-no-retention",
        Mutant::SnapshotNoRetention,
        "the leader discards entries that the receiver of a Raft snapshot will need",
    ),
    own(
        "snapshot-stored-anew",
        Mutant::SnapshotStoredAnew,
        "values from an interrupted Raft snapshot are stored again when the next snapshot contains them",
    ),
    own(
        "version-without-all",
        Mutant::VersionWithoutAll,
        "the cluster version rises although some members have not responded",
    ),
    own(
        "gate-by-release",
        Mutant::GateByRelease,
        "the effect of an entry depends on the release of the member that applies it",
    ),
    own(
        "snapshot-at-own-level",
        Mutant::SnapshotAtOwnLevel,
        "a Raft snapshot uses the sender's version instead of the cluster version",
    ),
    own("no-collection", Mutant::NoCollection, "WAL segments that are mostly garbage are never collected"),
    own(
        "collect-without-checkpoint",
        Mutant::CollectWithoutCheckpoint,
        "garbage collection frees segments before a checkpoint records the new locations of their values",
    ),
    own("read-through-log", Mutant::ReadThroughLog, "linearizable reads are written to the Raft log"),
    own("watch-from-now", Mutant::WatchFromNow, "a watch ignores its start revision and starts at the current one"),
    own("no-periodic-progress", Mutant::NoPeriodicProgress, "idle watches receive no periodic progress notifications"),
    own("lease-no-grace", Mutant::LeaseNoGrace, "a new leader treats existing leases as expired"),
    own("lease-by-wall-clock", Mutant::LeaseByWallClock, "lease deadlines use the wall clock"),
    own(
        "renewal-keeps-remaining",
        Mutant::RenewalKeepsRemaining,
        "a keep-alive does not clear the checkpointed remaining TTL, so the next leader expires the lease too early",
    ),
    own(
        "leases-all-at-once",
        Mutant::LeasesAllAtOnce,
        "expired leases are revoked without a rate limit, and a new leader does not spread out their deadlines",
    ),
    own("no-handover", Mutant::NoHandover, "a leader shuts down without transferring its leadership"),
    own(
        "no-suspicion",
        Mutant::NoSuspicion,
        "followers wait for the full election timeout after the leader's process has died",
    ),
    own(
        "retry-in-doubt",
        Mutant::RetryInDoubt,
        "a proposal that was sent to an earlier leader is proposed again, even if it was not lost",
    ),
    own(
        "parked-forgets-term",
        Mutant::ParkedForgetsTerm,
        "a proposal that is valid in only one term waits for a leadership transfer and is sent to the next leader",
    ),
    own(
        "stale-auth-serves",
        Mutant::StaleAuthServes,
        "a member that cannot apply entries authorizes requests with outdated users and roles",
    ),
    own(
        "tail-corruption-as-torn",
        Mutant::TailCorruptionAsTorn,
        "corruption at the end of the WAL is treated as a torn write",
    ),
    own(
        "votes-after-loss",
        Mutant::VotesAfterLoss,
        "a member that may have lost acknowledged entries votes as if it had lost none",
    ),
    own(
        "lost-entries-ignored",
        Mutant::LostEntriesIgnored,
        "a leader ignores that a follower has lost acknowledged entries",
    ),
    own(
        "stays-after-dropped-add",
        Mutant::StaysAfterDroppedAdd,
        "a new member keeps running although the entry that added it was dropped",
    ),
    own("replaced-learner-votes", Mutant::ReplacedLearnerVotes, "the replacement for a learner is promoted to voter"),
    own(
        "start-not-recorded",
        Mutant::StartNotRecorded,
        "an empty disk can take the ID of a member whose name is not committed yet",
    ),
    own("add-needs-all-voters", Mutant::AddNeedsAllVoters, "a member can be added only while every voter is connected"),
    own(
        "election-resets-contact",
        Mutant::ElectionResetsContact,
        "a new leader counts its followers as connected only from their first responses",
    ),
    benign(
        "benign-small-batches",
        Mutant::BenignSmallBatches,
        "a group commit omits the one pending write that is queued behind it",
    ),
    benign("benign-extra-heartbeat", Mutant::BenignExtraHeartbeat, "every proposal starts a heartbeat round"),
    benign("benign-yield", Mutant::BenignYield, "the apply task yields to other tasks"),
    MutantInfo {
        name: "canary",
        mutant: Mutant::Canary,
        about: "every put response reports the revision before its own",
        origin: Origin::Canary,
    },
];

/// Returns the names of all mutants.
pub fn names() -> Vec<&'static str> {
    CATALOG.iter().map(|plant| plant.name).collect()
}

/// Returns the mutant with this name.
pub fn find(name: &str) -> Option<&'static MutantInfo> {
    CATALOG.iter().find(|plant| plant.name == name)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_bug_is_planted_once_and_says_what_it_is() {
        assert_eq!(CATALOG.iter().map(|plant| plant.name).collect::<BTreeSet<_>>().len(), CATALOG.len());
        assert_eq!(CATALOG.iter().map(|plant| plant.mutant).collect::<BTreeSet<_>>().len(), CATALOG.len());
        assert!(CATALOG.iter().all(|plant| !plant.about.is_empty()));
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
        let page = include_str!("../../../scenarios/README.md");
        let named = |plant: &&MutantInfo| page.contains(&format!("`{}`", plant.name));
        let missing: Vec<&str> = CATALOG.iter().filter(|plant| !named(plant)).map(|plant| plant.name).collect();
        assert_eq!(missing, [""; 0]);
        let table = &page[page.find("| Bug | What is wrong |").expect("scenarios/README.md has the mutant table")..];
        let rows: Vec<&str> = table.lines().take_while(|line| line.starts_with('|')).skip(2).collect();
        for row in &rows {
            let name = row.strip_prefix("| `").and_then(|row| row.split_once("` |")).map(|(name, _)| name);
            assert!(name.and_then(find).is_some(), "a row of the table names no mutant: {row}");
        }
        assert!(!rows.is_empty());
    }
}
