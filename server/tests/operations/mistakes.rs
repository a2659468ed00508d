//! Operators' mistakes around bootstraps, restores and forced recoveries, with real etcd tools and the last release.

mod restores;

use std::path::Path;
use std::process::Command;

use crate::support::rpc::Rpc;
use crate::support::web::metric;
use crate::support::{Cluster, Node, READY, earlier, evenkeel, program, reference, run, server, until};

const MISMATCH: &str = "cluster incarnation mismatch: a peer's data";
const SUPERSEDED: &str = "evenkeel util resume";
const ADOPTED: &str = "adopted a cluster incarnation";

fn output(command: &mut Command) -> String {
    let output = run(command);
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Repeats a call until it succeeds.
async fn call(node: &Node, name: &str, request: &str) -> String {
    let mut response = Err(String::new());
    until(name, async || {
        response = Rpc::to(&node.endpoint).call(name, request).await;
        response.is_ok()
    })
    .await;
    response.unwrap()
}

async fn put(node: &Node, key: &str) {
    call(node, "KV/Put", &format!("key: '{key}'")).await;
}

async fn term(node: &Node) -> u64 {
    let status = call(node, "Maintenance/Status", "").await;
    let rest = status.split_once("raftTerm:").expect(&status).1.trim_start();
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}

async fn keys(node: &Node) -> String {
    let response = call(node, "KV/Range", r"key: '\0' range_end: '\0'").await;
    Vec::from_iter(response.split('"').skip(1).step_by(2)).join(" ")
}

fn start(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::start);
    nodes.iter_mut().for_each(|node| drop(node.logged(READY)));
}

fn kill(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::kill);
}

#[track_caller]
fn fails_with(node: &mut Node, text: &str) -> String {
    let (status, log) = node.ends();
    assert!(status.code() == Some(1) && log.lines().last().unwrap().contains(text), "{status}: {log}");
    log
}

/// Three members that all have the key `a`.
async fn three(server: &Path) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.nodes.iter_mut().for_each(|node| node.program = server.into());
    cluster.start();
    put(&cluster.nodes[0], "a").await;
    for node in &cluster.nodes {
        assert_eq!(keys(node).await, "a");
    }
    cluster
}

fn copy(from: &Path, to: &Path) {
    output(Command::new("cp").arg("-aT").args([from, to]));
}

#[tokio::test]
async fn a_forced_recovery_needs_an_override_beside_a_leader_and_can_be_reversed() {
    let mut cluster = three(&server()).await;
    let (old, [forced]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    forced.kill();
    forced.add("--force-new-cluster");
    forced.start();
    assert!(!fails_with(forced, "the cluster has a leader").contains(r#""fatal""#), "its directory has data");
    put(&old[0], "b").await;

    forced.add("--force-new-cluster-unchecked");
    forced.start();
    for node in &mut *old {
        assert!(!fails_with(node, SUPERSEDED).contains(r#""fatal""#), "some scripts delete the data after that level");
    }
    assert_eq!(keys(forced).await, "a");
    assert!(0.0 < metric(&forced.endpoint, "/metrics", "evenkeel_incarnation_mismatches_total"));

    forced.kill();
    for node in &mut *old {
        node.start();
        fails_with(node, SUPERSEDED);
        assert!(output(evenkeel(["util", "resume"]).arg(node.data())).contains("can start again"));
    }
    start(old);
    assert_eq!(keys(&old[0]).await, "a b");
}

#[tokio::test]
async fn members_on_empty_directories_neither_overwrite_nor_stop_the_one_with_data() {
    let mut cluster = three(&server()).await;
    kill(&mut cluster.nodes);
    let (empty, [intact]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    empty.iter().for_each(Node::wipe);
    start(empty);
    put(&empty[0], "b").await;
    intact.start();
    intact.logged(MISMATCH);
    empty[0].logged(MISMATCH);
    assert!(0.0 < metric(&intact.endpoint, "/metrics", "evenkeel_incarnation_mismatches_total"));
    kill(&mut cluster.nodes);
    let status = output(evenkeel(["util", "status"]).args(cluster.nodes.iter().map(Node::data)));
    assert!(status.contains("different clusters or incarnations"), "{status}");
    cluster.nodes[2].add("--force-new-cluster");
    start(&mut cluster.nodes[2..]);
    assert_eq!(keys(&cluster.nodes[2]).await, "a");
}

#[tokio::test]
async fn a_restore_with_etcdutl_replaces_the_cluster_only_once_it_has_a_quorum() {
    let (Some(etcdctl), Some(etcdutl)) = (reference("etcdctl"), reference("etcdutl")) else { return };
    let mut cluster = three(&server()).await;
    let file = cluster.directory().join("backup");
    output(program(&etcdctl, ["--endpoints", &cluster.nodes[0].endpoint, "snapshot", "save"]).arg(&file));
    let restore = |node: &mut Node| {
        node.kill();
        node.wipe();
        let is_shared = |flag: &&String| ["--name", "--data-dir", "--initial-"].iter().any(|it| flag.starts_with(it));
        output(program(&etcdutl, ["snapshot", "restore"]).arg(&file).args(node.arguments().iter().filter(is_shared)));
        node.start();
    };
    restore(&mut cluster.nodes[0]);
    cluster.nodes.iter_mut().for_each(|node| drop(node.logged(MISMATCH)));
    put(&cluster.nodes[2], "b").await;
    restore(&mut cluster.nodes[1]);
    fails_with(&mut cluster.nodes[2], SUPERSEDED);
    assert_eq!(keys(&cluster.nodes[0]).await, "a");
}

#[tokio::test]
async fn an_empty_member_does_not_bootstrap_beside_etcd_or_a_cluster_with_other_ids() {
    let Some(etcd) = reference("etcd") else { return };
    for (peers, token) in [(etcd, "etcd-cluster"), (server(), "other")] {
        let mut cluster = three(&peers).await;
        let node = &mut cluster.nodes[2];
        node.kill();
        node.wipe();
        node.program = server();
        node.add(&format!("--initial-cluster-token={token}"));
        node.start();
        fails_with(node, "has already been bootstrapped");
        // These are the flags of kubeadm's first node.
        node.add("--name=first");
        // With TLS settings it listens for longer, which a busy machine needs.
        node.add("--peer-auto-tls");
        node.add(&format!("--initial-cluster=first={}", node.peer));
        node.start();
        fails_with(node, "has already been bootstrapped");
    }
}

#[tokio::test]
async fn at_most_one_of_two_members_that_are_forced_together_serves() {
    let mut cluster = three(&server()).await;
    kill(&mut cluster.nodes);
    let forced = &mut cluster.nodes[..2];
    for node in &mut *forced {
        node.add("--force-new-cluster");
        node.start();
    }
    until("one of them exits", async || forced.iter_mut().any(|node| !node.is_running())).await;
    let logs = Vec::from_iter(forced.iter_mut().filter_map(|node| (!node.is_running()).then(|| node.ends().1)));
    assert!(logs.iter().any(|log| !log.contains(READY) && log.contains("was recovered")), "{logs:?}");
}

#[tokio::test]
async fn a_copy_made_of_hard_links_is_not_forced() {
    let mut cluster = three(&server()).await;
    let mut spare = Cluster::new(1);
    kill(&mut cluster.nodes);
    output(Command::new("cp").arg("-alT").args([cluster.nodes[0].data(), spare.nodes[0].data()]));
    spare.nodes[0].add("--force-new-cluster");
    spare.nodes[0].start();
    fails_with(&mut spare.nodes[0], "hard links");
    cluster.start();
    assert_eq!(keys(&cluster.nodes[0]).await, "a");
}

#[tokio::test]
async fn an_outdated_member_that_completes_a_quorum_is_not_forced() {
    let mut cluster = three(&server()).await;
    cluster.nodes[0].kill();
    put(&cluster.nodes[1], "b").await;
    cluster.nodes[2].kill();
    cluster.nodes[0].add("--force-new-cluster");
    cluster.nodes[0].start();
    fails_with(&mut cluster.nodes[0], "has newer data");
}

#[tokio::test]
async fn a_copy_at_other_urls_runs_only_as_a_cluster_of_its_own() {
    let mut cluster = three(&server()).await;
    let mut spare = Cluster::new(1);
    cluster.nodes[2].kill();
    copy(cluster.nodes[2].data(), spare.nodes[0].data());
    start(&mut cluster.nodes[2..]);
    spare.nodes[0].start();
    fails_with(&mut spare.nodes[0], "two processes must not run as one member");
    spare.nodes[0].add("--force-new-cluster");
    spare.start();
    put(&spare.nodes[0], "b").await;
    put(&cluster.nodes[2], "c").await;
    assert_eq!([keys(&spare.nodes[0]).await, keys(&cluster.nodes[0]).await], ["a b", "a c"]);
}

#[tokio::test]
async fn a_majority_on_old_copies_does_not_overwrite_the_member_that_returns() {
    let mut cluster = three(&server()).await;
    let copies = ["copy1", "copy2"].map(|name| cluster.directory().join(name));
    kill(&mut cluster.nodes);
    cluster.nodes.iter().zip(&copies).for_each(|(node, to)| copy(node.data(), to));
    cluster.start();
    put(&cluster.nodes[2], "b").await;
    kill(&mut cluster.nodes[..2]);
    let newest_term = term(&cluster.nodes[2]).await;
    cluster.nodes[2].terminate();
    for (node, from) in cluster.nodes.iter_mut().zip(&copies) {
        node.wipe();
        copy(from, node.data());
    }
    start(&mut cluster.nodes[..2]);
    // With a higher term, the third member would become the leader, and these two would stop instead.
    while term(&cluster.nodes[0]).await < newest_term {
        kill(&mut cluster.nodes[..2]);
        start(&mut cluster.nodes[..2]);
    }
    put(&cluster.nodes[0], "c").await;
    cluster.nodes[2].start();
    fails_with(&mut cluster.nodes[2], "the leader lacks entries");
    kill(&mut cluster.nodes[..2]);
    cluster.nodes[2].add("--force-new-cluster");
    start(&mut cluster.nodes[2..]);
    assert_eq!(keys(&cluster.nodes[2]).await, "a b");
}

#[tokio::test]
async fn three_members_refuse_copies_over_their_directories_until_all_accept_the_loss() {
    let mut cluster = three(&server()).await;
    let copies = ["copy1", "copy2", "copy3"].map(|name| cluster.directory().join(name));
    kill(&mut cluster.nodes);
    cluster.nodes.iter().zip(&copies).for_each(|(node, to)| copy(node.data(), to));
    cluster.nodes.iter_mut().for_each(|node| node.add("--snapshot-count=2"));
    cluster.start();
    for _ in 0..10 {
        call(&cluster.nodes[0], "KV/DeleteRange", "key: 'a'").await;
    }
    cluster.nodes.iter_mut().for_each(|node| drop(node.logged("saved snapshot to disk")));
    kill(&mut cluster.nodes);
    for (node, from) in cluster.nodes.iter_mut().zip(&copies) {
        copy(from, node.data());
        node.start();
        fails_with(node, "an older copy was probably written over this directory");
        assert!(!run(evenkeel(["util", "accept-loss"]).arg(node.data())).status.success());
        output(evenkeel(["util", "accept-loss", "--force"]).arg(node.data()));
    }
    cluster.start();
    for node in &cluster.nodes {
        assert_eq!(keys(node).await, "a");
    }
}

#[tokio::test]
async fn the_old_members_stop_when_they_meet_one_that_was_restored_from_a_salvaged_file() {
    let mut cluster = three(&server()).await;
    let file = cluster.directory().join("salvaged");
    kill(&mut cluster.nodes);
    let (old, [new]) = cluster.nodes.split_at_mut(2) else { unreachable!() };
    output(evenkeel(["util", "salvage", "--output"]).args([&file, new.data()]));
    new.wipe();
    let flag = |name: &str| new.arguments().iter().find_map(|it| it.strip_prefix(name)).unwrap().to_owned();
    let name = flag("--name=");
    let url = flag("--initial-advertise-peer-urls=");
    let members = format!("--initial-cluster={name}={url}");
    let flags = ["--name", &name, "--initial-advertise-peer-urls", &url, &members, "--data-dir"];
    output(evenkeel(["util", "snapshot", "restore"]).arg(&file).args(flags).arg(new.data()));
    new.start();
    assert_eq!(keys(new).await, "a");
    old.iter_mut().for_each(Node::start);
    old.iter_mut().for_each(|node| drop(fails_with(node, SUPERSEDED)));
}

#[tokio::test]
async fn a_member_without_its_checkpoint_is_not_told_that_its_directory_is_empty() {
    let mut cluster = three(&server()).await;
    let node = &mut cluster.nodes[0];
    node.kill();
    let path = node.data().join("member/checkpoint");
    let aside = node.data().with_extension("checkpoint");
    std::fs::rename(&path, &aside).unwrap();
    node.start();
    assert!(!fails_with(node, "checkpoint").contains("is empty"));
    copy(&aside, &path);
    node.start();
    assert_eq!(keys(node).await, "a");
}

/// Restarts the members one at a time with another build.
fn roll(nodes: &mut [Node], server: &Path) {
    for node in nodes.chunks_mut(1) {
        node[0].terminate();
        node[0].program = server.into();
        start(node);
    }
}

#[tokio::test]
async fn a_member_that_is_rolled_back_during_a_snapshot_gets_one_that_it_can_read() {
    let Some(old) = earlier::server() else { return };
    let mut cluster = Cluster::new(3);
    for flag in ["--snapshot-count=5", "--snapshot-catchup-entries=1", "--snapshot-transfer-rate=100000"] {
        cluster.nodes.iter_mut().for_each(|node| node.add(flag));
    }
    cluster.start();
    let [first, second, lagging] = &mut cluster.nodes[..] else { unreachable!() };
    lagging.kill();
    for _ in 0..30 {
        call(first, "KV/Put", &format!("key: 'a' value: '{}'", "v".repeat(10_000))).await;
    }
    put(first, "a").await;
    let leader = if metric(&first.endpoint, "/metrics", "etcd_server_is_leader") == 1.0 { first } else { second };
    lagging.start();
    leader.logged("sending database snapshot");
    lagging.kill();
    lagging.program = old;
    lagging.start();
    lagging.logged(READY);
    assert_eq!(keys(lagging).await, "a");
}

#[tokio::test]
async fn an_upgrade_a_rollback_a_forced_recovery_and_a_second_upgrade_keep_one_cluster() {
    let Some(old) = earlier::server() else { return };
    let lacks_incarnations = earlier::is_before_0_4(&old);
    let mut cluster = three(&old).await;
    roll(&mut cluster.nodes, &server());
    until("all adopt an incarnation", async || {
        cluster.nodes.iter().all(|it| it.data().join("member/incarnation.copy").exists())
    })
    .await;
    put(&cluster.nodes[0], "b").await;
    roll(&mut cluster.nodes, &old);
    put(&cluster.nodes[0], "c").await;

    kill(&mut cluster.nodes);
    let mut lost = cluster.nodes.split_off(1);
    cluster.nodes[0].add("--force-new-cluster");
    cluster.start();
    cluster.nodes[0].add("--force-new-cluster=false");
    let (added, data) = (cluster.join(), cluster.directory().join("added"));
    cluster.nodes[added].add(&format!("--data-dir={}", data.display()));
    cluster.nodes[added].program = old;
    call(&cluster.nodes[0], "Cluster/MemberAdd", &format!("peer_urls: '{}'", cluster.nodes[added].peer)).await;
    start(&mut cluster.nodes[added..]);
    put(&cluster.nodes[added], "d").await;

    roll(&mut cluster.nodes, &server());
    for node in &mut lost {
        node.program = server();
        node.start();
    }
    // A recovery by such a release keeps the incarnation, and only removes the other members.
    let reason = if lacks_incarnations { "permanently removed" } else { SUPERSEDED };
    lost.iter_mut().for_each(|node| assert!(node.ends().1.contains(reason)));
    assert_eq!(keys(&cluster.nodes[added]).await, "a b c d");
    assert_eq!(cluster.nodes[added].killed().contains(ADOPTED), lacks_incarnations);
}

#[tokio::test]
async fn founders_may_start_late_and_with_different_releases() {
    let Some(old) = earlier::server() else { return };
    for first in [old.clone(), server()] {
        let mut cluster = Cluster::new(3);
        (cluster.nodes[0].program, cluster.nodes[1].program) = (first, old.clone());
        start(&mut cluster.nodes[..2]);
        put(&cluster.nodes[0], "a").await;
        roll(&mut cluster.nodes[..2], &server());
        start(&mut cluster.nodes[2..]);
        assert_eq!(keys(&cluster.nodes[2]).await, "a");
        cluster.nodes.iter_mut().for_each(|node| assert!(!node.killed().contains(MISMATCH)));
    }
}

#[tokio::test]
async fn an_empty_first_member_is_not_overwritten_by_its_old_cluster_of_the_last_release() {
    let Some(old) = earlier::server() else { return };
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].program = old.clone();
    cluster.nodes[0].add("--strict-reconfig-check=false");
    cluster.start();
    for _ in 0..2 {
        let added = cluster.join();
        cluster.nodes[added].program = old.clone();
        call(&cluster.nodes[0], "Cluster/MemberAdd", &format!("peer_urls: '{}'", cluster.nodes[added].peer)).await;
        start(&mut cluster.nodes[added..]);
    }
    kill(&mut cluster.nodes);
    let (first, others) = cluster.nodes.split_at_mut(1);
    first[0].wipe();
    first[0].program = server();
    start(first);
    put(&first[0], "a").await;
    start(others);
    put(&others[0], "b").await;
    first[0].logged(MISMATCH);
    assert_eq!(keys(&first[0]).await, "a");
}
