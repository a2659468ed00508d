//! Tracks the writes that were passed to the WAL task, and measures how long they take.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_raft::ready::{Write, WriteSeq};
use tokio::sync::watch;

use crate::disk::log::size_bytes;

/// The pending writes are a backlog if they need more than this many group commits.
const GROUP_COMMITS_MAX: usize = 4;
/// A write that takes this long is a stall.
const STALL_MIN: Duration = Duration::from_secs(1);

/// A pending write whose duration is being measured.
#[derive(Clone, Copy)]
struct Sample {
    write: WriteSeq,
    since: Duration,
    /// A write that only delays messages needs no fsync, so it says nothing about the disk once it has completed.
    has_entries: bool,
}

/// The progress of the WAL task.
pub(super) struct PendingWrites {
    /// The newest durable write.
    pub persisted: watch::Receiver<WriteSeq>,
    /// The newest durable write that was reported to the core.
    reported: WriteSeq,
    /// The newest write that was passed to the WAL task.
    submitted: WriteSeq,
    sample: Option<Sample>,
    /// The duration of the last measured write, and when it ended.
    last: (Duration, Duration),
    /// The same for the last stall.
    last_stall: (Duration, Duration),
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
            sample: None,
            last: Default::default(),
            last_stall: Default::default(),
            sizes: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Records that a write is passed to the WAL task.
    pub(super) fn submit(&mut self, write: &Write, now: impl FnOnce() -> Duration) {
        let (write, bytes) = (write.seq, size_bytes(&write.entries));
        self.sizes.push_back((write, bytes));
        self.bytes += bytes;
        self.submitted = write;
        if self.sample.is_none() {
            self.begin_sample(now());
        }
    }

    /// Measures the newest write, if it is pending.
    fn begin_sample(&mut self, now: Duration) {
        let sample = Sample { write: self.submitted, since: now, has_entries: 0 < self.bytes };
        self.sample = (self.reported < self.submitted).then_some(sample);
    }

    /// Returns the newest durable write, unless it has been returned before.
    pub(super) fn take_completed(&mut self, now: impl FnOnce() -> Duration) -> Option<WriteSeq> {
        let write = Some(*self.persisted.borrow_and_update()).filter(|write| self.reported < *write)?;
        self.reported = write;
        while let Some((_, bytes)) = self.sizes.pop_front_if(|(pending, _)| *pending <= write) {
            self.bytes -= bytes;
        }
        if let Some(sample) = self.sample.filter(|sample| sample.write <= write) {
            let now = now();
            if sample.has_entries {
                self.last = (now.saturating_sub(sample.since), now);
                if STALL_MIN <= self.last.0 {
                    self.last_stall = self.last;
                }
            }
            self.begin_sample(now);
        }
        Some(write)
    }

    /// The bytes that can be added before the pending writes are a backlog, or `None` if they are one.
    pub(super) fn headroom(&self, group_commit_bytes: usize) -> Option<usize> {
        group_commit_bytes.saturating_mul(GROUP_COMMITS_MAX).checked_sub(self.bytes)
    }

    /// How long the measured write has been pending. Earlier ones may have completed meanwhile.
    pub(super) fn waited(&self, now: Duration) -> Duration {
        self.sample.map_or(Duration::ZERO, |sample| now.saturating_sub(sample.since))
    }

    /// How long a write takes, as far as those show that have ended within `recently`.
    pub(super) fn delay(&self, now: Duration, recently: Duration) -> Duration {
        self.waited(now).max(if_recent(self.last, now, recently))
    }

    /// The duration of the last stall, if it has ended within `recently`.
    pub(super) fn stall(&self, now: Duration, recently: Duration) -> Duration {
        if_recent(self.last_stall, now, recently)
    }
}

fn if_recent((duration, ended): (Duration, Duration), now: Duration, recently: Duration) -> Duration {
    if now.saturating_sub(ended) <= recently { duration } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use evenkeel_raft::{Entry, Index, Payload, Term};

    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    struct Disk {
        writes: PendingWrites,
        persisted: watch::Sender<WriteSeq>,
    }

    impl Disk {
        fn new() -> Disk {
            let persisted = watch::Sender::new(WriteSeq(0));
            Disk { writes: PendingWrites::new(persisted.subscribe()), persisted }
        }

        /// Completes a write of so many `entries`, which lasts for `time` in milliseconds.
        fn write(&mut self, entries: usize, time: &Range<u64>) {
            let seq = WriteSeq(self.persisted.borrow().0 + 1);
            let entries = vec![Entry { term: Term(1), index: Index(1), payload: Payload::Data([1].into()) }; entries];
            let write = Write { seq, hard_state: None, snapshot: None, entries, messages: Vec::new() };
            self.writes.submit(&write, || ms(time.start));
            self.persisted.send_replace(seq);
            assert_eq!(self.writes.take_completed(|| ms(time.end)), Some(seq));
        }
    }

    #[test]
    fn only_a_write_with_entries_measures_the_disk() {
        let mut disk = Disk::new();
        for (entries, time, delay) in [(1, 0..800, 800), (0, 800..801, 800), (1, 900..905, 5)] {
            disk.write(entries, &time);
            assert_eq!(disk.writes.delay(ms(time.end), ms(1_000)), ms(delay));
        }
    }

    #[test]
    fn a_stall_outlasts_the_fast_writes_after_it_for_a_limited_time() {
        let mut disk = Disk::new();
        for (time, stall) in [(0..900, 0), (1_000..4_000, 3_000), (8_000..8_005, 3_000), (9_000..9_005, 0)] {
            disk.write(1, &time);
            assert_eq!(disk.writes.stall(ms(time.end), ms(5_000)), ms(stall));
        }
    }
}
