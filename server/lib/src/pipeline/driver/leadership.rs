//! The driver's handling of leadership transfers and leader changes, and of the requests that they affect.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Data, Index, NodeId, Payload, Term, mutant};
use tokio::sync::oneshot;

use super::Driver;
use super::handover::{Action, Moment, SLOW_FOR};
use crate::consensus::soft_state::DiskTimes;
use crate::error::RequestError;
use crate::leader::transfer;
use crate::pipeline::parking::Parked;
use crate::state::format;

/// A leader parks proposals at the limit of unapplied bytes. At this multiple of the limit, it also stops taking those that
/// it has no room to park.
const REJECTION_FACTOR: usize = 2;

impl Driver {
    /// Gives up leadership if another voter would serve much better.
    pub(super) fn review_leadership(&mut self) {
        self.completed(); // The process itself may have been paused, and not the disk.
        let now = self.context.now();
        let disk_delay = self.writes.delay(now, SLOW_FOR / 2);
        let disk_wait = self.writes.waited(now);
        let times = DiskTimes { delay: self.writes.delay(now, Duration::MAX), stall: self.writes.stall(now, SLOW_FOR) };
        self.consensus.publish_disk_times(times);
        self.raft.set_candidacy(self.handover.candidacy(&self.raft));
        let moment = Moment { raft: &self.raft, contacts: self.roster.contacts(), now, disk_delay, disk_wait };
        match self.handover.tick(moment) {
            Some(Action::Transfer(to)) => self.transfer(Some(to), oneshot::channel().0),
            Some(Action::StepDown(to)) => self.raft.step(RaftInput::Resign { to }),
            None => {}
        }
    }

    /// A new leader must not authorize anything as if there were no users, if it was absent when the first one was added.
    pub(super) fn expect_logged_users(&self) {
        let mut unapplied = (self.shared.applied_index().0..self.raft.last_index().0).map(|index| Index(index).next());
        let adds_users = |index| {
            let payload = self.raft.entry(index).map(|entry| &entry.payload);
            matches!(payload, Some(Payload::Data(data)) if format::adds_users(data))
        };
        if !self.shared.published().may_have_users() && unapplied.any(adds_users) {
            self.shared.published().expect_users();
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

    /// Whether this member leads and its own WAL or apply task has a backlog, or it is measuring its idle links, in
    /// which case it parks client requests.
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
        if self.handover.is_draining() {
            return None;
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
