//! Tests with explicit expected responses. Each test also runs against the reference etcd if it is available.

use futures_util::future::join_all;
use futures_util::stream;
use serde_json::json;

use super::fields::{list, text};
use super::pair::ask;
use crate::support::rpc::{Rpc, parsed, words};
use crate::support::{Cluster, reference};

const NO_SPACE: &str = "ResourceExhausted: etcdserver: mvcc: database space exceeded";

async fn on_both(size: usize, flags: &[&str], test: impl AsyncFn(&mut Cluster, Rpc)) {
    let start = |program: Option<_>| {
        let mut cluster = Cluster::new(size);
        for node in &mut cluster.nodes {
            node.program = program.clone().unwrap_or(node.program.clone());
            flags
                .iter()
                .chain(&["--unsafe-no-fsync", "--heartbeat-interval=30", "--election-timeout=500"])
                .for_each(|flag| node.add(flag));
        }
        cluster.start();
        (Rpc::to(&cluster.nodes[0].endpoint), cluster)
    };
    let mut both = Vec::from_iter([None].into_iter().chain(reference("etcd").map(Some)).map(start));
    join_all(both.iter_mut().map(|(client, cluster)| test(cluster, client.clone()))).await;
}

fn put(bytes: usize) -> String {
    format!("key: 'k' value: '{}'", "x".repeat(bytes))
}

#[tokio::test]
async fn the_hash_of_a_revision_outlives_ten_compactions_from_it_on() {
    on_both(1, &[], async |_, client| {
        client.script("Lease/LeaseGrant ID: -7 TTL: 600\nKV/Put key: 'a' value: 'v' lease: -7\nKV/Put key: 'b'").await;
        client.script(&format!("KV/Put {}\nKV/DeleteRange key: 'k'", put(9_000))).await;
        let hash = async || {
            let answer = ask(&client, "Maintenance/HashKV", "revision: 5").await;
            json!([answer["hash"], answer["compact_revision"], answer["error"]])
        };
        let before = json!([1_732_876_205_u32, -1, null]);
        for revision in 5..=15 {
            assert_eq!(hash().await, before, "before the compaction at {revision}");
            client.script(&format!("KV/Compact revision: {revision} physical: true\nKV/Put key: 'a'")).await;
            client.ok("Maintenance/HashKV", &format!("revision: {revision}")).await;
        }
        assert_eq!(hash().await[2], "OutOfRange: etcdserver: mvcc: required revision has been compacted");
    })
    .await;
}

#[tokio::test]
async fn an_unknown_result_holds_and_an_unknown_target_is_equal() {
    on_both(1, &[], async |_, client| {
        client.ok("KV/Put", &put(1)).await;
        for (compare, holds) in [
            ("key: 'k' result: 9 version: 5", true),
            ("key: 'none' result: -1 target: MOD mod_revision: 5", true),
            ("key: 'k' result: 9 target: VALUE value: 'y'", true),
            ("key: 'none' result: 9 target: VALUE", false),
            ("key: 'k' result: EQUAL target: 9", true),
            ("key: 'k' result: GREATER target: 9", false),
        ] {
            let read = ask(&client, "KV/Txn", &format!("compare {{ {compare} }}")).await;
            let logged =
                ask(&client, "KV/Txn", &format!("success {{ request_txn {{ compare {{ {compare} }} }} }}")).await;
            for answer in [&read, &logged["responses"][0]["response_txn"]] {
                assert_eq!((answer["header"].is_object(), answer["succeeded"] == true), (true, holds), "{compare}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn of_several_faults_in_a_transaction_the_first_is_told() {
    on_both(1, &["--max-txn-ops=3"], async |_, client| {
        let faults = [
            ("", "key not found"),
            ("request_range { key: 'k' sort_order: 9 }", "invalid sort option"),
            ("request_put { key: 'k' value: 'v' ignore_value: true }", "value is provided"),
            ("request_txn { compare {} success {} }", "key is not provided"),
            ("request_txn { success {} success {} success {} }", "too many operations in txn request"),
        ];
        for (first, told) in faults {
            for (second, _) in faults {
                let answer = client.call("KV/Txn", &format!("success {{ {first} }} failure {{ {second} }}")).await;
                assert_eq!(answer, Err(format!("InvalidArgument: etcdserver: {told}")), "before {second}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn the_largest_put_is_etcds_to_the_byte() {
    on_both(1, &[], async |_, client| {
        // The id of a request begins with two bytes of the member's.
        let member = ask(&client, "Maintenance/Status", "").await["header"]["member_id"].as_u64().unwrap();
        let largest = 1_572_864 - 15 - prost::encoding::encoded_len_varint(member << 48 | 1 << 47);
        client.ok("KV/Put", &put(largest)).await;
        let refused = client.call("KV/Put", &put(largest + 1)).await;
        assert_eq!(refused.unwrap_err(), "InvalidArgument: etcdserver: request is too large");
    })
    .await;
}

#[tokio::test]
async fn leases_are_listed_by_when_they_end() {
    on_both(1, &[], async |_, client| {
        for (id, ttl) in [(1, 900), (2, 300), (3, 600)] {
            client.ok("Lease/LeaseGrant", &format!("ID: {id} TTL: {ttl}")).await;
        }
        assert_eq!(
            ask(&client, "Lease/LeaseLeases", "").await["leases"],
            json!([{ "ID": 2 }, { "ID": 3 }, { "ID": 1 }])
        );
    })
    .await;
}

#[tokio::test]
async fn a_downgrade_needs_a_well_formed_version() {
    on_both(1, &[], async |_, client| {
        for version in ["3.6-rc", "3.6+x", "3.6.0-!"] {
            let answer = client.call("Maintenance/Downgrade", &format!("action: ENABLE version: '{version}'")).await;
            assert_eq!(answer.unwrap_err(), "InvalidArgument: etcdserver: wrong downgrade target version format");
        }
    })
    .await;
}

#[tokio::test]
async fn a_burst_without_a_leader_is_not_too_many_requests() {
    on_both(2, &[], async |cluster, client| {
        cluster.nodes[1].kill();
        let mut watcher = client.with("hasleader", "true").open("Watch/Watch", "create_request {}").await;
        while let Ok(answers) = &mut watcher
            && answers.text().await.is_ok()
        {}
        // More than may be parked.
        let request = parsed("KV/Put", &put(1 << 20));
        for answer in join_all((0..20).map(|_| client.stream("KV/Put", stream::iter([request.clone()])))).await {
            let error = words(answer.err().expect("there is no quorum"));
            assert!(error.contains("timed out") || error.contains("deadline exceeded"), "{error}");
        }
    })
    .await;
}

#[tokio::test]
async fn who_is_refused_for_the_quota_finds_the_alarm_and_can_make_room() {
    on_both(1, &["--quota-backend-bytes=400000", "--backend-batch-limit=1"], async |_, client| {
        client.script(&format!("Lease/LeaseGrant ID: 1 TTL: 600\nKV/Put {}", put(150_000))).await;
        assert_eq!(client.call("KV/Put", &put(300_000)).await.unwrap_err(), NO_SPACE);
        let status = ask(&client, "Maintenance/Status", "").await;
        let member = &status["header"]["member_id"];
        let errors = Vec::from_iter(list(&status["errors"]).iter().map(|error| text(error).replace("  ", " ")));
        assert_eq!(errors, [format!("memberID:{member} alarm:NOSPACE")]);
        let allowed = "KV/Range key: 'k'
            Lease/LeaseKeepAlive ID: 1
            Lease/LeaseRevoke ID: 1
            KV/Txn success { request_delete_range { key: 'k' } }
            KV/Compact revision: 3 physical: true
            Maintenance/Defragment";
        client.script(allowed).await;
        for (method, request) in [
            ("KV/Put", "key: 'k'"),
            ("KV/Txn", "failure { request_txn { success { request_put { key: 'k' } } } }"),
            ("Lease/LeaseGrant", "TTL: 9000000001"),
        ] {
            assert_eq!(client.call(method, request).await.unwrap_err(), NO_SPACE, "until the alarm is disarmed");
        }
        client.ok("Maintenance/Alarm", &format!("action: DEACTIVATE memberID: {member} alarm: NOSPACE")).await;
        client.ok("KV/Put", &put(300_000)).await;
    })
    .await;
}
