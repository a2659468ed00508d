//! The Auth service. Authentication is off and cannot be turned on yet. What asks, or wants it off, is answered as by etcd
//! with authentication off: clients that have a name and a password learn that they need none. The rest is refused.

use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::auth_server::Auth;
use tonic::{Request, Response, Status};

use super::Parts;
use super::rpc::{self, Gate, Method};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::state::shared::Shared;

const SERVICE: &str = "etcdserverpb.Auth";

const UNSUPPORTED: RequestError = RequestError::Unsupported("evenkeel: authentication is not supported yet");

/// The revision of users and roles in a store that never had any.
const FIRST_AUTH_REVISION: u64 = 1;

/// `etcdserverpb.Auth`.
#[derive(Clone)]
pub struct AuthService {
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    gate: Arc<Gate>,
}

impl AuthService {
    pub(super) fn new(parts: &Parts<'_>, gate: &Arc<Gate>) -> AuthService {
        AuthService { shared: parts.shared.clone(), consensus: parts.consensus.clone(), gate: gate.clone() }
    }

    async fn header(&self) -> Result<Option<pb::ResponseHeader>, Status> {
        self.consensus.read_barrier().await?;
        Ok(Some(self.consensus.header(self.shared.view().revision().0)))
    }
}

macro_rules! auth {
    (
        answered {$($function:ident $name:literal $request:ident -> $response:ident = $answer:expr;)*}
        refused {$($refused:ident $refused_name:literal $refused_request:ident -> $refused_response:ident;)*}
    ) => {
        #[tonic::async_trait]
        impl Auth for AuthService {
            $(async fn $function(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let method = Method::unary(SERVICE, $name);
                let answer: fn(Option<pb::ResponseHeader>) -> Result<pb::$response, RequestError> = $answer;
                rpc::unary(&self.gate, method, request, |_| async { Ok(answer(self.header().await?)?) }).await
            })*

            $(async fn $refused(
                &self,
                request: Request<pb::$refused_request>,
            ) -> Result<Response<pb::$refused_response>, Status> {
                let method = Method::unary(SERVICE, $refused_name);
                rpc::unary(&self.gate, method, request, |_| async { Err(UNSUPPORTED.into()) }).await
            })*
        }
    };
}

auth! {
    answered {
        auth_status "AuthStatus" AuthStatusRequest -> AuthStatusResponse =
            |header| Ok(pb::AuthStatusResponse { header, enabled: false, auth_revision: FIRST_AUTH_REVISION });
        auth_disable "AuthDisable" AuthDisableRequest -> AuthDisableResponse =
            |header| Ok(pb::AuthDisableResponse { header });
        authenticate "Authenticate" AuthenticateRequest -> AuthenticateResponse = |_| Err(RequestError::AuthNotEnabled);
        user_list "UserList" AuthUserListRequest -> AuthUserListResponse =
            |header| Ok(pb::AuthUserListResponse { header, users: Vec::new() });
        role_list "RoleList" AuthRoleListRequest -> AuthRoleListResponse =
            |header| Ok(pb::AuthRoleListResponse { header, roles: Vec::new() });
    }
    refused {
        auth_enable "AuthEnable" AuthEnableRequest -> AuthEnableResponse;
        user_add "UserAdd" AuthUserAddRequest -> AuthUserAddResponse;
        user_get "UserGet" AuthUserGetRequest -> AuthUserGetResponse;
        user_delete "UserDelete" AuthUserDeleteRequest -> AuthUserDeleteResponse;
        user_change_password "UserChangePassword" AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse;
        user_grant_role "UserGrantRole" AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse;
        user_revoke_role "UserRevokeRole" AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse;
        role_add "RoleAdd" AuthRoleAddRequest -> AuthRoleAddResponse;
        role_get "RoleGet" AuthRoleGetRequest -> AuthRoleGetResponse;
        role_delete "RoleDelete" AuthRoleDeleteRequest -> AuthRoleDeleteResponse;
        role_grant_permission "RoleGrantPermission" AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse;
        role_revoke_permission "RoleRevokePermission" AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse;
    }
}
