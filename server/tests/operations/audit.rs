//! The audit log, with real files.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::support::rpc::Rpc;
use crate::support::web::{metric, post};
use crate::support::{Cluster, evenkeel, run, until};

/// Starts a member whose audit log is prepared by `prepare`.
fn audited(flags: &str, prepare: impl FnOnce(&Path)) -> (Cluster, Rpc, PathBuf) {
    let mut cluster = Cluster::new(1);
    let path = cluster.directory().join("audit.log");
    prepare(&path);
    cluster.nodes[0].add(&format!("--audit-log-path={}", path.display()));
    flags.split_whitespace().for_each(|flag| cluster.nodes[0].add(flag));
    cluster.start();
    let rpc = Rpc::to(&cluster.nodes[0].endpoint);
    (cluster, rpc, path)
}

/// Returns the operation, the user, the result and the keys of each record.
fn summary(path: &Path) -> Vec<String> {
    let summarize = |line| {
        let record: Value = serde_json::from_str(line).ok()?;
        let text = |value: &Value, name| value[name].as_str().unwrap_or("?").to_owned();
        let keys = record["keys"].as_array()?.iter().map(|key| format!(" {}:{}", text(key, "op"), text(key, "key")));
        Some(["operation", "user", "result"].map(|name| text(&record, name)).join("|") + &String::from_iter(keys))
    };
    std::fs::read_to_string(path).unwrap().lines().filter_map(summarize).collect()
}

#[tokio::test]
async fn changes_denials_and_expiries_of_all_protocols_are_recorded_without_secrets() {
    let (mut cluster, nobody, path) = audited("", |_| {});
    let node = &mut cluster.nodes[0];
    nobody
        .script(
            "Auth/UserAdd name: 'root' password: 'secret password'
             Auth/UserAdd name: 'ann' password: 'secret password'
             Auth/UserGrantRole user: 'root' role: 'root'
             Auth/AuthEnable",
        )
        .await;
    nobody.call("Auth/Authenticate", "name: 'ann' password: 'secret guess'").await.unwrap_err();
    let token = nobody.token("root", "secret password").await;
    let anns = nobody.token("ann", "secret password").await;
    let root = nobody.with("token", &token);
    let ann = nobody.with("token", &anns);
    ann.call("KV/Range", "key: 'a'").await.unwrap_err();
    ann.open("Watch/Watch", "create_request { key: 'w' }").await.unwrap().text().await.unwrap();
    root.script(
        "KV/Put key: 'a' value: 'secret value'
         KV/Range key: 'a'
         KV/Txn compare { key: 'a' target: VERSION version: 7 } success { request_put { key: 'no' } } failure { request_delete_range { key: 'a' } }
         Lease/LeaseGrant ID: 255 TTL: 2
         KV/Put key: 'leased' lease: 255",
    )
    .await;
    assert_eq!(post(&node.endpoint, "kv/put", &[&format!("Authorization: {token}")], r#"{"key":"aHR0cA=="}"#).0, 200);
    until("the lease expires", async || summary(&path).last().is_some_and(|it| it.starts_with("LeaseExpire"))).await;
    root.ok("KV/Put", "key: 'last'").await;
    node.terminate();
    let expected = [
        "UserAdd||OK",
        "UserAdd||OK",
        "UserGrantRole||OK",
        "AuthEnable||OK",
        "Authenticate||InvalidArgument",
        "Range|ann|PermissionDenied read:a",
        "Watch|ann|PermissionDenied read:w",
        "Put|root|OK put:a",
        "Txn|root|OK delete:a",
        "LeaseGrant|root|OK",
        "Put|root|OK put:leased",
        "Put|root|OK put:http",
        "LeaseExpire||OK delete:leased",
        "Put|root|OK put:last",
    ];
    assert_eq!(summary(&path), expected);
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(!text.contains("secret") && !text.contains(&token), "{text}");
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert!(last["revision"] == 7 && last["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{last}");

    let dump = run(evenkeel(["util", "wal", "dump"]).arg(node.data()));
    assert!(String::from_utf8_lossy(&dump.stdout).contains("else [DeleteRange a]\tby root\n"), "{dump:?}");
}

#[tokio::test]
async fn options_choose_reads_and_prefixes_and_an_old_file_is_made_private() {
    let cut_off = |path: &Path| std::fs::write(path, r#"{"time":"20"#).unwrap();
    let (mut cluster, rpc, path) = audited("--audit-log-reads --audit-log-prefixes=/a/,/b/", cut_off);
    rpc.script(
        "KV/Put key: '/a/1'
         KV/Put key: '/c/1'
         KV/Range key: '/b/1'
         KV/Range key: '/c/1'
         KV/DeleteRange key: '/' range_end: '0'",
    )
    .await;
    cluster.nodes[0].terminate();
    assert_eq!(summary(&path), ["Put||OK put:/a/1", "Range||OK read:/b/1", "DeleteRange||OK delete:/"]);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

/// A transaction whose record has about 240 kB.
fn large_read() -> String {
    format!("success {{ request_range {{ key: '{}' }} }}", "k".repeat(4_000)).repeat(60)
}

#[tokio::test]
async fn the_file_is_rotated_and_replaced_if_it_is_moved() {
    let (cluster, rpc, path) = audited(r#"--audit-log-reads --log-rotation-config-json={"maxsize":1}"#, |_| {});
    let logs = || {
        let files = std::fs::read_dir(cluster.directory()).unwrap().map(|entry| entry.unwrap().path());
        Vec::from_iter(files.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("audit")))
    };
    for _ in 0..6 {
        rpc.ok("KV/Txn", &large_read()).await;
    }
    until("two files have all records", async || {
        logs().len() == 2 && path.exists() && logs().iter().map(|log| summary(log).len()).sum::<usize>() == 6
    })
    .await;
    std::fs::rename(&path, cluster.directory().join("moved")).unwrap();
    rpc.ok("KV/Put", "key: 'k'").await;
    until("a new file has the record", async || path.exists() && summary(&path) == ["Put||OK put:k"]).await;
    assert!(logs().iter().all(|log| log.metadata().unwrap().permissions().mode() & 0o777 == 0o600));
}

#[tokio::test]
async fn a_log_that_accepts_nothing_stalls_no_call_and_counts_each_lost_record() {
    const CALLS: u64 = 90;
    let pipe = |path: &Path| assert!(run(std::process::Command::new("mkfifo").arg(path)).status.success());
    let (cluster, rpc, path) = audited("--audit-log-reads", pipe);
    for _ in 1..CALLS {
        rpc.ok("KV/Txn", &large_read()).await;
    }
    rpc.ok("KV/Put", "key: 'last'").await;
    let lost = metric(&cluster.nodes[0].endpoint, "/metrics", "evenkeel_audit_records_lost_total") as u64;
    let lines = std::io::BufRead::lines(std::io::BufReader::new(std::fs::File::open(path).unwrap()));
    let records = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let counts = records.take_while(|record| record["operation"] != "Put").map(|record| record["lostRecords"].as_u64());
    let (losses, kept): (Vec<_>, Vec<_>) = counts.partition(Option::is_some);
    assert!(0 < lost);
    assert_eq!(json!([losses, kept.len()]), json!([[lost], CALLS - 1 - lost]));
}

#[test]
fn a_path_that_cannot_be_used_stops_the_start() {
    for (flags, expected) in [
        (&["--audit-log-path=DIR"][..], "check --audit-log-path"),
        (&["--audit-log-path=DIR/log", "--log-outputs=stderr,DIR/./log"], "a file of its own"),
    ] {
        let mut cluster = Cluster::new(1);
        let directory = cluster.directory().display().to_string();
        flags.iter().for_each(|flag| cluster.nodes[0].add(&flag.replace("DIR", &directory)));
        cluster.nodes[0].start();
        let (status, log) = cluster.nodes[0].ends();
        assert!(!status.success() && log.contains(expected), "{log}");
    }
}
