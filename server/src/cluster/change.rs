//! One change, from the member that was asked to the leader and back.
//!
//! A question to the leader may be lost or repeated, and the leader may be lost with it. At most one entry comes of one
//! wish all the same, because a question is for the leader of one term only and carries an id:
//!
//! - That leader keeps the newest ids with their outcomes, so a repeated question waits for, or gets, the outcome of
//!   the first.
//! - What that leader appended has its term. When an entry of a later term is applied where the change is waited for,
//!   and the change was not, it is lost for certain (see [`crate::consensus::waiters`]); where it was, its outcome is known, even
//!   if the leader cannot tell any more: a removed one is refused, and its answer with it.
//!
//! Only when it is certain that nothing has happened, and nothing will, the next leader is asked, under a new id. So a
//! wish that is repeated never undoes what somebody else did meanwhile.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb;
use evenkeel_proto::peer::MembershipChanged;
use evenkeel_raft::{Index, NodeId, Standing, Term};

use super::propose::{Changes, outcome_in_log};
use super::{Change, MembershipChange, rules};
use crate::consensus::Consensus;
use crate::consensus::input::Health;
use crate::env::Context;
use crate::env::life::Stopped;
use crate::error::RequestError;
use crate::peers::ask::Asks;
use crate::state::MemberInfo;
use crate::state::shared::Shared;

/// Election timeouts without a leader, after which nobody hopes for one any more.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;

/// What the leader says about a change.
pub type Outcome = Result<MembershipChanged, RequestError>;

/// Changes who belongs to the cluster.
pub struct Membership {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) asks: Arc<Asks>,
    pub(super) changes: Changes,
}

impl Membership {
    /// One for a member.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        asks: &Arc<Asks>,
    ) -> Arc<Membership> {
        Arc::new(Membership {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            asks: asks.clone(),
            changes: Changes::default(),
        })
    }

    /// [`Membership::change_for`] a change that a member requests itself, without a client.
    pub async fn change(self: &Arc<Self>, change: Change) -> Result<Vec<etcdserverpb::Member>, RequestError> {
        self.change_for(&Caller::Member, change).await
    }

    /// Changes the membership, here or at the leader, which authorizes `caller`. Returns the members after the change.
    pub async fn change_for(
        self: &Arc<Self>,
        caller: &Caller,
        change: Change,
    ) -> Result<Vec<etcdserverpb::Member>, RequestError> {
        let deadline = self.context.now() + self.context.request_timeout();
        let done = self.route_to_leader(caller, change, deadline).await?;
        if done.members.iter().any(|member| member.id == self.context.ids.member) {
            self.shared.wait_applied(Index(done.index), deadline).await?;
        }
        Ok(done.members.into_iter().map(MemberInfo::from_proto).map(|(id, info)| info.to_client(id)).collect())
    }

    async fn route_to_leader(self: &Arc<Self>, caller: &Caller, change: Change, deadline: Duration) -> Outcome {
        let mut led = self.context.now();
        loop {
            let Standing { leader, term, .. } = self.consensus.standing();
            if leader.is_some() {
                led = self.context.now();
            } else if LEADERLESS_ELECTIONS_MAX * self.context.config.election_timeout < self.context.now() - led {
                self.check_without_leader(&change)?;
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
            if deadline <= self.context.now() {
                let needs_leader = leader.is_none() && matches!(change, Change::Promote(_));
                return Err(if needs_leader { RequestError::NoLeader } else { RequestError::Timeout });
            }
            self.pause().await?;
        }
    }

    /// Without a leader there is no quorum, and nobody can be added. As with etcd, whoever is asked says so.
    fn check_without_leader(&self, change: &Change) -> Result<(), RequestError> {
        let limits = self.limits();
        if !limits.strict || !matches!(change, Change::Add(_)) {
            return Ok(());
        }
        let alone = Health { own: self.context.ids.member, ..Health::default() };
        rules::check(self.shared.state().cluster(), &alone, limits, change)
    }

    /// Asks the leader of `term` until the outcome is known, from it or from the log. [`RequestError::NotLeader`] when
    /// nothing has happened and nothing will.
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
        let mut standing = self.consensus.follow_standing();
        // From here on no later term can go by unnoticed.
        if standing.borrow().term != term {
            return Err(RequestError::NotLeader);
        }
        let asking = async {
            let mut asked_before = false;
            loop {
                let leads = |now: &Standing| now.leader == Some(leader) && now.term == term;
                if standing.wait_for(leads).await.is_err() {
                    return Err(RequestError::Stopped);
                }
                let said = self.asks.change_membership(&self.context, leader, term, caller, change.clone()).await;
                match said {
                    // It may have been done, and the log will say so.
                    Err(
                        RequestError::LeaderChanged
                        | RequestError::Stopped
                        | RequestError::Timeout
                        | RequestError::TimeoutLeaderFail,
                    ) => {}
                    // Its process may be another one now, which knows nothing of what the last one did.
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
            () = self.context.life.stopped() => Err(RequestError::Stopped),
            () = self.context.timer(deadline.saturating_sub(self.context.now())) => {
                let leads = self.consensus.standing().leader == Some(leader);
                Err(if leads { RequestError::Timeout } else { RequestError::TimeoutLeaderFail })
            }
        }
    }

    /// Before the next try.
    pub(super) async fn pause(&self) -> Result<(), Stopped> {
        self.context.sleep(self.context.config.heartbeat_interval).await
    }
}
