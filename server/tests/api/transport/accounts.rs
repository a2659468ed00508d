//! Tests of the reporting of RPCs to operators: the `grpc_server_*` metrics and the log line for slow requests.

use std::time::Instant;

use serde_json::{Value, json};

use super::ours_and_etcd;
use super::pages::once;
use super::raw::{Client, put, request};
use crate::support::{Cluster, TIMEOUT};

/// Waits until the series that have a name and the values of labels behind it add up to `expected`.
#[track_caller]
pub fn counts(cluster: &Cluster, expected: &[(&str, u64)]) {
    let began = Instant::now();
    loop {
        let page = once(cluster, "GET /metrics HTTP/1.0");
        let sum = |series: &str| -> u64 {
            let (name, labels) = series.split_once(' ').expect("a label");
            let has_labels = |line: &str| labels.split(' ').all(|label| line.contains(&format!("{label:?}")));
            let lines = page.lines().filter(|line| line.starts_with(name) && has_labels(line));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().expect(line)).sum()
        };
        let Some((series, count)) = expected.iter().find(|(series, count)| sum(series) != *count) else { return };
        assert!(sum(series) < *count && began.elapsed() < TIMEOUT, "{series} is {}, not {count}", sum(series));
    }
}

#[test]
fn calls_and_messages_are_counted_however_they_end() {
    for cluster in ours_and_etcd("--metrics=extensive") {
        let mut client = Client::to(&cluster);
        let watch = client.watch();
        for _ in 0..2 {
            client.ok("KV/Put", "key: 'k'");
            client.next::<()>(watch);
        }
        client.call("KV/Put", &[], &request("KV/Put", ""));
        // These never become a call.
        client.call("KV/Put", &[], &[]);
        client.call("KV/Invented", &[], &put(1));
        client.ok("Cluster/MemberList", "");
        let renewals = ["ID: 1", "ID: 2", "ID: 3"].map(|text| request("Lease/LeaseKeepAlive", text));
        client.call("Lease/LeaseKeepAlive", &[], &renewals.concat());
        drop(client);
        let expected = [
            ("grpc_server_started_total Put etcdserverpb.KV unary", 3),
            ("grpc_server_msg_received_total Put", 3),
            ("grpc_server_handled_total Put OK", 2),
            ("grpc_server_handled_total Put InvalidArgument", 1),
            ("grpc_server_handling_seconds_count Put", 3),
            ("grpc_server_started_total Invented", 0),
            ("grpc_server_handled_total MemberList OK", 1),
            ("grpc_server_msg_sent_total MemberList", 1),
            ("grpc_server_msg_sent_total LeaseKeepAlive", 3),
            ("grpc_server_handled_total LeaseKeepAlive OK", 1),
            ("grpc_server_started_total Watch bidi_stream", 1),
            ("grpc_server_msg_sent_total Watch", 3),
            ("grpc_server_handled_total Watch Canceled", 1),
        ];
        counts(&cluster, &expected);
    }
}

#[test]
fn a_slow_call_is_logged_with_its_sizes_and_without_its_values() {
    let txn = "success { request_put { key: 'k' value: 'secret' } }";
    for mut cluster in ours_and_etcd("--warning-unary-request-duration=1ns") {
        let mut client = Client::to(&cluster);
        for (name, text, [count, size, answered], content) in [
            ("KV/Put", "key: 'k' value: 'secret'", [1, 11, 0], r#"key:"k" value_size:6"#),
            ("KV/Range", "key: 'k'", [0, 3, 1], r#"key:"k""#),
            ("KV/Txn", txn, [1, 13, 0], r#"success:<request_put:<key:"k" value_size:6"#),
            ("KV/DeleteRange", "key: 'k'", [0, 3, 1], r#"key:"k""#),
            ("Lease/LeaseGrant", "TTL: 60", [-1; 3], ""),
            ("Cluster/MemberList", "", [-1; 3], ""),
        ] {
            let answer_bytes = client.ok(name, text).body.len() as i64 - 5;
            let line = cluster.nodes[0].logged("request stats");
            let told: Value = serde_json::from_str(&line).expect("JSON");
            let expected = json!({
                "level": "warn",
                "remote": client.socket.local_addr().unwrap().to_string(),
                "response type": super::raw::path(name),
                "request count": count,
                "request size": size,
                "response count": answered,
                "response size": if size < 0 { -1 } else { answer_bytes },
            });
            for (field, value) in expected.as_object().unwrap() {
                assert_eq!(&told[field], value, "{field}: {line}");
            }
            for (field, part) in [("start time", "T"), ("time spent", "s"), ("request content", content)] {
                assert!(told[field].as_str().is_some_and(|text| text.contains(part)), "{field}: {line}");
            }
            assert!(!line.contains("secret"), "{line}");
        }
    }
}
