//! Serializes users and roles. The format is etcd's messages, which backups contain unchanged, plus Evenkeel's
//! additional fields.

use bytes::Bytes;
use evenkeel_auth::{Access, Auth, Permission, Role, User};
use evenkeel_proto::authpb::permission::Type;
use evenkeel_proto::{authpb, store as storepb};

use crate::error::RequestError;

/// Serializes all users and roles.
pub fn to_proto(auth: &Auth) -> storepb::Auth {
    let name = |name: &str| Bytes::copy_from_slice(name.as_bytes());
    let users = auth.users().map(|(called, user)| storepb::User {
        user: Some(authpb::User {
            name: name(called),
            password: user.hash.clone().unwrap_or_default().into(),
            roles: user.roles.iter().cloned().collect(),
            options: Some(authpb::UserAddOptions { no_password: user.hash.is_none() }),
        }),
        added_at: user.added_at,
        logins_from: user.logins_from,
    });
    let roles =
        auth.roles().map(|(called, role)| authpb::Role { name: name(called), key_permission: permissions(role) });
    storepb::Auth {
        enabled: auth.is_enabled(),
        revision: auth.revision(),
        users: users.collect(),
        roles: roles.collect(),
        imported: auth.is_imported(),
    }
}

/// Serializes what all members must agree on. That excludes the password hashes of imported users.
pub fn comparable(auth: &Auth) -> storepb::Auth {
    let mut stored = to_proto(auth);
    if auth.is_imported() {
        stored.users.iter_mut().flat_map(|it| &mut it.user).for_each(|user| user.password.clear());
    }
    stored
}

/// The inverse of [`to_proto`].
pub fn from_proto(stored: storepb::Auth) -> Result<Auth, String> {
    let name = |name: &Bytes| String::from_utf8(name.to_vec()).map_err(|_| format!("the name {name:?} is not UTF-8"));
    let mut users = Vec::new();
    let mut roles = Vec::new();
    for storepb::User { user, added_at, logins_from } in stored.users {
        let user = user.unwrap_or_default();
        let hash = (!user.options.is_some_and(|options| options.no_password)).then(|| user.password.to_vec());
        users.push((name(&user.name)?, User { hash, roles: user.roles.into_iter().collect(), added_at, logins_from }));
    }
    for role in stored.roles {
        roles.push((name(&role.name)?, Role::new(role.key_permission.iter().filter_map(permission_from).collect())));
    }
    let auth = Auth::restore(stored.enabled, stored.revision, users, roles);
    Ok(auth.map_err(|error| RequestError::from(error).to_string())?.with_imported(stored.imported))
}

/// Converts a role's permissions to etcd's messages.
pub fn permissions(role: &Role) -> Vec<authpb::Permission> {
    let one = |Permission { access, key, range_end }| {
        let kind = match access {
            Access::Read => Type::Read,
            Access::Write => Type::Write,
            Access::ReadWrite => Type::Readwrite,
        };
        authpb::Permission { perm_type: kind as i32, key: key.into(), range_end: range_end.into() }
    };
    role.permissions().iter().cloned().map(one).collect()
}

/// Converts a permission from etcd's message. Returns `None` for an unknown type, which grants nothing.
pub fn permission_from(permission: &authpb::Permission) -> Option<Permission> {
    let access = match Type::try_from(permission.perm_type).ok()? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    Some(Permission { access, key: permission.key.to_vec(), range_end: permission.range_end.to_vec() })
}
