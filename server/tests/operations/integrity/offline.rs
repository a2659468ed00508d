//! Tests of the commands that read a stopped member's data directory, and of what a member without a quorum reports
//! about its Raft log.

use serde_json::Value;

use super::*;

/// The output and the error output of `evenkeel util`, which must exit with this code.
pub fn util(arguments: &[&str], code: i32) -> (String, String) {
    let output = support::run(&mut support::evenkeel(["util"].iter().chain(arguments)));
    let out = String::from_utf8(output.stdout).unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {out}{error}");
    (out, error)
}

fn dir(node: &Node) -> &str {
    node.data().to_str().unwrap()
}

pub fn json(node: &Node, command: &[&str], code: i32) -> Value {
    serde_json::from_str(&util(&[command, &["--data-dir", dir(node), "-w", "json"]].concat(), code).0).unwrap()
}

#[tokio::test]
async fn the_newest_directory_is_named_offline_and_by_a_member_without_a_quorum() {
    let mut cluster = filled(3, "--election-timeout=500").await;
    let leader = leader(&cluster);
    cluster.nodes.swap(0, leader);
    cluster.nodes[2].kill();
    // Only the first branch writes, so the revision cannot be found by counting entries.
    for compared in ["a", "b"] {
        let compare = format!("compare {{ key: 'a' target: VALUE value: '{}' }}", value(compared));
        rpc(&cluster.nodes[0]).ok("KV/Txn", &format!("{compare} success {{ request_put {{ key: 'd' }} }}")).await;
    }
    assert!(util(&["status", dir(&cluster.nodes[0])], 1).1.contains("stop the member first"));
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let [newest, _, lagging] = &mut cluster.nodes[..] else { unreachable!() };
    let (status, behind) = (json(newest, &["status"], 0), json(lagging, &["status"], 0));
    assert_eq!((&status["revision"], &behind["revision"], &status["dataFormat"]), (&6.into(), &5.into(), &1.into()));
    let mut names: Vec<&str> =
        status["members"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["n1", "n2", "n3"]);
    assert!(util(&["status", dir(lagging), dir(newest)], 0).0.ends_with(&format!("Newest: {}\n", dir(newest))));
    let both: Value = serde_json::from_str(&util(&["status", "-w", "json", dir(lagging), dir(newest)], 0).0).unwrap();
    assert_eq!((&both[0]["isNewest"], &both[1]["isNewest"]), (&false.into(), &true.into()));

    let metrics = format!("http://127.0.0.1:{}", support::free_port());
    newest.add(&format!("--listen-metrics-urls={metrics}"));
    newest.start();
    let line: Value = serde_json::from_str(&newest.logged("this member has no quorum")).unwrap();
    let scrape = page(&metrics, "/metrics");
    for (logged, metric, field) in [("last-index", "index", "lastIndex"), ("last-revision", "revision", "revision")] {
        assert_eq!(line[logged], status[field], "{line}");
        assert_eq!(sum(&scrape, &format!("evenkeel_log_last_{metric}")), status[field].as_f64());
    }
}

#[tokio::test]
async fn a_check_names_the_lost_key_and_accepting_the_loss_keeps_all_others() {
    let mut cluster = filled(1, "--snapshot-count=2").await;
    let node = &mut cluster.nodes[0];
    let has_checkpoint_of_a = async || {
        // A checkpoint that falls due while another is written needs a further entry. A grant changes no revision.
        rpc(node).ok("Lease/LeaseGrant", "TTL: 999").await;
        files(node, "checkpoint", ".ckpt").iter().all(|it| *it >= it.with_file_name("0000000000000005"))
    };
    until("a checkpoint has the first key", has_checkpoint_of_a).await;
    node.terminate();
    let intact = json(node, &["check"], 0);
    assert!(intact["verdict"] == "intact" && intact["valuesChecked"].as_u64() > Some(0), "{intact}");
    let last_index = json(node, &["status"], 0)["lastIndex"].clone();
    spoil(node, "a");
    assert_eq!(json(node, &["status"], 0)["lastIndex"], last_index, "entries beyond the corruption count");
    let report = json(node, &["check"], 1);
    assert!(report["verdict"] == "cannot start" && report["lostEntries"].is_null(), "{report}");
    assert_eq!(report["lostKeys"], serde_json::json!([{"key": "a", "revision": 2}]));
    assert!(util(&["check", dir(node)], 1).0.contains("evenkeel util accept-loss"));
    assert_eq!(json(node, &["accept-loss"], 0)["revision"], 5);
    assert_eq!(json(node, &["check"], 1)["verdict"], "data lost");
    start(node);
    assert!(has(node, "a").await.is_err());
    assert_eq!((has(node, "b").await, has(node, "last").await), (Ok(true), Ok(true)));
}

fn corrupt_segment_header(node: &Node) {
    let segment = &files(node, "wal", ".seg")[0];
    let mut bytes = std::fs::read(segment).unwrap();
    bytes[12] ^= 1;
    std::fs::write(segment, bytes).unwrap();
}

#[tokio::test]
async fn a_corrupt_last_write_is_reported_after_another_corruption() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    corrupt_segment_header(node);
    let reported = || {
        let report = json(node, &["check"], 1);
        let records = json(node, &["wal", "dump"], 1);
        let dumped = records.as_array().unwrap().iter().filter(|record| record["type"] == "corruption").count();
        (report["problems"].as_array().unwrap().len(), dumped)
    };
    assert_eq!(reported(), (1, 1));
    spoil(node, "last");
    assert_eq!(reported(), (2, 2));
}

#[tokio::test]
async fn a_check_prefers_a_repair_to_a_backup_if_nothing_is_lost() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    corrupt_segment_header(node);
    let report = json(node, &["check"], 1);
    assert!(report["advice"].as_str().unwrap().starts_with("No entry or value is known to be lost."), "{report}");
    assert!(util(&["accept-loss", dir(node)], 0).0.starts_with("The WAL can be read again."));
    start(node);
    assert_eq!((has(node, "a").await, has(node, "last").await), (Ok(true), Ok(true)));
}

/// Writes `d` if `a` has its original value.
async fn compare_a(node: &Node) -> Result<String, String> {
    let compare = format!("compare {{ key: 'a' target: VALUE value: '{}' }}", value("a"));
    rpc(node).call("KV/Txn", &format!("{compare} success {{ request_put {{ key: 'd' }} }}")).await
}

#[tokio::test]
async fn a_single_member_gets_past_a_transaction_that_compares_a_lost_value() {
    let mut cluster = filled(1, "--snapshot-count=2").await;
    let node = &mut cluster.nodes[0];
    let has_checkpoint_of_all = async || {
        rpc(node).ok("Lease/LeaseGrant", "TTL: 999").await;
        files(node, "checkpoint", ".ckpt").iter().all(|it| *it >= it.with_file_name("0000000000000009"))
    };
    until("a checkpoint has all keys", has_checkpoint_of_all).await;
    node.terminate();
    node.add("--snapshot-count=1000");
    start(node);
    compare_a(node).await.unwrap();
    node.kill();
    let index = json(node, &["status"], 0)["lastIndex"].clone();
    spoil(node, "a");
    let error = util(&["accept-loss", dir(node)], 1).1;
    assert!(error.contains(&format!("entry {index} compares or sorts a lost value")), "{error}");
    let report = json(node, &["check"], 1);
    assert!(report["verdict"] == "cannot start" && report["lostEntries"]["first"] == index, "{report}");
    assert_eq!(json(node, &["accept-loss"], 0)["revision"], 5);

    start(node);
    assert!(compare_a(node).await.unwrap_err().contains("corrupt cluster"));
    let sorted = "success { request_range { key: 'a' range_end: 'z' sort_target: VALUE sort_order: ASCEND } }";
    let sorted = rpc(node).call("KV/Txn", &format!("{sorted} success {{ request_put {{ key: 'z' }} }}")).await;
    assert!(sorted.unwrap_err().contains("corrupt cluster"));
    rpc(node).ok("KV/Put", &format!("key: 'a' value: '{}'", value("a"))).await;
    assert!(compare_a(node).await.unwrap().contains("succeeded"));
}

#[tokio::test]
async fn a_loss_that_disables_authentication_is_accepted_only_by_force() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    rpc(node).ok("Auth/UserAdd", "name: 'root' password: 'a long password'").await;
    rpc(node).ok("Auth/UserGrantRole", "user: 'root' role: 'root'").await;
    rpc(node).ok("Auth/AuthEnable", "").await;
    node.terminate();
    spoil(node, "last");
    let changes = serde_json::json!(["AuthEnable", "AuthUserAdd", "AuthUserGrantRole"]);
    assert_eq!(json(node, &["check"], 1)["lostAuthChanges"], changes);
    let error = util(&["accept-loss", dir(node)], 1).1;
    assert!(error.contains("AuthEnable") && error.contains("--force"), "{error}");
    assert!(util(&["accept-loss", "--force", dir(node)], 0).0.contains("authentication may be off"));
}

#[tokio::test]
async fn status_compares_the_readable_directories_and_names_the_others() {
    let mut cluster = filled(2, "--election-timeout=500").await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    let [unreadable, corrupt] = &cluster.nodes[..] else { unreachable!() };
    files(unreadable, "checkpoint", ".ckpt").iter().for_each(|file| std::fs::write(file, "garbage").unwrap());
    spoil(corrupt, "c");
    let table = util(&["status", dir(unreadable), dir(corrupt)], 1).0;
    let expected = [&format!("\n{}: ", dir(unreadable)), &format!("Newest: {}\n", dir(corrupt)), "accept-loss --force"];
    assert!(expected.iter().all(|text| table.contains(text)), "{table}");
}

#[tokio::test]
async fn a_member_with_other_voters_accepts_a_loss_only_by_force() {
    let mut cluster = filled(2, "--election-timeout=500").await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    let node = &mut cluster.nodes[0];
    spoil(node, "c");
    assert!(util(&["accept-loss", dir(node)], 1).1.contains("--force"));
    assert_eq!(json(node, &["accept-loss", "--force"], 0)["revision"], 3);
    node.add("--force-new-cluster");
    start(node);
    assert_eq!((has(node, "b").await, has(node, "c").await), (Ok(true), Ok(false)));
}

#[tokio::test]
async fn a_loss_is_not_accepted_for_an_unmounted_wal_or_through_a_copy() {
    let elsewhere = tempfile::tempdir().unwrap();
    let [wal, unmounted, copy] = ["wal", "unmounted", "copy"].map(|name| elsewhere.path().join(name));
    let mut cluster = filled(1, &format!("--wal-dir={}", wal.display())).await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    std::fs::rename(&wal, &unmounted).unwrap();
    std::fs::create_dir(&wal).unwrap();
    assert!(util(&["check", dir(node)], 1).0.contains("mount that disk"));
    assert!(util(&["accept-loss", dir(node)], 1).1.contains("mount that disk"));
    std::fs::remove_dir(&wal).expect("nothing was written into the mount point");
    std::fs::rename(&unmounted, &wal).unwrap();
    assert_eq!(json(node, &["check"], 0)["verdict"], "intact");

    spoil(node, "last");
    assert!(std::process::Command::new("cp").arg("-a").args([node.data(), &copy]).status().unwrap().success());
    assert!(util(&["accept-loss", "--force", copy.to_str().unwrap()], 1).1.contains("run the command on the original"));
    assert_eq!(json(node, &["accept-loss"], 0)["revision"], 4);
    start(node);
    assert_eq!(has(node, "c").await, Ok(true));
}

#[tokio::test]
async fn a_loss_that_a_learner_may_not_share_is_accepted_only_by_force() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    let learner = format!("peer_urls: 'http://127.0.0.1:{}' isLearner: true", support::free_port());
    rpc(node).ok("Cluster/MemberAdd", &learner).await;
    rpc(node).ok("KV/Put", &format!("key: 'd' value: '{}'", value("d"))).await;
    node.terminate();
    spoil(node, "d");
    assert!(util(&["check", dir(node)], 1).0.contains("A learner may have"));
    assert!(util(&["accept-loss", dir(node)], 1).1.contains("--force"));
}

#[tokio::test]
async fn members_that_have_all_lost_an_entry_say_how_to_go_on() {
    let mut cluster = filled(2, "--election-timeout=500").await;
    // A clean shutdown could add a batch, with the vote of a leadership transfer.
    for node in &cluster.nodes {
        end_file_covers(node, "last").await;
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        spoil(node, "last");
        assert!(util(&["check", dir(node)], 1).0.contains("on every member that waits"));
        node.start();
    }
    cluster.nodes.iter_mut().for_each(|node| _ = node.logged("all voters respond, but no leader is elected"));
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        assert_eq!(json(node, &["accept-loss", "--force"], 0)["revision"], 4);
        assert!(!node.data().join("member/wal/0000000000000000.seg").exists(), "older builds may start again");
        node.start();
    }
    cluster.nodes[0].logged(READY);
    assert_eq!(has(&cluster.nodes[0], "c").await, Ok(true));
}

#[tokio::test]
async fn a_dump_shows_keys_as_text_and_no_values_and_goes_on_after_corruption() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    rpc(node).ok("KV/Put", r"key: 'é\n\033[2J\377' value: 'secret'").await;
    node.terminate();
    let (table, _) = util(&["wal", "dump", dir(node)], 0);
    assert!(table.contains(r"Put é\n\u{1b}[2J\xff (6 bytes)") && !table.contains("secret"), "{table}");
    spoil(node, "b");
    let records = json(node, &["wal", "dump"], 1);
    let is_shown = |it: &&Value| it["type"] == "corruption" || it["details"].as_str().unwrap().starts_with("Put");
    let kinds: Vec<&Value> = records.as_array().unwrap().iter().filter(is_shown).map(|it| &it["type"]).collect();
    assert_eq!(kinds, ["request", "corruption", "request", "request", "request"]);
}

#[tokio::test]
async fn a_dump_shows_a_corrupt_last_write() {
    let mut cluster = filled(1, "").await;
    let node = &mut cluster.nodes[0];
    node.terminate();
    spoil(node, "last");
    let records = json(node, &["wal", "dump"], 1);
    assert_eq!(records.as_array().unwrap().last().unwrap()["type"], "corruption", "{records}");
}

#[test]
fn a_path_that_is_no_data_directory_is_rejected_and_left_alone() {
    let empty = tempfile::tempdir().unwrap();
    for command in [&["status"][..], &["check"], &["wal", "dump"], &["accept-loss"]] {
        let error = util(&[command, &[empty.path().to_str().unwrap()]].concat(), 1).1;
        assert!(error.contains("is not a data directory"), "{error}");
        util(command, 128);
    }
    assert_eq!(empty.path().read_dir().unwrap().count(), 0);
}
