//! Measures whether memory stays constant during millions of puts to the same keys, which components use it, and how
//! much is released afterwards.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::cluster::Cluster;
use super::connection::{COMPACT, PUT};
use super::measure::put_in_turn;
use super::{Failure, Options, workload};

/// The store is compacted after every `HISTORY` puts, keeping that many revisions.
const HISTORY: u64 = 100_000;
const LINES: u64 = 5;
/// The final idle time. Caches are emptied within two minutes.
const IDLE: Duration = Duration::from_secs(130);
const PARTS: [&str; 7] = ["index", "events", "values", "entries", "buffers", "watchers", "calls"];

pub async fn bench(options: &Options, puts: u64) -> Result<(), Failure> {
    let data = options.data.join("data");
    let _ = std::fs::remove_dir_all(&data);
    let cluster = Cluster::start(&options.programs[0], &data, 1, options).await?;
    let (link, rounds) = (cluster.link(0).await?, puts.div_ceil(HISTORY * LINES));
    println!("| MiB | {} | allocator and the rest | program | resident |", PARTS.join(" | "));
    println!("|---|{}", "--:|".repeat(PARTS.len() + 3));
    account(&cluster, "at the start").await?;
    for line in 1..=LINES {
        for _ in 0..rounds {
            put_in_turn(&cluster, HISTORY - 1, options.keys, 1_000).await?;
            let last: pb::PutResponse = link.call(PUT, workload::put(0)).await?;
            let revision = last.header.unwrap_or_default().revision - HISTORY as i64;
            link.call::<()>(COMPACT, pb::CompactionRequest { revision, physical: true }).await?;
        }
        account(&cluster, &format!("after {} M puts", (line * rounds * HISTORY) as f64 / 1e6)).await?;
    }
    tokio::time::sleep(IDLE).await;
    account(&cluster, &format!("{} s idle", IDLE.as_secs())).await?;
    drop(cluster);
    Ok(std::fs::remove_dir_all(data)?)
}

async fn account(cluster: &Cluster, when: &str) -> Result<(), Failure> {
    let [allocated, resident] = [cluster.mebibytes("RssAnon")?, cluster.mebibytes("VmRSS")?].map(|it| it as f64);
    let address = cluster.endpoints[0].strip_prefix("http://").ok_or("--steady does not support TLS")?;
    let (mut socket, mut page) = (tokio::net::TcpStream::connect(address).await?, String::new());
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    socket.read_to_string(&mut page).await?;
    let mut figures = Vec::new();
    for part in PARTS {
        let name = format!("evenkeel_memory_bytes{{part=\"{part}\"}} ");
        let bytes = page
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .ok_or("the server does not export evenkeel_memory_bytes")?;
        figures.push(bytes.parse::<f64>()? / f64::from(1 << 20));
    }
    figures.extend([allocated - figures.iter().sum::<f64>(), resident - allocated, resident]);
    println!("| {when} | {} |", Vec::from_iter(figures.iter().map(|figure| format!("{figure:.0}"))).join(" | "));
    Ok(())
}
