//! Drills in which a disk is slow, hangs or is full, or the store reaches its quota.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::error::RequestError;
use evenkeel::restore::{Options, restore};
use evenkeel_client::raw::Call;
use evenkeel_client::{
    AlarmAction, AlarmOptions, AlarmType, CompactionOptions, Compare, CompareOp, DeleteOptions, GetOptions, Txn, TxnOp,
};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::cluster::connection::ROOT;
use evenkeel_sim_engine::env::disk::SimDisk;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::{MACHINES, QUICK_DISK, SideCluster};
use futures_util::future::try_join_all;
use prost::Message;
use tonic::Code;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, require_equal, require_rejection, require_warning, require_warnings, require_within, writes};

/// The member reports its full disk as soon as a checkpoint fails. It rejects puts before its WAL is full, so that the operator can
/// still delete and compact. It resumes without a restart, and has exactly the acknowledged writes.
pub async fn full_disk(side: &SideCluster<'_>) -> Result<(), String> {
    const DISK_FULL: &str = "evenkeel_disk_full";
    const CHECKPOINT_ENTRIES: u64 = 10;
    /// So many writes need more than the WAL's preallocated space.
    const KEYS_MAX: u64 = 900;
    let mut cluster = DrillCluster::bootstrap(side, 1, |config| config.snapshot_count = CHECKPOINT_ENTRIES).await?;
    let client = cluster.client(0);
    let before = writes(side);
    cluster.write(0, 0..before).await?;
    cluster.disk(0).set_faults(|faults| faults.full = true);
    let mut keys = before + CHECKPOINT_ENTRIES + 2;
    cluster.write(0, before..keys).await?;
    cluster.await_metrics(0, &[(DISK_FULL, 1)]).await?;
    require_warning(&["the disk is full"])?;
    let last_put = loop {
        match client.put(key(keys), value(keys), None).await {
            Ok(_) if keys < KEYS_MAX => keys += 1,
            outcome => break outcome,
        }
    };
    require_rejection("a put on a full disk", last_put, RequestError::NoSpace)?;
    cluster.require_metrics(0, &[(DISK_FULL, 1), ("evenkeel_wal_full", 0)])?;
    client.delete(key(keys - 1), None).await.must_succeed("a delete on a full disk")?;
    client.compact(keys as i64, None).await.must_succeed("a compaction on a full disk")?;
    require_rejection("a put after the delete", client.put("rejected", "", None).await, RequestError::NoSpace)?;
    cluster.require_keys(0, keys - 1).await?;

    cluster.disk(0).set_faults(|faults| faults.full = false);
    cluster.await_metrics(0, &[(DISK_FULL, 0)]).await?;
    cluster.write(0, keys - 1..keys).await?;
    cluster.power_off(0);
    cluster.start(0, |_| {}).await?;
    cluster.require_keys(0, keys).await
}

/// Slow requests are logged with their key and their sizes. As in etcd, a slow read counts as a slow apply, but a slow fsync does not.
pub async fn slow_disk(side: &SideCluster<'_>) -> Result<(), String> {
    const SLOW_APPLIES: &str = "etcd_server_slow_apply_total";
    const SLOW: std::ops::Range<Duration> = Duration::from_millis(350)..Duration::from_millis(500);
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.value_cache_bytes = 0).await?;
    let client = cluster.client(0);
    let keys = writes(side);
    cluster.write(0, 0..keys).await?;
    let call = async |method: &str, request: Vec<u8>| {
        let response =
            client.channel().unary_bytes(&Call::write(&format!("/etcdserverpb.KV/{method}")), &request).await;
        response.must_succeed(method).map(|response| response.len())
    };

    cluster.disk(0).set_faults(|faults| faults.slow_sync = Some(SLOW));
    let put = pb::PutRequest { key: "slow".into(), value: value(keys).into(), ..Default::default() };
    let size = call("Put", put.encode_to_vec()).await?;
    let sizes = format!("request size={} response count=0 response size={size} ", put.encoded_len());
    require_warning(&["request stats", "KV/Put", "slow", &format!("value_size:{}", put.value.len()), &sizes])?;
    call("DeleteRange", pb::DeleteRangeRequest { key: put.key, ..Default::default() }.encode_to_vec()).await?;
    require_warning(&["request stats", "KV/DeleteRange", "slow", "response count=1 "])?;
    let puts = |count| Vec::from_iter((0..count).map(|number| TxnOp::put(format!("slow/{number}"), "", None)));
    for (relation, count) in [(CompareOp::Equal, 1), (CompareOp::NotEqual, 2)] {
        let txn = Txn::new().when([Compare::version("slow", relation, 0)]).and_then(puts(1)).or_else(puts(2));
        client.txn(txn).await.must_succeed("Txn")?;
        require_warning(&["request stats", "KV/Txn", "slow/0", "slow/1", &format!("request count={count} ")])?;
    }
    cluster.require_metrics(0, &[(SLOW_APPLIES, 0)])?;

    cluster.disk(0).set_faults(|faults| (faults.slow_sync, faults.slow_read) = (None, Some(SLOW)));
    let range = pb::RangeRequest { key: key(0).into(), range_end: key(keys).into(), ..Default::default() };
    let size = call("Range", range.encode_to_vec()).await?;
    require_warnings(&[
        &["apply request took too long", &key(0), &key(keys), &format!("range_response_count:{keys} size:{size}")],
        &["request stats", "KV/Range", &format!("response count={keys} response size={size} ")],
    ])?;
    cluster.require_metrics(0, &[(SLOW_APPLIES, 1)])
}

/// The member raises one alarm, which stops writes on all members until the operator has made space and disarmed it.
pub async fn exceeded_quota(side: &SideCluster<'_>) -> Result<(), String> {
    const QUOTA: u64 = 128 << 10;
    const COMMITTED: &str = "etcd_server_proposals_committed_total";
    let cluster = DrillCluster::bootstrap(side, 3, |config| config.quota_backend_bytes = Some(QUOTA)).await?;
    let client = cluster.client(0);
    let other = cluster.client(1);
    let size = 8_000 + side.below("size", 8_000);
    let put = || client.put("large", vec![b'.'; size as usize], None);
    let mut written = 0;
    while written <= QUOTA && put().await.is_ok() {
        written += size;
    }
    require_within("the size of the accepted values", written, QUOTA / 2..QUOTA)?;
    require_warning(&["the space quota is exhausted"])?;
    let committed = cluster.metric(0, COMMITTED)?;
    require_rejection("a put beyond the quota", put().await, RequestError::NoSpace)?;
    cluster.require_metrics(0, &[(COMMITTED, committed), ("etcd_debugging_server_alarms", 1)])?;
    let listed = other.alarm(AlarmAction::Get, AlarmType::None, None).await.must_succeed("`alarm list`")?;
    let alarms = Vec::from_iter(listed.alarms().iter().map(|alarm| (alarm.member_id(), alarm.alarm())));
    require_equal("the list of alarms", alarms, vec![(cluster.id(0).0, AlarmType::Nospace)])?;

    let ((_, file), disk) =
        (cluster.backup(1).await.must_succeed("a backup")?, SimDisk::new("copy", &side.nemesis.draws, QUICK_DISK));
    let restored = restore(&side.config(MACHINES[0]), &disk.mount(), &file, Options::default()).await;
    let restored = restored.must_succeed("a restore")?;
    let warnings = [restored.warnings, restored.alarm_warnings].concat();
    require(matches!(&warnings[..], [only] if only.contains("NOSPACE")), || {
        format!("a restore must warn about the alarm, but its warnings are {warnings:?}")
    })?;

    let deleted = client.delete("large", None).await.must_succeed("a delete during the alarm")?;
    let revision = deleted.header().map_or(0, |header| header.revision());
    let physical = CompactionOptions::new().with_physical();
    client.compact(revision, Some(physical)).await.must_succeed("a compaction during the alarm")?;
    require_rejection("a put before `alarm disarm`", other.put("small", "", None).await, RequestError::NoSpace)?;
    require_rejection("a grant before `alarm disarm`", other.lease_grant(10, None).await, RequestError::NoSpace)?;
    let txn = other.txn(Txn::new().or_else([TxnOp::put("small", "", None)])).await;
    require_rejection("a transaction that may put a key", txn, RequestError::NoSpace)?;
    other
        .txn(Txn::new().and_then([TxnOp::delete("small", None)]))
        .await
        .must_succeed("a transaction that only deletes")?;
    let raiser = AlarmOptions::new().with_member(cluster.id(0).0);
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(raiser)).await.must_succeed("`alarm disarm`")?;
    put().await.must_succeed("a put after `alarm disarm`").map(drop)
}

/// A follower that cannot apply the log keeps serving while users are only prepared. Once authentication is enabled, it must learn
/// that from the leader and reject requests.
pub async fn hung_disk(side: &SideCluster<'_>) -> Result<(), String> {
    /// A member notices within three election timeouts that it is outdated.
    const NOTICED: Duration = Duration::from_secs(3);
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    // The follower tries to catch up for its request timeout, which is 7 s, before it rejects a request.
    let operator = cluster.client(leader);
    let anonymous = cluster.client_with(follower, |it| it.with_timeout(4 * NOTICED));
    let read = || anonymous.get(key(0), Some(GetOptions::new().with_serializable()));
    cluster.write(follower, 0..1).await?;
    cluster.disk(follower).set_faults(|faults| faults.stuck = true);
    operator.user_add(ROOT, "a long password", None).await.must_succeed("`user add`")?;
    operator.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    cluster.sleep(NOTICED).await;
    read().await.must_succeed("a read before `auth enable`")?;
    operator.auth_enable().await.must_succeed("`auth enable`")?;
    cluster.sleep(NOTICED).await;
    let code = read().await.err().map(|error| error.code());
    require_equal("the error of an unauthenticated read after `auth enable`", code, Some(Code::Unavailable))?;
    cluster.disk(follower).set_faults(|faults| faults.stuck = false);
    cluster.sleep(NOTICED).await;
    require_warning(&["users or roles have changed"])?;
    require_rejection("a read after the disk has recovered", read().await, RequestError::UserEmpty)
}

/// A follower whose WAL is full keeps authorizing requests for as long as the users are unchanged, and stops as soon as they change.
pub async fn full_follower(side: &SideCluster<'_>) -> Result<(), String> {
    const PASSWORD: &str = "a long password";
    let cluster = DrillCluster::bootstrap(side, 3, |config| config.wal_segment_bytes = 8 << 10).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    let operator = cluster.client(leader);
    operator.user_add(ROOT, PASSWORD, None).await.must_succeed("`user add`")?;
    operator.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    operator.auth_enable().await.must_succeed("`auth enable`")?;
    cluster.sleep(PROMPT).await;
    let [root, reader] =
        [leader, follower].map(|member| cluster.client_with(member, |it| it.with_user(ROOT, PASSWORD)));
    let read = || reader.get(key(0), Some(GetOptions::new().with_serializable()));
    read().await.must_succeed("a read")?;

    cluster.disk(follower).set_faults(|faults| faults.full = true);
    for number in 0..12 {
        root.put(key(number), vec![b'.'; 4_000], None).await.must_succeed("a put")?;
    }
    cluster.await_metrics(follower, &[("evenkeel_wal_full", 1)]).await?;
    cluster.promptly("a read on the full member", read()).await?;
    root.role_add("new").await.must_succeed("`role add`")?;
    require_equal(
        "the error of a read after `role add`",
        read().await.err().map(|it| it.code()),
        Some(Code::Unavailable),
    )?;
    cluster.disk(follower).set_faults(|faults| faults.full = false);
    cluster.retry("a read after the disk has recovered", read).await.map(drop)
}

/// A member closes segments that it has not used recently, so it can write, read and restart with a low limit on open files.
pub async fn many_segments(side: &SideCluster<'_>) -> Result<(), String> {
    /// The default number of open segments, and a few other files.
    const FILES_MAX: usize = 32 + 10;
    const KEYS: u64 = 60;
    let flags = |config: &mut Config| (config.wal_segment_bytes, config.value_cache_bytes) = (4 << 10, 0);
    let mut cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    cluster.disk(0).limit_files(FILES_MAX);
    let large = |number| value(number).repeat(250);
    for number in 0..KEYS {
        cluster.client(0).put(key(number), large(number), None).await.must_succeed("a put")?;
    }
    for _ in 0..2 {
        let client = cluster.client(0);
        let first = side.below("key", KEYS);
        for number in (first..KEYS).chain(0..first) {
            let read = client.get(key(number), None).await.must_succeed("a read")?;
            require_equal("a value", read.kvs().first().map(|kv| kv.value()), Some(large(number).as_bytes()))?;
        }
        cluster.power_off(0);
        cluster.start(0, |_| {}).await?;
        cluster.retry("a read after a restart", || client.get(key(0), None)).await?;
    }
    Ok(())
}

/// Garbage collection leaves mostly dead segments alone until the WAL is twice as large as the values that are in use.
pub async fn tolerated_garbage(side: &SideCluster<'_>) -> Result<(), String> {
    const SEGMENT: u64 = 64 << 10;
    const SIZE: u64 = 7_000;
    const KEPT: u64 = 64;
    let flags = |config: &mut Config| {
        (config.snapshot_count, config.limits.collect_slack, config.limits.collect_look) = (5, 0, PROMPT / 3);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    let put = async |key: String, value: String| {
        client.put(key, value + &".".repeat(SIZE as usize), None).await.must_succeed("a put")
    };
    // Two segments have one value each that stays, and the segments after them are full of such values.
    for number in 0..2 * SEGMENT / SIZE {
        let prefix = if number % (SEGMENT / SIZE) == 2 { "kept" } else { "garbage" };
        put(format!("{prefix}/{number}"), value(number)).await?;
    }
    for number in 0..KEPT + side.below("keys", 10) {
        put(format!("later/{number}"), String::new()).await?;
    }
    let written = cluster.copies(0, &value(2));
    for (prefix, is_moved) in [("garbage/", false), ("later/", true)] {
        let deleted = client.delete(prefix, Some(DeleteOptions::new().with_prefix())).await.must_succeed("a delete")?;
        let revision = deleted.header().map_or(0, |header| header.revision());
        client.compact(revision, None).await.must_succeed("a compaction")?;
        cluster.sleep(Duration::from_secs(10)).await;
        let what = format!("whether a value is moved after the deletion of {prefix}");
        require_equal(&what, cluster.copies(0, &value(2)) != written, is_moved)?;
    }
    Ok(())
}

/// All writes that arrive during an fsync share the next one, on the leader and on the followers.
pub async fn concurrent_writes(side: &SideCluster<'_>) -> Result<(), String> {
    const FSYNC: Duration = Duration::from_millis(200);
    let size = 1 + side.below("size", 3) as usize;
    let cluster = &DrillCluster::bootstrap(side, size, |_| {}).await?;
    cluster.leader_first().await?;
    for member in 0..size {
        cluster.disk(member).set_faults(|faults| faults.slow_sync = Some(FSYNC..FSYNC * 21 / 20));
    }
    let client = &cluster.client(0);
    let count = 10 + side.below("puts", 30) as u32;
    let began = cluster.now();
    let put = |number: u32| async move {
        cluster.sleep(FSYNC / 2 * number / count).await;
        client.put(key(number.into()), "", None).await
    };
    try_join_all((0..count).map(put)).await.must_succeed("a put")?;
    require_within(&format!("the time for {count} concurrent puts"), cluster.now() - began, FSYNC..FSYNC * 5 / 2)
}

/// The driver waits for the WAL queue most of the time. Committed entries must be applied meanwhile, however small their batches are.
pub async fn full_wal_queue(side: &SideCluster<'_>) -> Result<(), String> {
    const FSYNC: Duration = Duration::from_millis(100);
    let flags =
        |Config { limits, .. }: &mut Config| (limits.log_queue, limits.apply_queue, limits.committed_bytes) = (1, 1, 1);
    let cluster = &DrillCluster::bootstrap(side, 1, flags).await?;
    cluster.leader_first().await?;
    cluster.disk(0).set_faults(|faults| faults.slow_sync = Some(FSYNC..FSYNC * 21 / 20));
    let client = &cluster.client(0);
    let per_fsync = 4 + side.below("rate", 3) as u32;
    let put = |number: u32| async move {
        cluster.sleep(FSYNC * number / per_fsync).await;
        let began = cluster.now();
        client.put(key(0), "", None).await.must_succeed("a put")?;
        require_within("the latency of a put", cluster.now() - began, FSYNC..FSYNC * 8)
    };
    try_join_all((0..20 * per_fsync).map(put)).await.map(drop)
}
