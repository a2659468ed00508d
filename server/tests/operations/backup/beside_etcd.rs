//! Tests of migration from and to etcd with a snapshot file.

use std::process::Command;

use evenkeel_proto::authpb::{Role, User};

use super::dormant::with_rows;
use super::{ALL, contents, fill, keep, restore, said, save, util};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, reference};

const USERS: &str = "Auth/UserAdd name: 'root' password: 'open sesame'
    Auth/UserGrantRole user: 'root' role: 'root'
    Auth/UserAdd name: 'app' options { no_password: true }
    Auth/RoleAdd name: 'app'
    Auth/RoleGrantPermission name: 'app' perm { permType: WRITE key: 'a' range_end: 'b' }
    Auth/AuthEnable";

/// A lone member that is not started, and the tool that restores for it.
fn system(is_etcd: bool) -> Option<(Cluster, Command)> {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].add("--bcrypt-cost=4");
    if is_etcd {
        cluster.nodes[0].program = reference("etcd")?;
    }
    Some((cluster, if is_etcd { Command::new(reference("etcdutl")?) } else { util() }))
}

fn started(cluster: &mut Cluster) -> Rpc {
    cluster.start();
    Rpc::to(&cluster.nodes[0].endpoint)
}

async fn as_root(client: Rpc) -> Rpc {
    client.with("token", &client.token("root", "open sesame").await)
}

#[tokio::test]
async fn each_system_serves_what_each_has_saved() {
    let Some(etcdctl) = reference("etcdctl") else { return };
    for from_etcd in [false, true] {
        let (mut old, _) = system(from_etcd).unwrap();
        let client = started(&mut old);
        fill(&client).await;
        client.script(USERS).await;
        let file = old.directory().join("backup.db");
        let expected = contents(&as_root(client).await).await;
        let flags = ["--endpoints", &old.nodes[0].endpoint, "--user=root:open sesame", "snapshot", "save"];
        said(Command::new(&etcdctl).args(flags).arg(&file)).unwrap();
        for format in ["simple", "json", "fields", "table"] {
            let status = |is_etcd| {
                said(system(is_etcd).unwrap().1.args(["-w", format, "snapshot", "status"]).arg(&file)).unwrap()
            };
            assert_eq!(status(false), status(true));
        }
        for to_etcd in [false, true] {
            let (mut new, tool) = system(to_etcd).unwrap();
            restore(tool, &file, &new.nodes[0], &[]).unwrap();
            let client = as_root(started(&mut new)).await;
            assert_eq!(contents(&client).await, expected, "from etcd: {from_etcd}, to etcd: {to_etcd}");
            // Takes every page apart.
            client.ok("KV/DeleteRange", ALL).await;
            client.script("KV/Compact revision: 34 physical: true\nMaintenance/Defragment\nKV/Put key: 'new'").await;
        }
    }
}

#[tokio::test]
async fn etcd_takes_an_empty_store_of_any_level() {
    for level in ["3.5", "3.6", "3.7"] {
        let (Some((mut old, _)), Some((mut new, tool))) = (system(false), system(true)) else { return };
        old.nodes[0].add(&format!("--release-level={level}"));
        restore(tool, &keep(&new, "backup", &save(&started(&mut old)).await), &new.nodes[0], &[]).unwrap();
        assert_eq!(started(&mut new).ok("KV/Put", "key: 'a'").await, "header{revision:2}");
    }
}

/// etcd bumps by a row without a key, and a compaction that it has not begun.
#[tokio::test]
async fn a_bumped_revision_means_the_same_and_survives_the_next_move() {
    let (Some((mut old, _)), Some((mut theirs, etcdutl))) = (system(false), system(true)) else { return };
    let client = started(&mut old);
    fill(&client).await;
    let file = keep(&old, "backup", &save(&client).await);
    let bump = ["--bump-revision", "1000", "--mark-compacted"];
    let [mut ours, mut copied, mut back] = [false, false, true].map(|is_etcd| system(is_etcd).unwrap());
    restore(etcdutl, &file, &theirs.nodes[0], &bump).unwrap();
    restore(ours.1, &file, &ours.0.nodes[0], &bump).unwrap();
    let database = theirs.nodes[0].data().join("member/snap/db");
    restore(copied.1, &database, &copied.0.nodes[0], &["--skip-hash-check=true"]).unwrap();
    let client = started(&mut ours.0);
    let bumped = keep(&old, "bumped", &save(&client).await);
    let status = |is_etcd| said(system(is_etcd).unwrap().1.args(["snapshot", "status"]).arg(&bumped)).unwrap();
    assert!(status(true).contains(", 1033, "));
    assert_eq!(status(false), status(true));
    let hash = client.ok("Maintenance/HashKV", "").await;
    restore(back.1, &bumped, &back.0.nodes[0], &[]).unwrap();

    let etcd = started(&mut theirs);
    let mut later = Vec::new();
    let expected = etcd.ok("KV/Range", ALL).await;
    assert!(expected.starts_with("header{revision:1033}"));
    for client in [etcd, client, started(&mut copied.0), started(&mut back.0)] {
        assert!(client.ok("KV/Range", ALL).await == expected);
        assert!(client.call("KV/Range", "key: 'old' revision: 1032").await.unwrap_err().contains("compacted"));
        assert_eq!(client.ok("Maintenance/HashKV", "").await, hash);
        client.script("KV/Put key: 'next'\nKV/Compact revision: 1034 physical: true").await;
        // The row counts in the hash of a compaction, and as a live key in an otherwise empty store.
        client.ok("KV/DeleteRange", ALL).await;
        let hash = async |request| client.ok("Maintenance/HashKV", request).await;
        later.push((hash("revision: 1034").await, hash("").await));
    }
    assert!(later.iter().all(|hashes| *hashes == later[0]), "{later:#?}");
    assert!(said(util().args(["snapshot", "status"]).arg(database)).unwrap_err().contains("a running etcd"));
}

#[tokio::test]
async fn names_that_etcd_cannot_store_are_neither_added_nor_exported() {
    let (Some(etcd), Some((mut cluster, tool))) = (reference("etcd"), system(false)) else { return };
    let [longest, too_long] = [32_768, 32_769].map(|bytes| "n".repeat(bytes));
    let password = bcrypt::hash("open sesame", 4).unwrap().into();
    let root = User { name: "root".into(), password, roles: vec!["root".into()], options: None };
    let role = Role { name: too_long.clone().into(), ..Role::default() };
    let empty = save(&started(&mut Cluster::new(1))).await.into();
    let file = keep(&cluster, "of-an-earlier-release", &with_rows(&empty, &[root], &[role]));
    restore(tool, &file, &cluster.nodes[0], &["--skip-hash-check"]).unwrap();
    let export = |cluster: &Cluster| said(util().args(["export-etcd", "--data-dir"]).arg(cluster.nodes[0].data()));
    assert!(export(&cluster).unwrap_err().contains("has 32769 bytes"));

    let client = as_root(started(&mut cluster)).await;
    save(&client).await;
    cluster.nodes[0].logged("restore this snapshot only with Evenkeel");
    client.ok("Auth/RoleDelete", &format!("role: '{too_long}'")).await;
    for (call, rest) in [("Auth/RoleAdd", ""), ("Auth/UserAdd", "password: 'secret'")] {
        assert!(client.call(call, &format!("name: '{too_long}' {rest}")).await.unwrap_err().contains("too large"));
        client.ok(call, &format!("name: '{longest}' {rest}")).await;
    }
    client.ok("KV/Put", &format!("key: '{too_long}'")).await;
    cluster.nodes[0].kill();
    export(&cluster).unwrap();
    cluster.nodes[0].program = etcd;
    as_root(started(&mut cluster)).await.ok("Maintenance/Defragment", "").await;
}
