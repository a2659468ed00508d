//! The client's errors, classified by what the caller may do next.
//!
//! Only this module interprets a member's error status. An error counts as "not applied" only if members are known to
//! return it before they change anything. Any other error leaves the outcome of the call unknown (in doubt).

use std::fmt;

use tonic::{Code, Status};

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed. The status comes from the member, or from the client if no member responded.
#[derive(Clone, Debug)]
pub enum Error {
    /// The call was rejected and not applied. Retrying will not help.
    Refused(Status),
    /// The call was not applied, because no member could accept it in time. It is safe to retry.
    Unavailable(Status),
    /// The outcome is unknown: the call may have been applied, or may be applied later. Check before you retry a write.
    InDoubt(Status),
}

/// Errors that a member returns before it processes a request. Another member might accept the request.
const NOT_HERE: [&str; 5] = [
    "etcdserver: no leader",
    "etcdserver: too many requests",
    "etcdserver: rpc not supported for learner",
    "evenkeel: the data of this member are damaged",
    "evenkeel: too many watch",
];

/// Definite rejections whose status codes would otherwise mean an unknown outcome. "Database space exceeded" is not
/// among them, because etcd also returns it for writes that it has applied.
const REFUSALS: [&str; 6] = [
    "etcdserver: unhealthy cluster",
    "grpc: received message",
    "bcrypt: ",
    "auth: ",
    "evenkeel: too many leases",
    "evenkeel: users and roles would take",
];

/// Errors that a new auth token resolves.
const STALE_TOKEN: [&str; 3] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old", "etcdserver: user name is empty"];

impl Error {
    /// Returns the gRPC status.
    pub fn status(&self) -> &Status {
        let (Error::Refused(status) | Error::Unavailable(status) | Error::InDoubt(status)) = self;
        status
    }

    /// Returns the gRPC status code.
    pub fn code(&self) -> Code {
        self.status().code()
    }

    /// Returns the status message, such as `etcdserver: permission denied`.
    pub fn message(&self) -> &str {
        self.status().message()
    }

    /// Returns whether the call may have taken effect. False guarantees that it has changed nothing and never will.
    ///
    /// A session, lock or campaign consists of several calls. Even if this method returns false, it can leave behind a
    /// lease that will expire or a key that the client is about to delete.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Error::InDoubt(_))
    }

    /// Classifies a status that a member returned.
    pub(crate) fn answered(status: Status) -> Error {
        use Code::*;
        let is_among = |texts: &[&str]| texts.iter().any(|text| status.message().starts_with(text));
        match status.code() {
            _ if is_among(&NOT_HERE) => Error::Unavailable(status),
            _ if is_among(&REFUSALS) => Error::Refused(status),
            InvalidArgument | NotFound | AlreadyExists | PermissionDenied | FailedPrecondition | OutOfRange
            | Unimplemented | Unauthenticated => Error::Refused(status),
            _ => Error::InDoubt(status),
        }
    }

    pub(crate) fn invalid(text: &str) -> Error {
        Error::Refused(Status::invalid_argument(text))
    }

    pub(crate) fn unsent(text: &str) -> Error {
        Error::Unavailable(Status::unavailable(text))
    }

    pub(crate) fn cut_off(text: &str) -> Error {
        Error::InDoubt(Status::unavailable(text))
    }

    pub(crate) fn garbled(text: &str) -> Error {
        Error::InDoubt(Status::internal(text))
    }

    /// Returns whether the error is transient: the member or the network caused it, so the same call may succeed later
    /// or on another member.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Error::Refused(_) => false,
            Error::Unavailable(_) => true,
            Error::InDoubt(status) => match status.code() {
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::DataLoss => true,
                // These are Go errors that etcd passes on without a status code.
                Code::Unknown => ["context ", "raft"].iter().any(|text| status.message().starts_with(text)),
                _ => false,
            },
        }
    }

    pub(crate) fn is_about_the_token(&self) -> bool {
        matches!(self, Error::Refused(_)) && STALE_TOKEN.contains(&self.message())
    }
}

/// Classifies a status that a member returned.
impl From<Status> for Error {
    fn from(status: Status) -> Error {
        Error::answered(status)
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let (Error::Refused(status) | Error::Unavailable(status) | Error::InDoubt(status)) = error;
        status
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doubt = if self.may_have_happened() { "; the call may have happened" } else { "" };
        write!(f, "{} ({:?}{doubt})", self.message(), self.code())
    }
}

impl std::error::Error for Error {}
