//! Large lists, which are made in turns or come in parts.

use evenkeel_http2::StreamId;
use evenkeel_proto::etcdserverpb as pb;

use super::bench::{Bench, Client, WIDE, key, list, put};
use crate::state::rows::ROWS_PER_TURN;

const KEYS: usize = 200;
const VALUE_BYTES: usize = 1_000;
const PART_BYTES: usize = 10_000;

/// A member with keys in many segments, none of whose values is in memory.
async fn filled() -> (Bench, Client) {
    let bench = Bench::start(|config| {
        (config.limits.whole_list_bytes, config.value_cache_bytes) = (PART_BYTES, 0);
        (config.wal_segment_bytes, config.snapshot_count, config.snapshot_catchup_entries) = (32 << 10, 10, 0);
    });
    let bench = bench.await;
    let mut writer = bench.connect(WIDE);
    for number in 0..KEYS {
        writer.call::<()>("KV/Put", put(number, VALUE_BYTES)).await;
    }
    (bench, writer)
}

/// A list of which the client has taken a little.
async fn begun(bench: &Bench) -> (Client, StreamId) {
    let mut reader = bench.connect(100);
    reader.call::<()>("KV/Range", list(0)).await;
    let stream = reader.ask("KV/Range", || list(KEYS));
    reader.until(|answers| !answers[&stream].body.is_empty()).await;
    (reader, stream)
}

/// Deletes and compacts all, and writes on until later segments have come and gone. Gives the oldest that is left.
async fn forget_all(bench: &Bench, writer: &mut Client) -> u32 {
    writer
        .call::<()>("KV/DeleteRange", pb::DeleteRangeRequest { key: key(0), range_end: key(KEYS), prev_kv: false })
        .await;
    let segments = || Vec::from_iter(bench.rig.shared.values().log().segments().iter().map(|used| used.segment));
    let later = segments().last().expect("there is one") + 1;
    while segments().contains(&later) || segments().last() < Some(&later) {
        let written: pb::PutResponse = writer.call("KV/Put", put(KEYS, VALUE_BYTES)).await;
        let revision = written.header.unwrap().revision;
        writer.call::<()>("KV/Compact", pb::CompactionRequest { revision, physical: true }).await;
    }
    segments()[0]
}

fn assert_whole(listed: &pb::RangeResponse, rows: usize) {
    let expected = (0..rows).map(|number| put(number, VALUE_BYTES)).map(|put| (put.key, put.value));
    assert!(listed.kvs.iter().map(|kv| (kv.key.clone(), kv.value.clone())).eq(expected));
    assert_eq!((listed.count, listed.more), (KEYS as i64, rows < KEYS));
    assert_eq!(listed.header.unwrap().revision, KEYS as i64 + 1);
}

#[tokio::test]
async fn a_list_in_parts_is_the_same_list() {
    let (_bench, mut client) = filled().await;
    for limit in [1, 9, 10, 11, 150, KEYS] {
        assert_whole(&client.call("KV/Range", pb::RangeRequest { limit: limit as i64, ..list(KEYS) }).await, limit);
    }
}

#[tokio::test]
async fn a_whole_list_has_each_row_once_wherever_its_turns_end() {
    let (bench, keys) = (Bench::start(|_| {}).await, 2 * ROWS_PER_TURN + 2);
    let mut client = bench.connect(WIDE);
    for numbers in Vec::from_iter(0..keys).chunks(100) {
        let puts = numbers.iter().map(|number| pb::request_op::Request::RequestPut(put(*number, 8)));
        let success = puts.map(|put| pb::RequestOp { request: Some(put) }).collect();
        client.call::<()>("KV/Txn", pb::TxnRequest { success, ..Default::default() }).await;
    }
    for rows in [ROWS_PER_TURN - 1, ROWS_PER_TURN, ROWS_PER_TURN + 1, 2 * ROWS_PER_TURN, keys] {
        let listed: pb::RangeResponse =
            client.call("KV/Range", pb::RangeRequest { limit: rows as i64, ..list(keys) }).await;
        assert!(listed.kvs.into_iter().map(|kv| kv.key).eq((0..rows).map(key)), "{rows} rows");
        assert_eq!((listed.count, listed.more), (keys as i64, rows < keys));
    }
}

#[tokio::test]
async fn a_list_that_has_begun_outlives_the_compaction_of_all_its_keys() {
    let (bench, mut writer) = filled().await;
    let (mut reader, stream) = begun(&bench).await;
    assert_eq!(forget_all(&bench, &mut writer).await, 1);
    assert!(
        bench.rig.context.metrics.limits.bytes_in_flight.used.get() < 2 * PART_BYTES as i64,
        "it is made as it is taken"
    );
    reader.http2.grant(stream, WIDE as usize);
    assert_whole(&reader.end(stream).await.message(), KEYS);
    assert!(1 < forget_all(&bench, &mut writer).await, "then its segments go");
}

#[tokio::test]
async fn a_client_that_takes_nothing_for_a_minute_keeps_no_segment_and_gets_an_error() {
    let (bench, mut writer) = filled().await;
    let (mut reader, stream) = begun(&bench).await;
    assert_eq!(forget_all(&bench, &mut writer).await, 1);
    bench.pass(60);
    assert!(1 < forget_all(&bench, &mut writer).await);
    reader.http2.grant(stream, WIDE as usize);
    let answer = reader.end(stream).await;
    assert_eq!((answer.has_message(), answer.end), (false, Some(Ok("14".into()))));
}

#[tokio::test]
async fn a_client_that_is_slow_keeps_no_segment_either_and_gets_all() {
    let (bench, mut writer) = filled().await;
    let (mut reader, stream) = begun(&bench).await;
    for taken in 1..=3 {
        assert_eq!(forget_all(&bench, &mut writer).await, 1);
        bench.pass(25);
        reader.http2.grant(stream, 2 * PART_BYTES);
        reader.until(|answers| taken * 2 * PART_BYTES <= answers[&stream].body.len()).await;
    }
    assert!(1 < forget_all(&bench, &mut writer).await);
    reader.http2.grant(stream, WIDE as usize);
    assert_whole(&reader.end(stream).await.message(), KEYS);
}

#[tokio::test]
async fn lists_and_watches_of_one_connection_do_not_wait_for_each_other() {
    let bench = Bench::start(|config| {
        // Room for 2,000 bytes of responses beside the largest.
        (config.limits.whole_list_bytes, config.capacity.bytes_per_connection) = (PART_BYTES, 16_000);
    });
    let bench = bench.await;
    let (mut writer, mut client) = (bench.connect(WIDE), bench.connect(200));
    for number in 0..KEYS {
        writer.call::<()>("KV/Put", put(number, VALUE_BYTES)).await;
    }
    let of_last = || pb::WatchCreateRequest { key: key(KEYS), ..Default::default() };
    let watches = [client.watch(of_last()).await, client.watch(of_last()).await];
    let lists = [(); 2].map(|()| client.ask("KV/Range", || list(KEYS)));
    client.until(|answers| lists.iter().all(|stream| 100 < answers[stream].body.len())).await;
    // Beside the unread lists an event comes, and so does the answer about one key, however it is asked for.
    writer.call::<()>("KV/Put", put(KEYS, 5_000)).await;
    client.until(|answers| watches.iter().all(|stream| !answers[stream].body.is_empty())).await;
    client.call::<()>("KV/Range", pb::RangeRequest { key: key(0), min_mod_revision: 1, ..Default::default() }).await;
    // Beside the unread events the lists end.
    lists.iter().for_each(|stream| client.http2.grant(*stream, WIDE as usize));
    for stream in lists {
        assert_whole(&client.end(stream).await.message(), KEYS);
    }
}
