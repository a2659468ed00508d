//! Replaces a corrupt state with a Raft snapshot from the leader. The Raft log, term and vote are kept, so the member
//! forgets nothing that it has acknowledged.
//!
//! Both states must be at the same index. Committed entries are therefore held back from the moment the snapshot is
//! requested. When it arrives, the apply task gets the entries up to its index, then the snapshot, and then the
//! remaining entries. Held entries count against the limit of unapplied bytes. If the Raft log has fallen behind the
//! snapshot in the meantime, the core installs the snapshot in the usual way.

use evenkeel_raft::{Entry, Index};

use super::Driver;
use crate::disk::log::size_bytes;
use crate::pipeline::apply::ApplyWork;
use crate::state::received::ReceivedSnapshot;

/// The phase of a repair.
pub(super) enum Repair {
    /// No repair is in progress.
    None,
    /// The snapshot has been requested, and these entries are held back.
    Awaited(Vec<Vec<Entry>>),
    /// The snapshot has arrived, but its index is not committed on this member yet.
    Arrived(Box<ReceivedSnapshot>),
}

impl Driver {
    /// Starts holding entries back. Returns the index of the last entry that was released.
    pub(super) fn begin_repair(&mut self) -> Index {
        if matches!(self.repair, Repair::None) {
            self.set_repair(Repair::Awaited(Vec::new()));
        }
        self.released
    }

    /// Moves to another phase, and reprocesses the entries that were held back.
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

    /// Called after the newest snapshot was offered to the core. If the core does not install it, the repair may use
    /// it.
    pub(super) fn offer_for_repair(&mut self) {
        let (awaited, installs) = (matches!(self.repair, Repair::Awaited(_)), self.raft.pending_snapshot());
        let serves = |new: &ReceivedSnapshot| awaited && installs != Some(&new.meta) && self.released <= new.meta.index;
        if let Some(received) = self.received.pop_if(|new| serves(new)) {
            self.receiver.installs();
            self.set_repair(Repair::Arrived(received));
        }
    }

    /// Passes committed entries to the apply task, except those that a repair holds back.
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
