//! The handle for sending work to the task that owns the WAL.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_raft::ready::Write;
use evenkeel_raft::{Entry, Index, MissingEntries};
use evenkeel_storage::{LogStart, ValueLocation};
use tokio::sync::{mpsc, oneshot};

use crate::member::lifecycle::Stopped;
use crate::state::received::ReceivedSnapshot;
use crate::state::values::Pin;

/// A request to the WAL task.
pub enum LogWork {
    /// Make a pending write from the Raft core durable.
    Write {
        /// The pending write.
        write: Write,
        /// The received state, if the write installs a Raft snapshot.
        received: Option<Box<ReceivedSnapshot>>,
    },
    /// Durably store values that do not belong to a Raft entry, as value records.
    StoreValues {
        /// The values.
        values: Vec<Bytes>,
        /// Whether to wait for space on a full disk. If not, the reply is dropped when the disk is full.
        retry_when_full: bool,
        /// Receives the values' locations and a pin that keeps them live.
        reply: oneshot::Sender<(Vec<ValueLocation>, Pin)>,
    },
    /// A checkpoint is durable, so segments that only older checkpoints needed can be freed.
    Release {
        /// The WAL position at which replay starts after that checkpoint.
        start: LogStart,
        /// The segments that hold no value that the checkpoint refers to.
        unused: BTreeSet<u32>,
    },
    /// A checkpoint does not fit on the disk. Give up some of the space reserved for future segments, because the
    /// checkpoint will free more than it takes.
    YieldSpace,
    /// The checkpoint no longer needs that space. [`LogWork::Release`] implies this.
    ReclaimSpace,
    /// The leader has revealed that entries are missing from the WAL. That must be remembered across a restart.
    NoteMissing(MissingEntries),
    /// Start a new segment. The reply is the last index before that segment, and is dropped if there is no space.
    LeaveSegment(oneshot::Sender<Index>),
}

/// The total payload size of `entries`.
pub(crate) fn size_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|e| e.payload.size_bytes()).sum()
}

/// The handle to the WAL task's queue. The task exits when the last handle is dropped.
#[derive(Clone)]
pub struct Log(mpsc::Sender<LogWork>);

/// A weak [`Log`] handle, which does not keep the WAL task running.
#[derive(Clone)]
pub struct WeakLog(mpsc::WeakSender<LogWork>);

impl Log {
    /// Creates a handle that sends to `queue`.
    pub fn new(queue: mpsc::Sender<LogWork>) -> Log {
        Log(queue)
    }

    /// Queues a pending write from the Raft core. Waits for capacity in the queue, but not for the disk.
    pub async fn write(&self, write: Write, received: Option<Box<ReceivedSnapshot>>) -> Result<(), Stopped> {
        self.0.send(LogWork::Write { write, received }).await.map_err(|_| Stopped)
    }

    /// Makes values durable and returns their locations, which stay valid while the pin exists. Returns `None` if the
    /// member is stopping, or if the disk is full and `retry_when_full` is false.
    pub async fn store(&self, values: Vec<Bytes>, retry_when_full: bool) -> Option<(Vec<ValueLocation>, Pin)> {
        let (reply, answer) = oneshot::channel();
        self.0.send(LogWork::StoreValues { values, retry_when_full, reply }).await.ok()?;
        answer.await.ok()
    }

    /// See [`LogWork::NoteMissing`]. False if the queue is full.
    pub fn try_note_missing(&self, missing: MissingEntries) -> bool {
        self.0.try_send(LogWork::NoteMissing(missing)).is_ok()
    }

    /// Returns a handle that does not keep the WAL task running.
    pub fn downgrade(&self) -> WeakLog {
        WeakLog(self.0.downgrade())
    }
}

impl WeakLog {
    /// Returns a strong handle, or `None` if the WAL task is exiting.
    pub fn upgrade(&self) -> Option<Log> {
        self.0.upgrade().map(Log)
    }

    /// Frees segments. See [`LogWork::Release`].
    pub async fn release(&self, start: LogStart, unused: BTreeSet<u32>) {
        self.send(LogWork::Release { start, unused }).await;
    }

    /// See [`LogWork::LeaveSegment`].
    pub async fn leave_segment(&self) -> Option<Index> {
        let (reply, last) = oneshot::channel();
        self.send(LogWork::LeaveSegment(reply)).await;
        last.await.ok()
    }

    /// Requests disk space for a checkpoint. See [`LogWork::YieldSpace`].
    pub async fn yield_space(&self) {
        self.send(LogWork::YieldSpace).await;
    }

    /// See [`LogWork::ReclaimSpace`].
    pub async fn reclaim_space(&self) {
        self.send(LogWork::ReclaimSpace).await;
    }

    async fn send(&self, work: LogWork) {
        if let Some(log) = self.0.upgrade() {
            let _ = log.send(work).await;
        }
    }
}
