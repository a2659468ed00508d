//! Measures a store of 600-byte values that were written in random order: a member joins it, and a client lists it.

use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use tokio::time::{sleep, timeout};

use super::nodes::model::EVENTS;
use super::objects::{DURATION, warm_range_cpu_millis};
use super::run::Run;
use crate::client::connection::PUT;
use crate::client::workload::{put, scatter};
use crate::cluster::environment::device_bytes;
use crate::error::Error;
use crate::measure::{put_in_batches, put_round_robin};
use crate::report::results::Better::Lower;

/// After this many further entries, no server still has the objects in its Raft log, so each must send a Raft snapshot.
const LATER_ENTRIES: u64 = 20_000;
const SETTLE_TIME_MAX: Duration = Duration::from_secs(20);
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub async fn measure(run: &mut Run<'_>) -> Result<(), Error> {
    let options = run.options;
    let program = run.program();
    let objects = 2 * run.options.objects;
    let cluster = &mut run.cluster;
    put_in_batches(cluster, objects, |position| EVENTS.put(scatter(position, objects), position)).await?;
    put_round_robin(cluster, LATER_ENTRIES, 1, 256).await?;
    cluster.wait_until_idle(SETTLE_TIME_MAX).await?;

    let revision = cluster.revision().await?;
    let writer = cluster.connect(0).await?;
    let bytes = device_bytes(&options.data);
    let cpu = cluster.cpu_micros()?;
    let start = Instant::now();
    let learner = cluster.add_learner(program, options).await?;
    let has_all = |status: pb::StatusResponse| status.header.is_some_and(|header| revision <= header.revision);
    while !timeout(POLL_INTERVAL, cluster.status(1)).await.is_ok_and(|status| status.is_ok_and(has_all)) {
        cluster.max_mebibytes("VmRSS")?; // This fails if a member has exited.
        if JOIN_TIMEOUT < start.elapsed() {
            return Err("the new member has not caught up; see its log".into());
        }
        // A new member of etcd does not finish its start before it has applied an entry after the snapshot.
        writer.call::<()>(PUT, put(0)).await?;
        sleep(POLL_INTERVAL).await;
    }
    let seconds = start.elapsed().as_secs_f64();
    cluster.wait_until_idle(SETTLE_TIME_MAX).await?;
    let rows = [
        ("time (s)", seconds),
        ("the leader's CPU time (s)", (cluster.cpu_micros_of(0)? - cpu) / 1e6),
        ("CPU time of both (s)", (cluster.cpu_micros()? - cpu) / 1e6),
        ("written to the device (MB)", (device_bytes(&options.data) - bytes) / 1e6),
    ];
    cluster.remove_learner(learner).await?;

    let range = warm_range_cpu_millis(cluster, EVENTS, objects, options.duration_or(DURATION)).await?;
    run.compare("Range of 10,000 values of 600 bytes: CPU time (ms)", Lower, range);
    for (what, value) in rows {
        run.compare(&format!("A member joins: {what}"), Lower, value);
    }
    Ok(())
}
