//! Tracks a member whose state was made to diverge, from the injection of the fault until its repair.
//!
//! Until the member detects the divergence, it serves wrong data and nothing can prevent that. The responses of that
//! period are therefore *excused*: the checkers get them as unknown outcomes. The member's reports of its state are
//! withheld for as long as the state is wrong. Everything else is checked as usual, so a member that serves wrong data
//! after the detection, or that loads it again after the repair, fails the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_types::env::InjectedFault;

/// The maximum number of correct state hashes that are kept.
const HASHES_KEPT: usize = 1 << 16;

/// The injected faults of one run. At most one member has a wrong state at a time.
#[derive(Debug, Default)]
pub struct Divergence {
    /// The faults that wait for an occasion, by member number.
    armed: Vec<(u64, InjectedFault)>,
    /// The member whose state diverged most recently.
    member: Option<u64>,
    /// The index of that member's current state.
    index: u64,
    /// Whether that member's state is wrong now.
    is_wrong: bool,
    /// Whether that member's state was replaced, and the repair is not durable yet.
    is_repairing: bool,
    /// When the last excused period ended, which is `Duration::MAX` while it lasts.
    excused_until: Option<Duration>,
    /// The indexes and hashes of that member's wrong states, until its repair is durable.
    wrong: BTreeSet<(u64, u128)>,
    /// The other members' hashes since the first divergence, by index.
    right: BTreeMap<u64, u128>,
    /// All members whose state has diverged in this run.
    affected: BTreeSet<u64>,
    /// The members that have received a corrupt Raft snapshot.
    bad_snapshots: BTreeSet<u64>,
    /// The other members that have doubted their own state since the last injection.
    pub doubters: BTreeSet<u64>,
}

impl Divergence {
    /// Injects `fault` into the member at the next occasion.
    pub fn arm(&mut self, member: u64, fault: InjectedFault) {
        self.armed.push((member, fault));
    }

    /// Cancels the faults that have not been injected yet.
    pub fn disarm(&mut self) {
        self.armed.clear();
    }

    /// Returns whether the fault still waits for an occasion.
    pub fn is_armed(&self, member: u64, fault: InjectedFault) -> bool {
        self.armed.contains(&(member, fault))
    }

    /// Returns whether to inject the fault now, and records it if so.
    pub fn injects(&mut self, member: u64, fault: InjectedFault) -> bool {
        let Some(place) = self.armed.iter().position(|armed| *armed == (member, fault)) else { return false };
        self.armed.remove(place);
        if matches!(fault, InjectedFault::SnapshotInTransit | InjectedFault::SnapshotInMemory) {
            self.bad_snapshots.insert(member);
        } else {
            (self.member, self.is_wrong, self.excused_until) = (Some(member), true, Some(Duration::MAX));
            self.affected.insert(member);
            self.doubters.clear();
        }
        true
    }

    /// Returns whether the response to a request that was sent at `sent` may be wrong.
    pub fn excuses(&self, sent: Duration) -> bool {
        self.excused_until.is_some_and(|until| sent <= until)
    }

    /// Like [`Divergence::excuses`], for a request or a watch that this member serves from its own state.
    pub fn excuses_member(&self, member: u64, sent: Duration) -> bool {
        self.member == Some(member) && self.excuses(sent)
    }

    /// Returns whether the member's state has diverged at any time in this run.
    pub fn has_ever_diverged(&self, member: u64) -> bool {
        self.affected.contains(&member)
    }

    /// Returns whether the member is the one whose state diverged most recently.
    pub fn has_diverged(&self, member: u64) -> bool {
        self.member == Some(member)
    }

    /// Returns whether the member's state is wrong now.
    pub fn is_wrong(&self, member: u64) -> bool {
        self.is_wrong && self.member == Some(member)
    }

    /// Returns whether a member has a wrong state and does not know it.
    pub fn is_undetected(&self) -> bool {
        self.excused_until == Some(Duration::MAX)
    }

    /// Returns whether a member has a wrong state, in memory or on its disk.
    pub fn is_unrepaired(&self) -> bool {
        self.is_wrong || self.is_repairing
    }

    /// Records the hash that a member has after applying an entry or, with `is_loaded`, after loading or receiving a
    /// state. Returns whether the checkers may be given this state.
    pub fn reached(&mut self, now: Duration, member: u64, (index, hash): (u64, u128), is_loaded: bool) -> bool {
        let Some(diverged) = self.member else { return true };
        if member != diverged {
            self.right.insert(index, hash);
            if HASHES_KEPT < self.right.len() {
                self.right.pop_first();
            }
            // The wrong key or lease may be gone before it is detected. A restart can take the member back to an earlier index.
            if self.is_wrong && index <= self.index && self.wrong.contains(&(index, hash)) {
                self.became_right(now);
            }
            return true;
        }
        self.index = index;
        let is_right = self.right.get(&index) == Some(&hash);
        if is_loaded && !is_right && self.wrong.contains(&(index, hash)) {
            (self.is_wrong, self.is_repairing, self.excused_until) = (true, false, Some(Duration::MAX));
        } else if self.is_wrong && (is_loaded || is_right) {
            self.became_right(now);
        } else if self.is_wrong {
            self.wrong.insert((index, hash));
        }
        !self.is_wrong
    }

    fn became_right(&mut self, now: Duration) {
        self.is_wrong = false;
        self.excused_until = self.excused_until.min(Some(now));
    }

    /// Records that a member has found its state to differ from that of other members. Returns whether an injected
    /// fault explains that.
    pub fn detected(&mut self, now: Duration, member: u64) -> bool {
        if self.member == Some(member) {
            self.excused_until = self.excused_until.min(Some(now));
        } else {
            self.doubters.insert(member);
        }
        self.member.is_some()
    }

    /// Returns whether the member has received a corrupt Raft snapshot.
    pub fn got_bad_snapshot(&self, member: u64) -> bool {
        self.bad_snapshots.contains(&member)
    }

    /// Records that a member has replaced its state to repair it. Returns whether it is the member that diverged.
    pub fn state_replaced(&mut self, member: u64) -> bool {
        self.is_repairing |= self.member == Some(member);
        self.member == Some(member)
    }

    /// Records that a member has restarted or, with `is_durable`, that it reports a durable repair.
    pub fn repair_ended(&mut self, member: u64, is_durable: bool) {
        if self.member == Some(member) && std::mem::take(&mut self.is_repairing) && is_durable {
            self.wrong.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diverged() -> Divergence {
        let mut divergence = Divergence::default();
        divergence.arm(2, InjectedFault::LostWrite);
        assert!(!divergence.injects(1, InjectedFault::LostWrite) && divergence.injects(2, InjectedFault::LostWrite));
        assert!(!divergence.reached(Duration::ZERO, 2, (5, 0xbad), false));
        assert!(divergence.reached(Duration::ZERO, 1, (5, 0x600d), false));
        divergence
    }

    #[test]
    fn responses_are_excused_only_until_the_detection() {
        let mut divergence = diverged();
        let second = Duration::from_secs;
        assert!(divergence.detected(second(2), 3) && divergence.excuses(second(9)), "n3 is not the wrong member");
        assert!(divergence.detected(second(4), 2));
        assert!(divergence.excuses(second(4)) && !divergence.excuses(second(5)) && divergence.is_unrepaired());
    }

    #[test]
    fn a_state_that_is_right_later_does_not_excuse_a_reloaded_wrong_one() {
        let mut divergence = diverged();
        assert!(!divergence.reached(Duration::ZERO, 2, (7, 7), false));
        assert!(!divergence.reached(Duration::ZERO, 2, (5, 0xbad), true));
        assert!(divergence.reached(Duration::ZERO, 3, (7, 7), false) && divergence.is_wrong(2));
        assert!(divergence.reached(Duration::ZERO, 2, (7, 7), false));
    }

    #[test]
    fn a_wrong_state_may_be_loaded_again_only_until_the_repair_is_durable() {
        for is_durable in [false, true] {
            let mut divergence = diverged();
            assert!(divergence.reached(Duration::ZERO, 2, (7, 1), true) && divergence.state_replaced(2));
            divergence.repair_ended(2, is_durable);
            assert_eq!(divergence.reached(Duration::ZERO, 2, (5, 0xbad), true), is_durable);
        }
    }
}
