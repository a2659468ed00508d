//! Tests of single data directories: which are imported, what a crash leaves, and the commands around the import.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_client::{
    AlarmAction, AlarmType, Client, ConnectOptions, LeaseGrantOptions, MemberAddOptions, PutOptions, Txn, TxnOp,
};

use super::{IMPORTED, output, switch_to_etcd, switch_to_evenkeel, tree, util};
use crate::support::web::metric;
use crate::support::{Cluster, Node, READY, evenkeel, library, page, reference, skip, until};

const FIRST_WAL: &str = "member/wal/0000000000000000-0000000000000000.wal";

type Corruption<'a> = &'a dyn Fn(&Path);

/// A cluster of the reference etcd that is not started yet.
fn etcd_cluster(size: usize) -> Option<(Cluster, PathBuf)> {
    let mut cluster = Cluster::new(size);
    let etcd = reference("etcd")?;
    cluster.nodes.iter_mut().for_each(|node| node.program.clone_from(&etcd));
    Some((cluster, etcd))
}

async fn connect(node: &Node) -> Client {
    Client::connect([&node.endpoint], None).await.unwrap()
}

/// Writes keys, a deletion, a lease and a role that depend on `round`.
async fn fill(node: &Node, round: i64) {
    let client = connect(node).await;
    client.lease_grant(600, Some(LeaseGrantOptions::new().with_id(round))).await.unwrap();
    for number in 0..40 {
        let options = (number % 4 == 0).then(|| PutOptions::new().with_lease(round));
        client.put(format!("key-{}", number % 30), format!("{round}-{number}").repeat(200), options).await.unwrap();
    }
    let revision = client.delete("key-1", None).await.unwrap().header().unwrap().revision();
    client.compact(revision - 3, None).await.unwrap();
    client.role_add(format!("role-{round}")).await.unwrap();
}

async fn contents(node: &Node) -> String {
    let client = connect(node).await;
    let roles = client.role_list().await.unwrap();
    let alarms = client.alarm(AlarmAction::Get, AlarmType::None, None).await;
    let mut leases = Vec::from_iter(client.leases().await.unwrap().leases().iter().map(|lease| lease.id()));
    leases.sort_unstable();
    let hash = client.hash_kv(0).await.unwrap();
    let members = client.member_list().await.unwrap();
    let header = hash.header().map(|it| (it.cluster_id(), it.member_id(), it.revision()));
    format!(
        "{header:?} {} {leases:?} {:?} {:?} {:?}",
        hash.hash(),
        roles.roles(),
        alarms.unwrap().alarms(),
        members.members()
    )
}

fn save(node: &Node, file: &Path) {
    let mut etcdctl = Command::new(reference("etcdctl").unwrap());
    output(etcdctl.args(["--endpoints", &node.endpoint, "snapshot", "save"]).arg(file)).unwrap();
}

fn serves(node: &mut Node) {
    node.start();
    node.logged(READY);
}

/// Requires that a start fails for `cause`, and that it leaves the directory as it is.
fn is_rejected(node: &mut Node, cause: &str) {
    let before = tree(node.data());
    node.start();
    let (status, log) = node.ends();
    let last = log.lines().last().unwrap();
    assert!(
        status.code() == Some(1) && last.contains(cause) && last.contains("has not been modified"),
        "{cause}: {log}"
    );
    assert!(!log.contains("fatal"), "Bitnami's scripts would delete the directory: {log}");
    assert_eq!(tree(node.data()), before, "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_directories_are_rejected_and_left_untouched() {
    let Some((mut cluster, _)) = etcd_cluster(1) else { return };
    let (mut other, _) = etcd_cluster(1).unwrap();
    for cluster in [&mut cluster, &mut other] {
        cluster.start();
        fill(&cluster.nodes[0], 1).await;
    }
    let node = &mut cluster.nodes[0];
    let foreign = &mut other.nodes[0];
    let expected = contents(node).await;
    let second = output(evenkeel(["--import-etcd-data", "--data-dir"]).arg(node.data())).unwrap_err();
    assert!(second.contains("stop etcd first"), "{second}");
    node.terminate();
    foreign.terminate();
    node.program = crate::support::server();
    is_rejected(node, "--import-etcd-data");
    switch_to_evenkeel(node);

    let wal = node.data().join(FIRST_WAL);
    let database = node.data().join("member/snap/db");
    let open = |path: &Path| OpenOptions::new().write(true).open(path).unwrap();
    let overwrite = |path: &Path, offset, bytes: &[u8]| open(path).write_all_at(bytes, offset).unwrap();
    let value = fs::read(&database).unwrap().windows(12).rposition(|bytes| bytes == b"1-391-391-39").unwrap() as u64;
    let from_foreign = |path: &Path| _ = fs::copy(foreign.data().join("member/snap/db"), path).unwrap();
    // A database without a storage version is one of etcd 3.5, for which the import takes the members from the WAL.
    let from_foreign_3_5 = |path: &Path| {
        from_foreign(path);
        let bytes = fs::read(path).unwrap();
        let names = bytes.windows(14).zip(0..).filter(|(name, _)| name == b"storageVersion");
        names.for_each(|(_, offset)| overwrite(path, offset, b"storageVersioo"));
    };
    let cases: [(&Path, Corruption<'_>, &str); 11] = [
        (&wal, &|path| overwrite(path, 9_000, b"rot"), "a checksum does not match"),
        (&wal, &|path| overwrite(path, 8_192, &[0; 1_024]), "data after a gap"),
        (&wal, &|path| open(path).set_len(9_000).unwrap(), "the file is truncated"),
        (&wal, &|path| overwrite(path, 8_192, &vec![0; 1 << 20]), "the WAL is truncated"),
        (&wal, &|path| fs::remove_file(path).unwrap(), "there is no WAL file"),
        (&database, &from_foreign, "different clusters"),
        (&database, &from_foreign_3_5, "different clusters"),
        (&database, &|path| open(path).set_len(20_000).unwrap(), "the file is truncated"),
        (&database, &|path| overwrite(path, 0, &[7; 8_192]), "invalid database"),
        (&database, &|path| overwrite(path, 8_192, &vec![7; value as usize]), "is corrupt"),
        (&database, &|path| fs::remove_file(path).unwrap(), "snap/db"),
    ];
    for (path, corrupt, cause) in cases {
        let intact = fs::read(path).unwrap();
        corrupt(path);
        is_rejected(node, cause);
        fs::write(path, intact).unwrap();
    }
    serves(node);
    assert_eq!(contents(node).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_etcdutl_has_restored_needs_no_flag() {
    let Some((mut source, _)) = etcd_cluster(1) else { return };
    source.start();
    fill(&source.nodes[0], 1).await;
    let file = source.directory().join("backup.db");
    let hash = connect(&source.nodes[0]).await.hash_kv(0).await.unwrap();
    save(&source.nodes[0], &file);
    let mut cluster = Cluster::new(3);
    for node in &cluster.nodes {
        let flags = node
            .arguments()
            .iter()
            .filter(|it| ["--name", "--data", "--initial"].iter().any(|name| it.starts_with(name)));
        output(Command::new(reference("etcdutl").unwrap()).args(["snapshot", "restore"]).arg(&file).args(flags))
            .unwrap();
    }
    cluster.start();
    for node in &cluster.nodes {
        assert_eq!(connect(node).await.hash_kv(0).await.unwrap().hash(), hash.hash());
    }
    fill(&cluster.nodes[1], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_import_catches_up_and_a_wrong_backup_is_not_used() {
    let Some((mut cluster, etcd)) = etcd_cluster(1) else { return };
    let (file, (mut other, _)) = (cluster.directory().join("backup.db"), etcd_cluster(1).unwrap());
    cluster.start();
    let node = &mut cluster.nodes[0];
    fill(node, 1).await;
    let preflight = output(util("preflight", node).args(["--endpoints", &node.endpoint])).unwrap();
    let hash = connect(node).await.hash_kv(0).await.unwrap().hash();
    for expected in [&format!("{hash} at revision 42"), "1 as imported", "0 users and 1 roles", "can move"] {
        assert!(preflight.contains(expected), "{expected}: {preflight}");
    }
    assert_eq!(fs::read_dir(node.data()).unwrap().count(), 1, "the preflight leaves no file");
    save(node, &file);
    output(util("prepare-import", node).arg(&file)).unwrap();
    fill(node, 2).await;
    let client = connect(node).await;
    client.member_add(["http://127.0.0.1:1"], Some(MemberAddOptions::new().with_is_learner())).await.unwrap();
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.unwrap();
    let preflight = output(util("preflight", node).args(["--endpoints", &node.endpoint])).unwrap_err();
    assert!(preflight.contains("it has never started") && preflight.contains("NOSPACE is active"), "{preflight}");
    let expected = contents(node).await;
    node.kill();
    switch_to_evenkeel(node);
    node.start();
    assert!(node.logged("importing etcd's data directory").contains(r#""is-prepared":true"#));
    assert!(node.logged("etcd's data directory").contains(IMPORTED));
    node.logged(READY);
    assert_eq!(contents(node).await, expected);
    node.terminate();
    switch_to_etcd(node, &etcd);
    serves(node);
    assert_eq!(contents(node).await, expected);

    other.start();
    save(&other.nodes[0], &file);
    assert!(output(util("prepare-import", node).arg(&file)).unwrap_err().contains("cannot be imported with"));

    // The backup of an earlier cluster with the same IDs has an index and a term that fit this member's WAL.
    for secret in ["old", "new"] {
        node.kill();
        fs::remove_dir_all(node.data().join("member")).unwrap();
        serves(node);
        connect(node).await.put("password", secret, None).await.unwrap();
        fill(node, 3).await;
        if secret == "old" {
            save(node, &file);
            output(util("prepare-import", node).arg(&file)).unwrap();
        }
    }
    fill(node, 4).await;
    let rejection = output(util("prepare-import", node).arg(&file)).unwrap_err();
    assert!(rejection.contains("differs from member/snap/db at revision 2"), "{rejection}");
    let expected = contents(node).await;
    node.terminate();
    switch_to_evenkeel(node);
    node.start();
    assert!(node.logged("the prepared directory cannot be used").contains("differs from etcd's database file"));
    node.logged(READY);
    assert_eq!(contents(node).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_root_creates_belong_to_the_owner_of_the_directory() {
    const OWNER: u32 = 4_242;
    let Some((mut cluster, etcd)) = etcd_cluster(1) else { return };
    let file = cluster.directory().join("backup.db");
    cluster.start();
    let node = &mut cluster.nodes[0];
    fill(node, 1).await;
    save(node, &file);
    let give_away = |dir: &Path| output(Command::new("chown").args(["-R", &OWNER.to_string()]).arg(dir));
    let others = |dir: &Path| Vec::from_iter(tree(dir).into_keys().filter(|it| it.metadata().unwrap().uid() != OWNER));
    if give_away(node.data()).is_err() {
        return skip("only root can create files in another user's directory");
    }
    output(util("prepare-import", node).arg(&file)).unwrap();
    assert_eq!(others(node.data()), [""; 0].map(PathBuf::from));
    node.terminate();
    switch_to_evenkeel(node);
    serves(node);
    node.terminate();
    give_away(node.data()).unwrap();
    switch_to_etcd(node, &etcd);
    assert_eq!(others(node.data()), [""; 0].map(PathBuf::from));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_leaves_no_space_for_etcds_wal_changes_nothing() {
    // This file system has enough space for the exported files, but not for the two WAL files that etcd allocates.
    const ON_A_SMALL_DISK: &str = r#"
        mount -t tmpfs -o "size=$(($(du -sm --apparent-size "$1" | cut -f1) + 32))m" tmpfs "$2"
        cp -a --sparse=never "$1/." "$2"
        "$0" util export-etcd --data-dir "$2" 2>&1 || echo "exit code $?"
        diff -r "$1" "$2""#;
    if std::env::var_os("EVENKEEL_TEST_NO_NAMESPACES").is_some() {
        return skip("EVENKEEL_TEST_NO_NAMESPACES is set");
    }
    let mut cluster = Cluster::serving(1);
    let small = tempfile::tempdir().unwrap();
    let node = &mut cluster.nodes[0];
    fill(node, 1).await;
    node.terminate();
    let mut export = Command::new("unshare");
    export.args(["-rm", "sh", "-ec", ON_A_SMALL_DISK]).args([&node.program, node.data(), small.path()]);
    let printed = output(&mut export).unwrap();
    for expected in ["has not been changed: etcd needs", "free up space", "exit code 1"] {
        assert!(printed.contains(expected), "{printed}");
    }
}

/// etcd does not record that it has applied a denied request, so the import has to decide its outcome.
#[tokio::test(flavor = "multi_thread")]
async fn requests_that_every_etcd_denies_do_not_prevent_the_import() {
    let Some((mut cluster, _)) = etcd_cluster(1) else { return };
    cluster.start();
    let node = &mut cluster.nodes[0];
    fill(node, 1).await;
    let client = connect(node).await;
    for user in ["root", "app"] {
        client.user_add(user, "secret", None).await.unwrap();
    }
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let login = async |node: &Node, user| {
        Client::connect([&node.endpoint], Some(ConnectOptions::new().with_user(user, "secret"))).await.unwrap()
    };
    let app = login(node, "app").await;
    app.lease_revoke(1).await.unwrap_err();
    app.txn(Txn::new().and_then([TxnOp::put("denied", "", Some(PutOptions::new().with_lease(1)))])).await.unwrap_err();
    node.kill();
    switch_to_evenkeel(node);
    serves(node);
    let root = login(node, "root").await;
    assert!(root.get("denied", None).await.unwrap().kvs().is_empty());
    assert_eq!(root.leases().await.unwrap().leases().len(), 1);
}

/// Kills the import and the export before each of their renames and syncs in turn, with a separate WAL directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_at_any_step_leaves_one_complete_directory() {
    let Some((mut cluster, etcd)) = etcd_cluster(1) else { return };
    let crash = library("crash", cluster.directory());
    let wal = cluster.directory().join("wal");
    let node = &mut cluster.nodes[0];
    for flag in [&format!("--wal-dir={}", wal.display()), "--election-timeout=50", "--heartbeat-interval=10"] {
        node.add(flag);
    }
    serves(node);
    fill(node, 1).await;
    let expected = contents(node).await;
    node.kill();
    let is_imported = |node: &Node| node.data().join("member/snap").is_file();
    let data = node.data().to_owned();
    let crashing = |mut command: Command, step: u32| {
        output(
            command.env("LD_PRELOAD", &crash).env("CRASH_AT", step.to_string()).env("CRASH_IN", data.parent().unwrap()),
        )
    };
    let mut states = Vec::new();
    let mut step = 0;
    // Each attempt continues from what the previous crash has left. After the exchange, each gets one step further.
    while !data.join("member.etcd").exists() {
        step = if is_imported(node) && states.last() == Some(&false) { 1 } else { step + 1 };
        states.push(is_imported(node));
        let mut import = evenkeel(node.arguments());
        import.arg("--import-etcd-data");
        assert!(crashing(import, step).unwrap_err().contains("SIGKILL"));
        if is_imported(node) {
            assert!(output(Command::new(&etcd).args(node.arguments())).is_err(), "etcd must not start");
        } else if step % 8 == 0 {
            serves(node);
            node.kill();
        }
    }
    assert!(states.contains(&true) && 8 < states.len(), "{states:?}");
    node.program = crate::support::server();
    serves(node);
    assert_eq!(contents(node).await, expected);
    fill(node, 2).await;
    let expected = contents(node).await;
    assert!(output(&mut util("export-etcd", node)).unwrap_err().contains("stop the member first"));
    node.kill();

    let crashes = (1..).take_while(|step| crashing(util("export-etcd", node), *step).is_err()).count();
    assert!(5 < crashes && data.join("member.evenkeel/checkpoint").is_dir(), "{crashes}");
    node.program = etcd;
    serves(node);
    assert_eq!(contents(node).await, expected);
    node.kill();
    switch_to_evenkeel(node);
    serves(node);
    assert_eq!(contents(node).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_stays_exportable_after_a_kill_and_a_restart_without_a_quorum() {
    let mut cluster = Cluster::serving(2);
    let client = connect(&cluster.nodes[0]).await;
    let status = async || client.status().await.unwrap();
    until("the first checkpoint is written", async || status().await.storage_version() == "3.7.0").await;
    client.member_update(status().await.header().unwrap().member_id(), [cluster.nodes[0].peer.clone()]).await.unwrap();
    let index = status().await.raft_index();
    let file = cluster.nodes[0].data().join("member/applied");
    until("the change is recorded", async || fs::read(&file).is_ok_and(|it| it.starts_with(&index.to_le_bytes())))
        .await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    let node = &mut cluster.nodes[0];
    node.start();
    node.logged("this member has no quorum");
    node.terminate();
    output(&mut util("export-etcd", node)).unwrap();
}

/// Evenkeel has bootstrapped this cluster. Its members store when each lease was granted, which etcd does not.
#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_stops_halfway_is_visible_and_can_be_undone() {
    let Some(etcd) = reference("etcd") else { return };
    let mut cluster = Cluster::serving(3);
    fill(&cluster.nodes[0], 1).await;
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    third.terminate();
    switch_to_etcd(third, &etcd);
    third.start();
    assert!(first.logged("these members run etcd: n3").contains("--import-etcd-data"));
    let health = page(&first.endpoint, "/health");
    assert!(health.contains(r#""health":"true""#) && health.contains("have no quorum"), "{health}");
    assert_eq!(metric(&first.endpoint, "/metrics", "evenkeel_etcd_peers"), 1.0);
    fill(first, 2).await;

    // etcd has applied nothing, so the member returns with exactly the state that it had.
    third.kill();
    switch_to_evenkeel(third);
    third.start();
    third.logged("initial corruption checking passed");
    until("the notice ends", async || page(&first.endpoint, "/health").contains(r#""reason":"""#)).await;

    // Now etcd gets the quorum and writes, while the first member stays behind.
    for node in [&mut *second, &mut *third] {
        node.terminate();
        switch_to_etcd(node, &etcd);
        node.start();
    }
    second.logged(READY);
    fill(second, 3).await;
    first.kill();
    first.start();
    first.logged("etcd has the quorum");
    let health = page(&first.endpoint, "/health");
    assert!(health.contains("503") && health.contains("RAFT NO LEADER; ETCD MEMBERS"), "{health}");
    let hash = connect(second).await.hash_kv(0).await.unwrap().hash();
    for node in [&mut *second, &mut *third] {
        node.kill();
        switch_to_evenkeel(node);
        node.start();
    }
    first.logged("initial corruption checking passed");
    first.logged(READY);
    assert_eq!(connect(first).await.hash_kv(0).await.unwrap().hash(), hash);
    assert!(!first.killed().contains("applied snapshot"), "it catches up from the imported log");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_path_does_not_bootstrap_an_empty_cluster() {
    let Some((etcd, _)) = etcd_cluster(1) else { return };
    for mut cluster in [etcd, Cluster::new(1)] {
        cluster.start();
        let parent = cluster.directory().to_owned();
        let node = &mut cluster.nodes[0];
        node.kill();
        for (dir, imports, advice) in [
            (parent.clone(), false, format!("set --data-dir={}", node.data().display())),
            (node.data().join("member"), false, "must name the parent".into()),
            (parent.join("empty"), true, "has no data to import".into()),
        ] {
            let mut start = evenkeel(node.arguments());
            let log =
                output(start.arg(format!("--import-etcd-data={imports}")).arg("--data-dir").arg(&dir)).unwrap_err();
            assert!(log.contains(&advice) && !log.contains("fatal") && !dir.join("member").exists(), "{log}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_joins_with_the_import_flag_left_on() {
    let mut cluster = Cluster::serving(1);
    cluster.join();
    let [old, new] = &mut cluster.nodes[..] else { unreachable!() };
    connect(old).await.member_add([new.peer.clone()], None).await.unwrap();
    switch_to_evenkeel(new);
    serves(new);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_directory_that_has_decayed_is_not_used() {
    let overwrite = |path: &Path| OpenOptions::new().write(true).open(path).unwrap().write_all_at(b"x", 9_000).unwrap();
    for corrupt in [overwrite, |path: &Path| fs::remove_file(path).unwrap()] {
        let Some((mut cluster, _)) = etcd_cluster(1) else { return };
        cluster.start();
        let file = cluster.directory().join("backup.db");
        let node = &mut cluster.nodes[0];
        fill(node, 1).await;
        save(node, &file);
        output(util("prepare-import", node).arg(&file)).unwrap();
        corrupt(&node.data().join("member.import/wal/0000000000000001.seg"));
        let expected = contents(node).await;
        node.kill();
        switch_to_evenkeel(node);
        node.start();
        node.logged("the prepared directory cannot be used");
        node.logged(READY);
        assert_eq!(contents(node).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_and_preparation_spare_etcds_disk() {
    const ON_A_SMALL_DISK: &str = r#"
        mount -t tmpfs -o size=200m tmpfs "$2"
        cp -a --sparse=always "$1/." "$2"
        "$0" util preflight --data-dir "$2" --endpoints "$4" 2>&1 || true
        "$0" util prepare-import --data-dir "$2" "$3" 2>&1 || true
        test "$(ls -A "$2")" = member"#;
    let Some((mut cluster, _)) = etcd_cluster(1) else { return };
    cluster.start();
    let file = cluster.directory().join("backup.db");
    let node = &cluster.nodes[0];
    fill(node, 1).await;
    // SIGXFSZ kills the command after it has saved the backup, when it allocates a WAL segment.
    let mut killed = Command::new("sh");
    killed.args(["-c", r#"ulimit -c 0; ulimit -f 4096; exec "$0" util preflight --data-dir "$1" --endpoints "$2""#]);
    let status = output(killed.arg(crate::support::server()).arg(node.data()).arg(&node.endpoint)).unwrap_err();
    assert!(status.contains("SIGXFSZ"), "{status}");
    assert_eq!(fs::read_dir(node.data()).unwrap().count(), 1, "a killed preflight leaves no file");

    if std::env::var_os("EVENKEEL_TEST_NO_NAMESPACES").is_some() {
        return skip("EVENKEEL_TEST_NO_NAMESPACES is set");
    }
    save(node, &file);
    let mut commands = Command::new("unshare");
    let small = tempfile::tempdir().unwrap();
    commands.args(["-rm", "sh", "-ec", ON_A_SMALL_DISK]).arg(crate::support::server());
    let printed = output(commands.args([node.data(), small.path(), &file]).arg(&node.endpoint)).unwrap();
    assert!(printed.contains("the rehearsal needs") && printed.contains("the import needs"), "{printed}");
}
