//! The errors of commands and reads.

use crate::revision::Revision;
use core::fmt;

/// The reason why a request was rejected. A rejected command changes nothing, and every member rejects it alike.
///
/// This enum is exhaustive on purpose, because the server maps each variant to the text and code that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The request has an empty key.
    EmptyKey,
    /// A put with `ignore_value` or `ignore_lease` refers to a key that does not exist.
    KeyNotFound,
    /// The requested revision has been compacted.
    Compacted {
        /// The compact revision, which is the oldest revision that can still be read.
        compacted: Revision,
    },
    /// The requested revision is greater than the current revision.
    FutureRevision {
        /// The newest revision.
        current: Revision,
    },
    /// No lease has this id.
    LeaseNotFound,
    /// A lease with this id exists already.
    LeaseExists,
    /// The time to live is above the maximum.
    LeaseTtlTooLarge,
    /// One transaction branch changes a key twice.
    DuplicateKey,
    /// A transaction has too many operations, or nests too deep.
    TooManyOps,
    /// A put has both `ignore_value` and a value.
    ValueProvided,
    /// A put has both `ignore_lease` and a lease.
    LeaseProvided,
    /// Unknown sort order or sort target.
    InvalidSort,
    /// The revision counter is at its maximum; the store is read-only from here on.
    RevisionsExhausted,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::EmptyKey => f.write_str("a key is missing"),
            Error::KeyNotFound => f.write_str("the key does not exist"),
            Error::Compacted { compacted } => write!(f, "the revision is below the compact revision {}", compacted.0),
            Error::FutureRevision { current } => write!(f, "the revision is above the current one, {}", current.0),
            Error::LeaseNotFound => f.write_str("the lease does not exist"),
            Error::LeaseExists => f.write_str("the lease exists already"),
            Error::LeaseTtlTooLarge => f.write_str("the time to live is too large"),
            Error::DuplicateKey => f.write_str("one branch changes a key twice"),
            Error::TooManyOps => f.write_str("too many operations in one transaction"),
            Error::ValueProvided => f.write_str("a value is given where the old one is to be kept"),
            Error::LeaseProvided => f.write_str("a lease is given where the old one is to be kept"),
            Error::InvalidSort => f.write_str("unknown sort order or target"),
            Error::RevisionsExhausted => f.write_str("the revision counter is at its maximum"),
        }
    }
}

impl core::error::Error for Error {}
