//! Tests of sessions, and of the locks and elections that are built on them.

use std::process::Stdio;

use evenkeel_client::*;
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::way::Way;
use super::{Server, connect, next, options, refused, stored, until};
use crate::support::reference;

on_both!(
    a_session_keeps_its_lease_and_tells_when_it_cannot,
    a_lock_has_one_holder_and_forgets_who_gave_up,
    leaders_follow_each_other,
    etcdctl_stands_in_the_same_queues,
);

fn owner(session: &Session) -> Option<LockOptions> {
    Some(LockOptions::new().with_lease(session.lease()))
}

async fn queued(client: &Client, count: i64) {
    until(async || client.get("q/", Some(GetOptions::new().with_prefix())).await.unwrap().count() == count).await;
}

async fn a_session_keeps_its_lease_and_tells_when_it_cannot(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let moving = connect(&way.urls(), options()).await;
    let stranded = connect(&way.urls(), options()).await;
    let mut sessions = Vec::new();
    for (key, client) in [("q/kept", &moving), ("q/revoked", &direct), ("q/cut", &stranded), ("q/dropped", &direct)] {
        let session = client.session(2).await.unwrap();
        direct.put(key, "", Some(PutOptions::new().with_lease(session.lease()))).await.unwrap();
        sessions.push(session);
    }
    sessions.truncate(3);
    way.state().loses_answers = true;
    moving.add_endpoint(&cluster.nodes[0].endpoint).await.unwrap();
    stranded.remove_endpoint(&way.url).await.unwrap();
    direct.lease_revoke(sessions[1].lease()).await.unwrap();

    assert_eq!(sessions[1].lost().await.code(), Code::NotFound);
    assert_eq!(sessions[2].lost().await.code(), Code::DeadlineExceeded);
    tokio::select! {
        biased;
        error = sessions[0].lost() => panic!("{error}"),
        () = queued(&direct, 1) => assert!(stored(&direct, "q/kept").await.is_some()),
    }
    sessions.remove(0).close().await.unwrap();
    assert_eq!(stored(&direct, "q/kept").await, None);
}

async fn a_lock_has_one_holder_and_forgets_who_gave_up(server: Server) {
    let (_cluster, client) = server.serving(1).await;
    client.put("count", [0], None).await.unwrap();
    join_all((0..6).map(async |_| {
        let lock = client.lock("q", None).await.unwrap();
        let count = stored(&client, "count").await.unwrap().value()[0];
        client.put("count", [count + 1], None).await.unwrap();
        client.unlock(lock.key()).await.unwrap();
    }))
    .await;
    assert_eq!(stored(&client, "count").await.unwrap().value(), [6]);

    let first = client.session(600).await.unwrap();
    let second = client.session(600).await.unwrap();
    let held = client.lock("q", owner(&first)).await.unwrap();
    assert_eq!(client.lock("q", owner(&first)).await.unwrap().key(), held.key());
    let give_up = async || {
        tokio::select! {
            biased;
            lock = client.lock("q", owner(&second)) => panic!("{lock:?}"),
            () = queued(&client, 2) => {}
        }
    };
    give_up().await;
    queued(&client, 1).await;

    let third = client.session(600).await.unwrap();
    let waits = client.lock("q", owner(&third));
    let (lock, ()) = tokio::join!(waits, async {
        queued(&client, 2).await;
        third.close().await.unwrap();
    });
    refused(lock, "the lease has ended");

    // Asks again at once: what cleans up after the first time must not take the key of the second.
    give_up().await;
    let (lock, ()) = tokio::try_join!(client.lock("q", owner(&second)), first.close()).unwrap();
    for (lock, is_held) in [(held, false), (lock, true)] {
        assert_eq!(client.txn(Txn::new().when([lock.is_held()])).await.unwrap().succeeded(), is_held);
    }
}

async fn leaders_follow_each_other(server: Server) {
    let (_cluster, client) = server.serving(1).await;
    let first = client.session(60).await.unwrap();
    let second = client.session(60).await.unwrap();
    refused(client.leader("q").await, "election: no leader");
    let mut leaders = client.observe("q").await.unwrap();
    let mut shows = async |value: &str| assert_eq!(next(&mut leaders).await.kv().unwrap().value_str().unwrap(), value);
    let leader = client.campaign("q", "one", first.lease()).await.unwrap().take_leader().unwrap();
    shows("one").await;
    let rival = tokio::spawn({
        let client = client.clone();
        let lease = second.lease();
        async move { client.campaign("q", "two", lease).await }
    });
    queued(&client, 2).await;
    let proclaim = |value| client.proclaim(value, Some(ProclaimOptions::new().with_leader(leader.clone())));
    proclaim("still one").await.unwrap();
    shows("still one").await;
    assert!(!rival.is_finished());

    client.resign(Some(ResignOptions::new().with_leader(leader.clone()))).await.unwrap();
    shows("two").await;
    assert_eq!(
        client.leader("q").await.unwrap().kv().unwrap().key(),
        rival.await.unwrap().unwrap().leader().unwrap().key()
    );
    refused(proclaim("too late").await, "election: not leader");
}

async fn etcdctl_stands_in_the_same_queues(server: Server) {
    let Some(etcdctl) = reference("etcdctl") else { return };
    let (cluster, client) = server.serving(1).await;
    let session = client.session(60).await.unwrap();
    for words in [&["lock", "q"][..], &["elect", "q", "theirs"]] {
        let mut command = tokio::process::Command::new(&etcdctl);
        command.args(["--endpoints", &cluster.nodes[0].endpoint]).args(words);
        let ours = client.lock("q", owner(&session)).await.unwrap();
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        queued(&client, 2).await;
        client.unlock(ours.key()).await.unwrap();
        let key = lines.next_line().await.unwrap().unwrap();
        let theirs = client.leader("q").await.unwrap().kv().unwrap().clone();
        // With its lease we come to its very key.
        let same = client.lock("q", Some(LockOptions::new().with_lease(theirs.lease()))).await.unwrap();
        assert_eq!([theirs.key(), same.key()], [key.as_bytes(); 2]);

        let (ours, revoked) = tokio::join!(client.campaign("q", "ours", session.lease()), async {
            queued(&client, 2).await;
            client.lease_revoke(theirs.lease()).await.unwrap()
        });
        assert!(super::revision(revoked.header()) <= super::revision(ours.unwrap().header()));
    }
}
