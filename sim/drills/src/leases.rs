//! Drills about the lifetime of leases, and about the sessions, locks and elections that the client library builds on them.

use std::pin::pin;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::error::RequestError::*;
use evenkeel_client::raw::Call;
use evenkeel_client::{
    Client, DowngradeAction, Error, EventType, GetOptions, LeaseGrantOptions, LockOptions, LockResponse,
    ProclaimOptions, PutOptions, ResignOptions, Session, Txn, WatchFilterType, WatchOptions,
};
use evenkeel_proto::v3lockpb;
use evenkeel_sim_engine::env::net::{ClientFault, Side};
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::try_join_all;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, require_equal, require_rejection, require_within, writes};

const SECOND: Duration = Duration::from_secs(1);

/// A new leader continues from a lease's checkpoint, unless a keep-alive has cleared it. A lease expires on time, and the limits on
/// leases are exact.
pub async fn leader_changes(side: &SideCluster<'_>) -> Result<(), String> {
    const AGE: i64 = 7;
    const INTERVAL: i64 = 2;
    let flags = |config: &mut Config| {
        (config.lease_checkpoint_interval, config.capacity.leases) = (Some(INTERVAL as u32 * SECOND), 2);
    };
    let cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let [first, second, third] = cluster.leader_first().await?;
    let ttl = 20 + side.below("ttl", 100) as i64;
    let client = cluster.client(third);
    let lease = client.lease_grant(ttl, None).await.must_succeed("`lease grant`")?.id();
    let remaining =
        || async { client.lease_time_to_live(lease, None).await.map(|it| it.ttl()).must_succeed("`timetolive`") };
    cluster.sleep(AGE as u32 * SECOND).await;
    require_equal("the remaining TTL", remaining().await?, ttl - AGE - 1)?;
    // A new leader adds one election timeout, which is one second.
    cluster.transfer(first, second).await?;
    require_within("the TTL under a new leader", remaining().await?, ttl - AGE..=ttl - AGE + INTERVAL + 1)?;
    client.lease_keep_alive(lease).await.map(drop).must_succeed("a keep-alive")?;
    cluster.transfer(second, first).await?;
    require_equal("the TTL after a keep-alive and another leader change", remaining().await?, ttl)?;

    let same_id = Some(LeaseGrantOptions::new().with_id(lease));
    require_rejection("a second grant of an ID", client.lease_grant(ttl, same_id).await, LeaseExists)?;
    require_rejection("a TTL above the maximum", client.lease_grant(9_000_000_001, None).await, LeaseTtlTooLarge)?;
    let short = client.lease_grant(1, None).await.must_succeed("`lease grant`")?;
    let granted = cluster.now();
    require_equal("the minimum TTL", short.ttl(), 2)?;
    require_rejection("a third lease", client.lease_grant(ttl, None).await, TooManyLeases)?;
    client.put(key(0), value(0), Some(PutOptions::new().with_lease(short.id()))).await.must_succeed("a put")?;
    let deletions = WatchOptions::new().with_filters([WatchFilterType::NoPut]);
    let (_, mut events) = client.watch(key(0), Some(deletions)).await.must_succeed("a watch")?;
    let response = cluster.within(4 * SECOND, events.message()).await.ok_or("a lease does not expire")?;
    let response = response.must_succeed("a watch")?.ok_or("a watch ends")?;
    let kinds = Vec::from_iter(response.events().iter().map(|event| event.event_type()));
    require_equal("the events of an expired lease's key", kinds, vec![EventType::Delete])?;
    // The leader looks for expired leases twice per second.
    require_within(
        "the lifetime of a lease",
        cluster.now() - granted,
        2 * SECOND - PROMPT / 10..5 * SECOND / 2 + PROMPT / 3,
    )?;
    require_rejection("a keep-alive of an expired lease", client.lease_keep_alive(short.id()).await, LeaseNotFound)?;
    client.lease_grant(9_000_000_000, None).await.must_succeed("a grant of the maximum TTL").map(drop)
}

fn owned_by(session: &Session) -> Option<LockOptions> {
    Some(LockOptions::new().with_lease(session.lease()))
}

fn fencing_token(lock: &LockResponse) -> i64 {
    lock.header().map_or(0, |header| header.revision())
}

/// Waiters get a lock promptly and in their order of arrival. One that gives up or loses its lease leaves the queue, and a session
/// is lost only when its lease is.
pub async fn contended_lock(side: &SideCluster<'_>) -> Result<(), String> {
    const LOCK: &str = "lock";
    const CALLS: &str = "grpc_server_started_total{grpc_method=\"Txn\"";
    const TTL: i64 = 3;
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = &cluster.balanced_client(|options| options);
    let session = || async { client.session(TTL).await.must_succeed("a session") };
    let require_queue = |expected| async move {
        let queue = client.get(LOCK, Some(GetOptions::new().with_prefix())).await.must_succeed("a read")?;
        require_equal("the length of the lock's queue", queue.count(), expected)
    };
    let holder = session().await?;
    let impatient = session().await?;
    let revoked = session().await?;
    let mut held = cluster.promptly("a free lock", client.lock(LOCK, owned_by(&holder))).await?;
    cluster.promptly("the holder's second request", client.lock(LOCK, owned_by(&holder))).await?;
    // The second request must not be woken by the deletion of the first one's key.
    for _ in 0..2 {
        let mut waiter = Box::pin(client.lock(LOCK, owned_by(&impatient)));
        cluster.require_waiting("a request for a held lock", PROMPT, &mut waiter).await?;
        let before = cluster.metric(0, CALLS)?;
        cluster.require_waiting("a request for a held lock", PROMPT, waiter).await?;
        require_equal("the number of transactions of a waiting client", cluster.metric(0, CALLS)? - before, 0)?;
        cluster.sleep(PROMPT).await;
        require_queue(1).await?;
    }

    let mut doomed = pin!(client.lock(LOCK, owned_by(&revoked)));
    cluster.require_waiting("a request for a held lock", PROMPT, &mut doomed).await?;
    let mut waiters = Vec::new();
    for _ in 0..2 + side.below("waiters", 3) {
        // Such a request has a session of its own.
        let mut waiter = Box::pin(client.lock(LOCK, None));
        cluster.require_waiting("a request for a held lock", PROMPT, &mut waiter).await?;
        waiters.push(waiter);
    }
    client.lease_revoke(revoked.lease()).await.must_succeed("`lease revoke`")?;
    let ended = cluster.within(PROMPT, doomed).await.map(|outcome| outcome.map(drop));
    require(matches!(ended, Some(Err(Error::Refused(_)))), || format!("a waiter without a lease gets {ended:?}"))?;
    let noticed = cluster.within(TTL as u32 * SECOND / 3 + PROMPT, revoked.lost()).await;
    require(noticed.is_some() && revoked.is_lost(), || "a session misses the revocation of its lease".into())?;
    cluster.require_waiting("`lost` of a healthy session", 2 * TTL as u32 * SECOND, holder.lost()).await?;

    for mut waiter in waiters {
        cluster.require_waiting("a request for a held lock", PROMPT, &mut waiter).await?;
        let is_held = || async { client.txn(Txn::new().when([held.is_held()])).await.must_succeed("a transaction") };
        require_equal("`is_held` of the holder", is_held().await?.succeeded(), true)?;
        client.unlock(held.key()).await.must_succeed("`unlock`")?;
        require_equal("`is_held` after `unlock`", is_held().await?.succeeded(), false)?;
        let next = cluster.promptly("the first waiter's request", waiter).await?;
        require_within("the next fencing token", fencing_token(&next), fencing_token(&held) + 1..)?;
        held = next;
    }
    client.unlock(held.key()).await.must_succeed("`unlock`")?;
    cluster.promptly("a free lock", client.lock(LOCK, owned_by(&holder))).await?;
    holder.close().await.must_succeed("closing a session")?;
    require_queue(0).await?;
    repeated_lock_call_changes_nothing(client).await
}

/// The Lock service leaves the holder's key unchanged, because a write would fail the comparisons of concurrent calls.
async fn repeated_lock_call_changes_nothing(client: &Client) -> Result<(), String> {
    let lease = client.lease_grant(100, None).await.must_succeed("`lease grant`")?.id();
    let request = v3lockpb::LockRequest { name: "repeated".into(), lease };
    for _ in 0..2 {
        let locked = client.channel().unary(&Call::write("/v3lockpb.Lock/Lock"), &request).await;
        let v3lockpb::LockResponse { key, .. } = locked.must_succeed("a Lock call")?;
        let read = client.get(key.to_vec(), None).await.must_succeed("a read")?;
        require_equal("the version of the holder's key", read.kvs().first().map(|kv| kv.version()), Some(1))?;
    }
    Ok(())
}

const ELECTION: &str = "election";
/// A new Raft leader extends each lease by an election timeout. It then needs up to half a second to notice the expiry.
const EXPIRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(1_700));

/// The winner of an election dies, and the cluster changes its leader. The next candidate wins when the lease expires, and an
/// observer that reads late still sees every value. A client whose responses take half of the TTL gets no session.
pub async fn failed_candidate(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let ([leader, successor, _], client) = (cluster.leader_first().await?, cluster.client(0));
    let seconds = 2 + side.below("ttl", 2) as i64;
    let values = 2 + writes(side);
    let first = client.session(seconds).await.must_succeed("a session")?;
    let second = client.session(seconds).await.must_succeed("a session")?;
    let mut won = client.campaign(ELECTION, value(0), first.lease()).await.must_succeed("a campaign")?;
    let options = ProclaimOptions::new().with_leader(won.take_leader().ok_or("a campaign returns no leader key")?);
    let mut observer = client.observe(ELECTION).await.must_succeed("`observe`")?;
    let mut require_observed = async |number| {
        let observed = observer.message().await.must_succeed("`observe`")?.and_then(|mut it| it.take_kv());
        require_equal(
            "the observed value",
            observed.map(|kv| kv.value().escape_ascii().to_string()),
            Some(value(number)),
        )
    };
    require_observed(0).await?;
    for number in 1..values {
        client.proclaim(value(number), Some(options.clone())).await.must_succeed("`proclaim`")?;
    }

    drop(first);
    let died = cluster.now();
    let ttl = Duration::from_secs(seconds as u64);
    cluster.transfer(leader, successor).await?;
    let mut won = client.campaign(ELECTION, value(values), second.lease()).await.must_succeed("the second campaign")?;
    require_within(
        "the time until the next candidate wins",
        cluster.now() - died,
        ttl + EXPIRY_DELAY.0..ttl + EXPIRY_DELAY.1,
    )?;
    cluster.await_metrics(successor, &[("etcd_debugging_server_lease_expired_total", 1)]).await?;
    for number in 1..=values {
        require_observed(number).await?;
    }
    let deposed = client.proclaim("late", Some(options)).await.err().map(|error| error.message().to_owned());
    require_equal("the error of the former winner's `proclaim`", deposed.as_deref(), Some("election: not leader"))?;
    let resignation = ResignOptions::new().with_leader(won.take_leader().ok_or("a campaign returns no leader key")?);
    client.resign(Some(resignation)).await.must_succeed("`resign`")?;
    let vacant = client.leader(ELECTION).await.err().map(|error| error.message().to_owned());
    require_equal("the error of `leader` after `resign`", vacant.as_deref(), Some("election: no leader"))?;

    side.net.streams().start_fault(cluster.id(0), ClientFault::Slow(Side::Member, ttl * 6 / 10..ttl * 7 / 10));
    let late = client.session_of(second.lease()).await.err().map(|error| error.message().to_owned());
    require_equal(
        "the error of a slow client's session",
        late.as_deref(),
        Some("the lease could not be renewed in time"),
    )
}

/// A new leader spreads the deadlines of leases that would otherwise expire faster than it may revoke them. A downgrade to etcd 3.6
/// keeps their checkpoints.
pub async fn inherited_leases(side: &SideCluster<'_>) -> Result<(), String> {
    /// The leader may revoke 200 leases per second, and plans with three quarters of that.
    const PER_SECOND: u64 = 150;
    const TTL: i64 = 100;
    let flags = |config: &mut Config| {
        (config.limits.revoked_per_look, config.lease_checkpoint_interval) = (100, Some(2 * SECOND));
    };
    let cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let [first, second, third] = cluster.leader_first().await?;
    let count = PER_SECOND + 1 + side.below("leases", 20);
    let client = cluster.client(third);
    let granted =
        try_join_all((0..count).map(|_| client.lease_grant(TTL, None))).await.must_succeed("`lease grant`")?;
    cluster.sleep(9 * SECOND / 2).await;
    client.downgrade(DowngradeAction::Enable, "3.6").await.must_succeed("`downgrade enable`")?;
    cluster.await_metrics(second, &[("etcd_cluster_version{cluster_version=\"3.6\"", 1)]).await?;
    cluster.transfer(first, second).await?;
    let remaining = try_join_all(granted.iter().map(|lease| client.lease_time_to_live(lease.id(), None))).await;
    let mut remaining = Vec::from_iter(remaining.must_succeed("`timetolive`")?.iter().map(|it| it.ttl()));
    remaining.sort_unstable();
    require_within("the shortest TTL under a new leader", remaining[0], TTL - 8..=TTL - 2)?;
    require_within("the TTL after a second's worth of leases", remaining[PER_SECOND as usize], remaining[0] + 1..)?;

    // The leader also writes new checkpoints at that version.
    let lease = client.lease_grant(TTL / 2, None).await.must_succeed("`lease grant`")?.id();
    cluster.sleep(5 * SECOND).await;
    cluster.transfer(second, first).await?;
    let remaining = client.lease_time_to_live(lease, None).await.must_succeed("`timetolive`")?.ttl();
    require_within("the TTL of a lease that was granted after the downgrade", remaining, TTL / 2 - 6..TTL / 2)
}
