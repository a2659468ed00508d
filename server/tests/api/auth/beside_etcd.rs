//! Tests that random changes to users and roles, and random requests by those users, get the same responses as from the
//! reference etcd.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::SplitMix64;

use super::{DENIED, USERS, cluster, logged_in, with_users};
use crate::support::reference;

const CALLS: usize = 4_000;

/// Words in capitals stand for one of their [`WORDS`].
const CHANGES: &[&str] = &[
    "Auth/RoleGrantPermission name: $ROLE perm { permType: $TYPE $GRANTED }",
    "Auth/RoleGrantPermission name: $ROLE perm { permType: READWRITE $GRANTED }",
    "Auth/RoleGrantPermission name: $ROLE",
    "Auth/RoleRevokePermission role: $ROLE $GRANTED",
    "Auth/RoleAdd name: $ROLE",
    "Auth/RoleDelete role: $SPARE",
    "Auth/UserAdd name: $SPARE options { no_password: true }",
    "Auth/UserDelete name: $SPARE",
    "Auth/UserChangePassword name: 'x' password: 'something else'",
    "Auth/UserGrantRole user: $USER role: $ROLE",
    "Auth/UserRevokeRole name: $USER role: $ROLE",
    "Auth/UserRevokeRole name: $USER role: 'root'",
    "Auth/AuthEnable ",
    "Auth/AuthStatus ",
    "Auth/UserList ",
    "Auth/RoleList ",
];
const REQUESTS: &[&str] = &[
    "Auth/UserGet name: $USER",
    "Auth/RoleGet role: $ROLE",
    "KV/Range $KEYS",
    "KV/Put $PUT",
    "KV/DeleteRange $KEYS prev_kv: $BOOL",
    "KV/Txn compare { $KEYS } success { $OP } failure { $OP }",
    "KV/Txn success { $OP }",
    "Watch/Watch create_request { $KEYS }",
    "Lease/LeaseGrant ID: $LEASE TTL: 600",
    "Lease/LeaseRevoke ID: $LEASE",
    "Lease/LeaseKeepAlive ID: $LEASE",
];
const WORDS: &[(&str, &str)] = &[
    (
        "$OP",
        "request_put { $PUT }|request_range { $KEYS }|request_delete_range { $KEYS }|request_txn { success { $OP } }",
    ),
    ("$PUT", "key: $KEY prev_kv: $BOOL|key: $KEY lease: $LEASE"),
    ("$KEYS", r"key: $KEY|key: $LOW range_end: $HIGH|key: $KEY range_end: '\0'"),
    ("$KEY", "$LOW|$HIGH"),
    ("$LOW", "'a'|'b'|'c'"),
    ("$HIGH", r"'c\0'|'d'|'e'|'\xff'"),
    // No two begin at one key: there etcd keeps what a grant should replace.
    (
        "$GRANTED",
        r"key: 'a' range_end: 'c'|key: 'c'|key: 'c\0' range_end: 'e'|key: 'd' range_end: '\0'|key: 'b' range_end: 'a'|key: ''",
    ),
    ("$TYPE", "READ|WRITE"),
    ("$USER", "'reader'|'writer'|'guest'|$SPARE"),
    ("$ROLE", "'reader'|'writer'|'guest'|$SPARE"),
    ("$SPARE", "'x'|'x'|'root'|''"),
    ("$LEASE", "1|2"),
    ("$BOOL", "true|false"),
];

fn filled(pattern: &str, random: &mut SplitMix64) -> String {
    let word = |word: &str| match WORDS.iter().find(|(name, _)| *name == word) {
        Some((_, choices)) => filled(Vec::from_iter(choices.split('|')).choose(random).unwrap(), random),
        None => word.to_owned(),
    };
    Vec::from_iter(pattern.split(' ').map(word)).join(" ")
}

#[tokio::test]
async fn random_calls_of_several_users_are_answered_as_by_etcd() {
    let Some(etcd) = reference("etcd") else { return };
    let mut ours = cluster(1, &[]);
    let mut theirs = cluster(1, &[]);
    let mut clients = Vec::new();
    theirs.nodes[0].program = etcd;
    let both = [with_users(&mut ours).await, with_users(&mut theirs).await];
    for user in USERS {
        clients.push((user, logged_in(&both[0], user).await, logged_in(&both[1], user).await));
    }
    let random = &mut SplitMix64::seed_from_u64(1);
    let mut denied = 0;
    for number in 0..CALLS {
        let (patterns, callers) =
            if random.random_bool(0.3) { (CHANGES, &clients[..1]) } else { (REQUESTS, &clients[..]) };
        let call = filled(patterns.choose(random).unwrap(), random);
        let (user, ours, theirs) = callers.choose(random).unwrap();
        let (name, request) = call.split_once(' ').unwrap();
        let answer = ours.call(name, request).await;
        assert_eq!(answer, theirs.call(name, request).await, "call {number}, by {user}: {call}");
        denied += usize::from(answer.is_err_and(|error| error == DENIED));
    }
    assert!((CALLS / 20..CALLS / 2).contains(&denied), "{denied} were denied");
}
