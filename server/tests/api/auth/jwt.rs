//! Tests of JWT auth tokens.

use std::path::Path;

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use rcgen::KeyPair;
use serde_json::json;

use super::{BAD_TOKEN, cluster, logged_in, password, refusal, with_users};
use crate::support::{TIMEOUT, reference};

const NEVER: u64 = 99_999_999_999;

fn file(directory: &Path, name: &str, text: &str) -> String {
    std::fs::write(directory.join(name), text).unwrap();
    directory.join(name).display().to_string()
}

/// Signed by HMAC, whatever it says.
fn forged(secret: &str, says: &str, claims: &serde_json::Value) -> String {
    let message = [json!({"alg": says}), claims.clone()].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), message.as_bytes());
    format!("{message}.{}", BASE64.encode(signature))
}

#[tokio::test]
async fn a_token_with_any_fault_is_invalid() {
    let keys = tempfile::tempdir().unwrap();
    let flag = format!("--auth-token=jwt,sign-method=HS256,ttl=3s,priv-key={}", file(keys.path(), "key", "secret\n"));
    let mut cluster = cluster(1, &[&flag]);
    let nobody = with_users(&mut cluster).await;
    let good = json!({"username": "root", "revision": 15, "exp": NEVER});
    let token = forged("secret\n", "HS256", &good);
    assert_eq!(refusal(&nobody.with("token", &token)).await, "");

    let none = forged("secret\n", "none", &good);
    let mut bad = vec![forged("secret", "HS256", &good), none[..=none.rfind('.').unwrap()].to_owned(), none];
    bad.extend(["", ".", "..", "a.b.c.d", &token[1..]].map(str::to_owned));
    bad.push(forged("secret\n", "HS256", &json!([])));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (claim, values) in [
        ("username", json!([null, "", 7, ["root"]])),
        ("revision", json!([null, 0, -1, 15.5, 1e300, u64::MAX, "15"])),
        ("exp", json!([null, now, -1, 1e300, "never"])),
        ("nbf", json!([NEVER - 1, "now"])),
    ] {
        for value in values.as_array().unwrap() {
            let mut claims = good.clone();
            claims[claim] = value.clone();
            claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
            bad.push(forged("secret\n", "HS256", &claims));
        }
    }
    for token in bad {
        assert_eq!(refusal(&nobody.with("token", &token)).await, BAD_TOKEN, "{token}");
    }

    nobody.with("token", &token).script("Auth/RoleAdd name: 'one'\nAuth/RoleAdd name: 'two'").await;
    assert!(refusal(&nobody.with("token", &token)).await.ends_with("revision of auth store is old"));
    // It ends however much it is used.
    let root = logged_in(&nobody, "root").await;
    assert_eq!(refusal(&root).await, "");
    tokio::time::timeout(TIMEOUT, async { while refusal(&root).await != BAD_TOKEN {} }).await.unwrap();
}

#[tokio::test]
async fn either_system_takes_the_tokens_of_the_other_and_none_signed_with_the_public_key() {
    let Some(etcd) = reference("etcd") else { return };
    for (method, kind) in [
        ("RS256", &rcgen::PKCS_RSA_SHA256),
        ("PS384", &rcgen::PKCS_RSA_SHA256),
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("ES512", &rcgen::PKCS_ECDSA_P521_SHA512),
        ("EdDSA", &rcgen::PKCS_ED25519),
    ] {
        let keys = tempfile::tempdir().unwrap();
        let key = KeyPair::generate_for(kind).unwrap();
        let flag = |option, pem: String| {
            format!("--auth-token=jwt,sign-method={method},{option}={}", file(keys.path(), option, &pem))
        };
        let signs = flag("priv-key", key.serialize_pem());
        let verifies = flag("pub-key", key.public_key_pem());
        let [mut ours, mut theirs, mut verifier] = [&signs, &signs, &verifies].map(|flag| cluster(1, &[flag]));
        theirs.nodes[0].program = etcd.clone();
        let all = [with_users(&mut ours).await, with_users(&mut theirs).await, with_users(&mut verifier).await];
        let claims = json!({"username": "root", "revision": 15, "exp": NEVER});
        for taker in &all {
            for giver in &all[..2] {
                assert_eq!(
                    refusal(&taker.with("token", &giver.token("root", &password("root")).await)).await,
                    "",
                    "{method}"
                );
            }
            assert_eq!(
                refusal(&taker.with("token", &forged(&key.public_key_pem(), "HS256", &claims))).await,
                BAD_TOKEN
            );
        }
        let refused = all[2].call("Auth/Authenticate", "name: 'root' password: 'the secret of root'").await;
        assert!(refused.unwrap_err().contains("verify-only"));
    }
}

#[test]
fn keys_that_cannot_be_used_end_the_start() {
    let keys = tempfile::tempdir().unwrap();
    let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let private = file(keys.path(), "private", &key().serialize_pem());
    let public = file(keys.path(), "public", &key().public_key_pem());
    for (options, fault) in [
        (format!("none,priv-key={private}"), "invalid auth signature method"),
        (format!("HS256,pub-key={public}"), "missing key data"),
        (format!("RS256,priv-key={private}"), "has no private key for RS256"),
        (format!("ES384,pub-key={public}"), "has no public key for ES384"),
        (format!("ES256,priv-key={private},pub-key={public}"), "don't match"),
        (format!("ES256,priv-key={private}.gone"), "cannot read"),
    ] {
        let mut cluster = cluster(1, &[&format!("--auth-token=jwt,sign-method={options}")]);
        cluster.nodes[0].start();
        let (status, log) = cluster.nodes[0].ends();
        assert!(status.code() == Some(1) && log.contains(fault), "{log}");
    }
}
