//! Tests of how a stalled stream ends, on a connection that other calls use too.

use std::time::Duration;

use evenkeel_http2::ErrorCode;
use evenkeel_proto::etcdserverpb as pb;

use super::bench::{Answer, Bench, Client, WIDE, create, key, list, put};

const UNAVAILABLE: &str = "14";
const BUDGET: usize = 1 << 20;

/// Starts a call that has a large response. Once the client has received `window` bytes of it, memory becomes short.
/// Returns what the client has received when the stream ends. Another watch on the connection must not be affected.
async fn stall<Q: prost::Message>(name: &str, request: Q, window: usize) -> Answer {
    let bench = Bench::start(|config| config.capacity.bytes_in_flight = BUDGET).await;
    let mut writer = bench.connect(WIDE);
    let mut client = bench.connect(0);
    writer.call::<()>("KV/Put", put(1, 20_000)).await;
    let other = client.ask("Watch/Watch", || create(pb::WatchCreateRequest { key: key(2), ..Default::default() }));
    client.http2.grant(other, 1 << 20);
    assert!(client.next(other).await.created);

    let stalled = client.ask(name, || request);
    client.http2.grant(stalled, window);
    client.until(|answers| answers[&stalled].body.len() == window).await;
    let _all = bench.rig.context.budget.account().charge(BUDGET);
    for _ in 0..100 {
        if client.answers[&stalled].end.is_none() {
            bench.pass(1);
            round_trip(&mut client).await;
        }
    }
    writer.call::<()>("KV/Put", put(2, 10)).await;
    assert_eq!(client.next(other).await.events.len(), 1);
    client.answers.remove(&stalled).expect("the stream was opened")
}

async fn round_trip(client: &mut Client) {
    client.call::<()>("KV/Range", list(0)).await;
}

fn from_the_start() -> pb::WatchRequest {
    create(pb::WatchCreateRequest { key: key(1), start_revision: 1, ..Default::default() })
}

#[tokio::test]
async fn a_call_that_stalls_inside_a_message_is_reset_and_can_be_retried_if_it_is_a_unary_read() {
    for (name, code) in [("KV/Range", ErrorCode::RefusedStream), ("KV/RangeStream", ErrorCode::EnhanceYourCalm)] {
        for window in [3, 1_000] {
            assert_eq!(stall(name, list(2), window).await.end, Some(Err(code)), "{name}");
        }
    }
}

#[tokio::test]
async fn a_call_that_stalls_before_a_message_gets_its_status() {
    for name in ["KV/Range", "KV/RangeStream"] {
        assert_eq!(stall(name, list(2), 0).await.end, Some(Ok(UNAVAILABLE.to_owned())), "{name}");
    }
}

#[tokio::test]
async fn a_stalled_watch_ends_with_a_status_after_which_clients_resume_it() {
    let mut inside = stall("Watch/Watch", from_the_start(), 1_000).await;
    assert_eq!(inside.end, Some(Err(ErrorCode::InternalError)));
    assert!(inside.message::<pb::WatchResponse>().created);
    let created_bytes = 1_000 - inside.body.len();
    assert_eq!(stall("Watch/Watch", from_the_start(), created_bytes).await.end, Some(Ok(UNAVAILABLE.to_owned())));
}

#[tokio::test]
async fn a_new_call_overtakes_a_long_queue_of_unread_responses() {
    let bench = Bench::start(|config| config.capacity.bytes_in_flight = 32 * BUDGET).await;
    bench.connect(WIDE).call::<()>("KV/Put", put(1, 1_000_000)).await;
    let mut clients = Vec::from_iter([0; 70].into_iter().chain([WIDE]).map(|window| bench.connect(window)));
    for client in &mut clients {
        client.ask("KV/Range", || list(2));
        round_trip(client).await;
    }
    // The pool holds seven responses, so in the order of arrival the last client would wait for 40 s.
    for _ in 0..5 * 4 {
        bench.clock.pass(Duration::from_millis(250));
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        round_trip(clients.last_mut().unwrap()).await;
    }
    let mut reader = clients.pop().unwrap();
    let stream = *reader.answers.keys().next().unwrap();
    assert_eq!(reader.end(stream).await.message::<pb::RangeResponse>().kvs.len(), 1);
}
