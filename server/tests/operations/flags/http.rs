//! Tests which HTTP requests are served, and on which ports. The same requests are sent to the reference etcd.

use std::process::Command;

use crate::support::rpc::Rpc;
use crate::support::{Cluster, free_port, reference, run};

/// Head and body, in lower case.
fn get(url: &str, header: &str) -> String {
    let output = run(Command::new("curl").args(["-qsik", "--noproxy", "*", "--max-time", "60", "-H", header, url]));
    String::from_utf8_lossy(&output.stdout).to_lowercase()
}

/// One after the other, serving.
fn ours_and_etcd(flags: &str) -> impl Iterator<Item = Cluster> {
    [crate::support::server()].into_iter().chain(reference("etcd")).map(move |program| {
        let mut cluster = super::cluster(1, flags);
        cluster.nodes[0].program = program;
        cluster.start();
        cluster
    })
}

#[tokio::test]
async fn only_listed_hosts_and_origins_are_answered() {
    let metrics = format!("http://127.0.0.1:{}", free_port());
    for cluster in ours_and_etcd(&format!(
        "--host-whitelist=a.test,::1 --cors=http://page.test:80 --listen-metrics-urls={metrics}"
    )) {
        let endpoint = &cluster.nodes[0].endpoint;
        let ask = |header: &str| get(&format!("{endpoint}/version"), header);
        for (host, status) in
            [("a.test", 200), ("a.test:1", 200), ("[::1]:1", 200), ("b.a.test", 421), ("127.0.0.1", 421)]
        {
            assert!(ask(&format!("Host: {host}")).starts_with(&format!("http/1.1 {status}")), "{host}");
        }
        assert!(ask("Host: a.test\r\nOrigin: http://page.test:80").contains("allow-origin: http://page.test:80"));
        assert!(!ask("Host: a.test\r\nOrigin: http://other.test:80").contains("allow-origin"));
        assert!(get(&format!("{metrics}/health"), "Host: b.test").starts_with("http/1.1 200"));
        Rpc::to(endpoint).ok("KV/Range", "key: 'a'").await;
    }
}

#[tokio::test]
async fn http_has_ports_of_its_own_and_with_tls_any_name() {
    let [clear, tls] = ["http", "https"].map(|scheme| format!("{scheme}://127.0.0.1:{}", free_port()));
    for cluster in ours_and_etcd(&format!("--listen-client-http-urls={clear},{tls} --auto-tls --host-whitelist=a.test"))
    {
        let grpc = &cluster.nodes[0].endpoint;
        for (url, host, is_served) in [(&clear, "a", true), (&clear, "b", false), (&tls, "b", true), (grpc, "a", false)]
        {
            let answer = get(&format!("{url}/version"), &format!("Host: {host}.test"));
            assert_eq!(
                [answer.contains("etcdcluster"), answer.contains("allow-origin: *")],
                [is_served; 2],
                "{url} {answer}"
            );
        }
        Rpc::to(grpc).ok("KV/Range", "key: 'a'").await;
        assert!(Rpc::to(&clear).call("KV/Range", "key: 'a'").await.is_err());
    }
}
