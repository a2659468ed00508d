//! The RPCs that are not part of the history. Each is sent once, through the client library's typed API where that can express
//! the request, and otherwise as a plain message.

use evenkeel_client as api;
use evenkeel_client::raw::Call;
use evenkeel_proto::{authpb, etcdserverpb as pb, health, v3lockpb};
use prost::Message;
use tonic::Status;

use super::typed::{Shape, over, with};
use super::{Connection, Credentials};

/// Defines RPCs that are always sent as plain messages.
macro_rules! plain {
    ($package:ident, $prefix:literal; $($name:ident, $method:literal: $request:ident -> $response:ident;)*) => {
        impl Connection {$(
            #[doc = concat!("Calls `", $method, "`.")]
            pub async fn $name(&self, request: $package::$request) -> Result<$package::$response, Status> {
                let (path, sent) = (concat!($prefix, $method), self.time.now());
                let outcome = Box::pin(self.unary((path, Call::write(path)), request)).await;
                Ok(outcome.inspect_err(|error| self.failed($method, sent, None, error))?)
            }
        )*}
    };
}

/// Defines RPCs with a typed call, which is used unless the condition after `unless` holds or the client has a token.
macro_rules! typed {
    ($connection:ident, $client:ident, $it:ident; $(
        $name:ident, $method:literal: $request:ident -> $wire:ident as $response:ident
            = $call:expr $(, unless $is_plain:expr)?;
    )*) => {
        impl Connection {$(
            #[doc = concat!("Calls `", $method, "`.")]
            pub async fn $name(&self, $it: pb::$request) -> Result<api::$response, Status> {
                let (path, sent) = (concat!("/etcdserverpb.", $method), self.time.now());
                let $connection = self;
                let outcome = if $connection.credentials != Credentials::Root $(|| $is_plain)? {
                    Box::pin(self.unary::<pb::$wire>((path, Call::write(path)), $it)).await.map(Into::into)
                } else {
                    self.record(path, &$it.encode_to_vec());
                    let $client = api::Client::from(self.of_root.clone());
                    Box::pin($call).await
                };
                Ok(outcome.inspect_err(|error| self.failed($method, sent, None, error))?)
            }
        )*}
    };
}

plain! {
    health, "/grpc.health.v1.";
    health_check, "Health/Check": HealthCheckRequest -> HealthCheckResponse;
    health_list, "Health/List": HealthListRequest -> HealthListResponse;
}

plain! {
    v3lockpb, "/v3lockpb.";
    lock, "Lock/Lock": LockRequest -> LockResponse;
}

plain! {
    pb, "/etcdserverpb.";
    put, "KV/Put": PutRequest -> PutResponse;
    range, "KV/Range": RangeRequest -> RangeResponse;
    txn, "KV/Txn": TxnRequest -> TxnResponse;
    lease_grant, "Lease/LeaseGrant": LeaseGrantRequest -> LeaseGrantResponse;
    authenticate, "Auth/Authenticate": AuthenticateRequest -> AuthenticateResponse;
    plain_status, "Maintenance/Status": StatusRequest -> StatusResponse;
}

typed! {
    connection, client, it;
    status, "Maintenance/Status": StatusRequest -> StatusResponse as StatusResponse = client.status();
    hash, "Maintenance/Hash": HashRequest -> HashResponse as HashResponse = client.hash();
    hash_kv_at, "Maintenance/HashKV": HashKvRequest -> HashKvResponse as HashKvResponse = client.hash_kv(it.revision);
    alarm, "Maintenance/Alarm": AlarmRequest -> AlarmResponse as AlarmResponse
        = client.alarm(it.action(), it.alarm(), Some(api::AlarmOptions::new().with_member(it.member_id)));
    defragment, "Maintenance/Defragment": DefragmentRequest -> DefragmentResponse as DefragmentResponse
        = client.defragment();
    downgrade, "Maintenance/Downgrade": DowngradeRequest -> DowngradeResponse as DowngradeResponse
        = client.downgrade(it.action(), it.version);
    move_leader, "Maintenance/MoveLeader": MoveLeaderRequest -> MoveLeaderResponse as MoveLeaderResponse
        = client.move_leader(it.target_id), unless !connection.uses_rare_options;
    member_add, "Cluster/MemberAdd": MemberAddRequest -> MemberAddResponse as MemberAddResponse
        = client.member_add(it.peer_urls, it.is_learner.then(|| api::MemberAddOptions::new().with_is_learner()));
    member_list, "Cluster/MemberList": MemberListRequest -> MemberListResponse as MemberListResponse
        = client.member_list(), unless it.linearizable;
    member_promote, "Cluster/MemberPromote": MemberPromoteRequest -> MemberPromoteResponse as MemberPromoteResponse
        = client.member_promote(it.id);
    member_remove, "Cluster/MemberRemove": MemberRemoveRequest -> MemberRemoveResponse as MemberRemoveResponse
        = client.member_remove(it.id);
    member_update, "Cluster/MemberUpdate": MemberUpdateRequest -> MemberUpdateResponse as MemberUpdateResponse
        = client.member_update(it.id, it.peer_urls);
    auth_enable, "Auth/AuthEnable": AuthEnableRequest -> AuthEnableResponse as AuthEnableResponse = client.auth_enable();
    auth_disable, "Auth/AuthDisable": AuthDisableRequest -> AuthDisableResponse as AuthDisableResponse
        = client.auth_disable();
    auth_status, "Auth/AuthStatus": AuthStatusRequest -> AuthStatusResponse as AuthStatusResponse = client.auth_status();
    user_get, "Auth/UserGet": AuthUserGetRequest -> AuthUserGetResponse as UserGetResponse = client.user_get(it.name);
    user_list, "Auth/UserList": AuthUserListRequest -> AuthUserListResponse as UserListResponse = client.user_list();
    user_add, "Auth/UserAdd": AuthUserAddRequest -> AuthUserAddResponse as UserAddResponse = {
        let no_password = it.options.is_some_and(|options| options.no_password);
        client.user_add(it.name, it.password, Some(with(api::UserAddOptions::new(), no_password, |it| it.with_no_pwd())))
    }, unless !it.hashed_password.is_empty();
    user_delete, "Auth/UserDelete": AuthUserDeleteRequest -> AuthUserDeleteResponse as UserDeleteResponse
        = client.user_delete(it.name);
    user_change_password, "Auth/UserChangePassword":
        AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse as UserChangePasswordResponse
        = client.user_change_password(it.name, it.password), unless !it.hashed_password.is_empty();
    user_grant_role, "Auth/UserGrantRole": AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse as UserGrantRoleResponse
        = client.user_grant_role(it.user, it.role);
    user_revoke_role, "Auth/UserRevokeRole":
        AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse as UserRevokeRoleResponse
        = client.user_revoke_role(it.name, it.role);
    role_get, "Auth/RoleGet": AuthRoleGetRequest -> AuthRoleGetResponse as RoleGetResponse = client.role_get(it.role);
    role_list, "Auth/RoleList": AuthRoleListRequest -> AuthRoleListResponse as RoleListResponse = client.role_list();
    role_add, "Auth/RoleAdd": AuthRoleAddRequest -> AuthRoleAddResponse as RoleAddResponse = client.role_add(it.name);
    role_delete, "Auth/RoleDelete": AuthRoleDeleteRequest -> AuthRoleDeleteResponse as RoleDeleteResponse
        = client.role_delete(it.role);
    role_grant_permission, "Auth/RoleGrantPermission":
        AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse as RoleGrantPermissionResponse
        = client.role_grant_permission(it.name, permission(it.perm.unwrap_or_default()));
    role_revoke_permission, "Auth/RoleRevokePermission":
        AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse as RoleRevokePermissionResponse = {
        let options = over!(api::RoleRevokePermissionOptions::new(), it.key, it.range_end, with_range_end);
        client.role_revoke_permission(it.role, it.key, Some(options))
    };
}

/// Builds a permission with the typed API, which must produce the very same one.
fn permission(wanted: authpb::Permission) -> api::Permission {
    let single = match wanted.perm_type() {
        api::PermissionType::Read => api::Permission::read(&wanted.key[..]),
        api::PermissionType::Write => api::Permission::write(&wanted.key[..]),
        api::PermissionType::Readwrite => api::Permission::read_write(&wanted.key[..]),
    };
    let built = over!(single, wanted.key, wanted.range_end, with_range_end);
    let shape = Shape::of(&wanted.key, &wanted.range_end);
    assert_eq!(built.is_from_key(), matches!(shape, Shape::All | Shape::From), "{built:?}");
    assert!(built.is_prefix() || !matches!(shape, Shape::Prefix), "{built:?}");
    assert!(!built.is_prefix() || !matches!(shape, Shape::Key), "{built:?}");
    assert_eq!(built, wanted.into());
    built
}

impl Connection {
    /// Downloads a complete snapshot file. Also returns the revision in the response header.
    pub async fn save(&self) -> Result<(bytes::Bytes, i64), tonic::Status> {
        let mut pieces = self.snapshot().await?;
        let mut file = Vec::new();
        let mut last = None;
        while let Some(piece) = pieces.message().await? {
            file.extend_from_slice(piece.blob());
            // The checksum follows the chunk whose `remaining_bytes` is 0.
            if last.replace(piece.remaining_bytes()) == Some(0) {
                return Ok((file.into(), piece.header().map_or(0, |header| header.revision())));
            }
        }
        Err(tonic::Status::unavailable("the stream ended"))
    }
}
