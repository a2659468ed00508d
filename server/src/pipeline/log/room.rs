//! The log task on a full disk: what needs room waits, in order, and is done when there is some.
//!
//! The present segment takes what it is given until its end. Then entries wait here, and with them everything that
//! rests on them; terms and votes do not, for they have room kept, so that the others can elect a leader.
//! What waits is bounded by what the core hands over at once (its entries are shared with it), by the few who store
//! values outside the log, and by the driver, which takes no more entries when too many wait.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_raft::Body;
use evenkeel_storage::{Batch, WalError};
use futures_util::future::OptionFuture;

use super::{Halt, LogTask};
use crate::disk::log::LogWork;
use crate::env::space::Room;
use crate::peers::message;

/// Between two looks for room.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// When the last look found some.
const NEXT_LOOK: Duration = Duration::from_millis(10);
/// Room that was given to a checkpoint is left to it for so long.
pub(super) const GIVEN_FOR: Duration = Duration::from_secs(5);

/// What the log task does next.
pub(super) enum Turn {
    Work(LogWork),
    Look,
    /// Files of segments that are not needed any more are gone.
    Freed(Result<(), WalError>),
    /// The WAL's end file is due.
    UpdateEndFile,
    End,
}

/// Work that waits, oldest first.
#[derive(Default)]
pub struct Held {
    works: VecDeque<LogWork>,
    /// The oldest of them did not fit.
    stuck: bool,
    look_at: Duration,
    reason: String,
}

impl Held {
    /// Whether this cannot be done before what waits.
    pub(super) fn waits(&self, work: &LogWork) -> bool {
        self.stuck && !matches!(work, LogWork::Release { .. } | LogWork::GiveRoom | LogWork::NoteMissing(_))
    }

    /// What comes next, unless it does not fit.
    pub(super) fn next(&mut self) -> Option<LogWork> {
        if self.stuck { None } else { self.works.pop_front() }
    }

    /// It was taken too early.
    pub(super) fn put_back(&mut self, work: LogWork) {
        self.works.push_front(work);
    }

    /// When to look for room again.
    pub(super) fn look_at(&mut self, at: Duration) {
        self.look_at = at;
    }
}

/// What becomes of work that the log did not take.
pub(super) fn held(error: WalError, work: LogWork) -> Halt {
    match error {
        WalError::NoRoom { .. } => Halt::NoRoom { left: vec![work], reason: error.to_string() },
        other => other.into(),
    }
}

impl LogTask {
    /// Waits for something to do.
    pub(super) async fn turn(&mut self) -> Turn {
        if let Some(work) = self.held.next() {
            return Turn::Work(work);
        }
        let end_file_is_due = OptionFuture::from(self.end_file_timer.as_mut());
        if !self.held.stuck && !self.wal.is_short() {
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
            // What waits is lost with the process, as it would be with its power. Who waits for it may keep our queue open.
            () = self.context.life.stopped(), if self.held.stuck => Turn::End,
            Some(()) = end_file_is_due => Turn::UpdateEndFile,
            () = clock.sleep(self.held.look_at.saturating_sub(clock.monotonic())) => Turn::Look,
            work = self.works.recv() => work.map_or(Turn::End, Turn::Work),
        }
    }

    /// Has `work` wait. Its vote does not: whoever asked for it may be the next leader.
    pub(super) async fn hold(&mut self, work: LogWork) -> Result<(), Halt> {
        let LogWork::Write { mut write, received } = work else {
            if !matches!(work, LogWork::Carry { patient: false, .. }) {
                self.held.works.push_back(work);
            }
            return Ok(());
        };
        if write.hard_state.is_some() {
            match self.store(Batch { hard_state: write.hard_state, ..Batch::default() }).await {
                Ok(()) => {
                    // What was to be written before it would take it back.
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

    /// This did not fit; it is the first to be done.
    pub(super) fn out_of_room(&mut self, left: Vec<LogWork>, reason: String) {
        left.into_iter().rev().for_each(|work| self.held.works.push_front(work));
        self.held.stuck = true;
        self.held.reason = reason;
        self.held.look_at = self.context.now() + LOOK_INTERVAL;
    }

    /// Tries to get room for the next segment. What waits is tried again when there is some.
    pub(super) async fn look_for_room(&mut self) -> Result<(), Halt> {
        let found = self.wal.seek_room().await?;
        self.held.look_at = self.context.now() + if found { NEXT_LOOK } else { LOOK_INTERVAL };
        if !self.wal.is_short() {
            self.held.stuck = false;
        }
        Ok(())
    }

    pub(super) fn tell_of_room(&mut self) {
        let room = match (self.held.stuck, self.wal.is_short()) {
            (true, _) => Room::None,
            (false, true) if self.wal.is_low() => Room::Low,
            (false, true) => Room::Short,
            // What did not fit may not fit yet.
            (false, false) if !self.held.works.is_empty() => return,
            (false, false) => Room::Enough,
        };
        if room == Room::Enough {
            self.held.reason.clear();
        }
        let reason = || match self.held.reason.as_str() {
            "" => "no room for the next part of the log".to_owned(),
            reason => reason.to_owned(),
        };
        if self.context.space.log_has(room, reason) && room != Room::Enough {
            self.stored.want_checkpoint(); // It may free some segments.
        }
    }
}
