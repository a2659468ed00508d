//! Leadership transfer, on an operator's request (`MoveLeader`) and before a leader shuts down.
//!
//! The Raft core performs the transfer (`evenkeel_raft::transfer`). This module chooses the transferee and waits for
//! the result. The driver parks requests that arrive during a transfer. They go to the new leader, or are handled
//! locally if the transfer is aborted.
//!
//! If no other voter is reachable, the leader shuts down without waiting for a transfer.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb::MoveLeaderRequest;
use evenkeel_raft::{NodeId, Raft, SoftState, mutant};
use tokio::sync::oneshot;

use crate::consensus::Consensus;
use crate::consensus::input::Input;
use crate::error::RequestError;
use crate::member::{Context, failpoint};
use crate::peers::contacts::Contacts;
use crate::state::auth::authorise_as_leader;
use crate::state::shared::Shared;

/// A voter that lags by fewer entries than this counts as up to date. Under load every follower lags a little, and the
/// core sends the missing entries before the transferee campaigns.
const LAG_MAX: u64 = 512;

/// Chooses the transferee among the reachable voters for which `unfit` is false.
///
/// It prefers voters that have all committed entries, and then those with the least lag, which also avoids a voter with
/// a stalled disk. Ties go to the voter that has been in contact longest, because one that has just reconnected may
/// fail again.
pub fn successor(raft: &Raft, contacts: &Contacts, now: Duration, unfit: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let last = raft.last_index().0;
    let voters = &raft.configuration().voters;
    raft.progress()
        .filter(|(peer, _)| voters.contains(peer) && !unfit(*peer))
        .filter_map(|(peer, progress)| {
            let lag = last.saturating_sub(progress.matched.0) / LAG_MAX;
            Some((progress.matched < raft.committed(), lag, contacts.since(peer, now)?, peer))
        })
        .min()
        .map(|(.., peer)| peer)
}

/// Transfers leadership to another member.
pub struct LeaderTransfer {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
}

impl LeaderTransfer {
    /// Creates the member's handle for leadership transfers.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>) -> Arc<LeaderTransfer> {
        Arc::new(LeaderTransfer { context: context.clone(), shared: shared.clone(), consensus: consensus.clone() })
    }

    /// Transfers leadership from this member to the voter that `caller` has requested. Resolves when that voter is the leader.
    ///
    /// A transfer has no entry that could be authorized when it is applied, so the leader first makes sure that its users are current.
    /// A leader whose disk hangs cannot do that, and transfers leadership automatically instead.
    pub async fn move_leader(&self, caller: &Caller, request: &MoveLeaderRequest) -> Result<(), RequestError> {
        let term = self.consensus.leader_term().ok_or(RequestError::NotLeader)?;
        self.consensus.confirm_leadership(term).await?;
        authorise_as_leader(&self.context, &self.shared, caller, request)?;
        if !self.shared.state().cluster().is_voter(request.target_id) {
            return Err(RequestError::BadLeaderTransferee);
        }
        if request.target_id == self.context.ids.member {
            return Ok(());
        }
        self.transfer(Some(NodeId(request.target_id))).await
    }

    /// Transfers leadership before shutdown, if this member is the leader and a transferee is available. A transfer
    /// that times out is retried with the best transferee at that time.
    pub async fn transfer_before_stop(&self) {
        while self.consensus.leader_term().is_some() {
            mutant!(self.context.config.mutants, NoHandover => break);
            match self.transfer(None).await {
                Ok(()) => {}
                Err(error @ RequestError::TimeoutLeaderTransfer) => {
                    tracing::warn!(
                        local_member_id = %NodeId(self.context.ids.member),
                        %error,
                        "leadership transfer failed"
                    );
                }
                Err(error) => return tracing::info!(%error, "skipping leadership transfer before shutdown"),
            }
        }
    }

    /// Transfers leadership to `to`, or to the [`successor`], and waits until it leads.
    async fn transfer(&self, to: Option<NodeId>) -> Result<(), RequestError> {
        let leader_term = self.consensus.leader_term();
        let mut standing = self.consensus.subscribe_soft_state();
        let (began, chosen) = oneshot::channel();
        failpoint!(self.context, "transfer.before");
        self.consensus.try_send_input(Input::Transfer { to, began })?;
        let chosen = chosen.await;
        mutant!(self.context.config.mutants, ExitBlamesTransferee, when chosen.is_err() => let chosen = Ok(None));
        // The driver drops the request only when it ends, for example after a disk error.
        let Some(to) = chosen.map_err(|_| RequestError::Stopped)? else {
            return Err(if self.consensus.leader_term().is_some() {
                RequestError::BadLeaderTransferee
            } else {
                RequestError::NotLeader
            });
        };
        failpoint!(self.context, "transfer.begun");
        let own = NodeId(self.context.ids.member);
        let since = self.context.now();
        tracing::info!(
            local_member_id = %own,
            current_leader_member_id = %own,
            transferee_member_id = %to,
            "leadership transfer starting"
        );
        let given_up = async {
            // If the transfer ends and this member is still the leader in the same term, the transfer was aborted. If another
            // transfer replaces it, the first transferee may still win.
            let mut transferring = self.consensus.transferring().subscribe();
            let _ = transferring.wait_for(Option::is_none).await;
            if self.consensus.leader_term() != leader_term {
                std::future::pending().await
            }
        };
        let decided =
            |now: &SoftState| now.leader == Some(to) || (now.leader.is_some() && leader_term < Some(now.term.0));
        tokio::select! {
            biased;
            () = self.context.lifecycle.stopped() => Err(RequestError::Stopped),
            // A member other than the transferee may have won the election.
            led_by = async { standing.wait_for(decided).await.map(|standing| standing.leader) } => match led_by {
                Ok(leader) if leader == Some(to) => Ok(()),
                Ok(_) => Err(RequestError::TimeoutLeaderTransfer),
                Err(_) => Err(RequestError::Stopped),
            },
            () = given_up => Err(RequestError::TimeoutLeaderTransfer),
            () = self.context.timer(self.context.request_timeout()) => Err(RequestError::TimeoutLeaderTransfer),
        }?;
        tracing::info!(
            local_member_id = %own,
            old_leader_member_id = %own,
            new_leader_member_id = %to,
            took = ?self.context.since(since),
            "leadership transfer finished"
        );
        Ok(())
    }
}
