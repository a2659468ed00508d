//! Drills in which clients compete for the memory budget, or reach the limits of their connection.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel_sim_engine::nemesis::misbehave::frames::*;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::try_join_all;
use tonic::Code;

use super::cluster::{DrillCluster, key};
use super::slow_client::{OPEN_WINDOW, REACTION, SlowClient, get, watch};
use super::{MustSucceed, require_equal, require_within};

const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// A pool admits as many responses as it has memory for, and serves the connection that requests least first. A client that keeps
/// the pool full loses its stalled calls, or its connection if it reads nothing at all.
pub async fn full_pool(side: &SideCluster<'_>) -> Result<(), String> {
    const POOL: usize = 2 << 20;
    const READS: usize = 48;
    const CLOSED_CONNECTIONS: &str = "evenkeel_connections_closed_total";
    let flags = |config: &mut Config| (config.capacity.bytes_in_flight, config.value_cache_bytes) = (4 * POOL, 0);
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    let size = 70_000 + side.below("size", 30_000) as usize;
    client.put("large", vec![b'.'; size], None).await.must_succeed("a put")?;

    cluster.disk(0).set_faults(|faults| faults.slow_read = Some(2 * REACTION..REACTION * 21 / 10));
    let modest = async {
        cluster.sleep(REACTION).await;
        let usage = (cluster.resource(0, "reserved_bytes"), cluster.resource(0, "waiting_reservations"));
        let began = cluster.now();
        (usage, cluster.client(0).get("large", None).await.map(|_| cluster.now() - began))
    };
    let (read, ((reserved, waiting), latency)) =
        tokio::join!(try_join_all((0..READS).map(|_| client.get("large", None))), modest);
    read.must_succeed("a read that waits for memory")?;
    // It waits only for the reads that are running, and then for its own.
    require_within("the latency of another connection's read", latency.must_succeed("a read")?, ..4 * REACTION)?;
    // A response that is being built needs twice its size. One more is admitted to the pool's spare part.
    require_within("the memory of a full pool", reserved, POOL - 2 * size..POOL + 3 * size)?;
    require_equal("the number of reads that wait for memory", waiting, READS - reserved / (2 * size))?;
    cluster.disk(0).set_faults(|faults| faults.slow_read = None);

    let mut reader = SlowClient::connect(&cluster, 0).await?;
    for _ in 0..READS {
        reader.call("KV/Range", &get("large")).await?;
    }
    cluster.sleep(STALL_TIMEOUT + 10 * REACTION).await;
    let statuses = BTreeSet::from_iter(reader.read().await?.iter().map(|stream| stream.status.map(i32::from)));
    let expected = [Code::Ok, Code::Unavailable].map(|code| Some(code.into()));
    require_equal("the statuses of calls that had no window", statuses, expected.into())?;

    let mut reader = SlowClient::connect(&cluster, OPEN_WINDOW).await?;
    reader.peer.send([window_update(0, OPEN_WINDOW)]).await.ok_or(CLOSED)?;
    for _ in 0..READS {
        reader.call("KV/Range", &get("large")).await?;
    }
    cluster.sleep(STALL_TIMEOUT - REACTION).await;
    require_equal("the number of closed connections", cluster.scrape(0).sum(CLOSED_CONNECTIONS).unwrap_or(0), 0)?;
    cluster.sleep(10 * REACTION).await;
    cluster.require_metrics(0, &[(CLOSED_CONNECTIONS, 1)])?;
    require_equal("the memory that stays reserved", cluster.resource(0, "reserved_bytes"), 0)
}

/// Unread watch responses may exceed their connection's limit indefinitely. Once they keep another watch waiting, as few of their
/// streams as necessary are ended after the stall timeout.
pub async fn clogged_watches(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 32 << 10;
    let cluster =
        DrillCluster::bootstrap(side, 1, |config| config.capacity.bytes_per_connection = 8 * LIMIT as usize).await?;
    let client = cluster.client(0);
    let mut watcher = SlowClient::connect(&cluster, 1_000).await?;
    for number in 0..3 {
        watcher.call("Watch/Watch", &watch(&key(number))).await?;
    }
    let other = watcher.call("Watch/Watch", &watch("other")).await?;
    cluster.sleep(REACTION).await;
    // The largest response does not count, so the third one exceeds the limit.
    for number in 0..3 {
        let size = LIMIT * 5 / 8 + side.below("size", LIMIT / 4);
        client.put(key(number), vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    }
    cluster.sleep(8 * STALL_TIMEOUT).await;
    while let Some(frame) = watcher.next_frame().await? {
        require_equal("whether a stream that delays nobody is reset", frame.kind == RST_STREAM, false)?;
    }

    client.put("other", "", None).await.must_succeed("a put")?;
    let began = cluster.now();
    let mut resets = 0;
    let delivered = async {
        loop {
            match watcher.peer.read().await.ok_or(CLOSED)? {
                Frame { kind: DATA, stream, .. } if stream == other => return Ok::<_, String>(cluster.now() - began),
                frame => resets += u32::from(frame.kind == RST_STREAM),
            }
        }
    };
    let delay = cluster.within(STALL_TIMEOUT + 10 * REACTION, delivered).await.transpose()?;
    let delay = delay.ok_or("an event behind unread ones does not arrive")?;
    require_within("the delay of an event behind unread ones", delay, STALL_TIMEOUT - REACTION..)?;
    require_equal("the number of streams that are reset", resets, 1)
}

/// Each connection may take as much of the budget as it leaves unused, and every connection keeps a minimum share.
pub async fn crowded_budget(side: &SideCluster<'_>) -> Result<(), String> {
    const BUDGET: u64 = 1 << 20;
    const SHARE_MIN: u64 = 64 << 10;
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.capacity.bytes_in_flight = BUDGET as usize).await?;
    let size = 10_000 + side.below("size", 4_000);
    let mut writers = Vec::new();
    for _ in 0..6 {
        // An eighth of the budget is for backups, and another for the minimum shares.
        let used = || cluster.metrics(0).limits.bytes_in_flight.used.get() as u64;
        let free = (BUDGET * 3 / 4).saturating_sub(used());
        let mut writer = SlowClient::connect(&cluster, 0).await?;
        for _ in 0..free.max(2 * SHARE_MIN) / size {
            writer.leave_unfinished(size + 1, size).await?;
            // A connection learns its share once per turn, so requests that arrive together could exceed it.
            cluster.sleep(REACTION / 10).await;
        }
        let admitted = writer.read().await?.into_iter().filter(|it| it.status != Some(Code::ResourceExhausted)).count();
        let due = SHARE_MIN.max(free / 4) - size..=SHARE_MIN.max(free / 2) + size;
        require_within(&format!("the share of {free} unused bytes"), admitted as u64 * size, due)?;
        writers.push(writer);
    }
    Ok(())
}

/// The window of a distant client grows to the size of its requests. It shrinks once the connection holds many of them, and a request
/// that no longer fits is then admitted like any large one.
pub async fn distant_client(side: &SideCluster<'_>) -> Result<(), String> {
    const WINDOW: u32 = 64 << 10;
    /// The connection may hold this much before its window shrinks.
    const HELD_MAX: u64 = 1 << 20;
    let flags = |config: &mut Config| config.capacity.bytes_per_connection = 16 * HELD_MAX as usize;
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let mut writer = SlowClient::connect_from_afar(&cluster).await?;
    let size = 100_000 + side.below("size", 20_000);
    // Returns the new initial windows, and whether the stream has got a window of its own.
    let reaction = async |writer: &mut SlowClient<'_>, stream: u32| {
        let mut windows = Vec::new();
        let mut is_admitted = false;
        while let Some(Frame { kind, flags, stream: target, payload }) = writer.next_frame().await? {
            is_admitted |= kind == WINDOW_UPDATE && target == stream;
            if kind == SETTINGS && flags != ACK {
                let pairs = payload.chunks(6).filter(|pair| pair[..2] == INITIAL_WINDOW_SIZE.to_be_bytes());
                windows.extend(pairs.map(|pair| number(&pair[2..])));
                writer.peer.send([frame(SETTINGS, ACK, 0, &[])]).await.ok_or(CLOSED)?;
            }
        }
        Ok::<_, String>((windows, is_admitted))
    };
    let first = writer.leave_unfinished(size, 0).await?;
    require_equal("the reaction to a large request", reaction(&mut writer, first).await?, (vec![2 * WINDOW], true))?;
    let second = writer.leave_unfinished(size, 0).await?;
    require_equal("the reaction to a second one", reaction(&mut writer, second).await?, (vec![], false))?;
    for _ in 0..=HELD_MAX / size {
        writer.leave_unfinished(size + 1, size).await?;
    }
    require_equal("the reaction to a burst", reaction(&mut writer, second).await?, (vec![WINDOW], true))
}
