//! Tests of large range responses, which are built incrementally or sent in parts.

use evenkeel_http2::StreamId;
use evenkeel_mvcc::Response;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::thresholds;

use super::bench::{Answer, Bench, Client, WIDE, key, list, put};
use crate::state::lookup::NoValues;
use crate::state::{from_wire, to_wire};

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
    let bench = Bench::start(|_| {}).await;
    let keys = 2 * thresholds::ROWS_PER_TURN.get() + 2;
    let mut client = bench.connect(WIDE);
    for numbers in Vec::from_iter(0..keys).chunks(100) {
        let puts = numbers.iter().map(|number| pb::request_op::Request::RequestPut(put(*number, 8)));
        let success = puts.map(|put| pb::RequestOp { request: Some(put) }).collect();
        client.call::<()>("KV/Txn", pb::TxnRequest { success, ..Default::default() }).await;
    }
    for rows in [
        thresholds::ROWS_PER_TURN.get() - 1,
        thresholds::ROWS_PER_TURN.get(),
        thresholds::ROWS_PER_TURN.get() + 1,
        2 * thresholds::ROWS_PER_TURN.get(),
        keys,
    ] {
        let listed: pb::RangeResponse =
            client.call("KV/Range", pb::RangeRequest { limit: rows as i64, ..list(keys) }).await;
        assert!(listed.kvs.into_iter().map(|kv| kv.key).eq((0..rows).map(key)), "{rows} rows");
        assert_eq!((listed.count, listed.more), (keys as i64, rows < keys));
    }
}

#[tokio::test]
async fn a_list_that_has_begun_outlives_the_compaction_of_all_its_keys() {
    let (bench, mut writer) = filled().await;
    let idle = bench.rig.context.metrics.limits.bytes_in_flight.used.get();
    let (mut reader, stream) = begun(&bench).await;
    assert_eq!(forget_all(&bench, &mut writer).await, 1);
    let held = bench.rig.context.metrics.limits.bytes_in_flight.used.get() - idle;
    assert!(held < (KEYS * VALUE_BYTES / 3) as i64, "it is made as it is taken, and {held} bytes are too many");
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
    assert_padded(reader.end(stream).await, "14");
}

/// The message is whole and well formed, so that Go's gRPC goes on to the status.
fn assert_padded(mut answer: Answer, status: &str) {
    assert_eq!(answer.end, Some(Ok(status.into())));
    assert!(answer.message::<pb::RangeResponse>().kvs.len() < KEYS && answer.body.is_empty());
}

#[tokio::test]
async fn a_deadline_in_the_middle_of_a_message_completes_the_message_before_the_status() {
    let (bench, _writer) = filled().await;
    let mut reader = bench.connect(100);
    reader.call::<()>("KV/Range", list(0)).await;
    let stream = reader.ask_with("KV/Range", &[("grpc-timeout", "5S")], || list(KEYS));
    reader.until(|answers| !answers[&stream].body.is_empty()).await;
    bench.pass(5);
    reader.call::<()>("KV/Range", list(0)).await;
    reader.http2.grant(stream, WIDE as usize);
    assert_padded(reader.end(stream).await, "4");
}

/// Each kind of operation, with more bytes than a response that is built at once.
fn large_txn() -> pb::TxnRequest {
    use pb::request_op::Request::*;
    let ops =
        |requests: Vec<_>| Vec::from_iter(requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }));
    let sorted = pb::RangeRequest { sort_order: pb::range_request::SortOrder::Descend.into(), limit: 30, ..list(KEYS) };
    let delete = pb::DeleteRangeRequest { key: key(100), range_end: key(KEYS), prev_kv: true };
    let nested =
        pb::TxnRequest { success: ops(vec![RequestRange(list(0)), RequestDeleteRange(delete)]), ..Default::default() };
    let put = pb::PutRequest { prev_kv: true, ..put(1, 5) };
    pb::TxnRequest {
        success: ops(vec![RequestRange(sorted), RequestPut(put), RequestTxn(nested), RequestRange(list(20))]),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_transaction_in_parts_has_the_bytes_of_the_generated_message() {
    let (bench, mut client) = filled().await;
    let command = from_wire::txn(&large_txn(), &from_wire::unplaced).unwrap();
    let Ok(Ok(Response::Txn { succeeded, mut responses })) = bench.rig.shared.view().read_only_txn(&command, &NoValues)
    else {
        panic!()
    };
    let mut sent: pb::TxnResponse = client.call("KV/Txn", large_txn()).await;
    // The last range shows the new value, which has no place in the log before the entry is applied.
    assert!(responses.pop().is_some() && sent.responses.pop().is_some());
    assert_eq!(sent, to_wire::txn(succeeded, &responses, sent.header, &bench.rig.shared).await.unwrap());
}

#[tokio::test]
async fn a_transaction_that_fails_in_the_middle_of_its_message_is_padded_at_every_level() {
    let (bench, _writer) = filled().await;
    let mut reader = bench.connect(100);
    reader.call::<()>("KV/Range", list(0)).await;
    let stream = reader.ask_with("KV/Txn", &[("grpc-timeout", "5S")], large_txn);
    reader.until(|answers| !answers[&stream].body.is_empty()).await;
    bench.pass(5);
    reader.call::<()>("KV/Range", list(0)).await;
    reader.http2.grant(stream, WIDE as usize);
    let mut answer = reader.end(stream).await;
    assert_eq!((answer.message::<pb::TxnResponse>().responses.len(), answer.end), (4, Some(Ok("4".into()))));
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
    let mut writer = bench.connect(WIDE);
    let mut client = bench.connect(200);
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

#[tokio::test]
async fn a_graceful_shutdown_waits_for_the_output_that_tls_still_holds() {
    let bench = Bench::start(|_| {}).await;
    bench.connect(WIDE).call::<()>("KV/Put", put(0, 100_000)).await;
    // Like TLS, the buffer accepts more than the socket does.
    let (socket, theirs) = tokio::io::duplex(1 << 10);
    let mut reader = bench.connect_over(socket, tokio::io::BufWriter::with_capacity(1 << 20, theirs), WIDE);
    let stream = reader.ask("KV/Range", || list(1));
    reader.until(|answers| !answers[&stream].body.is_empty()).await;
    bench.shut_down();
    for _ in 0..4 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        bench.pass(1);
    }
    assert!(reader.end(stream).await.has_message());
}
