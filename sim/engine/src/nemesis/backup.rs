//! The `backup` step. It saves a snapshot file from a member and restores it into a new cluster, while the original
//! cluster keeps running.
//!
//! The new members lose power immediately after the restore. Each is then started and asked for all keys, at the
//! backup's revision and at earlier ones, and the checker compares the results with the original history. The state that
//! each member loads must also equal the backup's source in its leases, users and roles. Corrupt copies of the file, and a start
//! with wrong flags, must be rejected. A backup from a member that knows a leader must be current.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::disk::backup::read::read_metadata;
use evenkeel::env::{Event, Observer, Occasion, StateView};
use evenkeel::restore::{self, Options, restore};
use evenkeel_check::backup::{NAME, RestoredData};
use evenkeel_check::{MemberId, Observation};
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_scenario::verb;
use evenkeel_sim_base::record::trace::Value;
use evenkeel_storage::guard::GUARD;

use super::side_cluster::{MACHINES, QUICK_DISK, SideCluster, name};
use super::steps::Nemesis;
use super::wrong_flags::start_with_wrong_flags;
use crate::cluster::Cluster;
use crate::env::disk::SimDisk;
use crate::observe::copies::Contents;
use crate::observe::run_log::RunLog;

/// The timeout for receiving a backup.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The number of corrupt copies that are restored without the checksum test.
const UNCHECKED_COPIES: u64 = 8;
/// The size of a page of a snapshot file, and of the part of a page that describes its structure.
const PAGE_BYTES: (u64, u64) = (4096, 64);
/// The size of the SHA-256 at the end of a snapshot file.
const CHECKSUM_BYTES: usize = 32;

/// Compares the state that a restored member loads with the source of its backup.
pub(super) struct Comparison {
    pub source: Contents,
    pub run_log: RunLog,
}

impl Observer for Comparison {
    fn observe(&self, _: Event<'_>) {}

    fn state(&self, occasion: Occasion, state: StateView<'_>) {
        if occasion == Occasion::Loaded
            && let Some(difference) = Contents::of(&state).difference(&self.source, false)
        {
            self.run_log.report(NAME, format!("a member was restored from a backup, but it {difference}"));
        }
    }
}

/// The applied index that a snapshot file records. Concurrent backups of one revision can differ in their leases and users.
fn applied_index(file: &Bytes) -> Option<u64> {
    let contents = read_metadata(file).ok()?;
    let value = contents.other.get("meta")?.get(&b"consistent_index"[..])?;
    Some(u64::from_be_bytes(value[..].try_into().ok()?))
}

impl Nemesis {
    /// Downloads a snapshot file from a member. Also returns the state from which the member made it.
    pub(super) async fn save(&self, number: u64) -> Result<(Bytes, Contents), String> {
        let connection = &self.connections[number as usize - 1];
        let sent = self.run_log.now();
        let committed =
            self.cluster.leader().map_or(0, |it| self.cluster.machine(it).observer.with(|seen| seen.applied));
        let (file, revision) = match connection
            .bounded(Box::pin(connection.save()), TIMEOUT)
            .await
            .ok_or("no answer")?
        {
            Ok(saved) => saved,
            Err(status) => {
                connection.refused(&pb::SnapshotRequest {}, &status);
                connection.failed("Maintenance/Snapshot", sent, None, &evenkeel_client::Error::InDoubt(status.clone()));
                return Err(status.message().to_owned());
            }
        };
        if !self.run_log.is_checked(sent) {
            return Err("the cluster was rolled back, or a member had diverged".into());
        }
        let observer = &self.cluster.machine(number).observer;
        let source = applied_index(&file).and_then(|index| observer.backup_source(revision, index));
        if source.is_none() {
            self.run_log
                .report(NAME, format!("a backup from n{number} is labelled r{revision}, but it is of another state"));
        }
        let (source, knew_leader) = source.ok_or("the backup has the wrong revision")?;
        let index = source.store.applied().0;
        if knew_leader && index < committed {
            let stale = format!("its backup ends at i{index}, although i{committed} was applied before the request");
            self.run_log.report(NAME, format!("n{number} knows a leader, but {stale}"));
        }
        Ok((file, source))
    }

    pub(super) async fn backup(&self, step: &verb::Backup, id: &str) {
        for number in self.members(&step.node, id, &[]) {
            let (file, source) = match self.save(number).await {
                Ok(saved) => saved,
                Err(reason) => return self.ended(id, Some(&reason)),
            };
            let saved = self.run_log.now();
            let side = SideCluster::new(self, id).await;
            let found = self.restored(&side, file, source).await;
            side.kill_all();
            if !self.run_log.was_rolled_back_since(saved) {
                self.run_log.observe(Observation::Restored { member: MemberId(number), found });
            }
        }
        self.ended(id, None);
    }

    async fn restored(
        &self,
        side: &SideCluster<'_>,
        file: Bytes,
        source: Contents,
    ) -> Result<Vec<RestoredData>, String> {
        let revision = source.store.revision().0;
        let observer = Arc::new(Comparison { source, run_log: self.run_log.clone() });
        self.restore_corrupt_copies(side, &file).await?;
        let mut members = Vec::new();
        for machine in MACHINES {
            let disk = SimDisk::new(&name(machine), &self.draws, QUICK_DISK);
            let made = restore(&side.config(machine), &disk.mount(), &file, Options::default()).await;
            let made = made.map_err(|error| error.to_string())?;
            if made.revision != revision || made.warnings.iter().any(|warning| warning.contains("lease")) {
                return Err(format!("it was said to be of r{revision}, and gives {made:?}"));
            }
            disk.crash(Crash::PowerLoss(Keep::Nothing));
            if disk.files().iter().all(|(path, _)| path != GUARD) {
                return Err("the restored directory lacks the file that keeps etcd from erasing it".into());
            }
            side.add(machine, NodeId(made.ids.member));
            members.push((machine, NodeId(made.ids.member), disk));
        }
        let empty = SimDisk::new("empty", &self.draws, QUICK_DISK);
        start_with_wrong_flags(side, members[0].1, &members[0].2, &empty).await?;
        for (machine, member, disk) in members {
            let started = side.start((machine, member), side.config(machine), &disk, observer.clone()).await;
            started.map_err(|error| error.to_string())?;
        }
        let of_file = restore::hash::of_backup(&file, 0).await?;
        let mut found = Vec::new();
        for machine in MACHINES {
            let (connection, hash) = side.serving(machine).await?;
            // A restored lease may have expired already.
            if hash.hash_revision == revision && (hash.hash, hash.hash_revision, hash.compact_revision) != of_file {
                return Err(format!("the file has the hash, revision and compact revision {of_file:?}, not {hash:?}"));
            }
            found.extend(side.read(&connection, hash.compact_revision.clamp(1, revision), revision).await?);
        }
        Ok(found)
    }

    /// A copy with a flipped bit must be rejected. Without the checksum test it may be accepted, but the restore must not
    /// panic. A truncated copy must be rejected in both cases. A rejected copy must leave no data behind.
    async fn restore_corrupt_copies(&self, side: &SideCluster<'_>, file: &Bytes) -> Result<(), String> {
        let flipped = |bit: u64| {
            let mut copy = file.to_vec();
            copy[bit as usize / 8] ^= 1 << (bit % 8);
            (Bytes::from(copy), format!("in which bit {bit} is flipped"))
        };
        let len = file.len() as u64;
        let (page_bytes, head_bytes) = PAGE_BYTES;
        let in_structure =
            || 8 * page_bytes * side.below("page", len / page_bytes) + side.below("page", 8 * head_bytes);
        let kept = side.below("truncated", 2 * page_bytes) as usize;
        let truncated = (file.slice(..kept), format!("that ends after {kept} bytes"));
        let mut copies = vec![(flipped(side.below("bit", 8 * len)), false, true), (truncated, true, true)];
        copies.push(((file.slice(..file.len() - CHECKSUM_BYTES), "without its checksum".into()), false, true));
        copies.extend((0..UNCHECKED_COPIES).map(|_| (flipped(in_structure()), true, false)));
        for ((copy, how), skip_hash_check, must_fail) in copies {
            let disk = SimDisk::new("corrupt", &self.draws, QUICK_DISK);
            let options = Options { skip_hash_check, ..Options::default() };
            match restore(&side.config(MACHINES[0]), &disk.mount(), &copy, options).await {
                Ok(_) if must_fail => return Err(format!("a copy of it {how} was accepted")),
                Ok(_) => {}
                Err(error) if disk.files().iter().any(|(path, _)| path.ends_with(".ckpt")) => {
                    return Err(format!("a copy of it {how} was rejected, but left a checkpoint behind: {error}"));
                }
                Err(error) => self.run_log.log("copy_rejected", &[("reason", Value::Text(&error.to_string()))]),
            }
        }
        Ok(())
    }
}
