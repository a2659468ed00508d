//! Why a call failed, by what its caller may do next.
//!
//! What a member's answer means is decided here and nowhere else. An answer counts as "not done" only if it is known to be given
//! before anything is changed; all others leave the call in doubt.

use std::fmt;

use tonic::{Code, Status};

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. The status is the member's, or the client's own where none answered.
#[derive(Clone, Debug)]
pub enum Error {
    /// It was not done, and asking again will not help.
    Refused(Status),
    /// It was not done, for no member could take it in time. It is safe to ask again.
    Unavailable(Status),
    /// It may have been done, or may yet be. Find out before you repeat a write.
    InDoubt(Status),
}

/// A member says these before it looks at a request, and another one might take it.
const NOT_HERE: [&str; 5] = [
    "etcdserver: no leader",
    "etcdserver: too many requests",
    "etcdserver: rpc not supported for learner",
    "evenkeel: the data of this member are damaged",
    "evenkeel: too many watch",
];

/// Refusals under codes that leave a doubt otherwise. "Database space exceeded" is not one: etcd says that of writes it has done.
const REFUSALS: [&str; 6] = [
    "etcdserver: unhealthy cluster",
    "grpc: received message",
    "bcrypt: ",
    "auth: ",
    "evenkeel: too many leases",
    "evenkeel: users and roles would take",
];

/// A new token helps.
const STALE_TOKEN: [&str; 3] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old", "etcdserver: user name is empty"];

impl Error {
    /// The gRPC status.
    pub fn status(&self) -> &Status {
        let (Error::Refused(status) | Error::Unavailable(status) | Error::InDoubt(status)) = self;
        status
    }

    /// The code of the status.
    pub fn code(&self) -> Code {
        self.status().code()
    }

    /// The text of the status, such as `etcdserver: permission denied`.
    pub fn message(&self) -> &str {
        self.status().message()
    }

    /// False promises that the call has changed nothing and never will. (A session, lock or campaign is several calls: it may
    /// leave a lease that runs out, or a key that the client is about to delete.)
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Error::InDoubt(_))
    }

    /// What a member means by `status`.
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

    /// It lies with the member or the way there: elsewhere or later the same call may succeed.
    pub(crate) fn is_passing(&self) -> bool {
        match self {
            Error::Refused(_) => false,
            Error::Unavailable(_) => true,
            Error::InDoubt(status) => match status.code() {
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::DataLoss => true,
                // Errors of Go that etcd passes on as they are.
                Code::Unknown => ["context ", "raft"].iter().any(|text| status.message().starts_with(text)),
                _ => false,
            },
        }
    }

    pub(crate) fn is_about_the_token(&self) -> bool {
        matches!(self, Error::Refused(_)) && STALE_TOKEN.contains(&self.message())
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
