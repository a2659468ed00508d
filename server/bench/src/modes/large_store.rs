//! Measures the maintenance operations of an Evenkeel store that is much larger than the member's memory limit.
//!
//! The objects are written in scattered order, so neighboring keys are far apart in the log. A constant load of puts
//! runs during every step after the range. Deleting three quarters of the objects leaves a few live values in every
//! segment, which gives garbage collection the most work without needing more disk space.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};

use crate::client::connection::{COMPACT, Connection, DELETE, PUT, RANGE};
use crate::client::gateway;
use crate::client::kubernetes::PODS;
use crate::client::workload::{RANGE_KEYS, Random, scatter};
use crate::cluster::environment::free_bytes;
use crate::cluster::{Cluster, MEMORY_LIMIT, bytes};
use crate::error::Error;
use crate::measure::{put_in_batches, quantile_millis};
use crate::options::Options;
use crate::report::numbers::{grouped, rounded};

/// The run stops when less disk space is free. This is 6 GB plus what a member can write between two checks.
pub const FREE_BYTES_MIN: u64 = 7_000_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const WRITERS: u32 = 25;
const PUTS_PER_SECOND: u32 = 250;
const RANGES: u64 = 3;
const KEYS_PER_DELETE: u64 = 1_000;

pub async fn run(options: &Options, sizes: &[f64]) -> Result<(), Error> {
    options.remove_cluster_directory()?;
    // Two members have a copy of the store, and keys, checkpoints and the load add to it.
    let largest = sizes.iter().copied().fold(0.0, f64::max);
    let needed = bytes(2.2 * largest + 1.0) + FREE_BYTES_MIN;
    let free = free_bytes(&options.data)?;
    if free < needed {
        let [needed, free] = [needed, free].map(|bytes| bytes / 1_000_000_000);
        return Err(
            format!("a store of {largest} GiB needs {needed} GB of free disk space, but there are {free}").into()
        );
    }
    println!("| Store | Step | Time (s) | CPU time (s) | Peak memory (MiB) | p99 of puts (ms) |");
    println!("|--:|---|--:|--:|--:|--:|");
    for &gibibytes in sizes {
        let result = tokio::select! {
            biased;
            result = measure(options, gibibytes) => result,
            Err(error) = watch_disk(options) => Err(error),
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        };
        // Keep only the logs after a failure, because the data is large.
        for member in ["n0", "n1"] {
            let _ = std::fs::remove_dir_all(options.cluster_directory().join(member));
        }
        result.map_err(|error| format!("{error}; the logs are in {}", options.cluster_directory().display()))?;
    }
    Ok(())
}

async fn watch_disk(options: &Options) -> Result<Infallible, Error> {
    while FREE_BYTES_MIN <= free_bytes(&options.data)? {
        sleep(POLL_INTERVAL).await;
    }
    Err("stopped because the disk is almost full".into())
}

async fn measure(options: &Options, gibibytes: f64) -> Result<(), Error> {
    let cluster = Cluster::bootstrap(&options.evenkeel, 1, options).await?;
    let objects = (bytes(gibibytes) / PODS.value_bytes as u64).max(4 * RANGE_KEYS);
    let mut store = Store { cluster, gibibytes, objects, failed: RefCell::default() };
    let put = |number| PODS.put(scatter(number, objects), scatter(number, objects));
    let fill = async { put_in_batches(&store.cluster, objects, put).await.map(drop) };
    store.step(&format!("Write {} objects", grouped(objects)), false, fill).await?;

    let restart = store.cluster.restart().await?;
    store.print("Restart after `kill -9`", restart, 0.0, "")?;
    let connection = store.cluster.connect(0).await?;
    verify(&connection, objects).await?;
    store.step(&format!("{RANGES} ranges of 10,000 scattered objects"), false, ranges(&connection, objects)).await?;
    store.step("Backup", true, backup(&connection, objects)).await?;

    let learner = store.cluster.add_learner(&options.evenkeel, options).await?;
    store.step("A new member catches up", true, catch_up(&store.cluster, objects)).await?;
    store.cluster.remove_learner(learner).await?;
    std::fs::remove_dir_all(options.cluster_directory().join("n1"))?;

    store.step("Delete three quarters of the objects", true, delete(&connection, objects)).await?;
    let revision = store.cluster.status(0).await?.header.unwrap_or_default().revision;
    let compaction = connection.call(COMPACT, pb::CompactionRequest { revision, physical: true });
    store.step("Compaction", true, compaction).await?;
    store.step("Garbage collection", true, garbage_collection(&store.cluster)).await?;
    verify(&connection, objects / 4).await?;
    match store.failed.take() {
        failed if failed.is_empty() => Ok(()),
        failed => Err(format!("these steps failed: {}", failed.join(", ")).into()),
    }
}

struct Store {
    cluster: Cluster,
    gibibytes: f64,
    objects: u64,
    failed: RefCell<Vec<String>>,
}

impl Store {
    /// Runs `work` and prints its row. After a failure, the run continues as long as the first member does.
    async fn step(
        &self,
        label: &str,
        has_load: bool,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        self.cluster.reset_peak_memory()?;
        let start = Instant::now();
        let cpu_before = self.cluster.cpu_micros()?;
        let latencies = RefCell::default();
        let limit = Duration::from_secs_f64(300.0 + 120.0 * self.gibibytes);
        let result = tokio::select! {
            biased;
            result = timeout(limit, work) => result.unwrap_or_else(|_| Err(format!("not done in {limit:?}").into())),
            Err(error) = self.load(&latencies), if has_load => Err(format!("a put failed: {error}").into()),
        };
        let p99 = quantile_millis(&mut latencies.take(), 0.99).map(rounded).unwrap_or_default();
        if let Err(error) = result.and_then(|()| self.print(label, start.elapsed(), cpu_before, &p99)) {
            let size = self.gibibytes;
            let seconds = start.elapsed().as_secs();
            let peak = self.cluster.max_mebibytes("VmHWM").map(rounded).unwrap_or_default();
            println!("| {size} GiB | {label} | failed after {seconds} s: {error} | | {peak} | {p99} |");
            self.failed.borrow_mut().push(label.to_owned());
            self.cluster.status(0).await.map_err(|_| format!("the member stopped serving during the step: {label}"))?;
        }
        Ok(())
    }

    fn print(&self, label: &str, time: Duration, cpu_before: f64, p99: &str) -> Result<(), Error> {
        let cpu = (self.cluster.cpu_micros()? - cpu_before) / 1e6;
        let peak = self.cluster.max_mebibytes("VmHWM")?;
        let cells = [time.as_secs_f64(), cpu, peak].map(rounded).join(" | ");
        println!("| {} GiB | {label} | {cells} | {p99} |", self.gibibytes);
        if (MEMORY_LIMIT >> 20) < peak as u64 { Err("a member exceeded the memory limit".into()) } else { Ok(()) }
    }

    /// Rewrites objects that are never deleted at a fixed rate, and records each latency from the time it was due.
    async fn load(&self, latencies: &RefCell<Vec<u32>>) -> Result<Vec<Infallible>, Error> {
        let connection = self.cluster.connect(0).await?;
        let interval = Duration::from_secs(1) / PUTS_PER_SECOND;
        let write = async |writer: u32| {
            let mut due = Instant::now() + interval * writer;
            let mut random = Random::new(u64::from(writer) + self.cluster.cpu_micros()? as u64);
            loop {
                tokio::time::sleep_until(due.into()).await;
                let number = random.below(self.objects / 4);
                connection.call::<()>(PUT, PODS.put(number, number)).await?;
                latencies.borrow_mut().push(due.elapsed().as_micros() as u32);
                due += interval * WRITERS;
            }
        };
        try_join_all((0..WRITERS).map(write)).await
    }
}

/// Checks the number of objects on one member, and the contents of a sample.
async fn verify(connection: &Connection, objects: u64) -> Result<(), Error> {
    for number in (0..objects).step_by(objects as usize / 20) {
        let request = pb::RangeRequest { serializable: true, ..PODS.page(number, 1) };
        let found = connection.call::<pb::RangeResponse>(RANGE, request).await?;
        let expected = PODS.put(number, number);
        let is_intact = found.kvs.first().is_some_and(|kv| kv.key == expected.key && kv.value == expected.value);
        if !is_intact || found.count as u64 != objects - number {
            return Err(format!("object {number} or the count of the following objects is wrong").into());
        }
    }
    Ok(())
}

async fn ranges(connection: &Connection, objects: u64) -> Result<(), Error> {
    for first in (0..RANGES).map(|range| objects / RANGES * range) {
        PODS.read_range(connection, first, RANGE_KEYS).await?;
    }
    Ok(())
}

/// Receives a snapshot file and discards it.
async fn backup(connection: &Connection, objects: u64) -> Result<(), Error> {
    let mut responses = connection.snapshot().await?;
    let mut bytes = 0;
    while let Some(response) = responses.message::<pb::SnapshotResponse>().await? {
        bytes += response.blob.len() as u64;
    }
    let is_complete = objects * PODS.value_bytes as u64 <= bytes;
    if is_complete { Ok(()) } else { Err(format!("the snapshot file has only {bytes} bytes").into()) }
}

/// Waits until member 1 is less than one second of load behind the leader.
async fn catch_up(cluster: &Cluster, objects: u64) -> Result<(), Error> {
    loop {
        sleep(POLL_INTERVAL).await;
        cluster.max_mebibytes("VmRSS")?; // This fails if a member has exited.
        let target = cluster.status(0).await?.header.unwrap_or_default().revision - i64::from(PUTS_PER_SECOND);
        let status = timeout(Duration::from_secs(1), cluster.status(1)).await;
        if matches!(status, Ok(Ok(status)) if status.header.is_some_and(|header| target <= header.revision)) {
            return verify(&cluster.connect(1).await?, objects).await;
        }
    }
}

async fn delete(connection: &Connection, objects: u64) -> Result<(), Error> {
    for first in (objects / 4..objects).step_by(KEYS_PER_DELETE as usize) {
        let key = PODS.key(first);
        let range_end = PODS.key(first + KEYS_PER_DELETE);
        connection.call::<()>(DELETE, pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await?;
    }
    Ok(())
}

/// Waits until the log is within the size that `docs/storage.md` states, plus two partly used segments.
async fn garbage_collection(cluster: &Cluster) -> Result<(), Error> {
    loop {
        let allowed = 2 * cluster.status(0).await?.db_size_in_use + ((256 + 2 * 64) << 20);
        if gateway::metric(cluster.address(0), "evenkeel_wal_disk_bytes").await? <= allowed as f64 {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
