//! The Auth service. Users and roles are read after a read barrier, and changed through the Raft log.
//!
//! Plaintext passwords never leave this module: `login` hashes them or exchanges them for a token.

mod attempts;
pub(super) mod freshness;
pub(super) mod jwt;
mod login;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::{Auth as Users, Caller, ROOT};
use evenkeel_proto::etcdserverpb::auth_server::Auth;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use prost::Message;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::middleware::relay::{Relay, forward_to_leader};
use super::middleware::rpc;
use super::middleware::rpc::{Gate, Method};
use super::middleware::tracked::Tracked;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::disk::backup::schema;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::release::Release;
use crate::state::auth::{self, stored};
use crate::state::format;
use crate::state::shared::Shared;
use crate::transport::Origin;
use attempts::Attempts;

const SERVICE: &str = "etcdserverpb.Auth";

type Header = Option<pb::ResponseHeader>;

/// `etcdserverpb.Auth`.
#[derive(Clone)]
pub struct AuthService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    versions: Arc<Versions>,
    gate: Arc<Gate>,
    relay: Arc<Relay>,
    attempts: Arc<Attempts>,
}

impl AuthService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>, relay: &Arc<Relay>) -> AuthService {
        let secrets = &parts.context.env.secrets;
        let attempts = Arc::new(Attempts::new(secrets.hashes_at_once(), secrets.random()));
        parts.context.resources.track(&attempts, |attempts| [Usage::of("logins", attempts.in_progress())]);
        AuthService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            versions: parts.versions.clone(),
            gate: gate.clone(),
            relay: relay.clone(),
            attempts,
        }
    }

    fn header(&self) -> Header {
        Some(self.consensus.header(self.shared.published().revision()))
    }

    /// Returns the users and roles, including every acknowledged change.
    async fn current(&self) -> Result<Arc<Users>, RequestError> {
        self.consensus.read_barrier().await?;
        Ok(self.shared.published().auth().unwrap_or_default())
    }

    async fn show<Q: Tracked + Clone, R: Message>(
        &self,
        name: &'static str,
        request: Request<Q>,
        answer: fn(Header, &Users, Q, Release) -> Result<R, RequestError>,
    ) -> Result<Response<R>, Status> {
        // The response is built twice, because it must not be kept while the call waits for memory.
        let size = |request: &Q| {
            let users = self.shared.published().auth().unwrap_or_default();
            (
                0,
                answer(None, &users, request.clone(), self.context.config.release)
                    .map_or(0, |response| response.encoded_len()),
            )
        };
        rpc::unary_sized(&self.gate, Method::unary(SERVICE, name), request, size, async |request, caller| {
            let users = self.current().await?;
            users.authorise(&caller, &request.needs(), &*self.shared).map_err(RequestError::from)?;
            Ok(answer(self.header(), &users, request, self.context.config.release)?)
        })
        .await
    }

    pub(super) async fn change(&self, caller: Caller, mut request: pb::InternalRaftRequest) -> Result<Header, Status> {
        if schema::adds_long_name(&request) {
            return Err(RequestError::RequestTooLarge.into());
        }
        self.hide_password(&mut request).await?;
        if !self.shared.published().has_users() {
            let users = self.current().await?;
            if !self.shared.published().has_users() {
                // Raising the data format is irreversible, so skip it for a change that fails or has no effect.
                if auth::after(&users, &request).expect("the request is an auth change")? == *users {
                    return Ok(self.header());
                }
                self.versions.raise_format(format::USERS).await?;
            }
        }
        let reply = self.consensus.submit_with_retries(&self.consensus.prepare(&caller, request)).await?;
        Ok(Some(self.consensus.header(reply.revision)))
    }
}

/// Returns the permissions of a role. The root role has access to all keys, regardless of its grants, but etcd 3.5 lists
/// only the grants.
fn permissions(users: &Users, name: &str, release: Release) -> Result<Vec<authpb::Permission>, RequestError> {
    let role = users.role(name)?;
    let perm_type = authpb::permission::Type::Readwrite as i32;
    let everything = authpb::Permission { perm_type, key: Bytes::new(), range_end: Bytes::from_static(&[0]) };
    Ok(if name == ROOT && Release::V3_5 < release { vec![everything] } else { stored::permissions(role) })
}

macro_rules! auth {
    (
        shown {$($show:ident $show_name:literal $asked:ident -> $shown:ident = $answer:expr;)*}
        changed {$($change:ident $name:literal $request:ident in $field:ident -> $response:ident;)*}
    ) => {
        #[tonic::async_trait]
        impl Auth for AuthService {
            async fn authenticate(
                &self,
                request: Request<pb::AuthenticateRequest>,
            ) -> Result<Response<pb::AuthenticateResponse>, Status> {
                let method = Method::unary(SERVICE, "Authenticate");
                forward_to_leader!(self, method, request);
                let from = request.extensions().get::<Origin>().and_then(|origin| origin.address);
                rpc::unary(&self.gate, method, request, |request| self.log_in(request, from)).await
            }

            $(async fn $show(&self, request: Request<pb::$asked>) -> Result<Response<pb::$shown>, Status> {
                self.show($show_name, request, $answer).await
            })*

            $(async fn $change(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                rpc::unary_for(&self.gate, Method::unary(SERVICE, $name), request, |request, caller| async move {
                    let entry = pb::InternalRaftRequest { $field: Some(request.into()), ..Default::default() };
                    Ok(pb::$response { header: self.change(caller, entry).await? })
                })
                .await
            })*
        }
    };
}

auth! {
    shown {
        auth_status "AuthStatus" AuthStatusRequest -> AuthStatusResponse = |header, users, _, _| {
            Ok(pb::AuthStatusResponse { header, enabled: users.is_enabled(), auth_revision: users.revision() })
        };
        user_list "UserList" AuthUserListRequest -> AuthUserListResponse = |header, users, _, _| {
            Ok(pb::AuthUserListResponse { header, users: users.users().map(|(name, _)| name.to_owned()).collect() })
        };
        role_list "RoleList" AuthRoleListRequest -> AuthRoleListResponse = |header, users, _, _| {
            Ok(pb::AuthRoleListResponse { header, roles: users.roles().map(|(name, _)| name.to_owned()).collect() })
        };
        user_get "UserGet" AuthUserGetRequest -> AuthUserGetResponse = |header, users, asked, _| {
            Ok(pb::AuthUserGetResponse { header, roles: users.user(&asked.name)?.roles.iter().cloned().collect() })
        };
        role_get "RoleGet" AuthRoleGetRequest -> AuthRoleGetResponse = |header, users, asked, release| {
            Ok(pb::AuthRoleGetResponse { header, perm: permissions(users, &asked.role, release)? })
        };
    }
    changed {
        auth_enable "AuthEnable" AuthEnableRequest in auth_enable -> AuthEnableResponse;
        auth_disable "AuthDisable" AuthDisableRequest in auth_disable -> AuthDisableResponse;
        user_add "UserAdd" AuthUserAddRequest in auth_user_add -> AuthUserAddResponse;
        user_delete "UserDelete" AuthUserDeleteRequest in auth_user_delete -> AuthUserDeleteResponse;
        user_change_password "UserChangePassword" AuthUserChangePasswordRequest in auth_user_change_password
            -> AuthUserChangePasswordResponse;
        user_grant_role "UserGrantRole" AuthUserGrantRoleRequest in auth_user_grant_role -> AuthUserGrantRoleResponse;
        user_revoke_role "UserRevokeRole" AuthUserRevokeRoleRequest in auth_user_revoke_role
            -> AuthUserRevokeRoleResponse;
        role_add "RoleAdd" AuthRoleAddRequest in auth_role_add -> AuthRoleAddResponse;
        role_delete "RoleDelete" AuthRoleDeleteRequest in auth_role_delete -> AuthRoleDeleteResponse;
        role_grant_permission "RoleGrantPermission" AuthRoleGrantPermissionRequest in auth_role_grant_permission
            -> AuthRoleGrantPermissionResponse;
        role_revoke_permission "RoleRevokePermission" AuthRoleRevokePermissionRequest in auth_role_revoke_permission
            -> AuthRoleRevokePermissionResponse;
    }
}
