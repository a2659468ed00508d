//! End-to-end tests of `evenkeel grpc-proxy` and `evenkeel gateway`. The simulator tests the gRPC proxy under faults.

mod isolation;

use std::process::{Child, Stdio};

use futures_util::{StreamExt, stream};

use crate::support::rpc::{Answers, Rpc, parsed};
use crate::support::web::{self, metric};
use crate::support::{self, Cluster, until};
use crate::tls::pki::Ca;

const WATCH: &str = "create_request { key: 'a' range_end: 'b' }";

struct Proxy {
    process: Child,
    url: String,
    rpc: Rpc,
}

impl Proxy {
    async fn start(command: &str, cluster: &Cluster, flags: &[&str]) -> Proxy {
        let address = format!("127.0.0.1:{}", support::free_port());
        let mut process = support::evenkeel([command, "start", "--listen-addr", &address]);
        let process = process.arg(format!("--endpoints={},", cluster.endpoints().join(","))).args(flags);
        let url = format!("http://{address}");
        let proxy = Proxy { process: process.stderr(Stdio::null()).spawn().unwrap(), rpc: Rpc::to(&url), url };
        until("the proxy listens", async || std::net::TcpStream::connect(&address).is_ok()).await;
        proxy
    }

    async fn has_member_watches(&self, count: u32) {
        let open = || metric(&self.url, "/proxy/metrics", "evenkeel_grpc_proxy_member_watches");
        until("the watchers have coalesced", async || open() == f64::from(count)).await;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

async fn watch(rpc: &Rpc, request: &str) -> Answers {
    let mut responses = rpc.open("Watch/Watch", request).await.unwrap();
    let created = responses.text().await.unwrap();
    assert!(created.contains("created:true") && !created.contains("canceled"), "{created}");
    responses
}

/// Reads until the watch has delivered `count` events, and returns their revisions.
async fn revisions(watch: &mut Answers, count: usize) -> Vec<u32> {
    let mut found = Vec::new();
    while found.len() < count {
        let text = watch.text().await.unwrap();
        found.extend(
            text.split("mod_revision:").skip(1).map(|rest| rest.split(',').next().unwrap().parse::<u32>().unwrap()),
        );
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_share_one_watch_and_lose_nothing_when_members_fail_or_they_read_slowly() {
    let mut cluster = Cluster::serving(3);
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]).await;
    let mut watches = vec![watch(&proxy.rpc, WATCH).await];
    proxy.rpc.ok("KV/Put", "key: 'a'").await;
    for _ in 0..9 {
        watches.push(watch(&proxy.rpc, "create_request { key: 'a' range_end: 'b' start_revision: 2 }").await);
    }
    for watch in &mut watches {
        assert_eq!(revisions(watch, 1).await, [2]);
    }
    proxy.has_member_watches(1).await;
    assert_eq!(metric(&proxy.url, "/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total"), 9.0);
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        node.kill();
        let key = "compare { key: 'a' target: VERSION version: VERSION } success { request_put { key: 'a' } }";
        let once = key.replace("version: VERSION", &format!("version: {}", at + 1));
        until("a write succeeds", async || proxy.rpc.call("KV/Txn", &once).await.is_ok()).await;
        for watch in &mut watches {
            assert_eq!(revisions(watch, 1).await, [3 + at as u32]);
        }
        node.start();
        node.logged(support::READY);
    }

    // The second watcher does not read until the first is far ahead of what the proxy buffers.
    drop(watches);
    let mut fast = watch(&Rpc::to(&proxy.url), WATCH).await;
    let mut slow = watch(&Rpc::to(&proxy.url), WATCH).await;
    let first = async {
        proxy.rpc.ok("KV/Put", "key: 'a1'").await;
        while revisions(&mut fast, 1).await.last() != Some(&6) {}
        while revisions(&mut slow, 1).await.last() != Some(&6) {}
    };
    first.await;
    proxy.has_member_watches(1).await;
    for revision in 7..47 {
        proxy.rpc.ok("KV/Put", &format!("key: 'a1' value: '{}'", "x".repeat(200_000))).await;
        assert_eq!(revisions(&mut fast, 1).await, [revision]);
    }
    assert_eq!(revisions(&mut slow, 40).await, Vec::from_iter(7..47));
    proxy.has_member_watches(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_compaction_and_the_loss_of_the_leader_reach_the_client() {
    let mut cluster = Cluster::serving(3);
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]).await;
    let rpc = proxy.rpc.with("hasleader", "true");
    let (requests, mut queued) = tokio::sync::mpsc::unbounded_channel();
    let send = |request| requests.send(parsed("Watch/Watch", request)).unwrap();
    [WATCH, "create_request { key: 'c' watch_id: 7 }", "create_request { key: 'd' watch_id: 7 }"]
        .into_iter()
        .for_each(send);
    let mut responses = rpc.stream("Watch/Watch", stream::poll_fn(move |cx| queued.poll_recv(cx))).await.unwrap();
    for expected in ["created:true", "watch_id:7,created:true", "duplicate watch ID"] {
        assert!(responses.text().await.unwrap().contains(expected), "{expected}");
    }
    rpc.script("KV/Put key: 'other'\nKV/Put key: 'other'\nKV/Compact revision: 3 physical: true").await;
    until("the progress notification is current", async || {
        send("progress_request {}");
        responses.text().await.unwrap() == "header{revision:3},watch_id:-1"
    })
    .await;
    until("every member has compacted", async || {
        let compacted = |url: &String| metric(url, "/metrics", "etcd_debugging_mvcc_compact_revision") == 3.0;
        cluster.endpoints().iter().all(compacted)
    })
    .await;
    let mut late = watch(&rpc, "create_request { key: 'a' range_end: 'b' start_revision: 2 }").await;
    assert!(late.text().await.unwrap().contains("canceled:true,compact_revision:3"));

    // Both kinds of stream continue after the client has closed its side.
    rpc.ok("Lease/LeaseGrant", "ID: 1 TTL: 60").await;
    let renewals = stream::iter(["ID: 1", "ID: 2"]).map(|request| parsed("Lease/LeaseKeepAlive", request));
    let mut renewed = rpc.stream("Lease/LeaseKeepAlive", renewals).await.unwrap();
    assert!(renewed.text().await.unwrap().contains("TTL:60") && !renewed.text().await.unwrap().contains("TTL"));
    drop(requests);
    rpc.ok("KV/Put", "key: 'c'").await;
    assert_eq!(revisions(&mut responses, 1).await, [4]);
    assert_eq!(rpc.call("KV/Txn", "success {}").await.unwrap_err(), "InvalidArgument: etcdserver: key not found");
    assert!(support::page(&proxy.url, "/health").contains("\"health\":\"true\""));
    assert_eq!(metric(&proxy.url, "/metrics", "etcd_server_has_leader"), 1.0);

    cluster.nodes[..2].iter_mut().for_each(support::Node::kill);
    assert_eq!(responses.text().await.unwrap_err(), "Unavailable: etcdserver: no leader");
    assert_eq!(rpc.call("KV/Range", "key: 'c'").await.unwrap_err(), "Unavailable: etcdserver: no leader");
    assert!(proxy.rpc.ok("KV/Range", "key: 'c' serializable: true").await.contains("revision"));
    assert_eq!(web::send(web::connect(&proxy.url), "GET /health HTTP/1.0", &[], "").status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_gets_only_what_its_own_token_permits_even_if_the_proxy_has_roots_certificate() {
    let ca = Ca::new("ca");
    let mut cluster = crate::tls::secured(1, &ca);
    cluster.nodes[0].add("--bcrypt-cost=4");
    cluster.start();
    let identity = ca.issue(|params| params.distinguished_name.push(rcgen::DnType::CommonName, "root"));
    let files = [("cert", identity.certificates), ("key", identity.key), ("cacert", ca.pem())].map(|(flag, text)| {
        std::fs::write(cluster.directory().join(flag), text).unwrap();
        format!("--{flag}={}", cluster.directory().join(flag).display())
    });
    let proxy = Proxy::start("grpc-proxy", &cluster, &files.each_ref().map(String::as_str)).await;
    let nobody = &proxy.rpc;
    // On a busy machine, the first TLS handshake can time out.
    until("the proxy reaches the member", async || nobody.call("KV/Range", "key: 'a'").await.is_ok()).await;
    nobody
        .script(
            "Auth/UserAdd name: 'root' password: 'a password'
             Auth/UserGrantRole user: 'root' role: 'root'
             Auth/UserAdd name: 'app' password: 'a password'
             Auth/RoleAdd name: 'app'
             Auth/RoleGrantPermission name: 'app' perm { permType: READ key: 'a' range_end: 'b' }
             Auth/UserGrantRole user: 'app' role: 'app'
             Auth/AuthEnable",
        )
        .await;
    let log_in = async |user| nobody.with("token", &nobody.token(user, "a password").await);
    let root = log_in("root").await;
    let app = log_in("app").await;
    let mut roots = watch(&root, WATCH).await;
    let mut apps = [watch(&app, WATCH).await, watch(&app, WATCH).await];
    proxy.has_member_watches(2).await;
    root.script("KV/Put key: 'a' value: 'secret'\nKV/Range key: 'a' serializable: true").await;
    assert!(nobody.call("KV/Range", "key: 'a' serializable: true").await.unwrap_err().contains("user name is empty"));
    assert!(nobody.ok("Watch/Watch", WATCH).await.contains("user name is empty"));

    for watch in &mut apps {
        assert_eq!(revisions(watch, 1).await, [2]);
    }
    root.script("Auth/UserRevokeRole name: 'app' role: 'app'\nKV/Put key: 'a' value: 'later'").await;
    for watch in &mut apps {
        assert!(watch.text().await.unwrap().contains("permission denied"));
    }
    assert_eq!(revisions(&mut roots, 2).await, [2, 3]);
    assert!(support::page(&proxy.url, "/proxy/health").contains("\"health\":\"true\""));
    assert_eq!(metric(&proxy.url, "/metrics", "etcd_server_has_leader"), 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_contains_keys_watches_locks_and_the_registration() {
    let cluster = Cluster::serving(1);
    let direct = Rpc::to(&cluster.nodes[0].endpoint);
    direct.script("Lease/LeaseGrant ID: 1 TTL: 600\nKV/Put key: 'outside' lease: 1").await;
    let flags =
        ["--namespace=ns/", "--resolver-prefix=~proxies", "--resolver-ttl=60", "--advertise-client-url=proxy:1"];
    let mut proxy = Proxy::start("grpc-proxy", &cluster, &flags).await;
    let registration = async || direct.ok("KV/Range", "key: 'ns/~proxies/proxy:1'").await;
    until("the proxy has registered", async || registration().await.contains(r#"\"Addr\":\"proxy:1\""#)).await;
    assert!(proxy.rpc.ok("Cluster/MemberList", "").await.contains("\"proxy:1\""));

    let mut events = watch(&proxy.rpc, r"create_request { key: '\0' range_end: '\0' prev_kv: true }").await;
    proxy.rpc.ok("KV/Put", "key: 'a' lease: 1").await;
    for (method, request, key) in [
        ("KV/Put", "key: 'a' lease: 1 prev_kv: true", "a"),
        ("KV/Range", r"key: '\0' range_end: '\0'", "a"),
        ("KV/RangeStream", r"key: 'a' range_end: '\0'", "a"),
        (
            "KV/Txn",
            "compare { key: 'a' target: VERSION version: 2 } success { request_txn { success { request_range { key: 'a' } } } }",
            "a",
        ),
        ("Lease/LeaseTimeToLive", "ID: 1 keys: true", "a"),
        ("Lock/Lock", "name: 'l' lease: 1", "l/1"),
        ("Election/Campaign", "name: 'e' lease: 1", "e/1"),
        ("Election/Observe", "name: 'e'", "e/1"),
        ("KV/DeleteRange", "key: 'a' prev_kv: true", "a"),
    ] {
        let response = proxy.rpc.ok(method, request).await;
        assert!(
            response.contains(&format!("\"{key}\"")) && !response.contains("ns/") && !response.contains("outside"),
            "{response}"
        );
    }
    assert!(events.text().await.unwrap().contains("key:\"a\""));
    assert!(direct.ok("Election/Leader", "name: 'ns/e'").await.contains("ns/e/1"));
    assert!(proxy.rpc.call("KV/Put", "").await.unwrap_err().contains("key is not provided"));

    drop(events);
    rustix::process::kill_process(rustix::process::Pid::from_child(&proxy.process), rustix::process::Signal::TERM)
        .unwrap();
    assert!(proxy.process.wait().unwrap().success());
    assert!(!registration().await.contains("Addr"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tcp_gateway_uses_a_member_again_as_soon_as_it_is_back() {
    let mut cluster = Cluster::serving(1);
    let gateway =
        Proxy::start("gateway", &cluster, &["--retry-delay=1h", "--trusted-ca-file=only-discovery-reads-it"]).await;
    gateway.rpc.ok("KV/Put", "key: 'a'").await;
    cluster.nodes[0].kill();
    Rpc::to(&gateway.url).call("KV/Range", "key: 'a'").await.unwrap_err();
    cluster.start();
    assert!(Rpc::to(&gateway.url).ok("KV/Range", "key: 'a'").await.contains("count:1"));

    let own = format!("127.0.0.1:{}", support::free_port());
    let output = support::run(&mut support::evenkeel(["gateway", "start", "--listen-addr", &own, "--endpoints", &own]));
    assert!(output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains("own address"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_stops_ends_watches_and_waiters_with_a_status() {
    let cluster = Cluster::serving(1);
    let mut proxy = Proxy::start("grpc-proxy", &cluster, &[]).await;
    let rpc = proxy.rpc.clone();
    let mut watch = watch(&proxy.rpc, "create_request { key: 'l' range_end: 'm' }").await;
    rpc.ok("Lock/Lock", "name: 'l'").await;
    let waiter = tokio::spawn(async move { rpc.call("Lock/Lock", "name: 'l'").await });
    revisions(&mut watch, 2).await;
    support::run(std::process::Command::new("kill").arg(proxy.process.id().to_string()));
    for ended in [watch.text().await, waiter.await.unwrap()] {
        assert_eq!(ended.unwrap_err(), "Unavailable: etcdserver: server stopped");
    }
    until("the proxy has exited", async || proxy.process.try_wait().unwrap().is_some()).await;
}
