//! Tests of a single member whose checkpoint is corrupt, or does not fit its WAL.

use super::*;

#[tokio::test]
async fn a_backup_that_was_copied_over_newer_files_is_refused_and_keeps_its_checkpoint() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    let paths = [files(node, "checkpoint", ".ckpt"), files(node, "wal", ".seg"), files(node, "", "wal-end")].concat();
    let backup = Vec::from_iter(paths.iter().map(|path| std::fs::read(path).unwrap()));
    start(node);
    rpc(node).ok("KV/Put", "key: 'a' value: 'newer'").await;
    let applied = metric(node, "etcd_server_proposals_applied_total") as u64;
    node.add("--snapshot-count=1");
    restart(node);
    until("a checkpoint has the newer value", async || {
        rpc(node).ok("KV/Put", "key: 'more'").await;
        paths[0].with_file_name(format!("{:016x}", applied + 1)) < files(node, "checkpoint", ".ckpt")[0]
    })
    .await;
    node.terminate();
    paths.iter().zip(backup).for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    node.start();
    assert!(node.ends().1.contains("an older copy was probably written over this directory"));
    assert!(paths[0].exists());
}

#[tokio::test]
async fn a_flipped_bit_in_the_only_checkpoint_is_corrected_on_disk() {
    let mut cluster = filled(1, "--snapshot-count=2").await;
    let node = &mut cluster.nodes[0];
    node.add("--snapshot-count=1000");
    restart(node);
    // These are in the length of the first block, in the member ID and in a record.
    for offset in [21, 42, 150] {
        node.terminate();
        let path = files(node, "checkpoint", ".ckpt").pop().unwrap();
        let original = std::fs::read(&path).unwrap();
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[original[offset] ^ 4], offset as u64).unwrap();
        node.start();
        node.logged("corrected a flipped bit");
        node.logged(READY);
        assert_eq!((has(node, "a").await, has(node, "last").await), (Ok(true), Ok(true)));
        assert_eq!(std::fs::read(&path).unwrap(), original);
    }
}

#[tokio::test]
async fn a_member_starts_from_its_deltas_without_a_corrupt_one_and_with_the_last_release() {
    let mut cluster = filled(1, "--max-txn-ops=1000").await;
    let node = &mut cluster.nodes[0];
    let client = evenkeel_client::Client::connect([node.endpoint.clone()], None).await.unwrap();
    for _ in 0..66 {
        let puts = Vec::from_iter((0..1_000).map(|key| evenkeel_client::TxnOp::put(key.to_string(), "", None)));
        client.txn(evenkeel_client::Txn::new().and_then(puts)).await.unwrap();
    }
    node.add("--snapshot-count=5");
    restart(node);
    let deltas = |node: &Node| files(node, "checkpoint", ".delta");
    let write_deltas = async |node: &mut Node, key: &str| {
        let before = deltas(node);
        until("there are new deltas", async || {
            rpc(node).ok("KV/Put", &format!("key: '{key}' value: '{}'", value(key))).await;
            2 <= deltas(node).iter().filter(|path| !before.contains(path)).count()
        })
        .await;
        node.kill();
    };
    write_deltas(node, "intact").await;
    start(node);
    write_deltas(node, "corrupt").await;
    std::fs::write(&deltas(node)[0], "garbage").unwrap();
    node.start();
    node.logged("an incremental checkpoint cannot be used");
    node.logged(READY);
    assert_eq!((has(node, "intact").await, has(node, "corrupt").await), (Ok(true), Ok(true)));

    let Some(old) = support::earlier::server() else { return };
    let ignores_deltas = support::earlier::is_before_0_4(&old);
    write_deltas(node, "rollback").await;
    node.add("--snapshot-count=10000");
    let current = std::mem::replace(&mut node.program, old);
    let written = deltas(node);
    start(node);
    rpc(node).ok("KV/DeleteRange", "key: 'intact'").await;
    // If the earlier release could not read the WAL, they would be the only way to start.
    assert_eq!(deltas(node), written);
    node.program = current;
    restart(node);
    assert_eq!((has(node, "rollback").await, has(node, "intact").await), (Ok(true), Ok(false)));
    if ignores_deltas {
        assert!(deltas(node).is_empty(), "the earlier release might have changed the history");
    } else {
        assert_eq!(deltas(node), written, "a member removes the deltas that it has not used");
    }
    assert!(!node.killed().contains("incremental"));
}
