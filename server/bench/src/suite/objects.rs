//! Measures a store of Kubernetes-sized objects that have been rewritten in random order.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use tokio::task::JoinSet;

use super::rewrite_order::{rewrites, rewritten_object};
use super::run::Run;
use crate::client::connection::{COMPACT, Connection, PUT};
use crate::client::kubernetes::{PODS, Resource, write_if_unchanged};
use crate::client::workload::{Operation, PAGE_KEYS, RANGE_KEYS, Random};
use crate::cluster::Cluster;
use crate::cluster::environment::device_bytes;
use crate::error::Error;
use crate::measure::{self, Sample, put_in_batches_with};
use crate::options::Options;
use crate::report::results::Better::{Higher, Lower};
use crate::suite::{bare_io, beside_lists};

const RANGE_LABEL: &str = "Range of 10,000 objects: CPU time (ms)";
const PAGE_LABEL: &str = "Page of 500 objects: CPU time (ms)";
const MIX_CPU_LABEL: &str = "Mix, 256 clients: calls per CPU-second";
const MIX_RATE_LABEL: &str = "Mix: calls per second";
const MEMORY_LABEL: &str = "Resident memory after the mix (MiB)";
const MIX_P99_LABEL: &str = "Mix: p99 latency (ms)";
const PUT_CPU_LABEL: &str = "3 members, 256-byte values, 1,000 clients: puts per CPU-second";
const PUT_P50_LABEL: &str = "3 members, 256-byte values, 1 client: p50 latency of a put (ms)";

/// The rows that every summary has, with titles that need no context.
pub const SUMMARY_ROWS: [(&str, &str); 3] = [
    (PUT_CPU_LABEL, "Small puts on three members, 1,000 clients: puts per CPU-second"),
    (MIX_RATE_LABEL, "Mixed reads and writes of 4 KiB objects on one member: calls per second"),
    (MEMORY_LABEL, "Resident memory after that workload, which includes etcd's mapped database file (MiB)"),
];
/// The average number of values in a response of the mix, from its gets and its pages.
const VALUES_PER_CALL: f64 = 0.4 + 0.05 * PAGE_KEYS as f64;
const MIX_CLIENTS: usize = 256;
const PUT_CLIENTS: usize = 1_000;
/// How often all objects are read before the measurements. Evenkeel caches a value when it is read for the second time.
const WARM_UP_PASSES: usize = 3;
const FILLING_PASSES: usize = 2;
const SMALL_KEYS: u64 = 10_000;
const SINGLE_PUTS: u64 = 2_000;
/// The duration of each measurement without `--seconds`.
pub const DURATION: Duration = Duration::from_secs(4);

pub async fn one_member(run: &mut Run<'_>) -> Result<(), Error> {
    let objects = run.options.objects;
    let duration = run.options.duration_or(DURATION);
    let connection = run.cluster.connect(0).await?;
    // The mod revision of each object, which an API server has in its cache.
    let revisions = Arc::<[_]>::from_iter((0..objects).map(|_| AtomicI64::new(0)));
    let written = |object: u64, revision| _ = revisions[object as usize].fetch_max(revision, Relaxed);
    put_in_batches_with(&run.cluster, objects, |number| PODS.put(number, number), written).await?;
    let rewrite = |number| PODS.put(rewritten_object(number, objects), objects + number);
    let rewritten = |number, revision| written(rewritten_object(number, objects), revision);
    let revision = put_in_batches_with(&run.cluster, rewrites(objects), rewrite, rewritten).await?;
    connection.call::<()>(COMPACT, pb::CompactionRequest { revision, physical: true }).await?;
    run.cluster.wait_until_idle(Duration::from_secs(20)).await?;

    let first = passes_cpu_millis(&run.cluster, PODS, objects, FILLING_PASSES).await?;
    run.compare("The first two ranges of 10,000 objects, while caches fill: CPU time (ms)", Lower, first);
    let range = warm_range_cpu_millis(&run.cluster, PODS, objects, duration).await?;
    run.compare(RANGE_LABEL, Lower, range);
    let page = read_cpu_millis(&run.cluster, PODS, objects, PAGE_KEYS, duration / 2).await?;
    run.compare(PAGE_LABEL, Lower, page);
    let [calls, events] = beside_lists::p99_millis(&run.cluster, objects, duration).await?;
    run.compare("Beside large lists: p99 latency of small calls (ms)", Lower, calls);
    run.compare("Beside large lists: p99 latency of watch events (ms)", Lower, events);
    let sample = mix(&run.cluster, revisions, duration).await?;
    run.results.note_other_load(sample);
    run.compare(MIX_CPU_LABEL, Higher, 1e6 / sample.cpu_micros);
    run.compare(MIX_RATE_LABEL, Higher, sample.operations_per_second);
    run.compare(MIX_P99_LABEL, Lower, sample.p99_millis);
    run.compare(MEMORY_LABEL, Lower, run.cluster.max_mebibytes("VmRSS")?);
    run.compare("Peak resident memory (MiB)", Lower, run.cluster.max_mebibytes("VmHWM")?);

    run.cluster.kill();
    run.cluster = Cluster::start(run.program(), 1, &run.options.with_tls()).await?;
    let range = warm_range_cpu_millis(&run.cluster, PODS, objects, duration).await?;
    run.compare("Range of 10,000 objects with mutual TLS: CPU time (ms)", Lower, range);
    Ok(())
}

pub async fn three_members(run: &mut Run<'_>) -> Result<(), Error> {
    let duration = run.options.duration_or(DURATION);
    measure::fill(&run.cluster, SMALL_KEYS).await?;
    let single = measure::measure(&run.cluster, Operation::Put, 1, SMALL_KEYS, duration / 2).await?;
    let before = device_bytes(&run.options.data);
    measure::put_round_robin(&run.cluster, SINGLE_PUTS, SMALL_KEYS, 1).await?;
    let kilobytes = (device_bytes(&run.options.data) - before) / 1e3 / SINGLE_PUTS as f64;
    let many = measure::measure(&run.cluster, Operation::Put, PUT_CLIENTS, SMALL_KEYS, duration).await?;
    [single, many].into_iter().for_each(|sample| run.results.note_other_load(sample));
    run.compare(PUT_CPU_LABEL, Higher, 1e6 / many.cpu_micros);
    run.compare(PUT_P50_LABEL, Lower, single.p50_millis);
    run.compare("3 members, 256-byte values, 1 client: written to the device per put (kB)", Lower, kilobytes);
    Ok(())
}

/// Returns the label of each row that has a bound, with the result of its bare system calls. The rows of reads have a second
/// result, for values that are already in memory.
pub fn bare_io_rows(options: &Options) -> Result<[(&'static str, Vec<f64>); 6], Error> {
    let duration = options.duration_or(DURATION) / 2;
    let puts = |batch| bare_io::replication::measure(&options.data, batch, duration);
    let single = puts(1)?;
    let many = puts(PUT_CLIENTS)?;
    let costs = bare_io::reads::costs(options, duration)?;
    Ok([
        (RANGE_LABEL, costs.map(|cost| cost.cpu * RANGE_KEYS as f64).into()),
        (PAGE_LABEL, costs.map(|cost| cost.cpu * PAGE_KEYS as f64).into()),
        (MIX_CPU_LABEL, costs.map(|cost| 1e3 / (cost.cpu * VALUES_PER_CALL)).into()),
        // In a closed loop with fair scheduling, each call waits for one call of every other client.
        (MIX_P99_LABEL, costs.map(|cost| cost.elapsed * VALUES_PER_CALL * MIX_CLIENTS as f64).into()),
        (PUT_CPU_LABEL, vec![many.per_cpu_second]),
        (PUT_P50_LABEL, vec![single.p50_millis]),
    ])
}

/// Warms the caches, and returns the CPU time of a range of 10,000 objects.
pub async fn warm_range_cpu_millis(
    cluster: &Cluster,
    resource: Resource,
    objects: u64,
    duration: Duration,
) -> Result<f64, Error> {
    // The kernel may have evicted any part of a server's files by now, which would decide the result by chance.
    passes_cpu_millis(cluster, resource, objects, WARM_UP_PASSES).await?;
    read_cpu_millis(cluster, resource, objects, RANGE_KEYS, duration).await
}

/// Reads all objects `passes` times, and returns the CPU time per 10,000 objects.
async fn passes_cpu_millis(cluster: &Cluster, resource: Resource, objects: u64, passes: usize) -> Result<f64, Error> {
    let connection = cluster.connect(0).await?;
    let before = cluster.cpu_micros()?;
    for first in (0..passes).flat_map(|_| (0..objects).step_by(RANGE_KEYS as usize)) {
        resource.read_range(&connection, first, RANGE_KEYS.min(objects - first)).await?;
    }
    let ranges = (passes as u64 * objects) as f64 / RANGE_KEYS as f64;
    Ok((cluster.cpu_micros()? - before) / 1e3 / ranges)
}

/// Reads `rows` consecutive objects at random positions for `duration`, and returns the CPU time per request.
async fn read_cpu_millis(
    cluster: &Cluster,
    resource: Resource,
    objects: u64,
    rows: u64,
    duration: Duration,
) -> Result<f64, Error> {
    let connection = cluster.connect(0).await?;
    let mut random = Random::new(rows);
    let start = Instant::now();
    let before = cluster.cpu_micros()?;
    let mut requests = 0.0;
    while start.elapsed() < duration {
        resource.read_range(&connection, random.below(objects - rows + 1), rows).await?;
        requests += 1.0;
    }
    Ok((cluster.cpu_micros()? - before) / 1e3 / requests)
}

async fn mix(cluster: &Cluster, revisions: Arc<[AtomicI64]>, duration: Duration) -> Result<Sample, Error> {
    let connections = measure::connect(cluster, MIX_CLIENTS).await?;
    let period = measure::period(duration);
    let mut tasks = JoinSet::new();
    for (client, connection) in connections.iter().cycle().take(MIX_CLIENTS).cloned().enumerate() {
        let revisions = revisions.clone();
        let mut random = Random::new(client as u64);
        tasks.spawn(measure::closed_loop(period.end, async move || send(&connection, &revisions, &mut random).await));
    }
    measure::sample(cluster, period, tasks).await
}

/// Sends one call of the mix.
async fn send(connection: &Connection, revisions: &[AtomicI64], random: &mut Random) -> Result<(), Error> {
    let objects = revisions.len() as u64;
    let percent = random.below(100);
    let number = random.below(objects);
    let seed = random.below(1 << 30);
    let known = &revisions[number as usize];
    match percent {
        0..45 => {
            let put = PODS.put(number, seed);
            let write = write_if_unchanged(connection, put.key.clone(), known.load(Relaxed), Request::RequestPut(put));
            known.fetch_max(write.await?.1, Relaxed);
        }
        45..85 => PODS.get(connection, number).await?,
        85..95 => {
            let response: pb::PutResponse = connection.call(PUT, PODS.put(number, seed)).await?;
            known.fetch_max(response.header.unwrap_or_default().revision, Relaxed);
        }
        _ => PODS.read_range(connection, random.below(objects - PAGE_KEYS + 1), PAGE_KEYS).await?,
    }
    Ok(())
}
