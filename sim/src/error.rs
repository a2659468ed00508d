//! The error that ends a command or a search. A run that fails is not an error: it ends with a verdict.

use std::{fmt, io};

/// Why a command could not do its work.
#[derive(Debug)]
pub enum CliError {
    /// Wrong usage or an invalid file; the text says what to do.
    Usage(String),
    /// The testbed cannot do its work on this machine, or in this build; the text says what it met.
    GaveUp(String),
    /// The results could not be written.
    Output(io::Error),
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CliError::Usage(message) | CliError::GaveUp(message) => f.write_str(message),
            CliError::Output(error) => write!(f, "{error}"),
        }
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> CliError {
        CliError::Output(error)
    }
}
