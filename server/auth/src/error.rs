//! Authentication and authorization errors. The server maps them to the texts that clients see.

/// The reason why a request or a change was rejected. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The caller, or a new user, has no name.
    UserEmpty,
    /// The token is unknown or no longer valid. The client must log in again.
    InvalidToken,
    /// Users or roles have changed since the token was signed. Log in again.
    OldRevision,
    /// The caller's roles do not permit the operation.
    Denied,
    /// Authentication cannot be enabled without the root user.
    NoRootUser,
    /// Authentication cannot be enabled unless the root user has the root role.
    NoRootRole,
    /// The root user and role cannot be deleted, and root cannot lose that role, while authentication is enabled.
    RootIsNeeded,
    /// The user already exists.
    UserExists,
    /// The user does not exist.
    UserNotFound,
    /// The role name is empty.
    RoleEmpty,
    /// The role already exists.
    RoleExists,
    /// The role does not exist.
    RoleNotFound,
    /// The user does not have the role.
    RoleNotGranted,
    /// A permission must cover at least one key.
    EmptyRange,
    /// The role has no permission with exactly this key and end.
    PermissionNotGranted,
    /// Users and roles would exceed [`crate::BYTES_MAX`]. Delete some first.
    TooLarge,
}
