//! Tests of `--discovery-endpoints`, with which members discover each other through another cluster.

use super::{cluster, members, refused};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, READY, free_port, reference};

const FLAGS: &str = "--initial-cluster= --discovery-token=t";
const SIZE: &str = "key: '/_etcd/registry/t/_config/size' value:";

#[tokio::test]
async fn the_first_who_register_found_the_cluster_and_never_ask_again() {
    let registry = Cluster::serving(1);
    let url = &registry.nodes[0].endpoint;
    let mut cluster = cluster(3, FLAGS);
    refused(&mut cluster.nodes[0], "both --discovery-token and --discovery-endpoints must be set");
    let without_host = url.replace("127.0.0.1", "");
    cluster.nodes.iter_mut().for_each(|node| node.add(&format!("--discovery-endpoints={without_host}/v3")));
    let [first, second, late] = &mut cluster.nodes[..] else { unreachable!() };
    refused(first, "size key not found");
    Rpc::to(url).ok("KV/Put", &format!("{SIZE} '2'")).await;
    // It keeps its place over a restart.
    first.start();
    first.logged("waiting for peers");
    first.terminate();
    first.start();
    late.add("--name=n1");
    refused(late, "its own --name");
    second.start();
    second.logged(READY);
    assert_eq!(members(second).await, 2);
    refused(late, "cluster is full");
    drop(registry);
    second.kill();
    second.start();
    second.logged(READY);
}

#[tokio::test]
async fn the_registry_may_be_etcd_with_tls_and_users() {
    let mut registry = cluster(1, "--auto-tls --bcrypt-cost=4");
    let place = format!("127.0.0.1:{}", free_port());
    let node = &mut registry.nodes[0];
    node.program = reference("etcd").unwrap_or(node.program.clone());
    node.add(&format!("--listen-client-urls={},https://{place}", node.endpoint));
    let (client, ca) = (Rpc::to(&node.endpoint), node.data().join("fixtures/client/cert.pem"));
    registry.start();
    client.ok("KV/Put", &format!("{SIZE} '1'")).await;
    client.ok("Auth/UserAdd", "name: 'root' password: 'sesame'").await;
    client.ok("Auth/UserGrantRole", "user: 'root' role: 'root'").await;
    client.ok("Auth/AuthEnable", "").await;

    let mut cluster =
        cluster(1, &format!("{FLAGS} --discovery-endpoints={place} --discovery-insecure-transport=false"));
    let node = &mut cluster.nodes[0];
    node.start();
    let line = node.logged("retry connecting");
    assert!(line.contains("certificate"), "{line}");
    node.kill();
    node.add("--discovery-insecure-skip-tls-verify");
    refused(node, "check --discovery-user");
    node.add("--discovery-insecure-skip-tls-verify=false");
    node.add(&format!("--discovery-cacert={}", ca.display()));
    node.add("--discovery-user=root:sesame");
    node.start();
    node.logged("discovery found only this member");
    node.logged(READY);
    assert!(!node.killed().contains("sesame"));
}
