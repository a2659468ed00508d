//! The schedule of automatic compaction. This is pure logic: the caller supplies the time and the revisions.
//!
//! The schedule matches etcd's. Periodic mode compacts to the revision that was current one retention period ago. It
//! does so once per retention period, or hourly if that is more often, and checks ten times per interval so that a
//! failure is retried soon. Revision mode compacts all but the newest revisions every five minutes.
//!
//! Clients can compact too. If a client has already compacted further, nothing is done until the next interval.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::CompactionRetention;

/// The maximum interval between compactions in periodic mode.
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The number of checks per interval.
const CHECKS_PER_INTERVAL: u32 = 10;
/// The minimum time between checks.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The maximum number of revision samples. Very long retention periods are sampled less precisely.
const NOTED_MAX: u32 = 10_000;

/// The sampled revisions and the time of the next compaction.
#[derive(Debug)]
pub struct Plan {
    keep: CompactionRetention,
    /// Samples, oldest first: each is the time at which this member first saw a revision as current, and that revision.
    noted: VecDeque<(Duration, i64)>,
    /// The time of the last compaction, or of startup.
    since: Duration,
    /// The revision of the last compaction.
    done: i64,
}

impl Plan {
    /// Starts a schedule at `now`, when the current revision is `newest`.
    pub fn new(keep: CompactionRetention, now: Duration, newest: i64) -> Plan {
        Plan { keep, noted: [(now, newest)].into(), since: now, done: 0 }
    }

    /// The time between two checks.
    pub fn pause(&self) -> Duration {
        let pause = match self.keep {
            CompactionRetention::Time(time) => (time.min(INTERVAL_MAX) / CHECKS_PER_INTERVAL).max(time / NOTED_MAX),
            CompactionRetention::Revisions { every, .. } => every,
        };
        pause.max(PAUSE_MIN)
    }

    /// Records that `newest` is the current revision at `now`.
    pub fn note(&mut self, now: Duration, newest: i64) {
        // If the revision has not changed, the earlier sample is sufficient.
        if self.noted.back().is_none_or(|(_, revision)| *revision < newest) {
            self.noted.push_back((now, newest));
        }
        let old = |at: Duration| match self.keep {
            CompactionRetention::Time(time) => at.saturating_add(time) <= now,
            CompactionRetention::Revisions { .. } => true,
        };
        while self.noted.get(1).is_some_and(|(at, _)| old(*at)) {
            self.noted.pop_front();
        }
    }

    /// Returns the revision to compact to, if a compaction is due. `compacted` is the current compact revision.
    pub fn due(&mut self, now: Duration, compacted: i64) -> Option<i64> {
        let (at, noted) = *self.noted.front()?;
        let (interval, revision) = match self.keep {
            CompactionRetention::Time(time) if at.saturating_add(time) <= now => (time.min(INTERVAL_MAX), noted),
            CompactionRetention::Time(_) => return None,
            CompactionRetention::Revisions { count, .. } => (Duration::ZERO, noted.saturating_sub(count)),
        };
        if revision <= 0 || revision == self.done || now < self.since.saturating_add(interval) {
            return None;
        }
        if revision <= compacted {
            self.done(now, revision);
            return None;
        }
        Some(revision)
    }

    /// Records that the store has been compacted to `revision`.
    pub fn done(&mut self, now: Duration, revision: i64) {
        (self.since, self.done) = (now, revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::REVISIONS_INTERVAL;

    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn revisions(count: i64) -> CompactionRetention {
        CompactionRetention::Revisions { count, every: REVISIONS_INTERVAL }
    }

    /// Models a member that commits one revision per second.
    struct Run {
        plan: Plan,
        now: Duration,
        compacted: i64,
    }

    impl Run {
        fn new(keep: CompactionRetention) -> Run {
            Run { plan: Plan::new(keep, at(0), 1), now: at(0), compacted: -1 }
        }

        fn look(&mut self) -> Option<i64> {
            self.now += self.plan.pause();
            self.plan.note(self.now, 1 + self.now.as_secs() as i64);
            self.plan.due(self.now, self.compacted)
        }

        /// Runs until `end`, and returns the time in seconds and the revision of each compaction.
        fn until(&mut self, end: u64) -> Vec<(u64, i64)> {
            let mut made = Vec::new();
            while self.now < at(end) {
                if let Some(revision) = self.look() {
                    self.plan.done(self.now, revision);
                    self.compacted = revision;
                    made.push((self.now.as_secs(), revision));
                }
            }
            made
        }
    }

    #[test]
    fn a_short_retention_is_also_the_interval() {
        let mut run = Run::new(CompactionRetention::Time(at(100)));
        assert_eq!(run.plan.pause(), at(10));
        assert_eq!(run.until(450), [(100, 1), (200, 101), (300, 201), (400, 301)]);
    }

    #[test]
    fn a_long_retention_is_kept_to_the_hour() {
        let day = 24 * HOUR;
        let mut run = Run::new(CompactionRetention::Time(at(day)));
        assert_eq!(run.plan.pause(), at(6 * MINUTE));
        let hours = (0..4).map(|hours| (day + hours * HOUR, 1 + (hours * HOUR) as i64));
        assert_eq!(run.until(day + 3 * HOUR), hours.collect::<Vec<_>>());
    }

    #[test]
    fn revisions_go_every_five_minutes_but_for_the_newest() {
        let made = Run::new(revisions(1_000)).until(30 * MINUTE);
        assert_eq!(made, [(1_200, 201), (1_500, 501), (1_800, 801)]);
    }

    #[test]
    fn who_leads_next_knows_as_much() {
        let mut old = Run::new(CompactionRetention::Time(at(100)));
        let mut new = Run::new(CompactionRetention::Time(at(100)));
        assert_eq!(old.until(250).last(), Some(&(200, 101)));
        // The new leader has been sampling as a follower for the same time.
        while new.now < at(250) {
            new.now += new.plan.pause();
            new.plan.note(new.now, 1 + new.now.as_secs() as i64);
        }
        new.compacted = old.compacted;
        assert_eq!(new.until(260), [(260, 161)]);
    }

    #[test]
    fn a_failure_is_tried_again_at_the_next_look() {
        let mut run = Run::new(CompactionRetention::Time(at(100)));
        assert_eq!(run.until(90), []);
        assert_eq!((run.look(), run.look()), (Some(1), Some(11)));
        assert_eq!(run.until(230), [(120, 21), (220, 121)]);
    }

    #[test]
    fn where_a_client_has_gone_further_nothing_is_asked() {
        for (keep, first) in [(CompactionRetention::Time(at(100)), (500, 401)), (revisions(50), (600, 551))] {
            let mut run = Run::new(keep);
            run.compacted = 400;
            assert_eq!(run.until(600).first(), Some(&first), "{keep:?}");
        }
    }

    #[test]
    fn what_does_not_change_is_compacted_once_and_noted_once() {
        let mut plan = Plan::new(CompactionRetention::Time(at(100)), at(0), 7);
        for second in (10..5_000).step_by(10) {
            plan.note(at(second), 7);
            let due = plan.due(at(second), -1);
            assert_eq!(due, (second == 100).then_some(7), "{second}");
            due.into_iter().for_each(|revision| plan.done(at(second), revision));
        }
        assert_eq!(plan.noted.len(), 1);
    }

    #[test]
    fn any_retention_has_bounded_notes_and_pauses() {
        for keep in [
            CompactionRetention::Time(Duration::from_nanos(1)),
            CompactionRetention::Time(Duration::MAX),
            revisions(i64::MAX),
        ] {
            let mut plan = Plan::new(keep, at(0), 1);
            let mut now = at(0);
            assert!(PAUSE_MIN <= plan.pause());
            for revision in 2..20_000 {
                now = now.saturating_add(plan.pause());
                plan.note(now, revision);
                let _ = plan.due(now, -1);
                assert!(plan.noted.len() <= NOTED_MAX as usize + 2, "{keep:?}");
            }
        }
    }
}
