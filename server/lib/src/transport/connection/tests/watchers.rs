//! Tests of the fixed cost of watchers and watch streams in the memory budget.

use evenkeel_http2::ErrorCode;
use evenkeel_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;

use super::bench::{Bench, WIDE, create, key, list, put};
use crate::config::capacity::Capacity;
use crate::member::budget::Budget;
use crate::metrics::limits::{WATCH_STREAM_BYTES, WATCHER_BYTES};

const RESOURCE_EXHAUSTED: &str = "8";

#[tokio::test]
async fn watchers_that_do_not_fit_are_rejected_while_requests_are_served_and_their_bytes_return() {
    const BUDGET: usize = 2 << 20;
    let bench = Bench::start(|config| config.capacity.bytes_in_flight = BUDGET).await;
    let mut client = bench.connect(WIDE);
    let mut other = bench.connect(WIDE);
    let used = || bench.rig.context.metrics.limits.bytes_in_flight.used.get() as usize;
    let watcher = || pb::WatchCreateRequest { key: key(9), ..Default::default() };
    let stream = client.watch(watcher()).await;
    let mut watchers = 1;
    let rejected = loop {
        client.say(stream, &create(watcher()), false);
        match client.next(stream).await {
            response if response.canceled || BUDGET < watchers * WATCHER_BYTES => break response,
            _ => watchers += 1,
        }
    };
    assert!(rejected.cancel_reason.contains("--max-bytes-in-flight"), "{rejected:?}");
    assert_eq!(watchers, (BUDGET / 4 * 3 - WATCH_STREAM_BYTES) / WATCHER_BYTES);
    assert!((watchers * WATCHER_BYTES..BUDGET).contains(&used()));
    let second = other.ask("Watch/Watch", || create(watcher()));
    assert_eq!(other.end(second).await.end, Some(Ok(RESOURCE_EXHAUSTED.to_owned())));

    for client in [&mut client, &mut other] {
        client.call::<()>("KV/Put", put(1, 200_000)).await;
        assert_eq!(client.call::<pb::RangeResponse>("KV/Range", list(2)).await.kvs[0].value.len(), 200_000);
    }

    let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 });
    client.say(stream, &pb::WatchRequest { request_union: Some(cancel) }, false);
    assert!(client.next(stream).await.canceled);
    client.say(stream, &create(watcher()), false);
    assert!(!client.next(stream).await.canceled, "the canceled watcher has made room");
    let before = used();
    client.http2.reset(stream, ErrorCode::Cancel);
    client.call::<()>("KV/Range", list(0)).await;
    assert!(used() + watchers * WATCHER_BYTES <= before, "{} of {before} bytes remain", used());
    other.watch(watcher()).await;
}

#[tokio::test]
async fn the_default_limits_on_watchers_and_streams_fit_into_the_default_budget() {
    let metrics = Bench::start(|_| {}).await.rig.context.metrics.limits.bytes_in_flight.clone();
    // The defaults under a cgroup's memory limit of 512 MiB.
    let small = Capacity { bytes_in_flight: 128 << 20, watchers: 1 << 16, watch_streams: 1 << 14, ..Capacity::DEFAULT };
    for capacity in [Capacity::DEFAULT, small] {
        let budget = Budget::for_clients(&capacity, metrics.clone());
        let bytes = capacity.watchers * WATCHER_BYTES + capacity.watch_streams * WATCH_STREAM_BYTES;
        let _all = budget.try_charge_watch(bytes).expect("they fit");
        assert!(capacity.bytes_in_flight / 5 < budget.share(), "requests still have memory");
    }
}
