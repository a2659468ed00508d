//! The errors, classified by what the caller can do about them.

use std::fmt;

use evenkeel_client::Code;
use evenkeel_types::error::RequestError::{self, AuthFailed, PermissionDenied, UserEmpty, UserNotFound};

/// The result of an operation on an archive.
pub type Result<T> = std::result::Result<T, Error>;

/// An object that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its name. That of a missing object may end in `*`.
    pub object: String,
    /// The rest of a sentence about it.
    pub what: String,
}

/// Why an operation failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// Another attempt may succeed.
    Unavailable(String),
    /// The operator must change something first.
    Refused(String),
    /// An object is missing or corrupt.
    Corrupt(Problem),
    /// The intact objects do not lead to the requested point.
    NotRestorable,
    /// The member does not have the next change.
    Behind,
    /// The cluster's history is no longer that of the timeline.
    OtherHistory,
}

impl Error {
    pub(crate) fn corrupt(object: &str, what: impl Into<String>) -> Error {
        Error::Corrupt(Problem { object: object.to_owned(), what: what.into() })
    }

    /// Adds the name of the object that could not be read.
    pub(crate) fn of_reading(self, object: &str) -> Error {
        match self {
            Error::Unavailable(text) => Error::Unavailable(format!("cannot read {object}: {text}")),
            Error::Refused(text) => Error::Refused(format!("cannot read {object}: {text}")),
            other => other,
        }
    }

    /// Whether either side has rejected the other's certificate. The client library has no code for that, so these are rustls's words.
    pub fn is_about_certificate(error: &evenkeel_client::Error) -> bool {
        ["invalid peer certificate", "received fatal alert"].iter().any(|it| error.message().contains(it))
    }

    /// The error for a temporary file.
    pub fn scratch(error: impl fmt::Display) -> Error {
        Error::Refused(format!(
            "cannot use the temporary files: {error}; set --temp-dir to a directory with free space"
        ))
    }
}

impl From<evenkeel_client::Error> for Error {
    fn from(error: evenkeel_client::Error) -> Error {
        let text = error.message();
        match (error.code(), RequestError::from_text(text)) {
            (Code::Unimplemented, _) => {
                Error::Refused("this is etcd, a proxy, a peer port or a release before Evenkeel 0.4.0".into())
            }
            (Code::OutOfRange, None) => Error::Behind,
            (Code::Aborted, None) => Error::OtherHistory,
            (_, Some(UserEmpty | UserNotFound | PermissionDenied | AuthFailed)) => {
                Error::Refused(format!("{text}; set --user or --cert to a user with the root role"))
            }
            _ if Error::is_about_certificate(&error) => {
                Error::Refused(format!("{text}; check --cacert, --cert and --key"))
            }
            _ if text.contains("InvalidContentType") => {
                Error::Refused(format!("{text}; this member does not use TLS, so write http:// in --endpoints"))
            }
            _ => Error::Unavailable(text.to_owned()),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.object.escape_debug(), self.what)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Unavailable(text) | Error::Refused(text) => f.write_str(text),
            Error::Corrupt(problem) => problem.fmt(f),
            Error::NotRestorable => f.write_str("the archive cannot restore that point"),
            Error::Behind => f.write_str("the cluster no longer has the next change"),
            Error::OtherHistory => f.write_str("the cluster has another history than the timeline"),
        }
    }
}

impl std::error::Error for Error {}
