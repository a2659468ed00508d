//! End-to-end tests of backups. Snapshot files are saved and restored by both Evenkeel and etcd.

mod beside_etcd;
mod dormant;
mod refusals;
mod restored;
mod salvage;
mod salvage_model;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::rpc::{Answers, Rpc};
use crate::support::{Cluster, Node, evenkeel, run};

const ALL: &str = r"key: '\0' range_end: '\0'";

fn util() -> Command {
    evenkeel(["util"])
}

/// What it prints, or its exit code and complaint.
fn said(command: &mut Command) -> Result<String, String> {
    let output = run(command);
    match output.status.code() {
        Some(0) => Ok(String::from_utf8(output.stdout).unwrap()),
        code => Err(format!("{code:?}: {}", String::from_utf8_lossy(&output.stderr))),
    }
}

fn restore(mut tool: Command, file: &Path, node: &Node, flags: &[&str]) -> Result<String, String> {
    let is_shared = |flag: &&String| ["--name", "--data-dir", "--initial-"].iter().any(|name| flag.starts_with(name));
    said(tool.args(["snapshot", "restore"]).arg(file).args(node.arguments().iter().filter(is_shared)).args(flags))
}

/// So many pieces at most.
async fn pieces(stream: &mut Answers, count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..count {
        let Some(piece) = stream.0.message().await.unwrap() else { break };
        bytes.extend_from_slice(piece.get_field_by_name("blob").unwrap().as_bytes().unwrap());
    }
    bytes
}

fn keep(cluster: &Cluster, name: &str, bytes: &[u8]) -> PathBuf {
    std::fs::write(cluster.directory().join(name), bytes).unwrap();
    cluster.directory().join(name)
}

async fn save(client: &Rpc) -> Vec<u8> {
    pieces(&mut client.open("Maintenance/Snapshot", "").await.unwrap(), usize::MAX).await
}

/// A history with all that a row can be, and enough of it for three levels of pages.
async fn fill(client: &Rpc) {
    let first = r"Lease/LeaseGrant ID: 7 TTL: 600
        Lease/LeaseGrant ID: -7 TTL: 700
        Lease/LeaseGrant ID: 8 TTL: 600
        KV/Put key: 'gone' value: 'x'
        KV/Put key: 'old' value: 'below the floor'
        KV/DeleteRange key: 'gone'
        KV/Compact revision: 4 physical: true
        KV/Put key: '\0\xff' lease: -7
        KV/Put key: 'old' ignore_value: true lease: 7
        KV/Put key: 'revoked' lease: 8
        Lease/LeaseRevoke ID: 8";
    client.script(first).await;
    for round in 0..12 {
        let put = |key: usize| {
            format!(
                "success {{ request_put {{ key: 'k{}' value: '{}' }} }}",
                key * 7 % 100,
                "v".repeat(key * round * 3)
            )
        };
        client.ok("KV/Txn", &String::from_iter((0..100).map(put))).await;
        client.ok("KV/DeleteRange", &format!("key: 'k{round}' range_end: 'k{round}5'")).await;
    }
    client.ok("KV/Put", &format!("key: 'large' value: '{}'", "v".repeat(300_000))).await;
}

/// What a client can see of it.
async fn contents(client: &Rpc) -> Vec<Result<String, String>> {
    let mut seen = vec![Ok(client.ok("Maintenance/HashKV", "").await)];
    for revision in [0, 3, 4, 7] {
        seen.push(client.call("KV/Range", &format!("{ALL} revision: {revision} keys_only: {}", revision == 0)).await);
    }
    for lease in [7, -7, 8] {
        let answer = client.ok("Lease/LeaseTimeToLive", &format!("ID: {lease} keys: true")).await;
        seen.push(Ok(answer.split(',').filter(|field| !field.starts_with("TTL")).collect()));
    }
    seen.extend([client.call("Auth/AuthStatus", "").await, client.call("Auth/RoleGet", "role: 'app'").await]);
    seen
}
