//! Tests of client requests while members and the connections to them fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use evenkeel_client::raw::Channel;
use evenkeel_client::*;

use super::watches::told;
use super::way::Way;
use super::{Server, connect, insist, millis, options, stored, until};

on_both!(
    calls_go_round_and_outlive_the_leader,
    a_write_whose_answer_is_lost_is_not_repeated,
    a_black_hole_is_left,
    a_sole_endpoint_is_checked_while_a_watch_waits,
    a_member_without_a_leader_is_left,
);

fn with(planted: Mutant) -> ConnectOptions {
    options().with_mutants(Arc::new(move |mutant| mutant == planted))
}

async fn goes_round(client: &Client) {
    until(async || {
        let mut members = BTreeSet::new();
        for _ in 0..3 {
            members.insert(client.get("k", None).await.unwrap().header().unwrap().member_id());
        }
        members.len() == 3
    })
    .await;
}

async fn calls_go_round_and_outlive_the_leader(server: Server) {
    let (mut cluster, all) = server.serving(3).await;
    goes_round(&all).await;
    let last = cluster.endpoints().split_off(2);
    let id = all.at(&last[0]).status().await.unwrap().header().unwrap().member_id();
    until(async || all.move_leader(id).await.is_ok()).await;

    let client = connect(&last, options()).await;
    let (_, mut changes) = client.watch("k", None).await.unwrap();
    client.sync_endpoints().await.unwrap();
    let before = told(&mut changes, 2..=insist(&client, "k").await).await;
    cluster.nodes[2].kill();
    assert!(before <= stored(&client, "k").await.unwrap().mod_revision());
    insist(&client, "k").await;
    told(&mut changes, before + 1..=insist(&client, "k").await).await;

    cluster.nodes[2].start();
    goes_round(&client).await;
}

async fn a_write_whose_answer_is_lost_is_not_repeated(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    for (key, options, times) in
        [("put", options(), 1), ("txn", options(), 1), ("planted", with(Mutant::RepeatsDoubtfulWrite), 2)]
    {
        let way = Way::to(&cluster.nodes[0].endpoint).await;
        let client = connect(&way.urls(), options).await;
        way.state().loses_answers = true;
        let hidden = Txn::new().when([Compare::version(key, CompareOp::Less, 0)]).or_else([TxnOp::put(key, "", None)]);
        let write = async {
            match key {
                "txn" => client.txn(Txn::new().and_then([TxnOp::txn(hidden)])).await.map(drop),
                _ => client.put(key, "", None).await.map(drop),
            }
        };
        let (read, write, ()) = tokio::join!(client.txn(Txn::new().and_then([TxnOp::get(key, None)])), write, async {
            until(async || stored(&direct, key).await.is_some()).await;
            way.cut();
        });
        read.unwrap();
        assert_eq!(write.is_err_and(|error| error.may_have_happened()), times == 1, "{key}");
        assert_eq!(stored(&client, key).await.unwrap().version(), times, "{key}");
    }
}

/// A machine that has restarted resets a connection only when it receives something on it.
async fn a_sole_endpoint_is_checked_while_a_watch_waits(server: Server) {
    let (cluster, _) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options()).await;
    let _watch = client.watch("k", None).await.unwrap();
    for _ in 0..5 {
        let before = way.state().bytes_up;
        until(async || before < way.state().bytes_up).await;
    }
    assert_eq!(way.state().dials, 1);
}

async fn a_black_hole_is_left(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let good = &cluster.nodes[0].endpoint;
    let reader = connect(&way.urls(), options()).await;
    let listener = connect(&way.urls(), options()).await;
    let planted = connect(&way.urls(), with(Mutant::NeverLeavesBlackHole)).await;
    let (_, mut changes) = listener.watch("k", None).await.unwrap();
    way.state().loses_answers = true;
    for client in [&reader, &listener, &planted] {
        client.add_endpoint(good).await.unwrap();
    }
    direct.put("k", "", None).await.unwrap();
    let sound = async {
        tokio::join!(stored(&reader, "k"), told(&mut changes, 2..=2));
        // One that is silent from the start gets nothing either.
        let late = connect(&[way.url.clone(), good.clone()], options()).await;
        for client in [&reader, &late].repeat(4) {
            client.put("k", "", None).await.unwrap();
        }
    };
    tokio::select! {
        biased;
        read = planted.get("k", None) => panic!("the planted bug does nothing: {read:?}"),
        () = sound => {}
    }
}

/// A cluster of its own, with the same empty history, stands for the majority beyond the partition.
async fn a_member_without_a_leader_is_left(server: Server) {
    let ((mut minority, _), (majority, _)) = (server.serving(2).await, server.serving(1).await);
    let bad = minority.endpoints().split_off(1);
    let good = &majority.nodes[0].endpoint;
    let writer = connect(&bad, options()).await;
    let listener = connect(&bad, options()).await;
    let (_, mut changes) = listener.watch("k", None).await.unwrap();
    let stuck = connect(&bad, with(Mutant::StaysOnPartitionedMember)).await;
    let hanging = connect(&bad, with(Mutant::WatchHangsWithoutLeader)).await;
    let (_, mut never) = hanging.watch("k", None).await.unwrap();
    minority.nodes[0].kill();
    until(async || writer.status().await.unwrap().leader() == 0).await;

    let error = writer.at(&bad[0]).put("k", "", None).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)) && error.message() == "etcdserver: no leader", "{error}");
    writer.get("k", Some(GetOptions::new().with_serializable())).await.unwrap();
    let compares = Txn::new().when([Compare::version("k", CompareOp::Equal, 0)]);
    assert_eq!(writer.at(&bad[0]).txn(compares).await.unwrap_err().message(), "etcdserver: no leader");
    let way = Way::to(&bad[0]).await;
    let alone = connect(&way.urls(), options()).await;
    tokio::select! {
        biased;
        read = alone.get("k", None) => panic!("{read:?}"),
        () = until(async || 1 < way.state().dials) => {}
    }
    for client in [&writer, &hanging, &stuck, &listener] {
        client.add_endpoint(good).await.unwrap();
    }
    let sound = async {
        for _ in 0..4 {
            writer.put("k", "", None).await.unwrap();
        }
        told(&mut changes, 2..=5).await;
    };
    tokio::select! {
        biased;
        read = stuck.get("k", None) => panic!("the planted bug does nothing: {read:?}"),
        change = never.message() => panic!("the planted bug does nothing: {change:?}"),
        () = sound => {}
    }
}

#[test]
fn with_one_endpoint_pings_deadlines_and_pauses_bound_the_waiting() {
    super::run(Box::pin(async {
        let (cluster, _) = Server(None).serving(1).await;
        let way = Way::to(&cluster.nodes[0].endpoint).await;
        let pinging = connect(&way.urls(), options().with_keep_alive(millis(50), millis(100))).await;
        let hasty = Client::from(Channel::balanced(&way.urls(), options().with_timeout(millis(200))));
        until(async || hasty.status().await.is_ok()).await;
        way.state().loses_answers = true;
        let (pinged, late) = tokio::join!(pinging.put("k", "", None), hasty.put("k", "", None));
        assert!(matches!(pinged, Err(Error::InDoubt(status)) if status.code() == Code::Unavailable));
        assert!(matches!(late, Err(Error::InDoubt(status)) if status.code() == Code::DeadlineExceeded));

        way.state().is_closed = true;
        way.cut();
        until(async || matches!(hasty.put("k", "", None).await, Err(Error::Unavailable(_)))).await;
        let waiting = Client::from(Channel::balanced(&way.urls(), options()));
        let began = Instant::now();
        let dials = way.state().dials;
        let (put, ()) = tokio::join!(waiting.put("once", "", None), async {
            until(async || dials + 10 <= way.state().dials).await;
            way.state().is_closed = false;
        });
        put.unwrap();
        assert!(millis(100) < began.elapsed());
    }));
}
