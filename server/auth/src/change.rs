//! Changes to users and roles. The auth revision increases as in etcd, and a request with several errors gets the same
//! one as in etcd.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use crate::{Auth, Error, Keys, Permission, ROOT, Role, User};

/// The maximum total size of all names, password hashes and key ranges. Each change takes time proportional to that
/// size on every member.
pub const BYTES_MAX: usize = 16 << 20;
/// The overhead that is counted for each user, role, role grant and permission.
const BYTES_EACH: usize = 32;

/// A change to users, roles or the authentication setting.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant is named after its RPC")]
pub enum Change<'a> {
    Enable,
    Disable,
    AddUser { name: &'a str, hash: Option<&'a [u8]> },
    DeleteUser { name: &'a str },
    ChangePassword { name: &'a str, hash: &'a [u8] },
    GrantRole { user: &'a str, role: &'a str },
    RevokeRole { user: &'a str, role: &'a str },
    AddRole { name: &'a str },
    DeleteRole { name: &'a str },
    GrantPermission { role: &'a str, permission: Permission },
    RevokePermission { role: &'a str, keys: Keys<'a> },
}

impl Auth {
    /// Returns the state after a change. Use [`Auth::authorise`] first to check that the caller may make it.
    pub fn apply(&self, change: &Change<'_>) -> Result<Auth, Error> {
        let counts = match change {
            Change::Enable => false,
            Change::Disable if !self.enabled => return Ok(self.clone()),
            Change::GrantRole { user, role } => !self.user(user)?.roles.contains(*role),
            _ => true,
        };
        let mut next = Auth { revision: self.revision + u64::from(counts), ..self.clone() };
        next.change(change)?;
        assert!(!next.enabled || next.has_root().is_ok(), "root must exist while authentication is enabled");
        if BYTES_MAX < next.bytes() { Err(Error::TooLarge) } else { Ok(next.with_merged_roles()) }
    }

    fn change(&mut self, change: &Change<'_>) -> Result<(), Error> {
        let now = self.revision;
        match *change {
            Change::DeleteUser { name: ROOT }
            | Change::DeleteRole { name: ROOT }
            | Change::RevokeRole { user: ROOT, role: ROOT }
                if self.enabled =>
            {
                return Err(Error::RootIsNeeded);
            }
            Change::Enable => {
                self.has_root()?;
                self.enabled = true;
            }
            Change::Disable => {
                self.enabled = false;
                self.users.values_mut().for_each(|user| Arc::make_mut(user).logins_from = now);
            }
            Change::AddUser { name: "", .. } => return Err(Error::UserEmpty),
            Change::AddUser { name, .. } if self.users.contains_key(name) => return Err(Error::UserExists),
            Change::AddUser { name, hash } => {
                let user =
                    User { hash: hash.map(<[u8]>::to_vec), roles: BTreeSet::new(), added_at: now, logins_from: now };
                self.users.insert(name.into(), Arc::new(user));
            }
            Change::DeleteUser { name } => _ = self.users.remove(name).ok_or(Error::UserNotFound)?,
            Change::ChangePassword { name, hash } => {
                let user = self.user_mut(name)?;
                user.hash = user.hash.is_some().then(|| hash.to_vec());
                user.logins_from = now;
            }
            Change::GrantRole { user, role } => {
                if role != ROOT {
                    self.role(role)?;
                }
                self.user_mut(user)?.roles.insert(role.into());
            }
            Change::RevokeRole { user, role } => {
                _ = self.user_mut(user)?.roles.take(role).ok_or(Error::RoleNotGranted)?
            }
            Change::AddRole { name: "" } => return Err(Error::RoleEmpty),
            Change::AddRole { name } if self.roles.contains_key(name) => return Err(Error::RoleExists),
            Change::AddRole { name } => _ = self.roles.insert(name.into(), Arc::default()),
            Change::DeleteRole { name } => {
                self.roles.remove(name).ok_or(Error::RoleNotFound)?;
                for user in self.users.values_mut().filter(|user| user.roles.contains(name)) {
                    Arc::make_mut(user).roles.remove(name);
                }
            }
            Change::GrantPermission { role, ref permission } => self.grant(role, permission)?,
            Change::RevokePermission { role, keys } => self.revoke(role, keys)?,
        }
        Ok(())
    }

    /// Grants a permission, replacing any permission that the role has for exactly the same range.
    fn grant(&mut self, role: &str, new: &Permission) -> Result<(), Error> {
        if new.key.is_empty() || new.keys().is_empty() {
            return Err(Error::EmptyRange);
        }
        let mut all = self.role(role)?.permissions().to_vec();
        let place = all.iter().position(|old| old.keys() == new.keys()).unwrap_or(all.len());
        all.retain(|old| old.keys() != new.keys());
        all.insert(place, new.clone());
        self.roles.insert(role.into(), Arc::new(Role::new(all)));
        Ok(())
    }

    fn revoke(&mut self, role: &str, keys: Keys<'_>) -> Result<(), Error> {
        let all = self.role(role)?.permissions();
        let left = Role::new(all.iter().filter(|old| old.keys() != keys).cloned().collect());
        if left.permissions().len() == all.len() {
            return Err(Error::PermissionNotGranted);
        }
        self.roles.insert(role.into(), Arc::new(left));
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, Error> {
        self.users.get_mut(name).map(Arc::make_mut).ok_or(Error::UserNotFound)
    }

    /// Returns the size that counts against [`BYTES_MAX`].
    pub(crate) fn bytes(&self) -> usize {
        let users = self.users().flat_map(|(name, user)| {
            user.roles
                .iter()
                .map(|role| role.len())
                .chain([name.len() + user.hash.as_ref().map_or(0, |hash| hash.len())])
        });
        let roles = self.roles().flat_map(|(name, role)| {
            role.permissions().iter().map(|it| it.key.len() + it.range_end.len()).chain([name.len()])
        });
        users.chain(roles).map(|bytes| bytes + BYTES_EACH).sum()
    }
}
