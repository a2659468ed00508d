//! Measures the time and memory that each server needs to save a snapshot file of a large store, with and without
//! concurrent writes. Each server then restores each snapshot file, and Evenkeel imports the directory of a killed etcd.
//!
//! Memory is the anonymous resident memory of the process (`RssAnon`), which excludes mapped files. The server is
//! restarted first, so that memory retained by its allocator from filling the store cannot hide new allocations.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;

use crate::client::connection::PUT;
use crate::client::workload::{key, scatter};
use crate::cluster::{Cluster, kibibytes};
use crate::error::Error;
use crate::measure::put_in_batches;
use crate::options::{Options, Server};

static VALUE: [u8; 512] = [b'v'; 512];
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time that an allocator gets to release the memory that was freed after startup.
const SETTLE_TIME: Duration = Duration::from_secs(5);

fn put(number: u64, keys: u64) -> pb::PutRequest {
    pb::PutRequest { key: key(scatter(number, keys)), value: VALUE[..].into(), ..Default::default() }
}

pub async fn run(options: &Options, versions: u64) -> Result<(), Error> {
    let file = options.data.join("backup.db");
    for source in options.servers() {
        eprintln!("{}: writing {versions} versions of {} keys", source.name, options.keys);
        let cluster = Cluster::bootstrap(source.program, 1, options).await?;
        put_in_batches(&cluster, versions, |number| put(number, options.keys)).await?;
        let expected = hash(&cluster, 0).await?;
        drop(cluster);
        for with_writes in [false, true] {
            let cluster = Cluster::start(source.program, 1, options).await?;
            println!("{} saved {}", source.name, measure_save(&cluster, &file, with_writes, options).await?);
        }
        for target in options.servers() {
            options.remove_cluster_directory()?;
            let start = Instant::now();
            let (restored, peak) = restore(target, &file, &options.cluster_directory().join("n0"), options).await?;
            let cluster = Cluster::start(target.program, 1, options).await?;
            let name = target.name;
            let serving = start.elapsed();
            expect_hash(&cluster, name, expected).await?;
            println!("  {name} restored the file in {restored:.1?} with {peak} MiB, and served after {serving:.1?}");
            if target.is_etcd {
                drop(cluster);
                let start = Instant::now();
                let cluster = Cluster::start(&options.evenkeel, 1, options).await?;
                let serving = start.elapsed();
                let peak = cluster.mebibytes("VmHWM")?;
                expect_hash(&cluster, "Evenkeel", expected).await?;
                println!("  Evenkeel imported that etcd's directory with {peak} MiB, and served after {serving:.1?}");
            }
        }
    }
    Ok(std::fs::remove_file(&file)?)
}

/// Saves a snapshot file with etcdctl, and returns how long that took.
pub async fn save(cluster: &Cluster, file: &Path, options: &Options) -> Result<Duration, Error> {
    let mut etcdctl = Command::new(options.etcd().ok_or("a backup requires --etcd")?.with_file_name("etcdctl"));
    etcdctl.args(["--endpoints", cluster.address(0), "snapshot", "save"]).arg(file);
    Ok(time(etcdctl).await?.0)
}

/// Restores a snapshot file with the server's own tool, and returns its duration and peak memory in MiB.
pub async fn restore(
    server: Server<'_>,
    file: &Path,
    data: &Path,
    options: &Options,
) -> Result<(Duration, u64), Error> {
    let peer = format!("http://127.0.0.1:{}", options.port + 1);
    let mut tool =
        Command::new(if server.is_etcd { server.program.with_file_name("etcdutl") } else { server.program.into() });
    tool.args((!server.is_etcd).then_some("util")).args(["snapshot", "restore"]).arg(file);
    tool.args(["--name=n0", &format!("--initial-cluster=n0={peer}"), "--initial-advertise-peer-urls", &peer]);
    tool.arg("--data-dir").arg(data);
    time(tool).await
}

async fn hash(cluster: &Cluster, revision: i64) -> Result<(i64, u32), Error> {
    let connection = cluster.connect(0).await?;
    let request = pb::HashKvRequest { revision };
    let response: pb::HashKvResponse = connection.call("/etcdserverpb.Maintenance/HashKV", request).await?;
    Ok((response.hash_revision, response.hash))
}

async fn expect_hash(cluster: &Cluster, name: &str, expected: (i64, u32)) -> Result<(), Error> {
    match hash(cluster, expected.0).await? == expected {
        true => Ok(()),
        false => Err(format!("{name}'s HashKV differs from that of the original store").into()),
    }
}

async fn measure_save(cluster: &Cluster, file: &Path, with_writes: bool, options: &Options) -> Result<String, Error> {
    let _ = std::fs::remove_file(file);
    tokio::time::sleep(SETTLE_TIME).await;
    let connection = cluster.connect(0).await?;
    let initial = cluster.mebibytes("RssAnon")?;
    let mut peak = initial;
    let mut puts = 0;
    let mut max_latency = Duration::ZERO;
    let monitor = async {
        loop {
            let sent = Instant::now();
            if with_writes {
                connection.call::<()>(PUT, put(puts, options.keys)).await?;
                (puts, max_latency) = (puts + 1, max_latency.max(sent.elapsed()));
            } else {
                tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
            }
            peak = peak.max(cluster.mebibytes("RssAnon")?);
        }
    };
    let duration = tokio::select! {
        biased;
        saved = save(cluster, file, options) => saved?,
        failed = monitor => return failed,
    };
    let size = file.metadata()?.len() >> 20;
    let added = peak - initial;
    let writes = format!("; {puts} concurrent puts had a highest latency of {max_latency:.0?}");
    let writes = if with_writes { writes.as_str() } else { "" };
    Ok(format!("{size} MiB in {duration:.1?}, and its memory grew from {initial} MiB by {added} MiB{writes}"))
}

/// Runs a command to its end, and returns its duration and peak memory in MiB.
async fn time(mut command: Command) -> Result<(Duration, u64), Error> {
    let start = Instant::now();
    let program = command.get_program().display().to_string();
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let child = child.map_err(|error| format!("cannot run {program}: {error}"))?;
    let id = child.id();
    let mut peak = 0;
    let mut ended = tokio::task::spawn_blocking(move || child.wait_with_output());
    let output = loop {
        peak = peak.max(kibibytes(id, "RssAnon").unwrap_or(0));
        if let Ok(output) = tokio::time::timeout(MEMORY_POLL_INTERVAL, &mut ended).await {
            break output??;
        }
    };
    if !output.status.success() {
        return Err(format!("{program} failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok((start.elapsed(), peak / 1024))
}
