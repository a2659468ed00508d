//! One log destination. It may stop accepting lines at any time, and the code that logs never waits for it.
//!
//! - Where non-blocking writes are possible (pipes, sockets, terminals), the logging thread writes the line itself, so
//!   that the last line survives a crash. Lines that would block, and all lines for regular files, are queued for a
//!   writer thread.
//! - The queue holds at most [`QUEUE_BYTES_MAX`] by default. When it is full, the oldest lines are dropped, because the newest
//!   ones explain how the process ended. A line in their place reports how many were dropped.
//! - A failed write (full disk, closed pipe) is retried every [`RETRY`].
#![allow(clippy::disallowed_methods, reason = "the thread that may have to wait")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::net::SendFlags;

use super::journal;
use super::rotation::RotatingFile;

/// The maximum total size of the queued lines.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Bytes that the thread writes at once, unless a single line has more.
const BATCH_BYTES: usize = 64 << 10;
/// At exit, a pipe is enlarged to the maximum that unprivileged processes may set, and the queue is trimmed to fit into
/// it. The pipe's contents outlive the process.
const LAST_PIPE_BYTES: usize = 1 << 20;
const LAST_BYTES: usize = 768 << 10;
const RETRY: Duration = Duration::from_secs(1);
/// The retry interval for a full pipe that its creator has made non-blocking.
const RETRY_FULL: Duration = Duration::from_millis(10);
/// Waking a thread costs more than writing a line. When lines for a file arrive within [`BURST_INTERVAL`] of each other, the
/// writer thread therefore delays its write to batch them, unless `DELAYED_BYTES_MAX` are queued.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const DELAYED_BYTES_MAX: usize = QUEUE_BYTES_MAX / 8;
const BURST_INTERVAL: Duration = Duration::from_millis(100);
/// A small stack is enough, because the writer thread does little more than call `write`.
const STACK_BYTES: usize = 128 << 10;

/// One log destination and its queue.
pub(super) struct Output(Arc<Shared>);

/// The kind of destination.
pub(super) enum SinkKind {
    Plain,
    /// Each line begins with its priority.
    Journal,
    /// A rotated file. The `RotatingFile` owns the current file.
    Rotated(RotatingFile),
}

struct Shared {
    is_journal: bool,
    file: OwnedFd,
    at_once: Option<NonBlockingWrite>,
    /// Formats the line that reports how many lines were dropped.
    loss: Box<dyn Fn(u64) -> String + Send + Sync>,
    queue: Mutex<Queue>,
    /// Wakes the writer thread when there is work, or when it should hurry.
    called: Condvar,
    /// Wakes threads that are waiting for the writer thread to flush.
    settled: Condvar,
}

/// How to write without blocking.
enum NonBlockingWrite {
    /// Through a second, non-blocking open of the same file, which does not affect others that share the original
    /// descriptor.
    Reopened(OwnedFd),
    Socket,
}

#[derive(Default)]
struct Queue {
    /// The remainder of a partially written line.
    rest: Vec<u8>,
    /// The queued lines, and the length of each. One buffer saves an allocation for each line of the audit log.
    text: VecDeque<u8>,
    lengths: VecDeque<usize>,
    bytes_max: usize,
    /// The number of dropped lines that have not been reported yet, all older than `text`.
    lost: u64,
    all_lost: u64,
    /// The writer thread is writing, or has been woken.
    is_busy: bool,
    /// The writer thread is waiting for more lines to batch.
    is_resting: bool,
    /// The last attempt failed.
    is_failing: bool,
    /// The next attempt should be made without delay.
    is_urgent: bool,
    /// The number of threads that are waiting for a flush.
    waiting: usize,
    /// The final line has been written or queued, and no more are accepted.
    has_last_line: bool,
    is_closed: bool,
}

impl Queue {
    fn push(&mut self, line: &[u8]) {
        self.text.extend(line);
        self.lengths.push_back(line.len());
        self.limit(self.bytes_max);
    }

    /// Drops the oldest lines until the rest fit into `bytes`.
    fn limit(&mut self, bytes: usize) {
        while bytes < self.text.len() && 1 < self.lengths.len() {
            let oldest = self.lengths.pop_front().expect("not empty");
            self.text.drain(..oldest);
            self.lost += 1;
            self.all_lost += 1;
        }
    }

    /// Moves the oldest lines to the end of `batch`, as long as they fit into [`BATCH_BYTES`].
    fn fill(&mut self, batch: &mut Vec<u8>) {
        let mut end = batch.len();
        while let Some(length) = self.lengths.pop_front_if(|length| end == 0 || end + *length <= BATCH_BYTES) {
            end += length;
        }
        let bytes = end - batch.len();
        let (front, back) = self.text.as_slices();
        batch.extend_from_slice(&front[..bytes.min(front.len())]);
        batch.extend_from_slice(&back[..bytes.saturating_sub(front.len())]);
        self.text.drain(..bytes);
        if self.text.is_empty() {
            self.text.shrink_to(QUEUE_BYTES_MAX);
        }
    }
}

impl Output {
    pub(super) fn new(
        file: OwnedFd,
        sink_kind: SinkKind,
        loss: impl Fn(u64) -> String + Send + Sync + 'static,
    ) -> io::Result<Output> {
        let at_once = NonBlockingWrite::find(&file);
        let shared = Arc::new(Shared {
            is_journal: matches!(sink_kind, SinkKind::Journal),
            file,
            at_once,
            loss: Box::new(loss),
            queue: Mutex::new(Queue { bytes_max: QUEUE_BYTES_MAX, ..Queue::default() }),
            called: Condvar::new(),
            settled: Condvar::new(),
        });
        let thread = std::thread::Builder::new().name("log".to_owned()).stack_size(STACK_BYTES);
        let own = Arc::clone(&shared);
        thread.spawn(move || own.run(sink_kind))?;
        Ok(Output(shared))
    }

    /// Sets the maximum total size of the queued lines.
    pub(super) fn with_queue_bytes(self, bytes: usize) -> Output {
        self.0.queue().bytes_max = bytes;
        self
    }

    /// The number of lines that have been dropped.
    pub(super) fn all_lost(&self) -> u64 {
        self.0.queue().all_lost
    }

    /// Writes a line, now or later.
    pub(super) fn write(&self, line: &str) {
        self.take(line, false);
    }

    /// Writes the final line. Lines that other threads log afterwards are discarded.
    pub(super) fn write_last(&self, line: &str) {
        self.take(line, true);
    }

    fn take(&self, line: &str, is_last: bool) {
        let shared = &*self.0;
        let marked = shared.is_journal.then(|| journal::with_priority(line));
        let line = marked.as_deref().unwrap_or(line).as_bytes();
        let mut queue = shared.queue();
        if queue.has_last_line {
            return;
        }
        queue.has_last_line = is_last;
        if queue.is_busy {
            queue.push(line);
            if queue.is_resting && DELAYED_BYTES_MAX <= queue.text.len() {
                queue.is_resting = false;
                shared.called.notify_one();
            }
            return;
        }
        match shared.at_once.as_ref().map_or(0, |way| way.write(&shared.file, line)) {
            0 => queue.push(line),
            written if written == line.len() => return,
            written => queue.rest = line[written..].to_vec(),
        }
        queue.is_busy = true;
        drop(queue);
        shared.called.notify_one();
    }

    /// Prepares for process exit: enlarges the pipe to fit the queued lines, and retries a failed write immediately.
    pub(super) fn hurry(&self) {
        let mut queue = self.0.queue();
        if queue.is_busy {
            // This fails for anything but a pipe.
            if rustix::pipe::fcntl_setpipe_size(&self.0.file, LAST_PIPE_BYTES).is_ok() {
                queue.limit(LAST_BYTES);
            }
            (queue.is_urgent, queue.is_failing, queue.is_resting) = (true, false, false);
            self.0.called.notify_one();
        }
    }

    /// Waits until everything is written, the output fails, or the timeout `timeout` expires.
    pub(super) fn settle(&self, timeout: Duration) {
        let mut queue = self.0.queue();
        queue.waiting += 1;
        let waits = |queue: &mut Queue| queue.is_busy && !queue.is_failing;
        let waited = self.0.settled.wait_timeout_while(queue, timeout, waits);
        waited.unwrap_or_else(PoisonError::into_inner).0.waiting -= 1;
    }

    /// A non-blocking descriptor for the same file, if there is one.
    pub(super) fn reopened(&self) -> Option<&OwnedFd> {
        match &self.0.at_once {
            Some(NonBlockingWrite::Reopened(file)) => Some(file),
            _ => None,
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.0.queue().is_closed = true;
        self.0.called.notify_one();
    }
}

impl NonBlockingWrite {
    fn find(file: &OwnedFd) -> Option<NonBlockingWrite> {
        match FileType::from_raw_mode(rustix::fs::fstat(file).ok()?.st_mode) {
            FileType::Socket => Some(NonBlockingWrite::Socket),
            FileType::Fifo | FileType::CharacterDevice => {
                let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file));
                let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::APPEND | OFlags::CLOEXEC | OFlags::NOCTTY;
                // This fails without /proc, or if another user opened the file. The writer thread then writes
                // everything.
                rustix::fs::open(path, flags, Mode::empty()).ok().map(NonBlockingWrite::Reopened)
            }
            _ => None,
        }
    }

    /// How many bytes could be written.
    fn write(&self, file: &OwnedFd, bytes: &[u8]) -> usize {
        let written = match self {
            NonBlockingWrite::Reopened(file) => rustix::io::write(file, bytes),
            NonBlockingWrite::Socket => rustix::net::send(file, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL),
        };
        // If the error persists, the writer thread will encounter it too.
        written.unwrap_or(0)
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut sink_kind: SinkKind) {
        let mut queue = self.queue();
        let mut written = None;
        loop {
            let mut batch = std::mem::take(&mut queue.rest);
            let lost = std::mem::take(&mut queue.lost);
            if 0 < lost {
                batch.extend((self.loss)(lost).bytes());
            }
            queue.fill(&mut batch);
            if batch.is_empty() {
                (queue.is_busy, queue.is_urgent) = (false, false);
                self.wake_waiters(&queue);
                if queue.is_closed {
                    return;
                }
                let idle = |queue: &mut Queue| !queue.is_busy && !queue.is_closed;
                queue = self.called.wait_while(queue, idle).unwrap_or_else(PoisonError::into_inner);
                if self.at_once.is_none() && written.is_some_and(|written: Instant| written.elapsed() < BURST_INTERVAL)
                {
                    queue = self.rest(queue);
                }
                continue;
            }
            drop(queue);
            let file = match &mut sink_kind {
                SinkKind::Rotated(rotor) => rotor.file_for(batch.len()),
                SinkKind::Plain | SinkKind::Journal => self.file.as_fd(),
            };
            if !self.write_all(file, &batch) {
                return;
            }
            written = Some(Instant::now());
            queue = self.queue();
            queue.is_failing = false;
        }
    }

    fn rest<'a>(&self, mut queue: MutexGuard<'a, Queue>) -> MutexGuard<'a, Queue> {
        queue.is_resting = !queue.is_urgent;
        let rests = |queue: &mut Queue| queue.is_resting && !queue.is_closed;
        let rested = self.called.wait_timeout_while(queue, BATCH_DELAY, rests);
        let (mut queue, _) = rested.unwrap_or_else(PoisonError::into_inner);
        queue.is_resting = false;
        queue
    }

    fn wake_waiters(&self, queue: &Queue) {
        if 0 < queue.waiting {
            self.settled.notify_all();
        }
    }

    /// Writes all bytes, with retries. Returns false if it gives up because the output is failing and has been closed.
    fn write_all(&self, file: BorrowedFd<'_>, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let pause = match rustix::io::write(file, bytes) {
                Ok(written) if 0 < written => {
                    bytes = &bytes[written..];
                    continue;
                }
                Err(Errno::INTR) => continue,
                Err(Errno::AGAIN) => RETRY_FULL,
                _ => RETRY,
            };
            let mut queue = self.queue();
            if pause == RETRY {
                queue.is_failing = true;
                self.wake_waiters(&queue);
            }
            let is_not_urgent = |queue: &mut Queue| !queue.is_urgent;
            let (mut queue, _) =
                self.called.wait_timeout_while(queue, pause, is_not_urgent).unwrap_or_else(PoisonError::into_inner);
            queue.is_urgent = false;
            if queue.is_closed && queue.is_failing {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
