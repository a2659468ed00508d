//! Rejects writes while the disks of a quorum are full.
//!
//! The symptom is that entries are pending and the members respond, but nothing is committed and
//! no lagging member stores anything. If this lasts for a request timeout, or for a few seconds while this member's own
//! disk is full, new requests are rejected without being proposed. Pending requests fail with an unknown outcome. The
//! next commit ends the condition. Followers detect it too, because they hold the pending entries.
//!
//! A slow network and stalled disks have the same symptom, and clients must not be told that space has run out then. A
//! member that has space therefore keeps asking the other voters, and rejects requests only while one of them has none. An
//! older build does not report its space, and counts as full.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer::answer::Answer;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::ready::Role;
use evenkeel_raft::{Index, NodeId, Raft, mutant, quorum};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::JoinHandle;

use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::peers::contacts::Contacts;
use crate::peers::rpcs::{self, PeerRpcs};
use crate::peers::snapshot::send::Transfers;
use crate::pipeline::Parts;

/// How long commits may stall before writes are rejected, if this member's disk is full. The other members' disks are
/// then likely to be full too.
const STALL_TIMEOUT_LOW_SPACE: Duration = Duration::from_secs(2);
/// The same timeout, if this member cannot store any more entries.
const STALL_TIMEOUT_NO_SPACE: Duration = Duration::from_secs(1);

/// The state for handling full disks.
pub(super) struct DiskFull {
    context: Arc<Context>,
    consensus: Arc<Consensus>,
    transfers: Arc<Transfers>,
    peer_rpcs: Arc<PeerRpcs>,
    /// The task that asks the other voters whether one of them lacks space.
    inquiry: Option<JoinHandle<bool>>,
    /// The progress at the last tick: the highest committed index that this member can apply, and a counter for the
    /// progress of lagging members.
    progress: (Index, u64),
    /// Consecutive ticks with pending entries and no progress. This counts ticks instead of time, because the process
    /// itself may have been paused.
    ticks: u32,
}

impl DiskFull {
    pub(super) fn new(parts: &Parts<'_>, transfers: &Arc<Transfers>) -> DiskFull {
        DiskFull {
            context: parts.context.clone(),
            consensus: parts.consensus.clone(),
            transfers: transfers.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            inquiry: None,
            progress: (Index(0), 0),
            ticks: 0,
        }
    }

    /// Detects whether pending entries have stopped being committed, and rejects writes if so.
    pub(super) fn check_commits(&mut self, raft: &Raft, contacts: &Contacts, now: Duration) {
        let free_space = self.context.space.room();
        // This member cannot apply what it cannot store, even if the others commit it.
        let stored = if free_space == FreeSpace::None { raft.persisted() } else { Index(u64::MAX) };
        let decided = raft.committed().min(stored);
        let waits = decided < raft.last_index()
            && raft.transferring().is_none()
            && self.has_quorum_contact(raft, contacts, now);
        let progress = (decided, if waits { self.missing_copies(raft, decided) } else { 0 });
        if !waits || progress != self.progress {
            (self.progress, self.ticks) = (progress, 0);
            self.inquiry.take().inspect(JoinHandle::abort);
            if self.context.space.refuses(false) {
                tracing::info!("entries are being committed again; accepting writes");
            }
            return;
        }
        self.ticks += 1;
        let alone = raft.configuration().voters.len() == 1;
        let timeout = match free_space {
            FreeSpace::None => STALL_TIMEOUT_NO_SPACE,
            FreeSpace::Short | FreeSpace::Low if !alone => STALL_TIMEOUT_LOW_SPACE,
            _ => self.context.request_timeout(),
        };
        let has_space = free_space == FreeSpace::Enough;
        let refuses_for_peer = has_space && self.context.space.refuses_writes();
        if !refuses_for_peer && self.context.config.heartbeat_interval * self.ticks < timeout {
            return;
        }
        if !has_space || self.is_peer_full(raft).unwrap_or(refuses_for_peer) {
            if !self.context.space.refuses(true) && free_space != FreeSpace::None {
                tracing::error!(
                    "a majority of the members responds but stores no entries, and a disk is full. \
                     Writes are rejected until they recover; check the logs and /health of each member for a full disk"
                );
            }
            // Their outcome is unknown: they may still be committed.
            self.consensus.waiters().give_up(RequestError::Timeout);
        } else if self.context.space.refuses(false) {
            tracing::info!("no member reports a full disk any more; accepting writes");
        }
    }

    /// Asks the other voters whether one of them lacks space. Returns `None` until they have responded or timed out.
    fn is_peer_full(&mut self, raft: &Raft) -> Option<bool> {
        mutant!(self.context.config.mutants, StallCountsAsFull => return Some(true));
        mutant!(self.context.config.mutants, SpaceErrorOutlastsDisk, when self.context.space.refuses_writes() => return None);
        if let Some(inquiry) = &mut self.inquiry {
            let is_full = inquiry.now_or_never()?;
            self.inquiry = None;
            return is_full.ok();
        }
        let configuration = raft.configuration();
        let voters = configuration.voters.union(&configuration.outgoing).copied();
        let lacks_space = |voter| {
            let context = self.context.clone();
            let peer_rpcs = self.peer_rpcs.clone();
            async move {
                let question = Question::Versions(Default::default());
                let answer = peer_rpcs.probe(&context, voter, question, rpcs::usual_timeout(&context)).await;
                matches!(answer, Ok(Answer::VersionsTold(told)) if !told.has_space)
            }
        };
        let answers: FuturesUnordered<_> =
            voters.filter(|id| id.0 != self.context.ids.member).map(lacks_space).collect();
        self.inquiry = Some(tokio::spawn(answers.any(std::future::ready)));
        None
    }

    /// A counter that changes whenever a lagging member stores something. Such a member is slow or is receiving a
    /// snapshot, but its disk is not full.
    fn missing_copies(&self, raft: &Raft, decided: Index) -> u64 {
        let others = raft.progress().map(|(_, progress)| progress.matched);
        let behind = others.chain([raft.persisted()]).filter(|matched| *matched <= decided);
        behind.map(|matched| matched.0).sum::<u64>().wrapping_add(self.transfers.delivered_bytes())
    }

    /// Whether there is a leader and, if it is this member, whether it is in contact with a quorum.
    fn has_quorum_contact(&self, raft: &Raft, contacts: &Contacts, now: Duration) -> bool {
        let soft_state = raft.soft_state();
        let is_in_contact = |peer: NodeId| peer.0 == self.context.ids.member || contacts.since(peer, now).is_some();
        match soft_state.role {
            Role::Leader => quorum::is_quorum(raft.configuration(), is_in_contact),
            _ => soft_state.leader.is_some(),
        }
    }
}
