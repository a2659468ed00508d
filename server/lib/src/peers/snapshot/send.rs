//! Sends a Raft snapshot to a member that needs entries that the leader no longer has.
//!
//! The snapshot is a pinned copy of the state, so the transfer blocks nothing. Values are streamed from the WAL instead
//! of being loaded into memory, and a [`Hold`] keeps their segments. Chunks are sent as ordinary messages and may be
//! lost, duplicated or reordered. `window` handles retransmission, and [`RateLimiter`] limits the rate.
//!
//! A transfer is tied to the sending and receiving processes, not to a connection or a term. It resumes from what the
//! receiver has after a broken connection, a pause of either side, or an election that this member wins again. It ends
//! if the receiver rejects it or restarts, if another member becomes the leader, or if it makes no progress for
//! [`STALL_MAX`]. Its hold and memory are then released, and the next transfer starts from the beginning. After a stall
//! the next transfer is delayed: a receiver with a full disk stays silent, and the sender needs time to free its own
//! WAL segments.
//!
//! A new leader cannot resume a transfer, because only the sending process knows the chunk boundaries and has the
//! pinned state. That would require members to store partial snapshots under an identifier that they all agree on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_proto::peer as pb;
use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{Index, NodeId, Term, mutant};
use evenkeel_storage::Hold;
use tokio::sync::mpsc;

use super::stream::Stream;
use super::window::{Chunk, Next, Window};
use crate::consensus::Consensus;
use crate::consensus::input::Input;
use crate::disk::records::{self, Record};
use crate::env::{Event, MessageKind};
use crate::member::{Context, failpoint};
use crate::peers::{message, relay};
use crate::state::State;
use crate::state::shared::Shared;
use crate::util::rate_limiter::RateLimiter;

/// The maximum chunk size. [`Config::snapshot_piece_bytes`](crate::config::Config::snapshot_piece_bytes) may be lower.
pub const PIECE_BYTES_MAX: usize = 1024 * 1024;
/// A transfer is abandoned if the receiver acknowledges nothing new for this long.
pub const STALL_MAX: Duration = Duration::from_secs(30);
/// The shortest and the longest delay before a retry after a value was unreadable. The fault may be transient or get repaired. If
/// not, the retry fails at the same value, so the delay is [`UNREADABLE_FACTOR`] times the duration of the failed transfer.
const UNREADABLE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
const UNREADABLE_FACTOR: u32 = 4;
/// The longest delay before a retry after the receiver was silent. Each transfer holds all WAL segments, so without a delay
/// none could be freed.
const SILENCE_PAUSE: Duration = Duration::from_secs(15);
/// The capacity of the sending task's queue of acknowledgments.
const ANSWER_QUEUE: usize = 64;
/// With a low rate limit, chunks are made smaller so that at least this many are sent per second.
const PIECES_PER_SECOND_MIN: u64 = 4;
const PIECE_BYTES_MIN: usize = 1024;
/// The interval at which a long transfer logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum time that a sender waits before it checks its leadership and its timeout again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The outgoing snapshot transfers, by receiver. It routes acknowledgments to them.
pub struct Transfers {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    next: AtomicU64,
    running: Mutex<BTreeMap<NodeId, Running>>,
    pace: RateLimiter,
    advanced: Mutex<BTreeSet<NodeId>>,
    delivered_bytes: AtomicU64,
}

struct Running {
    transfer: u64,
    index: Index,
    answers: mpsc::Sender<pb::SnapshotAck>,
}

impl Transfers {
    /// Creates an empty set of transfers.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>) -> Arc<Transfers> {
        Arc::new(Transfers {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            next: AtomicU64::new(0),
            running: Mutex::default(),
            pace: RateLimiter::default(),
            advanced: Mutex::default(),
            delivered_bytes: AtomicU64::new(0),
        })
    }

    /// Starts sending the current state to `to`, unless a running transfer is still useful because the Raft log, which
    /// starts at `first`, can continue from its snapshot. Returns a lower bound of the snapshot's index. It is only a
    /// bound because the caller is the driver, which must not wait for the state's lock.
    pub fn begin(self: &Arc<Self>, to: NodeId, first: Index) -> Index {
        if let Some(index) = self.running_transfer(to, first) {
            return index;
        }
        let index = self.shared.applied_index();
        // Transfer IDs must differ between process incarnations, because a receiver may still have part of an old
        // transfer.
        let count = self.next.fetch_add(1, Ordering::Relaxed);
        let transfer = self.context.env.seed.rotate_left(17).wrapping_add(count).max(1);
        let (answers, queue) = mpsc::channel(ANSWER_QUEUE);
        self.running.lock().expect("not poisoned").insert(to, Running { transfer, index, answers });
        self.context.observe(Event::SnapshotBegun { to, index });
        let context = self.context.clone();
        let transfers = self.clone();
        let heard = self.context.now();
        tokio::spawn(async move {
            let (state, hold) = transfers.shared.held_state();
            let (index, term) = state.store.applied();
            let configuration = state.cluster().configuration.clone();
            let meta = SnapshotMeta { index: Index(index), term: Term(term), configuration };
            let limits = context.config.limits;
            let window = Window::new(limits.snapshot_pieces, limits.snapshot_bytes);
            let receiver = None;
            let done = false;
            let retry = Retry::AtOnce;
            let sender =
                Sender { context, transfers, to, transfer, meta, window, answers: queue, receiver, heard, done, retry };
            sender.run(state, hold).await;
        });
        index
    }

    /// Whether all members can read a snapshot whose values are in the order of the WAL. A receiver that cannot read it
    /// runs a release without incarnations, which every message of it shows, including the one that rejects such a snapshot.
    fn may_use_wal_order(&self) -> bool {
        !self.context.incarnation.has_earlier_peers()
    }

    /// Routes a receiver's acknowledgment to its transfer.
    pub fn acknowledged(&self, from: NodeId, ack: pb::SnapshotAck) {
        let running = self.running.lock().expect("not poisoned");
        if let Some(running) = running.get(&from).filter(|r| r.transfer == ack.transfer) {
            let _ = running.answers.try_send(ack);
        }
    }

    /// The number of running transfers.
    pub(crate) fn count(&self) -> usize {
        self.running.lock().expect("not poisoned").len()
    }

    /// The receivers that have reported progress since the last call.
    pub(crate) fn take_advanced(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.advanced.lock().expect("not poisoned"))
    }

    /// The number of bytes that receivers have acknowledged.
    pub(crate) fn delivered_bytes(&self) -> u64 {
        self.delivered_bytes.load(Ordering::Relaxed)
    }

    /// The snapshot index of the running transfer to `to`, if the Raft log still has all entries after that index.
    fn running_transfer(&self, to: NodeId, first: Index) -> Option<Index> {
        let running = self.running.lock().expect("not poisoned");
        running.get(&to).map(|running| running.index).filter(|index| first <= index.next())
    }

    /// Unregisters a transfer. Returns false if another transfer had already replaced it.
    fn end(&self, to: NodeId, transfer: u64) -> bool {
        let mut running = self.running.lock().expect("not poisoned");
        let current = running.get(&to).is_some_and(|r| r.transfer == transfer);
        if current {
            running.remove(&to);
        }
        current
    }
}

struct Sender {
    context: Arc<Context>,
    transfers: Arc<Transfers>,
    to: NodeId,
    transfer: u64,
    meta: SnapshotMeta,
    window: Window,
    answers: mpsc::Receiver<pb::SnapshotAck>,
    /// The ID of the receiver's task that has our chunks.
    receiver: Option<u64>,
    /// When the receiver last reported progress.
    heard: Duration,
    done: bool,
    retry: Retry,
}

/// When the next transfer may start after a failure.
enum Retry {
    AtOnce,
    After(Duration),
    /// When the receiver acknowledges a chunk, or else after [`SILENCE_PAUSE`].
    WhenHeard,
}

impl Sender {
    async fn run(mut self, state: State, hold: Hold) {
        let to = self.to;
        let index = self.meta.index;
        let state = self.transfers.shared.drop_off_thread(state);
        failpoint!(self.context, "snapshot.before_send");
        let store_bytes = state.store.live_bytes();
        tracing::info!(snapshot_index = index.0, remote_peer_id = %to, store_bytes, "sending database snapshot");
        let hold = Some(hold);
        mutant!(self.context.config.mutants, SnapshotNoHold => let hold = hold.filter(|_| false));
        let counted = self.context.metrics.snapshots_sent.begin(to.0, self.context.now());
        let outcome = self.send(&state).await.map(|()| counted.whole(self.context.now()));
        mutant!(self.context.config.mutants, FailedSnapshotKeepsHold, when outcome.is_err() =>
            let hold = { std::mem::forget(hold); None });
        drop((state, hold));
        match self.retry {
            Retry::AtOnce => {}
            Retry::After(pause) => {
                let Ok(()) = self.context.sleep(pause).await else { return };
            }
            Retry::WhenHeard => self.await_receiver().await,
        }
        if !self.transfers.end(to, self.transfer) {
            return; // A newer transfer has replaced this one, and will report its own outcome.
        }
        match &outcome {
            Ok(()) => {
                tracing::info!(snapshot_index = index.0, remote_peer_id = %to, "sent database snapshot");
                self.context.observe(Event::SnapshotSent { to, index });
            }
            Err(error) => {
                tracing::warn!(
                    snapshot_index = index.0,
                    remote_peer_id = %to,
                    error,
                    "failed to send database snapshot"
                )
            }
        }
        failpoint!(self.context, "snapshot.ended");
        let _ = self.transfers.consensus.inputs().send(Input::SnapshotDone { peer: to }).await;
    }

    async fn send(&mut self, state: &State) -> Result<(), String> {
        let config = &self.context.config;
        let paced = usize::try_from(config.snapshot_transfer_rate / PIECES_PER_SECOND_MIN).unwrap_or(usize::MAX);
        let most = if config.snapshot_transfer_rate == 0 {
            PIECE_BYTES_MAX
        } else {
            paced.clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX)
        };
        let piece_bytes = config.snapshot_piece_bytes.clamp(1, most);
        let shared = self.transfers.shared.clone();
        // Encode at the cluster version, not at this member's, because the receiver may run an older release.
        let level = state.cluster().level();
        mutant!(config.mutants, SnapshotAtOwnLevel => let level = config.release);
        let clock = self.context.env.clock.clone();
        let mutants = config.mutants;
        let is_in_wal_order = self.transfers.may_use_wal_order();
        let records: Box<dyn Iterator<Item = Record<'_>> + Send> = match is_in_wal_order {
            true => Box::new(records::in_wal_order(state, level, &*clock, mutants)),
            false => Box::new(records::of(state, level)),
        };
        let mut stream = Stream::new(records, self.meta.index, piece_bytes);
        let began = self.context.now();
        let mut report_at = began + PROGRESS_INTERVAL;
        loop {
            while self.window.has_room()
                && let Some(piece) =
                    stream.next(shared.values()).await.inspect_err(|reason| self.cannot_read(reason, began))?
            {
                self.window.push(piece);
            }
            let now = self.context.now();
            if report_at <= now {
                report_at = now + PROGRESS_INTERVAL;
                let bytes = stream.offset;
                let store_bytes = state.store.live_bytes();
                tracing::info!(remote_peer_id = %self.to, bytes, store_bytes, "still sending database snapshot");
            }
            if self.heard + STALL_MAX <= now {
                self.retry = Retry::WhenHeard;
                mutant!(self.context.config.mutants, SnapshotPauseIsDeaf => self.retry = Retry::After(SILENCE_PAUSE));
                return Err(format!("the receiver acknowledged nothing new for {} s", STALL_MAX.as_secs()));
            }
            if is_in_wal_order && self.context.incarnation.is_earlier(self.to) {
                return Err("the receiver has been rolled back to an earlier release".into());
            }
            self.advance(now).await?;
            if self.done {
                return Ok(());
            }
        }
    }

    /// Sends the chunk that is due, or waits for an acknowledgment.
    async fn advance(&mut self, now: Duration) -> Result<(), String> {
        let relays = self.context.links().and_then(|links| links.routes().get(&self.to).cloned());
        mutant!(self.context.config.mutants, SnapshotIgnoresRoute => let relays = None);
        self.window.set_route(relays.unwrap_or_default());
        let Some(term) = self.leader_term()? else { return self.wait(None).await };
        match self.window.next(now) {
            Next::Send { piece, again } => self.send_piece(term, piece, again).await,
            Next::Wait(until) => self.wait(Some(until)).await,
            Next::Idle => self.wait(None).await,
        }
    }

    /// Keeps retransmitting the chunks in the window, which need no hold, until the receiver responds or the pause ends.
    async fn await_receiver(&mut self) {
        let heard = self.heard;
        let end = self.context.now() + SILENCE_PAUSE;
        while self.heard == heard && self.context.now() < end {
            if self.advance(self.context.now()).await.is_err() {
                return;
            }
        }
    }

    fn cannot_read(&mut self, reason: &str, began: Duration) {
        let pause = ((self.context.now() - began) * UNREADABLE_FACTOR).clamp(UNREADABLE_PAUSE.0, UNREADABLE_PAUSE.1);
        mutant!(self.context.config.mutants, SnapshotRetriedLate => let pause = UNREADABLE_PAUSE.1);
        self.retry = Retry::After(pause);
        self.context.observe(Event::Distrusted { reason });
        tracing::error!(
            remote_peer_id = %self.to,
            reason,
            "a value cannot be read, so no snapshot can be sent; transfer leadership to another member, then replace \
             this one"
        );
    }

    /// The term in which this member is the leader. Returns `None` if there is no leader, and an error if another
    /// member is the leader.
    fn leader_term(&self) -> Result<Option<Term>, String> {
        let standing = self.transfers.consensus.standing();
        mutant!(self.context.config.mutants, SnapshotEndsWithTerm, when standing.leader.is_none() =>
            return Err("there is no leader".into()));
        match standing.leader {
            Some(leader) if leader.0 == self.context.ids.member => Ok(Some(standing.term)),
            Some(_) => Err("another member is the leader".into()),
            None => Ok(None),
        }
    }

    #[cfg_attr(not(feature = "mutants"), expect(unused_variables, reason = "only a mutant reads `again`"))]
    async fn send_piece(&mut self, term: Term, piece: Chunk, again: bool) -> Result<(), String> {
        mutant!(self.context.config.mutants, SnapshotRestart, when again => return Err("a chunk was lost".into()));
        let rate = self.context.config.snapshot_transfer_rate;
        let turn = self.transfers.pace.book(piece.data.len(), rate, self.context.now());
        while self.context.now() < turn {
            if self.leader_term()?.is_none() {
                return Ok(()); // The chunk is treated as lost.
            }
            self.wait(Some(turn)).await?;
        }
        failpoint!(self.context, "snapshot.before_chunk");
        let chunk = pb::SnapshotChunk {
            transfer: self.transfer,
            term: term.0,
            meta: Some(message::meta_to_proto(&self.meta)),
            offset: piece.offset,
            crc: crc32c::crc32c(&piece.data),
            data: piece.data,
            last: piece.last,
        };
        let bytes = message::encode_chunk(self.context.ids, self.to, chunk);
        relay::send(&self.context, self.to, MessageKind::Snapshot, bytes);
        Ok(())
    }

    /// Waits for an acknowledgment or until `until`, but for at most `POLL_INTERVAL`.
    async fn wait(&mut self, until: Option<Duration>) -> Result<(), String> {
        let now = self.context.now();
        let pause = until.map_or(POLL_INTERVAL, |until| until.saturating_sub(now)).min(POLL_INTERVAL);
        tokio::select! {
            biased;
            () = self.context.lifecycle.stopped() => Err("this member is shutting down".into()),
            answer = self.answers.recv() => match answer {
                Some(ack) => self.take(ack),
                None => Err("a newer transfer replaced this one".into()),
            },
            () = self.context.timer(pause) => Ok(()),
        }
    }

    fn take(&mut self, ack: pb::SnapshotAck) -> Result<(), String> {
        if !ack.error.is_empty() {
            return Err(ack.error);
        }
        if *self.receiver.get_or_insert(ack.receiver) != ack.receiver {
            return Err("the receiver has restarted the transfer".into());
        }
        let now = self.context.now();
        let delivered_before = self.window.delivered_bytes();
        if self.window.acknowledged(ack.received, &ack.held, now) {
            self.heard = now;
            let delivered = self.window.delivered_bytes() - delivered_before;
            self.transfers.delivered_bytes.fetch_add(delivered, Ordering::Relaxed);
            self.transfers.advanced.lock().expect("not poisoned").insert(self.to);
        }
        mutant!(self.context.config.mutants, SnapshotIgnoresRoute =>
            self.window.acknowledged(ack.received, &ack.held, now));
        self.done |= ack.done;
        Ok(())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
