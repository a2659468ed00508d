//! The `move` step, which changes the program of members between Evenkeel and a stand-in for etcd.
//!
//! Both directions pass through etcd's real file formats, so they run the shipped export and import. The files of a
//! stand-in are made to look like those of a killed etcd: the database file and the commit index lag, the WAL has an
//! overwritten tail, and its last frame is torn. The member keeps its identity, so all checkers apply across the move.
//!
//! The files are converted in the directory tree of a `machine`, where `procedure` and `relocate` add crashes and an
//! operator's mistakes. The member then continues on the files that its data directory leads to.

mod machine;
mod procedure;
mod relocate;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::etcd_data::export::{Export, Output, known_committed};
use evenkeel::etcd_data::messages::{self, Record};
use evenkeel::etcd_data::{DATABASE, wal};
use evenkeel::offline::Directory;
use evenkeel::restore::{Options, restore};
use evenkeel_check::suite::RECOVERY;
use evenkeel_disk_model::Latencies;
use evenkeel_raft::{Entry, Mutants, Payload, Position};
use evenkeel_scenario::verb::{self, Program, RestartKind};
use evenkeel_sim_base::record::trace::Value;

use super::steps::Nemesis;
use crate::cluster::{Cluster, Host};
use crate::env::disk::SimDisk;
use machine::{Images, Machine, Outcome};
use procedure::Converted;

const NO_DELAY: std::ops::Range<Duration> = Duration::ZERO..Duration::ZERO;
/// A conversion takes no time, so that other steps cannot change the machine's disk in the meantime.
const INSTANT_DISK: Latencies = Latencies { sync: NO_DELAY, read: NO_DELAY, name: NO_DELAY };
const SECTOR: usize = 512;
const PENDING_CHANGE: &str = "changes the membership, and is not known to be committed";

/// Parts of the messages with which a conversion may be declined. Any other failure is a violation.
const REASONS_TO_DECLINE: [&str; 9] = [
    PENDING_CHANGE,
    "no entry is known to be committed",
    "there is no checkpoint",
    "the last write of the WAL is incomplete",
    "has been removed",
    "which etcd cannot complete",
    "another outcome than Evenkeel",
    "a downgrade is enabled",
    "the alarm CORRUPT",
];

/// etcd's files.
#[derive(Default)]
struct Image(BTreeMap<String, Vec<u8>>);

impl Output for Image {
    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.0.entry(path.into()).or_default();
        let range = offset as usize..offset as usize + bytes.len();
        file.resize(file.len().max(range.end), 0);
        file[range].copy_from_slice(bytes);
        Ok(())
    }
}

/// Returns the files of an exported etcd data directory, by path.
pub async fn files_of(export: &Export) -> Result<BTreeMap<String, Bytes>, String> {
    let mut image = Image::default();
    export.write(&mut image).await?;
    Ok(image.0.into_iter().map(|(path, bytes)| (path, bytes.into())).collect())
}

/// The conversion of one machine's data.
struct Conversion<'a> {
    nemesis: &'a Nemesis,
    label: String,
    config: Config,
    directory: Directory,
    /// The last entry that the member has applied and still has.
    applied: u64,
    /// The highest commit index that any member has reported.
    committed: u64,
}

impl Nemesis {
    pub(super) async fn move_members(self: &Arc<Self>, step: &verb::Move, id: &str) {
        let mut members = self.members(&step.node, id, &[]);
        let order = self.draws.label(&format!("step/{id}/order"));
        let to_etcd = step.to == Program::Etcd;
        let mut declined = None;
        while !members.is_empty() && !self.is_quiesced() {
            let number = members.remove(self.draws.below(order, members.len() as u64) as usize);
            if self.cluster.runs_etcd(number) == to_etcd || !self.cluster.machine(number).is_meant_to_run() {
                continue;
            }
            self.fault_started();
            match step.kind {
                RestartKind::Clean => self.stop(number).await,
                kind => self.cluster.kill(number, self.crash(kind)),
            }
            let is_down = !self.cluster.machine(number).is_meant_to_run();
            if is_down && !self.is_quiesced() && self.cluster.begin_conversion(number) {
                let converted = Box::pin(self.convert(number, step, id)).await;
                self.cluster.end_conversion(number);
                let outcome = Value::Text(converted.as_ref().err().map_or("moved", String::as_str));
                self.run_log.log("conversion", &[("node", Value::U64(number)), ("outcome", outcome)]);
                declined = converted.err().or(declined);
            }
            if !self.cluster.machine(number).is_meant_to_run() {
                self.cluster.start(number);
            }
            self.note_split();
            self.fault_ended();
            let stagger = self.draws.with(|d| step.stagger.draw(d, &format!("step/{id}/n{number}/stagger")));
            self.run_log.time().sleep(if members.is_empty() { Duration::ZERO } else { stagger.to_std() }).await;
        }
        self.ended(id, declined.as_deref());
    }

    /// Counts it as one fault while the members run different programs. One whose addition is unconfirmed may be needed for a
    /// quorum too. A change of the membership or a power loss can also begin or end that fault, so every poll calls this.
    pub fn note_split(&self) {
        let running = self.cluster.machines().iter().filter(|machine| machine.is_meant_to_run());
        let joining = running.map(|machine| machine.number).filter(|number| self.is_joining(*number));
        let is_split = self.cluster.is_split(self.cluster.numbers().chain(joining)) && !self.is_quiesced();
        match (self.is_split.swap(is_split, Ordering::Relaxed), is_split) {
            (false, true) => self.fault_started(),
            (true, false) => self.fault_ended(),
            _ => {}
        }
    }

    /// Converts the data of a machine that is down. Returns the reason if the machine keeps its program.
    async fn convert(&self, number: u64, step: &verb::Move, id: &str) -> Result<(), String> {
        let machine = self.cluster.machine(number);
        if machine.rejoins() || 0 < machine.disk.counters().silent_faults {
            return Err("the member has no intact data".into());
        }
        let old = machine.disk.fork("retired", INSTANT_DISK);
        let files = machine.disk.files();
        let converted = async {
            let directory = Directory::read(old.mount()).await?;
            let start = directory.checkpoint.start.index.0;
            let last = directory.last().await?.index.0;
            let conversion = Conversion {
                nemesis: self,
                label: format!("step/{id}/n{number}"),
                config: machine.config.clone(),
                applied: machine.observer.with(|seen| seen.applied).clamp(start, last.max(start)),
                committed: self
                    .cluster
                    .machines()
                    .iter()
                    .map(|it| it.observer.highest_commit.load(Ordering::Relaxed))
                    .max()
                    .unwrap_or(0),
                directory,
            };
            match step.to {
                Program::Etcd => conversion.to_etcd(old.images(), step.kind == RestartKind::Clean).await,
                Program::Evenkeel => conversion.to_evenkeel().await,
            }
        };
        let new = converted.await.map_err(|why| why.to_string()).inspect_err(|why: &String| {
            if !REASONS_TO_DECLINE.iter().any(|reason| why.contains(reason)) {
                self.run_log.report(RECOVERY, format!("n{number} cannot change its program: {why}"));
            }
        })?;
        if self.is_quiesced() || files != machine.disk.files() {
            return Err("another step has interfered".into());
        }
        machine.disk.set_images(new.files);
        machine.observer.forget_wal();
        self.cluster.set_program(
            number,
            step.to == Program::Etcd,
            step.rewrite_entries,
            new.is_unsynced.then_some(old),
        );
        Ok(())
    }
}

impl Conversion<'_> {
    /// Draws a number from `low` to `high`, both included.
    fn draw(&self, what: &str, low: u64, high: u64) -> u64 {
        let draws = &self.nemesis.draws;
        low + draws.below(draws.label(&format!("{}/{what}", self.label)), high.saturating_sub(low) + 1)
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.directory.wal.iter().flat_map(|wal| wal.entries()).map(|(entry, _)| entry)
    }

    fn require_committed(&self, what: &str, index: u64) -> Result<(), String> {
        let committed = self.committed.max(self.applied);
        super::recover::require(index <= committed, || {
            format!("{what} takes entry {index} for committed, but no member has committed more than {committed}")
        })
    }

    /// Exports the data. The stand-in can start only on Evenkeel's files, so it imports them again.
    async fn to_etcd(&self, files: Images, was_shut_down: bool) -> Outcome<Converted> {
        let applied = self.entries().find(|entry| was_shut_down && entry.index.0 == self.applied);
        let committed = known_committed(&self.directory, applied.map(|it| Position { index: it.index, term: it.term }));
        let committed = if 1 < self.directory.cluster().members.len() {
            self.require_committed("the export", committed).map(|()| committed)?
        } else {
            // A single member's export takes its entire log for committed. The checkers learn the writes of an entry
            // only when a running member applies it, so the entries that none has applied stay in the log.
            committed.min(self.applied)
        };
        let export = Export::of(&self.directory, committed).await?;
        let config = Config { mutants: Mutants::NONE, ..self.config.clone() };
        let mut machine = Machine::new(self.nemesis, &self.label, config)?;
        machine.place_wal(&machine.flags)?;
        machine.install(files)?;
        machine.relocate(false).await?;
        machine.export(&export).await?;
        machine.import().await
    }

    /// Imports the files that a killed etcd with this log could have left, sometimes on top of an earlier backup.
    async fn to_evenkeel(&self) -> Outcome<Converted> {
        let changes = || self.entries().filter(|it| matches!(it.payload, Payload::Config(_))).map(|it| it.index.0);
        let oldest = changes().filter(|index| *index <= self.applied).max().unwrap_or(1);
        let oldest = oldest.max(self.directory.checkpoint.start.index.0).min(self.applied);
        let stored = self.draw("stored", oldest, self.applied);
        let files = self.etcd_files(stored).await?;
        let mut machine = Machine::new(self.nemesis, &self.label, self.config.clone())?;
        if self.draw("prepared", 0, 1) == 1 {
            let mut earlier = self.etcd_files(self.draw("backup", oldest, stored)).await?;
            let backup = earlier.insert(DATABASE.into(), files[DATABASE].clone()).expect("etcd has a database file");
            machine.install_etcd(&earlier)?;
            machine.prepare(&backup).await?;
        }
        machine.install_etcd(&files)?;
        let converted = machine.import().await?;
        if machine.one_in(8, "restore-with-etcdutl") {
            Box::pin(self.adopt_restored(&files[DATABASE])).await?;
        }
        self.require_committed("the import", converted.directory.checkpoint.start.index.0)?;
        match changes().find(|index| self.applied < *index) {
            Some(index) => Err(format!("the import has ignored the pending membership change in entry {index}").into()),
            None => Ok(converted),
        }
    }

    /// Starts a member without the flag on what `etcdutl snapshot restore` makes of `database`, on another machine.
    async fn adopt_restored(&self, database: &Bytes) -> Outcome {
        let initial_cluster = vec![(self.config.name.clone(), self.config.initial_advertise_peer_urls.clone())];
        let config = Config { initial_cluster, mutants: Mutants::NONE, ..self.config.clone() };
        let disk = SimDisk::new("etcdutl", &self.nemesis.draws, INSTANT_DISK).mount();
        let restored = restore(&config, &disk, database, Options { skip_hash_check: true, ..Options::default() }).await;
        let restored = restored.map_err(|error| error.to_string())?;
        let export = Export::of(&Directory::read(disk).await?, 1).await?;
        let mut files = files_of(&export).await?;
        let mut wal = wal::Encoder::new(export.ids);
        wal.push(Record::ENTRY, &messages::Entry { term: 1, index: 1, ..Default::default() });
        wal.push(Record::STATE, &export.hard_state);
        wal.push(Record::SNAPSHOT, &messages::SnapshotRecord { index: 1, term: 1, conf_state: None });
        files.insert(format!("wal/{}", wal::FIRST_FILE), wal.finish());
        let mut machine = Machine::new(self.nemesis, &self.label, config)?;
        machine.flags.import_etcd_data = false;
        machine.install_etcd(&files)?;
        let store = machine.import().await?.directory.checkpoint.state.store;
        let is_equal = (store.revision().0, store.key_count()) == (restored.revision, restored.keys);
        Ok(super::recover::require(is_equal, || "a directory from etcdutl is adopted with other keys".into())?)
    }

    /// Returns etcd's files for this log, with a database file at the entry `stored`.
    async fn etcd_files(&self, stored: u64) -> Result<BTreeMap<String, Bytes>, String> {
        let mut entries = Vec::new();
        let mut pending = Vec::new();
        for (entry, place) in self.directory.wal.iter().flat_map(|wal| wal.entries()) {
            let is_pending = matches!(entry.payload, Payload::Config(_)) && self.applied < entry.index.0;
            pending.extend(is_pending.then_some(entry.index.0));
            entries.push((
                if is_pending { Entry { payload: Payload::Empty, ..entry.clone() } } else { entry.clone() },
                *place,
            ));
        }
        let mut export = Export::of_entries(&self.directory, &entries, stored).await?;
        let mut files = files_of(&export).await?;
        let mut wal = export.wal_head();
        let first = export.entries.first().map_or(stored + 1, |entry| entry.index);
        export.hard_state.commit = self.draw("commit", first - 1, self.applied);
        let overwritten = self.draw("overwritten", first, first + export.entries.len() as u64);
        let stray =
            |index, term| messages::Entry { kind: messages::Entry::NORMAL, term, index, data: vec![0xee; 700].into() };
        // etcd records a snapshot of its own after the entries that have arrived in the meantime.
        let index = self.draw("snapshot", first - 1, stored.min(export.hard_state.commit));
        let snapshot = export.entries.iter().find(|entry| entry.index == index);
        let snapshot = snapshot.map(|entry| messages::SnapshotRecord { index, term: entry.term, conf_state: None });
        for mut entry in export.entries {
            if entry.index == overwritten {
                (0..3).for_each(|ahead| wal.push(Record::ENTRY, &stray(entry.index + ahead, entry.term)));
            }
            if pending.contains(&entry.index) {
                entry.kind = messages::Entry::CONF_CHANGE;
            }
            wal.push(Record::ENTRY, &entry);
        }
        snapshot.iter().for_each(|snapshot| wal.push(Record::SNAPSHOT, snapshot));
        wal.push(Record::STATE, &export.hard_state);
        if self.draw("torn", 0, 1) == 1 {
            let written = (wal.bytes.len() + 1).next_multiple_of(SECTOR);
            wal.push(Record::ENTRY, &stray(first, export.hard_state.term));
            wal.bytes[written..].fill(0);
        }
        files.insert(format!("wal/{}", wal::FIRST_FILE), wal.finish());
        Ok(files)
    }
}
