//! Grants that etcd stores but does not honour. A restore must not activate them, so they are dropped when a backup is
//! read.
//!
//! The other oddities that etcd can store mean the same here, and are kept: a range that ends before it begins, a role
//! that a user holds but that does not exist, and a password hash of a user that is marked as having no password.

use evenkeel_auth::ROOT;
use evenkeel_proto::authpb;

use crate::state::auth::stored;

/// Drops the permissions of `role` that allow nothing in etcd, and adds a warning for each.
pub fn drop_permissions(role: &mut authpb::Role, warnings: &mut Vec<String>) {
    let name = String::from_utf8_lossy(&role.name);
    role.key_permission.retain(|permission| {
        let reason = match stored::permission_from(permission) {
            None => format!("has the unknown type {}", permission.perm_type),
            // etcd's permission check sorts the empty key after all other keys, so such a range contains none.
            Some(known) if known.key.is_empty() => "begins at the empty key".to_owned(),
            Some(_) => return true,
        };
        warnings.push(format!(
            "a permission of the role {name:?} {reason}; etcd ignores it, so it is left out. If the role needs access, \
             grant it with `etcdctl role grant-permission`"
        ));
        false
    });
}

/// Drops the role `root` from `user` if etcd would not find it: etcd uses a binary search, and expects the list to be
/// sorted.
pub fn drop_root_role(user: &mut authpb::User, warnings: &mut Vec<String>) {
    let mut low = 0;
    let mut high = user.roles.len();
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if user.roles[middle].as_str() < ROOT { (middle + 1, high) } else { (low, middle) };
    }
    if user.roles.get(low).is_none_or(|role| role != ROOT) && user.roles.iter().any(|role| role == ROOT) {
        user.roles.retain(|role| role != ROOT);
        let name = String::from_utf8_lossy(&user.name);
        warnings.push(format!(
            "the roles of the user {name:?} are not sorted, so etcd ignores the role \"root\" among them; it is left \
             out"
        ));
    }
}
