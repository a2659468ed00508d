//! Tests of client requests in the absence of failures.

use evenkeel_client::raw::proto::etcdserverpb as pb;
use evenkeel_client::*;
use futures_util::future::try_join_all;
use sha2::{Digest, Sha256};

use super::way::Way;
use super::{Server, connect, next, options, refused, revision, stored, until};
use crate::support::free_port;

on_both!(
    keys_and_transactions_mean_what_their_options_say,
    a_member_is_cared_for_through_a_unix_socket,
    gzip_packs_both_ways_and_a_dropped_client_hangs_up,
    calls_beyond_the_members_limit_wait_their_turn,
);

async fn keys_and_transactions_mean_what_their_options_say(server: Server) {
    let (_cluster, client) = server.serving(1).await;
    let all: [&[u8]; 5] = [b"a", b"a\xff", b"a\xff\xff", b"b", b"\xff\x01"];
    for key in all {
        client.put(key, "old", None).await.unwrap();
    }
    let get = GetOptions::new;
    for (key, options, expected) in [
        (&b"a"[..], get(), &all[..1]),
        (b"a\xff", get().with_prefix(), &all[1..3]),
        (b"\xff", get().with_prefix(), &all[4..]),
        (b"", get().with_prefix(), &all[..]),
        (b"", get().with_range("b"), &all[..3]),
        (b"b", get().with_from_key(), &all[3..]),
        (b"b", get().with_all_keys().with_revision(3), &all[..2]),
        (b"a", get().with_prefix().with_sort(SortTarget::Mod, SortOrder::Descend).with_limit(1), &all[2..3]),
        (b"", get().with_all_keys().with_min_mod_revision(3).with_max_create_revision(4), &all[1..3]),
    ] {
        let found = client.get(key, Some(options.clone())).await.unwrap();
        assert_eq!(found.kvs().iter().map(KeyValue::key).collect::<Vec<_>>(), expected, "{key:?} {options:?}");
    }

    let swap = Txn::new()
        .when([Compare::value("a", CompareOp::Equal, "old"), Compare::version("a", CompareOp::Less, 2).with_prefix()])
        .and_then([TxnOp::put("a", "new", Some(PutOptions::new().with_prev_key()))])
        .or_else([TxnOp::txn(Txn::new().and_then([TxnOp::delete("b", None)]))]);
    let done = client.txn(swap.clone()).await.unwrap().op_responses();
    assert!(matches!(&done[..], [TxnOpResponse::Put(put)] if put.prev_key().unwrap().value() == b"old"), "{done:?}");
    assert!(!client.txn(swap).await.unwrap().succeeded());
    assert_eq!(stored(&client, "b").await, None);

    let deleted = client.delete("a", Some(DeleteOptions::new().with_prefix().with_prev_key())).await.unwrap();
    assert_eq!((deleted.deleted(), deleted.prev_kvs()[0].value_str().unwrap()), (3, "new"));
    client.compact(revision(deleted.header()), None).await.unwrap();
    refused(client.get("a", Some(get().with_revision(2))).await, "has been compacted");
    refused(client.put("a", vec![0; 3 << 20], None).await, "larger than max");

    let lease = client.lease_grant(60, Some(LeaseGrantOptions::new().with_id(7))).await.unwrap().id();
    client.put("leased", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let left = client.lease_time_to_live(7, Some(LeaseTimeToLiveOptions::new().with_keys())).await.unwrap();
    assert_eq!((left.granted_ttl(), left.keys()), (60, &[b"leased".to_vec()][..]));
    assert_eq!(client.leases().await.unwrap().leases()[0].id(), 7);
    let (sender, mut receiver) =
        client.channel().stream(&raw::Call::write("/etcdserverpb.Lease/LeaseKeepAlive")).await.unwrap();
    sender.send(&pb::LeaseKeepAliveRequest { id: 7 }).unwrap();
    sender.finish();
    assert!(sender.send_bytes(&[]).is_err());
    assert_eq!(receiver.message::<pb::LeaseKeepAliveResponse>().await.unwrap().unwrap().ttl, 60);
    assert_eq!(receiver.message_bytes().await.unwrap(), None);
    let (keeper, mut renewals) = client.lease_keep_alive(7).await.unwrap();
    keeper.keep_alive().await.unwrap();
    client.lease_revoke(7).await.unwrap();
    keeper.keep_alive().await.unwrap();
    assert_eq!([next(&mut renewals).await.ttl(), next(&mut renewals).await.ttl()], [60, 0]);
    refused(client.lease_keep_alive(7).await, "lease not found");
}

async fn a_member_is_cared_for_through_a_unix_socket(server: Server) {
    let mut cluster = server.cluster(1);
    let socket = format!("unix://{}/socket", cluster.directory().display());
    let port = cluster.endpoints().remove(0);
    cluster.nodes[0].add(&format!("--listen-client-urls={socket},{port}"));
    cluster.start();
    let client = connect(&[socket], options()).await;
    for key in ["a", "b"] {
        client.put(key, vec![7; 700_000], None).await.unwrap();
    }
    let id = client.status().await.unwrap().leader();
    assert_eq!(client.hash_kv(2).await.unwrap().hash_revision(), 2);
    client.hash().await.unwrap();
    client.defragment().await.unwrap();
    refused(client.downgrade(DowngradeAction::Validate, "none").await, "version format");

    let mut pieces = client.snapshot().await.unwrap();
    let mut file = Vec::new();
    while let Some(piece) = pieces.message().await.unwrap() {
        file.extend_from_slice(piece.blob());
    }
    let (data, sum) = file.split_at(file.len() - 32);
    assert!(1_400_000 < data.len());
    assert_eq!(Sha256::digest(data)[..], *sum);

    let peer = || format!("http://127.0.0.1:{}", free_port());
    let added = client.member_add([peer()], Some(MemberAddOptions::new().with_is_learner())).await.unwrap();
    let learner = added.member().unwrap().id();
    let moved = [peer()];
    refused(client.member_promote(learner).await, "in sync with leader");
    client.member_update(learner, moved.clone()).await.unwrap();
    assert!(client.member_list().await.unwrap().members().iter().any(|member| member.peer_urls() == moved));
    client.sync_endpoints().await.unwrap();
    assert_eq!(client.endpoints(), [port]);
    assert_eq!(client.member_remove(learner).await.unwrap().members().len(), 1);

    let raised = client
        .alarm(AlarmAction::Activate, AlarmType::Nospace, Some(AlarmOptions::new().with_member(id)))
        .await
        .unwrap();
    assert_eq!((raised.alarms()[0].member_id(), raised.alarms()[0].alarm()), (id, AlarmType::Nospace));
}

async fn gzip_packs_both_ways_and_a_dropped_client_hangs_up(server: Server) {
    let (cluster, _) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options().with_gzip()).await;
    client.put("k", vec![7; 100_000], None).await.unwrap();
    assert_eq!(stored(&client, "k").await.unwrap().value(), vec![7; 100_000]);
    assert!(way.state().bytes_up < 10_000);
    assert!(way.state().bytes_down < 10_000);

    let modest = connect(&way.urls(), options().with_gzip().with_max_decoding_message_size(50_000)).await;
    assert_eq!(modest.get("k", None).await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(way.state().open, 2);
    drop((client, modest));
    until(async || way.state().open == 0).await;
}

async fn calls_beyond_the_members_limit_wait_their_turn(server: Server) {
    let mut cluster = server.cluster(1);
    cluster.nodes[0].add("--max-concurrent-streams=20");
    cluster.start();
    let client = connect(&cluster.endpoints(), options()).await;
    try_join_all((0..200).map(|_| client.put("k", "", None))).await.unwrap();
    assert_eq!(stored(&client, "k").await.unwrap().version(), 200);
}

#[tokio::test]
async fn endpoints_that_cannot_work_are_named() {
    refused(Client::connect([""; 0], None).await, "no endpoints");
    for url in ["127.0.0.1", "ftp://127.0.0.1:1", "http://127.0.0.1:1/v3", "unix://"] {
        refused(Client::connect([url], None).await, url);
    }
    let directory = tempfile::tempdir().unwrap();
    let urls = ["a", "b"].map(|name| format!("unix://{}/{name}", directory.path().display()));
    refused(Client::connect(&urls, Some(options().with_tls(TlsOptions::new()))).await, "would not use the TLS");
    let error = Client::connect(&urls, None).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)) && urls.iter().all(|url| error.message().contains(url)), "{error}");
}
