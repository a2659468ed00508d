//! Handles the loss of acknowledged entries: logs and records the loss, and detects when it was harmless.
//!
//! A member that may have lost entries does not campaign, and votes only for candidates that have them. A leader then
//! sends it the entries again. However, a power failure can tear the last write of every member, so that no member has
//! the entries and no leader can be elected. A member without a leader therefore asks *all* other voters for their last
//! log position, and gives up the entries that none of them has. If such an entry had been committed, another voter
//! would have it on its disk, unless two disks have failed. Entries that a follower holds only in memory do not count,
//! because a follower with a full disk could neither store them nor be elected.
//!
//! The member asks twice. The leader that counted its acknowledgment may still have been running during the first
//! round, and may have committed the entry with a voter that had already responded. That leader's own response shows
//! that it can no longer do so, so the second round finds the entry wherever it is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, QueryAnswer};
use evenkeel_raft::{Index, MissingEntries, NodeId, Position, Raft, Term, mutant};
use futures_util::future::join_all;
use prost::Message;
use tokio::sync::oneshot;

use crate::cluster::query;
use crate::cluster::roster::Roster;
use crate::disk::log::Log;
use crate::member::{Context, address};

/// A voter that does not respond within this many election timeouts is asked again.
const QUERY_ELECTIONS: u32 = 2;
/// After this many inquiries without a leader, at least half an election timeout apart, an election is unlikely to
/// succeed.
const FAILED_INQUIRIES_MAX: u32 = 10;
/// The interval between two warnings about an election that cannot succeed.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The newest position in the logs of all other voters, or the voters that did not respond.
type Inquiry = Result<Position, Vec<NodeId>>;

/// The state of this member's own lost entries.
pub(super) struct Loss {
    context: Arc<Context>,
    /// The highest position that the WAL has been told is missing.
    recorded: Option<Position>,
    /// The highest position that was known to be missing, at startup or later.
    reported: Option<Position>,
    /// The entries had been durable, so getting them back counts as a repair.
    is_repair: bool,
    inquiry: Option<oneshot::Receiver<Inquiry>>,
    next_inquiry: Duration,
    /// The number of inquiries since this member last had a leader.
    inquiries: u32,
    next_warning: Duration,
    /// Voters whose machines have asked to replace them. Their logs are gone, so they are not waited for.
    wiped: Vec<NodeId>,
}

impl Loss {
    pub(super) fn new(context: &Arc<Context>, missing: Option<MissingEntries>) -> Loss {
        let is_repair = missing.is_some_and(|missing| missing.is_certain);
        let last = missing.map(|missing| missing.last);
        Loss {
            context: context.clone(),
            recorded: last,
            reported: last,
            is_repair,
            inquiry: None,
            next_inquiry: Duration::ZERO,
            inquiries: 0,
            next_warning: Duration::ZERO,
            wiped: Vec::new(),
        }
    }

    pub(super) fn tick(&mut self, raft: &mut Raft, roster: &Roster, log: &Log, now: Duration) {
        for (peer, index) in raft.take_followers_with_loss() {
            tracing::error!(
                remote_member_id = %peer,
                acknowledged_index = index.0,
                "a member has lost entries that it had acknowledged, and is sent them again; check its disk, and \
                 whether its machine or data directory was rolled back"
            );
        }
        self.context.metrics.missing_entries.set(raft.missing_entries().is_some().into());
        match raft.missing_entries() {
            Some(missing) => {
                if self.recorded < Some(missing.last) && log.try_note_missing(missing) {
                    self.recorded = Some(missing.last);
                }
                self.inquire(raft, roster, missing, now);
            }
            None if self.reported.is_some() => {
                tracing::info!("this member is no longer missing committed entries, and takes part in elections again");
                self.context.metrics.repairs.inc_by(self.is_repair.into());
                *self = Loss::new(&self.context, None);
            }
            None => {}
        }
    }

    /// Runs after every message, because a leader may reveal and repair a loss between two ticks.
    pub(super) fn report_revealed_loss(&mut self, raft: &Raft) {
        let Some(missing) = raft.missing_entries().filter(|it| self.reported < Some(it.last)) else { return };
        if self.reported.replace(missing.last).is_none() {
            tracing::error!(
                last_index = raft.last_index().0,
                acknowledged_index = missing.last.index.0,
                "this member has lost entries that it had acknowledged; its machine or data directory was probably \
                 rolled back. The leader sends them again; a leader of an older build does so only after a leadership \
                 transfer"
            );
        }
        self.is_repair = true;
    }

    /// Notes a voter that has lost its data, when `query` is its machine's request to replace it.
    pub(super) fn note_replacement(&mut self, raft: &Raft, roster: &Roster, query: &Bytes) {
        // If this member's disk has certainly failed too, an entry may really be lost, and an operator must decide.
        if raft.missing_entries().is_some_and(|missing| !missing.is_certain)
            && let Ok(Query { question: Some(Question::Replace(replace)), .. }) = Query::decode(query.clone())
        {
            let voters = self.awaited_voters(raft, roster).into_iter();
            self.wiped.extend(voters.filter(|(_, urls)| address::same(urls, &replace.peer_urls)).map(|(id, _)| id));
        }
    }

    fn inquire(&mut self, raft: &mut Raft, roster: &Roster, missing: MissingEntries, now: Duration) {
        if raft.soft_state().leader.is_some() {
            self.inquiries = 0;
        }
        let Some(inquiry) = &mut self.inquiry else {
            if raft.soft_state().leader.is_none() && self.next_inquiry <= now {
                let (reply, inquiry) = oneshot::channel();
                let context = self.context.clone();
                let voters = self.awaited_voters(raft, roster);
                self.inquiry = Some(inquiry);
                tokio::spawn(async move { _ = reply.send(ask_twice(&context, &voters, missing).await) });
            }
            return;
        };
        let Ok(outcome) = inquiry.try_recv() else { return };
        (self.inquiry, self.next_inquiry) = (None, now + self.context.config.election_timeout / 2);
        self.inquiries = self.inquiries.saturating_add(1);
        match outcome {
            Ok(reached) if reached < missing.last => {
                tracing::warn!(
                    missing_index = missing.last.index.0,
                    reached_index = reached.index.0,
                    "no other voter has the newest entries that this member lost, so they were never committed"
                );
                raft.set_missing_entries(MissingEntries { last: reached, ..missing });
            }
            Err(silent) if self.next_warning <= now && raft.soft_state().leader.is_none() => {
                self.next_warning = now + WARNING_INTERVAL;
                tracing::warn!(
                    missing_index = missing.last.index.0,
                    unreachable = ?silent.iter().map(ToString::to_string).collect::<Vec<_>>(),
                    "this member may have lost acknowledged entries, and votes only for a member that has them. If no \
                     leader is elected, start the unreachable voters; if they are gone permanently, stop every member \
                     that logs this and run `evenkeel util accept-loss --force` on its directory"
                );
            }
            Ok(_) if self.next_warning <= now && FAILED_INQUIRIES_MAX <= self.inquiries => {
                self.next_warning = now + WARNING_INTERVAL;
                tracing::error!(
                    missing_index = missing.last.index.0,
                    "all voters respond, but no leader is elected; probably every member that had these entries has \
                     lost them. To go on without them, stop every member that logs this and run `evenkeel util \
                     accept-loss --force` on its directory"
                );
            }
            _ => {}
        }
    }

    /// The other voters, with their URLs.
    fn awaited_voters(&self, raft: &Raft, roster: &Roster) -> BTreeMap<NodeId, Vec<String>> {
        let configuration = raft.configuration();
        let voters = configuration.voters.union(&configuration.outgoing).copied();
        mutant!(self.context.config.mutants, LossAwaitsWiped, when !self.wiped.is_empty() =>
            return voters.filter(|id| id.0 != self.context.ids.member).map(|id| (id, roster.urls_of(id))).collect());
        // While its successor is promoted at the same URLs, a replaced member is still a voter, but its log is gone.
        let is_replaced = |id: &NodeId| {
            mutant!(self.context.config.mutants, LossAwaitsReplaced => return false);
            let mut incoming = configuration.voters.difference(&configuration.outgoing);
            !configuration.voters.contains(id) && incoming.any(|new| roster.share_urls(*new, *id))
        };
        let others =
            voters.filter(|id| id.0 != self.context.ids.member && !self.wiped.contains(id) && !is_replaced(id));
        others.map(|id| (id, roster.urls_of(id))).collect()
    }
}

async fn ask_twice(context: &Arc<Context>, voters: &BTreeMap<NodeId, Vec<String>>, missing: MissingEntries) -> Inquiry {
    mutant!(context.config.mutants, LossAwaitsLearner => let missing = MissingEntries { is_certain: true, ..missing });
    let mut reached = Position::default();
    for _ in 0..2 {
        let responses = join_all(voters.keys().map(|id| ask_voter(context, *id, voters))).await;
        // Only builds that report a counted position record the start of a member.
        let witnesses = Vec::from_iter(responses.iter().flatten().filter(|it| it.counted_index.is_some()).cloned());
        mutant!(context.config.mutants, LossAwaitsUnstarted => let witnesses = Vec::new());
        let mut silent = Vec::new();
        for (voter, response) in voters.keys().zip(&responses) {
            match response {
                Some(response) => reached = reached.max(counted_position(*voter, response, missing)),
                // A voter that was added and has never started holds no entries.
                None if evenkeel_history::responses::has_never_started(&witnesses, voter.0) => {}
                None => silent.push(*voter),
            }
        }
        if !silent.is_empty() {
            return Err(silent);
        }
    }
    Ok(reached)
}

/// The response of a voter, or of the member that has replaced it at its URLs.
async fn ask_voter(context: &Context, voter: NodeId, voters: &BTreeMap<NodeId, Vec<String>>) -> Option<QueryAnswer> {
    let query = query::from_member(context);
    for url in &voters[&voter] {
        let timeout = QUERY_ELECTIONS * context.config.election_timeout;
        let Ok(response) = query::ask_within(&context.env, url, &query, timeout).await else { continue };
        // A member that is installing a snapshot gives neither its id nor its position.
        let is_other_voter = |id| id != voter.0 && (id == context.ids.member || voters.contains_key(&NodeId(id)));
        if response.log_is_empty && response.from == 0 || response.from != 0 && !is_other_voter(response.from) {
            return Some(response);
        }
    }
    None
}

/// The newest position that may be committed according to the response for `voter`.
fn counted_position(voter: NodeId, response: &QueryAnswer, missing: MissingEntries) -> Position {
    // A successor that is still a learner cannot be elected, and its entries have counted towards no quorum.
    // After a certain loss, two disks have failed and the learner may have the only copy, so an operator decides.
    let is_learner = response.members.iter().any(|member| member.id == response.from && member.is_learner);
    if response.from != voter.0 && is_learner && !missing.is_certain {
        return Position::default();
    }
    let term = Term(response.counted_term.unwrap_or(response.last_term));
    Position { term, index: Index(response.counted_index.unwrap_or(response.last_index)) }
}
