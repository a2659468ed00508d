//! The `recover` step, which rehearses disaster recovery on a copy of a member's disk while the cluster keeps running.
//!
//! The step may corrupt the copy. It then follows the manual: `util check`, `util accept-loss` if that is needed, and a start
//! with `--force-new-cluster`. It requires the following:
//!
//! - `check` reports the copy as unusable exactly if a member refuses to start from it.
//! - Nothing is lost unless `check` says so, except for writes that the WAL's end file does not cover yet.
//! - `salvage` is right about every key that its report does not doubt.
//! - `accept-loss` keeps the entries of the segments before the fault, and a power loss does not harm it.
//! - The new cluster has one member and the state that the offline tools compute, and it accepts writes. Its committed
//!   revisions equal those of the original cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::ServeError;
use evenkeel::config::Config;
use evenkeel::env::{Event, Observer, Occasion, StateView};
use evenkeel::offline::Directory;
use evenkeel::offline::check::{Report, Verdict};
use evenkeel::offline::salvage::{AUTH_IS_LOST, NOTHING_READABLE, Salvaged, salvage};
use evenkeel::state::State;
use evenkeel_check::backup::RestoredData;
pub use evenkeel_check::lineage::require;
use evenkeel_check::suite::RECOVERY;
use evenkeel_check::{MemberId, Observation};
use evenkeel_client::Client;
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_raft::{Index, NodeId};
use evenkeel_scenario::verb::{self, FileFault};
use evenkeel_sim_base::record::trace::Value;
use evenkeel_storage::checkpoint::DELTA_SUFFIX;
use evenkeel_storage::wal::{Dump, Dumped, END_FILE};
use evenkeel_types::error::RequestError;

use super::side_cluster::{MACHINES, QUICK_DISK, SideCluster, client_url};
use super::steps::Nemesis;
use crate::cluster::Cluster;
use crate::cluster::connection::ROOT;
use crate::cluster::simulated::observer::{recorded_end, segment_file};
use crate::env::disk::SimDisk;
use crate::observe::copies::Contents;

const MACHINE: u8 = MACHINES[0];
/// The size of a zeroed block.
const BLOCK_BYTES: u64 = 512;
/// A power loss interrupts `accept-loss` at most this long after it has begun.
const INTERRUPT_MICROS_MAX: u64 = 40_000;

/// Keeps the first state of a member that includes the entry at `index`.
struct StateAt {
    index: u64,
    found: Mutex<Option<Contents>>,
}

impl Observer for StateAt {
    fn observe(&self, _: Event<'_>) {}

    fn state(&self, _: Occasion, state: StateView<'_>) {
        if self.index <= state.store.applied().0 {
            self.found.lock().expect("one thread").get_or_insert_with(|| Contents::of(&state));
        }
    }
}

/// What the original member had reached when its disk was copied.
struct Source {
    term: u64,
    applied: u64,
    revision: i64,
}

struct Rehearsal<'a> {
    nemesis: &'a Nemesis,
    side: &'a SideCluster<'a>,
    disk: SimDisk,
    member: NodeId,
}

/// Runs the offline check on a disk.
pub async fn check(disk: &SimDisk) -> Result<(Directory, Report), String> {
    let directory = Directory::read(disk.mount()).await?;
    let report = directory.check(|_| {}).await?;
    Ok((directory, report))
}

/// Returns the highest index of any entry in the WAL, even if that entry was replaced later.
async fn highest_index(disk: &SimDisk) -> Result<Index, String> {
    let mut dump = Dump::open(disk.mount(), 0).await.map_err(|error| error.to_string())?;
    let mut highest = Index(0);
    while let Some((_, item)) = dump.next_item().await.map_err(|error| error.to_string())? {
        if let Dumped::Entry(entry) = item {
            highest = highest.max(entry.index);
        }
    }
    Ok(highest)
}

impl Nemesis {
    pub(super) async fn recover(&self, step: &verb::Recover, id: &str) {
        let side = SideCluster::new(self, id).await;
        let Some(number) = self.members(&step.node, id, &[]).first().copied() else { return };
        let machine = self.cluster.machine(number);
        let copied = self.run_log.now();
        let is_intact = machine.disk.counters().silent_faults == 0 && !self.run_log.divergence().has_diverged(number);
        let disk = machine.disk.fork("copy", QUICK_DISK);
        let source = machine.observer.with(|seen| Source {
            term: seen.standing.term.0,
            applied: seen.applied,
            revision: seen.revision,
        });
        if !is_intact || !disk.files().iter().any(|(path, _)| path.ends_with(".ckpt")) {
            return self.ended(id, Some("the member has no intact data"));
        }
        let outcome = async {
            let (original, report) = check(&disk).await?;
            let rehearsal = Rehearsal { nemesis: self, side: &side, disk, member: NodeId(original.ids.member) };
            side.add(MACHINE, rehearsal.member);
            rehearsal.run(original, report, step.fault, &source).await
        };
        match Box::pin(outcome).await {
            Ok(found) if self.run_log.is_checked(copied) => {
                self.run_log.observe(Observation::Restored { member: MemberId(number), found: Ok(found) });
            }
            Ok(_) => {}
            Err(wrong) => self.run_log.report(RECOVERY, format!("on a copy of the disk of n{number}, {wrong}")),
        }
        side.kill_all();
        self.ended(id, None);
    }
}

impl Rehearsal<'_> {
    /// Returns the keys that the recovered member has at some committed revisions.
    async fn run(
        &self,
        original: Directory,
        report: Report,
        how: Option<FileFault>,
        source: &Source,
    ) -> Result<Vec<RestoredData>, String> {
        let survey = original.wal.as_ref().map_err(|error| format!("the intact WAL cannot be read: {error}"))?;
        // A member that has just joined, or that waits for lost entries, cannot become a cluster of its own.
        if original.cluster().configuration.voters.is_empty() || survey.missing_entries().is_some() {
            return Ok(Vec::new());
        }
        require(report.verdict <= Verdict::Harmless, || format!("`check` rejects intact data: {report:?}"))?;
        let last = original.last().await?;
        let covered = recorded_end(&self.disk);
        // A lost write may have replaced a longer run of entries, which are then kept.
        let highest = highest_index(&self.disk).await?.max(last.index);
        let state = original.replay().await?;
        let corrupted = how.and_then(|how| self.corrupt(how));
        // A fault in writes that the end file does not cover yet may leave no trace.
        if corrupted.as_ref().is_none_or(|file| !file.ends_with(".seg"))
            || Some((survey.end().0, survey.end().1.into())) <= covered
        {
            self.salvage(&state).await?;
        }
        let (directory, report) = match check(&self.disk).await {
            Ok(checked) => checked,
            Err(reason) => {
                let is_one_bit = how == Some(FileFault::Flip) && !original.checkpoint.was_corrected;
                let is_due = !is_one_bit && corrupted.as_ref().is_some_and(|file| file.ends_with(".ckpt"));
                require(is_due, || format!("the offline tools cannot read an intact checkpoint: {reason}"))?;
                self.note("unreadable", &reason);
                return self.try_start(Verdict::Unusable).await.map(|()| Vec::new());
            }
        };
        self.note(&format!("{:?}", report.verdict), &report.problems.join("; "));
        if let Some(loss) = directory.wal.as_ref().ok().and_then(|wal| wal.loss())
            && let Some(last) = loss.last.map(|last| last.index).filter(|last| loss.first <= *last)
        {
            let text = loss.to_string();
            let names = |index: Index| text.split(' ').any(|word| word == index.to_string());
            require(names(loss.first) && names(last), || format!("{loss:?} is described as \"{text}\""))?;
        }
        let blocking = directory.blocking_entry().await;
        // A member opens its data before it reaches an entry that it cannot apply.
        self.try_start(if blocking.is_some() { Verdict::Degraded } else { report.verdict }).await?;
        require(blocking.is_none() || corrupted.is_some() && 0 < report.lost_values, || {
            format!("entry {blocking:?} is said to need a lost value, but `check` reports {report:?}")
        })?;

        let kept = directory.last().await?;
        // A fault in writes that the end file does not cover yet may look like a torn write.
        if kept != last && Some((survey.end().0, survey.end().1.into())) <= covered {
            require(Verdict::Degraded <= report.verdict, || {
                format!("the log ends at {kept:?} instead of {last:?}, but `check` reports {report:?}")
            })?;
        }
        if let Some(file) = corrupted.filter(|file| file.ends_with(".seg")) {
            let before = survey.entries().iter().rfind(|(_, place)| segment_file(place.segment) < file);
            require(before.is_none_or(|(entry, _)| entry.index <= kept.index), || {
                format!("{file} is corrupt, but the entries of earlier segments after {kept:?} are lost too")
            })?;
        }
        if Verdict::Degraded <= report.verdict || directory.wal.as_ref().is_ok_and(|wal| wal.loss().is_some()) {
            let kept = blocking.map_or(kept.index, Index::prev);
            self.accept_loss(directory, &report, (kept, highest)).await?;
        }
        self.force_new_cluster(source).await
    }

    /// Compares what `util salvage` recovers with the state of the intact copy.
    async fn salvage(&self, original: &State) -> Result<(), String> {
        let Salvaged { state, report, .. } = match salvage(&self.disk.mount(), Default::default()).await {
            Err(reason) if [AUTH_IS_LOST, NOTHING_READABLE].contains(&&*reason) => return Ok(()),
            salvaged => salvaged?,
        };
        let difference = if report.is_complete() {
            Contents::of_state(&state).difference(&Contents::of_state(original), false)
        } else {
            let value =
                |of: &State, key: &[u8]| of.store.get(key, 0).map(|row| (row.value.len, row.value.crc, row.lease));
            let mut keys = original.store.versions().chain(state.store.versions()).map(|row| row.key);
            let wrong =
                keys.find(|key| value(&state, key) != value(original, key) && !report.doubts(&state.store, key));
            wrong.map(|key| format!("is wrong about \"{}\"", key.escape_ascii()))
        };
        difference
            .map_or(Ok(()), |difference| Err(format!("the salvaged state {difference}, but the report is {report:?}")))
    }

    fn note(&self, verdict: &str, problems: &str) {
        let fields = [("verdict", Value::Text(verdict)), ("problems", Value::Text(problems))];
        self.nemesis.run_log.log("copy_checked", &fields);
    }

    /// Corrupts a random segment, checkpoint or end file. Newer segments are more likely. Returns the file.
    fn corrupt(&self, how: FileFault) -> Option<String> {
        let is_data = |path: &String| [".seg", ".ckpt", DELTA_SUFFIX, END_FILE].iter().any(|end| path.ends_with(end));
        let paths = self.disk.files().into_iter().map(|(path, _)| path);
        let paths: Vec<String> = paths.filter(|path| is_data(path) && *path != segment_file(0)).collect();
        let place = || self.side.below("file", paths.len() as u64) as usize;
        let file = paths[place().max(place())].clone();
        let used = self.disk.used_len(&file);
        // The last sector of a segment records its end, so the used part can include a long run of zeros.
        let offset = self.side.below("offset", 1 + (used.checked_sub(1)? >> self.side.below("offset", 6)));
        self.note("corrupted", &format!("{how:?} in {file} at offset {offset}"));
        match how {
            FileFault::Flip => _ = self.disk.rot(&file, offset, 1 << self.side.below("bit", 8)),
            FileFault::Zero => {
                let start = offset / BLOCK_BYTES * BLOCK_BYTES;
                self.disk.restore_bytes(&file, start, &vec![0; BLOCK_BYTES.min(used - start) as usize]);
            }
            FileFault::Truncate => self.disk.truncate(&file, offset),
            FileFault::Delete => self.disk.move_file(&file, &format!("{file}.gone")),
        }
        Some(file)
    }

    fn config(&self, force_new_cluster: bool) -> Config {
        let config = self.side.config(MACHINE);
        let checks = evenkeel::config::checks::Checks { rejoin: false, ..config.checks };
        // Without a list of members, a directory whose checkpoint is gone cannot pass for a new member's.
        let initial_cluster = Vec::new();
        Config { force_new_cluster, checks, initial_cluster, quota_backend_bytes: None, ..config }
    }

    /// Starts a member normally from a further copy, and compares the outcome with the verdict of `check`.
    async fn try_start(&self, verdict: Verdict) -> Result<(), String> {
        let disk = self.disk.fork("trial", QUICK_DISK);
        let ignored = StateAt { index: u64::MAX, found: Mutex::default() };
        let started = self.side.start((MACHINE, self.member), self.config(false), &disk, Arc::new(ignored)).await;
        disk.crash(Crash::Kill);
        self.side.kill(self.member);
        match started {
            Err(ServeError::Refused(reason)) if reason == evenkeel::cluster::REMOVED => Ok(()),
            started => require(started.is_err() == (verdict == Verdict::Unusable), || {
                format!("`check` reports the data as {verdict:?}, but a start ends with {started:?}")
            }),
        }
    }

    async fn accept_loss(
        &self,
        directory: Directory,
        report: &Report,
        (mut kept, highest): (Index, Index),
    ) -> Result<(), String> {
        if directory.has_other_members() {
            let unforced = directory.accept_loss(false).await;
            require(!matches!(unforced, Ok(Some(_))), || "`accept-loss` ignores the other members".into())?;
        }
        let blocking_entry = async || Ok::<_, String>(Directory::read(self.disk.mount()).await?.blocking_entry().await);
        let accept = async || Directory::read(self.disk.mount()).await?.accept_loss(true).await;
        let power_lasts = Duration::from_micros(self.side.below("power", INTERRUPT_MICROS_MAX));
        let accepted = tokio::select! {
            biased;
            accepted = accept() => Some(accepted?),
            () = self.nemesis.run_log.time().sleep(power_lasts) => None,
        };
        self.disk.crash(Crash::PowerLoss(Keep::Nothing));
        let is_interrupted = accepted.is_none();
        if let Some(Some(accepted)) = accepted {
            let lost = Some((accepted.last.index.0 + 1, accepted.highest.0)).filter(|(first, last)| first <= last);
            require(report.verdict < Verdict::Degraded || lost == report.lost_entries, || {
                format!("`accept-loss` drops the entries {lost:?}, but `check` had reported {report:?}")
            })?;
        }
        // The first run may reveal an entry that needs a lost value, which only a second run discards. An interrupted run may
        // have been complete, so that its repetition is that second run.
        if is_interrupted {
            kept = blocking_entry().await?.map_or(kept, |index| kept.min(index.prev()));
            accept().await.map_err(|error| format!("`accept-loss` fails after a power loss: {error}"))?;
        }
        if let Some(index) = blocking_entry().await? {
            kept = kept.min(index.prev());
            accept().await?;
        }
        let (directory, after) = check(&self.disk).await?;
        let last = directory.last().await?.index;
        // If a truncated file has lost only zeros, the repair can make a further batch readable.
        require(
            (kept..=highest).contains(&last) && after.verdict < Verdict::Unusable && after.lost_entries.is_none(),
            || {
                format!(
                    "`accept-loss` should keep {kept:?}, but the log ends at {last:?}, and `check` reports {after:?}"
                )
            },
        )
    }

    async fn force_new_cluster(&self, source: &Source) -> Result<Vec<RestoredData>, String> {
        let (directory, report) = check(&self.disk).await?;
        // Every entry must be applicable even if values are lost. The states cannot be compared then.
        let state = directory.replay().await?;
        let last = directory.last().await?;
        if 0 < report.lost_values || directory.cluster().configuration.voters.is_empty() {
            return Ok(Vec::new());
        }
        // An entry from the member's current term cannot have been replaced, so the member has applied that very entry.
        let applied = source.applied.min(last.index.0);
        let mut entries = directory.wal.iter().flat_map(|wal| wal.entries());
        let is_committed = entries.all(|(entry, _)| entry.index.0 != applied || entry.term.0 == source.term);
        // A member that has applied nothing since its start has not reported a new revision yet.
        let checkpoint = &directory.checkpoint;
        let committed =
            if applied <= checkpoint.start.index.0 { checkpoint.state.store.revision().0 } else { source.revision };
        let observer = Arc::new(StateAt { index: last.index.0, found: Mutex::default() });
        for is_forced in [true, false] {
            let started = self.side.start((MACHINE, self.member), self.config(is_forced), &self.disk, observer.clone());
            started.await.map_err(|error| format!("a new cluster cannot start: {error}"))?;
            if is_forced && self.side.below("restart", 2) == 0 {
                break;
            } else if is_forced {
                self.disk.crash(Crash::PowerLoss(Keep::Nothing));
                self.side.kill(self.member);
            }
        }
        let (connection, hash) = self.side.serving(MACHINE).await?;
        self.use_as_application().await.map_err(|error| format!("a client of the new cluster fails: {error}"))??;
        let found = observer.found.lock().expect("one thread").take().ok_or("the new cluster lacks entries")?;
        if let Some(difference) = found.difference(&Contents::of_state(&state), false) {
            return Err(format!("the new cluster {difference}, unlike the state that the offline tools compute"));
        }
        let oldest = hash.compact_revision.max(1);
        let newest = committed.min(state.store.revision().0);
        if is_committed && oldest <= newest {
            self.side.read(&connection, oldest, newest).await
        } else {
            Ok(Vec::new())
        }
    }

    /// Connects as an application would, requires a single voter, and writes a key.
    async fn use_as_application(&self) -> evenkeel_client::Result<Result<(), String>> {
        let url = client_url(MACHINE);
        let gone = client_url(MACHINES[1]);
        let client = Client::connect([&url], Some(self.side.client_options(Some(ROOT)))).await?;
        client.add_endpoint(&gone).await?;
        client.sync_endpoints().await?;
        let members = client.member_list().await?;
        let endpoints = client.endpoints();
        let is_alone = matches!(members.members(), [only] if only.id() == self.member.0 && !only.is_learner());
        if !is_alone || endpoints != [url] {
            return Ok(Err(format!("the new cluster has the members {members:?} at {endpoints:?}")));
        }
        match client.put("recovered", "yes", None).await {
            // An alarm of the old cluster is still active.
            Err(error)
                if [RequestError::NoSpace, RequestError::Corrupt].iter().any(|it| it.text() == error.message()) =>
            {
                return Ok(Ok(()));
            }
            written => drop(written?),
        }
        let read = client.get("recovered", None).await?.take_kvs();
        let pairs =
            read.iter().map(|kv| Ok((kv.key_str()?, kv.value_str()?))).collect::<evenkeel_client::Result<Vec<_>>>()?;
        Ok(require(pairs == [("recovered", "yes")], || format!("the new cluster returns {pairs:?} for a new key")))
    }
}
