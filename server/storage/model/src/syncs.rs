//! Syncs in flight. A sync completes at its due time, whether or not a caller is waiting for it.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use super::Choice;
use super::calls::{Handle, dead};
use super::names::{Target, normal};
use super::store::Store;

/// The caller's handle for a sync in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    id: u64,
    epoch: u64,
    fails: bool,
}

/// The state of a sync.
#[derive(Debug)]
pub enum SyncState {
    /// The sync has completed.
    Done(io::Result<()>),
    /// The sync will complete at this time. The time is `None` while the disk is stuck.
    Wait(Option<Duration>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Honest,
    Lie,
    Error,
}

#[derive(Clone, Debug)]
pub(super) struct InFlight {
    id: u64,
    target: Target,
    path: String,
    /// The sequence number of the last change that the sync covers.
    upto: u64,
    /// The completion time, or `None` while the disk is stuck.
    pub due: Option<Duration>,
    fate: Fate,
}

impl Store {
    /// Starts a sync of a file's current contents and length.
    pub fn begin_sync(&mut self, now: Duration, handle: &Handle) -> io::Result<Ticket> {
        self.enter(handle.epoch)?;
        self.counters.syncs += 1;
        Ok(self.begin(now, Target::File(handle.ino), &handle.path))
    }

    /// Starts a sync of a directory's current entries.
    pub fn begin_sync_dir(&mut self, now: Duration, epoch: u64, dir: &str) -> io::Result<Ticket> {
        self.enter(epoch)?;
        let dir = normal(dir);
        if self.names.get(dir) != Some(Target::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.counters.dir_syncs += 1;
        Ok(self.begin(now, Target::Dir, dir))
    }

    /// Returns the state of a sync.
    pub fn poll_sync(&mut self, now: Duration, ticket: Ticket) -> SyncState {
        if ticket.epoch != self.epoch {
            return SyncState::Done(Err(dead()));
        }
        self.settle(now);
        match self.in_flight.iter().find(|sync| sync.id == ticket.id) {
            Some(sync) => SyncState::Wait(sync.due),
            None if ticket.fails => SyncState::Done(Err(io::Error::from_raw_os_error(libc::EIO))),
            None => SyncState::Done(Ok(())),
        }
    }

    /// Completes every sync that is due.
    pub(super) fn settle(&mut self, now: Duration) {
        let due = |sync: &InFlight| sync.due.is_some_and(|due| due <= now);
        while let Some(at) = (0..self.in_flight.len())
            .filter(|at| due(&self.in_flight[*at]))
            .min_by_key(|at| (self.in_flight[*at].due, self.in_flight[*at].id))
        {
            let sync = self.in_flight.remove(at);
            self.finish(sync);
        }
    }

    fn finish(&mut self, sync: InFlight) {
        match (sync.fate, sync.target) {
            (Fate::Honest, Target::Dir) => {
                self.names.sync(&sync.path, sync.upto);
                let named = BTreeSet::from_iter(self.names.mentioned());
                self.inodes.retain(|ino, inode| 0 < inode.handles || named.contains(ino));
            }
            (Fate::Honest, Target::File(ino)) => {
                if let Some(inode) = self.inodes.get_mut(&ino) {
                    inode.sync(sync.upto);
                }
            }
            (Fate::Error, Target::File(ino)) => {
                if let Some(inode) = self.inodes.get_mut(&ino) {
                    inode.forget(sync.upto);
                }
            }
            (Fate::Error, Target::Dir) | (Fate::Lie, _) => {}
        }
    }

    /// Updates the completion times after the faults have changed. A stuck disk clears them, and new ones are drawn
    /// when it recovers.
    pub(super) fn reschedule(&mut self, now: Duration) {
        for at in 0..self.in_flight.len() {
            self.in_flight[at].due = match self.in_flight[at].due {
                _ if self.faults.stuck => None,
                Some(due) => Some(due),
                None => Some(self.draw_due(now, self.in_flight[at].target)),
            };
        }
    }

    fn begin(&mut self, now: Duration, target: Target, path: &str) -> Ticket {
        self.settle(now);
        self.last_sync += 1;
        let id = self.last_sync;
        let lies = self.faults.lying_sync.is_some_and(|every| self.last_sync.is_multiple_of(every.max(1)));
        let fate = match () {
            () if self.choices.chance(Choice::Error, self.faults.sync_error) => Fate::Error,
            () if lies => Fate::Lie,
            () => Fate::Honest,
        };
        let mut due = (!self.faults.stuck).then(|| self.draw_due(now, target));
        let ahead = self.in_flight.iter().filter(|sync| sync.target == target && sync.path == path);
        if let Some(last) = ahead.map(|sync| sync.due).next_back() {
            due = due.zip(last).map(|(due, last)| due.max(last));
        }
        self.counters.errors += u64::from(fate == Fate::Error);
        self.counters.silent_faults += u64::from(fate == Fate::Lie);
        self.in_flight.push(InFlight { id, target, path: path.to_owned(), upto: self.last_seq, due, fate });
        Ticket { id, epoch: self.epoch, fails: fate == Fate::Error }
    }

    /// Draws the completion time of a sync, which first waits for the writeback of its file.
    fn draw_due(&self, now: Duration, target: Target) -> Duration {
        let written_at = match target {
            Target::File(ino) => self.inodes.get(&ino).map_or(now, |inode| inode.written_at.max(now)),
            Target::Dir => now,
        };
        written_at + self.choices.within(Choice::Sync, self.faults.slow_sync.as_ref().unwrap_or(&self.usual.sync))
    }
}
