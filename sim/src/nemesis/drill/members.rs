//! Drills in which members are down, have not started yet, or were removed.

use std::time::Duration;

use evenkeel::error::RequestError;
use evenkeel_client::{AlarmAction, AlarmType, Client, DowngradeAction, GetOptions, MemberAddOptions};

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, require_rejection, require_warning, require_within, writes};
use crate::nemesis::recover::require;
use crate::nemesis::side_cluster::SideCluster;

/// A member without a quorum serves only serializable reads, and reports how far its log goes. A write that has timed out while
/// it waited for a leader must not be applied when the quorum returns.
pub async fn lost_quorum(side: &SideCluster<'_>) -> Result<(), String> {
    /// The members' request timeout.
    const TIMEOUT: Duration = Duration::from_secs(7);
    let (mut cluster, keys) = (DrillCluster::bootstrap(side, 3, |_| {}).await?, writes(side));
    cluster.write(0, 0..keys).await?;
    cluster.power_off(1);
    cluster.power_off(2);
    cluster.await_metrics(0, &[("etcd_server_has_leader", 0), ("evenkeel_log_last_revision", keys + 1)]).await?;
    let client = |needs_leader| -> Client {
        cluster.client_with(0, |options| options.with_timeout(2 * TIMEOUT).with_require_leader(needs_leader))
    };
    require_rejection("a put that requires a leader", client(true).put("a", "", None).await, RequestError::NoLeader)?;

    let (client, began) = (client(false), cluster.now());
    let succeeded = tokio::join!(
        async { client.put("late", "", None).await.ok().map(|_| "a put") },
        async { client.get(key(0), None).await.ok().map(|_| "a linearizable read") },
        async { client.sync_endpoints().await.ok().map(|_| "a linearizable member list") },
        async { client.alarm(AlarmAction::Get, AlarmType::None, None).await.ok().map(|_| "`alarm list`") },
        async { client.downgrade(DowngradeAction::Validate, "3.6").await.ok().map(|_| "`downgrade validate`") },
    );
    require(succeeded == Default::default(), || format!("requests succeed without a quorum: {succeeded:?}"))?;
    require_within(
        "the time until the requests fail",
        cluster.now() - began,
        TIMEOUT..TIMEOUT + Duration::from_secs(1),
    )?;
    let local = client.get("", Some(GetOptions::new().with_all_keys().with_serializable())).await;
    require_equal("the number of keys", local.must_succeed("a serializable read")?.count(), keys as i64)?;
    cluster.sleep(Duration::from_secs(1)).await;
    require_equal("the number of parked requests", cluster.resource(0, "parked"), 0)?;

    cluster.start(1, |_| {}).await?;
    cluster.write(0, keys..keys + 1).await?;
    cluster.require_keys(0, keys + 1).await?;
    cluster.await_metrics(0, &[("etcd_server_has_leader", 1), ("evenkeel_log_last_revision", 0)]).await
}

/// A learner that never starts can be neither promoted nor made the leader, and does not count for the quorum.
pub async fn absent_learner(side: &SideCluster<'_>) -> Result<(), String> {
    let size = 1 + side.below("size", 3) as usize;
    let cluster =
        DrillCluster::bootstrap(side, size, |config| config.limits.healthy_for = Duration::from_millis(1)).await?;
    let ([leader, ..], client, keys) = (cluster.leader_first().await?, cluster.client(0), writes(side));
    let add = |url: &'static str| client.member_add([url], Some(MemberAddOptions::new().with_is_learner()));
    let added = cluster.retry("`member add`", || add("http://10.0.0.250:2380")).await?;
    let id = added.member().ok_or("`member add` returns no member")?.id();
    cluster.write(0, 0..keys).await?;
    require_rejection("the promotion", client.member_promote(id).await, RequestError::LearnerNotReady)?;
    cluster.require_metrics(
        leader,
        &[("etcd_server_learner_promote_failures", 1), ("etcd_server_learner_promote_successes", 0)],
    )?;
    require_rejection("a transfer", cluster.client(leader).move_leader(id).await, RequestError::BadLeaderTransferee)?;
    require_rejection("adding a second learner", add("http://10.0.0.251:2380").await, RequestError::TooManyLearners)?;
    client.member_remove(id).await.must_succeed("`member remove`")?;
    require_rejection("a second removal", client.member_remove(id).await, RequestError::MemberNotFound)?;
    cluster.require_metrics(0, &[("etcd_network_known_peers", size as u64)])
}

/// A member that has not heard of its removal keeps campaigning. The others drop its messages, and it exits once they can respond.
pub async fn removed_member(side: &SideCluster<'_>) -> Result<(), String> {
    const TERM: &str = "evenkeel_raft_term";
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.pre_vote = false).await?;
    let [leader, removed, _] = cluster.leader_first().await?;
    let (client, partition, term) = (cluster.client(leader), cluster.isolate(removed), cluster.metric(leader, TERM)?);
    cluster.retry("`member remove`", || client.member_remove(cluster.id(removed).0)).await?;
    let one_way = cluster.cut(|_, to| to == removed);
    cluster.heal(partition);
    cluster.sleep(Duration::from_secs(4)).await;
    require_warning(&["dropped a message from a peer", "not a member"])?;
    cluster.heal(one_way);
    cluster.require_exit(removed, evenkeel::cluster::REMOVED).await?;
    cluster.require_metrics(leader, &[(TERM, term), ("etcd_server_is_leader", 1)])
}

/// A member that is shut down completes the write that it has accepted, and does not wait for watches or idle connections.
pub async fn planned_shutdown(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    cluster.leader_first().await?;
    let (client, idle, fsync) =
        (cluster.client(0), cluster.client(0), Duration::from_millis(100 + side.below("fsync", 1_500)));
    idle.status().await.must_succeed("`endpoint status`")?;
    let _watch = client.watch("other", None).await.must_succeed("a watch")?;
    cluster.disk(0).set_faults(|faults| faults.slow_sync = Some(fsync..fsync + Duration::from_millis(1)));
    let began = cluster.now();
    let (put, ()) = tokio::join!(client.put(key(0), value(0), None), async {
        cluster.sleep(fsync / 2).await;
        cluster.disk(0).set_faults(|faults| faults.slow_sync = None);
        cluster.stop(0).await;
    });
    put.must_succeed("a put that began before the shutdown")?;
    require_within(
        "the time until the member has stopped",
        cluster.now() - began,
        ..fsync + Duration::from_millis(500),
    )?;
    cluster.start(0, |_| {}).await?;
    cluster.require_keys(0, 1).await
}
