//! Tests that every misconfiguration of `--wal-dir` is rejected and leaves the data unchanged, and that moved
//! directories are told from copies.

use std::fs;
use std::path::{Path, PathBuf};

use super::{backup, refused, said, shell};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, Node, READY, evenkeel, run};

fn point(node: &mut Node, log: impl AsRef<Path>) -> &mut Node {
    node.add(&format!("--wal-dir={}", log.as_ref().display()));
    node
}

/// A member that runs and has a key, and a place for its log.
async fn with_key(is_apart: bool) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::new(1);
    let log = cluster.directory().join("fast");
    if is_apart {
        point(&mut cluster.nodes[0], &log);
    }
    cluster.start();
    Rpc::to(&cluster.nodes[0].endpoint).ok("KV/Put", "key: 'a' value: 'precious'").await;
    (cluster, log)
}

/// Gives the log of that start.
async fn still_has_it(node: &mut Node) -> String {
    node.start();
    node.logged(READY);
    assert!(Rpc::to(&node.endpoint).ok("KV/Range", "key: 'a'").await.contains("precious"));
    node.killed()
}

fn holds_it(dir: &Path) -> bool {
    !shell(&format!("grep -rl precious {dir:?} || true")).is_empty()
}

#[tokio::test]
async fn a_flag_that_is_forgotten_or_changed_and_a_disk_that_is_away_lose_nothing() {
    let (mut cluster, log) = with_key(true).await;
    let node = &mut cluster.nodes[0];
    let away = log.with_extension("away");
    node.kill();
    assert!(holds_it(&log) && !holds_it(node.data()));
    let advice = format!("start the member with --wal-dir={};", log.display());
    refused(point(node, ""), &advice);
    refused(point(node, &away), &advice);
    for (disk, why) in
        [(log.clone(), "mount the disk of --wal-dir"), (node.data().into(), "mount the disk of --data-dir")]
    {
        fs::rename(&disk, &away).unwrap();
        refused(point(node, &log), why);
        fs::create_dir_all(&disk).unwrap();
        refused(node, why);
        fs::remove_dir_all(&disk).unwrap();
        fs::rename(&away, &disk).unwrap();
    }
    still_has_it(node).await;
}

#[tokio::test]
async fn another_members_log_is_left_alone() {
    let (mut one, log) = with_key(true).await;
    let (mut other, others_log) = with_key(true).await;
    let one = &mut one.nodes[0];
    let other = &mut other.nodes[0];
    refused(point(&mut Cluster::new(1).nodes[0], &log), "is not empty");
    other.kill();
    refused(point(other, &log), "start the member with --wal-dir");
    // The wrong disk is mounted.
    shell(&format!("rm -r {others_log:?}; ln -s {log:?} {others_log:?}"));
    refused(point(other, &others_log), "is in use");
    one.kill();
    refused(other, "belongs to member");
    still_has_it(one).await;
}

#[tokio::test]
async fn added_later_it_takes_the_move_that_the_refusal_names_but_a_file_still_starts() {
    let (mut cluster, log) = with_key(false).await;
    let node = &mut cluster.nodes[0];
    let file = log.with_extension("yaml");
    node.kill();
    refused(point(node, &log), "move the WAL");
    let keys: String = node.arguments().iter().map(|flag| flag[2..].replacen('=', ": ", 1) + "\n").collect();
    fs::write(&file, keys).unwrap();
    node.add(&format!("--config-file={}", file.display()));
    let lines = still_has_it(node).await;
    shell(lines.split_once("stopped: ").unwrap().1.split('"').next().unwrap());
    assert!(!still_has_it(node).await.contains("has no effect") && holds_it(&log));
}

#[tokio::test]
async fn a_restore_fills_an_empty_one_or_leaves_it_as_it_was() {
    let (mut cluster, old) = with_key(true).await;
    let file = backup(&cluster).await;
    let damaged = old.with_extension("damaged");
    fs::write(&damaged, "no backup").unwrap();
    let node = &mut cluster.nodes[0];
    node.kill();
    for log in [old.with_extension("new"), node.data().join("log"), node.data().join("member/wal")] {
        node.wipe();
        let restore = |file: &Path, log: &Path| {
            let mut command = evenkeel(["util", "snapshot", "restore", "--data-dir"]);
            command.args([node.data(), file]).arg("--wal-dir").arg(log);
            command
        };
        assert!(!run(&mut restore(&file, &old)).status.success() && holds_it(&old));
        assert!(!run(&mut restore(&damaged, &log)).status.success() && !log.exists());
        said(&mut restore(&file, &log));
        assert!(holds_it(&log));
        still_has_it(point(node, &log)).await;
    }
}

#[tokio::test]
async fn a_restored_member_starts_after_its_directories_were_renamed() {
    // The WAL is inside the data directory, or beside it.
    for wal_of in [|data: &Path| data.join("wal"), |data: &Path| data.with_extension("wal")] {
        let (mut cluster, _) = with_key(false).await;
        let file = backup(&cluster).await;
        let restored = cluster.directory().join("restored");
        let node = &mut cluster.nodes[0];
        node.kill();
        node.wipe();
        let mut restore = evenkeel(["util", "snapshot", "restore", "--data-dir"]);
        said(restore.args([&restored, &file]).arg("--wal-dir").arg(wal_of(&restored)));
        fs::rename(&restored, node.data()).unwrap();
        let wal = wal_of(node.data());
        if !wal.exists() {
            fs::rename(wal_of(&restored), &wal).unwrap();
        }
        still_has_it(point(node, &wal)).await;
        still_has_it(node).await;
    }
}

#[tokio::test]
async fn a_copy_starts_only_with_a_wal_of_its_own() {
    let (mut cluster, log) = with_key(true).await;
    let node = &mut cluster.nodes[0];
    let mut second = Cluster::new(1);
    node.kill();
    let (copy, data, own) = (&mut second.nodes[0], node.data().to_owned(), log.with_extension("copy"));
    shell(&format!("cp -aT {data:?} {:?}", copy.data()));
    refused(copy, "copy the WAL too");
    refused(point(copy, &log), "copy the WAL too");
    // In a container, the original is not visible.
    shell(&format!("mv {data:?} {data:?}.hidden"));
    refused(copy, "copy the WAL too");
    // Release 0.3.0 writes only the guard file.
    shell(&format!("mv {data:?}.hidden {data:?}; rm {log:?}/owner"));
    copy.add("--force-new-cluster");
    refused(copy, "copy the WAL too");
    shell(&format!("cp -a {log:?} {own:?}"));
    let sums = || shell(&format!("cksum {log:?}/*.seg {log:?}/.evenkeel.wal"));
    let before = sums();
    still_has_it(point(copy, &own)).await;
    assert_eq!(sums(), before);
    still_has_it(node).await;
}

#[tokio::test]
async fn moved_directories_are_found_but_an_old_wal_is_not_used() {
    let (mut cluster, log) = with_key(false).await;
    let node = &mut cluster.nodes[0];
    let [new, old] = ["new", "old"].map(|it| log.with_extension(it));
    node.kill();
    let data = node.data().to_owned();
    // `rm DIR/*` has left the guard file of an earlier member behind.
    shell(&format!(
        "mkdir {log:?}; echo 1 >{log:?}/.evenkeel.wal; mv {data:?}/member/wal/* {log:?}; cp -a {log:?} {old:?}"
    ));
    still_has_it(point(node, &log)).await;
    // A move to another file system changes the inode numbers.
    shell(&format!("cp -a {data:?} {new:?}; rm -r {data:?}; mv {new:?} {data:?}"));
    still_has_it(node).await;
    shell(&format!("mkdir {new:?}; mv {log:?}/*.seg {new:?}"));
    refused(point(node, &old), "lacks this member's newest writes");
    still_has_it(point(node, &new)).await;
}
