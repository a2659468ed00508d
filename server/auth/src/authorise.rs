//! Authorization: decides whether a caller may perform an operation.
//!
//! The decision uses the current permissions, not those at the time of login. If users or roles change while a request
//! is being committed, the request therefore fails only if the change affects it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::keys::{End, Union};
use crate::{Auth, Error, Keys, ROOT, Role, User};

/// The identity behind a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// The request has no credentials.
    #[default]
    Nobody,
    /// The request has an invalid token.
    BadToken,
    /// The request is a member's own, such as a lease expiry, a compaction or an alarm.
    Member,
    /// An authenticated user.
    User(Arc<str>, Proof),
}

/// How a user was authenticated, which determines how long the authentication stays valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// By a trusted client certificate. The user need not exist.
    Certificate,
    /// By a login at this auth revision. It is valid until the password changes or authentication is disabled.
    Login(u64),
    /// By a token signed at this auth revision. As in etcd, it gives access to keys only until any user or role
    /// changes.
    Signed(u64),
    /// By a watch that was authorized at this auth revision. It survives a password change, but not the user's
    /// deletion.
    Watching(u64),
}

/// An operation, described by the permissions that it requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Requires no authentication.
    Open,
    /// Requires any authenticated user.
    Named,
    /// Requires the root role.
    Admin,
    /// Reads a user. Users may read themselves.
    ShowUser(&'a str),
    /// Reads a role. Users may read their own roles.
    ShowRole(&'a str),
    /// Reads any information about these keys.
    Read(Keys<'a>),
    /// Puts or deletes these keys.
    Write(Keys<'a>),
    /// Revokes a lease, keeps it alive or attaches a key to it. Requires write permission for all of its keys.
    UseLease(i64),
    /// Lists the keys of a lease. Requires read permission for all of them.
    ShowLease(i64),
    /// Lists the leases. Requires read permission for the keys of every lease.
    ShowLeases,
    /// Requires all of these, for example the comparisons and both branches of a transaction.
    All(Vec<Operation<'a>>),
}

/// Gives access to the keys that are attached to each lease.
pub trait Leases {
    /// Returns the first key of a lease at or after `from`.
    fn key_from(&self, lease: i64, from: &[u8]) -> Option<Arc<[u8]>>;
    /// Returns whether `holds` is true for every lease.
    fn all(&self, holds: &dyn Fn(i64) -> bool) -> bool;
}

/// A placeholder for operations that involve no lease. Its methods panic.
pub struct NoLeases;

impl Leases for NoLeases {
    fn key_from(&self, _: i64, _: &[u8]) -> Option<Arc<[u8]>> {
        unreachable!("the operation names no lease")
    }

    fn all(&self, _: &dyn Fn(i64) -> bool) -> bool {
        unreachable!("the operation names no lease")
    }
}

impl Auth {
    /// Checks that `caller` currently has every permission that `operation` requires.
    pub fn authorise(&self, caller: &Caller, operation: &Operation<'_>, leases: &dyn Leases) -> Result<(), Error> {
        if !self.enabled || *operation == Operation::Open {
            return Ok(());
        }
        let (name, proof) = match caller {
            Caller::Nobody => return Err(Error::UserEmpty),
            Caller::BadToken => return Err(Error::InvalidToken),
            Caller::Member => return Ok(()),
            Caller::User(name, proof) => (&**name, *proof),
        };
        let user = self.user(name).ok();
        let is_void = |login| user.is_none_or(|user| login < user.logins_from);
        match proof {
            Proof::Login(at) if is_void(at) => Err(Error::InvalidToken),
            Proof::Signed(at) if at < self.revision && (is_void(at) || operation.names_keys()) => {
                Err(Error::OldRevision)
            }
            Proof::Watching(at) if user.is_none_or(|user| at < user.added_at) => Err(Error::Denied),
            _ if user.is_some_and(|user| user.roles.contains(ROOT)) => Ok(()),
            _ => UserPermissions { auth: self, name, user, leases }.allow(operation),
        }
    }
}

impl Operation<'_> {
    fn names_keys(&self) -> bool {
        match self {
            Operation::All(all) => all.iter().any(Operation::names_keys),
            one => matches!(one, Operation::Read(_) | Operation::Write(_)),
        }
    }
}

/// The permissions of a user without the root role.
struct UserPermissions<'a> {
    auth: &'a Auth,
    name: &'a str,
    user: Option<&'a User>,
    leases: &'a dyn Leases,
}

/// Selects the readable or the writable keys of a role.
type Side = fn(&Role) -> &Union;
const READ: Side = |role| &role.readable;
const WRITE: Side = |role| &role.writable;

impl UserPermissions<'_> {
    fn allow(&self, operation: &Operation<'_>) -> Result<(), Error> {
        let user = self.user.ok_or(Error::UserNotFound);
        let allowed = match operation {
            Operation::Open | Operation::Named => true,
            Operation::Admin => user.map(|_| false)?,
            Operation::ShowUser(name) => user.map(|_| *name == self.name)?,
            Operation::ShowRole(role) => user?.roles.contains(*role),
            Operation::Read(keys) => self.cover(READ, *keys),
            Operation::Write(keys) => self.cover(WRITE, *keys),
            Operation::UseLease(lease) => self.cover_lease(WRITE, *lease),
            Operation::ShowLease(lease) => self.cover_lease(READ, *lease),
            Operation::ShowLeases => self.leases.all(&|lease| self.cover_lease(READ, lease)),
            Operation::All(all) => return all.iter().try_for_each(|operation| self.allow(operation)),
        };
        if allowed { Ok(()) } else { Err(Error::Denied) }
    }

    /// Returns the greatest end of any permitted range that contains `key`, or `None` if no role covers the key.
    fn reach(&self, side: Side, key: &[u8]) -> Option<End<&[u8]>> {
        if let Some(all) = self.auth.merged.get(self.name) {
            return side(all).reach(key);
        }
        self.user?.roles.iter().filter_map(|role| side(self.auth.role(role).ok()?).reach(key)).max()
    }

    /// Returns whether the user's roles together cover the entire range. For an empty range, checks its first key.
    fn cover(&self, side: Side, keys: Keys<'_>) -> bool {
        let mut from = keys.key;
        loop {
            match self.reach(side, from) {
                Some(End::Before(end)) if End::Before(end) < keys.end() => from = end,
                reach => return reach.is_some(),
            }
        }
    }

    /// Checks all keys of a lease in one step per permission instead of one per key. A lease may have a million keys,
    /// and every put with that lease runs this check.
    fn cover_lease(&self, side: Side, lease: i64) -> bool {
        let mut from: &[u8] = &[];
        while let Some(key) = self.leases.key_from(lease, from) {
            match self.reach(side, &key) {
                Some(End::Before(end)) => from = end,
                reach => return reach.is_some(),
            }
        }
        true
    }
}
