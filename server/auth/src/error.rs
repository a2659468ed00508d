//! Why a caller or a change is refused. The words for clients are the server's.

/// Why a caller or a change is refused. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The caller, or a new user, has no name.
    UserEmpty,
    /// The token is unknown, or void by now. Log in again.
    InvalidToken,
    /// Users or roles have changed since the token was signed. Log in again.
    OldRevision,
    /// The caller's roles do not allow it.
    Denied,
    /// Add the user root first.
    NoRootUser,
    /// Grant the role root to the user root first.
    NoRootRole,
    /// Root stays root while authentication is on.
    RootIsNeeded,
    /// There is such a user already.
    UserExists,
    /// There is no such user.
    UserNotFound,
    /// A role needs a name.
    RoleEmpty,
    /// There is such a role already.
    RoleExists,
    /// There is no such role.
    RoleNotFound,
    /// The user does not have the role.
    RoleNotGranted,
    /// A permission must be about at least one key.
    EmptyRange,
    /// The role has no permission with exactly this key and end.
    PermissionNotGranted,
    /// Users and roles would take more than [`crate::BYTES_MAX`]. Delete some.
    TooLarge,
}
