//! A member is too damaged to start.

use super::*;

async fn is_whole_and_votes(cluster: &Cluster, at: usize) {
    let old = evenkeel::boot::member_id(&[cluster.nodes[at].peer.clone()], "etcd-cluster").to_string();
    until("the successor has the vote", async || {
        let members = rpc(&cluster.nodes[at]).call("Cluster/MemberList", "").await;
        members.is_ok_and(|members| !members.contains(&old) && !members.contains("isLearner"))
    })
    .await;
    assert_eq!(has(&cluster.nodes[at], "a").await, Ok(true));
}

fn spoil_checkpoint(node: &Node) {
    for path in files(node, "checkpoint", ".ckpt") {
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 0xff;
        std::fs::write(path, bytes).unwrap();
    }
}

fn is_refused(node: &mut Node) -> String {
    node.start();
    let (status, log) = node.ends();
    assert!(status.code() == Some(1) && log.contains("cannot trust its data"), "{log}");
    log
}

#[tokio::test]
async fn with_a_damaged_log_it_comes_back_by_itself_once_and_keeps_its_old_files() {
    let mut cluster = filled(3, "").await;
    let node = &mut cluster.nodes[2];
    node.terminate();
    spoil(node, "a");
    // As kubeadm's first member, whose flags name no other.
    node.add(&format!("--initial-cluster=n3={}", node.peer));
    node.add("--auto-repair=false");
    is_refused(node);
    node.add("--auto-repair=true");
    node.add(&format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", support::free_port()));
    assert!(is_refused(node).contains("the others do not list it at"));
    node.add(&format!("--initial-advertise-peer-urls={}", node.peer));
    start(node);
    assert_eq!(files(node, "wal", ".seg.damaged").len(), 1);
    is_whole_and_votes(&cluster, 2).await;
    let node = &mut cluster.nodes[2];
    restart(node);
    node.terminate();
    spoil_checkpoint(node);
    assert!(is_refused(node).contains("was corrupt before"));
    // A second rejoin would overwrite the segments that the first one has kept.
    files(node, "checkpoint", ".damaged").iter().for_each(|file| std::fs::remove_file(file).unwrap());
    assert!(is_refused(node).contains("was corrupt before"));
}

#[tokio::test]
async fn with_a_damaged_checkpoint_too_and_a_start_that_breaks_off_is_taken_up() {
    let mut cluster = filled(3, "").await;
    let node = &mut cluster.nodes[2];
    node.terminate();
    spoil_checkpoint(node);
    // No file can be renamed to the name of a folder.
    let obstacle = files(node, "wal", ".seg")[0].with_extension("seg.damaged");
    std::fs::create_dir(&obstacle).unwrap();
    node.start();
    assert!(node.ends().1.contains("comes back by itself"));
    std::fs::remove_dir(obstacle).unwrap();
    start(node);
    is_whole_and_votes(&cluster, 2).await;
}

#[tokio::test]
async fn without_a_majority_of_others_nothing_is_touched() {
    let mut cluster = filled(2, "").await;
    let node = &mut cluster.nodes[1];
    node.kill();
    spoil(node, "a");
    assert!(is_refused(node).contains("cannot rejoin automatically: none of the other"));
    assert!(files(node, "wal", ".damaged").is_empty());
}

/// Returns a cluster without a leader. Its first member has refused to start, the second one has a torn last write with the key `new`,
/// and the third one never received that write.
async fn with_a_corrupt_member_and_a_torn_write() -> Cluster {
    let mut cluster = filled(3, "--election-timeout=500").await;
    let leader = leader(&cluster);
    cluster.nodes.swap(0, leader);
    let [corrupt, torn, lagging] = &mut cluster.nodes[..] else { unreachable!() };
    lagging.kill();
    end_file_covers(torn, "last").await;
    let end_file = torn.data().join("member/wal-end");
    let older_end = std::fs::read(&end_file).unwrap();
    rpc(corrupt).ok("KV/Put", &format!("key: 'new' value: '{}'", value("new"))).await;
    corrupt.kill();
    torn.kill();
    // With the older end file, the corrupt write cannot be told from a torn one.
    std::fs::write(end_file, older_end).unwrap();
    spoil(torn, "new");
    spoil_checkpoint(corrupt);
    torn.start();
    lagging.start();
    torn.logged("votes only for a member that has them");
    assert!(is_refused(corrupt).contains("replace it with --replace"));
    cluster
}

#[tokio::test]
async fn replacing_the_corrupt_member_gives_up_a_write_that_only_its_wal_has() {
    let mut cluster = with_a_corrupt_member_and_a_torn_write().await;
    let corrupt = &mut cluster.nodes[0];
    corrupt.wipe();
    corrupt.add("--initial-cluster-state=existing");
    corrupt.add("--replace");
    start(corrupt);
    is_whole_and_votes(&cluster, 0).await;
    assert_eq!(has(&cluster.nodes[0], "new").await, Ok(false));
}

#[tokio::test]
async fn a_corrupt_member_does_not_let_the_others_drop_a_write_that_only_its_wal_has() {
    let mut cluster = with_a_corrupt_member_and_a_torn_write().await;
    let [corrupt, torn, lagging] = &mut cluster.nodes[..] else { unreachable!() };
    // Flipping the bits again repairs the checkpoint.
    spoil_checkpoint(corrupt);
    start(corrupt);
    for node in [torn, lagging] {
        node.logged(READY);
        until("the member has the write", async || has(node, "new").await == Ok(true)).await;
    }
}

#[tokio::test]
async fn a_log_on_another_disk_stays_there() {
    let mut cluster = filled(3, "").await;
    let elsewhere = cluster.directory().join("elsewhere");
    let node = &mut cluster.nodes[2];
    node.terminate();
    let inside = node.data().join("member/wal");
    std::fs::rename(&inside, &elsewhere).unwrap();
    std::os::unix::fs::symlink(&elsewhere, &inside).unwrap();
    node.add(&format!("--wal-dir={}", elsewhere.display()));
    spoil(node, "a");
    start(node);
    assert_eq!((inside.read_link().unwrap(), files(node, "wal", ".seg.damaged").len()), (elsewhere, 1));
    is_whole_and_votes(&cluster, 2).await;
    restart(&mut cluster.nodes[2]);
    assert_eq!(has(&cluster.nodes[2], "a").await, Ok(true));
}

#[tokio::test]
async fn a_learner_with_a_corrupt_checkpoint_comes_back_as_a_learner() {
    let mut cluster = filled(1, "").await;
    cluster.join();
    let [voter, learner] = &mut cluster.nodes[..] else { unreachable!("there are two") };
    rpc(voter).ok("Cluster/MemberAdd", &format!("peer_urls: '{}' isLearner: true", learner.peer)).await;
    start(learner);
    let before = rpc(voter).ok("Cluster/MemberList", "").await;
    for key in ["d", "e"] {
        rpc(voter).ok("KV/Put", &format!("key: '{key}' value: '{}'", value(key))).await;
        until("the learner has the value", async || has(learner, key).await == Ok(true)).await;
    }
    learner.terminate();
    spoil_checkpoint(learner);
    start(learner);
    // The leader looks for learners to promote several times meanwhile.
    tokio::time::sleep(3 * evenkeel::config::limits::Limits::DEFAULT.promote_look).await;
    let after = rpc(voter).ok("Cluster/MemberList", "").await;
    assert!(after != before && after.matches("isLearner").count() == 1, "{after}");
    assert_eq!(has(learner, "e").await, Ok(true));
}

/// Three voters that were added one by one, so that each has only the earlier ones in its `--initial-cluster`.
async fn grown() -> Cluster {
    let mut cluster = filled(1, "--strict-reconfig-check=false").await;
    for _ in 0..2 {
        let new = cluster.join();
        rpc(&cluster.nodes[0]).ok("Cluster/MemberAdd", &format!("peer_urls: '{}'", cluster.nodes[new].peer)).await;
        cluster.nodes[new].add("--strict-reconfig-check=false");
        start(&mut cluster.nodes[new]);
    }
    cluster
}

#[tokio::test]
async fn the_first_member_of_a_grown_cluster_finds_its_peers_in_its_corrupt_wal() {
    let mut cluster = grown().await;
    cluster.nodes[0].kill();
    spoil(&cluster.nodes[0], "b");
    until("the others have a leader", async || rpc(&cluster.nodes[1]).call("KV/Range", "key: 'a'").await.is_ok()).await;
    start(&mut cluster.nodes[0]);
    is_whole_and_votes(&cluster, 0).await;
}

#[tokio::test]
async fn a_replacement_tolerates_an_outdated_member_list_with_a_repeated_url() {
    let mut cluster = grown().await;
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    second.kill();
    second.wipe();
    second.add("--replace");
    // A typo that gives this member the URL of a healthy one must not replace that member.
    for (list, error) in [("n1=A,n2=A,n3=C", "duplicate url"), ("n2=A,n3=C", "member count is unequal")] {
        second.add(&format!("--initial-cluster={}", list.replace('A', &first.peer).replace('C', &third.peer)));
        second.start();
        assert!(second.ends().1.contains(error), "{list}");
    }
    second.add(&format!("--initial-cluster=n1={0},={0},n2={1}", first.peer, second.peer));
    start(second);
    until("the replacement is a voter with the data", async || {
        let members = rpc(second).call("Cluster/MemberList", "").await;
        members.is_ok_and(|members| !members.contains("isLearner")) && has(second, "a").await == Ok(true)
    })
    .await;
}
