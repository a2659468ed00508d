//! Tests in which values are corrupted on disk.

use super::*;

#[tokio::test]
async fn three_members_that_have_each_lost_other_values_all_become_whole_for_good() {
    let mut cluster = filled(3, "--corrupt-check-time=300ms").await;
    cluster.nodes.iter().for_each(Node::pause);
    for (node, keys) in cluster.nodes.iter().zip([["a", "b"], ["b", "c"], ["c", "a"]]) {
        keys.iter().for_each(|key| spoil(node, key));
    }
    cluster.nodes.iter().for_each(Node::resume);
    for node in &mut cluster.nodes {
        assert!(node.logged("found damaged values").contains(&format!(r#""name":"{}""#, node.name)));
        node.logged(REPAIRED);
        assert_eq!((metric(node, "evenkeel_damaged"), metric(node, "evenkeel_repairs_total")), (0.0, 1.0));
    }
    // The damage was in the part of the log that a start reads.
    for node in &mut cluster.nodes {
        node.kill();
        node.add("--auto-repair=false");
    }
    cluster.start();
    for node in &cluster.nodes {
        for key in ["a", "b", "c"] {
            assert_eq!(has(node, key).await, Ok(true), "{key} on {}", node.name);
        }
    }
}

#[tokio::test]
async fn an_entry_that_needs_a_lost_value_waits_for_it() {
    let mut cluster = filled(3, "--corrupt-check-time=300ms").await;
    // After a repair and a restart the values are neither in the cache nor in what a start reads.
    let node = &mut cluster.nodes[2];
    spoil(node, "a");
    node.logged(REPAIRED);
    node.terminate();
    spoil(node, "b");
    let txn = format!(
        "compare {{ key: 'b' target: VALUE value: '{}' }} success {{ request_put {{ key: 'd' value: '{}' }} }}",
        value("b"),
        value("d")
    );
    rpc(&cluster.nodes[0]).ok("KV/Txn", &txn).await;
    start(&mut cluster.nodes[2]);
    assert_eq!(has(&cluster.nodes[2], "d").await, Ok(true));
}

#[tokio::test]
async fn without_repair_a_leader_hands_over_and_sends_its_clients_away() {
    let mut cluster = filled(3, "--corrupt-check-time=300ms --auto-repair=false").await;
    let at = leader(&cluster);
    let node = &cluster.nodes[at];
    let mut watch = rpc(node).open("Watch/Watch", "create_request { key: 'a' }").await.unwrap();
    watch.text().await.unwrap();
    spoil(node, "a");
    assert_eq!(watch.text().await, Err(WITHHELD.into()));
    assert_eq!(has(node, "b").await, Err(WITHHELD.into()));
    assert_eq!(rpc(node).call("Maintenance/Snapshot", "").await, Err(WITHHELD.into()));
    assert!(rpc(node).ok("Maintenance/Status", "").await.contains("alarm:CORRUPT"));
    assert!(http(node, "/health").contains("ALARM CORRUPT"));
    assert!(http(node, "/readyz").contains("[-]data_corruption") && http(node, "/livez").contains(" 200 "));
    assert!(http(node, "/health?serializable=true").contains(" 200 "), "a restart would not help");
    until("it hands over", async || metric(node, "etcd_server_is_leader") == 0.0).await;
    until("it passes writes on", async || rpc(node).call("KV/Put", "key: 'relayed'").await.is_ok()).await;
    assert!(rpc(node).ok("KV/Range", "key: 'a'").await.contains(&value("a")), "the leader answers for it");
    let name = format!(r#""name":"{}""#, node.name);
    let other = &mut cluster.nodes[(at + 1) % 3];
    assert!(other.logged("another member has corrupt data").contains(&name));
    rpc(other).ok("KV/Put", "key: 'goes-on'").await;
}

#[tokio::test]
async fn the_only_member_says_so_and_serves_the_rest() {
    let mut cluster = filled(1, "--corrupt-check-time=300ms").await;
    let node = &mut cluster.nodes[0];
    spoil(node, "a");
    node.logged("found damaged values");
    assert_eq!(metric(node, "evenkeel_corruption_checks_total result=damaged"), 1.0);
    let checks = || metric(node, "evenkeel_corruption_checks_total");
    let before = checks();
    until("it has given up mending", async || before + 5.0 <= checks()).await;
    assert_eq!((metric(node, "evenkeel_damaged"), has(node, "b").await), (1.0, Ok(true)));
}

#[tokio::test]
async fn a_single_member_with_a_corrupt_value_is_alive_but_not_healthy_until_the_value_is_compacted() {
    let mut cluster = filled(1, "--corrupt-check-time=300ms").await;
    let node = &mut cluster.nodes[0];
    spoil(node, "a");
    node.logged("found damaged values");
    assert!(http(node, "/health").contains("CORRUPT DATA"));
    assert!(http(node, "/readyz").contains("[-]data_corruption failed"));
    for path in ["/livez", "/health?serializable=true", "/readyz?exclude=data_corruption"] {
        assert!(http(node, path).contains(" 200 "), "{path}");
    }
    rpc(node).script("KV/Put key: 'a' value: 'written again'\nKV/Compact revision: 6").await;
    until("it is healthy again", async || http(node, "/health").contains(" 200 ")).await;
    assert!(http(node, "/readyz").contains(" 200 "));
}

#[tokio::test]
async fn reads_that_fail_are_damage_only_if_they_keep_failing() {
    let mut cluster = Cluster::new(1);
    let library = support::library("failing_reads", cluster.directory());
    let failing = cluster.directory().join("failing");
    let node = &mut cluster.nodes[0];
    node.environment("LD_PRELOAD", &library);
    node.environment("FAILING_READS", &failing);
    node.add("--corrupt-check-time=300ms");
    start(node);
    rpc(node).ok("KV/Put", "key: 'a' value: 'v'").await;
    std::fs::write(&failing, [0; 4]).unwrap();
    until("four reads have failed", async || failing.metadata().unwrap().len() == 0).await;
    assert_eq!(metric(node, "evenkeel_corruption_checks_total result=damaged"), 0.0);
    std::fs::write(&failing, [0; 10_000]).unwrap();
    assert!(node.logged("found damaged values").contains("os error 5"));
}
