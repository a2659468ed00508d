//! The errors that client requests fail with, each with etcd's gRPC code and exact text.
//!
//! Clients match on both the code and the text, so neither may change. The Go client converts texts back into typed
//! errors, retries only `Unavailable`, and gives up on codes that it does not know. The table below is the complete
//! list, and a test compares it with an independent copy of etcd's list.

use tonic::{Code, Status};

macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident = $code:ident, $text:literal;)*) => {
        /// Why a request failed. Texts that etcd does not have begin with `evenkeel:`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RequestError {
            $($(#[$doc])* $name,)*
            /// The server does not support the request. The text is the message for the client.
            Unsupported(&'static str),
        }

        impl RequestError {
            /// Every error with a fixed text.
            pub const ALL: &'static [RequestError] = &[$(RequestError::$name,)*];

            /// The code on the wire.
            pub const fn code(self) -> Code {
                match self {
                    $(RequestError::$name => Code::$code,)*
                    RequestError::Unsupported(_) => Code::Unimplemented,
                }
            }

            /// Finds the error that has this text.
            pub fn from_text(text: &str) -> Option<RequestError> {
                RequestError::ALL.iter().copied().find(|error| error.text() == text)
            }

            #[doc(hidden)]
            #[deprecated(note = "renamed to `from_text`")]
            pub fn told(text: &str) -> Option<RequestError> {
                RequestError::from_text(text)
            }

            /// The text on the wire.
            pub const fn text(self) -> &'static str {
                match self {
                    $(RequestError::$name => $text,)*
                    RequestError::Unsupported(text) => text,
                }
            }
        }
    };
}

errors! {
    /// The request has no key.
    EmptyKey = InvalidArgument, "etcdserver: key is not provided";
    /// A put sets `ignore_value` or `ignore_lease` for a key that does not exist, or a transaction operation is empty.
    KeyNotFound = InvalidArgument, "etcdserver: key not found";
    /// A put sets `ignore_value` and also provides a value.
    ValueProvided = InvalidArgument, "etcdserver: value is provided";
    /// A put sets `ignore_lease` and also provides a lease.
    LeaseProvided = InvalidArgument, "etcdserver: lease is provided";
    /// A transaction has more operations than `--max-txn-ops` allows.
    TooManyOps = InvalidArgument, "etcdserver: too many operations in txn request";
    /// A transaction writes one key twice.
    DuplicateKey = InvalidArgument, "etcdserver: duplicate key given in txn request";
    /// The client API version in the request metadata is not valid text.
    InvalidClientApiVersion = InvalidArgument, "etcdserver: invalid client api version";
    /// The sort order or sort target is unknown.
    InvalidSortOption = InvalidArgument, "etcdserver: invalid sort option";
    /// The revision has been compacted.
    Compacted = OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    /// The revision does not exist yet.
    FutureRevision = OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    /// The store has reached its quota.
    NoSpace = ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    /// There is no such lease.
    LeaseNotFound = NotFound, "etcdserver: requested lease not found";
    /// A lease with this ID already exists.
    LeaseExists = FailedPrecondition, "etcdserver: lease already exists";
    /// The requested TTL exceeds the maximum.
    LeaseTtlTooLarge = OutOfRange, "etcdserver: too large lease TTL";
    /// The client ended its watch stream.
    WatchCanceled = Cancelled, "etcdserver: watch canceled";
    /// A member with this ID already exists.
    MemberExists = FailedPrecondition, "etcdserver: member ID already exist";
    /// Another member has these URLs.
    PeerUrlExists = FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// The change would leave too few started members.
    NotEnoughStartedMembers = FailedPrecondition,
        "etcdserver: re-configuration failed due to not enough started members";
    /// The URLs are not valid member URLs.
    MemberBadUrls = InvalidArgument, "etcdserver: given member URLs are invalid";
    /// There is no such member.
    MemberNotFound = NotFound, "etcdserver: member not found";
    /// Only learners can be promoted.
    MemberNotLearner = FailedPrecondition, "etcdserver: can only promote a learner member";
    /// The learner lags too far behind.
    LearnerNotReady = FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    /// The cluster already has the maximum number of learners.
    TooManyLearners = FailedPrecondition, "etcdserver: too many learner members in cluster";
    /// The request is meant for another cluster.
    ClusterIdMismatch = FailedPrecondition, "etcdserver: cluster ID mismatch";
    /// The request is larger than the limit.
    RequestTooLarge = InvalidArgument, "etcdserver: request is too large";
    /// The apply backlog or a queue is full. The client may retry later.
    TooManyRequests = ResourceExhausted, "etcdserver: too many requests";
    /// Authentication needs a root user.
    RootUserNotExist = FailedPrecondition, "etcdserver: root user does not exist";
    /// The root user needs the root role.
    RootRoleNotExist = FailedPrecondition, "etcdserver: root user does not have root role";
    /// A user with this name already exists.
    UserAlreadyExist = FailedPrecondition, "etcdserver: user name already exists";
    /// A user needs a name.
    UserEmpty = InvalidArgument, "etcdserver: user name is empty";
    /// There is no such user.
    UserNotFound = FailedPrecondition, "etcdserver: user name not found";
    /// A role with this name already exists.
    RoleAlreadyExist = FailedPrecondition, "etcdserver: role name already exists";
    /// There is no such role.
    RoleNotFound = FailedPrecondition, "etcdserver: role name not found";
    /// A role needs a name.
    RoleEmpty = InvalidArgument, "etcdserver: role name is empty";
    /// Wrong user or password.
    AuthFailed = InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    /// A grant request contains no permission.
    PermissionNotGiven = InvalidArgument, "etcdserver: permission not given";
    /// The user lacks the required permission.
    PermissionDenied = PermissionDenied, "etcdserver: permission denied";
    /// The user does not have the role.
    RoleNotGranted = FailedPrecondition, "etcdserver: role is not granted to the user";
    /// The role does not have the permission.
    PermissionNotGranted = FailedPrecondition, "etcdserver: permission is not granted to the role";
    /// Authentication is off.
    AuthNotEnabled = FailedPrecondition, "etcdserver: authentication is not enabled";
    /// The token is unknown, expired or invalid.
    InvalidAuthToken = Unauthenticated, "etcdserver: invalid auth token";
    /// The change would remove root's access while authentication is enabled, or a permission has an empty key range.
    InvalidAuthMgmt = InvalidArgument, "etcdserver: invalid auth management";
    /// Users or roles have changed since the token was issued.
    AuthOldRevision = InvalidArgument, "etcdserver: revision of auth store is old";
    /// The cluster currently has no leader. The client may retry.
    NoLeader = Unavailable, "etcdserver: no leader";
    /// The leadership transfer did not complete in time. It may still complete.
    TimeoutLeaderTransfer = Unknown, "etcdserver: request timed out, leader transfer took too long";
    /// Only the leader can handle this request.
    NotLeader = FailedPrecondition, "etcdserver: not leader";
    /// The leader changed while the request was waiting. The request may have been applied.
    LeaderChanged = Unavailable, "etcdserver: leader changed";
    /// The cluster version is too old for this request.
    NotCapable = FailedPrecondition, "etcdserver: not capable";
    /// The member is shutting down. The client should use another member.
    Stopped = Unavailable, "etcdserver: server stopped";
    /// The request timed out. It may have been applied.
    Timeout = Unavailable, "etcdserver: request timed out";
    /// The request timed out, and the leader was lost while it waited.
    TimeoutLeaderFail = Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    /// The request timed out, and too few members are reachable.
    TimeoutConnectionLost = Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    /// The member's applied index lags too far behind its commit index.
    TimeoutWaitAppliedIndex = Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long";
    /// Too few members are connected to change the membership.
    Unhealthy = Unavailable, "etcdserver: unhealthy cluster";
    /// Members have different data, or a value fails its checksum. Data that cannot be trusted is not served.
    Corrupt = DataLoss, "etcdserver: corrupt cluster";
    /// Learners do not serve this RPC.
    NotSupportedForLearner = FailedPrecondition, "etcdserver: rpc not supported for learner";
    /// Leadership cannot be transferred to that member.
    BadLeaderTransferee = FailedPrecondition, "etcdserver: bad leader transferee";
    /// The downgrade target is not a version number.
    WrongDowngradeVersionFormat = InvalidArgument, "etcdserver: wrong downgrade target version format";
    /// The downgrade target must be exactly one minor version lower.
    InvalidDowngradeTargetVersion = InvalidArgument, "etcdserver: invalid downgrade target version";
    /// The cluster has no version yet.
    ClusterVersionUnavailable = FailedPrecondition, "etcdserver: cluster version not found during downgrade";
    /// A downgrade is already in progress.
    DowngradeInProcess = FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    /// There is no downgrade to cancel.
    NoInflightDowngrade = FailedPrecondition, "etcdserver: no inflight downgrade job";
    /// The password is longer than the 72 bytes that bcrypt uses.
    PasswordTooLong = Unknown, "bcrypt: password length exceeds 72 bytes";
    /// This member has only a public key, so it can verify JWTs but not issue them.
    VerifyOnly = Unknown, "auth: token signing attempted with verify-only key";
    /// A password is changed to an empty one, with which the user could never log in.
    PasswordEmpty = InvalidArgument, "evenkeel: the password is empty; give one, or add the user with --no-password";
    /// The client sent a pre-hashed password that is not valid base64.
    BadPasswordHash = InvalidArgument, "evenkeel: hashedPassword is not in base64";
    /// Authentication was enabled after an unauthenticated stream was opened. This code makes clients log in and reopen
    /// the stream.
    AuthTurnedOn = Unavailable, "evenkeel: authentication was turned on; log in, and watch again";
    /// The member has reached `--max-watch-streams`.
    TooManyWatchStreams = ResourceExhausted, "evenkeel: too many watch streams; close some, or raise --max-watch-streams";
    /// The cluster has reached this member's `--max-leases`.
    TooManyLeases = ResourceExhausted, "evenkeel: too many leases; revoke some, or raise --max-leases";
    /// The member's data is corrupt, so it does not serve it. This code makes clients try another member.
    MemberDamaged = Unavailable, "evenkeel: the data of this member are damaged; ask another member";
    /// Users and roles have reached their size limit.
    AuthTooLarge = ResourceExhausted, "evenkeel: users and roles would take more than 16 MiB; delete some";
    /// The request can never fit into the member's memory budget. Nothing was done.
    ExceedsMemoryBudget = ResourceExhausted,
        "evenkeel: the request needs more memory than --max-bytes-in-flight allows; ask for fewer keys, or raise the limit";
    /// No memory became available for the response, or it was reclaimed because the client did not read.
    NoMemoryForResponse = Unavailable,
        "evenkeel: no memory for the response; a write may have been applied; read responses sooner, or raise --max-bytes-in-flight";
    /// The client canceled the request.
    Canceled = Cancelled, "etcdserver: request canceled";
    /// The client's deadline passed.
    DeadlineExceeded = DeadlineExceeded, "etcdserver: context deadline exceeded";
}

impl RequestError {
    /// Whether the request might have succeeded with another token or as another user.
    pub fn is_about_the_caller(self) -> bool {
        use RequestError::*;
        matches!(self, UserEmpty | InvalidAuthToken | AuthOldRevision | PermissionDenied)
    }
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for RequestError {}

impl From<evenkeel_mvcc::Error> for RequestError {
    fn from(error: evenkeel_mvcc::Error) -> RequestError {
        use evenkeel_mvcc::Error;
        match error {
            Error::EmptyKey => RequestError::EmptyKey,
            Error::KeyNotFound => RequestError::KeyNotFound,
            Error::Compacted { .. } => RequestError::Compacted,
            Error::FutureRevision { .. } => RequestError::FutureRevision,
            Error::LeaseNotFound => RequestError::LeaseNotFound,
            Error::LeaseExists => RequestError::LeaseExists,
            Error::LeaseTtlTooLarge => RequestError::LeaseTtlTooLarge,
            Error::DuplicateKey => RequestError::DuplicateKey,
            Error::TooManyOps => RequestError::TooManyOps,
            Error::ValueProvided => RequestError::ValueProvided,
            Error::LeaseProvided => RequestError::LeaseProvided,
            Error::InvalidSort => RequestError::InvalidSortOption,
            // 2^63 writes: the store is as full as it can get.
            Error::RevisionsExhausted => RequestError::NoSpace,
        }
    }
}

impl From<evenkeel_auth::Error> for RequestError {
    fn from(error: evenkeel_auth::Error) -> RequestError {
        use evenkeel_auth::Error;
        match error {
            Error::UserEmpty => RequestError::UserEmpty,
            Error::InvalidToken => RequestError::InvalidAuthToken,
            Error::OldRevision => RequestError::AuthOldRevision,
            Error::Denied => RequestError::PermissionDenied,
            Error::NoRootUser => RequestError::RootUserNotExist,
            Error::NoRootRole => RequestError::RootRoleNotExist,
            Error::RootIsNeeded | Error::EmptyRange => RequestError::InvalidAuthMgmt,
            Error::UserExists => RequestError::UserAlreadyExist,
            Error::UserNotFound => RequestError::UserNotFound,
            Error::RoleEmpty => RequestError::RoleEmpty,
            Error::RoleExists => RequestError::RoleAlreadyExist,
            Error::RoleNotFound => RequestError::RoleNotFound,
            Error::RoleNotGranted => RequestError::RoleNotGranted,
            Error::PermissionNotGranted => RequestError::PermissionNotGranted,
            Error::TooLarge => RequestError::AuthTooLarge,
        }
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        Status::new(error.code(), error.text())
    }
}

#[cfg(test)]
mod tests;
