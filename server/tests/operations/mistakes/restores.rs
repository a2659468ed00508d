//! Restores beside the old cluster, and empty members beside members with data.

use std::path::{Path, PathBuf};

use super::{SUPERSEDED, call, fails_with, keys, kill, output, put, start, three};
use crate::support::{Cluster, Node, READY, evenkeel, program, reference, run, server};

const WAITS: &str = "this restored member waits";
const EXISTING: &str = "--initial-cluster-state=existing";

/// Three members with the key `a`, and a snapshot file of them.
async fn backed_up() -> Option<(Cluster, PathBuf)> {
    let etcdctl = reference("etcdctl")?;
    let cluster = three(&server()).await;
    let file = cluster.directory().join("backup");
    output(program(&etcdctl, ["--endpoints", &cluster.nodes[0].endpoint, "snapshot", "save"]).arg(&file));
    Some((cluster, file))
}

/// The flags that restore the node as a member of its `--initial-cluster`.
fn as_member(node: &Node) -> Vec<String> {
    let is_shared =
        |flag: &&String| ["--name", "--initial-advertise", "--initial-cluster="].iter().any(|it| flag.starts_with(it));
    node.arguments().iter().filter(is_shared).cloned().collect()
}

/// The flags that restore the node as the only member.
fn alone(node: &Node) -> Vec<String> {
    [as_member(node), vec![format!("--initial-cluster={}={}", node.name, node.peer)]].concat()
}

fn restore(node: &Node, file: &Path, flags: &[String]) {
    _ = std::fs::remove_dir_all(node.data());
    let members = flags.iter().rfind(|flag| flag.starts_with("--initial-cluster="));
    let others = flags.iter().filter(|flag| !flag.starts_with("--initial-cluster="));
    output(
        evenkeel(["util", "snapshot", "restore"])
            .arg(file)
            .args(others.chain(members))
            .arg("--data-dir")
            .arg(node.data()),
    );
}

#[tokio::test]
async fn a_restored_member_waits_until_the_old_quorum_is_gone() {
    let Some((mut cluster, file)) = backed_up().await else { return };
    let (old, [new]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    new.kill();
    restore(new, &file, &alone(new));
    new.start();
    new.logged(WAITS);
    put(&old[0], "b").await;
    old[0].kill();
    fails_with(&mut old[1], SUPERSEDED);
    assert_eq!(keys(new).await, "a");
}

#[tokio::test]
async fn a_restored_member_waits_for_members_that_joined_after_its_file_was_saved() {
    let Some(etcdctl) = reference("etcdctl") else { return };
    let mut cluster = Cluster::serving(1);
    let file = cluster.directory().join("backup");
    put(&cluster.nodes[0], "a").await;
    output(program(&etcdctl, ["--endpoints", &cluster.nodes[0].endpoint, "snapshot", "save"]).arg(&file));
    cluster.join();
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    call(first, "Cluster/MemberAdd", &format!("peer_urls: '{}'", second.peer)).await;
    start(std::slice::from_mut(second));
    first.kill();
    restore(first, &file, &alone(first));
    first.start();
    first.logged(WAITS);
    second.kill();
    first.logged(READY);
    assert_eq!(keys(first).await, "a");
}

#[tokio::test]
async fn the_operator_can_let_a_member_start_that_was_restored_without_flags() {
    let Some((mut cluster, file)) = backed_up().await else { return };
    let (old, [new]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    new.kill();
    restore(new, &file, &[]);
    new.start();
    new.logged(WAITS);
    new.kill();
    assert!(output(evenkeel(["util", "resume"]).arg(new.data())).contains("no longer waits"));
    new.start();
    old.iter_mut().for_each(|node| drop(fails_with(node, SUPERSEDED)));
    assert_eq!(keys(new).await, "a");
}

#[tokio::test]
async fn a_rehearsal_serves_at_once_and_stops_nobody_when_its_machine_is_added() {
    let Some((mut cluster, file)) = backed_up().await else { return };
    cluster.join();
    let (old, [spare]) = cluster.nodes.split_at_mut(3) else { unreachable!() };
    restore(spare, &file, &alone(spare));
    start(std::slice::from_mut(spare));
    call(&old[0], "Cluster/MemberAdd", &format!("peer_urls: '{}' isLearner: true", spare.peer)).await;
    old.iter_mut().for_each(|node| drop(node.logged("cluster incarnation mismatch: a peer's data")));
    put(&old[0], "b").await;
    assert!(old.iter_mut().all(Node::is_running));
    assert_eq!(keys(spare).await, "a");
}

#[tokio::test]
async fn a_rehearsal_stops_nobody_when_a_member_is_given_its_url() {
    let Some((mut cluster, file)) = backed_up().await else { return };
    cluster.join();
    let (old, [spare]) = cluster.nodes.split_at_mut(3) else { unreachable!() };
    restore(spare, &file, &alone(spare));
    start(std::slice::from_mut(spare));
    let id = evenkeel::boot::member_id(std::slice::from_ref(&old[2].peer), "etcd-cluster");
    call(&old[0], "Cluster/MemberUpdate", &format!("ID: {id} peer_urls: '{}'", spare.peer)).await;
    old[..2].iter_mut().for_each(|node| drop(node.logged("cluster incarnation mismatch: a peer's data")));
    put(&old[0], "b").await;
    assert!(old.iter_mut().all(Node::is_running));
}

#[tokio::test]
async fn empty_members_do_not_bootstrap_beside_a_restored_one_but_join_it() {
    let Some(etcdutl) = reference("etcdutl") else { return };
    for with_etcdutl in [false, true] {
        let Some((mut cluster, file)) = backed_up().await else { return };
        kill(&mut cluster.nodes);
        cluster.nodes.iter().for_each(Node::wipe);
        let ([restored], empty) = cluster.nodes.split_at_mut(1) else { unreachable!() };
        if with_etcdutl {
            let mut command = program(&etcdutl, ["snapshot", "restore"]);
            output(command.arg(&file).args(as_member(restored)).arg("--data-dir").arg(restored.data()));
        } else {
            restore(restored, &file, &as_member(restored));
        }
        restored.start();
        restored.logged("opened the data directory");
        for node in &mut *empty {
            node.start();
            fails_with(node, "--initial-cluster-state existing");
        }
        for node in empty {
            node.add(EXISTING);
            node.start();
            node.logged(READY);
            assert_eq!(keys(node).await, "a");
        }
    }
}

#[tokio::test]
async fn a_member_that_has_lost_its_volume_and_starts_first_can_be_replaced() {
    let mut cluster = three(&server()).await;
    kill(&mut cluster.nodes);
    let (intact, [lost]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    lost.wipe();
    lost.start();
    lost.logged("waits until a quorum has recorded its start");
    start(intact);
    fails_with(lost, "its data directory counts as empty");
    let checked = run(evenkeel(["util", "check"]).arg(lost.data()));
    assert!(String::from_utf8_lossy(&checked.stdout).contains("counts as empty"), "{checked:?}");
    lost.start();
    fails_with(lost, "has already been bootstrapped, but its data directory is empty");
    lost.add(EXISTING);
    lost.add("--replace");
    start(&mut cluster.nodes[2..]);
    put(&cluster.nodes[0], "b").await;
    assert_eq!(keys(&cluster.nodes[2]).await, "a b");
}

#[tokio::test]
async fn a_removed_member_that_is_restored_again_learns_of_its_removal() {
    let Some((mut cluster, file)) = backed_up().await else { return };
    kill(&mut cluster.nodes);
    cluster.nodes.iter().for_each(|node| restore(node, &file, &as_member(node)));
    start(&mut cluster.nodes);
    let (others, [removed]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    let id = evenkeel::boot::member_id(std::slice::from_ref(&removed.peer), "etcd-cluster");
    call(&others[0], "Cluster/MemberRemove", &format!("ID: {id}")).await;
    removed.ends();
    restore(removed, &file, &as_member(removed));
    removed.start();
    let (status, log) = removed.ends();
    assert!(status.success() && log.contains("permanently removed from the cluster"), "{status}: {log}");
}
