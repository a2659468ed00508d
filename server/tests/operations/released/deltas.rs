//! Incremental checkpoints (deltas) in recorded data: makes a release write them, and checks that this build starts from them.

use std::path::{Path, PathBuf};

use etcd_client::{Client, Txn, TxnOp};

use super::contents::BALLAST;
use super::{Case, SNAPSHOT_COUNT, assert_same, contents};
use crate::support::web::metric;
use crate::support::{Cluster, Node, until};

/// The value of `--max-txn-ops` that [`write_ballast`] needs.
pub const TXN_OPS: u16 = 1_000;

/// A member writes deltas only if its store has this many key versions.
const VERSIONS_MIN: usize = 1 << 16;

fn files(node: &Node) -> Vec<PathBuf> {
    let all = std::fs::read_dir(node.data().join("member/checkpoint")).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|extension| extension == "delta")).collect()
}

/// Makes the store large enough for deltas, with versions that compress well.
pub async fn write_ballast(client: &mut Client) {
    let put = |number: u16| TxnOp::put([BALLAST, &number.to_be_bytes()].concat(), "", None);
    for _ in 0..VERSIONS_MIN.div_ceil(TXN_OPS.into()) {
        client.txn(Txn::new().and_then(Vec::from_iter((0..TXN_OPS).map(put)))).await.unwrap();
    }
}

/// Writes until the member has one more delta.
pub async fn write_next(client: &mut Client, node: &Node) {
    let before = files(node).len();
    until("there is a new delta", async || {
        client.put("many/0", "until the next delta", None).await.unwrap();
        before < files(node).len()
    })
    .await;
}

/// Opens the data with and without its deltas. The contents must be the same, and only the second start may replay the
/// entries that the deltas cover.
pub async fn assert_used(case: &Case, kept: &Path) {
    let with_deltas = case.unpacked(kept);
    assert!(2 <= files(&with_deltas.nodes[0]).len(), "{} has no chain of deltas", kept.display());
    let replayed = replayed_puts(with_deltas, kept).await;
    assert!(replayed < SNAPSHOT_COUNT, "{}: {replayed} puts were replayed in spite of the deltas", kept.display());

    let without_deltas = case.unpacked(kept);
    files(&without_deltas.nodes[0]).iter().for_each(|path| std::fs::remove_file(path).unwrap());
    let replayed = replayed_puts(without_deltas, kept).await;
    assert!(SNAPSHOT_COUNT < replayed, "{}: only {replayed} puts were replayed without the deltas", kept.display());
}

/// Starts the member, checks its contents, and returns the number of puts that it has applied.
async fn replayed_puts(mut cluster: Cluster, kept: &Path) -> usize {
    cluster.start();
    let recorded = std::fs::read_to_string(kept.with_extension("txt")).unwrap();
    assert_same(&contents::of(&cluster, 1).await, &recorded, kept);
    metric(&cluster.nodes[0].endpoint, "/metrics", "etcd_mvcc_put_total") as usize
}
