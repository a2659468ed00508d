//! Whether a caller may do an operation.
//!
//! A caller is judged by the permissions of the moment, not by those of its login. So a request that meets a change on its way
//! through the log fails only when that change concerns it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::keys::{End, Union};
use crate::{Auth, Error, Keys, ROOT, Role, User};

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// Has not said.
    #[default]
    Nobody,
    /// Has shown a token that means nothing.
    BadToken,
    /// A member, of its own accord: it ends a lease, compacts, raises an alarm.
    Member,
    /// Has proved this name.
    User(Arc<str>, Proof),
}

/// How a name was proved, and with that for how long the proof holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// By a trusted certificate. There need be no such user.
    Certificate,
    /// By a login at this revision. Holds until the password changes.
    Login(u64),
    /// By a token signed at this revision. As with etcd, it opens keys until the next change of any user or role.
    Signed(u64),
    /// By a watch that was allowed at this revision. Outlives a password, but not its user.
    Watching(u64),
}

/// What is asked for, as far as permissions go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Anybody may, even without a name.
    Open,
    /// Anybody with a name may.
    Named,
    /// Only with the role root.
    Admin,
    /// See a user: oneself.
    ShowUser(&'a str),
    /// See a role: one's own.
    ShowRole(&'a str),
    /// Learn anything about these keys.
    Read(Keys<'a>),
    /// Put or delete these keys.
    Write(Keys<'a>),
    /// Revoke or renew a lease, or attach a key to it: takes the right to write all its keys.
    UseLease(i64),
    /// See the keys of a lease: takes the right to read them.
    ShowLease(i64),
    /// List the leases: takes the right to read the keys of all.
    ShowLeases,
    /// Each of these, such as the comparisons and both branches of a transaction.
    All(Vec<Operation<'a>>),
}

/// Which keys hang on which lease.
pub trait Leases {
    /// The first key of a lease that is not before `from`.
    fn key_from(&self, lease: i64, from: &[u8]) -> Option<Arc<[u8]>>;
    /// Whether this holds of every lease.
    fn all(&self, holds: &dyn Fn(i64) -> bool) -> bool;
}

/// For operations that name no lease.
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
    /// Whether `caller` may do all of `operation` now.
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
            _ => Rights { auth: self, name, user, leases }.allow(operation),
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

/// Of somebody who is not root.
struct Rights<'a> {
    auth: &'a Auth,
    name: &'a str,
    user: Option<&'a User>,
    leases: &'a dyn Leases,
}

/// Which keys of a role are meant.
type Side = fn(&Role) -> &Union;
const READ: Side = |role| &role.readable;
const WRITE: Side = |role| &role.writable;

impl Rights<'_> {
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

    /// How far the role reaches that reaches furthest from `key`; none when no role has the key.
    fn reach(&self, side: Side, key: &[u8]) -> Option<End<&[u8]>> {
        self.user?.roles.iter().filter_map(|role| side(self.auth.role(role).ok()?).reach(key)).max()
    }

    /// Whether the roles together have every key that could lie there. Of an empty range, its first key.
    fn cover(&self, side: Side, keys: Keys<'_>) -> bool {
        let mut from = keys.key;
        loop {
            match self.reach(side, from) {
                Some(End::Before(end)) if End::Before(end) < keys.end() => from = end,
                reach => return reach.is_some(),
            }
        }
    }

    /// Takes a step for each permission, not for each key: a lease may have a million, and each put to it asks.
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
