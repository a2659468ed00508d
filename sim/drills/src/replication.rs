//! Drills in which one member stops receiving or storing the log.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::MessageKind;
use evenkeel::offline::Directory;
use evenkeel_client::{Compare, CompareOp, Txn, TxnOp};
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::join_all;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, require_equal, require_within};

const IS_LEADER: &str = "etcd_server_is_leader";
const KEYS_TOTAL: &str = "etcd_debugging_mvcc_keys_total";
const SNAPSHOT_KEYS: u64 = 20;

/// The leader sends no entries to a follower that it knows to be down. Once the follower has its Raft snapshot, both release what
/// they held for the transfer, even if nothing more is written.
pub async fn lagging_follower(side: &SideCluster<'_>) -> Result<(), String> {
    const KEYS: u64 = 20;
    let flags = |config: &mut Config| (config.snapshot_count, config.snapshot_catchup_entries) = (5, 0);
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let ([leader, lagging, _], size) = (cluster.leader_first().await?, 2_000 + side.below("size", 2_000));
    let client = cluster.client(leader);
    let sent = || side.net.counters().of(MessageKind::Append).sent_bytes;
    cluster.power_off(lagging);
    cluster.sleep(PROMPT).await;
    let before = sent();
    let snapshots = cluster.snapshots_sent(leader);
    for number in 0..KEYS {
        client.put(key(number), vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    }
    // A put takes up to four messages, each of which names the cluster incarnation.
    let trailers = KEYS * 4 * 37;
    require_within("the size of the appends", sent() - before, KEYS * size..KEYS * size * 9 / 8 + trailers)?;

    cluster.start(lagging, |_| {}).await?;
    cluster.await_metrics(lagging, &[(KEYS_TOTAL, KEYS)]).await?;
    cluster.sleep(PROMPT).await;
    cluster.require_metrics(leader, &[("etcd_network_snapshot_send_success", snapshots + 1)])?;
    cluster.require_released(leader, &["outgoing_snapshots", "snapshot_receivers"])?;
    cluster.require_released(lagging, &["received_snapshots", "received_snapshot_values"])
}

/// The leader's disk hangs during a write that was queued behind another. The leader must hand over without a further write.
pub async fn hung_leader(side: &SideCluster<'_>) -> Result<(), String> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    const FSYNC: Duration = Duration::from_millis(200);
    let cluster = DrillCluster::bootstrap(side, 3, |config| config.limits.disk_patience = TIMEOUT).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    cluster.disk(leader).set_faults(|faults| faults.slow_sync = Some(FSYNC..FSYNC * 11 / 10));
    let began = cluster.now();
    // The followers are a quorum, so neither write waits for the leader's disk.
    cluster.write(follower, 0..2).await?;
    cluster.sleep((began + FSYNC * 3 / 2).saturating_sub(cluster.now())).await;
    cluster.disk(leader).set_faults(|faults| faults.stuck = true);
    cluster.sleep(TIMEOUT - FSYNC).await;
    cluster.require_metrics(leader, &[(IS_LEADER, 1)])?;
    cluster.sleep(FSYNC + 2 * PROMPT).await;
    cluster.require_metrics(leader, &[(IS_LEADER, 0)])?;
    cluster.require_keys(follower, 2).await
}

/// A follower waits for a value that a transaction compares. It accepts entries only until the unapplied ones reach their limit,
/// and catches up afterwards. A leader in the same position holds requests back, and loses none of them.
pub async fn slow_apply(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 64 << 10;
    const READ: Duration = Duration::from_secs(3);
    const COMMITTED: &str = "etcd_server_proposals_committed_total";
    let flags = |config: &mut Config| {
        config.value_cache_bytes = 0;
        (config.limits.unapplied_bytes, config.limits.group_commit_bytes) = (LIMIT as usize, LIMIT as usize);
    };
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let ([leader, follower, _], size) = (cluster.leader_first().await?, 8_000 + side.below("size", 4_000));
    let client = cluster.client(leader);
    // A long apply queue holds four group commits in addition to the limit.
    for (queue, limit) in [(1, LIMIT), (1_024, 5 * LIMIT)] {
        cluster.power_off(follower);
        cluster.start(follower, |config| config.limits.apply_queue = queue).await?;
        cluster.write(follower, 0..1).await?;
        cluster.disk(follower).set_faults(|faults| faults.slow_read = Some(READ..READ + PROMPT));
        let txn = Txn::new().when([Compare::value(key(0), CompareOp::Greater, "a")]);
        cluster.promptly("a transaction", client.txn(txn.and_then([TxnOp::put(key(0), "", None)]))).await?;
        cluster.sleep(PROMPT).await;
        let before = cluster.metric(follower, COMMITTED)?;
        let keys = limit / size + 10;
        for number in 0..keys {
            cluster.promptly("a put", client.put(key(number), vec![b'.'; size as usize], None)).await?;
            cluster.sleep(PROMPT / 30).await;
        }
        cluster.sleep(PROMPT).await;
        let unapplied = (cluster.metric(follower, COMMITTED)? - before) * size;
        require_within("the size of the follower's unapplied values", unapplied, limit - size..limit + 5 * size)?;
        cluster.disk(follower).set_faults(|faults| faults.slow_read = None);
        cluster.await_metrics(follower, &[(KEYS_TOTAL, keys)]).await?;
    }

    let client = cluster.client(follower);
    let limit = 5 * LIMIT;
    cluster.disk(leader).set_faults(|faults| faults.slow_read = Some(READ..READ + PROMPT));
    let txn = Txn::new().when([Compare::value(key(0), CompareOp::Greater, "a")]);
    cluster.promptly("a transaction", client.txn(txn.and_then([TxnOp::put(key(0), "", None)]))).await?;
    let before = cluster.metric(follower, COMMITTED)?;
    let puts = async {
        for number in 0..2 * limit / size {
            client.put(key(number), vec![b'.'; size as usize], None).await.must_succeed("a put")?;
        }
        Ok(())
    };
    let check = async {
        cluster.sleep(READ - PROMPT).await;
        cluster.disk(leader).set_faults(|faults| faults.slow_read = None);
        let unapplied = (cluster.metric(follower, COMMITTED)? - before) * size;
        require_within("the size of the leader's unapplied values", unapplied, limit - size..limit + 3 * size)
    };
    futures_util::future::try_join(puts, check).await.map(drop)
}

/// A former leader has many entries that were never committed. A later leader finds where their logs agree in a few messages.
pub async fn diverged_log(side: &SideCluster<'_>) -> Result<(), String> {
    const APPENDS_MAX: u64 = 20;
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [old, other, third] = cluster.leader_first().await?;
    let keys = 40 + side.below("keys", 20);
    let client = cluster.client(old);
    let partition = cluster.isolate(old);
    cluster
        .require_waiting(
            "a put on an isolated leader",
            PROMPT,
            join_all((0..keys).map(|_| client.put("lost", "", None))),
        )
        .await?;
    cluster.write(other, 0..keys).await?;
    // A leader that is elected now begins its search after all of these entries.
    let is_leader = cluster.metric(other, IS_LEADER)? == 1;
    cluster.transfer(if is_leader { other } else { third }, if is_leader { third } else { other }).await?;
    cluster.sleep(PROMPT).await;
    let delivered = || side.net.counters().of(MessageKind::Append).delivered;
    let before = delivered();
    cluster.heal(partition);
    cluster.require_keys(old, keys).await?;
    require_within("the number of appends and their responses", delivered() - before, ..=APPENDS_MAX)
}

/// Starts a Raft snapshot of [`SNAPSHOT_KEYS`] keys that takes this long. Returns its sender, its receiver and the third member.
async fn begin_snapshot<'a>(
    side: &'a SideCluster<'a>,
    seconds: u64,
    more_flags: fn(&mut Config),
) -> Result<(DrillCluster<'a>, [usize; 3]), String> {
    // A snapshot is decoded in blocks of 64 KiB, so it needs several.
    let size = 10_000 + side.below("size", 4_000);
    let flags = |config: &mut Config| {
        (config.snapshot_count, config.snapshot_catchup_entries, config.limits.snapshot_store_bytes) = (5, 0, 1);
        (config.snapshot_transfer_rate, config.snapshot_piece_bytes) = (SNAPSHOT_KEYS * size / seconds, 4_096);
        more_flags(config);
    };
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let members @ [leader, lagging, _] = cluster.leader_first().await?;
    cluster.power_off(lagging);
    for number in 0..SNAPSHOT_KEYS {
        let value = value(number) + &".".repeat(size as usize);
        cluster.client(leader).put(key(number), value, None).await.must_succeed("a put")?;
    }
    cluster.sleep(PROMPT).await;
    cluster.start(lagging, |_| {}).await?;
    Ok((cluster, members))
}

/// The leader changes in the middle of a Raft snapshot. The follower gets the values again, but stores each of them only once.
pub async fn restarted_snapshot(side: &SideCluster<'_>) -> Result<(), String> {
    let (cluster, [leader, lagging, successor]) = begin_snapshot(side, 3, |_| {}).await?;
    for (sender, next) in [(leader, successor), (successor, leader)] {
        // Each transfer gets halfway.
        cluster.sleep(Duration::from_millis(1_500)).await;
        require_equal("the number of copies of the first value", cluster.copies(lagging, &value(0)).len(), 1)?;
        cluster.transfer(sender, next).await?;
    }
    cluster.await_metrics(lagging, &[(KEYS_TOTAL, SNAPSHOT_KEYS)]).await
}

/// The leader loses its quorum during a Raft snapshot, and is elected again. The transfer continues, and the follower learns of the
/// new term only from the snapshot. It must write that term to its WAL.
pub async fn reelected_sender(side: &SideCluster<'_>) -> Result<(), String> {
    let (mut cluster, [leader, lagging, third]) = begin_snapshot(side, 8, |_| {}).await?;
    cluster.sleep(Duration::from_secs(1)).await;
    let others = Kinds::ALL.names().filter(|kind| *kind != MessageKind::Snapshot.name());
    cluster.cut(Kinds::named(others)?, |from, to| from == lagging || to == lagging);
    let client = cluster.client(leader);
    let partition = cluster.isolate(third);
    // The third member lacks this entry, so it cannot win the election.
    cluster.require_waiting("a put without a quorum", PROMPT, client.put(key(0), "", None)).await?;
    cluster.await_metrics(leader, &[(IS_LEADER, 0)]).await?;
    cluster.heal(partition);
    cluster.await_metrics(leader, &[(IS_LEADER, 1)]).await?;
    cluster.await_metrics(lagging, &[(KEYS_TOTAL, SNAPSHOT_KEYS)]).await?;
    let term = client.status().await.must_succeed("`endpoint status`")?.raft_term();
    cluster.power_off(lagging);
    let wal = Directory::read(cluster.disk(lagging).mount()).await?.wal.must_succeed("reading the WAL")?;
    require_equal("the term in the follower's WAL", wal.hard_state().term.0, term)
}

/// Clients write more during a Raft snapshot than the leader may keep in memory. The leader spools the entries, so one
/// snapshot is enough, even if they are compacted. If a spooled entry is corrupt, the follower gets another snapshot instead.
pub async fn writes_during_snapshot(side: &SideCluster<'_>) -> Result<(), String> {
    const MEMORY_BYTES: usize = 64 << 10;
    const SENT: &str = "etcd_network_snapshot_send_success";
    let flags = |config: &mut Config| {
        config.raft_log_bytes = MEMORY_BYTES / 4;
        (config.wal_segment_bytes, config.limits.append_bytes) = (32 << 10, 20 << 10);
    };
    let (cluster, [leader, lagging, _]) = begin_snapshot(side, 4, flags).await?;
    cluster.sleep(Duration::from_secs(1)).await;
    let client = cluster.client(leader);
    let sent_before = cluster.metric(leader, SENT).unwrap_or(0);
    let size = 4_000 + side.below("write-size", 4_000) as usize;
    let mut revision = 0;
    for number in SNAPSHOT_KEYS..SNAPSHOT_KEYS + (3 * MEMORY_BYTES / size) as u64 {
        let put =
            client.put(key(SNAPSHOT_KEYS), value(number) + &".".repeat(size), None).await.must_succeed("a put")?;
        revision = put.header().map_or(0, |header| header.revision());
        client.compact(revision, None).await.must_succeed("a compaction")?;
    }
    // The metric is updated at each tick.
    cluster.sleep(Duration::from_millis(300)).await;
    let held = cluster.metric(leader, "evenkeel_memory_bytes{part=\"entries\"")?;
    require_within("the memory of the leader's entries", held, 1..=MEMORY_BYTES as u64)?;
    let is_corrupt = side.below("corrupt", 3) == 0;
    if is_corrupt {
        for (file, offset) in cluster.copies(leader, &value(SNAPSHOT_KEYS)) {
            cluster.disk(leader).rot(&file, offset, 1);
        }
    }
    cluster.await_metrics(lagging, &[("etcd_debugging_mvcc_compact_revision", revision as u64)]).await?;
    cluster.sleep(PROMPT).await;
    cluster.require_metrics(leader, &[(SENT, sent_before + 1 + u64::from(is_corrupt))])?;
    let hash = async |member| cluster.client(member).hash_kv(0).await.must_succeed("`hashkv`").map(|it| it.hash());
    require_equal("the follower's hash", hash(lagging).await?, hash(leader).await?)?;
    cluster.require_released(leader, &["snapshot_receivers", "spooled_bytes", "spooled_batches", "delayed_appends"])
}

/// Clients write more during a Raft snapshot than the spool and the leader's memory hold together. The leader gives up the
/// entries, and sends a second snapshot.
pub async fn full_spool(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 4 << 20;
    let flags =
        |config: &mut Config| (config.raft_log_bytes, config.limits.retained_bytes) = (16 << 10, LIMIT as usize);
    let (cluster, [leader, lagging, _]) = begin_snapshot(side, 6, flags).await?;
    cluster.sleep(Duration::from_secs(1)).await;
    let client = cluster.client(leader);
    let size = 200_000 + side.below("write-size", 50_000);
    let mut peak = 0;
    let mut revision = 0;
    // The last value is empty, so that the second snapshot is small.
    for size in (0..2 * LIMIT / size + 5).map(|_| size).chain([0]) {
        let put = client.put(key(SNAPSHOT_KEYS), vec![b'.'; size as usize], None).await.must_succeed("a put")?;
        revision = put.header().map_or(0, |header| header.revision());
        client.compact(revision, None).await.must_succeed("a compaction")?;
        cluster.sleep(Duration::from_millis(50)).await;
        peak = peak.max(cluster.resource(leader, "spooled_bytes") as u64);
    }
    require_within("the largest size of the spool", peak, LIMIT..=LIMIT + 3 * size)?;
    cluster.sleep(Duration::from_millis(300)).await;
    cluster.require_released(leader, &["spooled_bytes", "spooled_batches"])?;
    cluster.await_metrics(lagging, &[("etcd_debugging_mvcc_compact_revision", revision as u64)]).await
}
