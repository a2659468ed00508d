//! Passes committed entries to the apply task in order and without blocking, and holds them back during a repair.
//!
//! A repair replaces a corrupt state with a Raft snapshot from the leader. The Raft log, term and vote are kept, so the
//! member forgets nothing that it has acknowledged.
//!
//! Both states must be at the same index. Committed entries are therefore held back from the moment the snapshot is
//! requested. When it arrives, the apply task gets the entries up to its index, then the snapshot, and then the
//! remaining entries. Held entries count against the limit of unapplied bytes. If the Raft log has fallen behind the
//! snapshot in the meantime, the core installs the snapshot in the usual way.

use std::collections::VecDeque;
use std::sync::Arc;

use evenkeel_raft::{Entry, Index, mutant};
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::disk::log::size_bytes;
use crate::member::Context;
use crate::member::lifecycle::Stopped;
use crate::pipeline::apply::ApplyWork;
use crate::state::received::ReceivedSnapshot;

/// The channel may hold the entries of this many group commits before they count against the limit of unapplied bytes.
const GROUP_COMMITS_UNCOUNTED: usize = 4;

/// The phase of a repair.
enum Repair {
    /// No repair is in progress.
    None,
    /// The snapshot has been requested, and these entries are held back.
    Awaited(Vec<Vec<Entry>>),
    /// The snapshot has arrived, but its index is not committed on this member yet.
    Arrived(Box<ReceivedSnapshot>),
}

/// The committed entries on their way to the apply task.
pub(super) struct ApplyQueue {
    context: Arc<Context>,
    sender: mpsc::Sender<ApplyWork>,
    /// The total size of the work that was sent, and its value before each item that may still be in the channel.
    sent_bytes: u64,
    sent_before: VecDeque<u64>,
    /// The work that does not fit into the channel yet. Its entries are also in the core's log.
    unapplied: VecDeque<ApplyWork>,
    unapplied_bytes: usize,
    /// The index of the last entry released to the apply task, including those in `unapplied`.
    released: Index,
    repair: Repair,
}

impl ApplyQueue {
    pub(super) fn new(context: &Arc<Context>, sender: mpsc::Sender<ApplyWork>, applied: Index) -> ApplyQueue {
        ApplyQueue {
            context: context.clone(),
            sender,
            sent_bytes: 0,
            sent_before: VecDeque::new(),
            unapplied: VecDeque::new(),
            unapplied_bytes: 0,
            released: applied,
            repair: Repair::None,
        }
    }

    /// Returns the channel to the apply task, for waiting until it has capacity.
    pub(super) fn sender(&self) -> mpsc::Sender<ApplyWork> {
        self.sender.clone()
    }

    /// Whether work is waiting for capacity in the channel.
    pub(super) fn has_backlog(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// The size of the waiting work and of the entries that a repair holds back.
    pub(super) fn bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// The bytes that count against the limit of unapplied bytes.
    pub(super) fn counted_bytes(&self) -> usize {
        self.unapplied_bytes + self.excess_bytes()
    }

    /// The size of the entries in the channel, beyond [`GROUP_COMMITS_UNCOUNTED`].
    fn excess_bytes(&self) -> usize {
        let in_channel = self.sent_before.get(self.received()).map_or(0, |before| self.sent_bytes - before) as usize;
        let uncounted = self.context.config.limits.group_commit_bytes.saturating_mul(GROUP_COMMITS_UNCOUNTED);
        mutant!(self.context.config.mutants, ApplyQueueUncounted, when uncounted < in_channel => return 0);
        in_channel.saturating_sub(uncounted)
    }

    /// Returns how many items of `sent_before` have left the channel. While the log task has a Raft snapshot in the
    /// channel, the result can be one too low.
    fn received(&self) -> usize {
        self.sent_before.len().saturating_sub(self.sender.max_capacity() - self.sender.capacity())
    }

    fn record_sent(&mut self, bytes: usize) {
        self.sent_before.push_back(self.sent_bytes);
        self.sent_bytes += bytes as u64;
        self.sent_before.drain(..self.received());
    }

    /// Sends the oldest waiting work.
    pub(super) fn send_next(&mut self, permit: mpsc::Permit<'_, ApplyWork>) {
        let work = self.unapplied.pop_front().expect("there is a backlog");
        let bytes = work.size_bytes();
        self.unapplied_bytes -= bytes;
        permit.send(work);
        self.record_sent(bytes);
    }

    /// Sends the waiting work as the channel gets capacity. Returns only if the apply task has ended, and is safe to cancel.
    pub(super) async fn keep_sending(&mut self) -> Stopped {
        mutant!(self.context.config.mutants, ApplyWaitsForWalQueue, when self.has_backlog() => return std::future::pending().await);
        let sender = self.sender();
        while self.has_backlog() {
            let Ok(permit) = sender.reserve().await else { return Stopped };
            self.send_next(permit);
        }
        std::future::pending().await
    }

    /// Drops everything that the Raft snapshot at `index` supersedes, because it must not be applied after it.
    pub(super) fn skip_to(&mut self, index: Index) {
        (self.repair, self.released) = (Repair::None, index);
        self.context.damage.set_awaits_state(false);
        self.unapplied.clear();
        self.unapplied_bytes = 0;
    }

    /// Starts holding entries back. Returns the index of the last entry that was released.
    pub(super) fn begin_repair(&mut self) -> Index {
        if matches!(self.repair, Repair::None) {
            self.set_repair(Repair::Awaited(Vec::new()));
        }
        self.released
    }

    /// Moves to another phase, and reprocesses the entries that were held back.
    fn set_repair(&mut self, next: Repair) {
        self.context.damage.set_awaits_state(matches!(next, Repair::Awaited(_)));
        if let Repair::Awaited(held) = std::mem::replace(&mut self.repair, next) {
            self.release(Vec::new());
            for entries in held {
                self.unapplied_bytes -= size_bytes(&entries);
                self.release(entries);
            }
        }
    }

    /// Ends the repair without a snapshot.
    pub(super) fn give_up_repair(&mut self) {
        self.set_repair(Repair::None);
    }

    /// Whether a repair is waiting for a snapshot, and could use one at `index`.
    pub(super) fn can_repair_at(&self, index: Index) -> bool {
        matches!(self.repair, Repair::Awaited(_)) && self.released <= index
    }

    /// Continues the repair with this snapshot.
    pub(super) fn repair_with(&mut self, received: Box<ReceivedSnapshot>) {
        self.set_repair(Repair::Arrived(received));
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
                    self.send(ApplyWork::Repair(received));
                }
            }
        }
        self.pass(entries);
    }

    fn pass(&mut self, entries: Vec<Entry>) {
        if let Some(last) = entries.last() {
            self.released = last.index;
            self.send(ApplyWork::Entries(entries));
        }
    }

    fn send(&mut self, work: ApplyWork) {
        let bytes = work.size_bytes();
        let waiting = if self.unapplied.is_empty() {
            match self.sender.try_send(work) {
                Err(TrySendError::Full(work)) => work,
                Err(TrySendError::Closed(_)) => return, // The member is stopping.
                Ok(()) => return self.record_sent(bytes),
            }
        } else {
            work
        };
        self.unapplied_bytes += bytes;
        self.unapplied.push_back(waiting);
    }
}
