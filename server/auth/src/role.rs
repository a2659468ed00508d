//! A role: permissions as they were granted, and the keys that they come to.

use alloc::vec::Vec;

use crate::keys::{Keys, Union};

/// What a permission allows. Writing does not include reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Get, compare, watch, see previous values.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}

/// What may be done to a key or a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// What may be done.
    pub access: Access,
    /// As [`Keys::key`].
    pub key: Vec<u8>,
    /// As [`Keys::range_end`].
    pub range_end: Vec<u8>,
}

impl Permission {
    /// What it is about.
    pub fn keys(&self) -> Keys<'_> {
        Keys { key: &self.key, range_end: &self.range_end }
    }
}

/// Permissions that users can be given together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    permissions: Vec<Permission>,
    pub(crate) readable: Union,
    pub(crate) writable: Union,
}

impl Role {
    /// With these permissions.
    pub fn new(mut permissions: Vec<Permission>) -> Role {
        permissions.sort_by(|a, b| a.key.cmp(&b.key));
        let all_but = |access| Union::of(permissions.iter().filter(|it| it.access != access).map(Permission::keys));
        Role { readable: all_but(Access::Write), writable: all_but(Access::Read), permissions }
    }

    /// By first key, then as they were granted.
    pub fn permissions(&self) -> &[Permission] {
        &self.permissions
    }
}
