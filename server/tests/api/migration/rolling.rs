//! Moves clusters with TLS and users to Evenkeel and back, one member at a time, under load and with random kills.
//!
//! `MIGRATION_VERSIONS=3.5.21,3.6.8,3.7.3` runs one, three and five members of each of these versions of etcd.
//! `MIGRATION_SEED` repeats the random choices of a run.

use std::path::Path;
use std::time::Duration;

use evenkeel_client::{Client, ConnectOptions, LeaseGrantOptions, Permission, PutOptions, TlsOptions};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::load::Load;
use super::{IMPORTED, switch_to_etcd, switch_to_evenkeel};
use crate::support::{Cluster, Node, oracle_program, until};
use crate::tls::pki::Ca;
use crate::tls::secured;

const LEASE: i64 = 7;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_to_evenkeel_and_back_under_load_and_kills() {
    let versions = std::env::var("MIGRATION_VERSIONS");
    let sizes = if versions.is_ok() { &[1, 3, 5][..] } else { &[3] };
    for version in versions.as_deref().unwrap_or("3.7.3").split(',') {
        let Some(etcd) = oracle_program(version, "etcd") else { return };
        for size in sizes {
            round_trip(&etcd, Some(&etcd), *size).await;
        }
    }
}

/// Each member of etcd 3.4 has its own hash of each password, and keeps its membership in the v2 store.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_4_moves_to_evenkeel() {
    let Some(etcd) = oracle_program("debian", "etcd") else { return };
    round_trip(&etcd, None, 3).await;
}

async fn round_trip(from: &Path, back: Option<&Path>, size: usize) {
    let seed = std::env::var("MIGRATION_SEED").map_or_else(|_| getrandom::u64().unwrap(), |seed| seed.parse().unwrap());
    println!("{size} members of {}, MIGRATION_SEED={seed}", from.display());
    let random = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
    let ca = Ca::new("ca");
    let mut cluster = secured(size, &ca);
    let snapshot_count = [50, 10_000][random.random_range(0..2)];
    for node in &mut cluster.nodes {
        node.program = from.into();
        for flag in ["--bcrypt-cost=4", "--logger=zap", &format!("--snapshot-count={snapshot_count}")] {
            node.add(flag);
        }
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    let identity = ca.issue(|_| {});
    let endpoints = cluster.endpoints();
    let tls = TlsOptions::new().ca_certificate(ca.pem()).identity(identity.certificates, identity.key);
    let options = ConnectOptions::new().with_tls(tls).with_timeout(Duration::from_secs(3));
    let connect = async |options: ConnectOptions| Client::connect(&endpoints, Some(options)).await.unwrap();
    // The log of etcd 3.4 does not say when it is ready.
    for endpoint in &endpoints {
        let get = async || Client::connect([endpoint], Some(options.clone())).await?.get("k", None).await;
        until("etcd serves", async || get().await.is_ok()).await;
    }
    add_users(&connect(options.clone()).await).await;
    let root = connect(options.clone().with_user("root", "secret")).await;
    root.lease_grant(600, Some(LeaseGrantOptions::new().with_id(LEASE))).await.unwrap();
    root.put("leased", "yes", Some(PutOptions::new().with_lease(LEASE))).await.unwrap();
    let alice = connect(options.with_user("alice", "wonder")).await;
    let mut load = Load::start(&alice).await;
    load.progresses().await;
    root.compact(load.watched() - 5, None).await.unwrap();
    load.progresses().await;
    let revision = load.watched();
    let before = describe(&root, &cluster, revision).await;

    for etcd in [None].into_iter().chain(back.map(Some)) {
        let mut order = Vec::from_iter(0..size);
        while !order.is_empty() {
            let node = &mut cluster.nodes[order.remove(random.random_range(0..order.len()))];
            if etcd.is_some() && random.random_bool(0.5) {
                _ = node.terminate()
            } else {
                node.kill()
            }
            match etcd {
                Some(etcd) => switch_to_etcd(node, etcd),
                None => switch_to_evenkeel(node),
            }
            node.start();
            if etcd.is_none() {
                node.logged(IMPORTED);
            }
            load.progresses().await;
            let victim = &mut cluster.nodes[random.random_range(0..size)];
            victim.kill();
            victim.start();
            load.progresses().await;
        }
        assert_eq!(describe(&root, &cluster, revision).await, before);
        describe(&root, &cluster, load.watched()).await;
        assert!(alice.put("other", "", None).await.unwrap_err().message().contains("permission denied"));
    }
    println!("  {} calls are linearizable", load.check().await);
}

async fn add_users(client: &Client) {
    for (user, password, role) in [("root", "secret", "root"), ("alice", "wonder", "app")] {
        client.role_add(role).await.unwrap();
        client.user_add(user, password, None).await.unwrap();
        client.user_grant_role(user, role).await.unwrap();
    }
    client.role_grant_permission("app", Permission::read_write("app/").with_prefix()).await.unwrap();
    client.auth_enable().await.unwrap();
}

/// Returns the IDs, the members, the users, a lease and the hash at `revision`, which all members must agree on.
async fn describe(root: &Client, cluster: &Cluster, revision: i64) -> String {
    let mut ids = Vec::new();
    let mut descriptions = Vec::new();
    for client in cluster.nodes.iter().map(|node| root.at(&node.endpoint)) {
        let describe = async || {
            let leased = client.get("leased", None).await?;
            let header = leased.header().unwrap();
            let hash = client.hash_kv(revision).await?;
            let members = client.member_list().await?;
            let users = client.user_list().await?;
            let alice = client.user_get("alice").await?;
            let app = client.role_get("app").await?;
            let ttl = client.lease_time_to_live(LEASE, None).await?.granted_ttl();
            let users = (users.users(), alice.roles(), app.permissions());
            let all =
                (header.cluster_id(), members.members(), users, leased.kvs(), ttl, hash.hash(), hash.compact_version());
            Ok::<_, evenkeel_client::Error>((header.member_id(), format!("{all:?}")))
        };
        until("a member describes the cluster", async || {
            let found = describe().await.inspect_err(|error| println!("  retrying after: {error}"));
            found.map(|(id, description)| (ids.push(id), descriptions.push(description))).is_ok()
        })
        .await;
    }
    assert!(descriptions.iter().all(|description| *description == descriptions[0]), "{descriptions:#?}");
    format!("{ids:x?} {}", descriptions[0])
}
