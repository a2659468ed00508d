//! Tests of authentication in a cluster: the data format, members that restart or join, requests that members issue
//! automatically, and long-lived streams.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use super::{DENIED, NO_NAME, cluster, logged_in, password, refusal, with_users};
use crate::support::rpc::Rpc;
use crate::support::{READY, TIMEOUT, reference};

#[tokio::test]
async fn the_first_user_needs_only_a_majority_if_the_others_have_run_a_recent_release() {
    let mut cluster = cluster(3, &[]);
    cluster.start();
    let client = Rpc::to(&cluster.nodes[0].endpoint);
    cluster.nodes[2].terminate();
    client.ok("Auth/RoleAdd", "name: 'first'").await;
    cluster.nodes[2].start();
    cluster.nodes[2].logged("raised the data format");
}

#[tokio::test]
async fn users_reach_a_new_member_and_come_back_from_checkpoints() {
    let mut cluster = cluster(1, &["--snapshot-count=7"]);
    let root = logged_in(&with_users(&mut cluster).await, "root").await;
    let new = cluster.join();
    root.ok("Cluster/MemberAdd", &format!("peer_urls: '{}'", cluster.nodes[new].peer)).await;
    cluster.nodes[new].start();
    cluster.nodes[new].logged(READY);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start();
    let clients: Vec<Rpc> = cluster.endpoints().iter().map(|url| Rpc::to(url)).collect();
    for (giver, taker) in [(0, 1), (1, 0)] {
        assert_eq!(refusal(&clients[taker]).await, NO_NAME);
        for (user, expected) in [("reader", ""), ("writer", DENIED)] {
            let token = clients[giver].token(user, &password(user)).await;
            assert_eq!(refusal(&clients[taker].with("token", &token)).await, expected);
        }
    }
}

#[tokio::test]
async fn leases_end_and_alarms_rise_without_anybodys_name() {
    let mut cluster = cluster(1, &["--quota-backend-bytes=100000"]);
    let root = logged_in(&with_users(&mut cluster).await, "root").await;
    let mut watch = root.open("Watch/Watch", "create_request { key: 'a' filters: NOPUT }").await.unwrap();
    watch.text().await.unwrap();
    root.script("Lease/LeaseGrant ID: 1 TTL: 2\nKV/Put key: 'a' lease: 1").await;
    assert!(watch.text().await.unwrap().contains("DELETE"));
    while root.call("KV/Put", &format!("key: 'a' value: '{:x>9000}'", "")).await.is_ok() {}
    let raised = async { while !root.ok("Maintenance/Alarm", "").await.contains("NOSPACE") {} };
    timeout(TIMEOUT, raised).await.unwrap();
}

#[tokio::test]
async fn a_watch_outlives_a_password_but_not_its_permission() {
    let mut cluster = cluster(1, &[]);
    let nobody = with_users(&mut cluster).await;
    let root = logged_in(&nobody, "root").await;
    let reader = logged_in(&nobody, "reader").await;
    let mut watch = reader.open("Watch/Watch", "create_request { key: 'a' }").await.unwrap();
    watch.text().await.unwrap();
    root.script("Auth/UserChangePassword name: 'reader' password: 'another one'\nKV/Put key: 'a' value: 'seen'").await;
    assert!(watch.text().await.unwrap().contains("seen"));
    root.script("Auth/UserRevokeRole name: 'reader' role: 'reader'\nKV/Put key: 'a' value: 'hidden'").await;
    let last = watch.text().await.unwrap();
    assert!(last.contains("canceled:true") && last.contains("permission denied") && !last.contains("hidden"), "{last}");
}

#[tokio::test]
async fn a_watch_of_a_client_with_a_password_goes_on_when_authentication_is_turned_on() {
    let Some(etcdctl) = reference("etcdctl") else { return };
    let mut cluster = cluster(1, &[]);
    let nobody = with_users(&mut cluster).await;
    logged_in(&nobody, "root").await.script("KV/Put key: 'a' value: 'before'\nAuth/AuthDisable").await;
    let mut command = tokio::process::Command::new(etcdctl);
    command.args([
        "--endpoints",
        &cluster.nodes[0].endpoint,
        "--user=reader:the secret of reader",
        "watch",
        "a",
        "--rev=1",
    ]);
    let mut watch = command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut shows = async |value| {
        while timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().expect("it goes on") != value {}
    };
    shows("before").await;
    nobody.ok("Auth/AuthEnable", "").await;
    logged_in(&nobody, "root").await.ok("KV/Put", "key: 'a' value: 'after'").await;
    shows("after").await;
}
