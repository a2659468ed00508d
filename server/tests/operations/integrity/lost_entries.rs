//! Tests in which a member's disk loses entries that the member has acknowledged.

use std::process::Command;

use super::*;

/// Three members that are all down. Only the first two have the key `acknowledged`, and the second one's copy is corrupt.
async fn corrupt_on_a_bare_majority(stop: fn(&mut Node)) -> Cluster {
    let mut cluster = filled(3, "--election-timeout=500").await;
    let leader = leader(&cluster);
    cluster.nodes.swap(0, leader);
    cluster.nodes[2].kill();
    rpc(&cluster.nodes[0]).ok("KV/Put", &format!("key: 'acknowledged' value: '{}'", value("acknowledged"))).await;
    cluster.nodes[..2].iter_mut().rev().for_each(stop);
    spoil(&cluster.nodes[1], "acknowledged");
    cluster
}

#[tokio::test]
async fn a_member_with_a_corrupt_last_write_does_not_elect_a_leader_that_lacks_it() {
    for stop in [Node::kill, |node: &mut Node| drop(node.terminate())] {
        let mut cluster = corrupt_on_a_bare_majority(stop).await;
        // The second start shows that the loss is remembered after the WAL has been repaired.
        cluster.nodes[1].start();
        cluster.nodes[1].logged("the other members will resend any committed entries");
        cluster.nodes[1].logged("votes only for a member that has them");
        cluster.nodes[1].kill();
        cluster.nodes[1..].iter_mut().for_each(Node::start);
        for node in &mut cluster.nodes[1..] {
            node.logged("this member has no quorum");
        }
        cluster.nodes[0].start();
        for node in &mut cluster.nodes {
            node.logged(READY);
            assert_eq!(has(node, "acknowledged").await, Ok(true));
            assert!(files(node, "wal", ".damaged").is_empty(), "the member keeps its ID and its files");
        }
    }
}

#[tokio::test]
async fn a_single_member_refuses_a_corrupt_last_write_until_the_loss_is_accepted() {
    for is_killed in [false, true] {
        let mut cluster = filled(1, "").await;
        let node = &mut cluster.nodes[0];
        if is_killed {
            end_file_covers(node, "last").await;
            node.kill();
        } else {
            node.terminate();
        }
        spoil(node, "last");
        node.start();
        let (status, log) = node.ends();
        let named = ["wal/0000000000000001.seg", "this affects entr", "evenkeel util check"];
        assert!(status.code() == Some(1) && named.iter().all(|text| log.contains(text)), "{log}");
        let advice = offline::util(&["check", node.data().to_str().unwrap()], 1).0;
        assert!(advice.contains("evenkeel util accept-loss"), "{advice}");
        let accepted = offline::json(node, &["accept-loss"], 0);
        assert!(
            accepted["revision"] == 4 && accepted["lostEntries"]["first"] == accepted["lostEntries"]["last"],
            "{accepted}"
        );
        assert_eq!(offline::json(node, &["accept-loss"], 0)["changed"], false);
        start(node);
        assert_eq!((has(node, "c").await, has(node, "last").await), (Ok(true), Ok(false)));
    }
}

#[tokio::test]
async fn a_wal_that_lacks_values_of_the_checkpoint_is_refused_even_if_its_end_file_matches() {
    let mut cluster = filled(1, "--snapshot-count=2").await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    let older = [files(node, "wal", ".seg").remove(0), node.data().join("member/wal-end")]
        .map(|path| (std::fs::read(&path).unwrap(), path));
    start(node);
    rpc(node).ok("KV/Put", &format!("key: 'new' value: '{}'", value("new"))).await;
    // The second checkpoint from now has begun after the put.
    for _ in 0..2 {
        let before = files(node, "checkpoint", ".ckpt").pop();
        until("there is a new checkpoint", async || {
            rpc(node).ok("Lease/LeaseGrant", "TTL: 999").await;
            before < files(node, "checkpoint", ".ckpt").pop()
        })
        .await;
    }
    node.terminate();
    older.iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    node.start();
    let (status, log) = node.ends();
    assert!(status.code() == Some(1) && log.contains("the checkpoint has 1 values that were written later"), "{log}");
    assert!(older.iter().all(|(bytes, path)| std::fs::read(path).unwrap() == *bytes), "the WAL was changed");
}

#[tokio::test]
async fn a_copy_that_was_written_over_a_newer_directory_is_intact_once_the_loss_is_accepted() {
    let mut cluster = filled(1, "--snapshot-count=2").await;
    let copy = cluster.directory().join("copy");
    let node = &mut cluster.nodes[0];
    rpc(node).ok("Auth/RoleAdd", "name: 'early'").await;
    node.terminate();
    assert!(support::run(Command::new("cp").arg("-a").arg(node.data()).arg(&copy)).status.success());
    for changes_roles in [false, true] {
        start(node);
        if changes_roles {
            rpc(node).ok("Auth/RoleDelete", "role: 'early'").await;
        }
        for _ in 0..3 {
            let before = files(node, "checkpoint", ".ckpt").pop();
            until("there is a new checkpoint", async || {
                // Without a put, the newer checkpoint lacks no value.
                match changes_roles {
                    true => rpc(node).ok("KV/DeleteRange", "key: 'c'").await,
                    false => rpc(node).ok("KV/Put", &format!("key: 'new' value: '{}'", value("new"))).await,
                };
                before < files(node, "checkpoint", ".ckpt").pop()
            })
            .await;
        }
        node.terminate();
        assert!(support::run(Command::new("cp").arg("-aT").arg(&copy).arg(node.data())).status.success());
        node.start();
        let (status, log) = node.ends();
        assert!(!status.success() && log.contains("an older copy was probably written over"), "{log}");
        let announced = offline::json(node, &["check"], 1)["lostEntries"].clone();
        let accepted = if changes_roles {
            offline::util(&["accept-loss", node.data().to_str().unwrap()], 1);
            offline::json(node, &["accept-loss", "--force"], 0)
        } else {
            offline::json(node, &["accept-loss"], 0)
        };
        assert!(announced.is_object() && accepted["lostEntries"] == announced, "{accepted}");
        assert_eq!(offline::json(node, &["check"], 0)["verdict"], "intact");
        start(node);
        assert_eq!((has(node, "c").await, has(node, "new").await), (Ok(true), Ok(false)));
        node.terminate();
    }
    let mut other = filled(1, "--snapshot-count=100000").await;
    other.nodes[0].kill();
    assert!(support::run(Command::new("cp").arg("-aT").arg(other.nodes[0].data()).arg(node.data())).status.success());
    offline::util(&["accept-loss", "--force", node.data().to_str().unwrap()], 1);
}

#[tokio::test]
async fn a_follower_that_is_rolled_back_is_repaired_and_both_sides_say_so() {
    let mut cluster = filled(3, "--election-timeout=5000").await;
    let leader = leader(&cluster);
    let copy = cluster.directory().join("copy");
    cluster.nodes.swap(0, leader);
    let [leader, follower, other] = &mut cluster.nodes[..] else { unreachable!() };
    follower.terminate();
    assert!(support::run(Command::new("cp").arg("-a").arg(follower.data()).arg(&copy)).status.success());
    start(follower);
    // Without the third member, the put succeeds only after the follower has acknowledged it.
    other.kill();
    rpc(follower).ok("KV/Put", &format!("key: 'new' value: '{}'", value("new"))).await;
    start(other);
    follower.terminate();
    follower.wipe();
    std::fs::rename(copy, follower.data()).unwrap();
    follower.start();
    follower.logged("this member has lost entries that it had acknowledged");
    leader.logged("a member has lost entries that it had acknowledged");
    follower.logged(READY);
    assert_eq!(has(follower, "new").await, Ok(true));
    until("the repair is counted", async || metric(follower, "evenkeel_repairs_total") == 1.0).await;
}

/// Returns a cluster whose first two members have elected a leader without the key `lost`, because one of them was rolled back.
/// The third member has applied that key, and has just stopped for that reason.
async fn with_a_write_lost_by_a_rollback() -> Cluster {
    let mut cluster = filled(3, "--election-timeout=500").await;
    let leader = leader(&cluster);
    let copy = cluster.directory().join("copy");
    cluster.nodes.swap(2, leader);
    let [rolled_back, lagging, witness] = &mut cluster.nodes[..] else { unreachable!() };
    rolled_back.terminate();
    assert!(support::run(Command::new("cp").arg("-a").arg(rolled_back.data()).arg(&copy)).status.success());
    start(rolled_back);
    lagging.kill();
    rpc(witness).ok("KV/Put", &format!("key: 'lost' value: '{}'", value("lost"))).await;
    let lost_term = metric(witness, "evenkeel_raft_term");
    witness.pause();
    rolled_back.kill();
    rolled_back.wipe();
    std::fs::rename(copy, rolled_back.data()).unwrap();
    lagging.start();
    start(rolled_back);
    rpc(rolled_back).ok("KV/Put", &format!("key: 'new' value: '{}'", value("new"))).await;
    // If there was an election after the copy, the witness could still lead, and would stop the others.
    // Each restart raises the term.
    for _ in metric(rolled_back, "evenkeel_raft_term") as u64..=lost_term as u64 {
        lagging.kill();
        rolled_back.kill();
        lagging.start();
        start(rolled_back);
    }
    witness.resume();
    for _ in 0..2 {
        let (status, log) = witness.ends();
        assert!(status.code() == Some(1) && log.contains("the leader lacks entries that this member has committed"));
        witness.start();
    }
    witness.ends();
    cluster
}

#[tokio::test]
async fn a_member_whose_committed_entries_the_leader_lacks_stops_and_can_be_replaced() {
    let mut cluster = with_a_write_lost_by_a_rollback().await;
    let witness = &mut cluster.nodes[2];
    witness.wipe();
    witness.add("--initial-cluster-state=existing");
    witness.add("--replace");
    start(witness);
    until("the member has the new write", async || has(witness, "new").await == Ok(true)).await;
    assert_eq!(has(witness, "lost").await, Ok(false));
}

#[tokio::test]
async fn a_member_whose_committed_entries_the_leader_lacks_keeps_them_for_a_new_cluster() {
    let mut cluster = with_a_write_lost_by_a_rollback().await;
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let dirs = Vec::from_iter(cluster.nodes.iter().map(|node| node.data().to_str().unwrap()));
    let (table, _) = offline::util(&[&["status"], &dirs[..]].concat(), 0);
    assert!(
        table.contains(&format!("the history in {} has diverged", dirs[2])) && !table.contains("Newest"),
        "{table}"
    );
    let witness = &mut cluster.nodes[2];
    let report = offline::json(witness, &["check"], 1);
    assert_eq!(report["verdict"], "cannot start");
    assert!(report["advice"].as_str().unwrap().contains("may hold the only copy of acknowledged writes"));
    assert!(offline::json(witness, &["status"], 0)["problem"].as_str().unwrap().contains("the leader lacks entries"));
    let (_, error) = offline::util(&["accept-loss", witness.data().to_str().unwrap()], 1);
    assert!(error.contains("the leader lacks entries"), "{error}");
    witness.add("--force-new-cluster");
    start(witness);
    witness.add("--force-new-cluster=false");
    restart(witness);
    assert_eq!((has(witness, "lost").await, has(witness, "new").await), (Ok(true), Ok(false)));
}

#[tokio::test]
async fn etcd_exits_without_harm_on_our_directories() {
    let Some(etcd) = support::reference("etcd") else { return };
    let mut cluster = Cluster::new(1);
    let wal = cluster.directory().join("wal");
    let elsewhere = cluster.directory().join("elsewhere");
    let node = &mut cluster.nodes[0];
    node.add(&format!("--wal-dir={}", wal.display()));
    start(node);
    rpc(node).ok("KV/Put", &format!("key: 'a' value: '{}'", value("a"))).await;
    node.terminate();
    // As in a directory of a release that had no guard.
    std::fs::remove_file(node.data().join("member/snap")).unwrap();
    start(node);
    node.terminate();
    for data in [elsewhere, node.data().to_owned()] {
        let ours = std::mem::replace(&mut node.program, etcd.clone());
        node.add(&format!("--data-dir={}", data.display()));
        node.start();
        assert!(!node.ends().0.success());
        node.program = ours;
    }
    start(node);
    assert_eq!(has(node, "a").await, Ok(true));
}
