//! The error that ends a command or a search. A run that fails is not an error: it ends with a verdict.

use std::{fmt, io};

/// Why a command could not do its work.
#[derive(Debug)]
pub enum Error {
    /// A usage error or an invalid file. The message says what to do.
    Usage(String),
    /// The simulator cannot run on this machine or in this build. The message gives the cause.
    GaveUp(String),
    /// The results could not be written.
    Output(io::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Usage(message) | Error::GaveUp(message) => f.write_str(message),
            Error::Output(error) => write!(f, "{error}"),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Output(error)
    }
}
