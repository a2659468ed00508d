//! The leader's half of a change of members: checked against the state and the moment, proposed, and waited for.
//!
//! A question may be repeated: the leader keeps the newest ids with their outcomes, and makes at most one entry of each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::peer::MembershipChanged;
use evenkeel_raft::{ChangeError, Index, MemberChange, Mutant, Term};
use prost::Message;
use tokio::sync::{oneshot, watch};

use super::change::{Membership, Outcome};
use super::rules::{self, Limits};
use super::{Change, MembershipChange, for_raft};
use crate::consensus::input::{Input, Proposal};
use crate::consensus::waiters::Answer;
use crate::env::point;
use crate::error::RequestError;
use crate::state::auth::authorise_as_leader;

/// Requests whose outcome a leader remembers, each for as long as it may be asked for again.
const REMEMBERED_MAX: usize = 1_024;

/// The changes a leader was asked for lately.
#[derive(Default)]
pub struct Changes {
    asked: Mutex<Asked>,
}

#[derive(Default)]
struct Asked {
    outcomes: BTreeMap<u64, watch::Receiver<Option<Outcome>>>,
    /// Oldest first, with the time from which on nobody asks again.
    order: VecDeque<(u64, Duration)>,
}

impl Changes {
    /// Where the outcome of this request will be, and, when it is new, whom to tell. It may be asked for `until` then.
    #[expect(clippy::type_complexity, reason = "the two ends of one channel")]
    fn once(
        &self,
        request: u64,
        now: Duration,
        until: Duration,
    ) -> Result<(watch::Receiver<Option<Outcome>>, Option<watch::Sender<Option<Outcome>>>), RequestError> {
        let mut asked = self.asked.lock().expect("not poisoned");
        if let Some(outcome) = asked.outcomes.get(&request) {
            return Ok((outcome.clone(), None));
        }
        while let Some((oldest, _)) = asked.order.pop_front_if(|(_, until)| *until <= now) {
            asked.outcomes.remove(&oldest);
        }
        if REMEMBERED_MAX <= asked.order.len() {
            return Err(RequestError::TooManyRequests);
        }
        let (tell, outcome) = watch::channel(None);
        asked.outcomes.insert(request, outcome.clone());
        asked.order.push_back((request, until));
        Ok((outcome, Some(tell)))
    }
}

impl Membership {
    /// [`Membership::change_as_leader_for`] a change that the leader requests itself, without a client.
    pub async fn change_as_leader(self: &Arc<Self>, change: MembershipChange, term: Term) -> Outcome {
        self.change_as_leader_for(Caller::Member, change, term).await
    }

    /// Makes a change as the leader of `term`, if `caller` is allowed to. A repeated request gets the outcome of the first.
    pub async fn change_as_leader_for(
        self: &Arc<Self>,
        caller: Caller,
        change: MembershipChange,
        term: Term,
    ) -> Outcome {
        let now = self.context.now();
        // As long as the other asks, and once more for clocks that differ.
        let (mut outcome, first) =
            self.changes.once(change.request_id, now, now + 2 * self.context.request_timeout())?;
        if let Some(tell) = first {
            let membership = Arc::clone(self);
            // On its own: whoever asked may give up, or be gone with its connection.
            tokio::spawn(async move {
                let promotes = matches!(change.change, Some(Change::Promote(_)));
                let made = membership.propose_checked(&caller, change, term.0).await;
                let metrics = &membership.context.metrics;
                match &made {
                    Ok(_) if promotes => metrics.learner_promotions.inc(),
                    Err(error) if promotes => metrics.learner_refusals.with_label_values(&[error.text()]).inc(),
                    _ => {}
                }
                let _ = tell.send(Some(made));
            });
        }
        match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().expect("waited for"),
            Err(_) => Err(RequestError::Stopped),
        }
    }

    async fn propose_checked(&self, caller: &Caller, change: MembershipChange, term: u64) -> Outcome {
        let deadline = self.context.now() + self.context.request_timeout();
        let told = allowed_from_peer(&change).ok_or(RequestError::MemberNotFound)?;
        let applied = self.consensus.await_answer(change.request_id);
        let index = loop {
            self.authorise(caller, &told, term, deadline).await?;
            let (configuration_index, changes) = self.checked(&told, term, deadline).await?;
            let (reply, index) = oneshot::channel();
            let proposal = Proposal {
                id: change.request_id,
                term,
                configuration_index,
                changes,
                data: change.encode_to_vec().into(),
                reply,
            };
            let is_joint = proposal.changes.len() > 1 && matches!(told, Change::Promote(_));
            point!(self.context, "membership.before_propose");
            self.consensus.hand_in(Input::Change(proposal))?;
            match index.await.map_err(|_| RequestError::Stopped)? {
                Ok(index) => {
                    if is_joint {
                        point!(self.context, "membership.joint.appended");
                    }
                    break index;
                }
                Err(ChangeError::NotLeader { .. }) => return Err(RequestError::NotLeader),
                Err(ChangeError::Impossible) => return Err(RequestError::NotEnoughStartedMembers),
                Err(ChangeError::NoChange) => return Err(RequestError::MemberExists),
                Err(ChangeError::TooEarly | ChangeError::InProgress | ChangeError::Transferring) => {}
            }
            if deadline <= self.context.now() {
                return Err(RequestError::Timeout);
            }
            self.pause().await?;
        };
        point!(self.context, "membership.appended");
        tracing::info!(index = index.0, change = ?told, "proposed a change of membership");
        let left = deadline.saturating_sub(self.context.now());
        tokio::select! {
            biased;
            answer = applied => outcome_in_log(answer)?,
            () = self.context.life.stopped() => return Err(RequestError::Stopped),
            () = self.context.timer(left) => {
                return Err(if self.consensus.reign() == Some(term) { RequestError::Timeout } else { RequestError::TimeoutLeaderFail });
            }
        };
        point!(self.context, "membership.applied");
        self.after_apply(Some(index), deadline).await
    }

    /// Checks `caller` against the newest users and roles. A configuration takes effect when it is appended, so the check cannot
    /// be left until the entry is applied.
    async fn authorise(
        &self,
        caller: &Caller,
        change: &Change,
        term: u64,
        deadline: Duration,
    ) -> Result<(), RequestError> {
        if *caller == Caller::Member {
            return Ok(());
        }
        if self.consensus.reign() != Some(term) {
            return Err(RequestError::NotLeader);
        }
        self.shared.wait_applied(Index(self.consensus.raft_status().committed), deadline).await?;
        // Without users no quorum is needed here: removing a voter that never started must remain possible.
        if self.shared.published().may_have_users() {
            self.consensus.read_barrier().await?;
        }
        authorise_as_leader(&self.context, &self.shared, caller, change)
    }

    /// Waits until the change can be judged, and judges it. Gives the configuration on which it was, and what Raft is told.
    async fn checked(
        &self,
        told: &Change,
        term: u64,
        deadline: Duration,
    ) -> Result<(Index, Vec<MemberChange>), RequestError> {
        loop {
            let mut health = self.consensus.health().await?;
            if self.context.config.mutants.on(Mutant::PromoteUnready) {
                health.persisted = Index(0); // Everybody is as far as that.
            }
            if health.term != term || self.consensus.reign() != Some(term) {
                return Err(RequestError::NotLeader);
            }
            self.shared.wait_applied(health.configuration_index, deadline).await?;
            let state = self.shared.state();
            if state.cluster().configuration.is_joint() {
                // It will be left.
                self.pause().await?;
                if deadline <= self.context.now() {
                    return Err(RequestError::Timeout);
                }
                continue;
            }
            rules::check(state.cluster(), &health, self.limits(), told).inspect_err(|error| {
                tracing::warn!(change = ?told, %error, "rejecting a change of membership");
            })?;
            let changes = for_raft(state.cluster(), told);
            if let Some(id) = rules::unpublished_voter(state.cluster(), &health, &changes) {
                // It will have its name soon.
                self.pause().await?;
                if deadline <= self.context.now() {
                    tracing::warn!(change = ?told, voter = format!("{id:x}"), "a voter that runs has no name yet");
                    return Err(RequestError::Timeout);
                }
                continue;
            }
            return Ok((health.configuration_index, changes));
        }
    }

    /// The change was applied here, by this entry if it is known by which.
    pub(super) async fn after_apply(&self, index: Option<Index>, deadline: Duration) -> Outcome {
        // Whom it replaced goes when the joint configuration is left.
        while self.shared.state().cluster().configuration.is_joint() && self.context.now() < deadline {
            self.pause().await?;
        }
        let state = self.shared.state();
        let index = index.map_or(state.store.applied().0, |index| index.0);
        let members = state.cluster().records();
        Ok(MembershipChanged { index, members })
    }

    pub(super) fn limits(&self) -> Limits {
        let config = &self.context.config;
        let healthy_for = config.limits.healthy_for;
        Limits { strict: config.strict_reconfig_check, max_learners: config.max_learners, healthy_for }
    }
}

/// What may be asked of a leader. To begin anew is none of it: a member that stands alone does that by itself.
fn allowed_from_peer(change: &MembershipChange) -> Option<Change> {
    change.change.clone().filter(|change| !matches!(change, Change::ForceNew(_)))
}

/// What became of an entry that was waited for. [`RequestError::NotLeader`] when it is lost with its leader's term.
pub(super) fn outcome_in_log(answer: Answer) -> Result<(), RequestError> {
    match answer {
        Ok(_) => Ok(()),
        Err(RequestError::LeaderChanged) => Err(RequestError::NotLeader),
        Err(refused) => Err(refused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_one_outcome_for_as_long_as_it_may_be_asked_for_again() {
        let (changes, at) = (Changes::default(), Duration::from_secs);
        let is_new = |id, now| changes.once(id, at(now), at(now + 14)).map(|(_, first)| first.is_some());
        assert_eq!(is_new(7, 0), Ok(true));
        assert_eq!(is_new(7, 13), Ok(false));
        for id in 100..100 + REMEMBERED_MAX as u64 - 1 {
            assert_eq!(is_new(id, 1), Ok(true));
        }
        assert_eq!(is_new(8, 13), Err(RequestError::TooManyRequests));
        assert_eq!(is_new(7, 13), Ok(false));
        assert_eq!(is_new(8, 14), Ok(true), "nobody asks for the first again");
        assert_eq!(changes.asked.lock().unwrap().outcomes.len(), REMEMBERED_MAX);
    }

    #[test]
    fn no_leader_is_asked_to_begin_anew() {
        let asked = |change| allowed_from_peer(&MembershipChange { request_id: 1, change });
        assert_eq!(asked(Some(Change::ForceNew(Default::default()))), None);
        assert_eq!(asked(None), None);
        assert_eq!(asked(Some(Change::Remove(2))), Some(Change::Remove(2)));
    }
}
