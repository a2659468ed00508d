//! End-to-end tests of the Lock and Election services, in the cases where they differ from etcd's or must wait. The
//! differential test covers the others, and the simulator covers faults.

use futures_util::future::join_all;
use tokio::task::JoinHandle;

use crate::support::rpc::Rpc;
use crate::support::{Cluster, until};

const EXPIRED: &str = "Unknown: mutex: session is expired";

async fn grant(rpc: &Rpc, leases: std::ops::RangeInclusive<u32>) {
    for lease in leases {
        rpc.ok("Lease/LeaseGrant", &format!("ID: {lease} TTL: 600")).await;
    }
}

async fn has_key(rpc: &Rpc, key: &str) -> bool {
    rpc.ok("KV/Range", &format!("key: '{key}'")).await.contains("count")
}

/// Each waiting call has two watchers.
fn watchers(cluster: &Cluster) -> f64 {
    crate::support::web::metric(&cluster.nodes[0].endpoint, "/metrics", "etcd_debugging_mvcc_watcher_total")
}

/// Starts a call that must wait, and returns once its key exists.
async fn waits(rpc: &Rpc, observer: &Rpc, method: &'static str, lease: u32) -> JoinHandle<Result<String, String>> {
    let caller = rpc.clone();
    let call = tokio::spawn(async move { caller.call(method, &format!("name: 'q' lease: {lease}")).await });
    until("the waiter has a key", async || has_key(observer, &format!("q/{lease:x}")).await).await;
    call
}

#[tokio::test]
async fn waiters_win_in_order_and_one_whose_lease_ends_is_told_at_once() {
    let cluster = Cluster::serving(3);
    let rpcs = Vec::from_iter(cluster.endpoints().iter().map(|url| Rpc::to(url)));
    for method in ["Lock/Lock", "Election/Campaign"] {
        grant(&rpcs[0], 9..=12).await;
        assert!(rpcs[0].ok(method, "name: 'q' lease: 9").await.contains("q/9"));
        let second = waits(&rpcs[1], &rpcs[0], method, 10).await;
        let third = waits(&rpcs[2], &rpcs[0], method, 11).await;
        let fourth = waits(&rpcs[0], &rpcs[0], method, 12).await;
        rpcs[0].ok("Lease/LeaseRevoke", "ID: 11").await;
        assert_eq!(third.await.unwrap().unwrap_err(), EXPIRED);
        rpcs[0].ok("Lock/Unlock", "key: 'q/9'").await;
        assert!(second.await.unwrap().unwrap().contains("q/a"));
        // Both keys are deleted in one revision, so the waiter sees its predecessor leave.
        assert!(!fourth.is_finished());
        rpcs[0].ok("KV/DeleteRange", "key: 'q/' range_end: 'q0'").await;
        assert_eq!(fourth.await.unwrap().unwrap_err(), EXPIRED);
        rpcs[0].script("Lease/LeaseRevoke ID: 9\nLease/LeaseRevoke ID: 10\nLease/LeaseRevoke ID: 12").await;
    }
}

#[tokio::test]
async fn only_a_waiter_that_requires_a_leader_fails_when_the_leader_is_lost() {
    let cluster = Cluster::serving(3);
    let rpc = Rpc::to(&cluster.nodes[0].endpoint);
    grant(&rpc, 1..=3).await;
    rpc.ok("Lock/Lock", "name: 'q' lease: 1").await;
    let plain = waits(&rpc, &rpc, "Lock/Lock", 2).await;
    let requiring = waits(&rpc.with("hasleader", "true"), &rpc, "Lock/Lock", 3).await;
    until("both calls wait", async || watchers(&cluster) == 4.0).await;

    cluster.nodes[1..].iter().for_each(|node| node.pause());
    assert_eq!(requiring.await.unwrap().unwrap_err(), "Unavailable: etcdserver: no leader");
    assert!(!plain.is_finished());
    cluster.nodes[1..].iter().for_each(|node| node.resume());

    until("the lock is released", async || rpc.call("Lock/Unlock", "key: 'q/1'").await.is_ok()).await;
    assert!(plain.await.unwrap().unwrap().contains("q/2"));
    until("the failed call has left the queue", async || !has_key(&rpc, "q/3").await).await;
}

#[tokio::test]
async fn the_cleanup_of_an_abandoned_call_does_not_delete_the_key_of_its_retry() {
    let cluster = Cluster::serving(3);
    let rpcs = Vec::from_iter(cluster.endpoints().iter().map(|url| Rpc::to(url)));
    let leads = async |rpc: &Rpc| {
        let status = crate::support::rpc::method("Maintenance/Status").output();
        let response = rpc.open("Maintenance/Status", "").await.unwrap().0.message().await.unwrap().unwrap();
        let own = response
            .get_field_by_name("header")
            .unwrap()
            .as_message()
            .unwrap()
            .get_field_by_name("member_id")
            .unwrap()
            .into_owned();
        *response.get_field(&status.get_field_by_name("leader").unwrap()) == own
    };
    let slow = if leads(&rpcs[0]).await { 1 } else { 0 };
    let other = &rpcs[2];
    grant(other, 1..=2).await;
    other.ok("Lock/Lock", "name: 'q' lease: 1").await;
    let abandoned = waits(&rpcs[slow], other, "Lock/Lock", 2).await;
    cluster.nodes[slow].pause();
    abandoned.abort();
    other.ok("Lock/Unlock", "key: 'q/1'").await;
    other.ok("Lock/Lock", "name: 'q' lease: 2").await;
    cluster.nodes[slow].resume();
    let is_done =
        |line: &str| line.starts_with("grpc_server_handled_total") && line.contains("\"Lock\"") && line.ends_with(" 1");
    until("the abandoned call has ended", async || {
        crate::support::page(&cluster.nodes[slow].endpoint, "/metrics").lines().any(is_done)
    })
    .await;
    // The cleanup was proposed before these writes, or it would be by now.
    for _ in 0..5 {
        rpcs[slow].ok("KV/Put", "key: 'other'").await;
    }
    assert!(has_key(other, "q/2").await);
}

#[tokio::test]
async fn a_wait_has_the_permissions_of_its_caller_and_outlives_its_token() {
    let mut cluster = Cluster::new(1);
    ["--bcrypt-cost=4", "--auth-token-ttl=2", "--max-calls-per-connection=1"]
        .iter()
        .for_each(|flag| cluster.nodes[0].add(flag));
    cluster.start();
    let nobody = Rpc::to(&cluster.nodes[0].endpoint);
    grant(&nobody, 1..=3).await;
    nobody
        .script(
            "Auth/UserAdd name: 'root' password: 'a password'
             Auth/UserGrantRole user: 'root' role: 'root'
             Auth/UserAdd name: 'app' password: 'a password'
             Auth/RoleAdd name: 'app'
             Auth/RoleGrantPermission name: 'app' perm { permType: READWRITE key: 'q/' range_end: 'q0' }
             Auth/UserGrantRole user: 'app' role: 'app'
             Auth/AuthEnable",
        )
        .await;
    let log_in = async |user| nobody.with("token", &nobody.token(user, "a password").await);
    let app = log_in("app").await;
    let root = log_in("root").await;
    for method in ["Lock/Lock", "Election/Campaign", "Election/Leader", "Election/Observe"] {
        assert_eq!(app.call(method, "name: 'other'").await.unwrap_err(), "Unknown: etcdserver: permission denied");
        assert_eq!(nobody.call(method, "name: 'q'").await.unwrap_err(), "Unknown: etcdserver: user name is empty");
    }
    app.ok("Election/Campaign", "name: 'q' lease: 1 value: 'first'").await;
    let mut leaders = app.open("Election/Observe", "name: 'q'").await.unwrap();
    assert!(leaders.text().await.unwrap().contains("first"));

    waits(&app, &root, "Election/Campaign", 2).await.abort();
    until("the canceled waiter's key is deleted", async || !has_key(&root, "q/2").await).await;

    let waiter = waits(&app, &root, "Election/Campaign", 3).await;
    tokio::time::sleep(std::time::Duration::from_millis(2_500)).await;
    assert!(app.call("KV/Range", "key: 'q/1'").await.unwrap_err().contains("invalid auth token"));
    let root = log_in("root").await;
    root.script("KV/Put key: 'a'\nKV/Put key: 'a'\nKV/Compact revision: 7 physical: true\nLease/LeaseRevoke ID: 1")
        .await;
    assert!(waiter.await.unwrap().unwrap().contains("q/3"));
    assert!(leaders.text().await.unwrap().contains("q/3"));
}

#[tokio::test]
async fn repeated_calls_with_one_lease_all_succeed_and_change_nothing() {
    let cluster = Cluster::serving(1);
    let rpc = Rpc::to(&cluster.nodes[0].endpoint);
    grant(&rpc, 1..=2).await;
    let many = |method, request| join_all(vec![&rpc; 40].into_iter().map(move |rpc| rpc.ok(method, request)));
    many("Election/Campaign", "name: 'q' lease: 1 value: 'first'").await;
    many("Lock/Lock", "name: 'q' lease: 1").await;
    assert!(rpc.ok("KV/Range", "key: 'q/1'").await.contains("version:1,value:\"first\""));
    many("Election/Campaign", "name: 'q' lease: 1 value: 'second'").await;
    assert!(rpc.ok("Election/Leader", "name: 'q'").await.contains("second"));

    // The waiters survive the cleanup of the call that created their key.
    let creator = waits(&rpc, &rpc, "Lock/Lock", 2).await;
    tokio::join!(many("Lock/Lock", "name: 'q' lease: 2"), async {
        until("all calls wait", async || watchers(&cluster) == 2.0 * 41.0).await;
        creator.abort();
        until("the first call has ended", async || watchers(&cluster) == 2.0 * 40.0).await;
        rpc.ok("Lock/Unlock", "key: 'q/1'").await;
    });
    assert!(has_key(&rpc, "q/2").await);
}

#[tokio::test]
async fn a_waiter_that_loses_its_permission_leaves_the_queue_unless_another_call_uses_its_key() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].add("--bcrypt-cost=4");
    cluster.start();
    let nobody = Rpc::to(&cluster.nodes[0].endpoint);
    grant(&nobody, 1..=3).await;
    nobody.ok("Auth/UserAdd", "name: 'root' password: 'a password'").await;
    nobody.script("Auth/UserGrantRole user: 'root' role: 'root'\nAuth/AuthEnable").await;
    let log_in = async |user| nobody.with("token", &nobody.token(user, "a password").await);
    let root = log_in("root").await;
    for (method, loss, next_lease) in [
        ("Lock/Lock", "Auth/UserRevokeRole name: 'app' role: 'root'", 3),
        ("Election/Campaign", "Auth/UserDelete name: 'app'", 3),
        ("Lock/Lock", "Auth/UserChangePassword name: 'app' password: 'another'", 3),
        ("Lock/Lock", "Auth/UserChangePassword name: 'app' password: 'another'", 2),
    ] {
        _ = root.call("Auth/UserDelete", "name: 'app'").await;
        root.script("Auth/UserAdd name: 'app' password: 'a password'\nAuth/UserGrantRole user: 'app' role: 'root'")
            .await;
        root.ok(method, "name: 'q' lease: 1").await;
        let denied = waits(&log_in("app").await, &root, method, 2).await;
        let next = waits(&root, &root, method, next_lease).await;
        until("both calls wait", async || watchers(&cluster) == 4.0).await;
        root.script(&format!("{loss}\nLock/Unlock key: 'q/1'")).await;
        denied.await.unwrap().unwrap_err();
        next.await.unwrap().unwrap();
        let deleted = root.ok("KV/DeleteRange", "key: 'q/' range_end: 'q0'").await;
        assert!(deleted.contains("deleted:1"), "{loss}: {deleted}");
    }
}

#[tokio::test]
async fn waiters_that_are_canceled_just_before_their_turn_leave_no_key() {
    let cluster = Cluster::serving(1);
    let rpc = Rpc::to(&cluster.nodes[0].endpoint);
    grant(&rpc, 1..=9).await;
    for _ in 0..10 {
        rpc.ok("Lock/Lock", "name: 'q' lease: 1").await;
        let waiters = join_all((2..=9).map(|lease| waits(&rpc, &rpc, "Lock/Lock", lease))).await;
        waiters.iter().for_each(JoinHandle::abort);
        join_all(waiters).await;
        rpc.ok("Lock/Unlock", "key: 'q/1'").await;
        until("the queue is empty", async || !rpc.ok("KV/Range", "key: 'q/' range_end: 'q0'").await.contains("count"))
            .await;
    }
}
