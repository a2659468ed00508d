//! A drill in which an application that uses the client library's elections fails over.

use std::time::Duration;

use evenkeel_client::ProclaimOptions;

use super::cluster::{DrillCluster, value};
use super::{MustSucceed, require_equal, require_within, writes};
use crate::env::net::{ClientFault, Side};
use crate::nemesis::recover::require;
use crate::nemesis::side_cluster::SideCluster;

const ELECTION: &str = "election";
/// A new Raft leader extends each lease by an election timeout. It then needs up to half a second to notice the expiry.
const EXPIRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(1_700));

/// The winner of an election dies, and the cluster changes its leader. The next candidate wins when the lease expires, and an
/// observer that reads late still sees every value. A client whose responses take half of the TTL gets no session.
pub async fn failed_candidate(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let ([leader, successor, _], client) = (cluster.leader_first().await?, cluster.client(0));
    let (seconds, values) = (2 + side.below("ttl", 2) as i64, 2 + writes(side));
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
    let (died, ttl) = (cluster.now(), Duration::from_secs(seconds as u64));
    cluster.client(leader).move_leader(cluster.id(successor).0).await.must_succeed("`move-leader`")?;
    client.campaign(ELECTION, value(values), second.lease()).await.must_succeed("the second campaign")?;
    require_within(
        "the time until the next candidate wins",
        cluster.now() - died,
        ttl + EXPIRY_DELAY.0..ttl + EXPIRY_DELAY.1,
    )?;
    cluster.await_metrics(successor, &[("etcd_debugging_server_lease_expired_total", 1)]).await?;
    for number in 1..=values {
        require_observed(number).await?;
    }

    side.net.streams().start_fault(cluster.id(0), ClientFault::Slow(Side::Member, ttl * 6 / 10..ttl * 7 / 10));
    require(client.session_of(second.lease()).await.is_err(), || {
        "a session starts with less than half of its TTL".into()
    })
}
