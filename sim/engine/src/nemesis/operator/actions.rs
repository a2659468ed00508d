//! Carries out the actions. One that is impossible at the moment, such as a restore without a snapshot file, does nothing.

use std::time::Duration;

use bytes::Bytes;
use evenkeel::cluster::bootstrap::initial_members;
use evenkeel::config::{ClusterState, Config};
use evenkeel::etcd_data::export::Export;
use evenkeel::etcd_data::import::import;
use evenkeel::etcd_data::messages::{Entry, Record, SnapshotRecord};
use evenkeel::etcd_data::source::EtcdDirectory;
use evenkeel::etcd_data::wal::{Encoder, FIRST_FILE};
use evenkeel::offline::Directory as Offline;
use evenkeel::restore::{Options, restore};
use evenkeel_check::lineage::{Lineage, Origin};
use evenkeel_client::MemberAddOptions;
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{Operate, OperatorAction};
use evenkeel_storage::wal::WAL_DIR;
use futures_util::future::join_all;

use super::site::{Directory, ELECTION, Site, name, peer_url, station};
use crate::env::disk::SimDisk;
use crate::env::net::{Effect, Kinds, Rule};
use crate::nemesis::migrate::files_of;
use crate::nemesis::side_cluster::QUICK_DISK;

/// The faults of a degraded machine.
const LOSS: f64 = 0.2;
const SLOW_SYNC: std::ops::Range<Duration> = Duration::from_millis(5)..Duration::from_millis(300);

impl Site<'_> {
    pub async fn perform(&self, step: &Operate) {
        use OperatorAction::*;
        let all = self.machines();
        let size = self.spare() as u64;
        let first = step.machine.saturating_sub(1) % size;
        let chosen =
            Vec::from_iter((first..first + step.count.clamp(1, size)).map(|machine| (machine % size) as usize));
        let names = Vec::from_iter(chosen.iter().copied().map(name)).join(", ");
        self.log(&format!("the action `{}` begins on {names}", step.action.name()));
        match step.action {
            Isolate => return self.disturb(&chosen, &Effect::Cut),
            Degrade => return self.disturb(&chosen, &Effect::Drop(LOSS)),
            Heal => return self.heal(),
            Backup => return drop(join_all(chosen.iter().map(|machine| self.back_up(*machine))).await),
            Rehearse => return self.rehearse(chosen[0], step.etcdutl).await,
            RollBack => return self.roll_back(chosen[0]).await,
            _ => join_all(chosen.iter().map(|machine| self.stop(*machine))).await,
        };
        let backups = self.state().backups.clone();
        let has_other_token = self.below("token", 3) == 0;
        for &machine in &chosen {
            let force_new_cluster = matches!(step.action, Force | ForceUnchecked);
            let flags = self.config(machine, &all);
            if !matches!(step.action, Stop | Reboot) {
                self.with(machine, |it| it.config.force_new_cluster = force_new_cluster);
                self.with(machine, |it| it.config.force_new_cluster_unchecked = step.action == ForceUnchecked);
            }
            match step.action {
                Stop => return,
                Restore => self.restore(machine, backups.last(), &all, step.etcdutl).await,
                RestoreAnyFile => self.restore(machine, self.pick("file", &backups).as_ref(), &all, step.etcdutl).await,
                RestoreSubset => self.restore(machine, backups.last(), &chosen, step.etcdutl).await,
                EmptyDirectory if has_other_token => self.install(
                    machine,
                    self.empty_directory(),
                    Config { initial_cluster_token: "other".into(), ..flags },
                ),
                // These are the flags of the first member of a cluster that has grown.
                EmptyDirectory if self.below("alone", 4) == 0 => {
                    self.install(machine, self.empty_directory(), self.config(machine, &[machine]));
                }
                EmptyDirectory => self.install(machine, self.empty_directory(), flags),
                OldDirectory => self.put_back(machine, flags),
                CopiedDirectory => self.start_copy(machine).await,
                Replace => {
                    let flags = Config { initial_cluster_state: ClusterState::Existing, replace: true, ..flags };
                    self.with(machine, |it| it.was_replaced = true);
                    self.install(machine, self.empty_directory(), flags);
                }
                Add => self.add(machine).await,
                Resume => self.resume(machine).await,
                _ => {}
            }
        }
        self.start_all(&chosen).await;
    }

    /// Applies a fault to the links between these machines and the others.
    fn disturb(&self, chosen: &[usize], effect: &Effect) {
        for &machine in chosen {
            self.with(machine, |it| it.healthy_since = None);
            if *effect != Effect::Cut {
                self.disk(machine).set_faults(|faults| faults.slow_sync = Some(SLOW_SYNC));
            }
            let others = (0..=self.spare()).filter(|other| !chosen.contains(other)).map(station);
            for (from, to) in others.flat_map(|other| [(station(machine), other), (other, station(machine))]) {
                let rule = self.net.add_rule(Rule { from, to, kinds: Kinds::ALL, effect: effect.clone() });
                self.state().rules.push(rule);
            }
        }
    }

    pub fn heal(&self) {
        let mut state = self.state();
        state.rules.drain(..).for_each(|rule| _ = self.net.remove_rule(rule));
        for machine in &mut state.machines {
            machine.healthy_since.get_or_insert(self.now());
            let directories = machine.earlier.iter().chain([&machine.directory]);
            directories.for_each(|it| it.disk.set_faults(|faults| faults.slow_sync = None));
        }
    }

    /// Moves the directory of a stopped member aside, and puts another in its place.
    fn install(&self, machine: usize, directory: Directory, config: Config) {
        self.with(machine, |it| {
            it.earlier.push(std::mem::replace(&mut it.directory, directory));
            it.config = config;
        });
    }

    fn put_back(&self, machine: usize, config: Config) {
        if let Some(place) = self.pick("directory", &Vec::from_iter(0..self.with(machine, |it| it.earlier.len()))) {
            self.install(machine, self.with(machine, |it| it.earlier.remove(place)), config);
        }
    }

    fn copy(&self, machine: usize) -> Directory {
        Directory { disk: self.disk(machine).fork("operate", QUICK_DISK), lineage: self.lineage(machine) }
    }

    async fn back_up(&self, machine: usize) -> Option<()> {
        self.with(machine, |it| it.ready_since())?;
        let client = self.client(machine);
        let mut file = Vec::new();
        let mut revision = 0;
        let mut chunks = client.snapshot().await.ok()?;
        while let Some(chunk) = chunks.message().await.ok()? {
            file.extend_from_slice(chunk.blob());
            revision = chunk.header().map_or(revision, |header| header.revision());
        }
        let source = Lineage { revision, ..self.lineage(machine) };
        self.state().backups.push((file.into(), source));
        Some(())
    }

    async fn restore(&self, machine: usize, backup: Option<&(Bytes, Lineage)>, members: &[usize], with_etcdutl: bool) {
        let (Some((file, source)), config) = (backup, self.config(machine, members)) else { return };
        match Box::pin(self.restored_disk(&config, file, with_etcdutl)).await {
            Ok(disk) => {
                let origin = Origin::Restored(self.state().histories.0[source.history].keys_up_to(source.revision));
                let lineage = self.state().histories.begin(origin, Some(*source), machine == self.spare());
                self.install(machine, Directory { disk, lineage }, config);
            }
            Err(reason) => self.report(machine, Err(format!("cannot be restored: {reason}"))),
        }
    }

    async fn restored_disk(&self, config: &Config, file: &Bytes, with_etcdutl: bool) -> Result<SimDisk, String> {
        let disk = self.empty_disk();
        restore(config, &disk.mount(), file, Options::default()).await.map_err(|error| error.to_string())?;
        if !with_etcdutl {
            return Ok(disk);
        }
        // etcdutl derives the IDs from the flags alone. It writes entries of term 1, and then a snapshot of them.
        let mut export = Export::of(&Offline::read(disk.mount()).await?, 1).await?;
        export.ids = initial_members(config).map_err(|error| error.to_string())?.0;
        let mut files = files_of(&export).await?;
        let mut wal = Encoder::new(export.ids);
        wal.push(Record::ENTRY, &Entry { kind: Entry::NORMAL, term: 1, index: 1, data: Bytes::new() });
        wal.push(Record::STATE, &export.hard_state);
        wal.push(Record::SNAPSHOT, &SnapshotRecord { index: 1, term: 1, conf_state: None });
        files.insert(format!("{WAL_DIR}/{FIRST_FILE}"), wal.finish());
        let source = EtcdDirectory::read(config, &files, u64::MAX)?;
        let disk = self.empty_disk();
        assert!(source.is_restored, "the directory looks like one that etcdutl has made");
        import(config, &source, &disk.mount(), false).await.map_err(|error| error.to_string())?;
        Ok(disk)
    }

    async fn rehearse(&self, source: usize, with_etcdutl: bool) {
        let spare = self.spare();
        let backup = self.state().backups.last().cloned();
        self.kill(spare);
        if backup.is_some() && self.below("rehearsal", 2) == 0 {
            self.restore(spare, backup.as_ref(), &[spare], with_etcdutl).await;
        } else {
            // The operator forgets the flag at first.
            self.with(spare, |it| it.config = self.config(spare, &[spare]));
            self.start_copy(spare).await;
            self.install(spare, self.copy(source), Config { force_new_cluster: true, ..self.config(spare, &[spare]) });
        }
        self.start_all(&[spare]).await;
        if self.below("added", 3) == 0 {
            self.add_spare(source).await;
        }
    }

    /// Adds the spare machine as a learner while its rehearsal still runs, and removes it again.
    async fn add_spare(&self, through: usize) -> Option<()> {
        self.with(through, |it| it.ready_since())?;
        self.sleep(3 * ELECTION).await;
        let learner = Some(MemberAddOptions::new().with_is_learner());
        let added = self.client(through).member_add([peer_url(self.spare())], learner).await.ok()?;
        self.log("the spare machine is added as a learner");
        self.sleep(5 * ELECTION).await;
        self.client(through).member_remove(added.member()?.id()).await.ok().map(drop)
    }

    /// Starts a second process of a reachable member, which must refuse. The machine then gets its own directory back.
    async fn start_copy(&self, machine: usize) {
        let Some(source) =
            self.pick("source", &self.find(|it| it.reachable_since().is_some() && 1 < it.listed(false).len()))
        else {
            return;
        };
        if self.with(machine, |it| it.healthy_since.is_none()) || !self.write(source).await {
            return;
        }
        let copy = self.copy(source);
        let own = self.with(machine, |it| std::mem::replace(&mut it.directory, copy));
        let has_started = self.serve(machine).await.is_ok();
        self.kill(machine);
        self.with(machine, |it| it.directory = own);
        if has_started && self.write(source).await {
            self.report(machine, Err(format!("runs as the same member as {}", name(source))));
        }
    }

    async fn resume(&self, machine: usize) {
        if let Ok(directory) = Offline::read(self.disk(machine).mount()).await
            && let was_stopped = directory.incarnation.is_superseded()
            && directory.resume().await == Ok(true)
            && was_stopped
        {
            let histories = self.state().histories.0.len();
            self.with(machine, |it| it.directory.lineage.overrules_below = histories);
        }
    }

    async fn add(&self, machine: usize) {
        let clusters = self.find(|it| it.ready_since().is_some() && !it.listed(false).contains(&machine));
        let Some(through) = self.pick("cluster", &clusters) else { return };
        self.with(machine, |it| it.was_added = true);
        _ = self.client(through).member_add([peer_url(machine)], None).await;
        let mut members = self.with(through, |it| it.listed(false));
        members.insert(machine);
        let flags = self.config(machine, &Vec::from_iter(members));
        self.install(
            machine,
            self.empty_directory(),
            Config { initial_cluster_state: ClusterState::Existing, ..flags },
        );
    }

    /// Whether each of the members accepts a write within a few elections.
    async fn all_write(&self, machines: &[usize]) -> bool {
        let deadline = self.now() + 5 * ELECTION;
        for machine in machines {
            while !self.write(*machine).await {
                if deadline < self.now() {
                    return false;
                }
                self.sleep(ELECTION / 4).await;
            }
        }
        true
    }

    /// Rolls all members of a cluster back except one, which then has the only copy of some writes.
    async fn roll_back(&self, survivor: usize) {
        let all = self.machines();
        let history = self.lineage(survivor).history;
        let is_member =
            |it: &super::site::Machine| it.directory.lineage.history == history && it.listed(true).len() == all.len();
        if self.find(|it| is_member(it) && it.healthy_since.is_some()) != all || !self.all_write(&all).await {
            return;
        }
        let others = Vec::from_iter(all.iter().copied().filter(|it| *it != survivor));
        let is_cold = self.below("cold", 2) == 0;
        let copies = Vec::from_iter(others.iter().map(|machine| self.copy(*machine)));
        all.iter().for_each(|machine| self.with(*machine, |it| it.config.force_new_cluster = false));
        // After a restart of all members, both histories continue with the same term at the same index.
        if is_cold {
            all.iter().for_each(|machine| self.kill(*machine));
            self.start_all(&all).await;
        }
        if !self.all_write(&all).await {
            return;
        }
        self.sleep(3 * ELECTION).await;
        all.iter().for_each(|machine| self.kill(*machine));
        let source = copies.iter().map(|it| it.lineage).max_by_key(|it| it.revision);
        let history = self.state().histories.begin(Origin::RolledBack, source, false).history;
        for (machine, copy) in others.iter().zip(copies) {
            self.with(*machine, |it| it.directory = Directory { lineage: Lineage { history, ..copy.lineage }, ..copy });
        }
        self.log(&format!("all members except {} start from earlier copies", name(survivor)));
        self.start_all(&others).await;
        // The log of an idle leader does not differ yet when the survivor returns.
        if self.below("idle", 2) != 0 {
            self.all_write(&others).await;
        }
        self.sleep(ELECTION * self.below("absence", 10) as u32).await;
        // A power loss at this moment could cost the survivor its record of what was committed.
        if self.serve(survivor).await.is_err() {
            self.kill(survivor);
        }
        self.sleep(2 * ELECTION).await;
    }
}
