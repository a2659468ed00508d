//! Tests what deployments written for etcd rely on: leftover flags, log lines and metric names.

use std::collections::BTreeSet;

use super::{cluster, refused};
use crate::support::rpc::Rpc;
use crate::support::web::metric;
use crate::support::{self, Cluster, READY, until};

#[test]
fn leftover_flags_cause_a_warning_unless_a_restriction_would_be_lost() {
    let mut cluster = cluster(1, "--cert-file=gone.crt --peer-cert-allowed-cn=member");
    let node = &mut cluster.nodes[0];
    node.start();
    node.logged("ignoring the client TLS settings");
    node.logged("ignoring the peer TLS settings");
    node.logged(READY);
    node.kill();

    // Only a member without data reads the list of initial members.
    node.add("--initial-cluster=${NEVER_EXPANDED}");
    node.start();
    node.logged(READY);
    node.kill();
    node.wipe();
    refused(node, "initial-cluster");
    node.rewrite_urls("http://", "https://");
    refused(node, "--key-file");
}

#[test]
fn a_restarted_member_logs_the_line_for_which_bitnamis_scripts_wait() {
    let mut cluster = Cluster::serving(3);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.nodes[2].logged("established TCP streaming connection with remote peer");
}

/// Whether a metric matches a pattern of the table in the manual, such as `etcd_debugging_store_*`.
fn matches(name: &str, pattern: &str) -> bool {
    pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
}

#[tokio::test]
async fn every_metric_of_etcd_is_exported_or_listed_in_the_manual() {
    let Some(etcd) = support::reference("etcd") else { return };
    let (mut ours, mut reference) = (cluster(3, "--metrics=extensive"), cluster(3, "--metrics=extensive"));
    reference.nodes.iter_mut().for_each(|node| node.program = etcd.clone());
    let mut names = Vec::new();
    for cluster in [&mut ours, &mut reference] {
        cluster.start();
        let url = &cluster.nodes[0].endpoint;
        let calls = "KV/Put key: 'a' value: 'bc'\nKV/Put key: 'a'\nKV/Compact revision: 3 physical: true";
        Rpc::to(url).script(&format!("{calls}\nMaintenance/Defragment")).await;
        let page = support::page(url, "/metrics");
        let families = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        names.push(BTreeSet::from_iter(families.filter(|name| name.starts_with("etcd_")).map(str::to_owned)));
    }
    let manual = include_str!("../../../../docs/monitoring.md");
    let table = manual.split_once("What they measure in etcd").unwrap().1.split_once("\n\n").unwrap().0;
    let is_listed = |name: &&String| table.split('`').skip(1).step_by(2).any(|pattern| matches(name, pattern));
    assert_eq!(Vec::from_iter(names[1].difference(&names[0]).filter(|name| !is_listed(name))), [""; 0]);

    let value = |name| metric(&ours.nodes[0].endpoint, "/metrics", name);
    assert_eq!(value("etcd_debugging_mvcc_total_put_size_in_bytes"), 4.0);
    assert_eq!(value("etcd_disk_backend_defrag_duration_seconds_count"), 1.0);
    until("the compaction is counted", async || value("etcd_debugging_mvcc_db_compaction_keys_total") == 1.0).await;
    assert!(1e9 < value("etcd_debugging_mvcc_db_compaction_last"));
}
