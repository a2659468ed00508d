//! Decides whether a task is stuck. The logic is pure: it takes periodic samples and returns a verdict.
//!
//! A task is stuck if it has work but has made no progress for [`WatchdogTimeouts::silence`]. There are two exceptions:
//!
//! - The disk is not responding. A restart would not help, so there is no time limit.
//! - A thread is computing (for example, applying an entry that covers a million keys), or a checkpoint is being
//!   written. The limit is then [`WatchdogTimeouts::toil`].
//!
//! Only time that was covered by samples counts, so a process that was suspended is not considered stuck.

use std::time::Duration;

/// The timeouts of the watchdog.
#[derive(Clone, Copy, Debug)]
pub struct WatchdogTimeouts {
    /// How long a task may make no progress without a known reason.
    pub silence: Duration,
    /// How long a task may make no progress before the watchdog probes the disk.
    pub doubt: Duration,
    /// How long a single piece of long-running work may take.
    pub toil: Duration,
}

/// The production timeouts.
pub const WATCHDOG_TIMEOUTS: WatchdogTimeouts = WatchdogTimeouts {
    silence: Duration::from_secs(30),
    doubt: Duration::from_secs(10),
    toil: Duration::from_secs(600),
};

/// The state of a thread that is in the middle of polling a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Thread {
    /// It is running on a CPU, or is runnable.
    Computes,
    /// It waits for something else in this process.
    Sleeps,
    /// It is blocked on disk I/O in the kernel.
    WaitsForDisk,
}

/// One sample of a task.
#[derive(Clone, Copy, Debug)]
pub struct TaskSample {
    /// Whether it has been polled since the last sample, or has no work.
    pub is_well: bool,
    /// The state of its thread, if the same poll has been running since the last sample.
    pub thread: Option<Thread>,
}

/// The verdict on all tasks of a member.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing is wrong.
    Well,
    /// A task is making no progress, possibly because of the disk.
    Doubtful,
    /// The task with this index is stuck.
    Stuck(usize),
}

/// How long one task has made no progress, without a known reason and because of long-running work.
#[derive(Clone, Copy, Default)]
struct Record {
    silent: Duration,
    toiling: Duration,
}

/// The state accumulated from earlier samples.
pub struct StuckDetector {
    timeouts: WatchdogTimeouts,
    records: Vec<Record>,
}

impl StuckDetector {
    pub fn new(timeouts: WatchdogTimeouts, tasks: usize) -> StuckDetector {
        StuckDetector { timeouts, records: vec![Record::default(); tasks] }
    }

    /// Evaluates samples taken `elapsed` after the previous ones. `is_checkpointing` means that other long-running work is in
    /// progress, which tasks may be waiting for.
    pub fn check(
        &mut self,
        elapsed: Duration,
        samples: &[TaskSample],
        is_checkpointing: bool,
        disk_answers: bool,
    ) -> Verdict {
        let somebody = |what| samples.iter().any(|sample| !sample.is_well && sample.thread == Some(what));
        let disk_answers = disk_answers && !somebody(Thread::WaitsForDisk);
        let is_checkpointing = is_checkpointing || somebody(Thread::Computes);
        for (record, sample) in self.records.iter_mut().zip(samples) {
            if sample.is_well {
                *record = Record::default();
            } else if is_checkpointing {
                record.toiling += elapsed;
            } else if disk_answers {
                record.silent += elapsed;
            }
        }
        let WatchdogTimeouts { silence, doubt, toil } = self.timeouts;
        let stuck = self.records.iter().position(|record| silence <= record.silent || toil <= record.toiling);
        match stuck {
            Some(task) => Verdict::Stuck(task),
            None if self.records.iter().any(|record| doubt <= record.silent) => Verdict::Doubtful,
            None => Verdict::Well,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const WELL: TaskSample = TaskSample { is_well: true, thread: None };
    /// A task that has work but is not being polled.
    const WAITS: TaskSample = TaskSample { is_well: false, thread: None };

    fn in_turn(thread: Thread) -> TaskSample {
        TaskSample { is_well: false, thread: Some(thread) }
    }

    /// The number of samples, one per second, after which the second of two tasks is declared stuck. `None` if that
    /// does not happen within a day.
    fn stuck_after(first: TaskSample, second: TaskSample, is_checkpointing: bool, disk_answers: bool) -> Option<u64> {
        let mut detector = StuckDetector::new(WATCHDOG_TIMEOUTS, 2);
        (1..86_400).find(|_| match detector.check(SECOND, &[first, second], is_checkpointing, disk_answers) {
            Verdict::Stuck(task) => {
                assert_eq!(task, 1);
                true
            }
            _ => false,
        })
    }

    #[test]
    fn without_a_reason_nobody_is_silent_for_long() {
        assert_eq!(stuck_after(WELL, WELL, false, true), None);
        assert_eq!(stuck_after(WELL, WAITS, false, true), Some(30));
        assert_eq!(stuck_after(WELL, in_turn(Thread::Sleeps), false, true), Some(30));
    }

    #[test]
    fn long_work_may_take_minutes_and_others_may_wait_for_it() {
        assert_eq!(stuck_after(WELL, in_turn(Thread::Computes), false, true), Some(600));
        assert_eq!(stuck_after(WELL, WAITS, true, true), Some(600));
        let mut detector = StuckDetector::new(WATCHDOG_TIMEOUTS, 2);
        for _ in 0..599 {
            assert_eq!(detector.check(SECOND, &[in_turn(Thread::Computes), WAITS], false, true), Verdict::Well);
        }
    }

    #[test]
    fn who_waits_for_the_disk_is_not_stuck() {
        assert_eq!(stuck_after(WELL, WAITS, false, false), None);
        assert_eq!(stuck_after(WELL, in_turn(Thread::Sleeps), false, false), None);
        assert_eq!(stuck_after(WELL, in_turn(Thread::WaitsForDisk), false, true), None);
    }

    #[test]
    fn a_sign_of_life_ends_all_doubt() {
        let mut detector = StuckDetector::new(WATCHDOG_TIMEOUTS, 1);
        let mut verdicts = (0..29).map(|_| detector.check(SECOND, &[WAITS], false, true));
        assert!(verdicts.by_ref().take(9).all(|verdict| verdict == Verdict::Well));
        assert!(verdicts.all(|verdict| verdict == Verdict::Doubtful));
        assert_eq!(detector.check(SECOND, &[WELL], false, true), Verdict::Well);
        assert_eq!(detector.check(SECOND, &[WAITS], false, true), Verdict::Well);
    }
}
