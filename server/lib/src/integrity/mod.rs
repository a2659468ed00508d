//! Corruption detection and repair. A member checks its own data, keeps corrupt data from clients, and repairs it from
//! its peers.
//!
//! | Corruption | Detected by | Repair |
//! |---|---|---|
//! | a value on disk fails its checksum | any read, and `scrub` | `values`: fetch it from any member |
//! | the state differs from the majority's | `compare` | `state`: install a Raft snapshot from the leader; `diverged` keeps what it replaces |
//! | the leader lacks committed entries | Raft | `contradiction`: none; the member stops and keeps its data |
//! | the WAL's last batch is unreadable | startup ([`wal`]) | the leader sends the entries again |
//! | a bit of the checkpoint has flipped | startup | `disk/checkpoint.rs`: the checksum locates the bit |
//! | the WAL or the checkpoint is unreadable | startup | [`rejoin`]: join as a new member |
//!
//! Each member decides only about itself. A corrupt leader therefore cannot mark healthy members as corrupt, and the
//! Raft log needs no entries that older releases would not understand. The rest of the server reads the result from
//! [`crate::member::corruption`].
//!
//! Imports `cluster` and everything below it.

mod compare;
pub mod contradiction;
mod diverged;
pub mod log_samples;
pub mod rejoin;
mod scrub;
mod state;
mod values;
mod verdict;
pub mod wal;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::mutant;
use tokio::sync::{Mutex, Notify, watch};

pub use self::compare::{DIFFERS_FROM_PEERS, NO_MAJORITY};
use crate::consensus::Consensus;
use crate::disk::checkpoint::{self, Renewal};
use crate::disk::log::WeakLog;
use crate::disk::stored::Checkpoints;
use crate::env::Event;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::peers::rpcs::PeerRpcs;
use crate::state::shared::Shared;

/// The corruption checks and repairs of one member.
pub struct Integrity {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    stored: Arc<Checkpoints>,
    peer_rpcs: Arc<PeerRpcs>,
    /// Notified when another member reports a different hash.
    doubted: Notify,
    /// The point at which this member's data was last found to differ.
    differed: watch::Sender<verdict::Moment>,
    /// Held while the whole state is replaced.
    fetches: Mutex<state::Fetches>,
}

impl Integrity {
    /// Creates the member's integrity checker.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        stored: &Arc<Checkpoints>,
        peer_rpcs: &Arc<PeerRpcs>,
    ) -> Arc<Integrity> {
        Arc::new(Integrity {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            stored: stored.clone(),
            peer_rpcs: peer_rpcs.clone(),
            doubted: Notify::new(),
            differed: Default::default(),
            fetches: Mutex::default(),
        })
    }

    /// Checks and repairs until the member stops.
    pub async fn run(self: Arc<Self>, log: WeakLog) {
        tokio::select! {
            biased;
            () = self.context.lifecycle.stopped() => {}
            () = self.run_value_repair(&log) => {}
            () = self.keep_comparing(&log) => {}
            () = self.keep_scrubbing() => {}
        }
    }

    /// Makes a repair durable, so that a restart loads the repaired state and replays no part of the WAL that was
    /// written before. Returns false if this must be retried.
    async fn make_durable(&self, log: &WeakLog) -> bool {
        mutant!(self.context.config.mutants, RepairNotDurable => return true);
        // Each attempt may use up a WAL segment.
        if self.context.space.room() != FreeSpace::Enough || self.consensus.read_barrier().await.is_err() {
            return false;
        }
        let Some(last) = log.leave_segment().await else { return false };
        if self.shared.wait_applied(last, self.context.now() + self.context.request_timeout()).await.is_err() {
            return false;
        }
        checkpoint::renew(&self.stored, log).await == Renewal::Written
    }

    fn repaired(&self) {
        self.context.metrics.repairs.inc();
        self.context.observe(Event::Repaired);
        tracing::warn!(
            "repaired the data of this member, by fetching or compacting what was corrupt; check this machine's disk \
             and memory"
        );
    }

    /// Sleeps for `time`, or forever if it is `None`.
    async fn after(&self, time: Option<Duration>) {
        match time {
            Some(time) => self.context.timer(time).await,
            None => std::future::pending().await,
        }
    }
}
