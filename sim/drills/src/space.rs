//! Drills about the last free bytes of a WAL, and about space that cannot be reclaimed.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::MessageKind;
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use tracing::Level;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, require_logged, require_within, writes};

/// A follower whose WAL accepts no more entries has kept space for its votes, so the cluster can still change its leader twice.
pub async fn full_voter(side: &SideCluster<'_>) -> Result<(), String> {
    /// So many writes need more than the WAL's preallocated space.
    const KEYS: u64 = 100;
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.wal_segment_bytes = 16 << 10).await?;
    let [leader, full, other] = cluster.leader_first().await?;
    cluster.disk(full).set_faults(|faults| faults.full = true);
    for number in 0..KEYS {
        cluster.write(other, number..number + 1).await?;
        // Each entry gets a write of its own, so that the entries leave no gap at the end of the segment.
        cluster.sleep(PROMPT / 30).await;
    }
    cluster.await_metrics(full, &[("evenkeel_wal_full", 1)]).await?;
    cluster.transfer(leader, other).await?;
    cluster.sleep(PROMPT).await;
    cluster.power_off(other);
    cluster.await_metrics(leader, &[("etcd_server_is_leader", 1)]).await?;
    cluster.disk(full).set_faults(|faults| faults.full = false);
    cluster.require_keys(full, KEYS).await
}

/// A member with a full disk does not wait for the request timeout before it reports that nothing is committed.
pub async fn stalled_commits(side: &SideCluster<'_>) -> Result<(), String> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let cluster = DrillCluster::bootstrap(side, 2, |config| config.snapshot_count = 5).await?;
    let ([_, full, _], keys) = (cluster.leader_first().await?, 10 + writes(side));
    cluster.disk(full).set_faults(|faults| faults.full = true);
    cluster.write(full, 0..keys).await?;
    cluster.await_metrics(full, &[("evenkeel_disk_full", 1), ("evenkeel_wal_full", 0)]).await?;
    let cut = cluster.cut(Kinds::named([MessageKind::Append.name()])?, |from, _| from == full);
    // The member forwards this write to the leader, which has space and keeps waiting.
    let client = cluster.client(full);
    let mut put = Box::pin(client.put(key(keys), value(keys), None));
    for (wait, reports) in [(TIMEOUT - PROMPT, 0), (2 * PROMPT, 1)] {
        cluster.require_waiting("a put without a quorum", wait, &mut put).await?;
        require_logged(Level::ERROR, &["responds but stores no entries"], reports..=reports)?;
    }
    cluster.heal(cut);
    put.await.must_succeed("the pending put")?;
    cluster.sleep(PROMPT).await;
    require_logged(Level::INFO, &["entries are being committed again"], 1..=1)?;
    cluster.require_keys(full, keys + 1).await
}

/// Segments with tiny values are mostly padding, and would be so again if the values were moved. Garbage collection must end.
pub async fn tiny_values(side: &SideCluster<'_>) -> Result<(), String> {
    let flags = |config: &mut Config| {
        (config.wal_segment_bytes, config.snapshot_count) = (4 << 10, 5);
        (config.limits.collect_slack, config.limits.collect_values, config.limits.collect_look) = (0, 1, PROMPT / 10);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let keys = 30 + writes(side);
    cluster.write(0, 0..keys).await?;
    cluster.leader_first().await?;
    // Values are moved only out of the segments before a checkpoint, so each round adds one.
    let mut moves = 0;
    for round in 1..=4 {
        let before = cluster.copies(0, &value(keys / 2));
        cluster.write(0, keys + 6 * (round - 1)..keys + 6 * round).await?;
        cluster.sleep(Duration::from_secs(2)).await;
        moves += u32::from(cluster.copies(0, &value(keys / 2)) != before);
    }
    require_within("the number of rounds in which the same value is moved", moves, ..=1)?;
    cluster.require_keys(0, keys + 24).await
}
