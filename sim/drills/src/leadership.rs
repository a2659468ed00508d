//! Drills about what a leader may do when nothing happens, and when it cannot reach a quorum.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::MessageKind;
use evenkeel::error::RequestError::{Timeout, TimeoutLeaderFail};
use evenkeel_client::{AlarmAction, AlarmType, Txn, TxnOp};
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::FutureExt;
use futures_util::future::select_all;
use tracing::Level;

use super::cluster::{DrillCluster, PROMPT, key};
use super::{MustSucceed, require_equal, require_logged, require_no_warning, require_within, writes};

const SECOND: Duration = Duration::from_secs(1);
/// The members' request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// The cluster is idle for longer than any of the timeouts with which a leader watches its disk and its followers. The members
/// must keep their leader, write nothing and log nothing.
pub async fn idle_cluster(side: &SideCluster<'_>) -> Result<(), String> {
    let flags =
        |Config { limits, .. }: &mut Config| (limits.disk_patience, limits.following_patience) = (SECOND, SECOND);
    let cluster = DrillCluster::bootstrap(side, 2 + side.below("size", 2) as usize, flags).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    cluster.write(follower, 0..writes(side)).await?;
    cluster.sleep(SECOND).await;
    require_no_warning("leadership")?;
    let syncs = || [leader, follower].map(|member| cluster.disk(member).counters().syncs);
    let before = syncs();
    cluster.sleep(REQUEST_TIMEOUT + SECOND).await;
    require_equal("the number of fsyncs of each idle member", syncs(), before)?;
    require_logged(Level::INFO, &[], 0..=0)
}

/// A leader that has just been isolated responds to nothing that needs a quorum. A write that times out says whether the leader
/// has failed.
pub async fn isolated_leader(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [leader, follower, _] = cluster.leader_first().await?;
    let require_timeout = async |member, expected: &str| {
        let client = cluster.client_with(member, |it| it.with_timeout(2 * REQUEST_TIMEOUT));
        let began = cluster.now();
        let error = client.put(key(0), "", None).await.err();
        require_equal("the error of a put", error.as_ref().map(|error| error.message()), Some(expected))?;
        require_within("the duration of that put", cluster.now() - began, REQUEST_TIMEOUT..REQUEST_TIMEOUT + PROMPT)
    };
    cluster.cut(Kinds::named([MessageKind::Propose.name()])?, |from, _| from == follower);
    require_timeout(follower, Timeout.text()).await?;

    let client = cluster.client(leader);
    let lease = client.lease_grant(100, None).await.must_succeed("`lease grant`")?.id();
    cluster.isolate(leader);
    let requests = [
        client.get(key(0), None).map(|_| "a linearizable read").boxed(),
        client.txn(Txn::new().and_then([TxnOp::get(key(0), None)])).map(|_| "a read-only transaction").boxed(),
        client.lease_time_to_live(lease, None).map(|_| "`lease timetolive`").boxed(),
        client.lease_keep_alive(lease).map(|_| "a keep-alive").boxed(),
        client.sync_endpoints().map(|_| "a linearizable member list").boxed(),
        client.alarm(AlarmAction::Get, AlarmType::None, None).map(|_| "`alarm list`").boxed(),
    ];
    let ended = cluster.within(PROMPT, select_all(requests)).await.map(|(request, ..)| request);
    require_equal("the request that an isolated leader responds to", ended, None)?;
    require_timeout(leader, TimeoutLeaderFail.text()).await
}
