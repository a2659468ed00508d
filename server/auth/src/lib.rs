//! Users, roles, and who may do what. Pure: part of the replicated state.
//!
//! [`Auth`] changes by [`Auth::apply`] alone, and [`Auth::authorise`] is the one place where anything is allowed: a member asks
//! it when a call comes in, and every member asks it again when the call's entry is applied.
//!
//! Absent: passwords and tokens. A user has a hash that means nothing here, and a [`Caller`] has proved its name already.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod authorise;
mod change;
mod error;
mod keys;
mod role;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use authorise::{Caller, Leases, NoLeases, Operation, Proof};
pub use change::{BYTES_MAX, Change};
pub use error::Error;
pub use keys::Keys;
pub use role::{Access, Permission, Role};

/// The role that may do everything, whether or not it was added; and the user who must have it while authentication is on.
pub const ROOT: &str = "root";

/// Somebody who can log in.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// Of the password. Empty while there is no password; none for a user who is never to have one.
    pub hash: Option<Vec<u8>>,
    /// By name.
    pub roles: BTreeSet<String>,
    /// The revision that added the user. Whoever had the name before was somebody else.
    pub added_at: u64,
    /// Logins before this revision are void: the password changed there, or authentication was turned off.
    pub logins_from: u64,
}

/// All users and roles. A clone shares each of them with the original.
#[derive(Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: BTreeMap<Arc<str>, Arc<User>>,
    roles: BTreeMap<Arc<str>, Arc<Role>>,
}

impl Default for Auth {
    fn default() -> Auth {
        Auth { enabled: false, revision: 1, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

impl Auth {
    /// From its parts, as they were stored.
    pub fn restore(
        enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = (String, User)>,
        roles: impl IntoIterator<Item = (String, Role)>,
    ) -> Result<Auth, Error> {
        let users = users.into_iter().map(|(name, user)| (name.into(), Arc::new(user))).collect();
        let roles = roles.into_iter().map(|(name, role)| (name.into(), Arc::new(role))).collect();
        let auth = Auth { enabled, revision: revision.max(1), users, roles };
        if enabled {
            auth.has_root()?;
        }
        if BYTES_MAX < auth.bytes() || i64::try_from(revision).is_err() { Err(Error::TooLarge) } else { Ok(auth) }
    }

    /// Whether callers must say who they are.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Counts the changes, from 1.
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

    fn has_root(&self) -> Result<(), Error> {
        let root = self.user(ROOT).map_err(|_| Error::NoRootUser)?;
        if root.roles.contains(ROOT) { Ok(()) } else { Err(Error::NoRootRole) }
    }
}
