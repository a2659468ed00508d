//! A damaged state is replaced by the leader's, while log, term and vote stay: the member keeps every promise.
//!
//! The two states must be of the same entry. So committed entries are held back from the moment a snapshot is asked for. When it has
//! come, those up to its entry go on, then the snapshot, then the rest. What is held counts as unapplied, which has a limit.
//! If the log has fallen behind the snapshot meanwhile, the core installs it like any other.

use evenkeel_raft::{Entry, Index};

use super::Driver;
use crate::disk::log::size_bytes;
use crate::pipeline::apply::ApplyWork;
use crate::state::received::ReceivedSnapshot;

/// How far a repair has come.
pub(super) enum Repair {
    /// There is none.
    None,
    /// The snapshot is on its way, and these wait.
    Awaited(Vec<Vec<Entry>>),
    /// It is here, and its entry is not committed here yet.
    Arrived(Box<ReceivedSnapshot>),
}

impl Driver {
    /// Holds entries back from now on. Names the last one that is not.
    pub(super) fn begin_repair(&mut self) -> Index {
        if matches!(self.repair, Repair::None) {
            self.set_repair(Repair::Awaited(Vec::new()));
        }
        self.released
    }

    /// Goes to another step. What was held is looked at again.
    pub(super) fn set_repair(&mut self, next: Repair) {
        self.context.damage.set_awaits_state(matches!(next, Repair::Awaited(_)));
        if let Repair::Awaited(held) = std::mem::replace(&mut self.repair, next) {
            self.release(Vec::new());
            for entries in held {
                self.unapplied_bytes -= size_bytes(&entries);
                self.release(entries);
            }
        }
    }

    /// The core was told of the newest snapshot. One that it does not install may be the one that is awaited.
    pub(super) fn offer_for_repair(&mut self) {
        let (awaited, installs) = (matches!(self.repair, Repair::Awaited(_)), self.raft.pending_snapshot());
        let serves = |new: &ReceivedSnapshot| awaited && installs != Some(&new.meta) && self.released <= new.meta.index;
        if let Some(received) = self.received.pop_if(|new| serves(new)) {
            self.receiver.installs();
            self.set_repair(Repair::Arrived(received));
        }
    }

    /// Hands committed entries to the apply task, as far as a repair lets them.
    pub(super) fn release(&mut self, mut entries: Vec<Entry>) {
        match &mut self.repair {
            Repair::None => {}
            Repair::Awaited(held) => {
                self.unapplied_bytes += size_bytes(&entries);
                return held.push(entries);
            }
            Repair::Arrived(received) => {
                let index = received.meta.index;
                let later = entries.split_off(entries.partition_point(|entry| entry.index <= index));
                self.pass(std::mem::replace(&mut entries, later));
                if self.released == index
                    && let Repair::Arrived(received) = std::mem::replace(&mut self.repair, Repair::None)
                {
                    self.hand_to_apply(ApplyWork::Repair(received));
                }
            }
        }
        self.pass(entries);
    }

    fn pass(&mut self, entries: Vec<Entry>) {
        if let Some(last) = entries.last() {
            self.released = last.index;
            self.hand_to_apply(ApplyWork::Entries(entries));
        }
    }
}
