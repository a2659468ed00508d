//! Whether a task is stuck. Pure: what was seen at each look goes in, a verdict comes out.
//!
//! A task is stuck when it has work and nothing has come of that for [`Patience::silence`], and there is no good reason:
//!
//! - The disk does not answer: a restart would not mend it. That may last.
//! - A thread computes (an entry over a million keys), or a checkpoint is being written: [`Patience::toil`].
//!
//! Time counts only as far as somebody looked: a process that was paused has not been silent meanwhile.

use std::time::Duration;

/// How long things may take.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Without progress or a reason.
    pub silence: Duration,
    /// The same; from here on the disk is asked.
    pub doubt: Duration,
    /// A single piece of work.
    pub toil: Duration,
}

/// In production.
pub const PATIENCE: Patience =
    Patience { silence: Duration::from_secs(30), doubt: Duration::from_secs(10), toil: Duration::from_secs(600) };

/// What the thread of a task does in the middle of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Thread {
    /// It uses the processor, or would if it could.
    Computes,
    /// It waits for something else in this process.
    Sleeps,
    /// The kernel has it wait for a disk.
    WaitsForDisk,
}

/// What is seen of a task.
#[derive(Clone, Copy, Debug)]
pub struct Sight {
    /// It was run since the last look, or has nothing to do.
    pub is_well: bool,
    /// In the middle of a turn that has not ended since the last look.
    pub thread: Option<Thread>,
}

/// The judgement of all of a member's tasks.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing is wrong.
    Well,
    /// Somebody makes no progress; it may be the disk.
    Doubtful,
    /// This task makes no progress, and will not.
    Stuck(usize),
}

/// Of one task: for how long it has made no progress, without and with a reason.
#[derive(Clone, Copy, Default)]
struct Record {
    silent: Duration,
    toiling: Duration,
}

/// What earlier looks showed, against which the next one is judged.
pub struct Judge {
    patience: Patience,
    records: Vec<Record>,
}

impl Judge {
    pub fn new(patience: Patience, tasks: usize) -> Judge {
        Judge { patience, records: vec![Record::default(); tasks] }
    }

    /// A look, `elapsed` after the last one. `is_toil`: something else is under way that tasks may wait for.
    pub fn look(&mut self, elapsed: Duration, sights: &[Sight], is_toil: bool, disk_answers: bool) -> Verdict {
        let somebody = |what| sights.iter().any(|sight| !sight.is_well && sight.thread == Some(what));
        let disk_answers = disk_answers && !somebody(Thread::WaitsForDisk);
        let is_toil = is_toil || somebody(Thread::Computes);
        for (record, sight) in self.records.iter_mut().zip(sights) {
            if sight.is_well {
                *record = Record::default();
            } else if is_toil {
                record.toiling += elapsed;
            } else if disk_answers {
                record.silent += elapsed;
            }
        }
        let Patience { silence, doubt, toil } = self.patience;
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
    const WELL: Sight = Sight { is_well: true, thread: None };
    /// It has work, and nobody runs it.
    const WAITS: Sight = Sight { is_well: false, thread: None };

    fn in_turn(thread: Thread) -> Sight {
        Sight { is_well: false, thread: Some(thread) }
    }

    /// After how many looks, one a second, the second of two tasks is called stuck. None: not within a day.
    fn stuck_after(first: Sight, second: Sight, is_toil: bool, disk_answers: bool) -> Option<u64> {
        let mut judge = Judge::new(PATIENCE, 2);
        (1..86_400).find(|_| match judge.look(SECOND, &[first, second], is_toil, disk_answers) {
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
        let mut judge = Judge::new(PATIENCE, 2);
        for _ in 0..599 {
            assert_eq!(judge.look(SECOND, &[in_turn(Thread::Computes), WAITS], false, true), Verdict::Well);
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
        let mut judge = Judge::new(PATIENCE, 1);
        let mut verdicts = (0..29).map(|_| judge.look(SECOND, &[WAITS], false, true));
        assert!(verdicts.by_ref().take(9).all(|verdict| verdict == Verdict::Well));
        assert!(verdicts.all(|verdict| verdict == Verdict::Doubtful));
        assert_eq!(judge.look(SECOND, &[WELL], false, true), Verdict::Well);
        assert_eq!(judge.look(SECOND, &[WAITS], false, true), Verdict::Well);
    }
}
