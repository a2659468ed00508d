//! The way to the task that owns the write-ahead log.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_raft::ready::Write;
use evenkeel_raft::{Entry, Index, MissingEntries};
use evenkeel_storage::{LogStart, Place};
use tokio::sync::{mpsc, oneshot};

use crate::env::life::Stopped;
use crate::state::received::ReceivedSnapshot;
use crate::state::values::Pin;

/// What the log task can be asked.
pub enum LogWork {
    /// Make a hand-over of the core durable.
    Write {
        /// The hand-over.
        write: Write,
        /// The state that its snapshot names.
        received: Option<Box<ReceivedSnapshot>>,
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
    /// The leader has revealed that entries are missing from the WAL. That must be remembered across a restart.
    NoteMissing(MissingEntries),
    /// Go on in a new segment. The reply names the last entry before it; there is none without room.
    LeaveSegment(oneshot::Sender<Index>),
}

/// The payloads of these.
pub(crate) fn size_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|e| e.payload.size_bytes()).sum()
}

/// The queue of the log task, which ends when the last of these is gone.
#[derive(Clone)]
pub struct Log(mpsc::Sender<LogWork>);

/// The same, for a task that the log task must not wait for to end.
#[derive(Clone)]
pub struct WeakLog(mpsc::WeakSender<LogWork>);

impl Log {
    /// Sends through `queue`.
    pub fn new(queue: mpsc::Sender<LogWork>) -> Log {
        Log(queue)
    }

    /// Queues a hand-over of the core, as soon as there is room. Does not wait for the disk.
    pub async fn write(&self, write: Write, received: Option<Box<ReceivedSnapshot>>) -> Result<(), Stopped> {
        self.0.send(LogWork::Write { write, received }).await.map_err(|_| Stopped)
    }

    /// Makes values durable, and says where they lie for as long as the pin lives. None when the member stops, or when the
    /// disk is full and the caller is not `patient`.
    pub async fn store(&self, values: Vec<Bytes>, patient: bool) -> Option<(Vec<Place>, Pin)> {
        let (reply, answer) = oneshot::channel();
        self.0.send(LogWork::Carry { values, patient, reply }).await.ok()?;
        answer.await.ok()
    }

    /// See [`LogWork::NoteMissing`]. False if the queue is full.
    pub fn try_note_missing(&self, missing: MissingEntries) -> bool {
        self.0.try_send(LogWork::NoteMissing(missing)).is_ok()
    }

    /// A handle that does not keep the log task.
    pub fn downgrade(&self) -> WeakLog {
        WeakLog(self.0.downgrade())
    }
}

impl WeakLog {
    /// The queue, unless the log task ends.
    pub fn upgrade(&self) -> Option<Log> {
        self.0.upgrade().map(Log)
    }

    /// Lets segments go: see [`LogWork::Release`].
    pub async fn release(&self, start: LogStart, unused: BTreeSet<u32>) {
        self.send(LogWork::Release { start, unused }).await;
    }

    /// See [`LogWork::LeaveSegment`].
    pub async fn leave_segment(&self) -> Option<Index> {
        let (reply, last) = oneshot::channel();
        self.send(LogWork::LeaveSegment(reply)).await;
        last.await.ok()
    }

    /// Asks for room: see [`LogWork::GiveRoom`].
    pub async fn give_room(&self) {
        self.send(LogWork::GiveRoom).await;
    }

    async fn send(&self, work: LogWork) {
        if let Some(log) = self.0.upgrade() {
            let _ = log.send(work).await;
        }
    }
}
