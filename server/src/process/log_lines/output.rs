//! One place that the log goes to. It may stop taking lines at any time, and who logs does not wait for it.
//!
//! - Where a write can be refused instead of blocking (pipes, sockets, terminals) the line is written by who logs:
//!   after a crash the last one is there. What is refused, and every line for a file, waits for a thread of its own.
//! - At most [`QUEUE_BYTES_MAX`] wait. Then the oldest lines go, for the newest tell how it ended, and a line in their
//!   place says how many they were.
//! - What fails (a full disk, a closed pipe) is tried again every [`RETRY`].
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
use super::rotation::Rotor;

/// Bytes of the lines that wait.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Bytes that the thread writes at once, unless a single line has more.
const BATCH_BYTES: usize = 64 << 10;
/// At the end a pipe is made as large as the system lets everybody make it, and so much of the queue fits in: it outlives the
/// process.
const LAST_PIPE_BYTES: usize = 1 << 20;
const LAST_BYTES: usize = 768 << 10;
const RETRY: Duration = Duration::from_secs(1);
/// The same for a pipe that refuses instead of blocking, for whoever made it wanted so.
const RETRY_FULL: Duration = Duration::from_millis(10);
/// To wake a thread costs more than to write a line. When lines for a file come within [`OFTEN`], the thread rests before it
/// writes, unless so many bytes wait.
const REST: Duration = Duration::from_millis(20);
const REST_BYTES: usize = QUEUE_BYTES_MAX / 8;
const OFTEN: Duration = Duration::from_millis(100);
/// The thread calls one function.
const STACK_BYTES: usize = 128 << 10;

/// One destination of the log, with the lines that wait for it.
pub(super) struct Output(Arc<Shared>);

/// What is special about a destination.
pub(super) enum Manner {
    Plain,
    /// Each line begins with its priority.
    Journal,
    /// This has the file that is written to.
    Rotated(Rotor),
}

struct Shared {
    is_journal: bool,
    file: OwnedFd,
    at_once: Option<AtOnce>,
    /// A line that says that so many were lost.
    loss: Box<dyn Fn(u64) -> String + Send + Sync>,
    queue: Mutex<Queue>,
    /// For the thread: there is work, or haste.
    called: Condvar,
    /// For who waits for the thread.
    settled: Condvar,
}

/// How to write without waiting.
enum AtOnce {
    /// By another way to the same file: it alone does not block, whoever else has the file.
    Reopened(OwnedFd),
    Socket,
}

#[derive(Default)]
struct Queue {
    /// What is left of a line of which a part was written.
    rest: Vec<u8>,
    lines: VecDeque<Box<[u8]>>,
    /// Of `lines`.
    bytes: usize,
    /// Lines that had to go, older than `lines`.
    lost: u64,
    /// The thread writes, or was called.
    is_busy: bool,
    /// It lets lines gather.
    is_resting: bool,
    /// The last attempt failed.
    is_failing: bool,
    /// The next attempt is due.
    is_urgent: bool,
    /// Who waits for the thread.
    waiting: usize,
    /// It takes no more lines.
    has_last_line: bool,
    is_closed: bool,
}

impl Queue {
    fn push(&mut self, line: &[u8]) {
        self.bytes += line.len();
        self.lines.push_back(line.into());
        self.limit(QUEUE_BYTES_MAX);
    }

    /// Lets the oldest lines go until the others have no more than `bytes`.
    fn limit(&mut self, bytes: usize) {
        while bytes < self.bytes && 1 < self.lines.len() {
            let oldest = self.lines.pop_front().expect("not empty");
            self.bytes -= oldest.len();
            self.lost += 1;
        }
    }
}

impl Output {
    pub(super) fn new(
        file: OwnedFd,
        manner: Manner,
        loss: impl Fn(u64) -> String + Send + Sync + 'static,
    ) -> io::Result<Output> {
        let at_once = AtOnce::find(&file);
        let shared = Arc::new(Shared {
            is_journal: matches!(manner, Manner::Journal),
            file,
            at_once,
            loss: Box::new(loss),
            queue: Mutex::default(),
            called: Condvar::new(),
            settled: Condvar::new(),
        });
        let thread = std::thread::Builder::new().name("log".to_owned()).stack_size(STACK_BYTES);
        let own = Arc::clone(&shared);
        thread.spawn(move || own.run(manner))?;
        Ok(Output(shared))
    }

    /// Writes a line, now or later.
    pub(super) fn write(&self, line: &str) {
        self.take(line, false);
    }

    /// Writes a line that stays the last, whatever other threads still have to say.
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
            if queue.is_resting && REST_BYTES <= queue.bytes {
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

    /// The process may end soon. What waits for a reader gets room in the pipe, what failed is tried again now.
    pub(super) fn hurry(&self) {
        let mut queue = self.0.queue();
        if queue.is_busy {
            // Nothing else can be enlarged.
            if rustix::pipe::fcntl_setpipe_size(&self.0.file, LAST_PIPE_BYTES).is_ok() {
                queue.limit(LAST_BYTES);
            }
            (queue.is_urgent, queue.is_failing, queue.is_resting) = (true, false, false);
            self.0.called.notify_one();
        }
    }

    /// Waits until everything is written or the output fails, but not for long.
    pub(super) fn settle(&self, patience: Duration) {
        let mut queue = self.0.queue();
        queue.waiting += 1;
        let waits = |queue: &mut Queue| queue.is_busy && !queue.is_failing;
        let waited = self.0.settled.wait_timeout_while(queue, patience, waits);
        waited.unwrap_or_else(PoisonError::into_inner).0.waiting -= 1;
    }

    /// Another way to the same file that never blocks.
    pub(super) fn reopened(&self) -> Option<&OwnedFd> {
        match &self.0.at_once {
            Some(AtOnce::Reopened(file)) => Some(file),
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

impl AtOnce {
    fn find(file: &OwnedFd) -> Option<AtOnce> {
        match FileType::from_raw_mode(rustix::fs::fstat(file).ok()?.st_mode) {
            FileType::Socket => Some(AtOnce::Socket),
            FileType::Fifo | FileType::CharacterDevice => {
                let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file));
                let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::APPEND | OFlags::CLOEXEC | OFlags::NOCTTY;
                // Without /proc, or as another user than who opened it, the thread writes everything.
                rustix::fs::open(path, flags, Mode::empty()).ok().map(AtOnce::Reopened)
            }
            _ => None,
        }
    }

    /// How many bytes could be written.
    fn write(&self, file: &OwnedFd, bytes: &[u8]) -> usize {
        let written = match self {
            AtOnce::Reopened(file) => rustix::io::write(file, bytes),
            AtOnce::Socket => rustix::net::send(file, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL),
        };
        // The thread meets the same error, if it lasts.
        written.unwrap_or(0)
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut manner: Manner) {
        let mut queue = self.queue();
        let mut written = None;
        loop {
            let mut batch = std::mem::take(&mut queue.rest);
            let lost = std::mem::take(&mut queue.lost);
            let mut lines = Vec::new();
            let mut bytes = batch.len();
            while let Some(line) = queue.lines.pop_front_if(|line| bytes == 0 || bytes + line.len() <= BATCH_BYTES) {
                queue.bytes -= line.len();
                bytes += line.len();
                lines.push(line);
            }
            if bytes == 0 && lost == 0 {
                (queue.is_busy, queue.is_urgent) = (false, false);
                self.tell(&queue);
                if queue.is_closed {
                    return;
                }
                let idle = |queue: &mut Queue| !queue.is_busy && !queue.is_closed;
                queue = self.called.wait_while(queue, idle).unwrap_or_else(PoisonError::into_inner);
                if self.at_once.is_none() && written.is_some_and(|written: Instant| written.elapsed() < OFTEN) {
                    queue = self.rest(queue);
                }
                continue;
            }
            drop(queue);
            if 0 < lost {
                batch.extend((self.loss)(lost).bytes());
            }
            lines.iter().for_each(|line| batch.extend(line));
            let file = match &mut manner {
                Manner::Rotated(rotor) => rotor.file_for(batch.len()),
                Manner::Plain | Manner::Journal => self.file.as_fd(),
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
        let rested = self.called.wait_timeout_while(queue, REST, rests);
        let (mut queue, _) = rested.unwrap_or_else(PoisonError::into_inner);
        queue.is_resting = false;
        queue
    }

    fn tell(&self, queue: &Queue) {
        if 0 < queue.waiting {
            self.settled.notify_all();
        }
    }

    /// False when that is given up.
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
                self.tell(&queue);
            }
            let patient = |queue: &mut Queue| !queue.is_urgent;
            let (mut queue, _) =
                self.called.wait_timeout_while(queue, pause, patient).unwrap_or_else(PoisonError::into_inner);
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
