//! Leadership that changes hands, and what becomes of requests meanwhile.

use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Index, Mutant, NodeId, Term};
use tokio::sync::oneshot;

use super::Driver;
use crate::env::space::Room;
use crate::error::RequestError;
use crate::leader::transfer;
use crate::pipeline::parking::Parked;

impl Driver {
    /// Followers commit without a leader's disk, so one that hangs would go unnoticed for ever: nothing is applied here,
    /// nobody renews a lease. Who has given its leadership away cannot win it back before its own vote is durable.
    pub(super) fn transfer_if_disk_hangs(&mut self, now: Duration) {
        self.completed(); // This process may have been the one that hung.
        let patience = self.context.config.limits.disk_patience;
        let hangs = self.silent_since.is_some_and(|since| since + patience <= now);
        // (On a full disk it is known why: see `space.rs`.)
        let full = self.context.space.room() == Room::None;
        if !hangs || full || self.raft.standing().role != Role::Leader || self.raft.transferring().is_some() {
            return;
        }
        if let Some(to) = transfer::successor(&self.raft, self.roster.contacts(), now, |_| false) {
            let seconds = patience.as_secs();
            tracing::error!(%to, "the disk has confirmed nothing for {seconds} s: another member is asked to lead");
            self.silent_since = Some(now); // If that comes to nothing, requests are served until the next try.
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

    /// A transfer that ended without a new standing was given up: requests are taken again.
    pub(super) fn watch_transfer(&mut self) {
        let transferring = self.raft.transferring();
        let changed = |before: &mut Option<NodeId>| std::mem::replace(before, transferring) != transferring;
        if self.consensus.transferring().send_if_modified(changed) && transferring.is_none() {
            self.unpark();
        }
    }

    /// Whether a proposal that was forwarded to the leader of `term` may still be taken here, but not now.
    pub(super) fn must_wait(&self, term: Term) -> bool {
        self.raft.transferring().is_some() && self.raft.standing().term == term
    }

    /// Hands on what waited. What cannot be handed on yet waits again.
    pub(super) fn unpark(&mut self) {
        for (data, whose) in self.parking.take() {
            match whose {
                Parked::Own { id, only_in_term } if self.consensus.awaits(id) => {
                    let forgets = self.context.config.mutants.on(Mutant::ParkedForgetsTerm);
                    self.propose(data, only_in_term.filter(|_| !forgets), id);
                }
                Parked::Own { .. } => {}
                Parked::Forwarded(term) if self.raft.standing().term == term => {
                    // As if it had arrived now.
                    let _ = self.raft.propose(data, false);
                }
                Parked::Forwarded(_) => {} // Its proposer sees a later term, and proposes it again.
            }
        }
    }

    /// Entries up to `index` were applied.
    pub(super) fn applied(&mut self, index: Index) {
        if self.raft.applied() < index {
            self.raft.step(RaftInput::Applied { index }); // The loop turns for many other reasons.
        }
        let Some(term) = self.raft.term_at(index).filter(|term| self.applied_term < *term) else { return };
        self.applied_term = term;
        self.propose_again(term);
    }

    /// What leaders of terms before `term` were given, and lost, is proposed again.
    pub(super) fn propose_again(&mut self, term: Term) {
        for lost in self.consensus.waiters().lost_before(term) {
            match lost.again {
                Some(data) => self.propose(data, None, lost.id),
                None => self.consensus.answer(lost.id, Err(RequestError::LeaderChanged)),
            }
        }
    }

    /// The process of `peer` is gone.
    pub(super) fn gone(&mut self, peer: NodeId) {
        self.raft.step(RaftInput::Unreachable { peer });
        self.roster.lost(peer);
        if !self.context.config.mutants.on(Mutant::NoSuspicion) {
            self.raft.step(RaftInput::Suspect { peer });
            self.asks.lost(peer);
        }
    }
}
