//! Drills that send requests at and just beyond each limit, and control a watch stream request by request.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::error::RequestError::*;
use evenkeel_client::raw::{Call, Receiver, Sender};
use evenkeel_client::{Compare, CompareOp, DeleteOptions, Error, Txn, TxnOp, WatchOptions};
use evenkeel_mvcc::TXN_DEPTH_MAX;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::watch_request::RequestUnion;
use evenkeel_sim_engine::nemesis::misbehave::all_keys;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use prost::Message;
use tonic::Code;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, WATCH, require_equal, require_rejection, require_verdict, require_within};

/// A transaction is rejected exactly if it changes a key twice or exceeds a limit.
pub async fn invalid_requests(side: &SideCluster<'_>) -> Result<(), String> {
    const KEYS: u64 = 12;
    const UNDECODABLE: &str = "grpc: error unmarshalling request";
    let ops_max = 10 + side.below("ops", 10) as usize;
    let bytes_max = 20_000 + side.below("bytes", 20_000) as usize;
    let flags = |config: &mut Config| (config.max_txn_ops, config.max_request_bytes) = (ops_max, bytes_max);
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    for _ in 0..100 {
        let mut ops = Vec::new();
        let mut puts = Vec::new();
        let mut deleted = BTreeSet::new();
        for _ in 0..2 + side.below("op", 4) {
            let first = side.below("key", KEYS);
            let length = side.below("length", 5);
            let range = (0 < length).then(|| DeleteOptions::new().with_range(key(first + length)));
            if side.below("op", 3) == 0 {
                let put = || [TxnOp::put(key(first), "", None)];
                // Both branches of a nested transaction may put the same key.
                ops.extend(if length == 0 { [TxnOp::txn(Txn::new().and_then(put()).or_else(put()))] } else { put() });
                puts.push(first);
            } else {
                ops.push(TxnOp::delete(key(first), range));
                deleted.extend(first..first + length.max(1));
            }
        }
        let request = format!("a transaction that puts the keys {puts:?} and deletes the keys {deleted:?}");
        let is_valid = puts.into_iter().all(|number| deleted.insert(number));
        let txn = if side.below("branch", 2) == 0 { Txn::new().and_then(ops) } else { Txn::new().or_else(ops) };
        require_verdict(&request, client.txn(txn).await, is_valid, DuplicateKey)?;
    }

    let gets = |count| vec![TxnOp::get("key", None); count];
    for excess in [0, 1] {
        let count = ops_max + excess;
        let outer = 1 + side.below("outer", 5) as usize;
        let nested = [gets(outer - 1), vec![TxnOp::txn(Txn::new().or_else(gets(count - outer)))]].concat();
        let deep = (1..TXN_DEPTH_MAX + excess).fold(Txn::new(), |inner, _| Txn::new().and_then([TxnOp::txn(inner)]));
        let txns = [
            ("comparisons", Txn::new().when(vec![Compare::version("key", CompareOp::Equal, 0); count])),
            ("operations", Txn::new().and_then(gets(count)).or_else(gets(ops_max))),
            ("operations in the second branch", Txn::new().or_else(gets(count))),
            ("nested operations", Txn::new().and_then(nested)),
            ("levels", deep),
        ];
        for (items, txn) in txns {
            let request = format!("a transaction with {excess} more {items} than the limit");
            require_verdict(&request, client.txn(txn).await, excess == 0, TooManyOps)?;
        }
        // As in etcd, the number of operations is checked before their contents, at each level.
        let txn = |success| pb::TxnRequest { success, ..Default::default() };
        let empty = |count| txn(vec![pb::RequestOp::default(); count]);
        let nested = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(empty(count - outer))) };
        for txn in [empty(count), txn(vec![nested; outer])] {
            let outcome = client.channel().unary::<pb::TxnResponse>(&Call::write("/etcdserverpb.KV/Txn"), &txn).await;
            let request = format!("a transaction with {excess} more empty operations than the limit");
            require_rejection(&request, outcome, if excess == 0 { KeyNotFound } else { TooManyOps })?;
        }
    }
    for method in ["KV/Range", "KV/Txn", "KV/Compact", "Lease/LeaseGrant", "Cluster/MemberAdd", "Auth/UserAdd"] {
        let path = format!("/etcdserverpb.{method}");
        let error = client.channel().unary_bytes(&Call::write(&path), &[0xff]).await.err();
        let is_right = |it: &Error| it.code() == Code::Internal && it.message().starts_with(UNDECODABLE);
        require(error.as_ref().is_some_and(is_right), || format!("an undecodable {method} ends with {error:?}"))?;
    }
    for service in ["KV", "Watch", "Lease", "Cluster", "Maintenance", "Auth"] {
        let error =
            client.channel().unary_bytes(&Call::write(&format!("/etcdserverpb.{service}/Other")), &[]).await.err();
        let expected = (Code::Unimplemented, format!("unknown method Other for service etcdserverpb.{service}"));
        require_equal(
            "the error of an unknown method",
            error.map(|it| (it.code(), it.message().to_owned())),
            Some(expected),
        )?;
    }
    for (request, text) in [
        (pb::RangeRequest { sort_order: 2, ..all_keys() }, "RangeStream does not support custom sort orders"),
        (pb::RangeRequest { min_mod_revision: 1, ..all_keys() }, "RangeStream does not support revision filters"),
    ] {
        let call = Call::read("/etcdserverpb.KV/RangeStream");
        let outcome = client.channel().unary::<pb::RangeStreamResponse>(&call, &request).await;
        require_rejection("a RangeStream with an unsupported option", outcome, Unsupported(text))?;
    }
    // The limit applies to the Raft entry, which has a small header.
    for (size, is_valid) in [(bytes_max - 64, true), (bytes_max, false)] {
        let put = client.put("key", vec![b'.'; size], None).await;
        require_verdict(&format!("a put of {size} bytes with a limit of {bytes_max}"), put, is_valid, RequestTooLarge)?;
    }
    Ok(())
}

/// A watch stream whose requests the drill writes itself.
struct Stream<'a> {
    cluster: &'a DrillCluster<'a>,
    requests: Sender,
    responses: Receiver,
}

impl<'a> Stream<'a> {
    async fn open(cluster: &'a DrillCluster<'a>) -> Result<Stream<'a>, String> {
        let opened = cluster.client(0).channel().stream(&Call::write(WATCH)).await;
        let (requests, responses) = opened.must_succeed("a watch stream")?;
        Ok(Stream { cluster, requests, responses })
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, String> {
        let response = self.cluster.promptly("the wait for a watch response", self.responses.message()).await?;
        Ok(response.ok_or("a watch stream ends")?)
    }

    async fn send(&mut self, request: RequestUnion) -> Result<pb::WatchResponse, String> {
        self.requests.send(&pb::WatchRequest { request_union: Some(request) }).must_succeed("a watch request")?;
        self.next().await
    }

    /// Returns the ID of the new watcher, or the reason for its rejection.
    async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<Result<i64, String>, String> {
        let response = self.send(RequestUnion::CreateRequest(request)).await?;
        require(response.created, || format!("the response to a new watch is {response:?}"))?;
        Ok(if response.canceled { Err(response.cancel_reason) } else { Ok(response.watch_id) })
    }
}

fn watch_with_id(watch_id: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key(0).into(), range_end: key(100).into(), watch_id, ..Default::default() }
}

/// Watchers get the documented IDs and keep the limits. A canceled one gets no further event, and a large revision is split.
pub async fn many_watchers(side: &SideCluster<'_>) -> Result<(), String> {
    const FRAGMENT_BYTES: usize = 2_000;
    let flags = |config: &mut Config| {
        (config.capacity.watchers_per_stream, config.capacity.watchers, config.capacity.watch_streams) = (3, 4, 2);
        config.watch_fragment_bytes = Some(FRAGMENT_BYTES);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let client = cluster.client(0);
    let mut first = Stream::open(&cluster).await?;
    let mut second = Stream::open(&cluster).await?;
    let too_many = || Err("evenkeel: too many watchers".to_owned());
    let requests = [
        (watch_with_id(1), Ok(1)),
        (watch_with_id(0), Ok(0)),
        (watch_with_id(1), Err("mvcc: duplicate watch ID provided on the WatchStream".into())),
        (
            pb::WatchCreateRequest { key: key(100).into(), ..watch_with_id(0) },
            Err("mvcc: watcher range is empty".into()),
        ),
        (watch_with_id(0), Ok(2)),
        (watch_with_id(0), too_many()),
    ];
    for (request, expected) in requests {
        require_equal(&format!("the result of {request:?}"), first.create(request).await?, expected)?;
    }
    let fragmented = pb::WatchCreateRequest { fragment: true, ..watch_with_id(0) };
    require_equal("the first ID on a second stream", second.create(fragmented).await?, Ok(0))?;
    require_equal("the result of a fifth watch", second.create(watch_with_id(0)).await?, too_many())?;
    require_rejection("a third watch stream", client.watch("key", None).await, TooManyWatchStreams)?;
    let reached = ["watchers_per_stream", "watchers", "watch_streams"]
        .map(|limit| format!("evenkeel_limit_reached_total{{limit=\"{limit}\""));
    cluster.require_metrics(0, &reached.each_ref().map(|name| (&name[..], 1)))?;

    // An ID is not used again, not even the newest.
    for (watch_id, next) in [(0, 3), (3, 4)] {
        let canceled = first.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })).await?;
        require_equal("the response to a cancellation", (canceled.watch_id, canceled.canceled), (watch_id, true))?;
        require_equal("the next ID after a cancellation", first.create(watch_with_id(0)).await?, Ok(next))?;
    }
    let keys = 10 + side.below("keys", 20);
    let size = 200 + side.below("size", 600) as usize;
    let puts = Vec::from_iter((0..keys).map(|number| TxnOp::put(key(number), vec![b'.'; size], None)));
    client.txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;
    let responses = [first.next().await?, first.next().await?, first.next().await?];
    let events = BTreeSet::from_iter(responses.map(|it| (it.watch_id, it.events.len() as u64)));
    require_equal("the number of events for each watcher", events, [1, 2, 4].map(|id| (id, keys)).into())?;
    let progress = first.send(RequestUnion::ProgressRequest(Default::default())).await?;
    require_equal(
        "the progress of a stream",
        (progress.watch_id, progress.header.map(|it| it.revision)),
        (-1, Some(2)),
    )?;

    let mut left = keys;
    while 0 < left {
        let fragment = second.next().await?;
        left = left.saturating_sub(fragment.events.len() as u64);
        require_equal("the flag `fragment`", fragment.fragment, 0 < left)?;
        let least = if 0 < left { FRAGMENT_BYTES - 2 * size } else { 0 };
        require_within("the size of a fragment", fragment.encoded_len(), least..=FRAGMENT_BYTES)?;
    }
    Ok(())
}

/// Only an idle watch gets periodic progress notifications. The client library resumes a watch without a gap or a repetition, and
/// ends it if a compaction has removed its events. The event at the compact revision has lost its previous value.
pub async fn idle_watches(side: &SideCluster<'_>) -> Result<(), String> {
    let interval = Duration::from_millis(500 + side.below("interval", 1_000));
    let mut cluster = DrillCluster::bootstrap(side, 1, |it| it.watch_progress_notify_interval = interval).await?;
    let writer = cluster.client(0);
    let client = cluster.balanced_client(|options| options);
    let (watcher, mut responses) = client
        .watch("key", Some(WatchOptions::new().with_prefix().with_progress_notify()))
        .await
        .must_succeed("a watch")?;
    let (_, mut unread) = client.watch(key(100), None).await.must_succeed("a watch")?;
    let mut next = async || {
        let response = responses.message().await.must_succeed("a watch")?.ok_or("a watch ends")?;
        Ok::<_, String>((response.events().len(), response.header().map_or(0, |header| header.revision())))
    };
    for _ in 0..2 {
        let began = cluster.now();
        require_equal(
            "a progress notification",
            cluster.within(2 * interval, next()).await.transpose()?,
            Some((0, 1)),
        )?;
        let due = interval - PROMPT / 10..interval * 11 / 10 + PROMPT / 10;
        require_within("the time between progress notifications", cluster.now() - began, due)?;
    }
    for number in 0..6 {
        cluster.write(0, number..number + 1).await?;
        require_equal(
            "the response to a busy watch",
            cluster.promptly("an event", next()).await?,
            (1, number as i64 + 2),
        )?;
        cluster.sleep(interval / 2).await;
    }
    writer.put("other", "", None).await.must_succeed("a put")?;
    let (requested, progress) =
        tokio::join!(watcher.request_progress(), cluster.promptly("a progress request", next()));
    requested.must_succeed("a progress request")?;
    require_equal("the requested progress", progress?, (0, 8))?;

    cluster.power_off(0);
    cluster.start(0, |_| {}).await?;
    cluster.write(0, 6..7).await?;
    require_equal("the first response after a restart", next().await?, (1, 9))?;
    for _ in 0..3 {
        writer.put(key(100), value(100), None).await.must_succeed("a put")?;
    }
    writer.compact(11, None).await.must_succeed("a compaction")?;
    let last = unread.message().await.must_succeed("a watch")?.map(|it| (it.canceled(), it.compact_revision()));
    require_equal("the response to a watch that resumes after a compaction", last, Some((true, 11)))?;

    let options = WatchOptions::new().with_start_revision(11).with_prev_key();
    let (_, mut responses) = writer.watch(key(100), Some(options)).await.must_succeed("a watch")?;
    let response = cluster.promptly("the wait for old events", responses.message()).await?.ok_or("a watch ends")?;
    let has_previous = Vec::from_iter(response.events().iter().map(|event| event.prev_kv().is_some()));
    require_equal("the events from the compact revision that have a previous value", has_previous, vec![false, true])
}
