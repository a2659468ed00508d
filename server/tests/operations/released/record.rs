//! Runs the binary of a release to write the data that is recorded for that release.

use std::path::Path;
use std::process::Command;

use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, LeaseGrantOptions, MemberAddOptions, PutOptions, Txn, TxnOp,
};

use super::{Case, SINGLE, SNAPSHOT_COUNT, contents, deltas, incarnations, tar};
use crate::support::rpc::Rpc;
use crate::support::{Node, READY, reference, run};

/// No test lasts so long.
const LEASE_SECONDS: i64 = 1_000_000;

/// Writes the archive of a case into `folder`, and what `program` says that it holds.
pub async fn record(case: &Case, program: &Path, folder: &Path) {
    let kept = folder.join(case.name);
    assert!(!kept.with_extension("txt").exists(), "{} is recorded, and stays as it is", kept.display());
    let mut cluster = case.cluster();
    for node in &mut cluster.nodes {
        node.program = if case.is_imported { reference("etcd").unwrap() } else { program.to_owned() };
        node.add("--strict-reconfig-check=false");
        node.add(&format!("--max-txn-ops={}", deltas::TXN_OPS));
    }
    let (voters, learners) = cluster.nodes.split_at_mut(case.voters);
    voters.iter_mut().for_each(Node::start);
    voters.iter_mut().for_each(|node| _ = node.logged(READY));
    let mut client = Client::connect([&voters[0].endpoint], None).await.unwrap();

    // Everything twice: for a checkpoint (and the learner's snapshot), and for the log behind the last one.
    write(&mut client, 1).await;
    if case.has_deltas {
        deltas::write_ballast(&mut client).await;
    }
    if case.is_imported {
        import(&mut voters[0], program);
        client = Client::connect([&voters[0].endpoint], None).await.unwrap();
    }
    for learner in learners {
        client.member_add([learner.peer.clone()], Some(MemberAddOptions::new().with_is_learner())).await.unwrap();
        learner.start();
        learner.logged(READY);
    }
    // A role raises the data format to 2.
    Rpc::to(&voters[0].endpoint).ok("Auth/RoleAdd", "name: 'recorded'").await;
    for number in 0..SNAPSHOT_COUNT {
        client.put(format!("many/{}", number % 7), number.to_string(), None).await.unwrap();
    }
    cluster.nodes.iter_mut().for_each(|node| _ = node.logged("saved snapshot"));
    if case.has_deltas {
        deltas::write_next(&mut client, &cluster.nodes[0]).await;
    }
    write(&mut client, 2).await;
    if case.has_deltas {
        // The second round ends up in a delta, so the log behind it needs a third.
        deltas::write_next(&mut client, &cluster.nodes[0]).await;
        write(&mut client, 3).await;
    }

    let contents = contents::of(&cluster, case.voters).await;
    std::fs::create_dir_all(folder).unwrap();
    if case.name == SINGLE.name {
        save_backup(&cluster.nodes[0], &folder.join("backup.tar.gz"));
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    // Segments are mostly zeros, which the archive leaves out once they are holes.
    let dig = ["-type", "f", "-size", "+1M", "-exec", "fallocate", "--dig-holes", "{}", ";"];
    assert!(run(Command::new("find").arg(cluster.directory()).args(dig)).status.success());
    tar(&["--sparse", "--owner=0", "--group=0", "-czf"], &kept.with_extension("tar.gz"), cluster.directory());
    std::fs::write(kept.with_extension("txt"), contents).unwrap();
    std::fs::write(kept.with_extension("incarnations"), incarnations::start(&mut cluster)).unwrap();
}

/// Replaces a running etcd with `program`, and deletes etcd's files.
fn import(node: &mut Node, program: &Path) {
    node.terminate();
    node.program = program.to_owned();
    node.add("--import-etcd-data");
    node.start();
    node.logged(READY);
    std::fs::remove_dir_all(node.data().join("member.etcd")).unwrap();
}

fn save_backup(node: &Node, archive: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--endpoints", &node.endpoint, "snapshot", "save", "backup.db"];
    let output = run(Command::new(reference("etcdctl").unwrap()).args(arguments).current_dir(&directory));
    assert!(output.status.success(), "{output:?}");
    tar(&["--owner=0", "--group=0", "-czf"], archive, directory.path());
}

/// One of each kind of entry and value.
async fn write(client: &mut Client, round: i64) {
    let key = |name: &str| format!("{round}/{name}");
    let leased = |id| Some(PutOptions::new().with_lease(id));
    let lives = 10 * round;
    let revoked = 10 * round + 1;
    for id in [lives, revoked] {
        client.lease_grant(LEASE_SECONDS + id, Some(LeaseGrantOptions::new().with_id(id))).await.unwrap();
        client.put(key(&format!("leased/{id}")), "held", leased(id)).await.unwrap();
    }
    client.put(key("empty"), "", None).await.unwrap();
    client.put([0xff, 0, round as u8], (0..=255).collect::<Vec<u8>>(), None).await.unwrap();
    client.put(key("large"), "0123456789abcdef".repeat(5_000), None).await.unwrap();
    let keeps_value = PutOptions::new().with_ignore_value().with_lease(lives);
    client.put(key("large"), "", Some(keeps_value)).await.unwrap();
    let both = [TxnOp::put(key("txn/a"), "a", None), TxnOp::put(key("txn/b"), "b", None)];
    client.txn(Txn::new().when([Compare::value(key("empty"), CompareOp::Equal, "")]).and_then(both)).await.unwrap();
    client.delete(key("txn/"), Some(DeleteOptions::new().with_prefix())).await.unwrap();
    client.put(key("txn/a"), "again", None).await.unwrap();
    client.lease_revoke(revoked).await.unwrap();
    // Early revisions: most of the history stays, to be compared.
    client.compact(5 + round, None).await.unwrap();
}
