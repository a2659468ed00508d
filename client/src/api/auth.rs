//! Users, roles and permissions. How a client logs in is in `raw/login.rs`.

pub use authpb::permission::Type as PermissionType;
use evenkeel_proto::{authpb, etcdserverpb as pb};

use super::range::{Range, ZERO};
use super::{Client, bytes, read, write};
use crate::error::Result;

impl Client {
    /// Turns authentication on. There must be a user root with the role root.
    pub async fn auth_enable(&self) -> Result<AuthEnableResponse> {
        self.call(write("/etcdserverpb.Auth/AuthEnable"), pb::AuthEnableRequest {}).await
    }

    /// Turns authentication off.
    pub async fn auth_disable(&self) -> Result<AuthDisableResponse> {
        self.call(write("/etcdserverpb.Auth/AuthDisable"), pb::AuthDisableRequest {}).await
    }

    /// Whether authentication is on.
    pub async fn auth_status(&self) -> Result<AuthStatusResponse> {
        self.call(read("/etcdserverpb.Auth/AuthStatus"), pb::AuthStatusRequest {}).await
    }

    /// Adds a user.
    pub async fn user_add(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
        options: Option<UserAddOptions>,
    ) -> Result<UserAddResponse> {
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            ..options.unwrap_or_default().request
        };
        self.call(write("/etcdserverpb.Auth/UserAdd"), request).await
    }

    /// The roles of a user.
    pub async fn user_get(&self, name: impl Into<String>) -> Result<UserGetResponse> {
        self.call(read("/etcdserverpb.Auth/UserGet"), pb::AuthUserGetRequest { name: name.into() }).await
    }

    /// All users.
    pub async fn user_list(&self) -> Result<UserListResponse> {
        self.call(read("/etcdserverpb.Auth/UserList"), pb::AuthUserListRequest {}).await
    }

    /// Deletes a user.
    pub async fn user_delete(&self, name: impl Into<String>) -> Result<UserDeleteResponse> {
        self.call(write("/etcdserverpb.Auth/UserDelete"), pb::AuthUserDeleteRequest { name: name.into() }).await
    }

    /// Changes a password. A client goes on logging in with the one that it was made with.
    pub async fn user_change_password(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<UserChangePasswordResponse> {
        let request =
            pb::AuthUserChangePasswordRequest { name: name.into(), password: password.into(), ..Default::default() };
        self.call(write("/etcdserverpb.Auth/UserChangePassword"), request).await
    }

    /// Gives a user a role.
    pub async fn user_grant_role(
        &self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserGrantRoleResponse> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.call(write("/etcdserverpb.Auth/UserGrantRole"), request).await
    }

    /// Takes a role from a user.
    pub async fn user_revoke_role(
        &self,
        name: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserRevokeRoleResponse> {
        let request = pb::AuthUserRevokeRoleRequest { name: name.into(), role: role.into() };
        self.call(write("/etcdserverpb.Auth/UserRevokeRole"), request).await
    }

    /// Adds a role that may do nothing.
    pub async fn role_add(&self, name: impl Into<String>) -> Result<RoleAddResponse> {
        self.call(write("/etcdserverpb.Auth/RoleAdd"), pb::AuthRoleAddRequest { name: name.into() }).await
    }

    /// What a role may do.
    pub async fn role_get(&self, role: impl Into<String>) -> Result<RoleGetResponse> {
        self.call(read("/etcdserverpb.Auth/RoleGet"), pb::AuthRoleGetRequest { role: role.into() }).await
    }

    /// All roles.
    pub async fn role_list(&self) -> Result<RoleListResponse> {
        self.call(read("/etcdserverpb.Auth/RoleList"), pb::AuthRoleListRequest {}).await
    }

    /// Deletes a role.
    pub async fn role_delete(&self, role: impl Into<String>) -> Result<RoleDeleteResponse> {
        self.call(write("/etcdserverpb.Auth/RoleDelete"), pb::AuthRoleDeleteRequest { role: role.into() }).await
    }

    /// Lets a role do more.
    pub async fn role_grant_permission(
        &self,
        name: impl Into<String>,
        permission: Permission,
    ) -> Result<RoleGrantPermissionResponse> {
        let request = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(permission.into_wire()) };
        self.call(write("/etcdserverpb.Auth/RoleGrantPermission"), request).await
    }

    /// Takes back the permission that has this very key or range.
    pub async fn role_revoke_permission(
        &self,
        role: impl Into<String>,
        key: impl Into<Vec<u8>>,
        options: Option<RoleRevokePermissionOptions>,
    ) -> Result<RoleRevokePermissionResponse> {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.into(),
            ..options.unwrap_or_default().for_key(bytes(key))
        };
        self.call(write("/etcdserverpb.Auth/RoleRevokePermission"), request).await
    }
}

options! {
    /// For [`Client::user_add`].
    UserAddOptions(pb::AuthUserAddRequest) {
        /// The user is known by certificate alone.
        with_no_pwd() => options = Some(authpb::UserAddOptions { no_password: true });
    }

    /// For [`Client::role_revoke_permission`].
    RoleRevokePermissionOptions(pb::AuthRoleRevokePermissionRequest) + range {}
}

impl RoleRevokePermissionOptions {
    /// The same as [`Self::with_range`].
    pub fn with_range_end(self, end: impl Into<Vec<u8>>) -> Self {
        self.with_range(end)
    }
}

views! {
    /// What may be done to a key, or a range of keys.
    Permission(authpb::Permission) { get_type = perm_type: i32, key: bytes, range_end: bytes }
}

impl Permission {
    /// For one key.
    pub fn new(kind: PermissionType, key: impl Into<Vec<u8>>) -> Self {
        Permission { get_type: kind.into(), key: bytes(key), ..Default::default() }
    }

    /// To read and watch.
    pub fn read(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Read, key)
    }

    /// To put and delete.
    pub fn write(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Write, key)
    }

    /// Both.
    pub fn read_write(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Readwrite, key)
    }

    /// For all keys from the key up to, but without, `end`.
    pub fn with_range_end(self, end: impl Into<Vec<u8>>) -> Self {
        self.over(Range::Until(bytes(end)))
    }

    /// For all keys that begin with the key.
    pub fn with_prefix(self) -> Self {
        self.over(Range::Prefix)
    }

    /// For all keys from the key on.
    pub fn with_from_key(self) -> Self {
        self.over(Range::From)
    }

    /// For all keys there are.
    pub fn with_all_keys(self) -> Self {
        self.over(Range::All)
    }

    /// Whether it is for the keys that begin with its key.
    pub fn is_prefix(&self) -> bool {
        *self == self.clone().with_prefix()
    }

    /// Whether its range has no end.
    pub fn is_from_key(&self) -> bool {
        self.range_end == ZERO
    }

    fn over(mut self, range: Range) -> Self {
        (self.key, self.range_end) = range.around(self.key);
        self
    }

    fn into_wire(self) -> authpb::Permission {
        authpb::Permission { perm_type: self.get_type, key: self.key, range_end: self.range_end }
    }
}

answers! {
    /// Of [`Client::auth_enable`].
    AuthEnableResponse(pb::AuthEnableResponse) {}
    /// Of [`Client::auth_disable`].
    AuthDisableResponse(pb::AuthDisableResponse) {}
    /// Of [`Client::auth_status`].
    AuthStatusResponse(pb::AuthStatusResponse) { enabled: bool, auth_revision: u64 }
    /// Of [`Client::user_add`].
    UserAddResponse(pb::AuthUserAddResponse) {}
    /// Of [`Client::user_get`].
    UserGetResponse(pb::AuthUserGetResponse) { roles: [String] }
    /// Of [`Client::user_list`].
    UserListResponse(pb::AuthUserListResponse) { users: [String] }
    /// Of [`Client::user_delete`].
    UserDeleteResponse(pb::AuthUserDeleteResponse) {}
    /// Of [`Client::user_change_password`].
    UserChangePasswordResponse(pb::AuthUserChangePasswordResponse) {}
    /// Of [`Client::user_grant_role`].
    UserGrantRoleResponse(pb::AuthUserGrantRoleResponse) {}
    /// Of [`Client::user_revoke_role`].
    UserRevokeRoleResponse(pb::AuthUserRevokeRoleResponse) {}
    /// Of [`Client::role_add`].
    RoleAddResponse(pb::AuthRoleAddResponse) {}
    /// Of [`Client::role_get`].
    RoleGetResponse(pb::AuthRoleGetResponse) { permissions = perm: [Permission] }
    /// Of [`Client::role_list`].
    RoleListResponse(pb::AuthRoleListResponse) { roles: [String] }
    /// Of [`Client::role_delete`].
    RoleDeleteResponse(pb::AuthRoleDeleteResponse) {}
    /// Of [`Client::role_grant_permission`].
    RoleGrantPermissionResponse(pb::AuthRoleGrantPermissionResponse) {}
    /// Of [`Client::role_revoke_permission`].
    RoleRevokePermissionResponse(pb::AuthRoleRevokePermissionResponse) {}
}
