//! Drills in which only the load changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel::config::CompactionRetention;
use evenkeel::config::capacity::Capacity;
use evenkeel_client::raw::Call;
use evenkeel_client::{GetOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::nemesis::misbehave::all_keys;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::try_join_all;

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, require_within};

const PUTS: &str = "etcd_mvcc_put_total";
const RANGES: &str = "etcd_mvcc_range_total";
/// The histograms on which etcd's alerts and dashboards depend, with the number of etcd's finite buckets and the last of them.
const BUCKETS: [(&str, usize, &str); 4] = [
    ("etcd_disk_wal_fsync_duration_seconds", 14, "8.192"),
    ("etcd_disk_backend_commit_duration_seconds", 14, "8.192"),
    ("etcd_disk_backend_snapshot_duration_seconds", 17, "655.36"),
    ("etcd_debugging_lease_ttl_total", 24, "8388608"),
];

/// A client sends random requests, and the metrics and `top` must count exactly those.
pub async fn mixed_load(side: &SideCluster<'_>) -> Result<(), String> {
    const REQUESTS: u64 = 60;
    /// The documented memory of a watch stream with one watcher.
    const WATCH_BYTES: u64 = 4_000;
    const EVENTS: &str = "etcd_debugging_mvcc_events_total";
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.extensive_metrics = true).await?;
    let client = cluster.client(0);
    let before = cluster.scrape(0);
    let mut due = BTreeMap::<String, u64>::new();
    let mut watches = Vec::new();
    let mut count = |name: &str, more| *due.entry(name.into()).or_insert_with(|| before.sum(name).unwrap_or(0)) += more;
    for number in 0..REQUESTS {
        let (method, outcome, counters): (_, _, &[&str]) = match side.below("request", 9) {
            0 | 1 => {
                count(EVENTS, watches.len() as u64);
                ("Put", client.put("watched", value(number), None).await.map(drop), &[PUTS])
            }
            2 => (
                "Range",
                client.get("watched", None).await.map(drop),
                &[RANGES, "etcd_server_range_duration_seconds_count"],
            ),
            3 => ("DeleteRange", client.delete("other", None).await.map(drop), &["etcd_mvcc_delete_total"]),
            4 => {
                let txn = Txn::new().and_then([TxnOp::put("other", "", None), TxnOp::get("other", None)]);
                ("Txn", client.txn(txn).await.map(drop), &[PUTS, RANGES, "etcd_mvcc_txn_total"])
            }
            5 => ("Txn", client.txn(Txn::new().and_then([TxnOp::get("other", None)])).await.map(drop), &[RANGES]),
            6 => {
                count("etcd_debugging_lease_ttl_total_sum", 100 + number);
                let counters = &["etcd_debugging_lease_granted_total", "etcd_debugging_lease_renewed_total"];
                ("LeaseGrant", client.session(100 + number as i64).await.map(drop), counters)
            }
            7 => ("HashKV", client.hash_kv(0).await.map(drop), &["etcd_mvcc_hash_rev_duration_seconds_count"]),
            _ => {
                watches.push(client.watch("watched", None).await.must_succeed("Watch")?);
                continue;
            }
        };
        outcome.must_succeed(method)?;
        counters.iter().for_each(|name| count(name, 1));
        for family in ["started_total", "msg_received_total", "msg_sent_total", "handling_seconds_count"] {
            count(&format!("grpc_server_{family}{{grpc_method=\"{method}\""), 1);
        }
        count(&format!("grpc_server_handled_total{{grpc_code=\"OK\",grpc_method=\"{method}\""), 1);
        count("etcd_server_client_requests_total{client_api_version=\"unknown\",type=\"unary\"", 1);
        count("etcd_server_request_duration_seconds_count{success=\"true\"", u64::from(method != "HashKV"));
    }
    let mut chunks = client.snapshot().await.must_succeed("a backup")?;
    while chunks.message().await.must_succeed("a backup")?.is_some() {}
    count("evenkeel_backups_sent_total", 1);
    cluster.await_metrics(0, &Vec::from_iter(due.iter().map(|(name, value)| (&name[..], *value)))).await?;
    let scrape = cluster.scrape(0);
    for (histogram, count, last) in BUCKETS {
        let buckets = scrape.count(&format!("{histogram}_bucket"));
        require_equal(&format!("the number of buckets of {histogram}"), buckets, count + 1)?;
        scrape.sum(&format!("{histogram}_bucket{{le=\"{last}\"")).ok_or(format!("{histogram} lacks le={last}"))?;
    }
    let entries = cluster.metric(0, "evenkeel_memory_bytes{part=\"entries\"")?;
    require_within("the memory of the Raft log", entries, 100..REQUESTS * 500)?;

    for open in [watches.len() as u64, 0] {
        for (watcher, _) in watches.split_off(open as usize) {
            watcher.cancel().await.must_succeed("a cancellation")?;
        }
        let gauges = [
            ("etcd_debugging_mvcc_watcher_total", open),
            ("etcd_debugging_mvcc_watch_stream_total", open),
            ("etcd_debugging_mvcc_slow_watcher_total", 0),
            ("evenkeel_limit_used{limit=\"watchers_per_stream\"", open.min(1)),
            ("evenkeel_memory_bytes{part=\"watchers\"", open * WATCH_BYTES),
            ("evenkeel_limit{limit=\"bytes_in_flight\"", Capacity::DEFAULT.bytes_in_flight as u64 + open * WATCH_BYTES),
            ("evenkeel_memory_bytes{part=\"buffers\"", 0),
        ];
        cluster.await_metrics(0, &gauges).await?;
    }
    super::top::counts_exactly(side, &cluster).await
}

/// A member with the default settings gets enough writes for two checkpoints within a second. It defers the second checkpoint,
/// writes it without a further entry, and starts from it.
pub async fn write_burst(side: &SideCluster<'_>) -> Result<(), String> {
    const CHECKPOINTS: &str = "evenkeel_checkpoint_duration_seconds_count";
    const WRITERS: u64 = 500;
    let mut cluster = DrillCluster::bootstrap(side, 1, |config| config.wal_segment_bytes = 1 << 20).await?;
    cluster.leader_first().await?;
    let client = &cluster.client(0);
    let before = cluster.metric(0, CHECKPOINTS)?;
    let keys = 21_000 + side.below("keys", 1_000);
    let writer = |first| async move {
        for number in (first..keys).step_by(WRITERS as usize) {
            client.put(format!("{:016x}", number.reverse_bits()), "v", None).await.must_succeed("a put")?;
        }
        Ok::<_, String>(())
    };
    try_join_all((0..WRITERS).map(writer)).await?;
    cluster.sleep(Duration::from_secs(1)).await;
    cluster.require_metrics(0, &[(CHECKPOINTS, before + 1), (PUTS, keys)])?;
    cluster.sleep(Duration::from_secs(3)).await;
    cluster.require_metrics(0, &[(CHECKPOINTS, before + 2)])?;
    let hash = client.hash_kv(0).await.must_succeed("HashKV")?.hash();

    cluster.power_off(0);
    cluster.start(0, |_| {}).await?;
    let client = cluster.client(0);
    let all = cluster.retry("a read", || client.get("", Some(GetOptions::new().with_all_keys()))).await?;
    require_equal("the number of keys after a restart", all.kvs().len() as u64, keys)?;
    require_equal("the hash after a restart", client.hash_kv(0).await.must_succeed("HashKV")?.hash(), hash)?;
    cluster.require_metrics(0, &[(PUTS, 0)])
}

/// Exactly the reads that may visit many keys or bytes wait for each other, and a `RangeStream` has chunks of growing size.
pub async fn expensive_reads(side: &SideCluster<'_>) -> Result<(), String> {
    const LONG_KEYS: u64 = 4_096;
    const LONG_BYTES: u64 = 4 << 20;
    const READS: u64 = 12;
    let cluster =
        DrillCluster::bootstrap(side, 1, |config| (config.value_cache_bytes, config.capacity.long_reads) = (0, 1))
            .await?;
    let client = cluster.client(0);
    let keys = 71 + side.below("keys", 50);
    let size = 2_000 + side.below("size", 2_000);
    let puts = Vec::from_iter((0..keys).map(|number| TxnOp::put(key(number), vec![b'.'; size as usize], None)));
    client.txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;

    let call = Call::read("/etcdserverpb.KV/RangeStream");
    let (requests, mut chunks) = client.channel().stream(&call).await.must_succeed("RangeStream")?;
    requests.send(&all_keys()).must_succeed("RangeStream")?;
    let mut lengths = Vec::new();
    while let Some(chunk) = chunks.message::<pb::RangeStreamResponse>().await.must_succeed("RangeStream")? {
        lengths.push(chunk.range_response.unwrap_or_default().kvs.len() as u64);
    }
    require_equal("the number of keys in each chunk", lengths, vec![10, 20, 40, keys - 70])?;

    // Sorting by value keeps a read busy while the disk responds. The branch that is not taken counts too, and costs nothing.
    cluster.disk(0).set_faults(|faults| faults.slow_read = Some(Duration::from_millis(10)..Duration::from_millis(20)));
    let sorted = GetOptions::new().with_range(key(2)).with_sort(SortTarget::Value, SortOrder::Descend);
    let key_bytes = key(0).len() as u64;
    let mut waits = 0;
    for _ in 0..READS {
        let ranges = side.below("ranges", 100);
        let limit = side.below("limit", 2) * side.below("limit", keys);
        let all = GetOptions::new().with_all_keys().with_limit(limit as i64);
        let visited = if limit == 0 { keys } else { limit };
        let (options, visited, row_bytes) = match side.below("result", 5) {
            0 => (all.with_count_only(), 0, 0),
            1 | 2 => (all.with_keys_only(), visited, key_bytes),
            _ => (all, visited, key_bytes + size),
        };
        let txn = Txn::new().and_then([TxnOp::get(key(0), Some(sorted.clone()))]);
        let txn = txn.or_else(vec![TxnOp::get("", Some(options)); ranges as usize]);
        try_join_all([client.txn(txn.clone()), client.txn(txn)]).await.must_succeed("a read")?;
        let rows = 2 + ranges * visited;
        let bytes = 2 * (key_bytes + size) + ranges * visited * row_bytes;
        waits += u64::from(LONG_KEYS < rows || LONG_BYTES < bytes);
        let what = format!("the number of waits after two reads of {rows} keys and {bytes} bytes");
        require_equal(&what, cluster.metrics(0).limits.long_reads.reached.get(), waits)?;
    }
    require_equal("the number of running long reads", cluster.metrics(0).limits.long_reads.used.get(), 0)
}

/// Automatic compaction keeps at least the configured history, and at most one interval more.
pub async fn growing_history(side: &SideCluster<'_>) -> Result<(), String> {
    const INTERVAL: Duration = Duration::from_secs(1);
    /// The number of writes in an interval.
    const WRITES: u32 = 10;
    let count = 5 + side.below("count", 10) as i64;
    let modes = [
        (CompactionRetention::Time(INTERVAL), WRITES.into()),
        (CompactionRetention::Revisions { count, every: INTERVAL }, count),
    ];
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    for (retention, kept) in modes {
        cluster.power_off(0);
        cluster.start(0, |config| config.auto_compaction = Some(retention)).await?;
        let mut compactions = BTreeSet::new();
        for number in 0..6 * WRITES {
            cluster.write(0, 0..1).await?;
            if 3 * WRITES <= number {
                let facts = cluster.facts(0);
                let what = format!("the number of revisions that {retention:?} keeps");
                compactions.insert(facts.compact_revision);
                require_within(
                    &what,
                    facts.current_revision - facts.compact_revision,
                    kept - 1..=kept + i64::from(WRITES) + 3,
                )?;
            }
            cluster.sleep(INTERVAL / WRITES).await;
        }
        require_within("the number of compact revisions in three intervals", compactions.len(), 3..=5)?;
    }
    Ok(())
}

/// Values that were just written or read need no disk access. The cache keeps its size, and writes do not evict what is being read.
pub async fn repeated_reads(side: &SideCluster<'_>) -> Result<(), String> {
    const CACHE_BYTES: u64 = 256 << 10;
    const SLOW: Duration = Duration::from_millis(50);
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.value_cache_bytes = CACHE_BYTES as usize).await?;
    let client = &cluster.client(0);
    let size = 3_000 + side.below("size", 5_000);
    let cluster = &cluster;
    let keys = 2 * CACHE_BYTES / size;
    let write = |numbers: std::ops::Range<u64>| async move {
        let puts = numbers.map(|number| client.put(key(number), vec![number as u8; size as usize], None));
        try_join_all(puts).await.must_succeed("a put")
    };
    let require_cached = |what: &'static str, number: u64, expected: bool| async move {
        let began = cluster.now();
        client.get(key(number), None).await.must_succeed("a read")?;
        require_equal(&format!("whether {what} is cached"), cluster.now() - began < SLOW, expected)
    };
    cluster.disk(0).set_faults(|faults| faults.slow_read = Some(SLOW..2 * SLOW));
    write(0..keys).await?;
    for number in keys..keys + 3 {
        write(number..number + 1).await?;
    }
    for number in keys..keys + 3 {
        require_cached("a new value", number, true).await?;
    }
    require_cached("an old value", 0, false).await?;
    write(keys..2 * keys).await?;
    require_cached("a value that was read before many writes", 0, true).await?;
    for number in 1..keys {
        require_cached("an old value", number, false).await?;
    }
    require_cached("a value that was read recently", keys * 3 / 4, true).await?;
    require_cached("a value that was read long ago", 1, false).await?;
    let used = cluster.metric(0, "evenkeel_memory_bytes{part=\"values\"")?;
    require_within("the memory of a full cache", used, CACHE_BYTES * 3 / 4..=CACHE_BYTES * 9 / 8)
}

/// Large values are cached only once a range is repeated. That cache keeps its size, and never serves an overwritten value.
pub async fn repeated_ranges(side: &SideCluster<'_>) -> Result<(), String> {
    const CACHE_BYTES: u64 = 4 << 10;
    const HOT_BYTES: u64 = 32 * CACHE_BYTES;
    const SLOW: Duration = Duration::from_millis(50);
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.value_cache_bytes = CACHE_BYTES as usize).await?;
    let client = &cluster.client(0);
    let size = 3_000 + side.below("size", 5_000);
    let cluster = &cluster;
    let keys = 3 * HOT_BYTES / size;
    let all = |round: u64| BTreeMap::from_iter((0..keys).map(|n| (key(n), vec![(round + n) as u8; size as usize])));
    // A row's lease follows its value in the response, also where a batch of values ends.
    let leases = [client.lease_grant(1_000, None).await.must_succeed("`lease grant`")?.id(), 0, 0];
    let all = |round| all(round).into_iter().zip(leases.into_iter().cycle());
    let put = |((key, value), lease)| client.put(key, value, Some(PutOptions::new().with_lease(lease)));
    let write = |round| try_join_all(all(round).map(put));
    let read = |round| async move {
        let found = client.get("", Some(GetOptions::new().with_all_keys())).await.must_succeed("a range")?;
        let expected = all(round).map(|((_, value), lease)| (value, lease));
        let is_right = found.kvs().iter().map(|kv| (kv.value().to_vec(), kv.lease())).eq(expected);
        require_equal("whether a range has the newest values and leases", is_right, true)?;
        cluster.metric(0, "evenkeel_memory_bytes{part=\"values\"")
    };
    write(0).await.must_succeed("a put")?;
    require_within("the cache's memory after one range", read(0).await?, 0..=HOT_BYTES / 4)?;
    let used = read(0).await?;
    require_within("the cache's memory after two ranges", used, HOT_BYTES / 2..=HOT_BYTES + CACHE_BYTES)?;
    read(0).await?;
    cluster.disk(0).set_faults(|faults| faults.slow_read = Some(SLOW..2 * SLOW));
    let mut hit_bytes = 0;
    for number in 0..keys {
        let began = cluster.now();
        client.get(key(number), None).await.must_succeed("a read")?;
        hit_bytes += if cluster.now() - began < SLOW { size } else { 0 };
    }
    require_within("the bytes that need no disk access", hit_bytes, used * 3 / 4..=HOT_BYTES)?;
    cluster.disk(0).set_faults(|faults| faults.slow_read = None);
    write(1).await.must_succeed("a put")?;
    read(1).await.map(drop)
}
