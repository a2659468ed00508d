//! `evenkeel top` and the metrics by prefix, with real processes.

use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::rpc::Rpc;
use crate::support::{Cluster, evenkeel, page, until};

async fn top(endpoint: &str, arguments: &str) -> Output {
    let mut command = evenkeel(["top", "--endpoints", endpoint].into_iter().chain(arguments.split_whitespace()));
    tokio::task::spawn_blocking(move || crate::support::run(&mut command)).await.unwrap()
}

async fn text(endpoint: &str, arguments: &str) -> String {
    let output = top(endpoint, &format!("--interval 100ms {arguments}")).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn report(endpoint: &str, arguments: &str) -> Value {
    serde_json::from_str(&text(endpoint, &format!("-w json {arguments}")).await).unwrap()
}

async fn error(endpoint: &str, arguments: &str) -> String {
    let output = top(endpoint, arguments).await;
    assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn row<'a>(report: &'a Value, table: &str, name: &str) -> &'a Value {
    let rows = report[table]["rows"].as_array().unwrap();
    rows.iter().find(|row| row["name"] == name).unwrap_or_else(|| panic!("{table} has no row {name}: {report:#}"))
}

#[tokio::test]
async fn a_report_combines_the_members_and_continues_without_one() {
    let mut cluster = Cluster::serving(3);
    let endpoints = cluster.endpoints();
    let first = Rpc::to(&endpoints[0]);
    let second = Rpc::to(&endpoints[1]);
    first
        .script(
            "KV/Put key: '/registry/pods/a/1' value: '12345'
             KV/Put key: '/registry/pods/a/1' value: '123'
             KV/Put key: '/registry/pods/b/2' value: '1'
             KV/Put key: '/registry/nodes/n'",
        )
        .await;
    let mut watch = second
        .open("Watch/Watch", "create_request { key: '/registry/pods/' range_end: '/registry/pods0' }")
        .await
        .unwrap();
    watch.text().await.unwrap();
    let reader = Rpc::to(&endpoints[2]);
    let reading = tokio::spawn(async move {
        loop {
            reader.ok("KV/Range", "key: '/registry/nodes/n'").await;
        }
    });
    let all = report(&endpoints[0], "--interval 2").await;
    reading.abort();
    let pods = row(&all, "prefixes", "/registry/pods/");
    let found = ["keys", "bytes", "historyVersions", "historyBytes", "watchers"].map(|name| &pods[name]);
    assert_eq!(json!(found), json!([2, 40, 1, 23, 1]));
    assert_eq!(json!([all["members"], all["total"]["keys"], all["failures"]]), json!([3, 3, []]));
    for hot in [row(&all, "hottestKeys", "/registry/nodes/n"), row(&all, "clients", "127.0.0.1")] {
        assert!(0.0 < hot["readsPerSecond"].as_f64().unwrap(), "{hot}");
        assert_eq!(hot["sentBytesPerSecond"], all["total"]["sentBytesPerSecond"]);
    }
    let pods = report(&endpoints[0], "--prefix /registry/pods/").await;
    assert_eq!(json!([row(&pods, "prefixes", "/registry/pods/a/")["bytes"], pods["total"]["keys"]]), json!([21, 2]));

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let alone = text(&endpoints[0], "--count 2").await;
    assert_eq!(alone.matches("1 member at revision 5").count(), 2, "{alone}");
    assert!(alone.contains(&format!("Not included: {}", endpoints[2])), "{alone}");
    assert!(alone.lines().all(|line| line.matches("127.0.0.1").count() <= 1), "an address is repeated: {alone}");
}

#[tokio::test]
async fn a_check_names_a_full_quota_a_dead_member_and_a_lost_quorum() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.iter_mut().for_each(|node| node.add("--quota-backend-bytes=1000000"));
    cluster.start();
    let endpoint = &cluster.nodes[0].endpoint.clone();
    let says = async |code, words: &str| {
        until(words, async || {
            let output = top(endpoint, "--check --interval 300ms").await;
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(words)
        })
        .await;
    };
    says(0, "1 more member may fail").await;
    let rpc = Rpc::to(endpoint);
    let put = format!("key: 'k' value: '{}'", "v".repeat(300_000));
    while rpc.call("KV/Put", &put).await.is_ok() {}
    says(4, "Failing: writes are refused by the NOSPACE alarm").await;
    cluster.nodes[1].kill();
    says(4, &format!("a peer can reach {}", cluster.nodes[1].name)).await;
    cluster.nodes[2].kill();
    says(4, "Failing: no leader can be elected, because only 1 of 3 voters").await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.nodes[0].logged("this member has no quorum");
    assert!(error(endpoint, "--check --command-timeout 1s").await.contains("Next: Start the other members"));
}

#[tokio::test]
async fn the_other_members_are_discovered_through_a_learner() {
    let mut cluster = Cluster::serving(1);
    let learner = cluster.join();
    let voter = cluster.nodes[0].endpoint.clone();
    let peer = &cluster.nodes[learner].peer;
    Rpc::to(&voter).ok("Cluster/MemberAdd", &format!("peer_urls: '{peer}' isLearner: true")).await;
    cluster.nodes[learner].start();
    until("both members report", async || report(&voter, "").await["members"] == 2).await;
    assert_eq!(report(&cluster.nodes[learner].endpoint, "").await["members"], 2);
}

#[tokio::test]
async fn every_kind_of_read_counts_the_size_of_its_response() {
    let cluster = Cluster::serving(1);
    let endpoint = &cluster.nodes[0].endpoint;
    let rpc = Rpc::to(endpoint);
    // A transaction returns the small value as a message, and the large one in an encoded buffer.
    for bytes in [1_000, 20_000] {
        let key = format!("key: '/registry/{bytes}/k'");
        rpc.ok("KV/Put", &format!("{key} value: '{}'", "v".repeat(bytes))).await;
        let count = |name: &str| -> usize {
            let series = format!("evenkeel_prefix_{name}_total{{prefix=\"/registry/{bytes}/\"}} ");
            page(endpoint, "/metrics").lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
        };
        let txn = format!("success {{ request_range {{ {key} }} }}");
        for (method, request) in [("KV/Range", &key), ("KV/RangeStream", &key), ("KV/Txn", &txn)] {
            let reads = count("reads");
            let sent = count("sent_bytes");
            rpc.ok(method, request).await;
            assert_eq!(count("reads") - reads, 1, "{method}");
            assert!((bytes..bytes + 200).contains(&(count("sent_bytes") - sent)), "{method} of {bytes} bytes");
        }
    }
}

#[tokio::test]
async fn a_watcher_that_does_not_read_shows_its_lag() {
    let cluster = Cluster::serving(1);
    let endpoint = &cluster.nodes[0].endpoint;
    let mut unread = Rpc::to(endpoint).open("Watch/Watch", "create_request { key: '/slow/key' }").await.unwrap();
    unread.text().await.unwrap();
    let writer = Rpc::to(endpoint);
    let put = format!("key: '/slow/key' value: '{}'", "v".repeat(200_000));
    let lag = async || row(&report(endpoint, "").await, "prefixes", "/slow/")["watchLagRevisions"].as_u64().unwrap();
    assert_eq!(lag().await, 0);
    for _ in 0..60 {
        writer.ok("KV/Put", &put).await;
    }
    assert!((1..60).contains(&lag().await));
    tokio::spawn(async move { while unread.text().await.is_ok() {} });
    until("the watcher catches up", async || lag().await == 0).await;
}

#[tokio::test]
async fn keys_are_inert_text_and_the_number_of_series_is_bounded() {
    let cluster = Cluster::serving(1);
    let endpoint = &cluster.nodes[0].endpoint;
    let rpc = Rpc::to(endpoint);
    rpc.ok("KV/Put", &format!(r#"key: '/registry/\033[2J\n"\377\342\200\256/k' value: '{}'"#, "v".repeat(99))).await;
    for batch in 0..7 {
        let puts =
            (0..100).map(|number| format!("success {{ request_put {{ key: '/registry/{batch}-{number}/k' }} }}"));
        rpc.ok("KV/Txn", &String::from_iter(puts)).await;
    }
    let shown = text(endpoint, "").await;
    let all = report(endpoint, "").await;
    let escaped = r#"/registry/\u{1b}[2J\n"\xff\u{202e}/"#;
    assert!(shown.contains(escaped) && shown.is_ascii() && !shown.contains('\x1b'), "{shown}");
    assert_eq!(json!([row(&all, "prefixes", escaped)["keys"], all["total"]["keys"]]), json!([1, 701]));

    let metrics = page(endpoint, "/metrics");
    let series = Vec::from_iter(metrics.lines().filter(|line| line.starts_with("evenkeel_prefix_keys{")));
    assert_eq!((series.len(), series.last()), (101, Some(&r#"evenkeel_prefix_keys{prefix="other"} 601"#)));
    assert!(metrics.is_ascii() && !metrics.contains('\x1b'));
    rpc.ok("KV/Range", "key: '/registry/never-written/k'").await;
    let metrics = page(endpoint, "/metrics");
    assert!(metrics.contains(r#"evenkeel_prefix_reads_total{prefix="other"} 1"#) && !metrics.contains("never-written"));
}

#[tokio::test]
async fn with_authentication_only_root_sees_keys_unless_the_operator_lists_their_parent() {
    let mut cluster = Cluster::serving(1);
    let endpoint = &cluster.nodes[0].endpoint.clone();
    let rpc = Rpc::to(endpoint);
    rpc.script("KV/Put key: '/registry/hidden/k'\nKV/Put key: '/apps/shown/k'").await;
    assert!(page(endpoint, "/metrics").contains("/registry/hidden/"));
    rpc.script(
        "Auth/UserAdd name: 'root' password: 'the password'
         Auth/UserAdd name: 'alice' password: 'the password'
         Auth/UserGrantRole user: 'root' role: 'root'
         Auth/AuthEnable",
    )
    .await;
    assert!(!page(endpoint, "/metrics").contains("hidden"));
    for arguments in ["", "--user alice --password x", "--user alice"] {
        assert!(!error(endpoint, arguments).await.contains("hidden"));
    }
    assert!(error(endpoint, "").await.contains("set --user to a user with the root role"));
    let as_user = async |name| {
        let mut command = evenkeel(["top", "--endpoints", endpoint, "--interval=100ms", "--user", name]);
        crate::support::run(command.env("ETCDCTL_PASSWORD", "the password"))
    };
    assert!(String::from_utf8_lossy(&as_user("alice").await.stderr).contains("permission denied"));
    assert!(String::from_utf8_lossy(&as_user("root").await.stdout).contains("/registry/hidden/"));

    cluster.nodes[0].kill();
    cluster.nodes[0].add("--metrics-key-prefixes=/apps");
    cluster.start();
    until("the member has applied its log", async || page(endpoint, "/metrics").contains("/apps/shown/")).await;
    assert!(!page(endpoint, "/metrics").contains("hidden"));
}

#[tokio::test]
async fn mistakes_get_a_clear_error_and_a_sample_does_not_delay_a_shutdown() {
    let mut cluster = Cluster::serving(1);
    let endpoint = cluster.nodes[0].endpoint.clone();
    for (arguments, expected) in [
        ("--interval 2h", "expected a duration from 100ms to 60s"),
        ("--depth 0", "1..=16"),
        ("--sort color", "possible values"),
        (&format!("--prefix {}", "x".repeat(257)), "at most 256 bytes"),
    ] {
        assert!(error(&endpoint, arguments).await.contains(expected), "{arguments}");
    }
    let waiting = tokio::spawn({
        let endpoint = endpoint.clone();
        async move { error(&endpoint, "--interval 60s").await }
    });
    // The request with the long prefix was the first.
    let started =
        r#"grpc_server_started_total{grpc_method="Sample",grpc_service="evenkeel.top.Top",grpc_type="unary"} 2"#;
    until("the sample has started", async || page(&endpoint, "/metrics").contains(started)).await;
    cluster.nodes[0].terminate();
    let ended = tokio::time::timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap();
    assert!(ended.contains("server stopped"), "{ended}");
    let refused = error(&endpoint, "").await;
    assert!(refused.contains("cannot connect to") && !refused.contains("accepts connections"), "{refused}");
}
