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

async fn taken(bench: &Bench) -> u64 {
    // One that was begun has its turn, and comes to its end.
    tokio::task::yield_now().await;
    while bench.rig.stored.is_writing() {
        tokio::task::yield_now().await;
    }
    bench.rig.context.metrics.checkpoint_duration.get_sample_count()
}

#[tokio::test]
async fn one_that_is_put_off_comes_by_itself_when_the_load_has_ended() {
    let bench = Bench::start(|config| config.snapshot_count = SNAPSHOT_COUNT as u64).await;
    let mut client = bench.connect(WIDE);
    write(&mut client, SNAPSHOT_COUNT, 4).await;
    let first = taken(&bench).await;
    assert!(0 < first);
    write(&mut client, SNAPSHOT_COUNT + BATCH, 1).await;
    assert_eq!(taken(&bench).await, first, "50,000 versions, and no time has passed");
    bench.pass(3);
    let next = async { while taken(&bench).await == first {} };
    tokio::time::timeout(Duration::from_secs(30), next).await.expect("it comes without another entry");
}
