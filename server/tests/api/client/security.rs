//! Tests of certificates and auth tokens, including changes to both while a client is running.

use evenkeel_client::*;

use super::watches::told;
use super::way::Way;
use super::{Server, connect, options, refused};
use crate::tls::pki::Ca;

on_both!(replaced_certificates_are_used, a_token_is_renewed_for_calls_and_watches);

async fn replaced_certificates_are_used(server: Server) {
    let mut cluster = server.cluster(1);
    let directory = cluster.directory().to_owned();
    let file = |name: &str| directory.join(name);
    let issue = |ca: &Ca| {
        std::fs::write(file("ca"), ca.pem()).unwrap();
        for (name, identity) in [("member", ca.issue(|_| {})), ("client", ca.issue(|_| {}))] {
            std::fs::write(file(name), identity.certificates).unwrap();
            std::fs::write(file(name).with_extension("key"), identity.key).unwrap();
        }
    };
    let old = Ca::new("old");
    let new = Ca::new("new");
    let node = &mut cluster.nodes[0];
    let plain = node.endpoint.clone();
    node.rewrite_urls(&plain, &plain.replace("http:", "https:"));
    node.add("--client-cert-auth=true");
    for (flag, name) in [("cert", "member"), ("key", "member.key"), ("trusted-ca", "ca")] {
        node.add(&format!("--{flag}-file={}", file(name).display()));
    }
    issue(&old);
    cluster.start();
    let tls = TlsOptions::new().ca_file(file("ca")).identity_files(file("client"), file("client.key"));
    let client = connect(&[plain.replace("http://127.0.0.1", "localhost")], options().with_tls(tls.clone())).await;
    let (_, mut changes) = client.watch("k", None).await.unwrap();

    cluster.nodes[0].kill();
    issue(&new);
    cluster.start();
    client.get("k", None).await.unwrap();
    client.put("k", vec![7; 300_000], None).await.unwrap();
    told(&mut changes, 2..=2).await;

    let given = |ca: &Ca| {
        let identity = new.issue(|_| {});
        TlsOptions::new().ca_certificate(ca.pem()).identity(identity.certificates, identity.key)
    };
    connect(&cluster.endpoints(), options().with_tls(given(&new))).await;
    for (tls, reason) in [
        (given(&old), "UnknownIssuer"),
        (tls.clone().domain_name("other"), "not valid for name"),
        (tls.identity_files(file("client"), file("ca")), "no key in"),
    ] {
        let error = Client::connect(cluster.endpoints(), Some(options().with_tls(tls))).await.unwrap_err();
        assert!(error.message().contains(reason), "{error}");
    }
}

async fn a_token_is_renewed_for_calls_and_watches(server: Server) {
    let (cluster, nobody) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    // Both from before there are users.
    let root = connect(&cluster.endpoints(), options().with_user("root", "secret")).await;
    let user = connect(&way.urls(), options().with_user("user", "secret")).await;
    for name in ["root", "user"] {
        root.user_add(name, "secret", None).await.unwrap();
        root.role_add(name).await.unwrap();
        root.user_grant_role(name, name).await.unwrap();
    }
    let permission = Permission::read_write("k").with_prefix();
    root.role_grant_permission("user", permission.clone()).await.unwrap();
    root.auth_enable().await.unwrap();
    assert!(root.auth_status().await.unwrap().enabled());
    assert_eq!(root.role_get("user").await.unwrap().permissions(), [permission]);
    let (_, mut changes) = user.watch("k", None).await.unwrap();

    // That ends the user's tokens.
    let expire = async || root.user_change_password("user", "secret").await.unwrap();
    expire().await;
    user.put("k", "", None).await.unwrap();
    told(&mut changes, 2..=2).await;
    expire().await;
    way.cut();
    root.put("k", "", None).await.unwrap();
    told(&mut changes, 3..=3).await;
    // A caller that begins a login and is then not polled holds up no other.
    let fresh = Client::from(raw::Channel::balanced(&way.urls(), options().with_user("user", "secret")));
    let mut parked = Box::pin(fresh.get("k", None));
    assert!(futures_util::FutureExt::now_or_never(&mut parked).is_none());
    fresh.get("k", None).await.unwrap();
    let stale = options().with_token("stale.1");
    connect(&way.urls(), stale.clone().with_user("user", "secret")).await.get("k", None).await.unwrap();

    refused(connect(&way.urls(), stale).await.get("k", None).await, "invalid auth token");
    refused(nobody.get("k", None).await, "user name is empty");
    refused(Client::connect(way.urls(), Some(options().with_user("user", "wrong"))).await, "authentication failed");
    root.role_revoke_permission("user", "k", Some(RoleRevokePermissionOptions::new().with_prefix())).await.unwrap();
    assert_eq!(user.watch("k", None).await.err().unwrap().code(), Code::PermissionDenied);
    root.user_revoke_role("user", "user").await.unwrap();
    assert!(root.user_get("user").await.unwrap().roles().is_empty());
    root.user_delete("user").await.unwrap();
    root.role_delete("user").await.unwrap();
    root.auth_disable().await.unwrap();
    assert_eq!(root.user_list().await.unwrap().users(), ["root"]);
    assert_eq!(nobody.role_list().await.unwrap().roles(), ["root"]);
}
