//! Tests that a restore grants no permission that etcd would not grant after restoring the same snapshot file.

use std::process::Command;

use bytes::Bytes;
use evenkeel_proto::authpb::{Permission, Role, User, UserAddOptions};
use evenkeel_storage::bbolt::{Layout, Reader, Writer};
use prost::Message;

use super::{keep, restore, save, util};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, reference};

const READ_WRITE: i32 = 2;

/// A user of each name holds the role of that name, with one permission: its type, key and range end.
const PERMISSIONS: [(&str, i32, &str, &str); 6] = [
    ("a-valid", READ_WRITE, "a", "z"),
    ("b-from-empty", READ_WRITE, "", "\0"),
    ("c-empty-to-z", READ_WRITE, "", "z"),
    ("d-empty", READ_WRITE, "", ""),
    ("e-inverted", READ_WRITE, "z", "a"),
    ("f-unknown-type", 7, "a", "z"),
];

/// The backup of an empty store with authentication enabled, and with these users and roles, in order. It has no checksum.
pub(super) fn with_rows(backup: &Bytes, users: &[User], roles: &[Role]) -> Bytes {
    let write = |layout| {
        let mut reader = Reader::open(backup).unwrap();
        let mut writer = Writer::new(layout);
        for bucket in reader.buckets().unwrap() {
            let name = str::from_utf8(&bucket.name).unwrap();
            match name {
                "authUsers" => users.iter().for_each(|user| writer.put(&user.name, &user.encode_to_vec())),
                "authRoles" => roles.iter().for_each(|role| writer.put(&role.name, &role.encode_to_vec())),
                _ => {
                    let mut rows = reader.rows(&bucket).unwrap();
                    while let Some((key, value)) = rows.next_row().unwrap() {
                        writer.put(&key, if key == "authEnabled" { &[1] } else { &value });
                    }
                }
            }
            writer.close_bucket(name.to_owned().leak());
        }
        (writer.finish(), writer.take())
    };
    write(write(Layout::default()).0).1
}

#[tokio::test]
async fn grants_that_etcd_does_not_honour_stay_without_effect() {
    let hash = Bytes::from(bcrypt::hash("secret", 4).unwrap());
    let user = |name: &'static str, roles: &[&str]| User {
        name: name.into(),
        password: hash.clone(),
        roles: roles.iter().map(|role| role.to_string()).collect(),
        options: None,
    };
    let mut users = Vec::from(PERMISSIONS.map(|(name, ..)| user(name, &[name])));
    users.extend([
        user("g-missing-role", &["missing"]),
        User { options: Some(UserAddOptions { no_password: true }), ..user("h-no-password", &["root"]) },
        user("i-unsorted", &["root", "a", "b"]),
        user("root", &["root"]),
    ]);
    let roles = PERMISSIONS.map(|(name, perm_type, key, range_end)| Role {
        name: name.into(),
        key_permission: vec![Permission { perm_type, key: key.into(), range_end: range_end.into() }],
    });
    let source = Cluster::serving(1);
    let empty = save(&Rpc::to(&source.nodes[0].endpoint)).await.into();
    let file = keep(&source, "backup", &with_rows(&empty, &users, &roles));

    let etcd = reference("etcdutl").zip(reference("etcd")).map(|(tool, server)| (Command::new(tool), Some(server)));
    for (tool, server) in [(util(), None)].into_iter().chain(etcd) {
        let mut restored = Cluster::new(1);
        restore(tool, &file, &restored.nodes[0], &["--skip-hash-check"]).unwrap();
        restored.nodes[0].program = server.unwrap_or(restored.nodes[0].program.clone());
        restored.start();
        let nobody = Rpc::to(&restored.nodes[0].endpoint);
        let mut allowed = Vec::new();
        for name in users.iter().map(|user| str::from_utf8(&user.name).unwrap()) {
            let Ok(login) = nobody.call("Auth/Authenticate", &format!("name: '{name}' password: 'secret'")).await
            else {
                assert_eq!(name, "h-no-password");
                continue;
            };
            let client = nobody.with("token", login.split('"').nth(1).unwrap());
            let put = client.call("KV/Put", "key: 'k'");
            let range = client.call("KV/Range", "key: 'b' range_end: 'y'");
            allowed.extend((put.await.is_ok() || range.await.is_ok()).then_some(name));
        }
        assert_eq!(allowed, ["a-valid", "root"], "{:?}", restored.nodes[0].program);
    }

    let mut command = util();
    command.args(["snapshot", "restore", "--skip-hash-check", "--data-dir"]).arg(source.directory().join("new"));
    let warnings = String::from_utf8(command.arg(&file).output().unwrap().stderr).unwrap();
    for name in ["b-from-empty", "c-empty-to-z", "d-empty", "f-unknown-type", "i-unsorted"] {
        assert!(warnings.contains(name), "{name}: {warnings}");
    }
}
