//! Roles: the permissions as they were granted, and the key ranges that they add up to.

use alloc::vec::Vec;

use crate::keys::{Keys, Union};

/// What a permission allows. Writing does not include reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Allows gets, comparisons, watches and reading previous values.
    Read,
    /// Allows puts and deletions.
    Write,
    /// Allows both reading and writing.
    ReadWrite,
}

/// A permission for a key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The type of access.
    pub access: Access,
    /// As [`Keys::key`].
    pub key: Vec<u8>,
    /// As [`Keys::range_end`].
    pub range_end: Vec<u8>,
}

impl Permission {
    /// Returns the keys that the permission covers.
    pub fn keys(&self) -> Keys<'_> {
        Keys { key: &self.key, range_end: &self.range_end }
    }
}

/// A set of permissions that can be granted to users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    permissions: Vec<Permission>,
    pub(crate) readable: Union,
    pub(crate) writable: Union,
}

impl Role {
    /// Creates a role with these permissions.
    pub fn new(mut permissions: Vec<Permission>) -> Role {
        permissions.sort_by(|a, b| a.key.cmp(&b.key));
        let all_but = |access| Union::of(permissions.iter().filter(|it| it.access != access).map(Permission::keys));
        Role { readable: all_but(Access::Write), writable: all_but(Access::Read), permissions }
    }

    /// Returns the permissions, ordered by first key and then by the order in which they were granted.
    pub fn permissions(&self) -> &[Permission] {
        &self.permissions
    }
}
