//! Drills in which members lose entries from the end of their logs.

use std::time::Duration;

use evenkeel::config::{ClusterState, Config};
use evenkeel::offline::Directory;
use evenkeel::offline::check::Verdict;
use evenkeel_sim_engine::cluster::simulated::observer::segment_file;
use evenkeel_sim_engine::env::disk::SimDisk;
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::recover::{check, require};
use evenkeel_sim_engine::nemesis::side_cluster::{QUICK_DISK, SideCluster};
use evenkeel_storage::wal::{Dump, Dumped, END_FILE};
use tracing::Level;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{
    MustSucceed, require_equal, require_logged, require_no_warning, require_warning, require_warnings, writes,
};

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

    // This file keeps older builds from starting, because they would vote as if nothing were missing.
    let has_fence =
        |cluster: &DrillCluster<'_>| cluster.disk(follower).files().iter().any(|it| it.0 == segment_file(0));
    let partition = cluster.isolate(follower);
    for _ in 0..=side.below("restarts", 2) {
        cluster.power_off(follower);
        cluster.start(follower, |_| {}).await?;
        cluster.await_metrics(follower, &[(MISSING, 1)]).await?;
        require_equal("whether older builds are kept from starting", has_fence(&cluster), true)?;
        let (_, report) = check(&cluster.disk(follower).fork("copy", QUICK_DISK)).await?;
        require_equal(
            "the verdict before the repair",
            (report.verdict, report.awaits_entries),
            (Verdict::Degraded, true),
        )?;
    }
    cluster.heal(partition);
    cluster.require_keys(follower, keys).await?;
    cluster.await_metrics(follower, &[(MISSING, 0)]).await?;
    cluster.stop(follower).await;
    require_equal("whether older builds are kept from starting after the repair", has_fence(&cluster), false)?;
    let (_, report) = check(cluster.disk(follower)).await?;
    require_equal("the verdict after the repair", (report.verdict, report.awaits_entries), (Verdict::Intact, false))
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
    const NO_LEADER: &str = "all voters respond, but no leader is elected";
    let mut cluster = DrillCluster::bootstrap(side, 3, never_rejoins).await?;
    let mut keys = 0;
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
        cluster.sleep(ELECTIONS / 2).await;
        if is_lost_twice {
            // An ordinary election can still succeed this early.
            require_no_warning(NO_LEADER)?;
        }
        cluster.sleep(ELECTIONS / 2).await;
        cluster.require_metrics(lagging, &[("etcd_server_leader_changes_seen_total", 0)])?;
        if is_lost_twice {
            // Each of the two members logs this once in 30 s.
            require_logged(Level::WARN, &[NO_LEADER, "accept-loss --force"], 1..=2)?;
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

/// A member that may have lost its last write waits for a voter whose disk is gone. The replacement of that voter must end the wait,
/// although no leader can correct its outdated `--initial-cluster`.
pub async fn leaderless_replacement(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, never_rejoins).await?;
    let [lost, torn, lagging] = cluster.leader_first().await?;
    let keys = writes(side);
    cluster.write(lagging, 0..keys).await?;
    cluster.power_off(lagging);
    cluster.sleep(PROMPT).await;
    let end_file = cluster
        .disk(torn)
        .peek(END_FILE, 0, cluster.disk(torn).used_len(END_FILE) as usize)
        .ok_or("the end file is missing")?;
    // The leader gets no acknowledgment, so it never commits this write.
    let cut = cluster.cut(Kinds::ALL, |_, to| to == lost);
    cluster.require_waiting("a put", PROMPT / 20, cluster.client(lost).put(key(keys), value(keys), None)).await?;
    cluster.power_off(torn);
    cluster.power_off(lost);
    cluster.heal(cut);
    cluster.disk(lost).wipe();
    // A write that the end file does not cover looks torn instead of corrupt.
    cluster.corrupt(torn, &value(keys))?;
    cluster.disk(torn).restore_bytes(END_FILE, 0, &end_file);
    cluster.start(torn, |_| {}).await?;
    cluster.start(lagging, |_| {}).await?;
    cluster.sleep(Duration::from_secs(4)).await;
    cluster.require_metrics(lagging, &[("etcd_server_has_leader", 0)])?;
    let replaces = |config: &mut Config| {
        (config.replace, config.initial_cluster_state) = (true, ClusterState::Existing);
        config.initial_cluster.remove(torn);
    };
    cluster.start(lost, replaces).await?;
    cluster.require_keys(lost, keys).await
}

/// Reads the WAL as `evenkeel util wal dump` does.
async fn dump_shows_corruption(disk: &SimDisk) -> Result<bool, String> {
    let mut dump = Dump::open(disk.mount(), 0).await.must_succeed("a dump")?;
    let mut is_corrupt = false;
    while let Some((_, item)) = dump.next_item().await.must_succeed("a dump")? {
        is_corrupt |= matches!(item, Dumped::Corruption(_));
    }
    Ok(is_corrupt || dump.corrupt_end().await.must_succeed("a dump")?.is_some())
}

/// The WAL of the only member is corrupt. It must not start until the operator has accepted the loss, which needs `--force` only if
/// it undoes a change of users.
pub async fn corrupt_wal(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = cluster.client(0);
    let mut kept = 0;
    client.role_add("first").await.must_succeed("`role add`")?;
    // After a membership change, the WAL describes its last write, as it does for a member with peers.
    client.member_update(cluster.id(0).0, cluster.peer_urls(0)).await.must_succeed("`member update`")?;
    // The first loss is of only the last write, which a member with peers could get back.
    for (round, (more, changes_users)) in
        [(1, false), (1 + writes(side), false), (writes(side), true)].into_iter().enumerate()
    {
        cluster.leader_first().await?;
        let lost = kept + writes(side);
        cluster.write(0, kept..lost).await?;
        // The values differ in more than the flipped bit.
        let unique = format!("the lost value {round}{round}");
        client.put(key(lost), &*unique, None).await.must_succeed("a put")?;
        cluster.write(0, lost + 1..lost + more).await?;
        if changes_users {
            client.role_add("second").await.must_succeed("`role add`")?;
        }
        cluster.stop(0).await;
        if round == 0 {
            require_equal(
                "whether a dump of an intact WAL shows corruption",
                dump_shows_corruption(cluster.disk(0)).await?,
                false,
            )?;
        }
        cluster.corrupt(0, &unique)?;
        cluster.require_refusal(0, |_| {}, "evenkeel util check").await?;
        require_equal(
            "whether a dump of the WAL shows corruption",
            dump_shows_corruption(cluster.disk(0)).await?,
            true,
        )?;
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

/// A member warns once about a missing end file, and writes it again. That file then reveals the loss of the newest segment.
pub async fn missing_files(side: &SideCluster<'_>) -> Result<(), String> {
    let flags = |config: &mut Config| (config.wal_segment_bytes, config.checks.rejoin) = (4 << 10, false);
    let mut cluster = DrillCluster::bootstrap(side, 2, flags).await?;
    let keys = 20 + writes(side);
    cluster.leader_first().await?;
    cluster.write(0, 0..keys).await?;
    cluster.stop(0).await;
    cluster.disk(0).move_file(END_FILE, "deleted-end-file");
    require_equal("the verdict without the end file", check(cluster.disk(0)).await?.1.verdict, Verdict::Harmless)?;
    for warnings in [1, 0] {
        cluster.start(0, |_| {}).await?;
        cluster.require_keys(0, keys).await?;
        require_logged(Level::WARN, &[END_FILE, "is missing or corrupt"], warnings..=warnings)?;
        cluster.stop(0).await;
    }
    let (directory, _) = check(cluster.disk(0)).await?;
    let file = segment_file(directory.wal.as_ref().must_succeed("reading the WAL")?.end().0);
    cluster.disk(0).move_file(&file, "deleted-segment");
    let (_, report) = check(cluster.disk(0)).await?;
    require(report.problems.iter().any(|problem| problem.contains(&file) && problem.contains("missing")), || {
        format!("`check` must say that {file} is missing, but it reports {report:?}")
    })?;
    cluster.require_refusal(0, |_| {}, &file).await
}

/// A flipped bit in the header of a segment loses nothing, even if the segment begins with a new term.
pub async fn corrupt_header(side: &SideCluster<'_>) -> Result<(), String> {
    /// The header has checksummed fields in this range.
    const FIELDS: std::ops::Range<u64> = 16..40;
    const COMMITTED: &str = "etcd_server_proposals_committed_total";
    let mut cluster = DrillCluster::bootstrap(side, 1, |config| config.wal_segment_bytes = 4 << 10).await?;
    let keys = writes(side);
    cluster.write(0, 0..keys).await?;
    cluster.leader_first().await?;
    let newest = |cluster: &DrillCluster<'_>| {
        cluster.disk(0).files().into_iter().map(|(file, _)| file).filter(|file| file.ends_with(".seg")).max()
    };
    // Each start appends one entry in a new term.
    let before = newest(&cluster);
    while newest(&cluster) == before {
        let entries = cluster.metric(0, COMMITTED)?;
        cluster.power_off(0);
        cluster.start(0, |_| {}).await?;
        cluster.require_keys(0, keys).await?;
        cluster.require_metrics(0, &[(COMMITTED, entries + 1)])?;
    }
    let file = newest(&cluster).ok_or("the WAL has no segment")?;
    cluster.write(0, keys..keys + 1).await?;
    cluster.power_off(0);
    cluster.disk(0).rot(
        &file,
        FIELDS.start + side.below("offset", FIELDS.end - FIELDS.start),
        1 << side.below("bit", 8),
    );

    cluster.require_refusal(0, |_| {}, "evenkeel util check").await?;
    let (directory, report) = check(cluster.disk(0)).await?;
    require_equal("the range of lost entries", report.lost_entries, None)?;
    directory.accept_loss(false).await.must_succeed("`accept-loss`")?;
    cluster.start(0, |_| {}).await?;
    cluster.require_keys(0, keys + 1).await
}

/// The checkpoint refers to values that the WAL no longer has, because an old segment is missing or the newest one was rolled back.
pub async fn lost_segment(side: &SideCluster<'_>) -> Result<(), String> {
    let flags = |config: &mut Config| (config.wal_segment_bytes, config.snapshot_count) = (16 << 10, 5);
    let mut cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let keys = 70 + writes(side);
    cluster.write(0, 0..keys).await?;
    cluster.stop(0).await;
    let (oldest, _) = cluster.copies(0, &value(0)).pop().ok_or("an acknowledged value is not on the disk")?;
    cluster.disk(0).move_file(&oldest, "deleted-segment");
    let (_, report) = check(cluster.disk(0)).await?;
    require(report.problems.iter().any(|problem| problem.contains("segment")), || {
        format!("`check` must say that {oldest} is missing, but it reports {report:?}")
    })?;
    cluster.require_refusal(0, |_| {}, "segment").await?;
    cluster.disk(0).move_file("deleted-segment", &oldest);

    // In a new cluster with larger segments, all writes go to the segment that is rolled back.
    let large = |config: &mut Config| config.wal_segment_bytes = 128 << 10;
    cluster.disk(0).wipe();
    cluster.start(0, large).await?;
    cluster.write(0, 0..1).await?;
    let before = cluster.disk(0).fork("copy", QUICK_DISK);
    cluster.write(0, 1..20).await?;
    cluster.sleep(PROMPT).await;
    cluster.stop(0).await;
    for (file, len) in before.files().into_iter().filter(|(file, _)| file.ends_with(".seg") || file == END_FILE) {
        cluster.disk(0).restore_bytes(&file, 0, &before.peek(&file, 0, len as usize).unwrap_or_default());
    }
    cluster.require_refusal(0, large, "values that were written later").await
}
