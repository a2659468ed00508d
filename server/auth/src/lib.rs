//! Role-based access control (RBAC): users, roles and permissions. This is replicated state, and does no I/O.
//!
//! [`Auth`] changes only through [`Auth::apply`], and [`Auth::authorise`] makes every access decision. A member calls
//! it when a request arrives, and every member calls it again when the request's Raft entry is applied.
//!
//! This crate does not verify passwords or tokens. A user's password hash is opaque here, and a [`Caller`] is already
//! authenticated.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod authorise;
mod change;
mod error;
mod keys;
mod merged;
mod role;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use authorise::{Caller, Leases, NoLeases, Operation, Proof};
pub use change::{BYTES_MAX, Change};
pub use error::Error;
pub use keys::Keys;
use merged::Merged;
pub use role::{Access, Permission, Role};

/// The name of the root role and the root user. The role permits everything, even if it was never added. The user must
/// have it while authentication is enabled.
pub const ROOT: &str = "root";

/// A user account.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The password hash. It is empty if no password is set yet, and `None` if the user can never have one.
    pub hash: Option<Vec<u8>>,
    /// The names of the user's roles.
    pub roles: BTreeSet<String>,
    /// The auth revision at which the user was added. This distinguishes it from earlier users with the same name.
    pub added_at: u64,
    /// Logins before this auth revision are invalid, because the password changed or authentication was disabled.
    pub logins_from: u64,
}

/// All users and roles. A clone shares each of them with the original.
#[derive(Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: BTreeMap<Arc<str>, Arc<User>>,
    roles: BTreeMap<Arc<str>, Arc<Role>>,
    is_imported: bool,
    merged: Merged,
}

impl Default for Auth {
    fn default() -> Auth {
        let (users, roles, merged) = Default::default();
        Auth { enabled: false, revision: 1, users, roles, is_imported: false, merged }
    }
}

impl Auth {
    /// Restores the state from its stored parts.
    pub fn restore(
        enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = (String, User)>,
        roles: impl IntoIterator<Item = (String, Role)>,
    ) -> Result<Auth, Error> {
        let users = users.into_iter().map(|(name, user)| (name.into(), Arc::new(user))).collect();
        let roles = roles.into_iter().map(|(name, role)| (name.into(), Arc::new(role))).collect();
        let auth = Auth { enabled, revision: revision.max(1), users, roles, ..Auth::default() };
        if enabled {
            auth.has_root()?;
        }
        if BYTES_MAX < auth.bytes() || i64::try_from(revision).is_err() {
            Err(Error::TooLarge)
        } else {
            Ok(auth.with_merged_roles())
        }
    }

    /// Returns whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Returns whether the users were imported from etcd. Their password hashes may then differ between members,
    /// because each etcd 3.4 member chose its own salt.
    pub fn is_imported(&self) -> bool {
        self.is_imported
    }

    /// Sets the result of [`Auth::is_imported`].
    #[must_use]
    pub fn with_imported(self, is_imported: bool) -> Auth {
        Auth { is_imported, ..self }
    }

    /// Returns the same users and roles without the history that etcd does not store. Every user counts as added at the
    /// current revision, which invalidates all earlier logins, and the order of permissions follows from their ranges.
    #[must_use]
    pub fn without_history(&self) -> Auth {
        let user = |user: &User| User { added_at: self.revision, logins_from: self.revision, ..user.clone() };
        let role = |role: &Role| {
            let mut permissions = role.permissions().to_vec();
            permissions.sort_by(|a, b| (&a.range_end, a.access as u8).cmp(&(&b.range_end, b.access as u8)));
            Role::new(permissions)
        };
        let users = self.users.iter().map(|(name, it)| (name.clone(), Arc::new(user(it)))).collect();
        let roles = self.roles.iter().map(|(name, it)| (name.clone(), Arc::new(role(it)))).collect();
        Auth { users, roles, is_imported: true, merged: Merged::default(), ..*self }.with_merged_roles()
    }

    /// Returns the auth revision, which counts changes and starts at 1.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// One user.
    pub fn user(&self, name: &str) -> Result<&User, Error> {
        self.users.get(name).map(|user| &**user).ok_or(Error::UserNotFound)
    }

    /// One role.
    pub fn role(&self, name: &str) -> Result<&Role, Error> {
        self.roles.get(name).map(|role| &**role).ok_or(Error::RoleNotFound)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (&**name, &**user))
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &Role)> {
        self.roles.iter().map(|(name, role)| (&**name, &**role))
    }

    fn with_merged_roles(self) -> Auth {
        Auth { merged: Merged::of(&self), ..self }
    }

    fn has_root(&self) -> Result<(), Error> {
        let root = self.user(ROOT).map_err(|_| Error::NoRootUser)?;
        if root.roles.contains(ROOT) { Ok(()) } else { Err(Error::NoRootRole) }
    }
}
