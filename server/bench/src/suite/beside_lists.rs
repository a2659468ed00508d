//! Measures how much large lists delay small calls and watch events. All servers get the same fixed rates.

use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use super::nodes::model::{LEASES, WATCHED};
use super::nodes::watches::{Timeline, Watches};
use crate::client::connection::PUT;
use crate::client::kubernetes::PODS;
use crate::client::workload::{RANGE_KEYS, Random};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::{period, quantile_millis};

const CALL_INTERVAL: Duration = Duration::from_millis(2);
const LIST_INTERVAL: Duration = Duration::from_millis(400);

/// Returns the p99 latencies of the small calls and of the watch events. Half of the calls are gets, and the others are puts.
pub async fn p99_millis(cluster: &Cluster, objects: u64, duration: Duration) -> Result<[f64; 2], Error> {
    let watches = Watches::open(cluster, cluster.revision().await?).await?;
    let connections = [cluster.connect(0).await?, cluster.connect(0).await?];
    let start = Instant::now();
    let period = period(duration);
    let mut random = Random::new(0);
    let mut calls = JoinSet::new();
    let connecting = cluster.connect(0);
    let end = period.end;
    let list = async move {
        let connection = connecting.await?;
        let mut random = Random::new(1);
        for due in (0..).map(|number| start + number * LIST_INTERVAL).take_while(|due| *due < end) {
            sleep_until(due.into()).await;
            PODS.read_range(&connection, random.below(objects - RANGE_KEYS + 1), RANGE_KEYS).await?;
        }
        Ok::<_, Error>(())
    };
    // On the same threads, the reassembly of a list would delay the small calls more than the server does.
    let lists = tokio::task::spawn_blocking(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(list)
    });
    for (number, due) in (0..).map(|number| (number, start + number * CALL_INTERVAL)).take_while(|it| it.1 < period.end)
    {
        sleep_until(due.into()).await;
        let [pods, leases] = connections.clone();
        let object = random.below(objects);
        calls.spawn(async move {
            let written = match number % 2 {
                0 => PODS.get(&pods, object).await.map(|()| None)?,
                _ => leases.call::<pb::PutResponse>(PUT, WATCHED[LEASES].put(object, object)).await?.header,
            };
            Ok::<_, Error>((due, due.elapsed().as_micros() as u32, written))
        });
    }
    lists.await??;
    let mut latencies = Vec::new();
    let mut writes = <[Timeline; 3]>::default();
    for call in calls.join_all().await {
        let (due, micros, written) = call?;
        latencies.extend(period.contains(&due).then_some(micros));
        writes[LEASES].extend(written.map(|header| (header.revision, due)));
    }
    let mut deliveries = watches.finish(writes, period.start).await?;
    Ok([quantile_millis(&mut latencies, 0.99)?, quantile_millis(&mut deliveries, 0.99)?])
}
