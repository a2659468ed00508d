//! Tests that the metrics used by dashboards are exported from zero, are updated, and have etcd's types and labels.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// A put, a get, a refused put, a lease and a watch with one event.
async fn use_a_little(node: &Node) {
    let client = rpc(node).with("client-api-version", "3.7");
    let mut watch = client.open("Watch/Watch", "create_request { key: 'k' }").await.unwrap();
    watch.text().await.unwrap();
    client.script("KV/Put key: 'k'\nKV/Range key: 'k'\nLease/LeaseGrant TTL: 600").await;
    client.call("KV/Put", "key: 'k' lease: 7").await.unwrap_err();
    watch.text().await.unwrap();
}

#[tokio::test]
async fn series_begin_at_zero_and_count_what_clients_do() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].add("--metrics=extensive");
    cluster.nodes[0].add("--warning-unary-request-duration=1ns");
    cluster.start();
    let node = &mut cluster.nodes[0];
    let before = http(node, "/metrics");
    use_a_little(node).await;
    let after = http(node, "/metrics");
    for (series, count) in [
        ("etcd_server_client_requests_total type=unary", 4),
        ("etcd_server_client_requests_total type=stream", 1),
        ("etcd_server_request_duration_seconds_count type=Put success=true", 1),
        ("etcd_server_request_duration_seconds_count type=Put success=false", 1),
        ("etcd_server_request_duration_seconds_count type=Range success=true", 1),
        ("etcd_server_range_duration_seconds_count success=true", 1),
        ("etcd_server_apply_duration_seconds_count op=Put version=v3", 2),
        ("etcd_debugging_mvcc_events_total", 1),
        ("etcd_debugging_lease_ttl_total_sum", 600),
        ("grpc_server_handled_total method=Put code=NotFound", 1),
        ("grpc_server_handling_seconds_count method=Put", 2),
        ("grpc_server_msg_received_total method=Put", 2),
        ("grpc_server_msg_sent_total method=Put", 1),
        ("grpc_server_msg_received_total method=Watch", 1),
        ("grpc_server_msg_sent_total method=Watch", 2),
    ] {
        assert_eq!((sum(&before, series), sum(&after, series)), (Some(0.0), Some(count.into())), "{series}");
    }
    for series in
        ["wal_write", "wal_fsync", "backend_commit"].map(|name| format!("etcd_disk_{name}_duration_seconds_count"))
    {
        assert!(sum(&before, &series).unwrap() < sum(&after, &series).unwrap(), "{series}");
    }
    assert_eq!(sum(&after, "etcd_network_known_peers"), Some(2.0));
    assert_eq!(sum(&after, "os_fd_used").unwrap(), sum(&after, "process_open_fds").unwrap());
    assert!(node.logged("request stats").contains("/etcdserverpb.KV/Put"));
    for node in &cluster.nodes {
        until("a round trip", async || 0.0 < metric(node, "etcd_network_peer_round_trip_time_seconds_count")).await;
    }
}

#[tokio::test]
async fn puts_compactions_and_defragmentations_are_measured() {
    let cluster = Cluster::serving(1);
    let node = &cluster.nodes[0];
    let puts = "KV/Put key: 'a' value: 'bc'\nKV/Put key: 'a'";
    rpc(node).script(&format!("{puts}\nKV/Compact revision: 3 physical: true\nMaintenance/Defragment")).await;
    assert_eq!(metric(node, "etcd_debugging_mvcc_total_put_size_in_bytes"), 4.0);
    assert_eq!(metric(node, "etcd_disk_backend_defrag_duration_seconds_count"), 1.0);
    until("the compaction is counted", async || metric(node, "etcd_debugging_mvcc_db_compaction_keys_total") == 1.0)
        .await;
    assert!(1e9 < metric(node, "etcd_debugging_mvcc_db_compaction_last"));
}

/// By family: its type, the names of its labels, and its buckets.
fn shapes(scrape: &str) -> BTreeMap<&str, BTreeSet<String>> {
    let mut shapes = BTreeMap::<_, BTreeSet<_>>::new();
    let mut family = "";
    for line in scrape.lines().filter(|line| !line.starts_with("# HELP")) {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            family = name;
            shapes.entry(family).or_default().insert(kind.to_owned());
        } else if let Some(labels) = line.split(['{', '}']).nth(1) {
            let label = |(name, value): (&str, &str)| match name {
                "le" => value.trim_matches('"').parse::<f64>().unwrap().to_string(),
                name => name.to_owned(),
            };
            shapes
                .entry(family)
                .or_default()
                .extend(labels.split(',').filter_map(|pair| pair.split_once('=')).map(label));
        }
    }
    shapes
}

#[tokio::test]
async fn each_family_of_etcd_has_its_shape_here_or_is_about_what_we_do_not_have() {
    let manual = include_str!("../../../../docs/monitoring.md");
    let table = manual.split_once("What they measure in etcd").unwrap().1.split_once("\n\n").unwrap().0;
    let absent = Vec::from_iter(table.split('`').skip(1).step_by(2).map(|pattern| pattern.trim_end_matches('*')));
    let Some(etcd) = support::reference("etcd") else { return };
    let mut scrapes = Vec::new();
    for program in [None, Some(etcd)] {
        let mut cluster = Cluster::new(2);
        for node in &mut cluster.nodes {
            node.program = program.clone().unwrap_or(node.program.clone());
            node.add("--metrics=extensive");
        }
        cluster.start();
        use_a_little(&cluster.nodes[0]).await;
        scrapes.push(http(&cluster.nodes[0], "/metrics"));
    }
    let ours = shapes(&scrapes[0]);
    let mut theirs = shapes(&scrapes[1]);
    assert!(100 < theirs.len());
    theirs.retain(|name, shape| {
        ours.get(name).map_or(!absent.iter().any(|start| name.starts_with(start)), |ours| ours != shape)
    });
    assert!(theirs.is_empty(), "{theirs:#?}");
}
