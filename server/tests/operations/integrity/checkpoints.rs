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
    assert!(node.ends().1.contains("a copy of a running member"));
    assert!(paths[0].exists());
}
