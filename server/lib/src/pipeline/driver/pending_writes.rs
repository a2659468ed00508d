//! Tracks the writes that were passed to the WAL task, and detects a disk that has stalled or cannot keep up.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_raft::ready::{Write, WriteSeq};
use tokio::sync::watch;

use crate::disk::log::size_bytes;
use crate::member::Context;

/// The pending writes are a backlog if they need more than this many group commits.
const GROUP_COMMITS_MAX: usize = 4;

/// The progress of the WAL task.
pub(super) struct PendingWrites {
    /// The newest durable write.
    pub persisted: watch::Receiver<WriteSeq>,
    /// The newest durable write that was reported to the core.
    reported: WriteSeq,
    /// The newest write that was passed to the WAL task.
    submitted: WriteSeq,
    /// The time since which pending writes have made no progress.
    stalled_since: Option<Duration>,
    /// A pending write whose duration is being measured, and the start of that measurement.
    sample: Option<(WriteSeq, Duration)>,
    /// The size of each pending write, oldest first. The core limits their number.
    sizes: VecDeque<(WriteSeq, usize)>,
    /// The sum of `sizes`.
    bytes: usize,
}

impl PendingWrites {
    pub(super) fn new(persisted: watch::Receiver<WriteSeq>) -> PendingWrites {
        PendingWrites {
            persisted,
            reported: WriteSeq::default(),
            submitted: WriteSeq::default(),
            stalled_since: None,
            sample: None,
            sizes: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Records that a write is passed to the WAL task.
    pub(super) fn submit(&mut self, write: &Write, context: &Context) {
        let (write, bytes) = (write.seq, size_bytes(&write.entries));
        self.sizes.push_back((write, bytes));
        self.bytes += bytes;
        self.submitted = write;
        let since = *self.stalled_since.get_or_insert_with(|| context.now());
        self.sample.get_or_insert((write, since));
    }

    /// Returns the newest durable write, unless it has been returned before.
    pub(super) fn take_completed(&mut self, context: &Context) -> Option<WriteSeq> {
        let write = Some(*self.persisted.borrow_and_update()).filter(|write| self.reported < *write)?;
        self.reported = write;
        while let Some((_, bytes)) = self.sizes.pop_front_if(|(pending, _)| *pending <= write) {
            self.bytes -= bytes;
        }
        self.stalled_since = (write < self.submitted).then(|| context.now());
        if self.sample.is_some_and(|(sample, _)| sample <= write) {
            self.sample = self.stalled_since.map(|now| (self.submitted, now));
        }
        Some(write)
    }

    /// The bytes that can be added before the pending writes are a backlog, or `None` if they are one.
    pub(super) fn headroom(&self, group_commit_bytes: usize) -> Option<usize> {
        group_commit_bytes.saturating_mul(GROUP_COMMITS_MAX).checked_sub(self.bytes)
    }

    /// Whether writes are pending and none has completed within `timeout`.
    pub(super) fn is_stalled(&self, timeout: Duration, now: Duration) -> bool {
        self.stalled_since.is_some_and(|since| since + timeout <= now)
    }

    /// Whether a write has been pending for `timeout`, although earlier ones may have completed meanwhile.
    pub(super) fn is_lagging(&self, timeout: Duration, now: Duration) -> bool {
        self.sample.is_some_and(|(_, since)| since + timeout <= now)
    }

    /// Starts the timeouts again.
    pub(super) fn restart_timeout(&mut self, now: Duration) {
        self.stalled_since = Some(now);
        self.sample = Some((self.submitted, now));
    }
}
