//! Tests what depends on the release level, with explicit expectations that need no older etcd.

use evenkeel::release::Release;

use crate::support::rpc::Rpc;
use crate::support::{Cluster, evenkeel, page, run, until, web};

#[tokio::test]
async fn responses_follow_the_release_level_as_it_rises() {
    let mut cluster = Cluster::new(1);
    let url = cluster.nodes[0].endpoint.clone();
    cluster.nodes[0].add("--bcrypt-cost=4");
    for release in Release::ALL {
        cluster.nodes[0].add(&format!("--release-level={release}"));
        cluster.start();
        until("the cluster version", async || page(&url, "/version").contains(release.cluster())).await;
        let nobody = Rpc::to(&url);
        let is_3_5 = release == Release::V3_5;
        let is_old = release < Release::V3_7;
        if is_3_5 {
            let setup = "Lease/LeaseGrant ID: 7 TTL: 600
                KV/Put key: 'a' lease: 7
                Maintenance/Alarm action: ACTIVATE alarm: NOSPACE
                Auth/UserAdd name: 'root' password: 'a password'
                Auth/RoleAdd name: 'root'
                Auth/UserGrantRole user: 'root' role: 'root'
                Auth/AuthEnable";
            nobody.script(setup).await;
        }
        for caller in [&nobody, &nobody.with("token", "expired.1")] {
            for method in ["Cluster/MemberList", "Maintenance/Status", "Maintenance/Alarm"] {
                assert_eq!(caller.call(method, "").await.is_ok(), is_3_5, "{method} at {release}");
            }
        }
        for (method, request) in [
            ("Maintenance/Alarm", "action: DEACTIVATE alarm: NOSPACE"),
            ("Maintenance/MoveLeader", ""),
            ("KV/Compact", "revision: 2"),
            ("Lease/LeaseGrant", "TTL: 60"),
            ("Lease/LeaseKeepAlive", "ID: 7"),
            ("Lease/LeaseLeases", ""),
        ] {
            assert!(nobody.call(method, request).await.unwrap_err().ends_with("user name is empty"), "{method}");
        }
        let (_, body) = web::post(&url, "kv/range", &["Authorization: expired.1"], r#"{"key":"YQ=="}"#);
        assert_eq!(body["error"].as_str(), is_3_5.then_some("etcdserver: invalid auth token"));
        assert_eq!(web::send(web::connect(&url), "GET /v3/kv/range HTTP/1.0", &[], "").status == 405, is_3_5);

        let token = nobody.token("root", "a password").await;
        let loose = r#"{"success":[{"requestRange":{"key":"YQ==\n","range_end":[98],"limit":" 1 "}}]}"#;
        let (_, body) = web::post(&url, "kv/txn", &[&format!("Authorization: {token}")], loose);
        assert_eq!(body["responses"][0]["response_range"]["count"] == "1", is_3_5, "{body}");
        let root = nobody.with("token", &token);
        for (method, request) in [
            ("KV/Range", "key: 'a' keys_only: true"),
            ("KV/Range", "key: 'a' range_end: 'b' keys_only: true"),
            (
                "KV/Txn",
                "success: [{ request_range { key: 'a' keys_only: true } }, { request_delete_range { key: 'b' } }]",
            ),
        ] {
            assert_eq!(root.ok(method, request).await.contains("lease:7"), is_old, "{request} at {release}");
        }
        assert_eq!(root.ok("Maintenance/Status", "").await.contains("NOSPACE "), is_old);
        assert_eq!(root.ok("Auth/RoleGet", "role: 'root'").await.contains("READWRITE"), !is_3_5);

        let mut preflight =
            evenkeel(["util", "preflight", "--user=root:a password", "--endpoints", &url, "--scratch-dir"]);
        let report = String::from_utf8(run(preflight.arg(cluster.directory())).stdout).unwrap();
        let named = ["Simple tokens", "--enable-v2", "alarm list", "keep-alive"].map(|text| report.contains(text));
        assert_eq!(named, [true, is_3_5, is_old, is_old], "{report}");
        cluster.nodes[0].terminate();
    }
}

#[tokio::test]
async fn an_expired_jwt_renews_only_the_leases_of_its_user_and_only_at_3_5() {
    for release in [Release::V3_5, Release::V3_6] {
        let mut cluster = Cluster::new(1);
        let key = cluster.directory().join("key");
        std::fs::write(&key, [b'k'; 32]).unwrap();
        let tokens = format!("--auth-token=jwt,sign-method=HS256,ttl=3s,priv-key={}", key.display());
        for flag in ["--bcrypt-cost=4", &tokens, &format!("--release-level={release}")] {
            cluster.nodes[0].add(flag);
        }
        cluster.start();
        let nobody = Rpc::to(&cluster.nodes[0].endpoint);
        let setup = "Lease/LeaseGrant ID: 1 TTL: 600
            Lease/LeaseGrant ID: 2 TTL: 600
            KV/Put key: 'a' lease: 2
            Auth/UserAdd name: 'ann' password: 'a password'
            Auth/UserAdd name: 'root' password: 'a password'
            Auth/UserGrantRole user: 'root' role: 'root'
            Auth/AuthEnable";
        nobody.script(setup).await;
        let token = nobody.token("ann", "a password").await;
        let ann = nobody.with("token", &token);
        let forged = nobody.with("token", &token.replacen('.', ".e30", 1));
        until("the token expires", async || ann.call("Lease/LeaseTimeToLive", "ID: 1").await.is_err()).await;
        let renews = async |client: &Rpc, request| client.call("Lease/LeaseKeepAlive", request).await.is_ok();
        assert_eq!(renews(&ann, "ID: 1").await, release == Release::V3_5);
        assert!(!renews(&ann, "ID: 2").await);
        assert!(!renews(&forged, "ID: 1").await);
        let root = nobody.with("token", &nobody.token("root", "a password").await);
        root.ok("Auth/UserChangePassword", "name: 'ann' password: 'another one'").await;
        assert!(!renews(&ann, "ID: 1").await);
    }
}

#[test]
fn removed_flags_are_ignored_unless_that_would_create_a_cluster() {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    let discovery = format!("--discovery={}", node.endpoint);
    let flags =
        "--enable-v2 --proxy off --proxy-read-timeout=0 --v2-deprecation=not-yet --logger=capnslog --debug=false";
    flags.split(' ').for_each(|flag| node.add(flag));
    cluster.start();
    assert!(cluster.nodes[0].terminate().1.contains("--enable-v2 has no effect"));
    ["--initial-cluster=", &discovery].iter().for_each(|flag| cluster.nodes[0].add(flag));
    cluster.start();
    let node = &mut cluster.nodes[0];
    node.terminate();
    node.wipe();
    for (flag, error) in [(&*discovery, "discovery by URL"), ("--proxy=on", "--proxy=on is not supported")] {
        node.add(flag);
        node.start();
        let (status, log) = node.ends();
        assert!(!status.success() && log.contains(error), "{log}");
    }
}
