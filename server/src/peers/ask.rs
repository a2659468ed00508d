//! Questions between members outside the log: a member that does not lead asks the leader about leases, and the leader
//! asks everybody what they are.
//!
//! A question is one message and its answer another; either may be lost, so the asker waits a bounded time. A request that is
//! forwarded for a client names that client, and the leader authorizes it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use evenkeel_auth::Caller;
use evenkeel_proto::peer as pb;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::store::MembershipChange;
use evenkeel_raft::{NodeId, Term};
use tokio::sync::oneshot;

use super::message;
use crate::env::random::Drawn;
use crate::env::{Context, MessageKind};
use crate::error::RequestError;
use crate::state::auth;

/// What a member answers that does not lead.
const NOT_LEADER: &str = "not leader";

/// The open questions of a member.
pub struct Asks {
    next: AtomicU64,
    open: Mutex<BTreeMap<u64, (NodeId, oneshot::Sender<pb::Answer>)>>,
}

/// An open question, forgotten when nobody waits for its answer any more.
struct Open<'a> {
    asks: &'a Asks,
    id: u64,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.asks.open.lock().expect("not poisoned").remove(&self.id);
    }
}

impl Asks {
    /// Numbers from this seed on: a late answer to an earlier life of the process must meet no question of this one.
    pub fn seeded(seed: u64) -> Asks {
        Asks { next: AtomicU64::new(Drawn::Asks.number(seed)), open: Mutex::default() }
    }

    /// Asks anything. [`RequestError::LeaderChanged`] when no answer comes.
    pub async fn ask(&self, context: &Context, to: NodeId, question: Question) -> Result<Said, RequestError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (reply, answer) = oneshot::channel();
        {
            let mut open = self.open.lock().expect("not poisoned");
            if open.len() >= context.config.limits.open_asks {
                return Err(RequestError::TooManyRequests);
            }
            open.insert(id, (to, reply));
        }
        let _open = Open { asks: self, id };
        let bytes = message::encode_ask(context.ids, to, pb::Ask { id, question: Some(question) });
        context.env.network.send(to, MessageKind::Ask, bytes);
        // Shorter than the whole request may take: an answer that is lost must leave time for another question.
        let patience = 2 * context.config.election_timeout;
        let answer = tokio::select! {
            biased;
            // Without an answer when the one asked is gone.
            answer = answer => answer.map_err(|_| RequestError::LeaderChanged),
            () = context.life.stopped() => Err(RequestError::Stopped),
            () = context.timer(patience) => Err(RequestError::LeaderChanged),
        };
        let answer = answer?;
        match answer.answer {
            Some(said) => Ok(said),
            None if answer.error == NOT_LEADER => Err(RequestError::NotLeader),
            None => Err(RequestError::told(&answer.error).unwrap_or(RequestError::Timeout)),
        }
    }

    /// Asks the leader to renew a lease.
    pub async fn lease_renew(
        &self,
        context: &Context,
        leader: NodeId,
        caller: &Caller,
        lease: i64,
    ) -> Result<i64, RequestError> {
        let question = pb::LeaseRenew { id: lease, caller: Some(auth::header(caller)) };
        match self.ask(context, leader, Question::LeaseRenew(question)).await? {
            Said::LeaseRenewed(renewed) => Ok(renewed.ttl),
            _ => Err(RequestError::LeaderChanged),
        }
    }

    /// Asks a member what it is, and perhaps which data format it knows.
    pub async fn versions(
        &self,
        context: &Context,
        of: NodeId,
        data_format: bool,
    ) -> Result<pb::VersionsTold, RequestError> {
        match self.ask(context, of, Question::Versions(pb::Versions { data_format, ..Default::default() })).await? {
            Said::VersionsTold(told) => Ok(told),
            _ => Err(RequestError::LeaderChanged),
        }
    }

    /// Asks a member for the version of its users and roles. `None` if it runs a build that does not report one.
    pub async fn users_version(&self, context: &Context, of: NodeId) -> Result<Option<pb::UsersVersion>, RequestError> {
        match self.ask(context, of, Question::Versions(pb::Versions { users: true, ..Default::default() })).await? {
            Said::UsersVersion(version) => Ok(Some(version)),
            _ => Ok(None),
        }
    }

    /// Asks the leader of `term` to change who belongs to the cluster. [`RequestError::LeaderChanged`] when no answer
    /// came, [`RequestError::NotLeader`] when it is certain that nothing has come of it, and never will.
    pub async fn change_membership(
        &self,
        context: &Context,
        leader: NodeId,
        term: Term,
        caller: &Caller,
        change: MembershipChange,
    ) -> Result<pb::MembershipChanged, RequestError> {
        let question = pb::ChangeMembership { change: Some(change), term: term.0, caller: Some(auth::header(caller)) };
        match self.ask(context, leader, Question::ChangeMembership(question)).await? {
            Said::MembershipChanged(done) => Ok(done),
            _ => Err(RequestError::LeaderChanged),
        }
    }

    /// Asks the leader for the time left of a lease.
    pub async fn lease_time_to_live(
        &self,
        context: &Context,
        leader: NodeId,
        caller: &Caller,
        lease: i64,
        keys: bool,
    ) -> Result<LeaseTtl, RequestError> {
        let question =
            Question::LeaseTimeToLive(pb::LeaseTimeToLive { id: lease, keys, caller: Some(auth::header(caller)) });
        match self.ask(context, leader, question).await? {
            Said::LeaseTtl(said) => Ok(LeaseTtl { ttl: said.ttl, granted_ttl: said.granted_ttl, keys: said.keys }),
            _ => Err(RequestError::LeaderChanged),
        }
    }

    /// The process of `peer` is gone: what it was asked will not be answered.
    pub fn lost(&self, peer: NodeId) {
        self.open.lock().expect("not poisoned").retain(|_, (asked, _)| *asked != peer);
    }

    /// Takes an answer; one that nobody waits for any more is dropped, and one of somebody else than was asked.
    pub fn answered(&self, from: NodeId, answer: pb::Answer) {
        let mut open = self.open.lock().expect("not poisoned");
        if open.get(&answer.id).is_some_and(|(asked, _)| *asked == from)
            && let Some((_, reply)) = open.remove(&answer.id)
        {
            let _ = reply.send(answer);
        }
    }
}

/// The answer to a question about a lease's time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTtl {
    /// Seconds left, -1 when there is no such lease.
    pub ttl: i64,
    /// Seconds granted.
    pub granted_ttl: i64,
    /// The keys attached, when asked for.
    pub keys: Vec<bytes::Bytes>,
}

/// Answers the question `id` of another member.
pub fn reply(context: &Context, to: NodeId, id: u64, said: Result<Said, RequestError>) {
    let (error, answer) = match said {
        Ok(said) => (String::new(), Some(said)),
        Err(RequestError::NotLeader) => (NOT_LEADER.to_owned(), None),
        Err(error) => (error.to_string(), None),
    };
    let bytes = message::encode_answer(context.ids, to, pb::Answer { id, error, answer });
    context.env.network.send(to, MessageKind::Ask, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_was_asked_in_this_life_answers() {
        let (asks, earlier) = (Asks::seeded(1), Asks::seeded(2));
        let (id, before) = (asks.next.load(Ordering::Relaxed), earlier.next.load(Ordering::Relaxed));
        assert!(id.abs_diff(before) >= crate::config::limits::Limits::USUAL.open_asks as u64);
        let (reply, mut answer) = oneshot::channel();
        asks.open.lock().unwrap().insert(id, (NodeId(2), reply));
        let said = |id| pb::Answer { id, ..pb::Answer::default() };
        asks.answered(NodeId(2), said(before));
        asks.answered(NodeId(3), said(id));
        assert!(answer.try_recv().is_err());
        asks.answered(NodeId(2), said(id));
        assert_eq!(answer.try_recv().unwrap().id, id);
    }
}
