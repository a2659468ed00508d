//! End-to-end tests of a member's self-repair, limits and monitoring, with real processes and files.

mod checkpoints;
mod damaged_values;
mod differing_state;
mod limits;
mod lost_entries;
mod metrics;
mod offline;
mod rejoin;
mod two_moments;

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::support::rpc::Rpc;
use crate::support::{self, Cluster, Node, READY, page, until};

const REPAIRED: &str = "repaired the data of this member";
const WITHHELD: &str = "Unavailable: evenkeel: the data of this member are damaged; ask another member";

/// A cluster with these flags, in which `a`, `b` and `c` have [`value`]s on every member.
async fn filled(size: usize, flags: &str) -> Cluster {
    let mut cluster = Cluster::new(size);
    for node in &mut cluster.nodes {
        flags.split_whitespace().for_each(|flag| node.add(flag));
    }
    cluster.start();
    for key in ["a", "b", "c", "last"] {
        rpc(&cluster.nodes[0]).ok("KV/Put", &format!("key: '{key}' value: '{}'", value(key))).await;
    }
    for node in &cluster.nodes {
        rpc(node).ok("KV/Range", "key: 'last'").await;
    }
    cluster
}

fn value(key: &str) -> String {
    format!("the-value-of-{key}")
}

fn rpc(node: &Node) -> Rpc {
    Rpc::to(&node.endpoint)
}

/// Whether the member itself has the key's value.
async fn has(node: &Node, key: &str) -> Result<bool, String> {
    let answer = rpc(node).call("KV/Range", &format!("key: '{key}' serializable: true")).await?;
    Ok(answer.contains(&value(key)))
}

fn restart(node: &mut Node) {
    node.kill();
    start(node);
}

fn start(node: &mut Node) {
    node.start();
    node.logged(READY);
}

/// The files in a folder of the member whose names end so, in order.
fn files(node: &Node, folder: &str, ending: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(node.data().join("member").join(folder)).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = all.filter(|path| path.to_str().unwrap().ends_with(ending)).collect();
    files.sort_unstable();
    files
}

/// The member's first WAL segment, and the offset of the key's value in it.
fn find_value(node: &Node, key: &str) -> (std::fs::File, u64) {
    let file = std::fs::File::options().read(true).write(true).open(&files(node, "wal", ".seg")[0]).unwrap();
    let mut start = vec![0; 1 << 20];
    let value = value(key);
    file.read_exact_at(&mut start, 0).unwrap();
    let at = start.windows(value.len()).position(|bytes| bytes == value.as_bytes()).expect("the value is there");
    (file, at as u64)
}

/// Changes a byte of the key's value.
fn spoil(node: &Node, key: &str) {
    let (file, at) = find_value(node, key);
    file.write_all_at(b"X", at).unwrap();
}

/// Waits until the end file says that the key's value is durable, so that its corruption cannot be taken for a torn write.
async fn end_file_covers(node: &Node, key: &str) {
    let (_, at) = find_value(node, key);
    until("the end file is updated", async || {
        let record = std::fs::read(node.data().join("member/wal-end")).unwrap();
        at < u64::from(u32::from_le_bytes(record[36..40].try_into().unwrap()))
    })
    .await;
}

fn http(node: &Node, path: &str) -> String {
    page(&node.endpoint, path)
}

/// The sum of the series of a name that have all the labels after it. None when there is none.
fn sum(scrape: &str, wanted: &str) -> Option<f64> {
    let (name, labels) = wanted.split_once(' ').unwrap_or((wanted, ""));
    let named = scrape.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    let found = named.filter(|line| labels.split(' ').all(|label| line.replace('"', "").contains(label)));
    found.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).reduce(|sum: f64, more| sum + more)
}

fn metric(node: &Node, wanted: &str) -> f64 {
    sum(&http(node, "/metrics"), wanted).expect(wanted)
}

fn leader(cluster: &Cluster) -> usize {
    cluster.nodes.iter().position(|node| metric(node, "etcd_server_is_leader") == 1.0).expect("one leads")
}
