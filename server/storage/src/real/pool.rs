//! A thread pool for blocking disk operations.
//!
//! A job with many reads runs in time slices and yields to the next job after each. A range request for thousands of
//! values and a read of one value therefore get equal shares of the disk. If no other job is waiting, all threads work
//! on the same job. Jobs that block the whole member go to the front of the queue.
//!
//! The queue has no explicit limit. Its length is bounded by the number of callers, each of which waits for its own
//! job.

// This module implements `Disk` and needs real threads. All other code spawns tasks.
#![allow(clippy::disallowed_methods)]

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use std::{io, thread};

/// The disk counts as stalled if it has finished none of the waiting jobs for this long.
const STALL_MICROS: u64 = 20_000;

/// The end of the queue at which a job is inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueueEnd {
    /// Ahead of all other jobs.
    Front,
    /// After all other jobs.
    Back,
}

/// A unit of work for the pool.
pub(super) enum Job {
    /// A job that runs to completion.
    Once(Box<dyn FnOnce() + Send>),
    /// A job that runs in time slices.
    Pieces(Arc<dyn Pieces>),
}

/// A job that several threads can work on concurrently.
pub(super) trait Pieces: Send + Sync {
    /// Returns whether there is work for other threads in addition to the one that is about to run the job.
    fn may_be_shared(&self) -> bool;
    /// Runs one time slice. Returns whether work remains.
    fn go_on(&self) -> bool;
}

/// The thread pool. Its threads exit when it has been dropped and the queue is empty.
pub(super) struct Pool(Arc<Queue>);

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    idle: Condvar,
    waits: DiskWaits,
}

/// Detects a disk that has stopped responding.
struct DiskWaits {
    /// The number of running jobs that may be waiting for the disk.
    count: AtomicUsize,
    created: Instant,
    /// The last time at which a wait ended or the first of them began, in microseconds after `created`.
    progress_at: AtomicU64,
}

impl Default for DiskWaits {
    fn default() -> DiskWaits {
        DiskWaits { count: 0.into(), created: Instant::now(), progress_at: 0.into() }
    }
}

impl DiskWaits {
    fn now(&self) -> u64 {
        self.created.elapsed().as_micros() as u64
    }

    fn begin(&self) -> DiskWait<'_> {
        if self.count.fetch_add(1, Relaxed) == 0 {
            self.progress_at.store(self.now(), Relaxed);
        }
        DiskWait(self)
    }

    fn is_stalled(&self) -> bool {
        0 < self.count.load(Relaxed) && self.progress_at.load(Relaxed) + STALL_MICROS < self.now()
    }
}

/// Counts a job as waiting for the disk until it is dropped.
pub(super) struct DiskWait<'a>(&'a DiskWaits);

impl Drop for DiskWait<'_> {
    fn drop(&mut self) {
        self.0.progress_at.store(self.0.now(), Relaxed);
        self.0.count.fetch_sub(1, Relaxed);
    }
}

#[derive(Default)]
struct State {
    jobs: VecDeque<(QueueEnd, Job)>,
    /// The number of threads that are running a job.
    busy: usize,
    closed: bool,
}

impl State {
    fn is_idle(&self) -> bool {
        self.busy == 0 && self.jobs.is_empty()
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, place: QueueEnd, job: Job) {
        let mut state = self.lock();
        match place {
            QueueEnd::Front => state.jobs.push_front((place, job)),
            QueueEnd::Back => state.jobs.push_back((place, job)),
        }
        drop(state);
        self.filled.notify_one();
    }

    fn work(&self) {
        let mut state = self.lock();
        loop {
            let Some((place, job)) = state.jobs.pop_front() else {
                if state.closed {
                    return;
                }
                state = self.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            state.busy += 1;
            drop(state);
            self.turn(place, job);
            state = self.lock();
            state.busy -= 1;
            if state.is_idle() {
                self.idle.notify_all();
            }
        }
    }

    /// Runs one job or time slice. The lock must not be held, because dropping the last job can drop the disk and this
    /// pool.
    fn turn(&self, place: QueueEnd, job: Job) {
        match job {
            Job::Once(work) => {
                let _waiting = self.waits.begin();
                work();
            }
            Job::Pieces(work) => {
                let shared = work.may_be_shared();
                if shared {
                    self.put(place, Job::Pieces(Arc::clone(&work)));
                }
                if work.go_on() && !shared {
                    self.put(place, Job::Pieces(work));
                }
            }
        }
    }
}

impl Pool {
    /// Starts a pool with this number of threads.
    pub fn start(threads: usize) -> io::Result<Pool> {
        let pool = Pool(Arc::default());
        for _ in 0..threads {
            let queue = Arc::clone(&pool.0);
            thread::Builder::new().name("disk-wait".to_owned()).spawn(move || queue.work())?;
        }
        Ok(pool)
    }

    /// Queues a job.
    pub fn submit(&self, place: QueueEnd, job: Job) {
        self.0.put(place, job);
    }

    /// Marks a time slice as waiting for the disk. A job that runs to completion always counts as waiting.
    pub fn wait_for_disk(&self) -> DiskWait<'_> {
        self.0.waits.begin()
    }

    /// Returns whether jobs are waiting for the disk, and none of them has finished recently.
    pub fn is_stalled(&self) -> bool {
        self.0.waits.is_stalled()
    }

    /// Waits until nothing is left to do.
    pub fn settle(&self) {
        let mut state = self.0.lock();
        while !state.is_idle() {
            state = self.0.idle.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.filled.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_stalled_only_while_a_wait_lasts_long() {
        let waits = DiskWaits::default();
        let pause = std::time::Duration::from_micros(2 * STALL_MICROS);
        let wait = waits.begin();
        thread::sleep(pause);
        let later = waits.begin();
        assert!(waits.is_stalled());
        drop((wait, later));
        thread::sleep(pause);
        assert!(!waits.is_stalled());
    }
}
