//! Tells the checkers which members the active faults excuse, and ends the excuses whose causes are gone.
//!
//! A fault excuses an outage only on the members that it affects. It excuses one on all members if it affects the leader, or so
//! many voters that the others are no quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_check::MemberId;
use evenkeel_check::excuses::{Cause, Scope};

use super::steps::Nemesis;
use crate::cluster::{Cluster, Host};

/// Stands for all members, in a fault whose effects cannot be told apart.
pub(super) const ALL_MEMBERS: &[u64] = &[0];

/// The members that faults affect.
#[derive(Default)]
pub(super) struct Affected {
    /// The number of active faults, by member.
    active: BTreeMap<u64, u64>,
    /// When each member was last affected.
    last: BTreeMap<u64, Duration>,
    /// What each member's own clock showed when a disk was last full.
    #[cfg(madsim)]
    last_full_disk: BTreeMap<u64, Duration>,
}

impl Affected {
    pub fn begin(&mut self, members: &[u64]) {
        members.iter().for_each(|number| *self.active.entry(*number).or_default() += 1);
    }

    pub fn end(&mut self, members: &[u64]) {
        for number in members {
            self.active.entry(*number).and_modify(|count| *count = count.saturating_sub(1));
        }
    }

    pub fn end_all(&mut self) {
        self.active.clear();
    }

    /// Records that the active faults, and these members' absence, have lasted until `now`.
    fn extend(&mut self, now: Duration, absent: impl Iterator<Item = u64>) {
        let active = self.active.iter().filter(|(_, count)| 0 < **count).map(|(number, _)| *number);
        self.last.extend(active.chain(absent).map(|number| (number, now)));
    }

    /// Returns the time since which no fault has affected the leader, or any member of some quorum of `voters`.
    fn healthy_since(&self, leader: Option<u64>, voters: &[u64]) -> Duration {
        let last = |number: &u64| self.last.get(number).copied().unwrap_or_default();
        let mut times = Vec::from_iter(voters.iter().map(last));
        times.sort_unstable();
        let quorum = times.get(voters.len() / 2).copied();
        ALL_MEMBERS.iter().chain(&leader).map(last).chain(quorum).max().unwrap_or_default()
    }
}

impl Nemesis {
    /// Call this whenever a fault begins or ends, and regularly in between.
    pub fn update_excuses(&self) {
        let now = self.run_log.now();
        let mut affected = self.affected.lock().expect("one thread");
        let absent = self.cluster.members().filter(|machine| !machine.is_up()).map(|machine| machine.number);
        affected.extend(now, absent);
        for (number, last) in affected.last.iter().filter(|(number, _)| !ALL_MEMBERS.contains(number)) {
            self.run_log.excuse(Cause::Fault, MemberId(*number).into(), *last);
        }
        let since = affected.healthy_since(self.cluster.leader(), &self.cluster.names().voters());
        self.run_log.excuse(Cause::Fault, Scope::Cluster, since);
        #[cfg(madsim)]
        {
            self.follow_members();
            self.follow_space_errors(&mut affected.last_full_disk);
        }
    }

    /// Records a fault that is over at once.
    pub(super) fn disturbed(&self, members: &[u64]) {
        let now = self.run_log.now();
        self.affected.lock().expect("one thread").extend(now, members.iter().copied());
        self.update_excuses();
    }

    /// Ends or extends the excuses that depend on the state of a member.
    #[cfg(madsim)]
    fn follow_members(&self) {
        use crate::cluster::simulated::resources::inspector;
        for machine in self.cluster.members().filter(|machine| machine.is_up()) {
            let scope = Scope::from(MemberId(machine.number));
            let is_active = |cause| self.run_log.recent_excuse(cause, scope, Duration::ZERO).is_some();
            let station = self.cluster.station(machine.number);
            if is_active(Cause::DeadConnection) && !self.cluster.net.streams().has_dead_connection(station) {
                self.run_log.end_excuse(Cause::DeadConnection, scope);
            }
            // A member whose disk hangs, for example, cannot find out that it has space again.
            if is_active(Cause::Fault) && inspector(machine).is_some_and(|inspector| inspector.lacks_space()) {
                self.run_log.excuse(Cause::FullDisk, scope, self.run_log.now());
            }
            if inspector(machine).is_some_and(|inspector| inspector.is_behind()) {
                self.run_log.excuse(Cause::Forwarding, scope, self.run_log.now());
            }
            let is_intact = || {
                let is_being_corrupted = machine.disk.flips_bits() || self.is_operated();
                let has_diverged = self.run_log.divergence().is_unrepaired();
                let is_trusted = inspector(machine).is_some_and(|inspector| !inspector.is_corrupt());
                is_trusted && !is_being_corrupted && !has_diverged && !machine.disk.has_corrupt_file()
            };
            if is_active(Cause::Corruption) && is_intact() {
                self.run_log.end_excuse(Cause::Corruption, scope);
            }
        }
    }

    /// A member has a limited time to stop rejecting writes after a full disk. That time passes on its own clock, so the excuse
    /// ends as much later as that clock has fallen behind.
    #[cfg(madsim)]
    fn follow_space_errors(&self, last_full_disk: &mut BTreeMap<u64, Duration>) {
        use evenkeel::env::Clock;

        use crate::cluster::simulated::resources::inspector;
        let is_any_full = self.run_log.recent_excuse(Cause::FullDisk, Scope::Cluster, Duration::ZERO).is_some();
        for machine in self.cluster.members() {
            if is_any_full {
                last_full_disk.insert(machine.number, machine.clock.monotonic());
            } else if let Some(last) = last_full_disk.get(&machine.number)
                && let Some(passed) = machine.clock.monotonic().checked_sub(*last)
                && inspector(machine).is_some_and(|inspector| inspector.refuses_writes())
            {
                let end = self.run_log.now().saturating_sub(passed);
                self.run_log.excuse(Cause::FullDisk, MemberId(machine.number).into(), end);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_excuses_the_whole_cluster_only_if_it_affects_the_leader_or_leaves_no_quorum() {
        let mut affected = Affected::default();
        let second = Duration::from_secs;
        let since = |affected: &Affected, leader| affected.healthy_since(Some(leader), &[1, 2, 3]).as_secs();
        affected.begin(&[3]);
        affected.extend(second(5), std::iter::empty());
        assert_eq!((since(&affected, 1), since(&affected, 3)), (0, 5));
        affected.end(&[3]);
        affected.extend(second(7), [2].into_iter());
        assert_eq!(since(&affected, 1), 5, "n1 and n3 have been a healthy quorum since then");
        affected.begin(ALL_MEMBERS);
        affected.extend(second(9), std::iter::empty());
        assert_eq!(since(&affected, 1), 9);
    }
}
