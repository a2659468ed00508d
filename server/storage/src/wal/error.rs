//! WAL errors, with advice for the operator.

use std::{fmt, io};

use evenkeel_raft::Index;

use crate::advice::{DAMAGED, OTHER_FORMAT};

/// Why the WAL could not be opened or written. Every error except [`WalError::NoRoom`] is fatal: the caller stops the
/// member.
#[derive(Debug)]
pub enum WalError {
    /// An I/O operation failed. The contents of the file are now unknown, so the operation is not retried.
    Io {
        /// The file or directory.
        file: String,
        /// The operation that failed.
        doing: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The disk has no space for a new segment. The WAL is unchanged, or holds an unacknowledged prefix of the write.
    /// The whole write can be retried after [`Wal::retry_preallocation`](super::Wal::retry_preallocation) has found space.
    NoRoom {
        /// The file that did not fit.
        file: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Data that had been durable is corrupt or missing.
    Damaged {
        /// The file.
        file: String,
        /// The offset of the corruption in the file.
        offset: u64,
        /// What is wrong at that offset.
        what: String,
    },
    /// A newer build wrote the file in a format that this build cannot read.
    OtherFormat {
        /// The file.
        file: String,
    },
    /// The WAL belongs to another cluster or member.
    Foreign {
        /// The file.
        file: String,
        /// A description of the actual and the expected owner.
        what: String,
    },
    /// A segment that is needed to recover from the checkpoint is missing.
    MissingSegment {
        /// The file.
        file: String,
    },
    /// The WAL begins after the checkpoint ends, so the entries between them are lost.
    Gap {
        /// The last entry in the checkpoint.
        checkpoint: Index,
        /// The first entry that the WAL can provide.
        first: Index,
    },
    /// A WAL already exists, and [`create`](super::Wal::create) would overwrite it.
    Exists,
    /// The WAL contains records, so it is not the remainder of an interrupted bootstrap.
    NotEmpty {
        /// The file that contains records.
        file: String,
    },
    /// A record is longer than [`RECORD_BYTES_MAX`](crate::RECORD_BYTES_MAX). Nothing was written.
    TooLarge {
        /// The record's length.
        bytes: u64,
    },
    /// An earlier write failed or was abandoned.
    Poisoned {
        /// The cause of the earlier failure.
        cause: String,
    },
}

impl WalError {
    pub(crate) fn io(file: &str, doing: &'static str) -> impl FnOnce(io::Error) -> WalError {
        let file = file.to_owned();
        move |source| WalError::Io { file, doing, source }
    }

    /// Like `io`, for a file that holds no data yet. A full disk then gives the recoverable `NoRoom`.
    pub(super) fn growing(file: &str, doing: &'static str) -> impl FnOnce(io::Error) -> WalError {
        let file = file.to_owned();
        move |source| match is_out_of_space(&source) {
            true => WalError::NoRoom { file, source },
            false => WalError::Io { file, doing, source },
        }
    }
}

/// Returns whether an error means that the file system is full or the user's disk quota is exceeded.
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl fmt::Display for WalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WalError::Io { file, doing, source } => {
                write!(f, "{file}: {doing} failed: {source}. Check the disk, then restart the member")
            }
            WalError::NoRoom { file, source } => {
                write!(f, "{file}: no room for the next part of the log: {source}. Make room on this file system")
            }
            WalError::Damaged { file, offset, what } => {
                write!(f, "{file}: corrupt at offset {offset}: {what}. {DAMAGED}")
            }
            WalError::OtherFormat { file } => write!(f, "{file}: {OTHER_FORMAT}"),
            WalError::Foreign { file, what } => {
                write!(
                    f,
                    "{file}: {what}. The files of two members are mixed; keep both, and check --data-dir and --wal-dir"
                )
            }
            WalError::MissingSegment { file } => {
                write!(f, "{file}: missing, but this WAL segment is needed to recover from the checkpoint. {DAMAGED}")
            }
            WalError::Gap { checkpoint, first } => {
                write!(f, "the checkpoint ends at entry {checkpoint}, but the log begins at {first}. {DAMAGED}")
            }
            WalError::Exists => {
                f.write_str("the data directory already contains a WAL: open it, or use an empty directory")
            }
            WalError::NotEmpty { file } => {
                write!(f, "{file}: the WAL contains records, but there is no checkpoint to start from. {DAMAGED}")
            }
            WalError::TooLarge { bytes } => {
                write!(f, "a record of {bytes} bytes exceeds the WAL's limit of {} bytes", crate::RECORD_BYTES_MAX)
            }
            WalError::Poisoned { cause } => {
                write!(f, "the WAL rejects writes after an earlier failure ({cause}). Restart the member")
            }
        }
    }
}

impl std::error::Error for WalError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            WalError::Io { source, .. } | WalError::NoRoom { source, .. } => Some(source),
            _ => None,
        }
    }
}
