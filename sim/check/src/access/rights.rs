//! The reference model of RBAC. It keeps users and roles in plain collections, and authorizes a key range by testing
//! every key at which a permission could end.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::history::{KeyRange, Put, Request, Txn, TxnOp};
use crate::ids::LeaseId;

/// A permission type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum PermissionType {
    Read,
    Write,
}

#[doc(hidden)]
pub use self::PermissionType as Right;

/// A change of users or roles that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is named after the corresponding Auth RPC")]
pub enum Change {
    Enable,
    Disable,
    /// Sets a user's password, and creates the user if necessary.
    Password {
        user: String,
        password: String,
    },
    DeleteUser {
        user: String,
    },
    Role {
        user: String,
        role: String,
        has: bool,
    },
    AddRole {
        role: String,
    },
    DeleteRole {
        role: String,
    },
    /// Sets a role's permission for a key range. Empty `rights` revoke it.
    Permission {
        role: String,
        keys: KeyRange,
        rights: Vec<PermissionType>,
    },
}

/// What a response or an error of an Auth RPC says about the users and roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Whether authentication is enabled.
    Enabled(bool),
    /// The names of all users.
    Users(BTreeSet<String>),
    /// The names of all roles.
    Roles(BTreeSet<String>),
    /// Whether this user exists.
    HasUser(String, bool),
    /// Whether this role exists.
    HasRole(String, bool),
    /// All roles of this user.
    RolesOf(String, BTreeSet<String>),
    /// This user does not have this role.
    LacksRole(String, String),
    /// All permissions of this role.
    PermissionsOf(String, BTreeMap<KeyRange, Vec<PermissionType>>),
    /// This role has no permission with exactly this range.
    LacksPermission(String, KeyRange),
}

/// The users and roles at one moment. Requests by root are never checked against them.
#[derive(Clone, Debug, Default)]
pub(super) struct Rights {
    pub enabled: bool,
    /// Each user's password, and the number of the last change that invalidated the user's tokens.
    pub passwords: BTreeMap<String, (String, usize)>,
    role_names: BTreeSet<String>,
    roles: BTreeSet<(String, String)>,
    permissions: BTreeMap<(String, KeyRange), Vec<PermissionType>>,
}

/// A function that returns the keys attached to one lease or, for `None`, to any lease.
pub(super) type Attached<'a> = &'a dyn Fn(Option<LeaseId>) -> Vec<Bytes>;

impl Rights {
    pub fn change(&mut self, number: usize, change: Change) {
        match change {
            Change::Enable => self.enabled = true,
            Change::Disable => {
                self.enabled = false;
                self.passwords.values_mut().for_each(|(_, since)| *since = number);
            }
            Change::Password { user, password } => _ = self.passwords.insert(user, (password, number)),
            Change::DeleteUser { user } => {
                self.passwords.remove(&user);
                self.roles.retain(|(holder, _)| *holder != user);
            }
            Change::Role { user, role, has: true } => _ = self.roles.insert((user, role)),
            Change::Role { user, role, has: false } => _ = self.roles.remove(&(user, role)),
            Change::AddRole { role } => _ = self.role_names.insert(role),
            Change::DeleteRole { role } => {
                self.role_names.remove(&role);
                self.roles.retain(|(_, held)| *held != role);
                self.permissions.retain(|(of, _), _| *of != role);
            }
            Change::Permission { role, keys, rights } => _ = self.permissions.insert((role, keys), rights),
        }
    }

    pub fn is_true(&self, fact: &Fact) -> bool {
        let granted = |role: &String| {
            let role = role.clone();
            let of_role = self.permissions.iter().filter(move |((of, _), rights)| *of == role && !rights.is_empty());
            of_role.map(|((_, keys), rights)| (keys, rights))
        };
        match fact {
            Fact::Enabled(enabled) => self.enabled == *enabled,
            Fact::Users(names) => self.passwords.keys().eq(names),
            Fact::Roles(names) => self.role_names == *names,
            Fact::HasUser(user, exists) => self.passwords.contains_key(user) == *exists,
            Fact::HasRole(role, exists) => self.role_names.contains(role) == *exists,
            Fact::RolesOf(user, roles) => {
                let held = self.roles.iter().filter(|(holder, _)| holder == user).map(|(_, role)| role);
                self.passwords.contains_key(user) && held.eq(roles)
            }
            Fact::LacksRole(user, role) => !self.roles.contains(&(user.clone(), role.clone())),
            Fact::PermissionsOf(role, permissions) => self.role_names.contains(role) && granted(role).eq(permissions),
            Fact::LacksPermission(role, range) => granted(role).all(|(keys, _)| keys != range),
        }
    }

    /// Returns whether the user's permissions cover the whole range. A gap can begin only at the start of the range or
    /// at the end of a permission, so only those keys are tested.
    pub fn may(&self, user: &str, right: PermissionType, keys: &KeyRange) -> bool {
        let holds = |role: &String| self.roles.iter().any(|(holder, held)| holder == user && held == role);
        let granted = self.permissions.iter().filter(|((role, _), rights)| rights.contains(&right) && holds(role));
        let granted: Vec<&KeyRange> = granted.map(|((_, keys), _)| keys).collect();
        let ends = granted.iter().flat_map(|it| [it.end.to_vec(), [&it.key[..], &[0]].concat()]);
        ends.filter(|key| keys.contains(key))
            .chain([keys.key.to_vec()])
            .all(|key| granted.iter().any(|it| it.contains(&key)))
    }

    pub fn allow(&self, user: &str, request: &Request, attached: Attached<'_>) -> bool {
        let mut wants = Wants { all: Vec::new(), attached };
        match request {
            Request::Put(put) => wants.put(put),
            Request::Range(range) => wants.all.push((PermissionType::Read, range.keys.clone())),
            Request::DeleteRange(delete) => wants.write(&delete.keys, delete.prev_kv),
            Request::Txn(txn) => wants.txn(txn),
            Request::Compact { .. } => return false,
            Request::LeaseGrant { .. } | Request::LeaseTimeToLive { keys: false, .. } => {}
            Request::LeaseRevoke { lease } | Request::LeaseKeepAlive { lease } => {
                wants.lease(PermissionType::Write, Some(*lease))
            }
            Request::LeaseTimeToLive { lease, .. } => wants.lease(PermissionType::Read, Some(*lease)),
            Request::LeaseLeases => wants.lease(PermissionType::Read, None),
        }
        wants.all.iter().all(|(right, keys)| self.may(user, *right, keys))
    }
}

struct Wants<'a> {
    all: Vec<(PermissionType, KeyRange)>,
    attached: Attached<'a>,
}

impl Wants<'_> {
    fn write(&mut self, keys: &KeyRange, prev_kv: bool) {
        self.all.push((PermissionType::Write, keys.clone()));
        self.all.extend(prev_kv.then(|| (PermissionType::Read, keys.clone())));
    }

    fn put(&mut self, put: &Put) {
        self.write(&KeyRange::one(put.key.clone()), put.prev_kv);
        if put.named_lease().is_some() {
            self.lease(PermissionType::Write, Some(put.lease));
        }
    }

    fn lease(&mut self, right: PermissionType, lease: Option<LeaseId>) {
        self.all.extend((self.attached)(lease).into_iter().map(|key| (right, KeyRange::one(key))));
    }

    fn txn(&mut self, txn: &Txn) {
        self.all.extend(txn.compares.iter().map(|compare| (PermissionType::Read, compare.keys.clone())));
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Put(put) => self.put(put),
                TxnOp::Range(range) => self.all.push((PermissionType::Read, range.keys.clone())),
                TxnOp::DeleteRange(delete) => self.write(&delete.keys, delete.prev_kv),
                TxnOp::Txn(nested) => self.txn(nested),
            }
        }
    }
}
