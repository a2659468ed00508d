//! The Auth service: users, roles and permissions. The client's own authentication is in `raw/login.rs`.

pub use authpb::permission::Type as PermissionType;
use evenkeel_proto::{authpb, etcdserverpb as pb};

use super::range::{Range, ZERO};
use super::{Client, bytes, read, write};
use crate::error::Result;

impl Client {
    /// Enables authentication. The user `root` must exist and have the role `root`.
    pub async fn auth_enable(&self) -> Result<AuthEnableResponse> {
        self.call(write("/etcdserverpb.Auth/AuthEnable"), pb::AuthEnableRequest {}).await
    }

    /// Disables authentication.
    pub async fn auth_disable(&self) -> Result<AuthDisableResponse> {
        self.call(write("/etcdserverpb.Auth/AuthDisable"), pb::AuthDisableRequest {}).await
    }

    /// Returns whether authentication is enabled.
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

    /// Returns the roles of a user.
    pub async fn user_get(&self, name: impl Into<String>) -> Result<UserGetResponse> {
        self.call(read("/etcdserverpb.Auth/UserGet"), pb::AuthUserGetRequest { name: name.into() }).await
    }

    /// Lists all users.
    pub async fn user_list(&self) -> Result<UserListResponse> {
        self.call(read("/etcdserverpb.Auth/UserList"), pb::AuthUserListRequest {}).await
    }

    /// Deletes a user.
    pub async fn user_delete(&self, name: impl Into<String>) -> Result<UserDeleteResponse> {
        self.call(write("/etcdserverpb.Auth/UserDelete"), pb::AuthUserDeleteRequest { name: name.into() }).await
    }

    /// Changes a user's password. The client keeps authenticating with the password that it was created with.
    pub async fn user_change_password(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<UserChangePasswordResponse> {
        let request =
            pb::AuthUserChangePasswordRequest { name: name.into(), password: password.into(), ..Default::default() };
        self.call(write("/etcdserverpb.Auth/UserChangePassword"), request).await
    }

    /// Grants a role to a user.
    pub async fn user_grant_role(
        &self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserGrantRoleResponse> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.call(write("/etcdserverpb.Auth/UserGrantRole"), request).await
    }

    /// Revokes a role from a user.
    pub async fn user_revoke_role(
        &self,
        name: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserRevokeRoleResponse> {
        let request = pb::AuthUserRevokeRoleRequest { name: name.into(), role: role.into() };
        self.call(write("/etcdserverpb.Auth/UserRevokeRole"), request).await
    }

    /// Adds a role without permissions.
    pub async fn role_add(&self, name: impl Into<String>) -> Result<RoleAddResponse> {
        self.call(write("/etcdserverpb.Auth/RoleAdd"), pb::AuthRoleAddRequest { name: name.into() }).await
    }

    /// Returns the permissions of a role.
    pub async fn role_get(&self, role: impl Into<String>) -> Result<RoleGetResponse> {
        self.call(read("/etcdserverpb.Auth/RoleGet"), pb::AuthRoleGetRequest { role: role.into() }).await
    }

    /// Lists all roles.
    pub async fn role_list(&self) -> Result<RoleListResponse> {
        self.call(read("/etcdserverpb.Auth/RoleList"), pb::AuthRoleListRequest {}).await
    }

    /// Deletes a role.
    pub async fn role_delete(&self, role: impl Into<String>) -> Result<RoleDeleteResponse> {
        self.call(write("/etcdserverpb.Auth/RoleDelete"), pb::AuthRoleDeleteRequest { role: role.into() }).await
    }

    /// Grants a permission to a role.
    pub async fn role_grant_permission(
        &self,
        name: impl Into<String>,
        permission: Permission,
    ) -> Result<RoleGrantPermissionResponse> {
        let request = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(permission.into_wire()) };
        self.call(write("/etcdserverpb.Auth/RoleGrantPermission"), request).await
    }

    /// Revokes the role's permission for exactly this key or range.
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
    /// Options for [`Client::user_add`].
    UserAddOptions(pb::AuthUserAddRequest) {
        /// Creates a user without a password, who can authenticate only with a TLS client certificate.
        with_no_pwd() => options = Some(authpb::UserAddOptions { no_password: true });
    }

    /// Options for [`Client::role_revoke_permission`].
    RoleRevokePermissionOptions(pb::AuthRoleRevokePermissionRequest) + range {}
}

impl RoleRevokePermissionOptions {
    /// The same as [`Self::with_range`].
    pub fn with_range_end(self, end: impl Into<Vec<u8>>) -> Self {
        self.with_range(end)
    }
}

views! {
    /// A permission to read or write a key or a range of keys.
    Permission(authpb::Permission) { get_type = perm_type: i32, key: bytes, range_end: bytes }
}

impl Permission {
    /// Creates a permission for one key.
    pub fn new(kind: PermissionType, key: impl Into<Vec<u8>>) -> Self {
        Permission { get_type: kind.into(), key: bytes(key), ..Default::default() }
    }

    /// Creates a permission to read and watch the key.
    pub fn read(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Read, key)
    }

    /// Creates a permission to put and delete the key.
    pub fn write(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Write, key)
    }

    /// Creates a permission to read and write the key.
    pub fn read_write(key: impl Into<Vec<u8>>) -> Self {
        Self::new(PermissionType::Readwrite, key)
    }

    /// Extends the permission to the range from the key (inclusive) to `end` (exclusive).
    pub fn with_range_end(self, end: impl Into<Vec<u8>>) -> Self {
        self.over(Range::Until(bytes(end)))
    }

    /// Extends the permission to all keys that have the key as a prefix.
    pub fn with_prefix(self) -> Self {
        self.over(Range::Prefix)
    }

    /// Extends the permission to all keys that are greater than or equal to the key.
    pub fn with_from_key(self) -> Self {
        self.over(Range::From)
    }

    /// Extends the permission to all keys.
    pub fn with_all_keys(self) -> Self {
        self.over(Range::All)
    }

    /// Returns whether the permission covers exactly the keys that have its key as a prefix.
    pub fn is_prefix(&self) -> bool {
        *self == self.clone().with_prefix()
    }

    /// Returns whether the permission's range has no upper bound.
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

responses! {
    /// The response of [`Client::auth_enable`].
    AuthEnableResponse(pb::AuthEnableResponse) {}
    /// The response of [`Client::auth_disable`].
    AuthDisableResponse(pb::AuthDisableResponse) {}
    /// The response of [`Client::auth_status`].
    AuthStatusResponse(pb::AuthStatusResponse) { enabled: bool, auth_revision: u64 }
    /// The response of [`Client::user_add`].
    UserAddResponse(pb::AuthUserAddResponse) {}
    /// The response of [`Client::user_get`].
    UserGetResponse(pb::AuthUserGetResponse) { roles: [String] }
    /// The response of [`Client::user_list`].
    UserListResponse(pb::AuthUserListResponse) { users: [String] }
    /// The response of [`Client::user_delete`].
    UserDeleteResponse(pb::AuthUserDeleteResponse) {}
    /// The response of [`Client::user_change_password`].
    UserChangePasswordResponse(pb::AuthUserChangePasswordResponse) {}
    /// The response of [`Client::user_grant_role`].
    UserGrantRoleResponse(pb::AuthUserGrantRoleResponse) {}
    /// The response of [`Client::user_revoke_role`].
    UserRevokeRoleResponse(pb::AuthUserRevokeRoleResponse) {}
    /// The response of [`Client::role_add`].
    RoleAddResponse(pb::AuthRoleAddResponse) {}
    /// The response of [`Client::role_get`].
    RoleGetResponse(pb::AuthRoleGetResponse) { permissions = perm: [Permission] }
    /// The response of [`Client::role_list`].
    RoleListResponse(pb::AuthRoleListResponse) { roles: [String] }
    /// The response of [`Client::role_delete`].
    RoleDeleteResponse(pb::AuthRoleDeleteResponse) {}
    /// The response of [`Client::role_grant_permission`].
    RoleGrantPermissionResponse(pb::AuthRoleGrantPermissionResponse) {}
    /// The response of [`Client::role_revoke_permission`].
    RoleRevokePermissionResponse(pb::AuthRoleRevokePermissionResponse) {}
}
