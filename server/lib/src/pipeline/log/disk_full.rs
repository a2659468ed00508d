//! The WAL task's handling of a full disk: work that needs space is held, in order, until there is some.
//!
//! The current segment accepts writes until it is full. After that, entries are held here, together with everything
//! that depends on them. Terms and votes are still written, to reserved space, so that the other members can elect a
//! leader.
//!
//! The held work is bounded. The core limits its pending writes (and shares their entries), only a few tasks store
//! value records, and the driver stops accepting entries when too many are waiting.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_raft::Body;
use evenkeel_storage::{Batch, WalError};
use futures_util::future::OptionFuture;

use super::{Halt, LogTask};
use crate::disk::log::LogWork;
use crate::member::space::FreeSpace;
use crate::peers::message;

/// The delay before the next check if the last one found space.
const RECHECK_DELAY: Duration = Duration::from_millis(10);
/// How long the WAL leaves space unclaimed after giving it up for a checkpoint.
pub(super) const YIELD_DURATION: Duration = Duration::from_secs(5);

/// The WAL task's next action.
pub(super) enum Turn {
    Work(LogWork),
    Look,
    /// The files of released segments have been removed.
    Freed(Result<(), WalError>),
    /// The WAL's end file is due.
    UpdateEndFile,
    End,
}

/// Work that is waiting, oldest first.
#[derive(Default)]
pub struct Held {
    works: VecDeque<LogWork>,
    /// Whether the oldest item did not fit on the disk.
    stuck: bool,
    schedule_space_check: Duration,
    reason: String,
}

impl Held {
    /// Whether `work` must wait behind the held work.
    pub(super) fn waits(&self, work: &LogWork) -> bool {
        self.stuck
            && !matches!(
                work,
                LogWork::Release { .. } | LogWork::YieldSpace | LogWork::ReclaimSpace | LogWork::NoteMissing(_)
            )
    }

    /// Removes the next item, unless it does not fit on the disk.
    pub(super) fn next(&mut self) -> Option<LogWork> {
        if self.stuck { None } else { self.works.pop_front() }
    }

    /// Returns an item to the front of the queue.
    pub(super) fn put_back(&mut self, work: LogWork) {
        self.works.push_front(work);
    }

    /// Sets the time of the next check for free space.
    pub(super) fn schedule_space_check(&mut self, at: Duration) {
        self.schedule_space_check = at;
    }
}

/// Converts the WAL's error for `work`: the work is held if the disk is full, and any other error is fatal.
pub(super) fn held(error: WalError, work: LogWork) -> Halt {
    match error {
        WalError::NoRoom { .. } => Halt::NoRoom { left: vec![work], reason: error.to_string() },
        other => other.into(),
    }
}

impl LogTask {
    /// Waits for the next action.
    pub(super) async fn turn(&mut self) -> Turn {
        if let Some(work) = self.held.next() {
            return Turn::Work(work);
        }
        let end_file_is_due = OptionFuture::from(self.end_file_timer.as_mut());
        if !self.held.stuck && !self.wal.lacks_next_segment() {
            return tokio::select! {
                biased;
                Some(()) = end_file_is_due => Turn::UpdateEndFile,
                work = self.works.recv() => work.map_or(Turn::End, Turn::Work),
                freed = self.wal.freed(), if self.wal.is_freeing() => Turn::Freed(freed),
            };
        }
        let clock = &self.context.env.clock;
        tokio::select! {
            biased;
            // Held work is lost at shutdown, as in a power failure. Its callers may keep the queue open, so do not wait
            // for the queue to close.
            () = self.context.lifecycle.stopped(), if self.held.stuck => Turn::End,
            Some(()) = end_file_is_due => Turn::UpdateEndFile,
            () = clock.sleep(self.held.schedule_space_check.saturating_sub(clock.monotonic())) => Turn::Look,
            work = self.works.recv() => work.map_or(Turn::End, Turn::Work),
        }
    }

    /// Holds `work`. Its hard state is still written and its votes are still sent, because the candidate may become the
    /// next leader.
    pub(super) async fn hold(&mut self, work: LogWork) -> Result<(), Halt> {
        let LogWork::Write { mut write, received } = work else {
            if !matches!(work, LogWork::StoreValues { retry_when_full: false, .. }) {
                self.held.works.push_back(work);
            }
            return Ok(());
        };
        if write.hard_state.is_some() {
            match self.store(Batch { hard_state: write.hard_state, ..Batch::default() }).await {
                Ok(()) => {
                    // Clear the hard state of held writes, which would otherwise overwrite this one with an older one.
                    write.hard_state = None;
                    self.held.works.iter_mut().for_each(|held| {
                        if let LogWork::Write { write, .. } = held {
                            write.hard_state = None;
                        }
                    });
                }
                Err(WalError::NoRoom { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let owes_a_term = |held: &LogWork| matches!(held, LogWork::Write { write, .. } if write.hard_state.is_some());
        if write.hard_state.is_none() && !self.held.works.iter().any(owes_a_term) {
            let is_vote = |body: &Body| matches!(body, Body::VoteResponse { .. });
            let (votes, others): (Vec<_>, Vec<_>) =
                write.messages.into_iter().partition(|(_, message)| is_vote(&message.body));
            write.messages = others;
            message::send_all(&self.context, self.shared.published(), votes);
        }
        self.held.works.push_back(LogWork::Write { write, received });
        Ok(())
    }

    /// Holds work that did not fit on the disk, at the front of the queue.
    pub(super) fn hold_for_space(&mut self, left: Vec<LogWork>, reason: String) {
        left.into_iter().rev().for_each(|work| self.held.works.push_front(work));
        self.held.stuck = true;
        self.held.reason = reason;
        self.held.schedule_space_check = self.context.now() + self.context.config.free_space_interval();
    }

    /// Tries to allocate space for the next segment. If that succeeds, the held work is retried.
    pub(super) async fn check_for_space(&mut self) -> Result<(), Halt> {
        let found = self.wal.retry_preallocation().await?;
        self.held.schedule_space_check =
            self.context.now() + if found { RECHECK_DELAY } else { self.context.config.free_space_interval() };
        if !self.wal.lacks_next_segment() {
            self.held.stuck = false;
        }
        Ok(())
    }

    pub(super) fn publish_free_space(&mut self) {
        let room = match (self.held.stuck, self.wal.lacks_next_segment()) {
            (true, _) => FreeSpace::None,
            (false, true) if self.wal.is_nearly_full() => FreeSpace::Low,
            (false, true) => FreeSpace::Short,
            // The held work may still not fit, so do not report recovery yet.
            (false, false) if !self.held.works.is_empty() => return,
            (false, false) => FreeSpace::Enough,
        };
        if room == FreeSpace::Enough {
            self.held.reason.clear();
        }
        let reason = || match self.held.reason.as_str() {
            "" => "no room for the next part of the log".to_owned(),
            reason => reason.to_owned(),
        };
        if self.context.space.log_has(room, reason) && room != FreeSpace::Enough {
            self.stored.want_checkpoint(); // A checkpoint may free some segments.
        }
    }
}
