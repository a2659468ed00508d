//! The way to the task that owns the write-ahead log.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_raft::Entry;
use evenkeel_raft::ready::Write;
use evenkeel_storage::{LogStart, Place};
use tokio::sync::oneshot;

use crate::state::received::Staged;
use crate::state::values::Pin;

/// What the log task can be asked.
pub enum LogWork {
    /// Make a hand-over of the core durable.
    Write {
        /// The hand-over.
        write: Write,
        /// The state that its snapshot names.
        staged: Option<Box<Staged>>,
    },
    /// Store values that did not come through the log, durably.
    Carry {
        /// The values.
        values: Vec<Bytes>,
        /// On a full disk they wait for room; otherwise there is no reply then.
        patient: bool,
        /// Where they are, counted as in use.
        reply: oneshot::Sender<(Vec<Place>, Pin)>,
    },
    /// A checkpoint is durable; what only older ones needed may go.
    Release {
        /// Where a restart from it begins to read the log.
        start: LogStart,
        /// Segments without a single value that the checkpoint refers to.
        unused: BTreeSet<u32>,
    },
    /// A checkpoint does not fit on the disk: it may have some of what is held for later segments, for it frees more.
    GiveRoom,
}

/// The payloads of these.
pub(crate) fn size_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|e| e.payload.size_bytes()).sum()
}
