//! Tests of TLS between members.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use evenkeel::config::tls::{KeyFiles, TlsConfig};
use evenkeel::transport::dial::dial;
use evenkeel::transport::tls::Tls;
use evenkeel_client::Client;
use evenkeel_proto::etcdserverpb as pb;
use pb::kv_client::KvClient;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::SanType;
use rustls::version::TLS13;

use super::file;
use super::give;
use super::pki::{Ca, Identity};
use super::refused;
use super::reloaded;
use super::secured;
use super::served;
use crate::support::rpc::Rpc;
use crate::support::{Cluster, Node, READY, library, until};

/// A client with the files of a member.
fn like(node: &Node) -> Tls {
    let path = |ending| file(node, ending).display().to_string();
    let config = TlsConfig {
        trusted_ca_file: Some(path("ca")),
        ..TlsConfig::of(KeyFiles { cert: path("crt"), key: path("key") })
    };
    Tls::open(&config, &[]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_certificates_and_the_ca_are_replaced_under_load_and_no_call_fails() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let mut cluster = secured(3, &old);
    cluster.start();
    let done = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        // Each has the files of another member, and so is a step ahead of its own, or behind.
        let url = node.endpoint.clone();
        let tls = like(&cluster.nodes[(index + 1) % 3]);
        let done = done.clone();
        writers.push(tokio::spawn(async move {
            let connect = async || KvClient::new(dial(&url, Some(&tls), |endpoint| endpoint).await.unwrap());
            let put = pb::PutRequest { key: "k".into(), ..Default::default() };
            let mut standing = connect().await;
            let mut calls = 0;
            while !done.load(Ordering::Relaxed) {
                standing.put(put.clone()).await.unwrap();
                connect().await.put(put.clone()).await.unwrap();
                calls += 2;
            }
            calls
        }));
    }
    let trust = |node: &Node, cas: String| std::fs::write(file(node, "ca"), cas).unwrap();
    let steps: [&dyn Fn(&Node); 3] =
        [&|node| trust(node, old.pem() + &new.pem()), &|node| give(node, &new.issue(|_| {})), &|node| {
            trust(node, new.pem())
        }];
    for step in steps {
        for node in &mut cluster.nodes {
            step(node);
            reloaded(node);
        }
    }
    done.store(true, Ordering::Relaxed);
    for writer in writers {
        let calls = writer.await.unwrap();
        println!("{calls} calls, none failed");
        assert!(10 < calls);
    }
    for node in &mut cluster.nodes {
        for url in [node.endpoint.clone(), node.peer.clone()] {
            served(&url, &new.client(Some(&new.issue(|_| {})), &TLS13)).unwrap();
            refused(node, &url, &new.client(Some(&old.issue(|_| {})), &TLS13), "unknown authority");
        }
    }
    let log = cluster.nodes[0].killed();
    assert!(!log.split_once("reloaded TLS files").unwrap().1.contains("lost the connection"), "{log}");
    // Those that were never restarted connect with what is new, too.
    cluster.nodes[0].start();
    cluster.nodes[0].logged(READY);
}

#[test]
fn a_member_says_nothing_to_one_whose_certificate_is_not_trusted_or_is_for_another_host() {
    let ca = Ca::new("ca");
    let elsewhere = ca.issue(|it| it.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 9].into())]);
    for (identity, reason) in [(Ca::new("other").issue(|_| {}), "unknown authority"), (elsewhere, "not 127.0.0.1")] {
        let mut cluster = secured(2, &ca);
        give(&cluster.nodes[1], &identity);
        cluster.nodes[0].start();
        // The reason is told although it is not the first for which that member cannot be reached.
        cluster.nodes[0].logged("lost the connection to a peer");
        cluster.nodes[1].start();
        while !cluster.nodes[0].logged("lost the connection to a peer").contains(reason) {}
    }
}

#[test]
fn members_meet_on_sockets_in_the_file_system_with_another_certificate_for_calling() {
    let ca = Ca::new("ca");
    let mut cluster = secured(2, &ca);
    let sockets = format!("unixs://{}/", cluster.directory().display());
    for node in &mut cluster.nodes {
        node.rewrite_urls("https://127.0.0.1:", &sockets);
        give(node, &ca.issue(|it| it.extended_key_usages = vec![ServerAuth]));
        let calling = ca.issue(|it| it.extended_key_usages = vec![ClientAuth]);
        std::fs::write(file(node, "both"), calling.key + &calling.certificates).unwrap();
        for flag in ["cert", "key"] {
            node.add(&format!("--peer-client-{flag}-file={}", file(node, "both").display()));
        }
    }
    // Neither serves without the other.
    cluster.start();
}

/// Members without certificates cannot connect to a converted one, so they depend on its connections.
#[tokio::test(flavor = "multi_thread")]
async fn members_move_to_peer_tls_one_at_a_time() {
    let ca = Ca::new("ca");
    let mut cluster = Cluster::serving(3);
    for turn in 0..3 {
        let next = cluster.nodes[(turn + 1) % 3].endpoint.clone();
        let client = Client::connect([next], None).await.unwrap();
        let node = &mut cluster.nodes[turn];
        let members = client.member_list().await.unwrap();
        let old = node.peer.clone();
        let id = members.members().iter().find(|member| member.peer_urls().contains(&old)).unwrap().id();
        node.rewrite_urls(&old, &old.replace("http:", "https:"));
        until("the URL is updated", async || client.member_update(id, [node.peer.clone()]).await.is_ok()).await;
        node.terminate();
        give(node, &ca.issue(|_| {}));
        std::fs::write(file(node, "ca"), ca.pem()).unwrap();
        for (flag, ending) in [("cert", "crt"), ("key", "key"), ("trusted-ca", "ca")] {
            node.add(&format!("--peer-{flag}-file={}", file(node, ending).display()));
        }
        node.start();
        node.logged(READY);
        for endpoint in cluster.endpoints() {
            let client = Client::connect([endpoint], None).await.unwrap();
            until("each member accepts writes", async || client.put("key", "value", None).await.is_ok()).await;
        }
    }
}

#[test]
fn members_connect_although_each_name_lookup_takes_seconds() {
    let mut cluster = Cluster::new(2);
    let resolver = library("slow_resolver", cluster.directory());
    let named = |node: &Node| node.peer.replace("http://127.0.0.1", "https://peer.invalid");
    let members = Vec::from_iter(cluster.nodes.iter().map(|node| format!("{}={}", node.name, named(node)))).join(",");
    for node in &mut cluster.nodes {
        let advertised = named(node);
        let listening = node.peer.replace("http:", "https:");
        node.environment("LD_PRELOAD", &resolver);
        node.add("--peer-auto-tls");
        node.add(&format!("--initial-cluster={members}"));
        node.add(&format!("--initial-advertise-peer-urls={advertised}"));
        node.add(&format!("--listen-peer-urls={listening}"));
    }
    // Neither serves without the other.
    cluster.start();
}

#[test]
fn members_make_their_own_certificates_and_keep_them() {
    let mut cluster = Cluster::new(2);
    for node in &mut cluster.nodes {
        node.rewrite_urls("http:", "https:");
        ["--auto-tls", "--peer-auto-tls"].iter().for_each(|flag| node.add(flag));
    }
    cluster.start();
    let key = cluster.nodes[0].data().join("fixtures/client/key.pem");
    let made = std::fs::read(&key).unwrap();
    assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(cluster.nodes[0].killed().contains("does not require client certificates"));
    cluster.nodes[0].start();
    cluster.nodes[0].logged(READY);
    assert_eq!(std::fs::read(&key).unwrap(), made);
}

#[tokio::test]
async fn a_certificates_name_is_the_user_unless_there_is_a_token_or_a_gateway() {
    let mut cluster = secured(1, &Ca::new("ca"));
    let connect =
        async |node: &Node| Rpc::from(dial(&node.endpoint, Some(&like(node)), |endpoint| endpoint).await.unwrap());
    cluster.start();
    let client = connect(&cluster.nodes[0]).await;
    let users = "Auth/UserAdd name: 'root' options { no_password: true }
        Auth/UserGrantRole user: 'root' role: 'root'
        Auth/UserAdd name: 'member' options { no_password: true }
        Auth/RoleAdd name: 'app'
        Auth/RoleGrantPermission name: 'app' perm { permType: WRITE key: 'a' }
        Auth/UserGrantRole user: 'member' role: 'app'
        Auth/AuthEnable
        KV/Put key: 'a'";
    client.script(users).await;
    let refusal = async |client: Rpc, key| client.call("KV/Put", &format!("key: '{key}'")).await.unwrap_err();
    assert!(refusal(client.with("token", "wrong"), "a").await.contains("invalid auth token"));
    assert!(refusal(client.with("grpcgateway-accept", "*/*"), "a").await.contains("user name is empty"));
    assert!(refusal(client, "b").await.contains("permission denied"));

    // A CA alone has certificates verified, and makes no users of them.
    cluster.nodes[0].kill();
    cluster.nodes[0].add("--client-cert-auth=false");
    cluster.start();
    assert!(refusal(connect(&cluster.nodes[0]).await, "a").await.contains("user name is empty"));
}

#[test]
fn a_member_says_nothing_to_one_that_shows_a_good_certificate_and_lacks_its_key() {
    let ca = Ca::new("ca");
    let stolen = Identity { key: ca.issue(|_| {}).key, ..ca.issue(|_| {}) };
    for version in rustls::ALL_VERSIONS {
        let mut cluster = secured(2, &ca);
        let port = std::net::TcpListener::bind(cluster.nodes[1].peer.trim_start_matches("https://")).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let config =
            config.with_protocol_versions(&[version]).unwrap().with_no_client_auth().with_cert_resolver(stolen.shown());
        cluster.nodes[0].start();
        let shaken = rustls::ServerConnection::new(config.into()).unwrap().complete_io(&mut port.accept().unwrap().0);
        assert!(shaken.unwrap_err().to_string().contains("DecryptError"));
    }
}
