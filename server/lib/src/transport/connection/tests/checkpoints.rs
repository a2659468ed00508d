//! Tests of when checkpoints are written under load.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;

use super::bench::{Bench, Client, WIDE, put};

const SNAPSHOT_COUNT: usize = 10_000;
const BATCH: usize = 100;

/// So many entries with so many puts each.
async fn write(client: &mut Client, entries: usize, puts: usize) {
    let op = |number| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(number, 1))) };
    for _ in 0..entries / BATCH {
        for _ in 0..BATCH {
            client.ask("KV/Txn", || pb::TxnRequest { success: (0..puts).map(op).collect(), ..Default::default() });
        }
        client.until(|answers| answers.values().all(|answer| answer.end.is_some())).await;
        client.answers.clear();
    }
}

/// Waits for the running checkpoint, and returns the number of checkpoints. One second passes, which ends a single pause.
async fn taken(bench: &Bench) -> u64 {
    tokio::task::yield_now().await;
    let ended = futures_util::future::join(bench.rig.stored.lock_newest(), async { bench.pass(1) });
    drop(
        tokio::time::timeout(Duration::from_secs(30), ended)
            .await
            .expect("a checkpoint that is awaited does not pause again"),
    );
    bench.rig.context.metrics.checkpoint_duration.get_sample_count()
}

#[tokio::test]
async fn one_that_is_put_off_comes_by_itself_when_the_load_has_ended() {
    let bench = Bench::start(|config| config.snapshot_count = SNAPSHOT_COUNT as u64).await;
    let mut client = bench.connect(WIDE);
    write(&mut client, SNAPSHOT_COUNT, 4).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(bench.rig.stored.is_writing(), "the checkpoint pauses, because the member has had requests");
    let first = taken(&bench).await;
    assert!(0 < first);
    write(&mut client, SNAPSHOT_COUNT + BATCH, 1).await;
    assert_eq!(taken(&bench).await, first, "50,000 versions, and less than 3 s have passed");
    bench.pass(3);
    let next = async { while taken(&bench).await == first {} };
    tokio::time::timeout(Duration::from_secs(30), next).await.expect("it comes without another entry");
}

#[tokio::test]
async fn a_checkpoint_stops_pausing_before_a_restart_would_exceed_half_of_the_memory_budget() {
    const VALUE_BYTES: usize = 256 << 10;
    let bench = Bench::start(|config| {
        config.snapshot_count = SNAPSHOT_COUNT as u64;
        (config.checkpoint_log_bytes, config.capacity.bytes_in_flight) = (16 << 20, 32 << 20);
    });
    let bench = bench.await;
    let mut client = bench.connect(WIDE);
    for _ in 0..40 {
        client.call::<()>("KV/Put", put(0, VALUE_BYTES)).await;
    }
    write(&mut client, SNAPSHOT_COUNT, 4).await;
    for _ in 0..40 {
        client.call::<()>("KV/Put", put(0, VALUE_BYTES)).await;
    }
    assert!(bench.rig.stored.is_writing());
    bench.pass(1);
    let ended = async {
        while bench.rig.stored.is_writing() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), ended).await.expect("the checkpoint does not pause again");
}
