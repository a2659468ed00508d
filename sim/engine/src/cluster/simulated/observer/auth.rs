//! Converts applied authentication entries into the changes that the access checker tracks.

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_check::access::Change;
use evenkeel_check::history::KeyRange;
use evenkeel_proto::{authpb, etcdserverpb as pb};

use crate::cluster::convert::rights_of;

/// Returns the change that an entry makes for the access checker, if any.
pub fn change(entry: &pb::InternalRaftRequest) -> Option<Change> {
    let password = |user: String, hash: String| {
        let password = BASE64_STANDARD.decode(hash).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        Change::Password { user, password: password.expect("a simulated hash is its password") }
    };
    let granted = |role, permission: authpb::Permission| {
        let rights = rights_of(permission.perm_type());
        Change::Permission { role, keys: KeyRange::span(permission.key, permission.range_end), rights }
    };
    let entry = entry.clone();
    let changes = [
        entry.auth_enable.map(|_| Change::Enable),
        entry.auth_disable.map(|_| Change::Disable),
        entry.auth_user_add.map(|it| password(it.name, it.hashed_password)),
        entry.auth_user_change_password.map(|it| password(it.name, it.hashed_password)),
        entry.auth_user_delete.map(|it| Change::DeleteUser { user: it.name }),
        entry.auth_user_grant_role.map(|it| Change::Role { user: it.user, role: it.role, has: true }),
        entry.auth_user_revoke_role.map(|it| Change::Role { user: it.name, role: it.role, has: false }),
        entry.auth_role_add.map(|it| Change::AddRole { role: it.name }),
        entry.auth_role_delete.map(|it| Change::DeleteRole { role: it.role }),
        entry.auth_role_grant_permission.and_then(|it| Some(granted(it.name, it.perm?))),
        entry.auth_role_revoke_permission.map(|it| Change::Permission {
            role: it.role,
            keys: KeyRange::span(it.key, it.range_end),
            rights: Vec::new(),
        }),
    ];
    changes.into_iter().flatten().next()
}
