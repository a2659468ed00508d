//! Asks silent peers what has become of them. A peer sends nothing to a member that it has removed, or whose
//! [incarnation] it has left, so even a leader with a quorum must ask.
//!
//! | The response shows | This member |
//! |---|---|
//! | that this member was removed | stops |
//! | a recovery from its incarnation, at a URL of its member list | stops, and keeps its data |
//! | any other incarnation | reports the mismatch |
//!
//! Only a response can stop a member, because only then has it chosen the address, and verified the peer's certificate.
//!
//! A member whose incarnation is unknown asks all peers. It adopts the incarnation of one that has seen it take part. If all
//! peers support incarnations and none has one, it becomes the first founder of one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_raft::{NodeId, Raft, mutant};
use futures_util::future::join_all;

use super::first_start::FirstStart;
use super::roster::Roster;
use super::{join, query, removal, started};
use crate::env::QUERY_TIMEOUT;
use crate::member::incarnation::{self, Record};
use crate::member::{Context, address};
use crate::state::shared::Shared;

/// A peer is asked after this many election timeouts of silence, and again at that interval.
const SILENT_ELECTIONS: u32 = 2;
/// Together with the timeout of a query, this limits the queries in flight.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Decides when to ask whom.
#[derive(Default)]
pub struct PeerCheck {
    /// When each member's last accepted message arrived.
    heard: BTreeMap<NodeId, Duration>,
    next: Option<Duration>,
    has_hurried: bool,
}

/// The queries of one moment.
struct Round {
    context: Arc<Context>,
    shared: Arc<Shared>,
    first_start: FirstStart,
    /// This member has joined, but has received nothing yet.
    is_joining: bool,
    is_log_empty: bool,
}

impl PeerCheck {
    /// Records an accepted message.
    pub fn heard(&mut self, peer: NodeId, now: Duration) {
        self.heard.insert(peer, now);
    }

    /// Asks at the next tick, because a peer has an incarnation that this member may have to adopt.
    pub fn hurry(&mut self) {
        if !std::mem::replace(&mut self.has_hurried, true) {
            self.next = Some(Duration::ZERO);
        }
    }

    /// Called at startup, so that members which return usually stop before they elect a leader, and with every tick.
    pub fn tick(
        &mut self,
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        raft: &Raft,
        roster: &Roster,
        first_start: &FirstStart,
    ) {
        let (now, config, own) = (context.now(), &context.config, NodeId(context.ids.member));
        let interval = INTERVAL_MIN.max(SILENT_ELECTIONS * config.election_timeout);
        self.heard.retain(|_, at| now < *at + interval);
        // A new member is querying its peers already.
        if now < *self.next.get_or_insert(if first_start.is_done() { now } else { now + interval / 2 }) {
            return;
        }
        self.next = Some(now + interval);
        let (mut members, record) = (raft.configuration().members(), context.incarnation.record());
        let is_joining = members.is_empty();
        let is_leaderless = SILENT_ELECTIONS * config.election_ticks() <= raft.elapsed_since_leader_ticks();
        mutant!(config.mutants, OnlyLeaderlessAsks, when !is_leaderless => return);
        members.remove(&own);
        let (mut targets, mut heard) = (Vec::new(), Vec::new());
        if members.is_empty() && !is_joining {
            // A former peer may have been forced into a cluster of its own too.
            targets.extend(record.former_peer_urls().iter().map(|url| (url.clone(), false)));
        } else {
            for (peer, url, is_listed) in roster.peer_urls().filter(|(peer, ..)| !roster.share_urls(own, *peer)) {
                let is_member = is_joining || members.contains(&peer);
                if is_leaderless || is_member && (record.is_unknown() || !self.heard.contains_key(&peer)) {
                    targets.push((url.clone(), is_member && is_listed));
                } else if is_member {
                    heard.push((url.clone(), is_listed));
                }
            }
        }
        if targets.is_empty() && !record.is_unknown() {
            return;
        }
        // Only a member that has caught up knows all others.
        let may_found = record.is_unknown() && !context.lifecycle.is_starting();
        let round = Round {
            context: context.clone(),
            shared: shared.clone(),
            first_start: first_start.clone(),
            is_joining,
            is_log_empty: raft.last_index().0 == 0,
        };
        tokio::spawn(async move {
            let mut answers = round.ask_all(&targets).await;
            // Only the responses of all members can show a tie.
            if round.is_log_empty && answers.iter().any(|it| it.log_is_empty && is_unknown(it)) {
                answers.extend(round.ask_all(&heard).await);
            }
            let supports = |member: &NodeId| answers.iter().any(|it| it.from == member.0 && it.error.is_empty());
            if may_found && members.iter().all(supports) {
                round.adopt(record).await;
            } else if round.is_log_empty && is_tied(&record, members.iter().copied(), &answers) {
                // The others on this side must see the tie before it ends.
                round.break_tie(interval * 3 / 2).await;
            }
        });
    }
}

fn is_unknown(answer: &QueryAnswer) -> bool {
    answer.incarnation.clone().is_some_and(|theirs| Record::from(theirs).is_unknown())
}

/// Whether exactly half of the founders have an unknown incarnation, so that neither side has a quorum, and no peer has an entry.
/// Nothing was then committed, not even with an earlier directory of this member.
fn is_tied(own: &Record, peers: impl Iterator<Item = NodeId>, answers: &[QueryAnswer]) -> bool {
    let (mut members, mut unknown) = (1, 0);
    for peer in peers {
        let answer =
            answers.iter().find(|it| it.from == peer.0 && it.cluster_id == own.cluster_id() && it.log_is_empty);
        let Some(answer) = answer else { return false };
        (members, unknown) = (members + 1, unknown + usize::from(is_unknown(answer)));
    }
    own.follows_from_cluster_id() && 2 * unknown == members
}

impl Round {
    /// Takes the unknown incarnation after `delay`, unless the cluster has begun to work.
    async fn break_tie(&self, delay: Duration) {
        let Ok(()) = self.context.sleep(delay).await else { return };
        let is_stuck = |own: &Record| own.follows_from_cluster_id() && self.shared.applied_index().0 == 0;
        incarnation::replace(&self.context, |own| is_stuck(&own).then(|| Record::unknown(own.cluster_id()))).await;
    }

    async fn ask_all(&self, targets: &[(String, bool)]) -> Vec<QueryAnswer> {
        let answers = join_all(targets.iter().map(|(url, is_configured)| self.ask(url, *is_configured))).await;
        answers.into_iter().flatten().collect()
    }

    /// Returns the response of the member at `url`, if it supports incarnations.
    async fn ask(&self, url: &str, is_configured: bool) -> Option<QueryAnswer> {
        let (context, question) = (&self.context, query::from_member(&self.context));
        let answer = tokio::select! {
            biased;
            () = context.lifecycle.stopped() => return None,
            answer = query::exchange(&context.env, url, &question, QUERY_TIMEOUT) => answer.ok()?,
        };
        let own = context.incarnation.record();
        // An earlier release that was forced separately has removed this member from another cluster.
        let is_former_peer = !is_configured && own.former_peer_urls().iter().any(|former| former == url);
        if answer.error.is_empty() && answer.removed && !is_former_peer {
            removal::removed(context);
        }
        let theirs = Record::from(answer.incarnation.clone()?);
        if !answer.error.is_empty() {
            self.mismatch(is_configured.then_some(url), &answer, &own, theirs).await;
        } else if is_configured && own.is_unknown() && !theirs.is_unknown() {
            self.adopt(theirs).await;
        }
        Some(answer)
    }

    async fn mismatch(&self, configured_url: Option<&str>, answer: &QueryAnswer, own: &Record, theirs: Record) {
        let (context, member) = (&self.context, self.context.ids.member);
        let is_same_cluster = configured_url.is_some() && answer.cluster_id == context.ids.cluster;
        let is_expected = is_same_cluster && join::lists(answer, member);
        // This member has adopted the incarnation while the query was in flight.
        if own.matches(member, (answer.from, theirs.id())) {
            return;
        }
        if own.is_unknown() && is_same_cluster && (answer.may_adopt || is_expected && self.is_joining) {
            return self.adopt(theirs).await;
        }
        // The other founders have begun with an earlier release, or with etcd.
        if theirs.is_unknown() && is_expected && own.follows_from_cluster_id() {
            let is_blank = self.is_blank(answer).await;
            if is_blank || !join::knows_start(answer, member) {
                let may_follow = |own: Record| !self.first_start.is_done() || is_blank && own.id().nonces.len() == 1;
                incarnation::replace(context, |own| may_follow(own).then(|| theirs.clone())).await;
                return;
            }
        }
        // In these cases the peer may be about to change its incarnation. If it cannot, its own query is reported.
        let may_adopt = theirs.is_unknown() && self.first_start.is_done();
        let may_follow =
            own.is_unknown() && answer.log_is_empty && !started::is_applied(self.shared.state().cluster(), answer.from);
        if !(is_same_cluster && (may_adopt || may_follow)) {
            incarnation::report_mismatch(context, answer.from, &theirs);
        }
        let is_recovery = answer.is_in_use && theirs.supersedes(own);
        mutant!(context.config.mutants, AnyMismatchStops, differs !is_recovery => let is_recovery = true);
        if let Some(url) = configured_url
            && is_recovery
            && self.is_listed_at(answer, url).await
        {
            tracing::error!(url, remote_incarnation = %theirs, "a peer reports a recovery from this cluster");
            incarnation::stop_for(context, &theirs).await;
        }
    }

    /// Whether this founder has done nothing but report its start, which an earlier release records without an incarnation.
    /// It has no entry, the responder has not seen its name, and no peer can adopt its incarnation.
    async fn is_blank(&self, answer: &QueryAnswer) -> bool {
        self.is_log_empty
            && answer.members.iter().any(|member| member.id == self.context.ids.member && member.name.is_empty())
            && started::recorded(&self.context).await.is_ok_and(|started| started.is_empty())
    }

    /// Whether the responder's own cluster has a member at `url`. A rehearsal may merely listen on all addresses.
    async fn is_listed_at(&self, answer: &QueryAnswer, url: &str) -> bool {
        let urls = Vec::from_iter(answer.members.iter().flat_map(|member| member.peer_urls.clone()));
        address::resolve_to_overlap(&self.context.env, &urls, &[url.to_owned()]).await
    }

    async fn adopt(&self, record: Record) {
        let context = &self.context;
        let record = record.with_founder(&context.env, context.ids.member);
        if incarnation::replace(context, |own| own.is_unknown().then(|| record.clone())).await {
            tracing::info!(incarnation = %record, "adopted a cluster incarnation");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_needs_equal_sides_and_an_empty_log_on_every_peer() {
        let (new, old) = (&Record::bootstrapped(7), &Record::unknown(7));
        let tied = |own, peers: &[(&Record, bool)]| {
            let answer = |(from, &(record, log_is_empty)): (u64, &(&Record, bool))| QueryAnswer {
                from,
                cluster_id: 7,
                log_is_empty,
                incarnation: Some(record.shared()),
                ..Default::default()
            };
            is_tied(own, (2..=4).map(NodeId), &Vec::from_iter((2..).zip(peers).map(answer)))
        };
        assert!(tied(new, &[(old, true), (old, true), (new, true)]));
        assert!(!tied(old, &[(old, true), (old, true), (new, true)]));
        assert!(!tied(new, &[(old, true), (old, true)]));
        assert!(!tied(new, &[(old, true), (old, false), (new, true)]));
        assert!(!tied(new, &[(old, true), (new, true), (new, true)]));
    }
}
