//! The errors that a start and a client request can fail with.

use std::fmt;

pub use evenkeel_types::error::RequestError;

/// Why a member cannot start. Each message says what to do.
#[derive(Debug)]
pub enum ServeError {
    /// The configuration contradicts itself.
    Config(String),
    /// The data cannot be read or used.
    Data(String),
    /// The WAL or the checkpoint is corrupt.
    Damaged(String),
    /// The cluster rejects this member, or too few members are reachable to decide whether it may start.
    Refused(String),
    /// An address cannot be listened on.
    Listen(String),
}

impl fmt::Display for ServeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ServeError::Config(text)
        | ServeError::Data(text)
        | ServeError::Damaged(text)
        | ServeError::Refused(text)
        | ServeError::Listen(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for ServeError {}
