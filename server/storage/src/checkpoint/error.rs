//! Errors from writing or reading a checkpoint.

use std::{fmt, io};

use crate::advice::{DAMAGED, OTHER_FORMAT};

/// Why a checkpoint could not be written or read.
#[derive(Debug)]
pub enum CheckpointError {
    /// An I/O operation failed.
    Io {
        /// The file or directory.
        file: String,
        /// The operation that failed.
        doing: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is corrupt. An older checkpoint can be used instead if the WAL reaches back to it.
    Damaged {
        /// The file.
        file: String,
        /// The offset of the corruption in the file.
        offset: u64,
        /// What is wrong at that offset.
        what: &'static str,
    },
    /// A newer build wrote the file in a format that this build cannot read.
    OtherFormat {
        /// The file.
        file: String,
    },
    /// The checkpoint belongs to another cluster or member.
    Foreign {
        /// The file.
        file: String,
        /// A description of the actual and the expected owner.
        what: String,
    },
}

impl CheckpointError {
    pub(super) fn io(file: &str, doing: &'static str) -> impl FnOnce(io::Error) -> CheckpointError {
        let file = file.to_owned();
        move |source| CheckpointError::Io { file, doing, source }
    }
}

impl fmt::Display for CheckpointError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckpointError::Io { file, doing, source } => {
                write!(f, "{file}: {doing} failed: {source}. Check the disk, then restart the member")
            }
            CheckpointError::Damaged { file, offset, what } => {
                write!(f, "{file}: corrupt at offset {offset}: {what}. {DAMAGED}")
            }
            CheckpointError::OtherFormat { file } => write!(f, "{file}: {OTHER_FORMAT}"),
            CheckpointError::Foreign { file, what } => {
                write!(
                    f,
                    "{file}: {what}. The files of two members are mixed; keep both, and check --data-dir and --wal-dir"
                )
            }
        }
    }
}

impl std::error::Error for CheckpointError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            CheckpointError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}
