//! Tests the authorization of every RPC of every service: without a token, with an invalid token, and as each user.

use std::collections::BTreeSet;

use super::{BAD_TOKEN, DENIED, NO_NAME, USERS, cluster, logged_in, with_users};
use crate::support::rpc::METHODS;
use crate::support::{Cluster, reference};

/// A call, who may make it beside root, and its request. Lease 1 has the key `a`, lease 2 has none, lease 3 has `z`.
const CALLS: &str = r"
Health/Check               anybody
Health/List                anybody
Health/Watch               anybody
Auth/Authenticate          anybody  name: 'guest' password: 'the secret of guest'
Auth/AuthStatus            anybody
KV/Range                   reader   key: 'a' range_end: 'c'
KV/Range                   reader   key: 'a' serializable: true
KV/Range                   root     key: 'a' range_end: 'c\0' count_only: true
KV/RangeStream             reader   key: 'a'
KV/Put                     writer   key: 'b'
KV/Put                     writer   key: 'b' lease: 1
KV/Put                     root     key: 'b' lease: 3
KV/Put                     root     key: 'b' prev_kv: true
KV/DeleteRange             writer   key: 'b' range_end: 'c'
KV/DeleteRange             root     key: 'b' range_end: 'd'
KV/DeleteRange             root     key: 'b' prev_kv: true
KV/Txn                     reader   compare { key: 'a' }
KV/Txn                     root     compare { key: 'a' range_end: '\0' }
KV/Txn                     writer   success { request_put { key: 'b' } }
KV/Txn                     root     compare { key: 'a' } success { request_put { key: 'b' } }
KV/Txn                     root     failure { request_txn { failure { request_range { key: 'z' } } } }
KV/Txn                     root     failure { request_txn { success { request_put { key: 'b' lease: 3 } } } }
KV/Txn                     root     success { request_txn { success { request_put { key: 'b' prev_kv: true } } } }
KV/Compact                 root     revision: 2
Watch/Watch                reader   create_request { key: 'a' range_end: 'c' }
Watch/Watch                root     create_request { key: 'a' range_end: '\0' }
Lease/LeaseGrant           users    TTL: 60
Lease/LeaseKeepAlive       writer   ID: 1
Lease/LeaseKeepAlive       users    ID: 2
Lease/LeaseTimeToLive      users    ID: 3
Lease/LeaseTimeToLive      reader   ID: 1 keys: true
Lease/LeaseLeases          root
Lease/LeaseRevoke          root     ID: 3
Lease/LeaseLeases          reader
Cluster/MemberList         users
Cluster/MemberAdd          root     peer_urls: 'http://127.0.0.1:0' isLearner: true
Cluster/MemberRemove       root     ID: 1
Cluster/MemberUpdate       root     ID: 1 peer_urls: 'http://127.0.0.1:0'
Cluster/MemberPromote      root     ID: 1
Maintenance/Status         users
Maintenance/Alarm          users    action: GET
Maintenance/Alarm          root     action: DEACTIVATE alarm: NOSPACE
Maintenance/Defragment     root
Maintenance/Hash           root
Maintenance/HashKV         root
Maintenance/Snapshot       root
Maintenance/MoveLeader     root
Maintenance/Downgrade      root
Auth/UserAdd               root     name: 'new' password: 'long enough'
Auth/UserGet               guest    name: 'guest'
Auth/UserList              root
Auth/UserChangePassword    root     name: 'new' password: 'longer still'
Auth/UserGrantRole         root     user: 'new' role: 'root'
Auth/UserRevokeRole        root     name: 'new' role: 'root'
Auth/UserDelete            root     name: 'new'
Auth/RoleAdd               root     name: 'new'
Auth/RoleGet               reader   role: 'reader'
Auth/RoleList              root
Auth/RoleGrantPermission   root     name: 'new' perm { key: 'a' }
Auth/RoleRevokePermission  root     role: 'new' key: 'a'
Auth/RoleDelete            root     role: 'new'
Lock/Lock                  root     name: 'a'
Lock/Unlock                root     key: 'a/1'
Election/Campaign          root     name: 'b'
Election/Proclaim          root     leader { name: 'b' key: 'b/1' rev: 1 }
Election/Leader            reader   name: 'b'
Election/Observe           reader   name: 'b'
Election/Resign            root     leader { name: 'b' key: 'b/1' rev: 1 }
Auth/AuthEnable            root
Auth/AuthDisable           root";

fn calls() -> impl Iterator<Item = (&'static str, &'static str, String)> {
    CALLS.trim().lines().map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        (words[0], words[1], words[2..].join(" "))
    })
}

/// Where a server does not do as the table says.
async fn deviations(mut cluster: Cluster) -> Vec<String> {
    let nobody = with_users(&mut cluster).await;
    let mut callers =
        vec![("nobody", nobody.clone(), NO_NAME), ("a wrong token", nobody.with("token", "wrong.1"), BAD_TOKEN)];
    // Root last: what it does has an effect.
    for user in USERS.into_iter().rev() {
        callers.push((user, logged_in(&nobody, user).await, DENIED));
    }
    let leases = [1, 2, 3].map(|id| format!("Lease/LeaseGrant ID: {id} TTL: 600\n")).concat();
    logged_in(&nobody, "root").await.script(&(leases + "KV/Put key: 'a' lease: 1\nKV/Put key: 'z' lease: 3")).await;
    let mut found = Vec::new();
    for (name, who, request) in calls() {
        for (caller, client, refusal) in &callers {
            let may = who == "anybody" || who == "users" && USERS.contains(caller) || ["root", who].contains(caller);
            let expected = (!may).then_some(*refusal);
            // A watch is refused in an answer.
            let said =
                client.call(name, &request).await.map_or_else(|error| error, |answer| answer.replace(" desc =", ":"));
            // The Lock and Election services give every error the code `Unknown`.
            let has_code = !name.starts_with("Lock/") && !name.starts_with("Election/");
            let is_said =
                |refusal: &&str| said.contains(if has_code { refusal } else { refusal.split_once(':').unwrap().1 });
            if [NO_NAME, BAD_TOKEN, DENIED].into_iter().find(is_said) != expected {
                found.push(format!("{name} {request}, by {caller}: {said:.100}"));
            }
        }
    }
    found
}

#[tokio::test]
async fn every_call_is_for_those_whom_the_table_names() {
    let listed: BTreeSet<&str> = calls().map(|(name, ..)| name).collect();
    assert_eq!(listed, METHODS.iter().map(|(name, _)| name.as_str()).collect(), "each call has a row");
    assert_eq!(deviations(cluster(1, &[])).await, [""; 0]);
}

#[tokio::test]
async fn etcd_agrees_with_the_table_except_for_the_documented_rows() {
    let Some(etcd) = reference("etcd") else { return };
    let mut cluster = cluster(1, &[]);
    cluster.nodes[0].program = etcd;
    let mut found = deviations(cluster).await;
    // etcd ends an unauthorized observation without an error, and does not read a key before it unlocks it.
    found.retain(|it| !(it.starts_with("Election/Observe") && it.ends_with("the stream has ended")));
    found.retain(|it| !it.starts_with("Lock/Unlock key: 'a/1', by writer: header"));
    assert_eq!(found, [format!("Auth/AuthStatus , by a wrong token: {BAD_TOKEN}")]);
}
