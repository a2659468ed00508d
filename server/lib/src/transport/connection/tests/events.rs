//! Tests of watch event delivery, through the fast path and through the streams.

use evenkeel_http2::{ErrorCode, StreamId};
use evenkeel_proto::etcdserverpb as pb;

use super::bench::{Bench, Client, WIDE, create, key, put};

fn of_key(number: usize) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key(number), ..Default::default() }
}

/// The versions in the responses up to that with this one.
async fn versions(client: &mut Client, stream: StreamId, last: i64) -> Vec<i64> {
    let mut versions = Vec::new();
    while versions.last() != Some(&last) {
        versions.extend(client.next(stream).await.events.into_iter().map(|event| event.kv.unwrap().version));
    }
    versions
}

#[tokio::test]
async fn events_keep_their_order_between_the_feed_and_their_stream() {
    let bench = Bench::start(|_| {}).await;
    let mut writer = bench.connect(WIDE);
    let mut quick = bench.connect(WIDE);
    let mut slow = bench.connect(200);
    let with_prev = pb::WatchCreateRequest { prev_kv: true, ..of_key(1) };
    let streams = [quick.watch(of_key(1)).await, quick.watch(with_prev).await, slow.watch(of_key(1)).await];
    // The feed takes the small ones, while a window is open.
    for bytes in [10, 100_000, 10, 10, 20_000, 20_000, 10].repeat(5) {
        writer.call::<()>("KV/Put", put(1, bytes)).await;
    }
    slow.http2.grant(streams[2], WIDE as usize);
    let all = Vec::from_iter(1..=35);
    assert_eq!(versions(&mut quick, streams[0], 35).await, all);
    assert_eq!(versions(&mut quick, streams[1], 35).await, all);
    assert_eq!(versions(&mut slow, streams[2], 35).await, all);
    assert_eq!(bench.rig.context.metrics.events.get(), 3 * 35);
}

#[tokio::test]
async fn a_watcher_that_was_fed_is_told_of_no_progress_and_a_quiet_one_is() {
    let bench = Bench::start(|_| {}).await;
    let mut client = bench.connect(WIDE);
    let told = |number| pb::WatchCreateRequest { progress_notify: true, ..of_key(number) };
    let stream = client.watch(told(1)).await;
    client.say(stream, &create(told(2)), false);
    assert_eq!(client.next(stream).await.watch_id, 1);
    client.call::<()>("KV/Put", put(1, 10)).await;
    assert_eq!(client.next(stream).await.events.len(), 1);
    for quiet in [&[1][..], &[0, 1]] {
        bench.pass(700);
        for watch_id in quiet {
            let progress = client.next(stream).await;
            assert_eq!(
                (progress.watch_id, progress.events.len(), progress.header.unwrap().revision),
                (*watch_id, 0, 2)
            );
        }
    }
}

#[tokio::test]
async fn streams_that_take_all_the_room_and_are_not_read_are_reset_for_the_sake_of_the_others() {
    // Room for 2,000 bytes beside the largest response.
    let bench = Bench::start(|config| config.capacity.bytes_per_connection = 16_000).await;
    let mut writer = bench.connect(WIDE);
    let mut client = bench.connect(200);
    let unread = [client.watch(of_key(1)).await, client.watch(of_key(1)).await];
    let read = client.watch(of_key(2)).await;
    writer.call::<()>("KV/Put", put(1, 5_000)).await;
    client.until(|answers| unread.iter().all(|stream| !answers[stream].body.is_empty())).await;
    writer.call::<()>("KV/Put", put(2, 10)).await;
    // The first review begins the measurement.
    for seconds in [0, 1, 3] {
        bench.pass(seconds);
        client.call::<()>("KV/Range", super::bench::list(0)).await;
        assert!(client.answers.values().all(|answer| answer.end.is_none() && !answer.has_message()));
    }
    bench.pass(1);
    assert_eq!(client.next(read).await.events.len(), 1);
    let resets = unread.iter().filter(|stream| client.answers[stream].end == Some(Err(ErrorCode::InternalError)));
    assert_eq!(resets.count(), 1, "no more than it takes");
}

#[tokio::test]
async fn connections_with_many_calls_take_turns_and_all_are_served() {
    // More of them than may be ready at a time.
    let bench = Bench::start(|_| {}).await;
    let mut clients = Vec::from_iter((0..12).map(|_| bench.connect(WIDE)));
    for client in &mut clients {
        (0..300).for_each(|_| _ = client.ask("Watch/Watch", || create(of_key(1))));
        client.until(|answers| answers.values().all(|answer| answer.has_message())).await;
        client.answers.values_mut().for_each(|answer| answer.body.clear());
    }
    let places = bench.full_turns();
    let taken = places.acquire_many(places.available_permits() as u32).await.unwrap();
    bench.connect(WIDE).call::<()>("KV/Put", put(1, 10)).await;
    assert_eq!(bench.rig.context.metrics.events.get(), 0, "they wait, and a connection with few calls does not");
    drop(taken);
    for client in &mut clients {
        client.until(|answers| answers.values().all(|answer| answer.has_message())).await;
    }
}
