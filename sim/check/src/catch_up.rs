//! Decides by how much the deadlines for the recovery move for a member whose disk limits how fast it catches up.
//!
//! With WAL segments of a few KiB and slow fsyncs, no server can store a minute of writes within those deadlines. Until a member
//! has caught up for the first time, it therefore earns the disk time of each segment that it begins. Time that the disk does not
//! explain earns nothing, so a stuck member gets no extension. Neither does a short catch-up, for which the usual deadlines suffice.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::MemberId;

/// A group commit that begins a WAL segment syncs the spare file, its header, the directory, the last trailer and the batch.
pub const FSYNCS_PER_SEGMENT: u32 = 5;
/// The usual deadlines leave so much disk time, so only the rest extends them.
const USUAL_DISK_TIME: Duration = Duration::from_secs(1);
/// No extension is longer than this, so a member that keeps starting over fails too.
pub const EXTENSION_MAX: Duration = Duration::from_secs(60);

/// The extensions that the members have earned since all faults ended.
#[derive(Clone, Debug)]
pub struct CatchUp {
    /// The longest time that a disk needs for one segment.
    per_segment: Duration,
    members: BTreeMap<MemberId, Progress>,
}

#[derive(Clone, Debug, Default)]
struct Progress {
    segments: u32,
    /// When the member was first seen with so many segments.
    since: Duration,
    disk_time: Duration,
    has_caught_up: bool,
}

impl Progress {
    fn extension(&self) -> Duration {
        self.disk_time.saturating_sub(USUAL_DISK_TIME).min(EXTENSION_MAX)
    }
}

impl CatchUp {
    /// Begins a recovery on disks where an fsync, with a change of a directory before it, takes at most this long.
    pub fn new(longest_operation: Duration) -> CatchUp {
        CatchUp { per_segment: FSYNCS_PER_SEGMENT * longest_operation, members: BTreeMap::new() }
    }

    /// Records whether the member lacks committed entries, and how many segments it has ever begun. Returns its extension.
    pub fn observe(&mut self, now: Duration, member: MemberId, is_behind: bool, segments: u32) -> Duration {
        let progress = self.members.entry(member).or_insert(Progress { segments, since: now, ..Progress::default() });
        progress.has_caught_up |= !is_behind;
        if progress.segments < segments && !progress.has_caught_up {
            let begun = segments - progress.segments;
            progress.disk_time += (begun * self.per_segment).min(now - progress.since);
            progress.segments = segments;
            progress.since = now;
        }
        progress.extension()
    }

    /// Whether the member's extension is final.
    pub fn has_caught_up(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|progress| progress.has_caught_up)
    }

    /// The longest extension of any member, by which a deadline for the whole cluster moves.
    pub fn longest(&self) -> Duration {
        self.members.values().map(Progress::extension).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The extension of a member that begins a segment at this interval for so many seconds, and is behind except at one moment.
    fn extension(interval_ms: u64, seconds: u64, caught_up_ms: Option<u64>) -> Duration {
        let mut catch_up = CatchUp::new(Duration::from_millis(40));
        for millis in (0..=seconds * 1_000).step_by(50) {
            let segments = 7 + (millis / interval_ms) as u32;
            catch_up.observe(Duration::from_millis(millis), MemberId(3), caught_up_ms != Some(millis), segments);
        }
        catch_up.longest()
    }

    #[test]
    fn only_the_disk_time_of_a_member_that_catches_up_extends_the_deadlines() {
        for (interval_ms, seconds, caught_up_ms, expected, why) in [
            (200, 20, None, 19, "its disk is the limit"),
            (10, 20, None, 19, "a fast disk earns no more than the time that has passed"),
            (200, 20, Some(1_050), 0, "it has caught up within the usual time"),
            (2_000, 20, None, 1, "it is ten times slower than its disk"),
            (u64::MAX, 20, None, 0, "it is stuck"),
            (200, 20, Some(5_050), 4, "it has caught up, and then stores new writes"),
            (200, 600, None, 60, "it never finishes"),
        ] {
            assert_eq!(extension(interval_ms, seconds, caught_up_ms), Duration::from_secs(expected), "{why}");
        }
    }
}
