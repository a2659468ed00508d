//! Tests of passwords and simple auth tokens.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{BAD_TOKEN, cluster, logged_in, password, refusal, with_users};
use crate::support::rpc::Rpc;
use crate::support::{run, until};

const FAILED: &str = "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";

async fn log_in(client: &Rpc, name: &str, password: &str) -> Result<String, String> {
    client.call("Auth/Authenticate", &format!("name: '{name}' password: '{password}'")).await
}

#[tokio::test]
async fn no_password_and_no_token_is_in_any_file_or_log() {
    let mut cluster = cluster(1, &["--log-level=debug", "--snapshot-count=5"]);
    cluster.nodes[0].environment("ETCD_ROOT_PASSWORD", password("root").as_ref());
    let nobody = with_users(&mut cluster).await;
    let token = nobody.token("root", &password("root")).await;
    let more = "Auth/UserChangePassword name: 'guest' password: 'the secret, changed'
        Auth/UserAdd name: 'certified' password: 'the secret, unused' options { no_password: true }";
    nobody.with("token", &token).script(more).await;
    log_in(&nobody, "root", "the secret, mistyped").await.unwrap_err();
    let node = &mut cluster.nodes[0];
    let data = node.data().to_owned();
    let is_there = |text| run(Command::new("grep").args(["-rqF", text]).arg(&data)).status.success();
    // Checkpoints are written in the background. The WAL holds the hashes only in base64.
    until("a checkpoint contains a password hash", async || is_there("$2a$04$")).await;
    std::fs::write(data.join("log"), node.killed()).unwrap();
    assert_eq!(["$2a$04$", "added a user", "the secret", &token].map(is_there), [true, true, false, false]);

    std::fs::set_permissions(node.data().join("member"), PermissionsExt::from_mode(0o755)).unwrap();
    node.start();
    assert!(node.logged("check file permission").contains("755"));
}

#[tokio::test]
async fn a_token_ends_with_its_password_its_user_or_authentication() {
    let mut cluster = cluster(1, &[]);
    let nobody = with_users(&mut cluster).await;
    let root = logged_in(&nobody, "root").await;
    let mut tokens = BTreeSet::new();
    for change in [
        "Auth/UserChangePassword name: 'reader' password: 'the secret of reader'",
        "Auth/UserDelete name: 'reader'
        Auth/UserAdd name: 'reader' password: 'the secret of reader'
        Auth/UserGrantRole user: 'reader' role: 'reader'",
        "Auth/AuthDisable\nAuth/AuthEnable",
    ] {
        let token = nobody.token("reader", &password("reader")).await;
        assert!(token.len() == 32 && tokens.insert(token.clone()));
        let reader = nobody.with("authorization", &format!("Bearer {token}"));
        assert_eq!(refusal(&reader).await, "");
        root.script(change).await;
        assert_eq!(refusal(&reader).await, BAD_TOKEN, "{change}");
    }
}

#[tokio::test]
async fn an_idle_token_ends_and_a_restart_does_not_bring_it_back() {
    let mut cluster = cluster(1, &["--auth-token-ttl=2"]);
    let nobody = with_users(&mut cluster).await;
    let token = nobody.token("root", &password("root")).await;
    assert_eq!(refusal(&nobody.with("token", &token)).await, "");
    // Time is what is tested, and to ask would renew it.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(refusal(&nobody.with("token", &token)).await, BAD_TOKEN);
    cluster.nodes[0].kill();
    cluster.start();
    assert_eq!(refusal(&Rpc::to(&cluster.nodes[0].endpoint).with("token", &token)).await, BAD_TOKEN);
}

#[tokio::test]
async fn all_failed_logins_look_alike_and_take_as_long() {
    let mut cluster = cluster(1, &["--bcrypt-cost=7"]);
    let nobody = with_users(&mut cluster).await;
    logged_in(&nobody, "root").await.ok("Auth/UserAdd", "name: 'certified' options { no_password: true }").await;
    let kinds = [
        ("root", "wrong", "invalid password"),
        ("guest", "", "invalid password"),
        ("certified", "", "has no password"),
        ("stranger", "wrong", "no such user"),
    ];
    let mut fastest = [Duration::MAX; 4];
    for (kind, (name, password, reason)) in kinds.iter().enumerate().cycle().take(20) {
        let began = Instant::now();
        assert_eq!(log_in(&nobody, name, password).await.unwrap_err(), FAILED);
        fastest[kind] = fastest[kind].min(began.elapsed());
        assert!(cluster.nodes[0].logged("invalid authentication was requested").contains(reason));
    }
    // Without a hash it would be a thirtieth.
    assert!(*fastest.iter().max().unwrap() < 4 * *fastest.iter().min().unwrap(), "{fastest:?}");
}

#[tokio::test]
async fn guesses_are_limited_and_writes_go_on_meanwhile() {
    // The guesses take so little time that one slow sync would decide the number of writes.
    let mut cluster = cluster(1, &["--bcrypt-cost=7", "--unsafe-no-fsync"]);
    let nobody = with_users(&mut cluster).await;
    let writer = logged_in(&nobody, "writer").await;
    let guesses = tokio::spawn(async move {
        let guesses = Vec::from_iter((0..300).map(|number| format!("guess {number}")));
        futures_util::future::join_all(guesses.iter().map(|guess| log_in(&nobody, "root", guess))).await
    });
    let mut writes = 0;
    while !guesses.is_finished() {
        writer.ok("KV/Put", "key: 'a'").await;
        writes += 1;
    }
    let (tried, refused): (Vec<_>, Vec<_>) =
        guesses.await.unwrap().into_iter().map(Result::unwrap_err).partition(|error| error == FAILED);
    assert!(refused.iter().all(|error| error.ends_with("too many requests")), "{refused:?}");
    assert!((10..150).contains(&tried.len()) && 10 < writes, "{} guesses, {writes} writes", tried.len());
}

#[tokio::test]
async fn a_client_that_retries_an_old_password_does_not_block_the_correct_one() {
    let mut cluster = cluster(1, &[]);
    let nobody = with_users(&mut cluster).await;
    let root = logged_in(&nobody, "root").await;
    let old = password("reader");
    root.ok("Auth/UserChangePassword", "name: 'reader' password: 'the new secret'").await;
    for _ in 0..5 {
        while log_in(&nobody, "reader", &old).await.unwrap_err() == FAILED {}
        log_in(&nobody, "reader", "the new secret").await.unwrap();
    }
    root.ok("Auth/UserChangePassword", &format!("name: 'reader' password: '{old}'")).await;
    log_in(&nobody, "reader", &old).await.expect("the password is correct again");
}

#[tokio::test]
async fn a_new_password_is_neither_empty_nor_cut_and_a_short_one_is_warned_of() {
    let mut cluster = cluster(1, &[]);
    let root = logged_in(&with_users(&mut cluster).await, "root").await;
    for (call, name, length, fault) in [
        ("Auth/UserChangePassword", "root", 0, "password is empty"),
        ("Auth/UserChangePassword", "root", 73, "exceeds 72 bytes"),
        ("Auth/UserAdd", "new", 73, "exceeds 72 bytes"),
    ] {
        let said = root.call(call, &format!("name: '{name}' password: '{}'", "x".repeat(length))).await;
        assert!(said.unwrap_err().contains(fault));
    }
    // A new user with an empty password cannot log in until it gets one.
    root.ok("Auth/UserAdd", "name: 'certified'").await;
    log_in(&root, "certified", "").await.unwrap_err();
    root.ok("Auth/UserChangePassword", "name: 'certified' password: 'a password'").await;
    log_in(&root, "certified", "a password").await.unwrap();
    root.ok("Auth/UserAdd", &format!("name: 'long' password: '{:x>72}'", "a")).await;
    log_in(&root, "long", &format!("{:x>72}", "a")).await.unwrap();
    log_in(&root, "long", &format!("{:x>72}", "b")).await.unwrap_err();
    root.ok("Auth/UserAdd", "name: 'short' password: 'x'").await;
    cluster.nodes[0].logged("fewer than 8 characters");
}
