//! Tracks which machines run etcd during a migration, and partitions them from those that run Evenkeel.
//!
//! The simulator cannot run etcd, so a member of our own stands in for it. It is cut off from the other side, and it
//! proposes its requests in the form that imported entries have. Its log is therefore what an import of etcd's yields.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_disk_model::Crash;

use super::{SimCluster, station};
use crate::cluster::{Cluster, Host};
use crate::env::disk::SimDisk;
use crate::env::net::{Effect, Kinds, Rule, RuleId};

/// The state of a migration.
#[derive(Default)]
pub(super) struct Programs {
    /// The machines on which a member stands in for etcd.
    etcd: BTreeSet<u64>,
    /// Whether those members write imported entries.
    rewrites_entries: bool,
    /// The machines whose data is being converted, and which must not start.
    converting: BTreeSet<u64>,
    /// The disks that a power loss brings back, because the exchange of their directory is not durable.
    unsynced: BTreeMap<u64, SimDisk>,
    cuts: BTreeMap<(u64, u64), RuleId>,
}

impl SimCluster {
    /// Returns whether the machine stands in for etcd.
    pub fn runs_etcd(&self, number: u64) -> bool {
        self.programs.lock().expect("one thread").etcd.contains(&number)
    }

    /// Returns whether these machines run different programs.
    pub fn is_split(&self, numbers: impl Iterator<Item = u64>) -> bool {
        BTreeSet::from_iter(numbers.map(|number| self.runs_etcd(number))).len() == 2
    }

    /// Keeps the machine from starting while its data is converted. Returns false if that is already the case.
    pub fn begin_conversion(&self, number: u64) -> bool {
        self.programs.lock().expect("one thread").converting.insert(number)
    }

    /// Allows the machine to start again.
    pub fn end_conversion(&self, number: u64) {
        self.programs.lock().expect("one thread").converting.remove(&number);
    }

    /// Changes the program of a machine. With `unsynced`, the next power loss restores that disk and etcd.
    pub fn set_program(&self, number: u64, is_etcd: bool, rewrites_entries: bool, unsynced: Option<SimDisk>) {
        let mut programs = self.programs.lock().expect("one thread");
        programs.rewrites_entries = rewrites_entries;
        _ = if is_etcd { programs.etcd.insert(number) } else { programs.etcd.remove(&number) };
        programs.unsynced.remove(&number);
        programs.unsynced.extend(unsynced.map(|disk| (number, disk)));
        self.partition(&mut programs);
    }

    /// Ends the migration: the members that stood in for etcd continue as Evenkeel's.
    pub fn end_migration(&self) {
        let mut programs = self.programs.lock().expect("one thread");
        programs.etcd.clear();
        self.partition(&mut programs);
    }

    /// Returns whether the machine may start. Without data, it gets the program that most members run.
    pub(super) fn choose_program(&self, number: u64) -> bool {
        let mut programs = self.programs.lock().expect("one thread");
        if !programs.etcd.is_empty() && !self.machine(number).has_data() {
            let is_etcd = self.numbers().count() < 2 * self.numbers().filter(|it| programs.etcd.contains(it)).count();
            _ = if is_etcd { programs.etcd.insert(number) } else { programs.etcd.remove(&number) };
            self.partition(&mut programs);
        }
        !programs.converting.contains(&number)
    }

    /// Undoes an exchange of directories that was not durable.
    pub(super) fn crashed(&self, number: u64, crash: Crash) {
        let mut programs = self.programs.lock().expect("one thread");
        if let Crash::PowerLoss(_) = crash
            && let Some(old) = programs.unsynced.remove(&number)
        {
            self.machine(number).disk.replace_with(&old);
            programs.etcd.insert(number);
            self.partition(&mut programs);
        }
    }

    fn partition(&self, programs: &mut Programs) {
        for (from, machine) in (1..).zip(&self.machines) {
            machine.observer.rewrite_entries(programs.rewrites_entries && programs.etcd.contains(&from));
            for to in 1..=self.machines.len() as u64 {
                if programs.etcd.contains(&from) == programs.etcd.contains(&to) {
                    programs.cuts.remove(&(from, to)).into_iter().for_each(|cut| _ = self.net.remove_rule(cut));
                } else {
                    let cut = Rule { from: station(from), to: station(to), kinds: Kinds::ALL, effect: Effect::Cut };
                    programs.cuts.entry((from, to)).or_insert_with(|| self.net.add_rule(cut));
                }
            }
        }
    }
}
