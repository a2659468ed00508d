//! Measures the time and memory that each server needs to save a snapshot file of a large store, with and without
//! concurrent writes. Each server then restores each snapshot file.
//!
//! Memory is the anonymous resident memory of the process (`RssAnon`), which excludes mapped files. The server is
//! restarted first, so that memory retained by its allocator from filling the store cannot hide new allocations.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use futures_util::future::try_join_all;
use pb::maintenance_client::MaintenanceClient;
use tokio::process::Command;

use super::cluster::Cluster;
use super::workload::key;
use super::{Failure, Options};

const NAMES: [&str; 2] = ["evenkeel", "etcd"];
static VALUE: [u8; 512] = [b'v'; 512];
const PUTS_AT_ONCE: u64 = 100;
const WRITERS: u64 = 8;
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// The time that an allocator gets to release the memory that was freed after startup.
const SETTLING: Duration = Duration::from_secs(5);

/// Multiplies by a prime, so that the write order is unrelated to the key order.
fn put(number: u64, keys: u64) -> pb::PutRequest {
    pb::PutRequest { key: key(number * 2_654_435_761 % keys), value: VALUE[..].into(), ..Default::default() }
}

pub async fn bench(options: &Options, versions: u64) -> Result<(), Failure> {
    let (data, file) = (options.data.join("data"), options.data.join("backup.db"));
    for (name, program) in NAMES.iter().zip(&options.programs) {
        let _ = std::fs::remove_dir_all(&data);
        eprintln!("{name}: filling with {versions} versions of {} keys", options.keys);
        let expected = fill(&Cluster::start(program, &data, 1, options).await?, versions, options.keys).await?;
        for writes in [false, true] {
            println!(
                "{name} saves {}",
                save(&Cluster::start(program, &data, 1, options).await?, &file, writes, options).await?
            );
        }
        for (which, program) in options.programs.iter().enumerate() {
            std::fs::remove_dir_all(&data)?;
            let (began, peer) = (Instant::now(), format!("http://127.0.0.1:{}", options.port + 1));
            let mut tool = Command::new(if which == 0 { program.clone() } else { program.with_file_name("etcdutl") });
            tool.args((which == 0).then_some("util")).args(["snapshot", "restore"]).arg(&file);
            tool.args(["--name=n0", &format!("--initial-cluster=n0={peer}"), "--initial-advertise-peer-urls", &peer]);
            run(tool.arg("--data-dir").arg(data.join("n0"))).await?;
            let restored = began.elapsed();
            let cluster = Cluster::start(program, &data, 1, options).await?;
            let serves = began.elapsed();
            if hash(&cluster, expected.0).await? != expected {
                return Err(
                    format!("the HashKV of {} after the restore differs from that of {name}", NAMES[which]).into()
                );
            }
            println!(
                "  {} restores it in {restored:.1?}, serves after {serves:.1?}, with an equal HashKV",
                NAMES[which]
            );
        }
    }
    Ok(std::fs::remove_dir_all(&data).and(std::fs::remove_file(&file))?)
}

async fn fill(cluster: &Cluster, versions: u64, keys: u64) -> Result<(i64, u32), Failure> {
    let writers = (0..WRITERS).map(async |writer| {
        let mut kv = cluster.kv().await?;
        for first in (writer * PUTS_AT_ONCE..versions).step_by((WRITERS * PUTS_AT_ONCE) as usize) {
            let op = |number| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(number, keys))) };
            kv.txn(pb::TxnRequest {
                success: (first..versions.min(first + PUTS_AT_ONCE)).map(op).collect(),
                ..Default::default()
            })
            .await?;
        }
        Ok::<_, Failure>(())
    });
    try_join_all(writers).await?;
    hash(cluster, 0).await
}

async fn hash(cluster: &Cluster, revision: i64) -> Result<(i64, u32), Failure> {
    let answer =
        MaintenanceClient::new(cluster.channel().await?).hash_kv(pb::HashKvRequest { revision }).await?.into_inner();
    Ok((answer.hash_revision, answer.hash))
}

async fn save(cluster: &Cluster, file: &Path, writes: bool, options: &Options) -> Result<String, Failure> {
    let _ = std::fs::remove_file(file);
    tokio::time::sleep(SETTLING).await;
    let (mut kv, before, began) = (cluster.kv().await?, cluster.mebibytes("RssAnon")?, Instant::now());
    let (mut most, mut puts, mut slowest) = (before, 0, Duration::ZERO);
    let meanwhile = async {
        loop {
            let asked = Instant::now();
            if writes {
                kv.put(put(puts, options.keys)).await?;
                (puts, slowest) = (puts + 1, slowest.max(asked.elapsed()));
            } else {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
            most = most.max(cluster.mebibytes("RssAnon")?);
        }
    };
    let mut etcdctl = Command::new(options.programs[1].with_file_name("etcdctl"));
    tokio::select! {
        biased;
        saved = run(etcdctl.args(["--endpoints", &cluster.endpoints[0], "snapshot", "save"]).arg(file)) => saved?,
        failed = meanwhile => return failed,
    }
    let (size, took, more) = (file.metadata()?.len() >> 20, began.elapsed(), most - before);
    Ok(format!(
        "{size} MiB in {took:.1?}, with {before} + {more} MiB of memory; {puts} puts meanwhile, the slowest {slowest:.0?}"
    ))
}

async fn run(command: &mut Command) -> Result<(), Failure> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}
