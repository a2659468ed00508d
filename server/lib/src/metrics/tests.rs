use std::time::Duration;

use tonic::Code;

use super::facts::Facts;
use super::*;

fn text(metrics: &Metrics) -> String {
    metrics.render(&Facts { cluster_version: Some("3.7.0".into()), ..Facts::default() })
}

#[test]
fn names_that_dashboards_read_are_there_from_the_start() {
    let text = text(&Metrics::new());
    for line in [
        "# TYPE etcd_server_proposals_committed_total gauge",
        "# TYPE etcd_server_proposals_applied_total gauge",
        "# TYPE etcd_server_leader_changes_seen_total counter",
        "# TYPE etcd_disk_wal_fsync_duration_seconds histogram",
        "# TYPE etcd_disk_backend_commit_duration_seconds histogram",
        "# TYPE etcd_mvcc_db_total_size_in_bytes gauge",
        "etcd_server_has_leader 0",
        "etcd_server_version{server_version=\"3.7.3\"} 1",
        "etcd_cluster_version{cluster_version=\"3.7\"} 1",
    ] {
        assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
    }
}

#[test]
fn a_leader_change_is_counted_when_a_leader_is_found() {
    let metrics = Metrics::new();
    for (leader, before, changes) in
        [(None, None, 0), (Some(1), None, 1), (Some(1), Some(1), 1), (None, Some(1), 1), (Some(2), None, 2)]
    {
        metrics.standing(false, leader, before);
        assert_eq!(metrics.leader_changes.get(), changes, "{before:?} to {leader:?}");
        assert_eq!(metrics.has_leader.get(), i64::from(leader.is_some()));
    }
}

#[test]
fn a_call_that_is_dropped_was_cancelled() {
    let metrics = Metrics::new();
    metrics.rpc("etcdserverpb.KV", "Put", "unary").done(Code::Ok);
    metrics.rpc("etcdserverpb.KV", "Put", "unary").done(Code::ResourceExhausted);
    drop(metrics.rpc("etcdserverpb.KV", "Put", "unary"));
    let text = text(&metrics);
    for line in [
        r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3"#,
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
        r#"grpc_server_handled_total{grpc_code="ResourceExhausted",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
        r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
    ] {
        assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
    }
}

#[test]
fn members_in_one_process_count_apart() {
    let one = Metrics::new();
    let two = Metrics::new();
    one.wal_synced(Duration::from_millis(3), 100);
    assert_eq!((one.wal_bytes.get(), two.wal_bytes.get()), (100.0, 0.0));
    assert_eq!((one.wal_fsync.get_sample_count(), two.wal_fsync.get_sample_count()), (1, 0));
}

#[test]
fn what_a_transaction_does_counts_by_its_kind() {
    let metrics = Metrics::new();
    let put = || (Response::Put { prev: None }, evenkeel_mvcc::Revision(2));
    let txn = |responses| Response::Txn { succeeded: true, responses };
    // As Kubernetes writes, and one with two operations.
    [txn(vec![put()]), txn(vec![put(), put()]), put().0].iter().for_each(|response| metrics.applied_command(response));
    assert_eq!((metrics.puts.get(), metrics.txns.get(), metrics.deletes.get()), (4, 1, 0));
}

#[test]
fn clients_cannot_make_series_without_end() {
    let metrics = Metrics::new();
    (0..1_000).for_each(|number| metrics.client_request(true, Some(&format!("3.{number}"))));
    let text = text(&metrics);
    let series =
        text.lines().filter_map(|line| line.strip_prefix("etcd_server_client_requests_total{")?.split_once("} "));
    let counts: Vec<u64> = series.map(|(_, count)| count.parse().unwrap()).collect();
    assert!(counts.len() < 100, "{}", counts.len());
    assert_eq!(counts.iter().sum::<u64>(), 1_000);
}
