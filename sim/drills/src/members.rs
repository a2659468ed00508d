//! Drills in which members are added, removed, shut down or missing.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::MessageKind;
use evenkeel::error::RequestError::*;
use evenkeel_client::raw::Call;
use evenkeel_client::{AlarmAction, AlarmType, Client, DowngradeAction, Error, GetOptions, Member, MemberAddOptions};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::recover::{check, require};
use evenkeel_sim_engine::nemesis::side_cluster::{QUICK_DISK, SideCluster};
use tracing::Level;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, require_equal, require_logged, require_rejection, require_warning, require_within, writes};

/// A peer URL at which nothing runs.
const SPARE_URL: &str = "http://10.0.0.250:2380";

/// A member without a quorum serves only serializable reads, and reports how far its log goes. A write that has timed out while
/// it waited for a leader must not be applied when the quorum returns.
pub async fn lost_quorum(side: &SideCluster<'_>) -> Result<(), String> {
    /// The members' request timeout.
    const TIMEOUT: Duration = Duration::from_secs(7);
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let keys = writes(side);
    cluster.write(0, 0..keys).await?;
    cluster.power_off(1);
    cluster.power_off(2);
    cluster.await_metrics(0, &[("etcd_server_has_leader", 0), ("evenkeel_log_last_revision", keys + 1)]).await?;
    let client = |needs_leader| -> Client {
        cluster.client_with(0, |options| options.with_timeout(2 * TIMEOUT).with_require_leader(needs_leader))
    };
    require_rejection("a put that requires a leader", client(true).put("a", "", None).await, NoLeader)?;

    let client = client(false);
    let began = cluster.now();
    let succeeded = tokio::join!(
        async { client.put("late", "", None).await.ok().map(|_| "a put") },
        async { client.get(key(0), None).await.ok().map(|_| "a linearizable read") },
        async { client.sync_endpoints().await.ok().map(|_| "a linearizable member list") },
        async { client.alarm(AlarmAction::Get, AlarmType::None, None).await.ok().map(|_| "`alarm list`") },
        async { client.downgrade(DowngradeAction::Validate, "3.6").await.ok().map(|_| "`downgrade validate`") },
        // The member's list may be outdated, so it must not claim that an ID is unknown.
        async { require_rejection("", client.member_remove(1).await, MemberNotFound).ok().map(|()| "an ID's lookup") },
    );
    require(succeeded == Default::default(), || format!("requests succeed without a quorum: {succeeded:?}"))?;
    require_within(
        "the time until the requests fail",
        cluster.now() - began,
        TIMEOUT..TIMEOUT + Duration::from_secs(1),
    )?;
    require_rejection("`member add` without a quorum", client.member_add([SPARE_URL], None).await, Unhealthy)?;
    cluster.backup(0).await.must_succeed("a backup without a quorum")?;
    require_warning(&["the snapshot may lack the latest writes"])?;
    // Even a client that requires a leader for its other calls is served.
    let local = cluster.client(0).get("", Some(GetOptions::new().with_all_keys().with_serializable())).await;
    require_equal("the number of keys", local.must_succeed("a serializable read")?.count(), keys as i64)?;
    cluster.sleep(Duration::from_secs(1)).await;
    cluster.require_released(0, &["parked", "parked_bytes"])?;

    cluster.start(1, |_| {}).await?;
    cluster.write(0, keys..keys + 1).await?;
    cluster.require_keys(0, keys + 1).await?;
    cluster.await_metrics(0, &[("etcd_server_has_leader", 1), ("evenkeel_log_last_revision", 0)]).await
}

/// A learner that never starts can be neither promoted nor made the leader, and does not count for the quorum.
pub async fn absent_learner(side: &SideCluster<'_>) -> Result<(), String> {
    let size = 1 + side.below("size", 3) as usize;
    let cluster = DrillCluster::bootstrap(side, size, connects_at_once).await?;
    let ([leader, ..], client, keys) = (cluster.leader_first().await?, cluster.client(0), writes(side));
    let add = |url: &'static str| client.member_add([url], Some(MemberAddOptions::new().with_is_learner()));
    let added = cluster.retry("`member add`", || add(SPARE_URL)).await?;
    let id = added.member().ok_or("`member add` returns no member")?.id();
    cluster.write(0, 0..keys).await?;
    require_rejection("the promotion", client.member_promote(id).await, LearnerNotReady)?;
    cluster.require_metrics(
        leader,
        &[("etcd_server_learner_promote_failures", 1), ("etcd_server_learner_promote_successes", 0)],
    )?;
    require_rejection("a transfer", cluster.client(leader).move_leader(id).await, BadLeaderTransferee)?;
    require_rejection("adding a second learner", add("http://10.0.0.251:2380").await, TooManyLearners)?;
    client.member_remove(id).await.must_succeed("`member remove`")?;
    require_rejection("a second removal", client.member_remove(id).await, MemberNotFound)?;
    cluster.require_metrics(0, &[("etcd_network_known_peers", size as u64)])
}

/// A learner does not campaign, even if its newest configuration is not committed.
pub async fn isolated_learner(side: &SideCluster<'_>) -> Result<(), String> {
    const LEARNER: usize = 2;
    let mut cluster = DrillCluster::bootstrap(side, 2, connects_at_once).await?;
    cluster.add_member(0, true).await?;
    cluster.start(LEARNER, |_| {}).await?;
    let [leader, ..] = cluster.leader_first().await?;
    cluster.cut(Kinds::named([MessageKind::Append.name()])?, |from, to| from == leader && to != LEARNER);
    let client = cluster.client(leader);
    let update =
        client.member_update(cluster.id(leader).0, [cluster.peer_urls(leader), vec![SPARE_URL.into()]].concat());
    cluster.require_waiting("a `member update` that only the learner stores", PROMPT, update).await?;
    (0..LEARNER).for_each(|voter| cluster.power_off(voter));
    let (copy, _) = check(&cluster.disk(LEARNER).fork("copy", QUICK_DISK)).await?;
    let urls = copy.cluster().members.get(&cluster.id(leader).0).map(|member| member.peer_urls.len());
    require_equal("the number of the leader's URLs in the learner's log", urls, Some(2))?;
    let requests = || side.net.counters().of(MessageKind::Vote).sent_bytes;
    let before = requests();
    cluster.sleep(Duration::from_secs(3)).await;
    require_equal("the size of the learner's vote requests", requests() - before, 0)
}

/// A member that has not heard of its removal keeps campaigning. The others drop its messages, and it exits once they can respond.
pub async fn removed_member(side: &SideCluster<'_>) -> Result<(), String> {
    const TERM: &str = "evenkeel_raft_term";
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.pre_vote = false).await?;
    let [leader, removed, _] = cluster.leader_first().await?;
    let client = cluster.client(leader);
    let partition = cluster.isolate(removed);
    let term = cluster.metric(leader, TERM)?;
    cluster.retry("`member remove`", || client.member_remove(cluster.id(removed).0)).await?;
    let one_way = cluster.cut(Kinds::ALL, |_, to| to == removed);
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
    let client = cluster.client(0);
    let idle = cluster.client(0);
    let fsync = Duration::from_millis(100 + side.below("fsync", 1_500));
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

/// Members count as connected at once, so that a drill need not wait between its changes.
fn connects_at_once(config: &mut Config) {
    config.limits.healthy_for = Duration::from_millis(1);
}

/// Requires that a member lists exactly these members, with their names and URLs.
async fn require_members(cluster: &DrillCluster<'_>, member: usize, expected: &[usize]) -> Result<(), String> {
    let client = &cluster.client(member);
    let due = &BTreeSet::from_iter(expected.iter().map(|it| cluster.listing(*it)));
    let is_listed = || async {
        let list = client.member_list().await.must_succeed("`member list`")?;
        let listing = |it: &Member| (it.id(), it.name().to_owned(), it.peer_urls().to_vec(), it.client_urls().to_vec());
        require_equal("the list of members", &BTreeSet::from_iter(list.members().iter().map(listing)), due)
    };
    cluster.retry("the wait for the list of members", is_listed).await
}

/// A single member grows to three. The learner serves only serializable reads, and the third member starts only once both others
/// have confirmed that its ID is unused. `--force-new-cluster` then drops both new members.
pub async fn growing_cluster(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, connects_at_once).await?;
    let client = cluster.client(0);
    let keys = writes(side);
    cluster.write(0, 0..keys).await?;
    cluster.add_member(0, true).await?;
    // A learner that has never started has lost nothing, so it keeps its ID even with `--replace`.
    cluster.start(1, |config| config.replace = true).await?;
    let learner = cluster.client(1);
    let read = || learner.get("", Some(GetOptions::new().with_all_keys().with_serializable()));
    require_equal(
        "the number of keys on a learner",
        cluster.retry("a serializable read", read).await?.count(),
        keys as i64,
    )?;
    require_equal("a learner's `is_learner`", learner.status().await.must_succeed("`status`")?.is_learner(), true)?;
    cluster.require_metrics(1, &[("etcd_server_is_learner", 1)])?;
    let rejected = [
        ("a put", learner.put("key", "", None).await.map(drop)),
        ("a linearizable read", learner.get("key", None).await.map(drop)),
        ("a watch", learner.watch("key", None).await.map(drop)),
        ("`lease grant`", learner.lease_grant(10, None).await.map(drop)),
        ("`member list`", learner.member_list().await.map(drop)),
    ];
    for (request, outcome) in rejected {
        require_rejection(&format!("{request} on a learner"), outcome, NotSupportedForLearner)?;
    }
    cluster.retry("`member promote`", || client.member_promote(cluster.id(1).0)).await?;
    require_rejection("a second promotion", client.member_promote(cluster.id(1).0).await, MemberNotLearner)?;
    require_members(&cluster, 1, &[0, 1]).await?;
    cluster.require_metrics(0, &[("etcd_server_learner_promote_successes", 1)])?;

    let add = |urls: Vec<String>| client.member_add(urls, None);
    require_rejection("adding a URL twice", add(cluster.peer_urls(1)).await, PeerUrlExists)?;
    require_rejection("adding an invalid URL", add(vec!["10.0.0.250".into()]).await, MemberBadUrls)?;
    cluster.add_member(1, false).await?;
    require_rejection("adding a fourth voter early", add(vec![SPARE_URL.into()]).await, NotEnoughStartedMembers)?;
    cluster.power_off(1);
    cluster.require_refusal(2, |_| {}, "may have been bootstrapped before").await?;
    cluster.start(1, |_| {}).await?;
    cluster.start(2, |_| {}).await?;
    cluster.require_keys(2, keys).await?;
    require_members(&cluster, 2, &[0, 1, 2]).await?;

    // The first member's checkpoint still has it as the only member.
    cluster.force_new_cluster(0).await?;
    cluster.require_keys(0, keys).await?;
    require_members(&cluster, 0, &[0]).await
}

/// A cluster with a dead voter rejects the changes that would cost it its quorum. It then shrinks to one member, which can add a
/// voter that is not running yet.
pub async fn shrinking_cluster(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, connects_at_once).await?;
    let [leader, last, dead] = cluster.leader_first().await?;
    let keys = writes(side);
    let client = cluster.client(last);
    let dead_id = cluster.id(dead).0;
    cluster.power_off(dead);
    // The leader notices a closed connection without waiting for a timeout.
    cluster.sleep(PROMPT).await;
    require_rejection("an addition while a voter is down", client.member_add([SPARE_URL], None).await, Unhealthy)?;
    require_rejection("the removal of a running voter", client.member_remove(cluster.id(last).0).await, Unhealthy)?;
    require_rejection(
        "a move to a used URL",
        client.member_update(dead_id, cluster.peer_urls(last)).await,
        PeerUrlExists,
    )?;
    let moved = client.member_update(dead_id, vec![SPARE_URL.into()]).await.must_succeed("`member update`")?;
    let urls = moved.members().iter().find(|member| member.id() == dead_id).map(|member| member.peer_urls().concat());
    require_equal("the URL after `member update`", urls.as_deref(), Some(SPARE_URL))?;
    cluster.promptly("the removal of the dead voter", client.member_remove(dead_id)).await?;

    cluster.promptly("the removal of the leader", client.member_remove(cluster.id(leader).0)).await?;
    cluster.promptly("a write after the leader's removal", cluster.write(last, 0..keys)).await?;
    cluster.require_exit(leader, evenkeel::cluster::REMOVED).await?;
    // It may have exited before it applied its removal. It then hears of it from the other member.
    match cluster.start(leader, |_| {}).await {
        Ok(()) => cluster.require_exit(leader, evenkeel::cluster::REMOVED).await?,
        Err(refusal) => require(refusal.contains(evenkeel::cluster::REMOVED), || refusal.clone())?,
    }
    require_members(&cluster, last, &[last]).await?;
    let removal = client.member_remove(cluster.id(last).0).await;
    require_rejection("the removal of the last member", removal, NotEnoughStartedMembers)?;
    cluster.promptly("the addition of a second voter", client.member_add([SPARE_URL], None)).await?;
    cluster
        .require_waiting("a put without the second voter", Duration::from_millis(500), client.put("key", "", None))
        .await
}

/// A member whose disk is slow responds to a membership change only once its own list shows that change.
pub async fn slow_member_list(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, connects_at_once).await?;
    let [_, slow, _] = cluster.leader_first().await?;
    cluster.disk(slow).set_faults(|faults| faults.slow_sync = Some(PROMPT..2 * PROMPT));
    let client = cluster.client(slow);
    let call = Call::read("/etcdserverpb.Cluster/MemberList");
    let require_listed = async |count| {
        let list = client
            .channel()
            .unary::<pb::MemberListResponse>(&call, &pb::MemberListRequest { linearizable: false })
            .await;
        require_equal(
            "the length of a serializable member list",
            list.must_succeed("`member list`")?.members.len(),
            count,
        )
    };
    let added = client.member_add([SPARE_URL], Some(MemberAddOptions::new().with_is_learner())).await;
    let id = added.must_succeed("`member add`")?.member().ok_or("`member add` returns no member")?.id();
    require_listed(4).await?;
    client.member_remove(id).await.must_succeed("`member remove`")?;
    require_listed(3).await
}

/// An isolated leader accepts a `member add` that the next leader discards. The former leader must forget that member.
pub async fn discarded_addition(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, connects_at_once).await?;
    let ([leader, other, _], keys) = (cluster.leader_first().await?, writes(side));
    let client = cluster.client(leader);
    let partition = cluster.isolate(leader);
    let added = client.member_add([SPARE_URL], Some(MemberAddOptions::new().with_is_learner())).await.map(drop);
    require(matches!(added, Err(Error::InDoubt(_))), || {
        format!("`member add` must time out, but it ends with {added:?}")
    })?;
    let (copy, _) = check(&cluster.disk(leader).fork("copy", QUICK_DISK)).await?;
    require_equal("the number of members in the isolated leader's log", copy.cluster().members.len(), 4)?;
    cluster.write(other, 0..keys).await?;
    cluster.heal(partition);
    cluster.require_keys(leader, keys).await?;
    let [successor, ..] = cluster.leader_first().await?;
    cluster.transfer(successor, leader).await?;
    require_members(&cluster, leader, &[0, 1, 2]).await?;
    cluster.promptly("a `member add` under a new leader", client.member_add([SPARE_URL], None)).await.map(drop)
}

/// Transfers and downgrades with a wrong target are rejected. A canceled downgrade restores the cluster version.
pub async fn canceled_downgrade(side: &SideCluster<'_>) -> Result<(), String> {
    use DowngradeAction::{Cancel, Enable, Validate};
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    require_logged(Level::INFO, &["set initial cluster version"], 3..=3)?;
    let client = &cluster.client(follower);
    require_rejection("`move-leader` on a follower", client.move_leader(cluster.id(follower).0).await, NotLeader)?;
    require_rejection(
        "a transfer to an unknown member",
        cluster.client(leader).move_leader(1).await,
        BadLeaderTransferee,
    )?;
    cluster.transfer(leader, leader).await?;
    let mistakes = [
        ("3", WrongDowngradeVersionFormat),
        ("3.5", InvalidDowngradeTargetVersion),
        ("3.7", InvalidDowngradeTargetVersion),
    ];
    for (target, expected) in mistakes {
        require_rejection(&format!("a downgrade to {target}"), client.downgrade(Enable, target).await, expected)?;
    }
    client.downgrade(Cancel, "").await.must_succeed("`downgrade cancel` without a downgrade")?;
    require_warning(&["failed to cancel downgrade"])?;
    for (action, version) in [(Validate, "3.7"), (Enable, "3.6"), (Cancel, "3.7")] {
        client.downgrade(action, "3.6").await.must_succeed(&format!("the downgrade action {action:?}"))?;
        let is_stored = || async {
            let status = client.status().await.must_succeed("`endpoint status`")?;
            require_equal("the storage version", status.storage_version(), &format!("{version}.0"))
        };
        cluster.retry(&format!("the wait for the effect of {action:?}"), is_stored).await?;
        cluster
            .await_metrics(follower, &[(&format!("etcd_cluster_version{{cluster_version=\"{version}\""), 1)])
            .await?;
        // Each member logs a change, and nothing else.
        cluster.sleep(PROMPT).await;
        let changes = if action == Validate { 0 } else { 3 };
        require_logged(Level::INFO, &["updated cluster version"], changes..=changes)?;
    }
    // Release 3.6 could not replay this write, so each member must replace it with a checkpoint before it migrates.
    cluster.write(follower, 0..1).await?;
    client.downgrade(Enable, "3.6").await.must_succeed("`downgrade enable`")?;
    cluster.await_metrics(follower, &[("etcd_cluster_version{cluster_version=\"3.6\"", 1)]).await?;
    cluster.sleep(PROMPT).await;
    require_logged(Level::ERROR, &["cannot downgrade storage, WAL contains newer entries"], 3..=3)
}

/// The quorum depends on a follower that needs a Raft snapshot. The transfer keeps its rate limit, and the leader stays although it
/// commits nothing for longer than it would otherwise wait.
pub async fn slow_snapshot(side: &SideCluster<'_>) -> Result<(), String> {
    const SECONDS: u64 = 5;
    const TERM: &str = "evenkeel_raft_term";
    let rate = 40_000 + side.below("rate", 40_000);
    let flags = |config: &mut Config| {
        (config.snapshot_count, config.snapshot_catchup_entries) = (5, 0);
        config.snapshot_transfer_rate = rate;
        config.limits.following_patience = Duration::from_secs(1);
    };
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let [leader, lagging, failed] = cluster.leader_first().await?;
    let client = cluster.client_with(leader, |it| it.with_timeout(Duration::MAX));
    let term = cluster.metric(leader, TERM)?;
    let sent = cluster.snapshots_sent(leader);
    cluster.power_off(lagging);
    for number in 0..4 * SECONDS {
        client.put(key(number), vec![b'.'; rate as usize / 4], None).await.must_succeed("a put")?;
    }
    cluster.sleep(Duration::from_secs(2)).await;
    cluster.start(lagging, |_| {}).await?;
    cluster.power_off(failed);
    let messages = || side.net.counters().of(MessageKind::Snapshot).sent;
    let began = cluster.now();
    let before = messages();
    client.put("key", "", None).await.must_succeed("a put that waits for the snapshot")?;
    // The leader sends about four chunks per second, however low the rate is, and each chunk is acknowledged.
    require_within("the number of the snapshot's messages", messages() - before, 6 * SECONDS..)?;
    require_within(
        "the duration of the snapshot in seconds",
        (cluster.now() - began).as_secs(),
        SECONDS - 1..=SECONDS,
    )?;
    cluster.await_metrics(leader, &[(TERM, term), ("etcd_network_snapshot_send_success", sent + 1)]).await?;
    cluster.require_metrics(lagging, &[("etcd_network_snapshot_receive_success", 1)])
}
