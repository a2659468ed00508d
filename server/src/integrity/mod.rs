//! A member looks after its own data: it finds damage, keeps it from clients, and repairs it from the others.
//!
//! | damage | found by | repair |
//! |---|---|---|
//! | a value on the disk is not the one that was written | any read, and `scrub` | `values`: from any member, by its checksum |
//! | the state is not that of the majority | `compare` | `state`: the leader's takes its place |
//! | the WAL's last batch cannot be read | the start ([`wal`]) | the leader sends its entries again |
//! | log or checkpoint cannot be read | the start | [`rejoin`]: as a new member |
//!
//! Each member judges itself. So a damaged leader condemns nobody, and nothing is in the log that older builds would have to know.
//! What follows from a verdict, the others read in [`crate::env::damage`].
//!
//! Imports `cluster` and everything below it.

mod compare;
pub mod rejoin;
mod scrub;
mod state;
mod values;
mod verdict;
pub mod wal;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, watch};

use crate::consensus::Consensus;
use crate::disk::checkpoint;
use crate::disk::log::WeakLog;
use crate::disk::stored::Stored;
use crate::env::space::{Room, lacks_room};
use crate::env::{Context, Event};
use crate::peers::ask::Asks;
use crate::state::shared::Shared;

/// The checks and repairs of one member.
pub struct Integrity {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    stored: Arc<Stored>,
    asks: Arc<Asks>,
    /// Another member has shown another hash.
    doubted: Notify,
    /// Where its data were last found to differ.
    differed: watch::Sender<verdict::Moment>,
    /// Held while the whole state is replaced.
    fetches: Mutex<state::Fetches>,
}

impl Integrity {
    /// One for a member.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        stored: &Arc<Stored>,
        asks: &Arc<Asks>,
    ) -> Arc<Integrity> {
        Arc::new(Integrity {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            stored: stored.clone(),
            asks: asks.clone(),
            doubted: Notify::new(),
            differed: Default::default(),
            fetches: Mutex::default(),
        })
    }

    /// Checks and repairs until the member stops.
    pub async fn run(self: Arc<Self>, log: WeakLog) {
        tokio::select! {
            biased;
            () = self.context.life.stopped() => {}
            () = self.keep_mending(&log) => {}
            () = self.keep_comparing(&log) => {}
            () = self.keep_scrubbing() => {}
        }
    }

    /// Sees to it that a restart finds what was repaired, and reads no part of the log that was written before. False when that has
    /// to be tried again.
    async fn make_durable(&self, log: &WeakLog) -> bool {
        // Each try may cost a segment.
        if self.context.space.room() != Room::Enough || self.consensus.read_barrier().await.is_err() {
            return false;
        }
        let Some(last) = log.leave_segment().await else { return false };
        if self.shared.wait_applied(last, self.context.now() + self.context.request_timeout()).await.is_err() {
            return false;
        }
        let written = checkpoint::renew(&self.stored, log).await;
        if let Err(error) = &written
            && !lacks_room(error)
        {
            self.context.fail(format!("a checkpoint could not be written: {error}"));
        }
        written.is_ok()
    }

    fn repaired(&self) {
        self.context.metrics.repairs.inc();
        self.context.observe(Event::Repaired);
        tracing::warn!(
            "repaired the data of this member, by fetching or compacting what was corrupt; check this machine's disk and memory"
        );
    }

    /// Never, without a time.
    async fn after(&self, time: Option<Duration>) {
        match time {
            Some(time) => self.context.timer(time).await,
            None => std::future::pending().await,
        }
    }
}
