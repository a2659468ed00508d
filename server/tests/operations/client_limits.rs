//! `--client-limits-file`, with real files.

use crate::support::rpc::Rpc;
use crate::support::web::{metric, post};
use crate::support::{Cluster, evenkeel, page, run, until};

const LIMITED: &str = "too many requests";

#[tokio::test]
async fn a_rule_stops_one_client_on_every_protocol_until_it_is_removed() {
    let mut cluster = Cluster::new(1);
    let path = cluster.directory().join("limits");
    cluster.nodes[0].add(&format!("--client-limits-file={}", path.display()));
    std::fs::write(&path, "\nuser=ann").unwrap();
    cluster.nodes[0].start();
    assert!(cluster.nodes[0].ends().1.contains("line 2: the rule has no limit"));
    std::fs::write(&path, "").unwrap();
    cluster.start();
    let endpoint = &cluster.nodes[0].endpoint.clone();
    let node = &mut cluster.nodes[0];
    let nobody = Rpc::to(endpoint);
    nobody
        .script(
            "Auth/UserAdd name: 'root' password: 'the password'
             Auth/UserAdd name: 'ann' password: 'the password'
             Auth/UserGrantRole user: 'root' role: 'root'
             Auth/UserGrantRole user: 'ann' role: 'root'
             Lease/LeaseGrant ID: 1 TTL: 600
             Auth/AuthEnable",
        )
        .await;
    let token = nobody.token("ann", "the password").await;
    let ann = nobody.with("token", &token);
    let root = nobody.with("token", &nobody.token("root", "the password").await);
    let is_limited = async || ann.call("KV/Range", "key: 'k'").await.is_err_and(|error| error.contains(LIMITED));

    std::fs::write(&path, "user=ann calls-per-second=0\r\n").unwrap();
    until("the rule applies", is_limited).await;
    for (call, request) in [("KV/Put", "key: 'k'"), ("Lease/LeaseGrant", "TTL: 600"), ("Auth/RoleAdd", "name: 'r'")] {
        assert!(ann.call(call, request).await.unwrap_err().contains(LIMITED), "{call}");
    }
    assert!(ann.call("Watch/Watch", "create_request { key: 'k' }").await.unwrap_err().contains(LIMITED));
    assert_eq!(post(endpoint, "kv/put", &[&format!("Authorization: {token}")], r#"{"key":"aw=="}"#).0, 429);
    assert!(ann.ok("Lease/LeaseKeepAlive", "ID: 1").await.contains("600"));
    ann.script("KV/Range key: 'health'\nMaintenance/Alarm action: GET").await;
    assert!(!root.ok("KV/Range", "key: 'k'").await.contains("kvs"));
    root.ok("Auth/RoleAdd", "name: 'r'").await;
    assert!(page(endpoint, "/metrics").contains(r#"evenkeel_client_limited_total{call="Put",client="ann"} 2"#));

    let flooder = ann.clone();
    let flood = tokio::spawn(async move { while flooder.call("Lease/LeaseGrant", "TTL: 600").await.is_err() {} });
    let mut top = evenkeel(["top", "--endpoints", endpoint, "--interval=1s", "--user=ann:the password"]);
    let shown = tokio::task::spawn_blocking(move || run(&mut top)).await.unwrap();
    flood.abort();
    assert!(
        String::from_utf8_lossy(&shown.stdout).contains("LeaseGrant calls a second from ann@127.0.0.1"),
        "{shown:?}"
    );

    let is_invalid = || metric(endpoint, "/metrics", "evenkeel_client_limits_invalid") == 1.0;
    std::fs::write(&path, "# A typo\nuser=ann calls=5").unwrap();
    node.logged("line 2: ");
    assert!(is_invalid() && is_limited().await);
    std::fs::remove_file(&path).unwrap();
    node.logged("it does not exist");
    assert!(is_invalid() && is_limited().await);
    std::fs::write(&path, "# No limits").unwrap();
    until("the rule is lifted", async || !is_limited().await && !is_invalid()).await;
}

#[tokio::test]
async fn every_kind_of_read_is_charged_for_its_bytes() {
    let mut cluster = Cluster::new(1);
    let path = cluster.directory().join("limits");
    cluster.nodes[0].add(&format!("--client-limits-file={}", path.display()));
    let rules = ["Range", "Txn", "Snapshot"].map(|call| format!("call={call} bytes-per-second=1kB\n"));
    std::fs::write(&path, rules.concat()).unwrap();
    let reads = [
        ("KV/Range", "key: 'k'"),
        ("KV/RangeStream", "key: 'k'"),
        ("KV/RangeStream", "key: 'k' sort_target: VALUE"),
        ("KV/Txn", "success { request_range { key: 'k' } }"),
        ("Maintenance/Snapshot", ""),
    ];
    for (call, request) in reads {
        // A restart forgives the debt of the previous read.
        cluster.start();
        let rpc = Rpc::to(&cluster.nodes[0].endpoint);
        rpc.ok("KV/Put", &format!("key: 'k' value: '{}'", "v".repeat(60_000))).await;
        let mut responses = rpc.open(call, request).await.unwrap();
        while responses.text().await.is_ok() {}
        assert!(rpc.call(call, request).await.unwrap_err().contains(LIMITED), "{call} {request}");
        cluster.nodes[0].kill();
    }
}
