//! Peer RPCs outside the Raft log. For example, followers forward lease requests to the leader, and the leader asks
//! every member for its version.
//!
//! A request and its response are one message each. Either may be lost, so every call has a timeout. A request that is
//! forwarded for a client identifies that client, and the leader authorizes it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::peer as pb;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::store::MembershipChange;
use evenkeel_raft::{NodeId, Term, mutant};
use tokio::sync::oneshot;

use super::{message, relay};
use crate::env::MessageKind;
use crate::error::RequestError;
use crate::member::Context;
use crate::state::auth;
use crate::util::random::RandomPurpose;

/// The error text with which a member responds if it is not the leader.
const NOT_LEADER: &str = "not leader";

/// The limit on outstanding [probes](PeerRpcs::probe). A leader's survey makes a voter send fewer than 300 to each peer at once.
pub(crate) const OPEN_PROBES_MAX: usize = 16_384;

/// The recipient and the caller of each outstanding RPC, by its ID.
type Outstanding = Mutex<BTreeMap<u64, (NodeId, oneshot::Sender<pb::Answer>)>>;

/// A member's outstanding peer RPCs.
pub struct PeerRpcs {
    next: AtomicU64,
    open: Outstanding,
    probes: Outstanding,
}

/// Unregisters an outstanding RPC when its caller stops waiting.
struct Open<'a> {
    table: &'a Outstanding,
    id: u64,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.table.lock().expect("not poisoned").remove(&self.id);
    }
}

/// The timeout of an RPC. It is shorter than the request timeout, so that there is time to retry after a lost response.
pub fn usual_timeout(context: &Context) -> Duration {
    2 * context.config.election_timeout
}

impl PeerRpcs {
    /// Derives the first RPC ID from `seed`, so that a late response to an earlier process incarnation matches no RPC
    /// of this one.
    pub fn seeded(seed: u64) -> PeerRpcs {
        let next = AtomicU64::new(RandomPurpose::Asks.number(seed));
        PeerRpcs { next, open: Mutex::default(), probes: Mutex::default() }
    }

    /// The number of RPCs other than probes that have no response yet.
    pub(crate) fn count(&self) -> usize {
        self.open.lock().expect("not poisoned").len()
    }

    /// The number of probes that have no response yet.
    pub(crate) fn probe_count(&self) -> usize {
        self.probes.lock().expect("not poisoned").len()
    }

    /// Sends a request and waits for the response. Fails with [`RequestError::LeaderChanged`] if none arrives.
    pub async fn ask(&self, context: &Context, to: NodeId, question: Question) -> Result<Said, RequestError> {
        self.ask_within(context, to, question, usual_timeout(context)).await
    }

    /// Works like [`PeerRpcs::ask`] with another timeout.
    pub async fn ask_within(
        &self,
        context: &Context,
        to: NodeId,
        question: Question,
        timeout: Duration,
    ) -> Result<Said, RequestError> {
        self.call((&self.open, context.config.limits.open_asks), context, to, question, timeout).await
    }

    /// Works like [`PeerRpcs::ask_within`], for a caller that judges the peer or its link by the outcome.
    ///
    /// Probes have a limit of their own. Forwarded requests pile up when the leader serves badly, and a probe that they
    /// crowded out would count as a fault of a healthy peer.
    pub async fn probe(
        &self,
        context: &Context,
        to: NodeId,
        question: Question,
        timeout: Duration,
    ) -> Result<Said, RequestError> {
        mutant!(context.config.mutants, ProbesShareLimit,
            when context.config.limits.open_asks <= self.count() + self.probe_count() =>
                return Err(RequestError::TooManyRequests));
        self.call((&self.probes, OPEN_PROBES_MAX), context, to, question, timeout).await
    }

    async fn call(
        &self,
        (table, limit): (&Outstanding, usize),
        context: &Context,
        to: NodeId,
        question: Question,
        timeout: Duration,
    ) -> Result<Said, RequestError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (reply, answer) = oneshot::channel();
        {
            let mut open = table.lock().expect("not poisoned");
            if open.len() >= limit {
                return Err(RequestError::TooManyRequests);
            }
            open.insert(id, (to, reply));
        }
        let _open = Open { table, id };
        let bytes = message::encode_ask(context.ids, to, pb::Ask { id, question: Some(question) });
        relay::send(context, to, MessageKind::Ask, bytes);
        let answer = tokio::select! {
            biased;
            // The channel is closed without a response if the peer's process has exited.
            answer = answer => answer.map_err(|_| RequestError::LeaderChanged),
            () = context.lifecycle.stopped() => Err(RequestError::Stopped),
            () = context.timer(timeout) => Err(RequestError::LeaderChanged),
        };
        let answer = answer?;
        match answer.answer {
            Some(said) => Ok(said),
            None if answer.error == NOT_LEADER => Err(RequestError::NotLeader),
            None => Err(RequestError::from_text(&answer.error).unwrap_or(RequestError::Timeout)),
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

    /// Asks a member for its versions and, if `data_format` is set, for the data format that it supports.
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

    /// Asks the leader of `term` to change the membership. [`RequestError::LeaderChanged`] means that no response
    /// arrived. [`RequestError::NotLeader`] guarantees that the change has not taken effect and never will.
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

    /// Asks the leader for the remaining TTL of a lease.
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

    /// Fails all outstanding RPCs to `peer`, whose process has exited.
    pub fn lost(&self, peer: NodeId) {
        for table in [&self.open, &self.probes] {
            table.lock().expect("not poisoned").retain(|_, (asked, _)| *asked != peer);
        }
    }

    /// Delivers a response. It is dropped if its caller is no longer waiting or if it comes from the wrong member.
    pub fn answered(&self, from: NodeId, answer: pb::Answer) {
        for table in [&self.open, &self.probes] {
            let mut open = table.lock().expect("not poisoned");
            if open.get(&answer.id).is_some_and(|(asked, _)| *asked == from)
                && let Some((_, reply)) = open.remove(&answer.id)
            {
                let _ = reply.send(answer);
                return;
            }
        }
    }
}

/// The result of a lease time-to-live query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTtl {
    /// The remaining TTL in seconds, or -1 if the lease does not exist.
    pub ttl: i64,
    /// The granted TTL in seconds.
    pub granted_ttl: i64,
    /// The attached keys, if they were requested.
    pub keys: Vec<bytes::Bytes>,
}

/// Sends a request that has no response.
pub fn notify(context: &Context, to: NodeId, question: Question) {
    let bytes = message::encode_ask(context.ids, to, pb::Ask { id: 0, question: Some(question) });
    relay::send(context, to, MessageKind::Ask, bytes);
}

/// Sends the response to another member's RPC `id`.
pub fn reply(context: &Context, to: NodeId, id: u64, said: Result<Said, RequestError>) {
    let (error, answer) = match said {
        Ok(said) => (String::new(), Some(said)),
        Err(RequestError::NotLeader) => (NOT_LEADER.to_owned(), None),
        Err(error) => (error.to_string(), None),
    };
    let bytes = message::encode_answer(context.ids, to, pb::Answer { id, error, answer });
    relay::send(context, to, MessageKind::Ask, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_was_asked_in_this_life_answers() {
        let peer_rpcs = PeerRpcs::seeded(1);
        let earlier = PeerRpcs::seeded(2);
        let id = peer_rpcs.next.load(Ordering::Relaxed);
        let before = earlier.next.load(Ordering::Relaxed);
        assert!(id.abs_diff(before) >= crate::config::limits::Limits::DEFAULT.open_asks as u64);
        let (reply, mut answer) = oneshot::channel();
        peer_rpcs.open.lock().unwrap().insert(id, (NodeId(2), reply));
        let said = |id| pb::Answer { id, ..pb::Answer::default() };
        peer_rpcs.answered(NodeId(2), said(before));
        peer_rpcs.answered(NodeId(3), said(id));
        assert!(answer.try_recv().is_err());
        peer_rpcs.answered(NodeId(2), said(id));
        assert_eq!(answer.try_recv().unwrap().id, id);
    }

    #[test]
    fn the_exit_of_a_peer_ends_its_requests_and_probes_but_no_others() {
        let peer_rpcs = PeerRpcs::seeded(1);
        for table in [&peer_rpcs.open, &peer_rpcs.probes] {
            table.lock().unwrap().extend([2, 3].map(|peer| (peer, (NodeId(peer), oneshot::channel().0))));
        }
        peer_rpcs.lost(NodeId(2));
        assert_eq!((peer_rpcs.count(), peer_rpcs.probe_count()), (1, 1));
    }
}
