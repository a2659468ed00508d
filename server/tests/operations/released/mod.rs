//! Tests that this build opens the data directories and backups of earlier releases, with all data intact.
//!
//! Each folder in `tests/released` belongs to one release. It contains that release's data directories as archives, and a
//! text dump of what the release itself returned for them. These folders must never be modified. To add one, run
//! `scripts/oracle`, and give the folder's name and the path of the release's binary:
//!
//! ```sh
//! RECORD=NAME=/path/to/evenkeel cargo test -p evenkeel --test operations released::
//! ```
//!
//! `scripts/backup-test` records and tests the archives of `evenkeel-backup` in those folders.

mod contents;
mod deltas;
mod incarnations;
mod record;

use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_client::Client;

use crate::support::{self, Cluster, run};

/// A cluster whose data are kept.
struct Case {
    name: &'static str,
    voters: usize,
    has_learner: bool,
    /// Whether etcd wrote the first half of the data, which gives them format 3.
    is_imported: bool,
    /// Whether the store is large enough for incremental checkpoints.
    has_deltas: bool,
    level: &'static str,
    /// Peer URLs are part of the data, so they cannot be chosen anew: each case has loopback addresses of its own.
    network: &'static str,
}

const SINGLE: Case = Case {
    name: "single",
    voters: 1,
    has_learner: false,
    is_imported: false,
    has_deltas: false,
    level: "3.7",
    network: "127.69.1",
};

/// The releases whose folders have neither a backup nor an imported member.
const BEFORE_0_3: [&str; 2] = ["db28b96", "f348a43"];
/// The releases that wrote neither incremental checkpoints nor incarnation files.
const BEFORE_0_4: [&str; 3] = ["db28b96", "f348a43", "aabe6eb"];

fn is_among(release: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| release.ends_with(name))
}

#[tokio::test]
async fn a_lone_member() {
    opens(&SINGLE).await;
}

#[tokio::test]
async fn a_member_that_was_imported_from_etcd() {
    opens(&Case { name: "imported", is_imported: true, network: "127.69.3", ..SINGLE }).await;
}

#[tokio::test]
async fn a_member_with_incremental_checkpoints() {
    opens(&Case { name: "incremental", has_deltas: true, network: "127.69.4", ..SINGLE }).await;
}

#[tokio::test]
async fn three_members_and_a_learner_below_the_newest_level() {
    opens(&Case { name: "cluster", voters: 3, has_learner: true, level: "3.6", network: "127.69.2", ..SINGLE }).await;
}

async fn opens(case: &Case) {
    // Another checkout on this machine may be at the same addresses.
    let turn = std::fs::File::create(std::env::temp_dir().join(format!("evenkeel-{}.lock", case.network))).unwrap();
    turn.lock().unwrap();
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    if let Ok(wish) = std::env::var("RECORD") {
        let (name, program) = wish.split_once('=').expect("RECORD=NAME=PROGRAM");
        record::record(case, Path::new(program), &releases.join(name)).await;
    }
    let entries = std::fs::read_dir(releases).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    assert!(releases.iter().any(|path| path.ends_with("db28b96")), "the first release is kept for ever");
    assert!(releases.iter().any(|path| case.is_recorded_for(path)), "no release has the case {}", case.name);
    for release in releases.iter().filter(|release| case.is_recorded_for(release)) {
        let kept = release.join(case.name);
        opens_from(case, &kept).await;
        if case.has_deltas {
            deltas::assert_used(case, &kept).await;
        }
        if case.name == SINGLE.name && !is_among(release, &BEFORE_0_3) {
            restores_backup(release).await;
        }
    }
}

/// The backup is that of the single member. A restore changes only the cluster ID, which is the dump's first line.
async fn restores_backup(release: &Path) {
    let mut cluster = SINGLE.cluster();
    let archive = release.join("backup.tar.gz");
    tar(&["-xzf"], &archive, cluster.directory());
    let node = &cluster.nodes[0];
    let members = format!("--initial-cluster=n1={}", node.peer);
    let mut restore = support::evenkeel(["util", "snapshot", "restore", "backup.db", "--name=n1", &members]);
    let output = run(restore.arg("--data-dir").arg(node.data()).current_dir(cluster.directory()));
    assert!(output.status.success(), "{output:?}");
    cluster.start();
    let recorded = std::fs::read_to_string(release.join("single.txt")).unwrap();
    let found = contents::of(&cluster, 1).await;
    assert_same(found.split_once('\n').unwrap().1, recorded.split_once('\n').unwrap().1, &archive);
    support::rpc::Rpc::to(&cluster.nodes[0].endpoint).ok("Auth/RoleGet", "role: 'recorded'").await;
}

async fn opens_from(case: &Case, kept: &Path) {
    let release = kept.parent().unwrap();
    let mut cluster = case.unpacked(kept);
    if is_among(release, &BEFORE_0_4) {
        cluster.start();
    } else {
        let recorded = std::fs::read_to_string(kept.with_extension("incarnations")).unwrap();
        // A member that ignored the files would report "unknown" too. Only an import begins with that.
        assert!(case.is_imported || !recorded.contains("unknown"), "{}: {recorded}", kept.display());
        assert_eq!(incarnations::start(&mut cluster), recorded, "{}", kept.display());
    }
    let recorded = std::fs::read_to_string(kept.with_extension("txt")).unwrap();
    assert_same(&contents::of(&cluster, case.voters).await, &recorded, kept);
    if case.is_imported {
        assert!(support::page(&cluster.nodes[0].endpoint, "/metrics").contains("\nevenkeel_data_format 3\n"));
    }
    // Only the first release had no roles.
    if !release.ends_with("db28b96") {
        support::rpc::Rpc::to(&cluster.nodes[0].endpoint).ok("Auth/RoleGet", "role: 'recorded'").await;
    }

    writes_on(case, &mut cluster, kept).await;
    // A role raises the data format.
    support::rpc::Rpc::to(&cluster.nodes[0].endpoint).ok("Auth/RoleAdd", "name: 'later'").await;
    writes_on(case, &mut cluster, kept).await;
    for node in &cluster.nodes[..case.voters] {
        support::rpc::Rpc::to(&node.endpoint).ok("Auth/RoleGet", "role: 'later'").await;
    }
}

/// This build writes on, checkpoints too, and opens what both have written.
async fn writes_on(case: &Case, cluster: &mut Cluster, kept: &Path) {
    let mut client = Client::connect([&cluster.nodes[0].endpoint], None).await.unwrap();
    for number in 0..2 * SNAPSHOT_COUNT {
        client.put("later", number.to_string(), None).await.unwrap();
    }
    let later = contents::of(cluster, case.voters).await;
    drop(client);
    for node in &mut cluster.nodes {
        let log = node.killed();
        assert!(!log.contains("applied snapshot"), "{} has its data from another member:\n{log}", node.name);
    }
    cluster.start();
    assert_same(&contents::of(cluster, case.voters).await, &later, kept);
}

fn assert_same(found: &str, expected: &str, kept: &Path) {
    let different = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    assert!(found == expected, "{}: first (found, expected): {different:#?}", kept.display());
}

/// Entries between checkpoints: few, so that the data have a checkpoint, and a log behind it.
const SNAPSHOT_COUNT: usize = 50;

impl Case {
    /// Whether the folder `release` must have this case.
    fn is_recorded_for(&self, release: &Path) -> bool {
        let is_too_early =
            (self.is_imported && is_among(release, &BEFORE_0_3)) || (self.has_deltas && is_among(release, &BEFORE_0_4));
        !is_too_early
    }

    /// Its members with the recorded data directories; not started.
    fn unpacked(&self, kept: &Path) -> Cluster {
        let cluster = self.cluster();
        tar(&["-xzf"], &kept.with_extension("tar.gz"), cluster.directory());
        cluster
    }

    /// Its members, the learner last; not started.
    fn cluster(&self) -> Cluster {
        let mut cluster = Cluster::new(self.voters);
        if self.has_learner {
            cluster.join();
        }
        let peer = |index: usize| format!("http://{}.{}:12380", self.network, index + 1);
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            let known: Vec<String> =
                (0..self.voters.max(index + 1)).map(|at| format!("n{}={}", at + 1, peer(at))).collect();
            node.peer = peer(index);
            node.add(&format!("--listen-peer-urls={}", peer(index)));
            node.add(&format!("--initial-advertise-peer-urls={}", peer(index)));
            node.add(&format!("--initial-cluster={}", known.join(",")));
            // etcd would reject this flag.
            if !self.is_imported {
                node.add(&format!("--release-level={}", self.level));
            }
            node.add(&format!("--snapshot-count={SNAPSHOT_COUNT}"));
        }
        cluster
    }
}

fn tar(options: &[&str], archive: &Path, directory: &Path) {
    let output = run(Command::new("tar").args(options).arg(archive).arg("-C").arg(directory).arg("."));
    assert!(output.status.success(), "{output:?}");
}
