//! The leader's side of a membership change: checks it against the state and the members' health, proposes it, and
//! waits until it is applied.
//!
//! A request may be repeated. The leader remembers recent request IDs and their results, and appends at most one entry
//! for each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::peer::MembershipChanged;
use evenkeel_raft::{ChangeError, Index, MemberChange, Term, mutant};
use prost::Message;
use tokio::sync::{oneshot, watch};

use super::change::{Membership, Outcome};
use super::rules::{self, Limits};
use super::{Change, MembershipChange, for_raft};
use crate::consensus::input::{Input, Proposal};
use crate::consensus::waiters::Answer;
use crate::error::RequestError;
use crate::member::failpoint;
use crate::state::auth::authorise_as_leader;

/// The maximum number of requests that the leader remembers. Each is kept for as long as it may be retried.
const REMEMBERED_MAX: usize = 1_024;

/// The membership changes that this member was recently asked to make as the leader.
#[derive(Default)]
pub struct Changes {
    asked: Mutex<Asked>,
}

#[derive(Default)]
struct Asked {
    outcomes: BTreeMap<u64, watch::Receiver<Option<Outcome>>>,
    /// The request IDs, oldest first, each with the time after which it is no longer retried.
    order: VecDeque<(u64, Duration)>,
}

impl Changes {
    /// Returns a receiver for the request's result and, if the request is new, the sender. A new request is remembered
    /// until `until`.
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
    /// Like [`Membership::change_as_leader_for`], for a change that the leader requests itself, without a client.
    pub async fn change_as_leader(self: &Arc<Self>, change: MembershipChange, term: Term) -> Outcome {
        self.change_as_leader_for(Caller::Member, change, term).await
    }

    /// Makes a change as the leader of `term`, if `caller` is allowed to. A repeated request gets the outcome of the
    /// first.
    pub async fn change_as_leader_for(
        self: &Arc<Self>,
        caller: Caller,
        change: MembershipChange,
        term: Term,
    ) -> Outcome {
        let now = self.context.now();
        // Remember it for as long as the sender may retry, doubled to allow for clock drift.
        let (mut outcome, first) =
            self.changes.once(change.request_id, now, now + 2 * self.context.request_timeout())?;
        if let Some(tell) = first {
            let membership = Arc::clone(self);
            // Use a separate task, because the caller may give up or lose its connection.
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
            failpoint!(self.context, "membership.before_propose");
            self.consensus.try_send_input(Input::Change(proposal))?;
            match index.await.map_err(|_| RequestError::Stopped)? {
                Ok(index) => {
                    if is_joint {
                        failpoint!(self.context, "membership.joint.appended");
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
        failpoint!(self.context, "membership.appended");
        tracing::info!(index = index.0, change = ?told, "proposed a change of membership");
        let left = deadline.saturating_sub(self.context.now());
        tokio::select! {
            biased;
            answer = applied => outcome_in_log(answer)?,
            () = self.context.lifecycle.stopped() => return Err(RequestError::Stopped),
            () = self.context.timer(left) => {
                return Err(if self.consensus.leader_term() == Some(term) {
                    RequestError::Timeout
                } else {
                    RequestError::TimeoutLeaderFail
                });
            }
        };
        failpoint!(self.context, "membership.applied");
        self.after_apply(Some(index), deadline).await
    }

    /// Checks `caller` against the newest users and roles. A configuration takes effect when it is appended, so the
    /// check cannot be left until the entry is applied.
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
        if self.consensus.leader_term() != Some(term) {
            return Err(RequestError::NotLeader);
        }
        self.shared.wait_applied(Index(self.consensus.raft_status().committed), deadline).await?;
        // Without users no quorum is needed here: removing a voter that never started must remain possible.
        if self.shared.published().may_have_users() {
            self.consensus.read_barrier().await?;
        }
        authorise_as_leader(&self.context, &self.shared, caller, change)
    }

    /// Waits until the change can be checked, and checks it. Returns the index of the configuration that it was checked
    /// against, and the changes for Raft.
    async fn checked(
        &self,
        told: &Change,
        term: u64,
        deadline: Duration,
    ) -> Result<(Index, Vec<MemberChange>), RequestError> {
        loop {
            let health = self.consensus.health().await?;
            mutant!(self.context.config.mutants, PromoteUnready =>
                let health = crate::consensus::input::Health { persisted: Index(0), ..health });
            if health.term != term || self.consensus.leader_term() != Some(term) {
                return Err(RequestError::NotLeader);
            }
            self.shared.wait_applied(health.configuration_index, deadline).await?;
            let state = self.shared.state();
            if state.cluster().configuration.is_joint() {
                // Wait for the joint configuration to end.
                self.pause().await?;
                if deadline <= self.context.now() {
                    return Err(RequestError::Timeout);
                }
                continue;
            }
            if let Err(error) = rules::check(state.cluster(), &health, self.limits(), told) {
                if needs_confirmation(error, state.cluster().configuration.voters.len()) {
                    drop(state);
                    self.consensus.confirm_leadership(term).await?;
                }
                tracing::warn!(change = ?told, %error, "rejecting a change of membership");
                return Err(error);
            }
            let changes = for_raft(state.cluster(), told);
            if let Some(id) = rules::unpublished_voter(state.cluster(), &health, &changes) {
                // Wait for that voter to publish its name.
                self.pause().await?;
                if deadline <= self.context.now() {
                    tracing::warn!(
                        change = ?told,
                        voter = format!("{id:x}"),
                        "membership change timed out: a running voter has not published its name yet"
                    );
                    return Err(RequestError::Timeout);
                }
                continue;
            }
            return Ok((health.configuration_index, changes));
        }
    }

    /// Builds the result after the change was applied on this member. `index` is the index of its entry, if known.
    pub(super) async fn after_apply(&self, index: Option<Index>, deadline: Duration) -> Outcome {
        // A replaced member is removed only when the joint configuration ends.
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

/// Whether a deposed leader could return `error` wrongly. The errors about the members' health are about its own view, and must
/// also be reported without a quorum. With up to two `voters` the leader belongs to every quorum, so it cannot be deposed unnoticed.
fn needs_confirmation(error: RequestError, voters: usize) -> bool {
    use RequestError::{MemberExists, MemberNotFound, MemberNotLearner, PeerUrlExists, TooManyLearners};
    2 < voters && matches!(error, MemberExists | MemberNotFound | MemberNotLearner | PeerUrlExists | TooManyLearners)
}

/// Returns the change if it may be requested from a leader. `ForceNew` may not: a member only writes that itself.
fn allowed_from_peer(change: &MembershipChange) -> Option<Change> {
    change.change.clone().filter(|change| !matches!(change, Change::ForceNew(_)))
}

/// Converts the result of waiting for the entry. [`RequestError::NotLeader`] means that it was lost with its term.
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
        let changes = Changes::default();
        let at = Duration::from_secs;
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
    fn a_rejection_needs_a_quorum_only_if_a_newer_leader_could_decide_otherwise() {
        assert!(needs_confirmation(RequestError::MemberNotFound, 3));
        assert!(!needs_confirmation(RequestError::MemberNotFound, 2));
        assert!(!needs_confirmation(RequestError::Unhealthy, 3));
    }

    #[test]
    fn no_leader_is_asked_to_begin_anew() {
        let asked = |change| allowed_from_peer(&MembershipChange { request_id: 1, change });
        assert_eq!(asked(Some(Change::ForceNew(Default::default()))), None);
        assert_eq!(asked(None), None);
        assert_eq!(asked(Some(Change::Remove(2))), Some(Change::Remove(2)));
    }
}
