//! Moves the deadlines for the recovery by the time that [`evenkeel_check::catch_up`] grants.

use std::time::Duration;

use evenkeel_check::MemberId;
use evenkeel_check::catch_up::CatchUp;
use evenkeel_check::excuses::Cause;
use evenkeel_scenario::{Monitor, Nanos};

use super::Run;
use crate::cluster::Cluster;

/// The expectations that wait for every member.
const AWAIT_ALL_MEMBERS: [&str; 2] = ["converged", "heals"];

impl Run {
    /// Called before the checks of each poll.
    pub(super) fn extend_deadlines(&mut self) {
        if !self.nemesis.is_healed() {
            return;
        }
        let disk = &self.resolved.cluster.disk;
        let longest_operation = (disk.fsync.high + disk.names.high).to_std();
        let catch_up = self.catch_up.get_or_insert_with(|| CatchUp::new(longest_operation));
        if self.cluster.members().all(|machine| catch_up.has_caught_up(MemberId(machine.number))) {
            return;
        }
        let committed = self.cluster.members().map(|machine| machine.observer.with(|seen| seen.committed));
        let committed = committed.max().unwrap_or_default();
        let before = catch_up.longest();
        for machine in self.cluster.members() {
            let (applied, segments) = machine.observer.with(|seen| (seen.applied, seen.segments));
            let member = MemberId(machine.number);
            let extension = catch_up.observe(self.run_log.now(), member, applied < committed, segments);
            self.run_log.lock().oracles.extend_recovery(member, extension);
        }
        // Whole milliseconds keep the deadline readable in a failure's message.
        let more = Nanos::from_millis((catch_up.longest().as_millis() - before.as_millis()) as i64);
        let awaiting = self.monitors.iter_mut().filter(|monitor| AWAIT_ALL_MEMBERS.contains(&monitor.id()));
        awaiting.for_each(|monitor| monitor.extend_deadline(more));
    }

    /// How much longer the run lasts, so that a deadline that has moved can still be decided.
    pub(super) fn overtime(&self) -> Duration {
        let is_pending = |monitor: &Monitor| AWAIT_ALL_MEMBERS.contains(&monitor.id()) && monitor.waits();
        let catch_up = self.catch_up.as_ref().filter(|_| self.monitors.iter().any(is_pending));
        catch_up.map_or(Duration::ZERO, CatchUp::longest)
    }

    /// Counts this run's recovery as excused if its deadlines have moved.
    pub(super) fn count_recovery(&self) {
        if let Some(catch_up) = &self.catch_up {
            self.run_log.judges("recovery: deadlines", (!catch_up.longest().is_zero()).then_some(Cause::SmallSegments));
        }
    }
}
