//! The key ranges of all roles of a user, merged so that a check does not search each role.
//!
//! This is only a cache: a user without an entry gets the same decisions.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::{Auth, Role, User};

/// Up to this many roles of a user are searched one by one.
const SEARCHED_ROLES_MAX: usize = 3;
/// The limit on all merged permissions. Each user has a copy, so a large role that many users hold could multiply.
const PERMISSIONS_MAX: usize = 1 << 16;
/// A permission counts once more for each this many bytes of its range.
const PERMISSION_BYTES: usize = 256;

/// The merged roles, by user.
#[derive(Clone, Default)]
pub(crate) struct Merged(BTreeMap<Arc<str>, Arc<Entry>>);

struct Entry {
    sources: Vec<Arc<Role>>,
    all: Role,
    /// What the entry counts against [`PERMISSIONS_MAX`].
    weight: usize,
}

/// It follows from the users and roles, so it never makes two states differ.
impl PartialEq for Merged {
    fn eq(&self, _: &Merged) -> bool {
        true
    }
}

impl Eq for Merged {}

impl Merged {
    /// Merges the roles of the users that have the most. It reuses the entries of `auth` that are still current.
    pub(crate) fn of(auth: &Auth) -> Merged {
        let mut users = Vec::from_iter(auth.users.iter().filter(|(_, user)| SEARCHED_ROLES_MAX < user.roles.len()));
        users.sort_by_key(|(_, user)| Reverse(user.roles.len()));
        let mut merged = BTreeMap::new();
        let mut room = PERMISSIONS_MAX;
        for (name, user) in users {
            let Some(entry) = Entry::of(auth, name, user, room) else { break };
            room -= entry.weight;
            merged.insert(name.clone(), entry);
        }
        Merged(merged)
    }

    /// Returns a role with the permissions of all roles of this user.
    pub(crate) fn get(&self, user: &str) -> Option<&Role> {
        self.0.get(user).map(|entry| &entry.all)
    }
}

impl Entry {
    /// Returns `None` if the entry would weigh more than `room`.
    fn of(auth: &Auth, name: &str, user: &User, room: usize) -> Option<Arc<Entry>> {
        let sources = Vec::from_iter(user.roles.iter().filter_map(|role| auth.roles.get(role.as_str())));
        let is_current = |entry: &&Arc<Entry>| {
            entry.sources.iter().map(Arc::as_ptr).eq(sources.iter().map(|role| Arc::as_ptr(role)))
        };
        if let Some(entry) = auth.merged.0.get(name).filter(is_current) {
            return (entry.weight <= room).then(|| entry.clone());
        }
        let permissions = || sources.iter().flat_map(|role| role.permissions());
        let weight = permissions().map(|it| 1 + (it.key.len() + it.range_end.len()) / PERMISSION_BYTES).sum();
        (weight <= room).then(|| {
            let all = Role::new(permissions().cloned().collect());
            Arc::new(Entry { sources: sources.iter().copied().cloned().collect(), all, weight })
        })
    }
}
