//! Measures whether memory stays constant during millions of puts to the same keys, which components use it, and how
//! much is released afterwards.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::connection::{COMPACT, PUT};
use crate::client::workload;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::put_round_robin;
use crate::options::Options;

/// The store is compacted after every `HISTORY` puts, keeping that many revisions.
const HISTORY: u64 = 100_000;
const ROWS: u64 = 5;
/// The final idle time. Caches are emptied within two minutes.
const IDLE: Duration = Duration::from_secs(130);
const PARTS: [&str; 7] = ["index", "events", "values", "entries", "buffers", "watchers", "calls"];

pub async fn run(options: &Options, puts: u64) -> Result<(), Error> {
    let cluster = Cluster::bootstrap(&options.evenkeel, 1, options).await?;
    let connection = cluster.connect(0).await?;
    let rounds = puts.div_ceil(HISTORY * ROWS);
    println!("| Memory (MiB) | {} | Allocator and other | Program | Total resident |", PARTS.join(" | "));
    println!("|---|{}", "--:|".repeat(PARTS.len() + 3));
    print_row(&cluster, "At startup").await?;
    for line in 1..=ROWS {
        for _ in 0..rounds {
            put_round_robin(&cluster, HISTORY - 1, options.keys, 1_000).await?;
            let last: pb::PutResponse = connection.call(PUT, workload::put(0)).await?;
            let revision = last.header.unwrap_or_default().revision - HISTORY as i64;
            connection.call::<()>(COMPACT, pb::CompactionRequest { revision, physical: true }).await?;
        }
        print_row(&cluster, &format!("After {} million puts", (line * rounds * HISTORY) as f64 / 1e6)).await?;
    }
    tokio::time::sleep(IDLE).await;
    print_row(&cluster, &format!("After {} s idle", IDLE.as_secs())).await
}

async fn print_row(cluster: &Cluster, label: &str) -> Result<(), Error> {
    let [allocated, resident] = [cluster.mebibytes("RssAnon")?, cluster.mebibytes("VmRSS")?].map(|it| it as f64);
    let mut socket = tokio::net::TcpStream::connect(cluster.address(0)).await?;
    let mut metrics = String::new();
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    socket.read_to_string(&mut metrics).await?;
    let mut values = Vec::new();
    for part in PARTS {
        let name = format!("evenkeel_memory_bytes{{part=\"{part}\"}} ");
        let bytes = metrics
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .ok_or("the server does not export evenkeel_memory_bytes")?;
        values.push(bytes.parse::<f64>()? / f64::from(1 << 20));
    }
    values.extend([allocated - values.iter().sum::<f64>(), resident - allocated, resident]);
    println!("| {label} | {} |", Vec::from_iter(values.iter().map(|value| format!("{value:.0}"))).join(" | "));
    Ok(())
}
