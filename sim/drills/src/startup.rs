//! Drills about the first messages of a member that has just started.

use std::time::Duration;

use evenkeel::peers::message::Content;
use evenkeel_raft::message::{Body, Message};
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::join;

use super::cluster::{DrillCluster, ScriptedPeer};
use super::require_within;

const ELECTION: Duration = Duration::from_secs(1);

async fn await_campaign(cluster: &DrillCluster<'_>, peer: &mut ScriptedPeer) -> Result<(), String> {
    let is_request = |content| matches!(content, Content::Raft(Message { body: Body::VoteRequest { .. }, .. }));
    let request = peer.receive(|content| is_request(content).then_some(()));
    cluster.within(3 * ELECTION, request).await.ok_or("a member without a leader does not campaign")?
}

/// A new member reports its start to a peer that is down at first, and then needs longer than an election timeout to respond.
/// The member must wait for that response and then campaign. It keeps reporting only to the peer that has not responded.
pub async fn slow_witness(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let mut silent = cluster.replace_with_script(2, cluster.id(2), 0)?;
    let response = silent.query(&cluster.peer_urls(1)[0]).await?;
    (0..2).for_each(|member| cluster.power_off(member));
    cluster.disk(0).wipe();
    cluster.start(0, |_| {}).await?;
    cluster.sleep(ELECTION).await;

    let mut slow = cluster.replace_with_script(1, cluster.id(1), 0)?;
    let queries = slow.queries_until(cluster.sleep(ELECTION / 2)).await;
    cluster.sleep(ELECTION + Duration::from_millis(side.below("delay", 2_000))).await;
    queries.into_iter().for_each(|query| query.respond(&response));
    await_campaign(&cluster, &mut silent).await?;
    // A query that has timed out in the meantime is repeated.
    for _ in 0..30 {
        slow.queries_until(cluster.sleep(ELECTION / 10)).await.into_iter().for_each(|query| query.respond(&response));
    }
    let _unanswered = silent.queries_until(cluster.sleep(ELECTION / 10)).await;
    // In this period, a member without a leader also asks each peer twice whether it has been removed.
    let period = || cluster.sleep(4 * ELECTION);
    let (to_slow, to_silent) = join(slow.queries_until(period()), silent.queries_until(period())).await;
    require_within("the number of queries to a peer that has recorded the start", to_slow.len(), 1..=3)?;
    require_within("the number of queries to a silent peer", to_silent.len(), 4..=8)
}

/// Members that start at the same moment must not campaign at the same moment, so the ticks of each start have a random phase.
pub async fn repeated_starts(side: &SideCluster<'_>) -> Result<(), String> {
    /// A random phase misses the middle of a tick this often in a row about once in a trillion drills.
    const STARTS_MAX: usize = 30;
    let mut cluster = DrillCluster::bootstrap(side, 2, |_| {}).await?;
    cluster.write(0, 0..1).await?;
    for _ in 0..STARTS_MAX {
        cluster.power_off(0);
        let mut peer = cluster.replace_with_script(1, cluster.id(1), 0)?;
        cluster.start(0, |_| {}).await?;
        let started = cluster.now();
        await_campaign(&cluster, &mut peer).await?;
        let waited = cluster.now() - started;
        require_within("the time until a restarted member campaigns", waited, ELECTION * 9 / 10..ELECTION * 22 / 10)?;
        if (20..80).contains(&(waited.as_millis() % 100)) {
            return Ok(());
        }
    }
    Err(format!("the member campaigns a whole number of ticks after each of {STARTS_MAX} starts"))
}
