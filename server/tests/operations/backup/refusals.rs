//! Tests that invalid snapshot files and flags are rejected with an error that names the problem, and leave no files
//! behind.

use std::fs;

use super::{keep, restore, said, save, util};
use crate::support::Cluster;
use crate::support::rpc::Rpc;

async fn small_backup() -> Vec<u8> {
    let cluster = Cluster::serving(1);
    let client = Rpc::to(&cluster.nodes[0].endpoint);
    client.ok("KV/Put", "key: 'name' value: 'precious'").await;
    save(&client).await
}

fn replaced(file: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let at = file.windows(old.len()).position(|bytes| bytes == old).unwrap();
    [&file[..at], new, &file[at + new.len()..]].concat()
}

#[tokio::test]
async fn a_damaged_backup_is_refused_by_the_name_of_its_fault() {
    let good = small_backup().await;
    let cluster = Cluster::new(1);
    let bare = &good[..good.len() - 32];
    let (checked, unchecked): (&[&str], &[&str]) = (&[], &["--skip-hash-check"]);
    for (bytes, flags, fault, has_status) in [
        (Vec::new(), checked, "invalid database", false),
        (b"text\n".repeat(9_999), unchecked, "invalid database", false),
        (good[..good.len() / 2].to_vec(), checked, "is truncated", false),
        (replaced(&good, b"precious", b"Precious"), checked, "sha256 does not match", false),
        (bare.to_vec(), checked, "missing hash", true),
        ([&bare[..3 * 4_096], &[0; 4_096], &bare[4 * 4_096..]].concat(), unchecked, "page 3 is corrupt", false),
        (replaced(bare, b"\x08precious", b"\x7f"), unchecked, "of the bucket \"key\" is malformed", false),
        (replaced(bare, b"name\x10\x02", b"name\x10\x09"), unchecked, "impossible numbers", true),
        (replaced(bare, b"key", b"kez"), unchecked, "not an etcd database", false),
        (replaced(bare, b"authEnabled\0", b"authEnabled\x01"), unchecked, "root user does not exist", true),
    ] {
        let file = keep(&cluster, "damaged.db", &bytes);
        let refusal = restore(util(), &file, &cluster.nodes[0], flags).expect_err(fault);
        assert!(
            refusal.starts_with("Some(1)") && refusal.contains("damaged.db") && refusal.contains(fault),
            "{fault}: {refusal}"
        );
        assert!(!cluster.nodes[0].data().exists());
        assert_eq!(
            said(util().args(["snapshot", "status"]).arg(file)).is_err_and(|it| it.contains(fault)),
            !has_status
        );
    }
}

#[tokio::test]
async fn flags_that_do_not_fit_and_data_that_are_there_are_refused() {
    let mut cluster = Cluster::new(2);
    let file = keep(&cluster, "backup", &small_backup().await);
    let node = &mut cluster.nodes[0];
    for (flags, fault) in [
        (&["--bump-revision=5"][..], "Some(128): Error: --mark-compacted required"),
        (&["--mark-compacted"], "Some(128): Error: --mark-compacted required"),
        (&["--mark-compacted", "--bump-revision=18446744073709551615"], "too few revisions"),
        (&["--name=n2"], "for member \"n1\""),
        (&["--initial-cluster=n9=http://localhost:9"], "couldn't find local name"),
    ] {
        let refusal = restore(util(), &file, node, flags).unwrap_err();
        assert!(refusal.contains(fault) && !node.data().exists(), "{refusal}");
    }
    fs::create_dir_all(node.data().join("lost+found")).unwrap();
    restore(util(), &file, node, &[]).unwrap();
    assert!(restore(util(), &file, node, &[]).unwrap_err().contains("not empty"));

    // As a restore leaves it that was killed.
    fs::rename(node.data().join("member"), node.data().join("member.restoring")).unwrap();
    node.start();
    assert!(node.ends().1.contains("has not finished"));
}
