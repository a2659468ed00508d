//! Decides which objects of a timeline expire, and in which order they are deleted.
//!
//! The *base* is the newest snapshot from before the retention period. Everything from the base on stays.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{Mutants, mutant};

use crate::catalog::Timeline;
use crate::format::{Kind, Object};

/// The retention period. Times are in milliseconds.
pub(crate) struct Period {
    pub now: u64,
    pub retention: u64,
    pub snapshot_interval: Duration,
    pub mutants: Mutants,
}

fn newest_time(timeline: &Timeline) -> u64 {
    timeline.all(Kind::Manifest).next_back().map_or(0, |manifest| manifest.end.time)
}

impl Period {
    /// When it begins. It ends at the newest snapshot, so it stands still while nothing can be stored.
    pub fn cutoff(&self, timeline: &Timeline) -> u64 {
        newest_time(timeline).min(self.now).saturating_sub(self.retention)
    }

    pub fn base(&self, timeline: &Timeline) -> Option<Object> {
        // A jump of the clock must not expire the archive, so a pause between two snapshots counts only up to a limit.
        let mut age = Duration::ZERO;
        let mut next = newest_time(timeline);
        let cutoff = self.cutoff(timeline);
        let base = timeline.all(Kind::Manifest).rfind(|manifest| {
            let pause = std::mem::replace(&mut next, manifest.end.time).saturating_sub(manifest.end.time);
            age += Duration::from_millis(pause).min(2 * self.snapshot_interval);
            Duration::from_millis(self.retention) < age && manifest.end.time < cutoff
        });
        assert!(base.is_none() || base < timeline.all(Kind::Manifest).next_back(), "a newer snapshot follows the base");
        mutant!(self.mutants, RetentionDropsBase, when base.is_some() =>
            let base = timeline.all(Kind::Manifest).find(|manifest| cutoff <= manifest.end.time));
        base
    }
}

/// The steps of a deletion, in order. After an interruption, nothing looks lost, and the snapshot files show what is left to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Manifests,
    Changes,
    Files,
}

impl Phase {
    fn of(kind: Kind) -> Phase {
        match kind {
            Kind::Manifest => Phase::Manifests,
            Kind::Changes | Kind::Gap | Kind::Hash => Phase::Changes,
            Kind::Snapshot | Kind::EncryptedSnapshot => Phase::Files,
        }
    }

    /// The objects that this step deletes. Without a base, the whole timeline expires.
    pub fn expired(self, objects: &BTreeMap<Object, u64>, base: Option<Object>) -> Vec<Object> {
        let is_expired =
            |object: &Object| Phase::of(object.kind) == self && base.is_none_or(|base| object.end < base.end);
        objects.keys().copied().filter(is_expired).collect()
    }
}

#[cfg(test)]
mod tests;
