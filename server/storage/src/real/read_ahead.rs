//! Asks the kernel to load ranges of files into the page cache, without waiting for the data.
//!
//! A disk serves scattered reads several times faster if hundreds are in flight than if each thread of the pool waits for
//! one. Submitting them blocks when the device's queue is full, so one thread of the pool does that for all files.

// This module implements `Disk`, which all other code must use instead of `std::fs`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::VecDeque;
use std::fs;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::pool::{Job, Pieces, Pool, QueueEnd};

/// The maximum number of waiting ranges. Further ones are ignored, which only makes their reads slower.
const QUEUED_MAX: usize = 4_096;
/// The number of ranges to submit before yielding to the pool's other jobs.
const RANGES_PER_TURN: usize = 64;

#[derive(Default)]
pub(super) struct ReadAhead(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    /// The references are weak, so that the queue keeps no file open.
    ranges: VecDeque<(Weak<fs::File>, Range<u64>)>,
    is_running: bool,
}

impl ReadAhead {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(self: &Arc<Self>, pool: &Pool, file: &Arc<fs::File>, range: Range<u64>) {
        let mut queue = self.queue();
        // To the kernel, an empty range means the rest of the file.
        if range.is_empty() || QUEUED_MAX <= queue.ranges.len() {
            return;
        }
        queue.ranges.push_back((Arc::downgrade(file), range));
        if !std::mem::replace(&mut queue.is_running, true) {
            drop(queue);
            pool.submit(QueueEnd::Back, Job::Pieces(self.clone()));
        }
    }

    fn next(&self) -> Option<(Weak<fs::File>, Range<u64>)> {
        let mut queue = self.queue();
        queue.is_running = !queue.ranges.is_empty();
        queue.ranges.pop_front()
    }
}

impl Pieces for ReadAhead {
    fn may_be_shared(&self) -> bool {
        false
    }

    fn go_on(&self) -> bool {
        for _ in 0..RANGES_PER_TURN {
            let Some((file, range)) = self.next() else { return false };
            if let Some(file) = file.upgrade() {
                will_need(&file, range);
            }
        }
        true
    }
}

#[cfg(target_os = "linux")]
fn will_need(file: &fs::File, range: Range<u64>) {
    let len = std::num::NonZeroU64::new(range.end - range.start);
    // The read itself reports any error.
    let _ = rustix::fs::fadvise(file, range.start, len, rustix::fs::Advice::WillNeed);
}

#[cfg(not(target_os = "linux"))]
fn will_need(_: &fs::File, _: Range<u64>) {}
