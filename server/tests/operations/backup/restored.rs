//! Tests of the contents of a snapshot file, and of the cluster that is restored from it.

use std::sync::Arc;

use evenkeel::disk::checkpoint::write_initial;
use evenkeel::offline::Directory;
use evenkeel::state::Bump;
use evenkeel_storage::Disk;
use evenkeel_storage::real::RealDisk;

use super::{ALL, contents, fill, keep, pieces, restore, save, util};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, READY, TIMEOUT};

#[tokio::test]
async fn a_backup_is_of_the_moment_at_which_it_began_whatever_comes_meanwhile() {
    let old = Cluster::serving(1);
    let client = || Rpc::to(&old.nodes[0].endpoint);
    fill(&client()).await;
    // More than any buffer on the way holds.
    let mut writer = etcd_client::Client::connect([&old.nodes[0].endpoint], None).await.unwrap();
    for number in 0..12 {
        writer.put("large", vec![number; 1 << 20], None).await.unwrap();
    }
    let expected = contents(&client()).await;
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(client().open("Maintenance/Snapshot", "").await.unwrap());
    }
    let fifth_client = client();
    let mut fifth = Box::pin(fifth_client.open("Maintenance/Snapshot", ""));
    assert!(tokio::time::timeout(std::time::Duration::from_secs(1), &mut fifth).await.is_err(), "the fifth one waits");
    streams.truncate(1);
    tokio::time::timeout(TIMEOUT, fifth).await.expect("a client that hangs up makes room").unwrap();

    let first = pieces(&mut streams[0], 1).await;
    client().script(&format!("KV/DeleteRange {ALL}\nKV/Compact revision: 46\nLease/LeaseRevoke ID: 7")).await;
    let file = keep(&old, "backup", &[first, pieces(&mut streams[0], usize::MAX).await].concat());
    let mut new = Cluster::new(3);
    new.nodes.iter().for_each(|node| _ = restore(util(), &file, node, &["--initial-cluster-token=new"]).unwrap());
    for _ in 0..2 {
        new.start();
        for node in &new.nodes {
            assert_eq!(contents(&Rpc::to(&node.endpoint)).await, expected);
        }
        new.nodes.iter_mut().for_each(|node| node.kill());
    }
}

#[tokio::test]
async fn the_last_member_gives_a_backup_and_the_restored_one_takes_new_members() {
    let mut old = Cluster::serving(2);
    let client = Rpc::to(&old.nodes[0].endpoint);
    client.script("KV/Put key: 'a' value: 'kept'\nMaintenance/Alarm action: ACTIVATE alarm: NOSPACE memberID: 1").await;
    old.nodes[1].kill();
    let mut new = Cluster::new(1);
    restore(util(), &keep(&old, "backup", &save(&client).await), &new.nodes[0], &[]).unwrap();
    old.nodes[0].logged("may lack the latest writes");
    new.start();
    let second = new.join();
    Rpc::to(&new.nodes[0].endpoint).ok("Cluster/MemberAdd", &format!("peer_urls: '{}'", new.nodes[second].peer)).await;
    new.nodes[second].start();
    new.nodes[second].logged(READY);
    assert!(Rpc::to(&new.nodes[second].endpoint).ok("KV/Put", "key: 'a' prev_kv: true").await.contains("kept"));
}

#[tokio::test]
async fn members_of_different_backups_make_no_cluster() {
    let old = Cluster::serving(1);
    let mut new = Cluster::new(2);
    for node in &mut new.nodes {
        let client = Rpc::to(&old.nodes[0].endpoint);
        client.ok("KV/Put", "key: 'a'").await;
        restore(util(), &keep(&old, "backup", &save(&client).await), node, &[]).unwrap();
        node.start();
    }
    new.nodes[0].logged("cluster ID mismatch");
    assert!(!new.nodes[0].killed().contains(READY));
}

#[tokio::test]
async fn a_member_that_has_lost_the_revision_bump_gets_it_back() {
    let old = Cluster::serving(1);
    let mut new = Cluster::new(2);
    let file = keep(&old, "backup", &save(&Rpc::to(&old.nodes[0].endpoint)).await);
    for node in &new.nodes {
        restore(util(), &file, node, &["--bump-revision=1000", "--mark-compacted"]).unwrap();
    }
    {
        // Release 0.3.0 writes the checkpoint like this.
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(new.nodes[1].data().join("member"), true).unwrap());
        let Directory { ids, mut checkpoint, .. } = Directory::read(disk.clone()).await.unwrap();
        assert_eq!(std::mem::take(&mut checkpoint.state.bump), Bump(1_001));
        write_initial(&disk, ids, &checkpoint.state, checkpoint.start).await.unwrap();
    }
    new.start();
    let [first, second] = [0, 1].map(|at| Rpc::to(&new.nodes[at].endpoint));
    first.ok("KV/Put", "key: 'a'").await;
    second.ok("KV/Range", "key: 'a'").await;
    assert_eq!(second.ok("Maintenance/HashKV", "").await, first.ok("Maintenance/HashKV", "").await);
}
