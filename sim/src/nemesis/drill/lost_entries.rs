//! Drills in which members lose entries from the end of their logs.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::offline::Directory;

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, require_no_warning, require_warning, require_warnings, writes};
use crate::cluster::simulated::observer::segment_file;
use crate::nemesis::recover::{check, require};
use crate::nemesis::side_cluster::SideCluster;

const MISSING: &str = "evenkeel_log_missing_entries";

/// A member must recover under its own ID.
fn never_rejoins(config: &mut Config) {
    config.checks.rejoin = false;
}

/// The last write of a stopped follower is corrupt. It must start under its own ID, and get the entry from the leader.
pub async fn corrupt_last_write(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, never_rejoins).await?;
    let ([leader, follower, _], keys) = (cluster.leader_first().await?, writes(side));
    cluster.write(follower, 0..keys).await?;
    let last = cluster.metric(leader, "etcd_server_proposals_committed_total")?;
    cluster.stop(follower).await;
    cluster.corrupt(follower, &value(keys - 1))?;
    let (_, report) = check(cluster.disk(follower)).await?;
    require_equal("the range of lost entries", report.lost_entries, Some((last, last)))?;

    let partition = cluster.isolate(follower);
    for _ in 0..=side.below("restarts", 2) {
        cluster.power_off(follower);
        cluster.start(follower, |_| {}).await?;
        cluster.await_metrics(follower, &[(MISSING, 1)]).await?;
    }
    cluster.heal(partition);
    cluster.require_keys(follower, keys).await?;
    cluster.await_metrics(follower, &[(MISSING, 0)]).await
}

/// A follower's disk is rolled back. It and the leader must report the loss, and the leader must send the entries again.
pub async fn rolled_back_follower(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, never_rejoins).await?;
    let ([_, follower, _], keys) = (cluster.leader_first().await?, writes(side));
    cluster.disk(follower).copy();
    cluster.write(follower, 0..keys).await?;
    cluster.stop(follower).await;
    cluster.disk(follower).put_back();
    cluster.start(follower, |_| {}).await?;
    cluster.require_keys(follower, keys).await?;
    cluster.await_metrics(follower, &[(MISSING, 0), ("evenkeel_repairs_total", 1)]).await?;
    let id = cluster.id(follower).to_string();
    require_warnings(&[&["this member has lost entries that it had acknowledged"], &["is sent them again", &id]])
}

/// Two members acknowledge a write, and one of them loses it. No leader may be elected without the other. If that one has lost the
/// write too, only the operator may decide to continue.
pub async fn last_copy(side: &SideCluster<'_>) -> Result<(), String> {
    const ELECTIONS: Duration = Duration::from_secs(8);
    let (mut cluster, mut keys) = (DrillCluster::bootstrap(side, 3, never_rejoins).await?, 0);
    for is_lost_twice in [false, true] {
        let [leader, follower, lagging] = cluster.leader_first().await?;
        cluster.power_off(lagging);
        cluster.write(follower, keys..keys + 1).await?;
        cluster.stop(follower).await;
        cluster.stop(leader).await;
        cluster.corrupt(follower, &value(keys))?;
        cluster.start(follower, |_| {}).await?;
        cluster.start(lagging, |_| {}).await?;
        if is_lost_twice {
            cluster.corrupt(leader, &value(keys))?;
            cluster.start(leader, |_| {}).await?;
        }
        cluster.sleep(ELECTIONS).await;
        cluster.require_metrics(lagging, &[("etcd_server_leader_changes_seen_total", 0)])?;
        if is_lost_twice {
            require_warning(&["all voters respond, but no leader is elected", "accept-loss --force"])?;
            for member in [leader, follower] {
                cluster.power_off(member);
                Directory::read(cluster.disk(member).mount()).await?.accept_loss(true).await?;
                cluster.start(member, |_| {}).await?;
            }
        } else {
            require_warning(&["start the unreachable voters", &cluster.id(leader).to_string()])?;
            cluster.start(leader, |_| {}).await?;
            keys += 1;
        }
        cluster.require_keys(lagging, keys).await?;
    }
    Ok(())
}

/// The WAL of the only member is corrupt. It must not start until the operator has accepted the loss, which needs `--force` only if
/// it undoes a change of users.
pub async fn corrupt_wal(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let (client, mut kept) = (cluster.client(0), 0);
    client.role_add("first").await.must_succeed("`role add`")?;
    for changes_users in [false, true] {
        cluster.leader_first().await?;
        let (lost, more) = (kept + writes(side), writes(side));
        cluster.write(0, kept..lost).await?;
        let unique = format!("the lost value {changes_users}");
        client.put(key(lost), &*unique, None).await.must_succeed("a put")?;
        cluster.write(0, lost + 1..lost + more).await?;
        if changes_users {
            client.role_add("second").await.must_succeed("`role add`")?;
        }
        cluster.stop(0).await;
        cluster.corrupt(0, &unique)?;
        cluster.require_refusal(0, |_| {}, "accept-loss").await?;
        let (directory, report) = check(cluster.disk(0)).await?;
        require(matches!(&report.problems[..], [first, ..] if first.contains(".seg")), || {
            format!("`check` must name the corrupt file, but it reports {report:?}")
        })?;
        let count = report.lost_entries.map(|(first, last)| last + 1 - first);
        require_equal("the number of lost entries", count, Some(more + u64::from(changes_users)))?;
        let unforced = directory.accept_loss(false).await.map(drop);
        if changes_users {
            require(unforced.as_ref().is_err_and(|why| why.contains("RoleAdd") && why.contains("--force")), || {
                format!("`accept-loss` must name the lost change of roles, but it ends with {unforced:?}")
            })?;
            Directory::read(cluster.disk(0).mount()).await?.accept_loss(true).await?;
        } else {
            unforced.must_succeed("`accept-loss`")?;
        }
        cluster.start(0, |_| {}).await?;
        cluster.require_keys(0, lost).await?;
        kept = lost;
    }
    Ok(())
}

/// The only member loses power during a write. It must remove that write with a warning. The old contents of a
/// recycled segment are no reason for a warning.
pub async fn torn_write(side: &SideCluster<'_>) -> Result<(), String> {
    const TORN: &str = "removed a torn, unacknowledged write";
    const SECTOR: u64 = 512;
    let flags = |config: &mut Config| (config.snapshot_count, config.wal_segment_bytes) = (5, 16 << 10);
    let mut cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    cluster.write(0, 0..1).await?;
    cluster.stop(0).await;
    let (directory, _) = check(cluster.disk(0)).await?;
    let (segment, end) = directory.wal.as_ref().must_succeed("reading the WAL")?.end();
    // The write's first sector, which has its header, has not reached the disk.
    cluster.disk(0).restore_bytes(&segment_file(segment), u64::from(end) + SECTOR, &[1; SECTOR as usize]);
    cluster.start(0, |_| {}).await?;
    require_warning(&[TORN, &format!("offset={end}")])?;
    for _ in 0..4 {
        for _ in 0..20 + side.below("writes", 20) {
            let written = cluster.retry("a put", || client.put(key(0), value(0), None)).await?;
            let revision = written.header().map_or(0, |header| header.revision());
            client.compact(revision, None).await.must_succeed("a compaction")?;
        }
        cluster.stop(0).await;
        cluster.start(0, |_| {}).await?;
        cluster.require_keys(0, 1).await?;
    }
    require_no_warning(TORN)
}
