//! The driver's handling of leadership transfers and leader changes, and of the requests that they affect.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Data, Index, NodeId, Term, mutant};
use tokio::sync::oneshot;

use super::Driver;
use crate::error::RequestError;
use crate::leader::transfer;
use crate::member::space::FreeSpace;
use crate::pipeline::parking::Parked;

/// A leader parks proposals at the limit of unapplied bytes. At this multiple of the limit, it also stops taking those that
/// it has no room to park.
const REJECTION_FACTOR: usize = 2;

impl Driver {
    /// Transfers leadership if the leader's disk has stalled, or has fallen far behind the disks of its followers.
    ///
    /// Followers can commit without the leader's disk, so Raft would never detect the stall, but the leader would apply
    /// nothing and renew no leases. It cannot be elected again while the stall lasts, because its own vote must be
    /// durable first.
    pub(super) fn transfer_if_disk_hangs(&mut self, now: Duration) {
        self.completed(); // The process itself may have been paused, and not the disk.
        let timeout = self.context.config.limits.disk_patience;
        let is_stalled = self.writes.is_stalled(timeout, now);
        let lags = self.writes.is_lagging(timeout, now) && self.raft.persisted() < self.raft.committed();
        mutant!(self.context.config.mutants, LaggingLeaderStays, differs lags && !is_stalled => let lags = false);
        // A full disk is handled in `disk_full.rs`.
        let full = self.context.space.room() == FreeSpace::None;
        if !(is_stalled || lags)
            || full
            || self.raft.soft_state().role != Role::Leader
            || self.raft.transferring().is_some()
        {
            return;
        }
        if let Some(to) = transfer::successor(&self.raft, self.roster.contacts(), now, |_| false) {
            let seconds = timeout.as_secs();
            let problem = if is_stalled { "no WAL write has completed" } else { "a WAL write has been waiting" };
            tracing::error!(%to, "{problem} for {seconds} s; transferring leadership. Check this member's disk");
            self.writes.restart_timeout(now); // If the transfer fails, serve requests until the next attempt.
            self.hand_over(to);
        }
    }

    /// Transfers leadership because of a fault of this member's disk or data.
    ///
    /// A transfer needs working links to `to`. If one has already failed in this term, a leader that holds the cluster back
    /// steps down instead, and the other voters elect its successor. They can, if they commit entries that it has not stored.
    pub(super) fn hand_over(&mut self, to: NodeId) {
        let term = self.raft.soft_state().term;
        let has_failed = self.handover_term.replace(term) == Some(term);
        let holds_back = self.raft.persisted() < self.raft.committed() || self.context.damage.withholds();
        mutant!(self.context.config.mutants, FailedHandoverIsRepeated, differs has_failed && holds_back => let has_failed = false);
        if has_failed && holds_back {
            tracing::error!(%to, "stepping down as leader: the leadership transfer has failed");
            self.raft.step(RaftInput::Resign { to });
        } else {
            self.transfer(Some(to), oneshot::channel().0);
        }
    }

    pub(super) fn transfer(&mut self, to: Option<NodeId>, began: oneshot::Sender<Option<NodeId>>) {
        let choice = || transfer::successor(&self.raft, self.roster.contacts(), self.context.now(), |_| false);
        let to = to.or_else(choice);
        if let Some(to) = to {
            self.raft.step(RaftInput::Transfer { to });
        }
        let transferring = self.raft.transferring();
        self.consensus.transferring().send_replace(transferring);
        let _ = began.send(to.filter(|_| transferring == to));
    }

    /// Publishes the state of the leadership transfer. When a transfer ends, retries the parked requests.
    pub(super) fn watch_transfer(&mut self) {
        let transferring = self.raft.transferring();
        let changed = |before: &mut Option<NodeId>| std::mem::replace(before, transferring) != transferring;
        if self.consensus.transferring().send_if_modified(changed) && transferring.is_none() {
            self.unpark();
        }
    }

    /// Whether a proposal that was forwarded to the leader of `term` must be parked until a leadership transfer ends.
    pub(super) fn must_wait(&self, term: Term) -> bool {
        self.raft.transferring().is_some() && self.raft.soft_state().term == term
    }

    /// Whether this member leads and its own WAL or apply task has a backlog, in which case it parks client requests.
    ///
    /// Followers can commit without the leader's disk, so the limit on uncommitted entries does not slow their clients
    /// down. The backlog would grow in memory, and the leader would apply entries and renew leases ever later.
    pub(super) fn is_throttled(&self) -> bool {
        self.headroom().is_none()
    }

    /// The bytes that this member may propose before it is throttled.
    fn headroom(&self) -> Option<usize> {
        if self.raft.soft_state().role != Role::Leader {
            return Some(usize::MAX);
        }
        let limits = &self.context.config.limits;
        let for_apply = limits.unapplied_bytes.checked_sub(self.apply_queue.counted_bytes());
        mutant!(self.context.config.mutants, LeaderApplyUnlimited, when for_apply.is_none() =>
            let for_apply = Some(usize::MAX));
        Some(self.writes.headroom(limits.group_commit_bytes)?.min(for_apply?))
    }

    /// Whether this member leads and throttling has not stopped the growth of its unapplied entries. This is the last
    /// resort, because nobody resends a forwarded proposal.
    pub(super) fn rejects_proposals(&self) -> bool {
        let most = self.context.config.limits.unapplied_bytes.saturating_mul(REJECTION_FACTOR);
        self.raft.soft_state().role == Role::Leader && most < self.apply_queue.counted_bytes()
    }

    /// Parks a proposal for the leader of `term` if that leader is throttled. If too many requests are parked, the
    /// proposal is not held back, so that throttling rejects nothing.
    pub(super) fn throttle(&mut self, data: &Data, term: Term, whose: Parked) -> bool {
        let is_throttled = self.is_throttled() && self.raft.soft_state().term == term;
        mutant!(self.context.config.mutants, LeaderIgnoresBacklog, differs is_throttled => return false);
        is_throttled && self.parking.park(Arc::clone(data), whose, self.context.now())
    }

    /// Proposes the parked requests, until the leader is throttled. Those that still cannot be proposed are parked again.
    pub(super) fn unpark(&mut self) {
        let Some(headroom) = self.headroom() else { return };
        for (data, whose) in self.parking.take(headroom) {
            match whose {
                Parked::Own { id, only_in_term } if self.consensus.awaits(id) => {
                    mutant!(self.context.config.mutants, ParkedForgetsTerm => let only_in_term = None);
                    self.propose(data, only_in_term, id);
                }
                Parked::Own { .. } => {}
                Parked::Forwarded(term) if self.raft.soft_state().term == term => {
                    mutant!(self.context.config.mutants, ForwardedProposalDropped => continue);
                    // Treat it as if it had just arrived.
                    let _ = self.raft.propose(data, false);
                }
                Parked::Forwarded(_) => {} // The proposer sees the later term and retries.
            }
        }
    }

    /// Reports that the entries up to `index` are applied, and retries proposals that this shows to be lost.
    pub(super) fn applied(&mut self, index: Index) {
        if self.raft.applied() < index {
            self.raft.step(RaftInput::Applied { index }); // Most loop iterations find nothing newly applied.
        }
        let Some(term) = self.raft.term_at(index).filter(|term| self.applied_term < *term) else { return };
        self.applied_term = term;
        self.propose_again(term);
    }

    /// Retries the proposals that were lost with the leaders of terms before `term`.
    pub(super) fn propose_again(&mut self, term: Term) {
        for lost in self.consensus.waiters().lost_before(term) {
            match lost.again {
                Some(data) => self.propose(data, None, lost.id),
                None => self.consensus.answer(lost.id, Err(RequestError::LeaderChanged)),
            }
        }
    }

    /// Handles the exit of the process of `peer`.
    pub(super) fn peer_exited(&mut self, peer: NodeId) {
        self.raft.step(RaftInput::Unreachable { peer });
        self.roster.lost(peer);
        mutant!(self.context.config.mutants, NoSuspicion => return);
        self.raft.step(RaftInput::Suspect { peer });
        self.peer_rpcs.lost(peer);
    }
}
