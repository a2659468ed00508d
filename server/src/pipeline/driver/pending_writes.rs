//! Tracks the writes that were passed to the WAL task, and detects a disk that has stalled or cannot keep up.

use std::time::Duration;

use evenkeel_raft::ready::WriteSeq;
use tokio::sync::watch;

use crate::member::Context;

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
}

impl PendingWrites {
    pub(super) fn new(persisted: watch::Receiver<WriteSeq>) -> PendingWrites {
        PendingWrites {
            persisted,
            reported: WriteSeq::default(),
            submitted: WriteSeq::default(),
            stalled_since: None,
            sample: None,
        }
    }

    /// Records that a write is passed to the WAL task.
    pub(super) fn submit(&mut self, write: WriteSeq, context: &Context) {
        self.submitted = write;
        let since = *self.stalled_since.get_or_insert_with(|| context.now());
        self.sample.get_or_insert((write, since));
    }

    /// Returns the newest durable write, unless it has been returned before.
    pub(super) fn take_completed(&mut self, context: &Context) -> Option<WriteSeq> {
        let write = Some(*self.persisted.borrow_and_update()).filter(|write| self.reported < *write)?;
        self.reported = write;
        self.stalled_since = (write < self.submitted).then(|| context.now());
        if self.sample.is_some_and(|(sample, _)| sample <= write) {
            self.sample = self.stalled_since.map(|now| (self.submitted, now));
        }
        Some(write)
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
