//! Connects authentication to the replicated state: identifies an entry's caller, and applies entries that change users
//! and roles.
//!
//! The rules themselves are in `evenkeel-auth`. [`needs`] maps each request to the permissions that it requires,
//! [`stored`] serializes users and roles, and [`sessions`] holds the tokens that this member knows.

pub mod needs;
pub mod sessions;
pub mod stored;

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_auth::{Auth, Caller, Change, Keys, Leases, Proof};
use evenkeel_mvcc::LeaseId;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;

use super::State;
use super::shared::Shared;
use crate::error::RequestError;
use crate::member::Context;
use needs::Needs;

/// The `auth_revision` of a caller that authenticated with a client certificate instead of a login.
const BY_CERTIFICATE: u64 = u64::MAX;

/// Builds the entry header that identifies `caller`.
pub fn header(caller: &Caller) -> pb::RequestHeader {
    let (name, auth_revision) = match caller {
        Caller::Nobody | Caller::BadToken | Caller::Member => ("", 0),
        Caller::User(name, Proof::Certificate) => (&**name, BY_CERTIFICATE),
        Caller::User(name, Proof::Login(at) | Proof::Signed(at) | Proof::Watching(at)) => (&**name, *at),
    };
    pb::RequestHeader {
        username: name.to_owned(),
        auth_revision,
        by_member: *caller == Caller::Member,
        ..Default::default()
    }
}

/// The caller that made the request.
pub fn caller(request: &pb::InternalRaftRequest) -> Caller {
    request.header.as_ref().map_or(Caller::Nobody, named_in)
}

/// The caller that a [`header`] identifies.
pub fn named_in(header: &pb::RequestHeader) -> Caller {
    match (header.username.as_str(), header.auth_revision) {
        _ if header.by_member => Caller::Member,
        ("", _) => Caller::Nobody,
        (name, BY_CERTIFICATE) => Caller::User(name.into(), Proof::Certificate),
        (name, revision) => Caller::User(name.into(), Proof::Login(revision)),
    }
}

/// Authorizes, on the leader, a request that is not authorized at apply time: a lease renewal, a lease time-to-live
/// query, or a membership change. The member that received the request may have had outdated users.
pub fn authorise_as_leader(
    context: &Context,
    shared: &Shared,
    caller: &Caller,
    request: &impl Needs,
) -> Result<(), RequestError> {
    let Some(auth) = shared.published().auth() else { return Ok(()) };
    mutant!(context.config.mutants, StaleAuthServes => return Ok(()));
    Ok(auth.authorise(caller, &request.needs(), shared)?)
}

/// Returns the users and roles after applying `request`, or `None` if it is not an auth request.
pub fn after(auth: &Auth, request: &pb::InternalRaftRequest) -> Option<Result<Auth, RequestError>> {
    let apply = |change| auth.apply(&change).map_err(RequestError::from);
    let hash = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| RequestError::BadPasswordHash);
    Some(if let Some(add) = &request.auth_user_add {
        let has_password = !add.options.is_some_and(|options| options.no_password);
        hash(&add.hashed_password)
            .and_then(|hash| Ok(auth.apply(&Change::AddUser { name: &add.name, hash: has_password.then_some(&hash) })?))
    } else if let Some(new) = &request.auth_user_change_password {
        hash(&new.hashed_password)
            .and_then(|hash| Ok(auth.apply(&Change::ChangePassword { name: &new.name, hash: &hash })?))
    } else if let Some(delete) = &request.auth_user_delete {
        apply(Change::DeleteUser { name: &delete.name })
    } else if let Some(grant) = &request.auth_user_grant_role {
        apply(Change::GrantRole { user: &grant.user, role: &grant.role })
    } else if let Some(revoke) = &request.auth_user_revoke_role {
        apply(Change::RevokeRole { user: &revoke.name, role: &revoke.role })
    } else if let Some(add) = &request.auth_role_add {
        apply(Change::AddRole { name: &add.name })
    } else if let Some(delete) = &request.auth_role_delete {
        apply(Change::DeleteRole { name: &delete.role })
    } else if let Some(grant) = &request.auth_role_grant_permission {
        let permission = grant.perm.as_ref().and_then(stored::permission_from).ok_or(RequestError::PermissionNotGiven);
        permission.and_then(|permission| apply(Change::GrantPermission { role: &grant.name, permission }))
    } else if let Some(revoke) = &request.auth_role_revoke_permission {
        apply(Change::RevokePermission {
            role: &revoke.role,
            keys: Keys { key: &revoke.key, range_end: &revoke.range_end },
        })
    } else if request.auth_enable.is_some() {
        apply(Change::Enable)
    } else {
        request.auth_disable.map(|_| apply(Change::Disable))?
    })
}

/// Logs an applied auth change with etcd's message, together with the user that requested it.
pub fn log_change(request: &pb::InternalRaftRequest) {
    let told = [
        request.auth_enable.map(|_| ("enabled authentication", None, None)),
        request.auth_disable.map(|_| ("disabled authentication", None, None)),
        request.auth_user_add.as_ref().map(|it| ("added a user", Some(&it.name), None)),
        request.auth_user_delete.as_ref().map(|it| ("deleted a user", Some(&it.name), None)),
        request.auth_user_change_password.as_ref().map(|it| ("changed a password of a user", Some(&it.name), None)),
        request.auth_user_grant_role.as_ref().map(|it| ("granted a role to a user", Some(&it.user), Some(&it.role))),
        request.auth_user_revoke_role.as_ref().map(|it| ("revoked a role from a user", Some(&it.name), Some(&it.role))),
        request.auth_role_add.as_ref().map(|it| ("created a role", None, Some(&it.name))),
        request.auth_role_delete.as_ref().map(|it| ("deleted a role", None, Some(&it.role))),
        request
            .auth_role_grant_permission
            .as_ref()
            .map(|it| ("granted/updated a permission to a user", None, Some(&it.name))),
        request.auth_role_revoke_permission.as_ref().map(|it| ("revoked a permission on range", None, Some(&it.role))),
    ];
    let by = request.header.as_ref().map(|header| &header.username);
    for (what, user_name, role_name) in told.into_iter().flatten() {
        tracing::info!(user_name, role_name, by, "{what}");
    }
}

impl Leases for State {
    fn key_from(&self, lease: i64, from: &[u8]) -> Option<Arc<[u8]>> {
        self.store.lease(LeaseId(lease))?.key_from(from).cloned()
    }

    fn all(&self, holds: &dyn Fn(i64) -> bool) -> bool {
        self.store.leases().all(|(id, _)| holds(id.0))
    }
}

/// Takes the state's lock only if the authorization involves a lease.
impl Leases for Shared {
    fn key_from(&self, lease: i64, from: &[u8]) -> Option<Arc<[u8]>> {
        self.read().key_from(lease, from)
    }

    fn all(&self, holds: &dyn Fn(i64) -> bool) -> bool {
        let state = self.state();
        super::to_wire::block_in_place(self, state.store.lease_count(), || state.all(holds))
    }
}
