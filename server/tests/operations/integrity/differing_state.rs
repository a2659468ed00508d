//! Tests in which a member's state diverges from that of the other members although all checksums are valid, as after a
//! bug or a bit flip in memory.

use std::sync::Arc;

use evenkeel::disk::checkpoint;
use evenkeel::member::Ids;
use evenkeel::state::from_wire;
use evenkeel::state::lookup::NoValues;
use evenkeel_mvcc::Command;
use evenkeel_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use evenkeel_raft::Mutants;
use evenkeel_storage::Disk;
use evenkeel_storage::checkpoint::stored_identity;
use evenkeel_storage::real::RealDisk;

use super::*;

const DIFFERS: &str = "found data inconsistency with peers";

/// Stops the member, and deletes a key in its checkpoint.
async fn diverge(node: &mut Node, key: &'static str) {
    let delete = from_wire::delete_range(&DeleteRangeRequest { key: key.into(), ..Default::default() });
    diverge_by(node, Command::DeleteRange(delete)).await;
}

/// Stops the member, and applies a command to its checkpoint.
async fn diverge_by(node: &mut Node, command: Command) {
    let index = |path: &PathBuf| u64::from_str_radix(path.file_stem().unwrap().to_str().unwrap(), 16).unwrap() as f64;
    let applied = metric(node, "etcd_server_proposals_applied_total");
    until("a checkpoint has the key", async || {
        rpc(node).ok("KV/Put", "key: 'more'").await;
        files(node, "checkpoint", ".ckpt").iter().any(|path| applied <= index(path))
    })
    .await;
    node.terminate();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(node.data().join("member"), false).unwrap());
    let identity = stored_identity(&*disk).await.unwrap().unwrap();
    let mut found = checkpoint::newest(&disk, identity, Mutants::NONE).await.unwrap().unwrap();
    let (index, term) = found.state.store.applied();
    let Ok(outcome) = found.state.store.apply(index + 1, term, &command, &NoValues);
    assert!(outcome.events.is_some());
    found.state.store.misname(index, term);
    let ids = Ids { cluster: identity.cluster_id, member: identity.member_id };
    checkpoint::write_initial(&disk, ids, &found.state, found.start).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn found_at_the_start_it_is_never_served_and_is_replaced_under_load() {
    let mut cluster = filled(3, "--snapshot-count=5").await;
    diverge(&mut cluster.nodes[2], "a").await;
    let writer = rpc(&cluster.nodes[0]);
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let load = tokio::spawn(async move {
        while stopped.try_recv().is_err() {
            writer.ok("KV/Put", "key: 'load' value: 'v'").await;
        }
    });
    let node = &mut cluster.nodes[2];
    node.start();
    node.logged(DIFFERS);
    until("it serves", async || {
        has(node, "a").await.inspect(|has| assert!(has, "it served its damaged state")).is_ok()
    })
    .await;
    node.logged(REPAIRED);
    stop.send(()).unwrap();
    load.await.unwrap();
    node.add("--auto-repair=false");
    restart(node);
    assert_eq!(has(node, "a").await, Ok(true));
    assert_eq!(rpc(node).ok("Maintenance/HashKV", "").await, rpc(&cluster.nodes[0]).ok("Maintenance/HashKV", "").await);
}

#[tokio::test]
async fn a_leader_that_checks_nothing_is_found_by_a_follower_and_repaired() {
    let mut cluster =
        filled(3, "--snapshot-count=5 --feature-gates=InitialCorruptCheck=false,CompactHashCheck=false").await;
    diverge(&mut cluster.nodes[2], "a").await;
    start(&mut cluster.nodes[2]);
    assert_eq!(has(&cluster.nodes[2], "a").await, Ok(false));
    let id = evenkeel::boot::member_id(&[cluster.nodes[2].peer.clone()], "etcd-cluster");
    let old = leader(&cluster);
    rpc(&cluster.nodes[old]).ok("Maintenance/MoveLeader", &format!("targetID: {id}")).await;
    if old != 2 {
        cluster.nodes[old].logged(&format!(r#""new-leader-member-id":"{id:x}""#));
    }
    cluster.nodes[0].add("--feature-gates=InitialCorruptCheck=false,CompactHashCheck=true");
    cluster.nodes[0].add("--compact-hash-check-time=300ms");
    restart(&mut cluster.nodes[0]);
    assert!(cluster.nodes[0].logged("another member has corrupt data").contains(&format!("{id:x}")));
    cluster.nodes[2].logged(REPAIRED);
    for node in &cluster.nodes {
        assert_eq!(has(node, "a").await, Ok(true), "{}", node.name);
    }
    let mut watch = rpc(&cluster.nodes[2]).open("Watch/Watch", "create_request { key: 'next' }").await.unwrap();
    watch.text().await.unwrap();
    rpc(&cluster.nodes[2]).ok("KV/Put", "key: 'next'").await;
    assert!(watch.text().await.unwrap().contains("next"), "its revision went back, and watches follow");
}

#[tokio::test]
async fn two_that_differ_stop_all_writes_and_neither_is_overwritten() {
    let mut cluster = filled(2, "--snapshot-count=5").await;
    diverge(&mut cluster.nodes[1], "a").await;
    start(&mut cluster.nodes[1]);
    let refused = rpc(&cluster.nodes[0]).call("KV/Put", "key: 'k'").await;
    assert_eq!(refused, Err("DataLoss: etcdserver: corrupt cluster".into()));
    assert_eq!(has(&cluster.nodes[1], "a").await, Err(WITHHELD.into()));
    assert!(cluster.nodes.iter_mut().all(|node| !node.killed().contains("requesting a Raft snapshot from the leader")));
}

#[tokio::test]
async fn while_the_third_is_down_neither_of_two_that_differ_serves() {
    let mut cluster =
        filled(3, "--snapshot-count=5 --feature-gates=InitialCorruptCheck=false,CompactHashCheck=false").await;
    diverge(&mut cluster.nodes[1], "a").await;
    start(&mut cluster.nodes[1]);
    cluster.nodes[2].terminate();
    // The sound one restarts, and the damaged one has served until now.
    cluster.nodes[0].add("--feature-gates=InitialCorruptCheck=true");
    restart(&mut cluster.nodes[0]);
    cluster.nodes[1].logged(DIFFERS);
    for node in &cluster.nodes[..2] {
        assert_eq!(has(node, "a").await, Err(WITHHELD.into()));
    }
    start(&mut cluster.nodes[2]);
    for node in &cluster.nodes {
        until("it serves the right data", async || has(node, "a").await == Ok(true)).await;
    }
}

#[tokio::test]
async fn a_leader_whose_data_are_disputed_gives_them_to_nobody() {
    let mut cluster = filled(3, "--snapshot-count=5 --snapshot-catchup-entries=20").await;
    diverge(&mut cluster.nodes[1], "a").await;
    cluster.nodes[1].add("--feature-gates=InitialCorruptCheck=false");
    start(&mut cluster.nodes[1]);
    cluster.nodes[2].terminate();
    for _ in 0..100 {
        rpc(&cluster.nodes[0]).ok("KV/Put", "key: 'more'").await;
    }
    restart(&mut cluster.nodes[0]);
    cluster.nodes[1].logged(DIFFERS);
    // Its client port answers only when it has caught up.
    let address = format!("127.0.0.1:{}", support::free_port());
    let shown = |name| sum(&page(&address, "/metrics"), name);
    cluster.nodes[2].add(&format!("--listen-metrics-urls=http://{address}"));
    cluster.nodes[2].start();
    until("it listens", async || std::net::TcpStream::connect(&address).is_ok()).await;
    until("it follows", async || shown("etcd_server_has_leader") == Some(1.0)).await;
    // A snapshot would follow the first of these.
    let heard = || shown("etcd_network_peer_received_bytes_total");
    for _ in 0..20 {
        let before = heard();
        until("it hears more", async || before < heard()).await;
    }
    assert!(shown("etcd_server_proposals_applied_total") < Some(100.0), "it has caught up");
    assert!(!cluster.nodes[2].killed().contains("applied snapshot"));
}

#[tokio::test]
async fn entries_do_not_wait_for_ever_for_a_state_that_does_not_arrive() {
    let mut cluster = filled(3, "--snapshot-count=5 --snapshot-transfer-rate=1").await;
    rpc(&cluster.nodes[0]).ok("KV/Put", &format!("key: 'large' value: '{}'", "v".repeat(10_000))).await;
    diverge(&mut cluster.nodes[2], "a").await;
    cluster.nodes[2].start();
    cluster.nodes[2].logged("requesting a Raft snapshot from the leader");
    rpc(&cluster.nodes[0]).ok("KV/Put", "key: 'held'").await;
    cluster.nodes[2].logged("the Raft snapshot for the repair has stalled");
    let applied = |at: usize| metric(&cluster.nodes[at], "etcd_server_proposals_applied_total");
    until("it applies what it has held", async || applied(2) == applied(0)).await;
    assert_eq!(has(&cluster.nodes[2], "a").await, Err(WITHHELD.into()));
}

#[tokio::test]
async fn a_repair_keeps_the_keys_that_only_the_outvoted_member_had() {
    let mut cluster = filled(3, "--snapshot-count=5").await;
    let node = &mut cluster.nodes[2];
    let put = PutRequest { key: "only-here".into(), ..Default::default() };
    diverge_by(node, Command::Put(from_wire::put(&put, &from_wire::unplaced))).await;
    node.start();
    node.logged(REPAIRED);
    let file = &files(node, "", ".db")[0];
    offline::util(&["snapshot", "status", file.to_str().unwrap()], 0);
    let kept = String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned();
    assert!(kept.contains("only-here") && !kept.contains(&value("a")));
}
