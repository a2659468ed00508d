//! Tests of the advertised address, memory locking, and the machine resources from which a member derives its limits.

use super::{cluster, is_apart, shell};
use crate::support::rpc::Rpc;
use crate::support::{READY, reference};

#[tokio::test]
async fn who_listens_everywhere_advertises_the_address_of_the_default_route_as_etcd() {
    if !is_apart() {
        return;
    }
    shell("ip address add 192.0.2.7/24 dev lo; ip route add default dev lo src 192.0.2.7");
    let flags = "--listen-client-urls=http://0.0.0.0:7001 --listen-peer-urls=http://0.0.0.0:7002
        --advertise-client-urls=http://localhost:2379 --initial-advertise-peer-urls=http://localhost:2380";
    let ours = (crate::support::server(), "");
    for (program, unset) in
        [ours].into_iter().chain(reference("etcd").map(|etcd| (etcd, "default=http://localhost:2380")))
    {
        let mut cluster = cluster(1, &format!("{flags} --initial-cluster={unset}"));
        cluster.nodes[0].program = program;
        cluster.start();
        let list = Rpc::to("http://127.0.0.1:7001").ok("Cluster/MemberList", "").await;
        assert!(list.contains("http://192.0.2.7:7001") && list.contains("http://192.0.2.7:7002"), "{list}");
    }
}

#[test]
fn memory_is_locked_or_the_log_says_what_is_needed() {
    let mut cluster = cluster(1, "--memory-mlock");
    let node = &mut cluster.nodes[0];
    node.start();
    let line = node.logged(r#""msg":"--memory-mlock"#);
    node.logged(READY);
    let locked = shell(&format!("grep VmLck /proc/{}/status", node.pid()));
    assert_eq!(locked.contains(" 0 kB"), line.contains("CAP_IPC_LOCK"), "{locked} {line}");
}

#[test]
fn the_budget_follows_the_memory_limit_of_the_cgroup() {
    if !is_apart() {
        return;
    }
    // The files of both versions, in this test's own mount namespace.
    shell(
        "cd /sys/fs; mount -t tmpfs none cgroup; mkdir cgroup/memory
        echo 536870912 | tee cgroup/memory.max cgroup/memory/memory.limit_in_bytes",
    );
    for (flags, budget) in [("", 128 << 20), ("--max-bytes-in-flight=300000000", 300_000_000)] {
        let mut cluster = cluster(1, flags);
        cluster.start();
        let metrics = crate::support::page(&cluster.nodes[0].endpoint, "/metrics");
        assert!(metrics.contains(&format!("evenkeel_limit{{limit=\"bytes_in_flight\"}} {budget}\n")), "{metrics}");
        // The proxy logs its budget before it finds that the member has its port.
        let address = &cluster.nodes[0].endpoint["http://".len()..];
        let mut proxy = crate::support::evenkeel(["grpc-proxy", "start", "--listen-addr", address]);
        let log = String::from_utf8(crate::support::run(proxy.args(flags.split_whitespace())).stderr).unwrap();
        assert!(log.contains(&format!("\"max-bytes-in-flight\":{budget}")), "{log}");
    }
}
