//! Looks up mutants by name, and reports their counters. `server/mutants/src/table.rs` declares them.

use std::collections::BTreeMap;

pub use evenkeel_mutants::{CATALOG, Mutant, MutantInfo, Origin, ScenarioTest};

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
    for info in CATALOG.iter().filter(|info| 0 < info.mutant.reached()) {
        counters.insert(reached_counter(info.name), info.mutant.reached());
        counters.insert(diverged_counter(info.name), info.mutant.diverged());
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
    fn no_name_is_ambiguous() {
        assert_eq!(names().into_iter().collect::<BTreeSet<_>>().len(), names().len());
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
}
