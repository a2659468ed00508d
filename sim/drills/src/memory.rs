//! Drills with slow clients. The `resources` check compares the memory budget with the member's own counters. These drills
//! compare those counters with the bytes that the member is known to hold.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel_client::{CompactionOptions, Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp, WatchOptions};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::nemesis::misbehave::all_keys;
use evenkeel_sim_engine::nemesis::misbehave::frames::{CLOSED, END_STREAM, data, grpc_message, number};
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use prost::Message;
use tonic::Code;

use super::cluster::{DrillCluster, key};
use super::slow_client::{REACTION, SlowClient, get, watch};
use super::{MustSucceed, require_equal, require_within};

/// A connection has shrunk its buffers after this time.
const IDLE: Duration = Duration::from_secs(11);
/// The most memory that the idle connections of a drill may hold.
const IDLE_BYTES: u64 = 80 << 10;
/// The most memory that a call may need in addition to its messages.
const CALL_BYTES: u64 = 8 << 10;

/// Returns the used part of the memory budget after `delay`.
async fn used_after(cluster: &DrillCluster<'_>, delay: Duration) -> u64 {
    cluster.sleep(delay).await;
    cluster.metrics(0).limits.bytes_in_flight.used.get() as u64
}

/// Unread responses count against the budget, stay within their connection's allowance, and free their memory once they are read.
/// A response that is built in parts keeps its values while they are compacted and their segments become unused.
pub async fn unread_responses(side: &SideCluster<'_>) -> Result<(), String> {
    const ALLOWANCE: u64 = 256 << 10;
    const PART: u64 = 128 << 10;
    const KEYS: u64 = 48;
    let flags = |config: &mut Config| {
        config.capacity.bytes_per_connection = 16 * ALLOWANCE as usize;
        (config.snapshot_count, config.value_cache_bytes, config.limits.whole_list_bytes) = (5, 0, PART as usize);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    let size = 30_000 + side.below("size", 30_000);
    let value = |number: u64| vec![number as u8; size as usize];
    for number in 0..KEYS {
        client.put(key(number), value(number), None).await.must_succeed("a put")?;
    }
    require_within("the memory of an idle connection", used_after(&cluster, IDLE).await, ..IDLE_BYTES)?;

    let mut reader = SlowClient::connect(&cluster, 0).await?;
    for number in 0..KEYS {
        reader.call("KV/Range", &get(&key(number))).await?;
    }
    // The calls that wait hold about half of `CALL_BYTES` each.
    let held = ALLOWANCE - size + KEYS * CALL_BYTES / 3..2 * ALLOWANCE + KEYS * CALL_BYTES + IDLE_BYTES;
    require_within("the memory of unread responses", used_after(&cluster, REACTION).await, held)?;
    require_within("the reserved memory", cluster.resource(0, "reserved_bytes") as u64, size..2 * ALLOWANCE)?;
    for (number, stream) in (0..).zip(reader.read().await?) {
        let kvs = stream.response::<pb::RangeResponse>()?.kvs;
        require_equal("the number of right values", kvs.iter().filter(|kv| kv.value == value(number)).count(), 1)?;
    }
    require_within("the memory after all responses are read", used_after(&cluster, IDLE).await, ..IDLE_BYTES)?;

    let mut deleter = SlowClient::connect(&cluster, 0).await?;
    let delete = pb::DeleteRangeRequest { key: key(0).into(), range_end: key(KEYS).into(), prev_kv: true };
    deleter.call("KV/DeleteRange", &delete).await?;
    cluster.sleep(REACTION).await;
    // Two parts are built ahead, and each ends with the row that fills it.
    let parts = PART..3 * (PART + size);
    require_within("the memory of a response in parts", cluster.resource(0, "reserved_bytes") as u64, parts)?;
    cluster.write(0, 0..1).await?;
    client
        .compact(KEYS as i64 + 3, Some(CompactionOptions::new().with_physical()))
        .await
        .must_succeed("a compaction")?;
    cluster.write(0, 0..30).await?;
    cluster.sleep(REACTION).await;
    let deleted = deleter.read().await?[0].response::<pb::DeleteRangeResponse>()?.prev_kvs;
    let right = (0..).zip(deleted).filter(|(number, kv)| kv.value == value(*number));
    require_equal("the number of right previous values", right.count() as u64, KEYS)
}

/// Unfinished requests count against the budget, get no more window than they need, and are rejected beyond their connection's
/// limit. Large ones that fill their pool do not delay a request of a smaller size class.
pub async fn unfinished_requests(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 512 << 10;
    let flags = |config: &mut Config| {
        (config.capacity.bytes_per_connection, config.capacity.bytes_in_flight) = (LIMIT as usize, 16 << 20)
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    for size in [4_000 + side.below("size", 4_000), 30_000 + side.below("size", 30_000)] {
        let mut writer = SlowClient::connect(&cluster, 0).await?;
        for _ in 0..2 * LIMIT / size {
            writer.leave_unfinished(size + 1, size).await?;
        }
        let mut streams = writer.read().await?;
        streams.retain(|stream| stream.status != Some(Code::ResourceExhausted));
        let held = streams.len() as u64 * size;
        require_within("the size of the admitted requests", held, LIMIT * 3 / 4..=LIMIT + size)?;
        require_equal(
            "the additional window of small requests",
            streams.iter().map(|stream| stream.window).sum(),
            0_u64,
        )?;
        require_within("the memory of unfinished requests", used_after(&cluster, REACTION).await, held..3 * held)?;
        drop(writer);
        require_within("the memory after the client has left", used_after(&cluster, REACTION).await, ..IDLE_BYTES)?;
    }

    let mut writers = Vec::new();
    for _ in 0..4 {
        let mut writer = SlowClient::connect(&cluster, 0).await?;
        writer.leave_unfinished(1_400_000, 0).await?;
        writers.push(writer);
    }
    cluster.sleep(REACTION).await;
    require_within("the number of requests that wait for memory", cluster.resource(0, "waiting_reservations"), 1..4)?;
    let began = cluster.now();
    let size = 70_000 + side.below("size", 500_000);
    cluster.client(0).put("medium", vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    require_within("the latency of a smaller request", cluster.now() - began, ..5 * REACTION)
}

/// Every kind of large response has a reservation until it is read, and small ones are charged to their connection.
pub async fn unread_kinds(side: &SideCluster<'_>) -> Result<(), String> {
    const WATCH_WINDOW: u32 = 1_000;
    const SMALL_CALLS: u64 = 50;
    const SMALL_BYTES: u64 = 3_500;
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = cluster.client(0);
    let size = 70_000 + side.below("size", 50_000) as usize;
    let lease = client.lease_grant(1_000, None).await.must_succeed("`lease grant`")?.id();
    let leased =
        |number| TxnOp::put(format!("{number}{}", ".".repeat(size / 4)), "", Some(PutOptions::new().with_lease(lease)));
    client.txn(Txn::new().and_then(Vec::from_iter((0..4).map(leased)))).await.must_succeed("a transaction")?;
    let range = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(get("large"))) };
    let requests = [
        ("KV/Range", get("large").encode_to_vec()),
        ("KV/RangeStream", get("large").encode_to_vec()),
        ("KV/Txn", pb::TxnRequest { success: vec![range], ..Default::default() }.encode_to_vec()),
        ("KV/Put", pb::PutRequest { key: "large".into(), prev_kv: true, ..Default::default() }.encode_to_vec()),
        (
            "KV/DeleteRange",
            pb::DeleteRangeRequest { key: "large".into(), prev_kv: true, ..Default::default() }.encode_to_vec(),
        ),
        ("Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: lease, keys: true }.encode_to_vec()),
    ];
    let put = async |size| client.put("large", vec![b'.'; size], None).await.must_succeed("a put");
    let reserved = async || {
        cluster.sleep(REACTION).await;
        cluster.resource(0, "reserved_bytes")
    };
    for (method, request) in requests {
        put(size).await?;
        let mut reader = SlowClient::connect(&cluster, 0).await?;
        reader.send(method, &grpc_message(0, &request)).await?;
        // A reused buffer can be an eighth larger than its contents.
        require_within(&format!("the reservation of an unread {method}"), reserved().await, size * 9 / 8..3 * size)?;
        drop(reader);
        require_equal(&format!("the reservation of an abandoned {method}"), reserved().await, 0)?;
    }

    let mut watcher = SlowClient::connect(&cluster, WATCH_WINDOW).await?;
    watcher.call("Watch/Watch", &watch("large")).await?;
    cluster.sleep(REACTION).await;
    put(size).await?;
    require_within("the reservation of an unread watch response", reserved().await, size..3 * size)?;
    drop(watcher);

    put(SMALL_BYTES as usize).await?;
    let before = used_after(&cluster, IDLE).await;
    let mut reader = SlowClient::connect(&cluster, 0).await?;
    for _ in 0..SMALL_CALLS {
        reader.call("KV/Range", &get("large")).await?;
    }
    let held = before + SMALL_CALLS * SMALL_BYTES..SMALL_CALLS * (SMALL_BYTES + CALL_BYTES) + IDLE_BYTES;
    require_within("the memory of small unread responses", used_after(&cluster, REACTION).await, held)
}

/// A running transaction is charged for each of its operations, and for two copies of the values that it compares and of the
/// rows that it reads.
pub async fn running_transactions(side: &SideCluster<'_>) -> Result<(), String> {
    const OPERATION_BYTES: u64 = 512;
    const RANGES: u64 = 8;
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.value_cache_bytes = 0).await?;
    let client = cluster.client(0);
    let size = 100_000 + side.below("size", 100_000);
    let count = 64 + side.below("count", 64);
    client.put("large", vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    let puts = Vec::from_iter((0..count).map(|number| TxnOp::put(key(number), "", None)));
    client.txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;
    let mut ranges = vec![TxnOp::get(key(0), Some(GetOptions::new().with_range(key(count)))); RANGES as usize];
    ranges.push(TxnOp::delete("k", None));
    let idle = used_after(&cluster, IDLE).await;
    let slow = Some(2 * REACTION..3 * REACTION);
    cluster.disk(0).set_faults(|faults| (faults.slow_sync, faults.slow_read) = (slow.clone(), slow));
    let txns = [
        (Txn::new().and_then(vec![TxnOp::delete("k", None); count as usize]), count * OPERATION_BYTES),
        (Txn::new().when([Compare::value("large", CompareOp::Greater, "a")]), 2 * size),
        (Txn::new().and_then(ranges), RANGES * (OPERATION_BYTES + 2 * count * size_of::<evenkeel_mvcc::Row>() as u64)),
    ];
    for (txn, bytes) in txns {
        let (outcome, used) = tokio::join!(client.txn(txn), used_after(&cluster, REACTION));
        outcome.must_succeed("a transaction")?;
        require_within("the memory of a running transaction", used - idle, bytes..bytes + 2 * CALL_BYTES)?;
    }
    Ok(())
}

/// A client that reads nothing is served until its small responses reach their limit. A long range that it has not read for a
/// minute fails, after a complete message, because gRPC clients would otherwise hide the status.
pub async fn absent_reader(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 384 << 10;
    const KEYS: u64 = 120;
    const RANGES: &str = "etcd_mvcc_range_total";
    let flags = |config: &mut Config| {
        (config.capacity.bytes_per_connection, config.limits.whole_list_bytes) = (16 * LIMIT as usize, 64 << 10);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let size = 3_000 + side.below("size", 500);
    let puts = Vec::from_iter((0..KEYS).map(|number| TxnOp::put(key(number), vec![b'.'; size as usize], None)));
    cluster.client(0).txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;
    let before = cluster.metric(0, RANGES)?;
    let mut reader = SlowClient::connect(&cluster, 0).await?;
    for _ in 0..LIMIT / size + 10 {
        reader.call("KV/Range", &get(&key(0))).await?;
        cluster.sleep(REACTION / 20).await;
    }
    let served = (cluster.metric(0, RANGES)? - before) * size;
    require_within("the size of the unread responses", served, LIMIT * 3 / 4..=LIMIT + size)?;
    drop(reader);

    let mut reader = SlowClient::connect(&cluster, 0).await?;
    reader.call("KV/Range", &all_keys()).await?;
    cluster.sleep(Duration::from_secs(61)).await;
    let range = reader.read().await?.remove(0);
    require_equal("the status of a range that is read too late", range.status, Some(Code::Unavailable))?;
    let (prefix, message) = range.body.split_at_checked(5).ok_or("a long range has no message")?;
    require_equal("the length of its message", message.len(), number(&prefix[1..]) as usize)?;
    pb::RangeResponse::decode(message).map(drop).must_succeed("decoding its message")
}

/// The cache of encoded events fills up, and keeps its limit.
pub async fn large_events(side: &SideCluster<'_>) -> Result<(), String> {
    const CACHE_BYTES: u64 = 8 << 20;
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = cluster.client(0);
    let size = 100_000 + side.below("size", 100_000);
    client.put("large", vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    let options = WatchOptions::new().with_prev_key();
    let (_watcher, mut responses) = client.watch("large", Some(options)).await.must_succeed("a watch")?;
    for _ in 0..CACHE_BYTES / (2 * size) + 4 {
        client.put("large", "", Some(PutOptions::new().with_ignore_value())).await.must_succeed("a put")?;
        cluster.promptly("the wait for an event", responses.message()).await?.ok_or("a watch ends")?;
    }
    let used = cluster.metric(0, "evenkeel_memory_bytes{part=\"events\"")?;
    require_within("the memory of recent events", used, CACHE_BYTES - 3 * size..CACHE_BYTES + size)
}

/// The budget counts the unread responses of administrative calls too. A stream may send at most 2 MiB ahead of its handler.
pub async fn unread_lists(side: &SideCluster<'_>) -> Result<(), String> {
    const ROLES: u64 = 10;
    const CALLS: u64 = 4;
    /// The initial window of a stream, and its largest one.
    const WINDOWS: (u64, u64) = (64 << 10, 2 << 20);
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = cluster.client(0);
    let size = 4_000 + side.below("size", 1_000);
    cluster.leader_first().await?;
    for number in 0..ROLES {
        client.role_add(key(number) + &".".repeat(size as usize)).await.must_succeed("`role add`")?;
    }
    let before = used_after(&cluster, IDLE).await;
    let mut reader = SlowClient::connect(&cluster, 0).await?;
    for _ in 0..CALLS {
        let stream = reader.call("Auth/RoleList", &pb::AuthRoleListRequest {}).await?;
        reader.peer.send([data(stream, END_STREAM, &[])]).await.ok_or(CLOSED)?;
    }
    let held = before + CALLS * ROLES * size..CALLS * (ROLES * size + CALL_BYTES) + IDLE_BYTES;
    require_within("the memory of unread lists of roles", used_after(&cluster, REACTION).await, held)?;

    let mut watcher = SlowClient::connect(&cluster, 0).await?;
    let request = watch(&".".repeat((ROLES * size) as usize));
    watcher.call("Watch/Watch", &request).await?;
    let window = WINDOWS.0 + watcher.read().await?[0].window - request.encoded_len() as u64 - 5;
    require_within("the window of a stream after a large request", window, WINDOWS.1 - WINDOWS.0..=WINDOWS.1)
}
