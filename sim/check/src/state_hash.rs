//! Checks state machine safety: all members have the same state at the same applied index.
//!
//! A member reports a hash of its whole state after it applies an entry, after it loads its state from disk, and after
//! it installs a Raft snapshot. Each report is compared immediately with the first report for the same index, so a
//! divergence is detected at the entry, checkpoint or snapshot that caused it.
//!
//! To bound memory, the checker keeps only the newest [`WINDOW_ENTRIES`] indexes. Reports for older indexes are
//! ignored.

use std::collections::VecDeque;

use crate::ids::*;
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "state-hash";

/// The number of recent indexes whose hashes are kept.
pub const WINDOW_ENTRIES: usize = 1 << 16;

/// The first report for an index.
#[derive(Clone, Copy, Debug)]
struct First {
    hash: u64,
    revision: Revision,
    member: MemberId,
    at: Moment,
}

/// The state hash checker.
#[derive(Clone, Debug, Default)]
pub struct StateHash {
    /// The index that the first element of `seen` belongs to.
    first: u64,
    seen: VecDeque<Option<First>>,
}

impl StateHash {
    #[doc(hidden)]
    #[deprecated(note = "use `holds`")]
    pub fn applied(
        &mut self,
        at: Moment,
        member: MemberId,
        applied: &crate::observation::Applied,
        hash: u64,
    ) -> Verdict {
        self.holds(at, member, applied.index, applied.revision, hash)
    }

    /// Checks the hash of a member's state after entry `index` against the first report for that index.
    pub fn holds(&mut self, at: Moment, member: MemberId, index: Index, revision: Revision, hash: u64) -> Verdict {
        if self.seen.is_empty() {
            self.first = index.0;
        }
        if index.0 < self.first {
            return Ok(());
        }
        let place = (index.0 - self.first) as usize;
        let new = First { hash, revision, member, at };
        if WINDOW_ENTRIES <= place.saturating_sub(self.seen.len()) {
            // The index has jumped past the whole window, so all stored hashes are out of date.
            self.seen.clear();
            self.first = index.0;
            self.seen.push_back(Some(new));
            return Ok(());
        }
        while self.seen.len() <= place {
            self.seen.push_back(None);
        }
        // A hash that ignored the keys would hide every divergence from this checker.
        if let Some(before) = place.checked_sub(1).and_then(|before| self.seen[before])
            && before.hash == hash
            && before.revision != revision
        {
            let message = format!("{member} has the same hash at {revision} as the state at {}", before.revision);
            return Err(Violation::new(NAME, at, message).with([Related::Member(member), Related::Index(index)]));
        }
        let slot = &mut self.seen[place];
        match slot {
            Some(first) if first.hash != hash => {
                let First { hash: other, revision: known, member: by, at: then } = *first;
                let whose = if by == member {
                    format!("its own state at {then} was")
                } else {
                    format!("the state of {by} was")
                };
                let message = format!(
                    "after {index} the state of {member} is {revision} (hash {hash:016x}), \
                     but {whose} {known} (hash {other:016x})"
                );
                let related = [Related::Member(member), Related::Member(by), Related::Index(index)];
                return Err(Violation::new(NAME, at, message).with(related));
            }
            Some(_) => {}
            None => *slot = Some(new),
        }
        while WINDOW_ENTRIES < self.seen.len() {
            self.seen.pop_front();
            self.first += 1;
        }
        Ok(())
    }
}
