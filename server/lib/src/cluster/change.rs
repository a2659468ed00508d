//! Routes a membership change from the member that received it to the leader, and returns the result.
//!
//! The RPC to the leader may be lost or duplicated, and the leader may fail. One request still produces at most one
//! entry, because each RPC has an ID and is addressed to the leader of one term:
//!
//! - That leader remembers recent IDs and their results, so a repeated RPC gets the result of the first.
//! - Any entry that this leader appends has its term. If the waiting member applies an entry of a later term without
//!   having applied the change, the change is definitely lost (see [`crate::consensus::waiters`]). If it has applied
//!   the change, it knows the result even if the leader can no longer deliver it, as happens when the leader removed
//!   itself and its messages are rejected.
//!
//! The request goes to the next leader, with a new ID, only when it is certain that it has not taken effect and never
//! will. A retry therefore never undoes another client's change.
//!
//! Such a retry also gives a new member another member ID. A process may have taken the first one from the lost entry, and
//! have been told to discard its data (see [`super::first_start`]). It could never start under that ID again.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb;
use evenkeel_proto::peer::MembershipChanged;
use evenkeel_proto::store::{Member, Replacement};
use evenkeel_raft::{Index, NodeId, SoftState, Term, mutant};

use super::propose::{Changes, outcome_in_log};
use super::{Change, MembershipChange, member_id, rules};
use crate::consensus::Consensus;
use crate::consensus::input::Health;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::lifecycle::Stopped;
use crate::peers::rpcs::PeerRpcs;
use crate::state::MemberInfo;
use crate::state::shared::Shared;

/// After this many election timeouts without a leader, the quorum is considered lost.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;

/// The leader's result for a membership change.
pub type Outcome = Result<MembershipChanged, RequestError>;

/// Changes the cluster's membership.
pub struct Membership {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) peer_rpcs: Arc<PeerRpcs>,
    pub(super) changes: Changes,
}

impl Membership {
    /// Creates the member's handle for membership changes.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        peer_rpcs: &Arc<PeerRpcs>,
    ) -> Arc<Membership> {
        Arc::new(Membership {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            peer_rpcs: peer_rpcs.clone(),
            changes: Changes::default(),
        })
    }

    /// Like [`Membership::change_for`], for a change that the member requests itself, without a client.
    pub async fn change(self: &Arc<Self>, change: Change) -> Result<Vec<etcdserverpb::Member>, RequestError> {
        self.change_for(&Caller::Member, change).await
    }

    /// Changes the membership, here or at the leader, which authorizes `caller`. Returns the members after the change.
    pub async fn change_for(
        self: &Arc<Self>,
        caller: &Caller,
        mut change: Change,
    ) -> Result<Vec<etcdserverpb::Member>, RequestError> {
        self.commit(caller, &mut change).await
    }

    /// Like [`Membership::change_for`]. If `change` adds a member, it has that member's final ID afterwards.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        caller: &Caller,
        change: &mut Change,
    ) -> Result<Vec<etcdserverpb::Member>, RequestError> {
        let deadline = self.context.now() + self.context.request_timeout();
        let done = self.route_to_leader(caller, change, deadline).await?;
        if done.members.iter().any(|member| member.id == self.context.ids.member) {
            self.shared.wait_applied(Index(done.index), deadline).await?;
        }
        Ok(done.members.into_iter().map(MemberInfo::from_proto).map(|(id, info)| info.to_client(id)).collect())
    }

    async fn route_to_leader(self: &Arc<Self>, caller: &Caller, change: &mut Change, deadline: Duration) -> Outcome {
        let mut led = self.context.now();
        loop {
            let SoftState { leader, term, .. } = self.consensus.standing();
            if leader.is_some() {
                led = self.context.now();
            } else if LEADERLESS_ELECTIONS_MAX * self.context.config.election_timeout < self.context.now() - led {
                self.check_without_leader(change)?;
            }
            let told = MembershipChange { request_id: self.consensus.next_request_id(), change: Some(change.clone()) };
            let outcome = match leader {
                Some(leader) if leader.0 == self.context.ids.member => {
                    self.change_as_leader_for(caller.clone(), told, term).await
                }
                Some(leader) => self.forward(leader, term, caller, told, deadline).await,
                None => Err(RequestError::NoLeader),
            };
            match outcome {
                Err(RequestError::NotLeader | RequestError::NoLeader) => {}
                outcome => return outcome,
            }
            if leader.is_some()
                && let Change::Add(new) | Change::Replace(Replacement { new: Some(new), .. }) = change
            {
                new.id = self.id_for_retry(new);
            }
            if deadline <= self.context.now() {
                let needs_leader = leader.is_none() && matches!(change, Change::Promote(_));
                return Err(if needs_leader { RequestError::NoLeader } else { RequestError::Timeout });
            }
            self.pause().await?;
        }
    }

    /// Derives a new member's next ID from its last one, so that every attempt has another ID even if the clock stands still.
    fn id_for_retry(&self, new: &Member) -> u64 {
        mutant!(self.context.config.mutants, RetriedAddKeepsId => return new.id);
        member_id(&new.peer_urls, &new.id.to_string(), None)
    }

    /// Without a leader there is no quorum, so no member can be added. As in etcd, the receiving member reports this
    /// itself.
    fn check_without_leader(&self, change: &Change) -> Result<(), RequestError> {
        let limits = self.limits();
        if !limits.strict || !matches!(change, Change::Add(_)) {
            return Ok(());
        }
        let alone = Health { own: self.context.ids.member, ..Health::default() };
        rules::check(self.shared.state().cluster(), &alone, limits, change)
    }

    /// Sends the request to the leader of `term` repeatedly, until the result is known from a response or from the Raft
    /// log. [`RequestError::NotLeader`] means that the change has not taken effect and never will.
    async fn forward(
        &self,
        leader: NodeId,
        term: Term,
        caller: &Caller,
        change: MembershipChange,
        deadline: Duration,
    ) -> Outcome {
        let mut applied = self.consensus.await_answer(change.request_id);
        self.consensus.waiters().proposed(change.request_id, term, None);
        let mut standing = self.consensus.subscribe_soft_state();
        // The waiter is registered now, so any later term will be noticed. Check that none has begun already.
        if standing.borrow().term != term {
            return Err(RequestError::NotLeader);
        }
        let asking = async {
            let mut asked_before = false;
            loop {
                let leads = |now: &SoftState| now.leader == Some(leader) && now.term == term;
                if standing.wait_for(leads).await.is_err() {
                    return Err(RequestError::Stopped);
                }
                let said = self.peer_rpcs.change_membership(&self.context, leader, term, caller, change.clone()).await;
                match said {
                    // The change may have been made. The Raft log will show whether it was.
                    Err(
                        RequestError::LeaderChanged
                        | RequestError::Stopped
                        | RequestError::Timeout
                        | RequestError::TimeoutLeaderFail,
                    ) => {}
                    // The leader may have restarted and forgotten an earlier attempt.
                    Err(RequestError::NotLeader) if asked_before => {}
                    said => return said,
                }
                asked_before = true;
                self.pause().await?;
            }
        };
        tokio::select! {
            biased;
            answer = &mut applied => {
                outcome_in_log(answer)?;
                self.after_apply(None, deadline).await
            }
            said = asking => said,
            () = self.context.lifecycle.stopped() => Err(RequestError::Stopped),
            () = self.context.timer(deadline.saturating_sub(self.context.now())) => {
                let leads = self.consensus.standing().leader == Some(leader);
                Err(if leads { RequestError::Timeout } else { RequestError::TimeoutLeaderFail })
            }
        }
    }

    /// Waits before the next attempt.
    pub(super) async fn pause(&self) -> Result<(), Stopped> {
        self.context.sleep(self.context.config.heartbeat_interval).await
    }
}
