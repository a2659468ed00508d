//! Drills in which a member's data is lost or corrupt.

use std::time::Duration;

use evenkeel::config::{ClusterState, Config};
use evenkeel::env::InjectedFault;
use evenkeel::error::RequestError;
use evenkeel::offline::check::Verdict;
use evenkeel::release::Release;
use evenkeel_client::{AlarmAction, AlarmType, Compare, CompareOp, GetOptions, Txn, TxnOp};
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::recover::{check, require};
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use tonic::Code;

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, require_rejection, require_warnings, writes};

/// The maximum number of crashes during one rejoin.
const CRASHES_MAX: u64 = 4;
/// The interval between the members' corruption checks, in a drill that needs them.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

type Flags = fn(&mut Config);

/// Requires that a request has failed because of corrupt data.
fn require_data_loss<T>(request: &str, outcome: evenkeel_client::Result<T>) -> Result<(), String> {
    match outcome.map(drop) {
        Err(error) if error.code() == Code::DataLoss => Ok(()),
        other => Err(format!("{request} must fail with DataLoss, but it ends with {other:?}")),
    }
}

/// A member whose disk was rolled back elects a leader together with one that was down. The third member then has the only
/// copy of some acknowledged writes, and must protect it.
pub async fn rolled_back_quorum(side: &SideCluster<'_>) -> Result<(), String> {
    const CAUSE: &str = "the leader lacks entries that this member has committed";
    let survivor = 0;
    let rolled_back = 1;
    let lagging = 2;
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    cluster.power_off(lagging);
    let copied = writes(side);
    cluster.write(survivor, 0..copied).await?;
    cluster.disk(rolled_back).copy();
    let acknowledged = copied + writes(side);
    cluster.write(survivor, copied..acknowledged).await?;
    // The observer recognizes the rollback by the entries that the member has applied.
    cluster.require_keys(rolled_back, acknowledged).await?;

    let partition = cluster.isolate(survivor);
    cluster.power_off(rolled_back);
    cluster.disk(rolled_back).put_back();
    cluster.start(rolled_back, |_| {}).await?;
    cluster.start(lagging, |_| {}).await?;
    cluster.write(lagging, acknowledged..acknowledged + writes(side)).await?;
    cluster.heal(partition);

    cluster.require_exit(survivor, CAUSE).await?;
    cluster.require_refusal(survivor, |_| {}, CAUSE).await?;
    let (_, report) = check(cluster.disk(survivor)).await?;
    require(report.verdict == Verdict::Unusable, || format!("`check` reports {report:?} for the stopped member"))?;
    cluster.force_new_cluster(survivor).await?;
    cluster.require_keys(survivor, acknowledged).await
}

/// Every member has different data, so none can be repaired. The cluster must stop all writes.
pub async fn no_majority_hash(side: &SideCluster<'_>) -> Result<(), String> {
    let intact = 0;
    let size = 2 + side.below("size", 2) as usize;
    let keys = writes(side);
    let mut cluster = DrillCluster::bootstrap(side, size, |config| config.checks.every = Some(CHECK_INTERVAL)).await?;
    cluster.write(intact, 0..keys).await?;
    for (member, fault) in (1..size).zip([InjectedFault::WrongValue, InjectedFault::LostWrite]) {
        cluster.require_keys(member, keys).await?;
        cluster.inject(member, fault);
    }
    cluster.write(intact, keys..keys + 1).await?;

    let client = &cluster.client(intact);
    let is_alarmed = || async {
        let listed = client.alarm(AlarmAction::Get, AlarmType::None, None).await.map_err(|error| error.to_string())?;
        require(!listed.alarms().is_empty(), || "there is no alarm".into())
    };
    cluster.retry("the wait for the CORRUPT alarm", is_alarmed).await?;
    for member in 0..size {
        require_data_loss("a write during the alarm", cluster.client(member).put("rejected", "", None).await)?;
    }
    cluster.force_new_cluster(intact).await?;
    cluster.retry("`alarm disarm`", || client.alarm(AlarmAction::Deactivate, AlarmType::Corrupt, None)).await?;
    cluster.write(intact, keys + 1..keys + 2).await?;
    cluster.require_keys(intact, keys + 2).await
}

/// A member loses its disk. It must refuse every start that could reuse its ID or join the wrong cluster, until the operator
/// has removed it and added it again.
pub async fn lost_disk(side: &SideCluster<'_>) -> Result<(), String> {
    const USED_ID: &str = "has already been bootstrapped";
    let lost = 0;
    let other = 1;
    let keys = writes(side);
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    cluster.write(lost, 0..keys).await?;
    cluster.power_off(lost);
    cluster.disk(lost).wipe();
    cluster.require_refusal(lost, |_| {}, USED_ID).await?;

    let joins = |config: &mut Config| config.initial_cluster_state = ClusterState::Existing;
    let mistakes: [(Flags, &str); 5] = [
        (|config| config.initial_cluster.truncate(2), "member count is unequal"),
        (|config| config.initial_cluster[2].1 = vec!["http://misspelled.invalid:2380".into()], "unmatched member"),
        (
            |config| config.initial_cluster[2].1[0] = config.initial_cluster[2].1[0].replace("2380", "2381"),
            "unmatched member",
        ),
        (|config| config.release = Release::V3_5, "incompatible with current running cluster"),
        (|_| {}, USED_ID),
    ];
    for (mistake, cause) in mistakes {
        cluster.require_refusal(lost, |config| _ = (joins(config), mistake(config)), cause).await?;
    }

    let client = cluster.client(other);
    let id = cluster.id(lost);
    let urls = cluster.peer_urls(lost);
    cluster.retry("`member remove`", || client.member_remove(id.0)).await?;
    cluster.require_refusal(lost, |_| {}, evenkeel::cluster::REMOVED).await?;
    cluster.retry("`member add`", || client.member_add(&urls, None)).await?;
    cluster.require_refusal(lost, |_| {}, "expects member").await?;
    cluster.start(lost, joins).await?;
    cluster.require_keys(lost, keys).await
}

/// A member with corrupt checkpoints rejoins automatically, even if crashes interrupt it. It must not do so while the
/// others have no leader, nor a second time.
pub async fn failing_disk(side: &SideCluster<'_>) -> Result<(), String> {
    const CAUSE: &str = "cannot trust its data";
    let failing = 0;
    let other = 1;
    let keys = writes(side);
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    cluster.write(failing, 0..keys).await?;
    cluster.corrupt_checkpoints(failing);
    if side.below("leaderless", 4) == 0 {
        cluster.power_off(other);
        cluster.require_refusal(failing, |_| {}, CAUSE).await?;
        cluster.start(other, |_| {}).await?;
    }
    cluster.require_keys(other, keys).await?;
    for _ in 0..=side.below("crashes", CRASHES_MAX) {
        cluster.crash_during_start(failing).await?;
    }
    cluster.start(failing, |_| {}).await?;
    cluster.require_keys(failing, keys).await?;
    let client = &cluster.client(other);
    let old_id = cluster.id(failing).0;
    let is_replaced = || async {
        let listed = client.member_list().await.map_err(|error| error.to_string())?;
        let is_settled = listed.members().iter().all(|member| !member.is_learner() && member.id() != old_id);
        require(is_settled && listed.members().len() == 3, || format!("the members are {listed:?}"))
    };
    cluster.retry("the wait for three voters without the old ID", is_replaced).await?;
    cluster.corrupt_checkpoints(failing);
    cluster.require_refusal(failing, |_| {}, CAUSE).await
}

/// A value is corrupt on the disk of the only member. Exactly the requests that need it must fail, until it is overwritten.
pub async fn lost_value(side: &SideCluster<'_>) -> Result<(), String> {
    let keys = 1 + writes(side);
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.value_cache_bytes = 0).await?;
    cluster.write(0, 0..keys).await?;
    let lost = side.below("key", keys);
    let client = cluster.client(0);
    cluster.corrupt(0, &value(lost))?;

    require_data_loss("a read of the value", client.get(key(lost), None).await)?;
    require_data_loss("a read of all values", client.get("", Some(GetOptions::new().with_all_keys())).await)?;
    let compares = Txn::new().when([Compare::value(key(lost), CompareOp::Equal, value(lost))]);
    require_data_loss("a comparison", client.txn(compares.and_then([TxnOp::put("rejected", "", None)])).await)?;
    require_data_loss("a backup", cluster.backup(0).await)?;
    let other = client.get(key((lost + 1) % keys), None).await;
    other.map_err(|error| format!("a read of an intact value fails: {error}"))?;
    cluster.write(0, lost..lost + 1).await?;
    cluster.require_keys(0, keys).await
}

/// A follower finds a corrupt value when an entry needs it. It must fetch the value from a peer and continue. If it may
/// not fetch single values, a read finds the value, and the follower must fetch the whole state.
pub async fn corrupt_value(side: &SideCluster<'_>) -> Result<(), String> {
    let fetched = side.below("fetched", 3) as usize;
    let flags = |config: &mut Config| (config.value_cache_bytes, config.limits.mended_values) = (0, fetched);
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let ([leader, follower, _], keys) = (cluster.leader_first().await?, writes(side));
    cluster.write(follower, 0..keys).await?;
    let lost = side.below("key", keys);
    cluster.corrupt(follower, &value(lost))?;
    if fetched == 0 {
        cluster.require_keys(follower, keys).await?;
    }
    let compares = Txn::new().when([Compare::value(key(lost), CompareOp::Equal, value(lost))]);
    let txn = compares.and_then([TxnOp::put(key(keys), value(keys), None)]);
    cluster.client(leader).txn(txn).await.must_succeed("a comparison on the leader")?;
    cluster.require_keys(follower, keys + 1).await?;
    cluster.await_metrics(follower, &[("evenkeel_repairs_total", 1), ("evenkeel_data_corrupt", 0)]).await?;
    cluster.power_off(follower);
    let (_, report) = check(cluster.disk(follower)).await?;
    require_equal("the number of lost values after the repair", report.lost_values, 0)
}

/// Each part of the state diverges once, and exactly the affected member must repair itself. The `corrupt` step cannot notice a
/// part that the state hash omits, because it learns from that hash whether the member still differs.
pub async fn diverged_state(side: &SideCluster<'_>) -> Result<(), String> {
    use InjectedFault::{ExtraRole, LostWrite, WrongTtl, WrongValue};
    let cluster = DrillCluster::bootstrap(side, 3, |config| config.checks.every = Some(CHECK_INTERVAL)).await?;
    cluster.leader_first().await?;
    let mut repairs = [0; 3];
    let mut keys = 0;
    cluster.client(0).role_add("first").await.must_succeed("`role add`")?;
    // The members take turns, because a process repairs its state at most three times.
    let members = (0..3).cycle().skip(side.below("member", 3) as usize);
    for (fault, member) in [WrongValue, LostWrite, WrongTtl, ExtraRole].into_iter().zip(members) {
        let client = cluster.client((member + 1) % 3);
        cluster.require_keys(member, keys).await?;
        cluster.inject(member, fault);
        let written = match fault {
            WrongTtl => client.lease_grant(1_000, None).await.map(drop),
            ExtraRole => client.role_add("second").await.map(drop),
            _ => client.put(key(keys), value(keys), None).await.map(|_| keys += 1),
        };
        written.must_succeed("a write")?;
        repairs[member] += 1;
        let counted = || [0, 1, 2].map(|member| cluster.metrics(member).repairs.get());
        let is_repaired = || std::future::ready(require_equal("the number of repairs", counted(), repairs));
        cluster.retry(&format!("the wait for the repair of {fault:?}"), is_repaired).await?;
        cluster.require_keys(member, keys).await?;
    }
    Ok(())
}

/// A follower's state has diverged, and the Raft snapshot for its repair does not arrive. It must serve no data and keep asking. A
/// member that may not repair itself stays unavailable.
pub async fn stalled_repair(side: &SideCluster<'_>) -> Result<(), String> {
    const CORRUPT: &str = "evenkeel_data_corrupt";
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.checks.every = Some(CHECK_INTERVAL)).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    let client = cluster.client(follower);
    let read = || client.get(key(0), Some(GetOptions::new().with_serializable()));
    let lost = cluster.cut(Kinds::named(["raft.snapshot"])?, |_, to| to == follower);
    cluster.inject(follower, InjectedFault::WrongValue);
    cluster.write(leader, 0..1).await?;
    cluster.await_metrics(follower, &[(CORRUPT, 1)]).await?;
    require_rejection("a read on the corrupt member", read().await, RequestError::MemberDamaged)?;
    client.status().await.must_succeed("`endpoint status` on the corrupt member")?;
    let application = cluster.balanced_client(|options| options);
    for number in 1..4 {
        cluster.promptly("a put of an application", application.put(key(number), value(number), None)).await?;
    }
    // The member waits for the request timeout, which is 7 s.
    cluster.sleep(Duration::from_secs(9)).await;
    let name = cluster.listing(follower).1;
    require_warnings(&[
        &["the Raft snapshot for the repair has stalled"],
        &["another member has corrupt data", &name],
    ])?;
    cluster.heal(lost);
    cluster.require_keys(follower, 4).await?;
    cluster.await_metrics(follower, &[(CORRUPT, 0), ("evenkeel_repairs_total", 1)]).await?;

    cluster.power_off(follower);
    cluster.start(follower, |config| config.checks.repair = false).await?;
    cluster.require_keys(follower, 4).await?;
    cluster.inject(follower, InjectedFault::LostWrite);
    cluster.write(leader, 4..5).await?;
    cluster.await_metrics(follower, &[(CORRUPT, 1)]).await?;
    cluster.sleep(6 * CHECK_INTERVAL).await;
    require_rejection("a read on a member that may not repair itself", read().await, RequestError::MemberDamaged)
}

/// A follower has saved a diverged state in a checkpoint. After a restart, it must not serve that state even once.
pub async fn diverged_checkpoint(side: &SideCluster<'_>) -> Result<(), String> {
    const KEYS: u64 = 12;
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.snapshot_count = 5).await?;
    let [_, follower, _] = cluster.leader_first().await?;
    cluster.inject(follower, InjectedFault::LostWrite);
    cluster.write(follower, 0..KEYS).await?;
    cluster.stop(follower).await;
    cluster.start(follower, |_| {}).await?;
    cluster.require_keys(follower, KEYS).await?;
    cluster.await_metrics(follower, &[("evenkeel_repairs_total", 1)]).await
}
