//! A drill for the options of the gRPC proxy. Client groups with `proxy = true` test its forwarding under faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel::proxy::ProxyConfig;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_client::{
    Client, ConnectOptions, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp, WatchOptions, WatchStream, Watcher,
};
use evenkeel_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::{MACHINES, SideCluster, client_url};
use evenkeel_sim_engine::workload::proxy::Sidecar;
use futures_util::future::join;
use prost::Message;
use tokio::sync::oneshot;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::slow_client::watch;
use super::{MustSucceed, WATCH, require_equal, require_within};

const ADDRESS: &str = "proxy:23790";
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Watchers may use three quarters of the budget.
const BUDGET_BYTES: usize = 2 << 20;

async fn contents(client: &Client) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    let read = client.get("", Some(GetOptions::new().with_all_keys())).await.must_succeed("a read of all keys")?;
    Ok(read.kvs().iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec())).collect())
}

/// A proxy confines its clients to its namespace, finds all members, is registered until it stops, and limits its watchers' memory.
pub async fn namespaced_proxy(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    // The last key of each pair is the first one after the namespace.
    let namespaces: [(&[u8], &[u8]); 2] = [(b"tenant/", b"tenant0"), (b"t\xff", b"u")];
    let (namespace, after) = namespaces[side.below("namespace", 2) as usize];
    let direct = cluster.client(0);
    let outside = BTreeMap::from([b"t", after].map(|key| (key.to_vec(), Vec::new())));
    for key in outside.keys() {
        direct.put(key.clone(), "", None).await.must_succeed("a put")?;
    }
    let config = ProxyConfig {
        name: "proxy".into(),
        advertise_client_url: ADDRESS.into(),
        namespace: namespace.into(),
        resolver: Some(("proxies".into(), 60)),
        auto_sync_interval: Some(SYNC_INTERVAL),
        budget_bytes: BUDGET_BYTES,
        mutants: side.config(MACHINES[0]).mutants,
        ..ProxyConfig::default()
    };
    let members = Channel::balanced(&[client_url(MACHINES[0])], side.client_options(None));
    let sidecar = Sidecar::new(config, members, side.nemesis.run_log.time());
    let client = Client::from(sidecar.channel(ConnectOptions::new()));
    let (stop, stopped) = oneshot::channel::<()>();
    let operator = async {
        let _stops_when_dropped = stop;
        cluster.sleep(2 * SYNC_INTERVAL + PROMPT).await;
        sidecar.proxy.check_health().await.must_succeed("the proxy's health check")?;
        let endpoints = BTreeSet::from_iter(sidecar.proxy.endpoints());
        require_equal("the proxy's endpoints", endpoints, MACHINES.map(client_url).into())?;
        let listed = client.member_list().await.must_succeed("`member list`")?;
        let listed = Vec::from_iter(listed.members().iter().map(|it| (it.name(), it.client_urls().concat())));
        require_equal("the members that the proxy lists", listed, vec![("proxy", ADDRESS.into())])?;
        let registered = Vec::from_iter(contents(&client).await?.into_keys());
        require_equal("the keys in the namespace", registered, vec![format!("proxies/{ADDRESS}").into()])?;
        keys_have_no_prefix(&cluster, &client).await?;
        locks_stay_in_the_namespace(&client).await?;
        progress_is_not_shared_with_a_future_watch(&cluster, &client).await?;
        watchers_are_limited(side, &cluster, &client, &sidecar.channel(ConnectOptions::new())).await
    };
    join(operator, sidecar.proxy.run(async { _ = stopped.await })).await.0?;
    let mut expected = outside;
    expected.insert([namespace, key(0).as_bytes()].concat(), value(0).into());
    require_equal("the cluster's keys after the proxy has stopped", contents(&direct).await?, expected)
}

/// Every kind of response names a key as the client does. Only the first key remains afterwards.
async fn keys_have_no_prefix(cluster: &DrillCluster<'_>, client: &Client) -> Result<(), String> {
    let require_key = |what: &str, found: Option<&[u8]>| require_equal(what, found, Some(key(1).as_bytes()));
    let options = WatchOptions::new().with_from_key().with_prev_key();
    let (watcher, mut events) = client.watch(key(1), Some(options)).await.must_succeed("a watch")?;
    let lease = client.lease_grant(100, None).await.must_succeed("`lease grant`")?.id();
    let puts = [TxnOp::put(key(0), value(0), None), TxnOp::txn(Txn::new().and_then([TxnOp::put(key(1), "", None)]))];
    client.txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;
    let response = cluster.promptly("the wait for an event", events.message()).await?.ok_or("a watch ends")?;
    require_key("the key of an event", response.events().first().and_then(|event| Some(event.kv()?.key())))?;

    let revision =
        client.put("a key that is not watched", "", None).await.must_succeed("a put")?.header().map(|it| it.revision());
    cluster.sleep(PROMPT).await;
    require_equal("the revision of a progress response", progress(cluster, &watcher, &mut events).await?, revision)?;
    client.delete("a key that is not watched", None).await.must_succeed("a delete")?;

    let put = client.put(key(1), "", Some(PutOptions::new().with_prev_key().with_lease(lease))).await;
    require_key("the previous key of a put", put.must_succeed("a put")?.prev_key().map(|kv| kv.key()))?;
    let response = cluster.promptly("the wait for an event", events.message()).await?.ok_or("a watch ends")?;
    require_key("the previous key of an event", response.events().first().and_then(|it| Some(it.prev_kv()?.key())))?;
    let request = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
    let listed = client.channel().unary(&Call::read("/etcdserverpb.Lease/LeaseTimeToLive"), &request).await;
    let listed: pb::LeaseTimeToLiveResponse = listed.must_succeed("`lease timetolive`")?;
    require_key("the key of a lease", listed.keys.first().map(|key| &key[..]))?;
    let deleted = client.delete(key(1), Some(DeleteOptions::new().with_range("l").with_prev_key())).await;
    require_key("a deleted key", deleted.must_succeed("a delete")?.prev_kvs().first().map(|kv| kv.key()))
}

async fn call<T: Message + Default>(client: &Client, path: &str, request: impl Message) -> Result<T, String> {
    client.channel().unary(&Call::write(path), &request).await.must_succeed(path)
}

/// The Lock and Election services create, change and delete keys that the client can read under the names that they return.
async fn locks_stay_in_the_namespace(client: &Client) -> Result<(), String> {
    let lease = client.lease_grant(100, None).await.must_succeed("`lease grant`")?.id();
    let require_value = async |after: &str, key: &[u8], expected: Option<&str>| {
        require_equal(&format!("the value after {after}"), contents(client).await?.remove(key), expected.map(Vec::from))
    };
    let lock::LockResponse { key, .. } =
        call(client, "/v3lockpb.Lock/Lock", lock::LockRequest { name: "lock".into(), lease }).await?;
    require_value("Lock", &key, Some("")).await?;
    call::<()>(client, "/v3lockpb.Lock/Unlock", lock::UnlockRequest { key: key.clone() }).await?;
    require_value("Unlock", &key, None).await?;

    let request = election::CampaignRequest { name: "election".into(), lease, value: "first".into() };
    let election::CampaignResponse { leader, .. } = call(client, "/v3electionpb.Election/Campaign", request).await?;
    let election::LeaderKey { name, key, .. } = leader.clone().ok_or("Campaign returns no key")?;
    require_value("Campaign", &key, Some("first")).await?;
    let request = election::ProclaimRequest { leader: leader.clone(), value: "second".into() };
    call::<()>(client, "/v3electionpb.Election/Proclaim", request).await?;
    let election::LeaderResponse { kv, .. } =
        call(client, "/v3electionpb.Election/Leader", election::LeaderRequest { name }).await?;
    require_equal("the leader", kv.map(|kv| (kv.key, kv.value)), Some((key.clone(), "second".into())))?;
    call::<()>(client, "/v3electionpb.Election/Resign", election::ResignRequest { leader }).await?;
    require_value("Resign", &key, None).await
}

/// A watch of the next revision gets no progress responses yet. A watcher that has caught up with it must still get its own.
async fn progress_is_not_shared_with_a_future_watch(cluster: &DrillCluster<'_>, client: &Client) -> Result<(), String> {
    let written = client.put(key(0), value(0), None).await.must_succeed("a put")?;
    let revision = written.header().map_or(0, |header| header.revision());
    cluster.sleep(PROMPT).await;
    let watch = |start| client.watch(key(0), Some(WatchOptions::new().with_start_revision(start)));
    let _future = watch(revision + 1).await.must_succeed("a watch")?;
    let (watcher, mut responses) = watch(revision).await.must_succeed("a watch")?;
    cluster.promptly("the wait for an event", responses.message()).await?;
    cluster.sleep(PROMPT).await;
    require_equal("the progress after catching up", progress(cluster, &watcher, &mut responses).await?, Some(revision))
}

/// Sends a progress request, and returns the revision of the next response.
async fn progress(
    cluster: &DrillCluster<'_>,
    watcher: &Watcher,
    responses: &mut WatchStream,
) -> Result<Option<i64>, String> {
    let response = cluster.promptly("a progress request", responses.message());
    let (requested, response) = join(watcher.request_progress(), response).await;
    requested.must_succeed("a progress request")?;
    Ok(response?.and_then(|it| Some(it.header()?.revision())))
}

/// The proxy keeps two copies of each watcher's keys and token, and about 2 KiB besides. A client that has reached the limit
/// leaves memory for another one.
async fn watchers_are_limited(
    side: &SideCluster<'_>,
    cluster: &DrillCluster<'_>,
    client: &Client,
    other: &Channel,
) -> Result<(), String> {
    let [key_bytes, token_bytes] = ["key", "token"].map(|what| 8_000 + side.below(what, 8_000) as usize);
    let call = Call::write(WATCH).with_metadata("token", ".".repeat(token_bytes));
    let (requests, mut responses) = client.channel().stream(&call).await.must_succeed("a watch stream")?;
    let mut creates = async |key_bytes: usize| {
        requests.send(&watch(&".".repeat(key_bytes))).must_succeed("a watch request")?;
        is_created(cluster.promptly("the wait for a watch response", responses.message()).await?)
    };
    let most = BUDGET_BYTES * 3 / 4 / (2 * (key_bytes + token_bytes));
    let mut created = 0;
    while created <= most && creates(key_bytes).await? {
        created += 1;
    }
    require_within("the number of watchers that fit", created, most * 7 / 8..=most)?;

    // What this leaves to the first client is too little for the other one's watcher.
    while creates(1).await? {}
    let (requests, mut responses) = other.stream(&Call::write(WATCH)).await.must_succeed("a watch stream")?;
    requests.send(&watch(&".".repeat(token_bytes))).must_succeed("a watch request")?;
    let response = cluster.promptly("the wait for a watch response", responses.message()).await?;
    require(is_created(response)?, || "one client's watchers leave no memory for another client".into())
}

/// Returns false if the proxy has rejected a watcher for lack of memory.
fn is_created(response: Option<pb::WatchResponse>) -> Result<bool, String> {
    let pb::WatchResponse { canceled, cancel_reason, .. } = response.ok_or("a watch stream ends")?;
    require(!canceled || cancel_reason.contains("memory budget"), || format!("a watch is rejected: {cancel_reason}"))?;
    Ok(!canceled)
}
