//! A member whose disk is full cannot apply changes of users and roles. It must not go on using the old ones.

use futures_util::stream;

use super::{NO_NAME, cluster, logged_in, password, with_users};
use crate::support::rpc::{Rpc, parsed};
use crate::support::small_disk::SmallDisk;
use crate::support::{Cluster, READY, earlier, page, until};

const OUTDATED: &str = "Unavailable: etcdserver: request timed out, waiting for the applied index took too long";

const READ: (&str, &str) = ("KV/Range", "key: 'a' serializable: true");
const RENEW: (&str, &str) = ("Lease/LeaseKeepAlive", "ID: 7");
const ADD_MEMBER: (&str, &str) = ("Cluster/MemberAdd", "peer_urls: 'http://127.0.0.1:1' isLearner: true");

/// What a member would serve from its own state, or forward without the caller's token.
const NOT_RELAYED: [(&str, &str); 12] = [
    READ,
    RENEW,
    ADD_MEMBER,
    ("Cluster/MemberRemove", "ID: 1"),
    ("Cluster/MemberList", ""),
    ("Watch/Watch", "create_request { key: 'a' start_revision: 1 }"),
    ("Lease/LeaseTimeToLive", "ID: 7 keys: true"),
    ("Lease/LeaseLeases", ""),
    ("Maintenance/Snapshot", ""),
    ("Maintenance/HashKV", ""),
    ("Maintenance/Status", ""),
    ("Maintenance/Downgrade", "action: ENABLE version: '3.6'"),
];

/// Three members, not started, and the disk of the last one.
fn with_small_disk() -> (SmallDisk, Cluster) {
    let mut cluster = cluster(3, &[]);
    let directory = cluster.directory().to_owned();
    (SmallDisk::under(&mut cluster.nodes[2], &directory), cluster)
}

/// Stores a key with a lease, fills the disk of the last member, and writes through `client` until its log is full too.
async fn fill(cluster: &Cluster, disk: &SmallDisk, client: &Rpc) {
    client.script("Lease/LeaseGrant ID: 7 TTL: 600\nKV/Put key: 'a' value: 'kept' lease: 7").await;
    disk.fill();
    let ballast = parsed("KV/Put", &format!("key: 'ballast' value: '{}'", "x".repeat(1 << 20)));
    until("its log is full", async || {
        for _ in 0..8 {
            // A put may fail while leadership moves away from the full member.
            let _ = client.stream("KV/Put", stream::iter([ballast.clone()])).await;
        }
        page(&cluster.nodes[2].endpoint, "/metrics").contains("\nevenkeel_log_full 1\n")
    })
    .await;
}

async fn enable_with_root(cluster: &Cluster) {
    let add = format!("Auth/UserAdd name: 'root' password: '{}'", password("root"));
    let script = add + "\nAuth/UserGrantRole user: 'root' role: 'root'\nAuth/AuthEnable";
    Rpc::to(&cluster.nodes[0].endpoint).script(&script).await;
}

async fn call(client: &Rpc, (name, request): (&str, &str)) -> Result<String, String> {
    client.call(name, request).await
}

#[tokio::test]
async fn a_member_that_misses_auth_enable_fails_closed_also_after_a_restart() {
    let (disk, mut cluster) = with_small_disk();
    cluster.start();
    fill(&cluster, &disk, &Rpc::to(&cluster.nodes[0].endpoint)).await;
    let nobody = Rpc::to(&cluster.nodes[2].endpoint);
    assert!(call(&nobody, READ).await.unwrap().contains("kept"), "a full disk alone closes nothing");
    assert!(call(&nobody, RENEW).await.unwrap().contains("TTL:600"));
    let has_leader = async || page(&cluster.nodes[2].endpoint, "/metrics").contains("has_leader 1");
    until("the others accept a write", async || {
        Rpc::to(&cluster.nodes[0].endpoint).call("KV/Put", "key: 'b'").await.is_ok() && has_leader().await
    })
    .await;
    assert_eq!(nobody.call("Maintenance/Snapshot", "").await.unwrap_err(), OUTDATED, "a backup would lack that write");
    let mut watch = nobody.open("Watch/Watch", "create_request { key: 'a' }").await.unwrap();
    watch.text().await.unwrap();

    enable_with_root(&cluster).await;
    assert_eq!(call(&nobody, READ).await.unwrap_err(), OUTDATED);
    assert_eq!(watch.text().await.unwrap_err(), OUTDATED);
    cluster.nodes[2].logged("cannot apply the change");
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.nodes[2].kill();
            cluster.nodes[2].start();
            cluster.nodes[2].logged(READY);
        }
        let nobody = Rpc::to(&cluster.nodes[2].endpoint);
        for request in NOT_RELAYED {
            assert_eq!(call(&nobody, request).await.unwrap_err(), OUTDATED, "{request:?}");
        }
        assert_eq!(nobody.call("KV/Put", "key: 'a'").await.unwrap_err(), NO_NAME);
    }

    // An operator can still log in and compact through it, and it recovers when it has space.
    let nobody = Rpc::to(&cluster.nodes[2].endpoint);
    let root = logged_in(&nobody, "root").await;
    root.script("KV/Range key: 'a'\nKV/DeleteRange key: 'ballast'\nKV/Compact revision: 60").await;
    disk.relieve();
    until("it has caught up", async || call(&nobody, READ).await.unwrap_err() == NO_NAME).await;
    let root = logged_in(&nobody, "root").await;
    until("it serves root", async || call(&root, READ).await.is_ok()).await;
}

#[tokio::test]
async fn a_full_member_serves_users_until_they_change_and_remembers_that_without_a_leader() {
    let (disk, mut cluster) = with_small_disk();
    let healthy = with_users(&mut cluster).await;
    let root = logged_in(&healthy, "root").await;
    let token = healthy.token("reader", &password("reader")).await;
    let reader = Rpc::to(&cluster.nodes[2].endpoint).with("token", &token);
    fill(&cluster, &disk, &root).await;
    call(&reader, READ).await.expect("its users are current");
    root.ok("Auth/UserRevokeRole", "name: 'reader' role: 'reader'").await;
    cluster.nodes[2].logged("cannot apply the change");
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    until("it has no leader", async || page(&cluster.nodes[2].endpoint, "/metrics").contains("has_leader 0")).await;
    assert_eq!(call(&reader, READ).await.unwrap_err(), OUTDATED);
}

/// Runs if `EVENKEEL_TEST_OLD` names an earlier release. Only 0.2.0 has users but does not authorize forwarded requests.
#[tokio::test]
async fn old_and_new_builds_together_let_nobody_in() {
    let Some(old) = earlier::server() else { return };
    for is_full_member_old in [true, false] {
        let (disk, mut cluster) = with_small_disk();
        let old_ones = if is_full_member_old { 2..3 } else { 0..2 };
        cluster.nodes[old_ones].iter_mut().for_each(|node| node.program = old.clone());
        cluster.start();
        fill(&cluster, &disk, &Rpc::to(&cluster.nodes[0].endpoint)).await;
        for request in [READ, RENEW] {
            call(&Rpc::to(&cluster.nodes[2].endpoint), request).await.expect("there are no users yet");
        }
        enable_with_root(&cluster).await;
        cluster.nodes[2].kill();
        cluster.nodes[2].start();
        cluster.nodes[2].logged(READY);
        let nobody = Rpc::to(&cluster.nodes[2].endpoint);
        for request in [RENEW, ADD_MEMBER].into_iter().chain((!is_full_member_old).then_some(READ)) {
            assert_eq!(call(&nobody, request).await.unwrap_err(), OUTDATED, "{request:?}");
        }
        let root = logged_in(&Rpc::to(&cluster.nodes[0].endpoint), "root").await;
        assert!(!root.ok("Cluster/MemberList", "").await.contains("127.0.0.1:1\""));
        disk.relieve();
        until("it has caught up", async || call(&nobody, READ).await.is_err_and(|error| error == NO_NAME)).await;
        let root = logged_in(&nobody, "root").await;
        until("root's renewals are forwarded", async || call(&root, RENEW).await.is_ok()).await;
    }
}
