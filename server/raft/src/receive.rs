//! Validates an incoming message, compares its term and dispatches it to a handler.
//!
//! Peers are trusted not to be malicious, but they may have bugs or run another release. A message that no correct
//! member could send is dropped here, before it can reach an assertion. These checks are stateless, and the handlers
//! make those that depend on state. The sender need not be in this member's configuration, because it may be in a newer
//! one (Raft dissertation, 4.1). The caller is responsible for rejecting unknown peers.

use crate::Raft;
use crate::election::VoteRequestFields;
use crate::message::{Body, Message};
use crate::types::{Entry, Index, NodeId, Payload, Term};

/// An upper bound for terms and indexes that is never reached in practice and is far from overflow.
const NUMBER_MAX: u64 = 1 << 62;

impl Raft {
    pub(crate) fn receive(&mut self, from: NodeId, message: Message) {
        if from == NodeId(0) || from == self.config.id || !is_well_formed(&message) || self.contradicted_by.is_some() {
            return;
        }
        let Message { term, body } = message;
        let own_term = self.hard_state.term;
        match body {
            Body::VoteRequest { pre_vote, last_index, last_term, force } => {
                return self.handle_vote_request(
                    from,
                    term,
                    &VoteRequestFields { pre_vote, last_index, last_term, force },
                );
            }
            // A granted pre-vote has the term of the proposed election, so that term must not be adopted.
            Body::VoteResponse { pre_vote: true, granted: true } => {
                if term == own_term.next() {
                    self.handle_vote_response(from, true, true);
                }
                return;
            }
            _ => {}
        }
        if term < own_term {
            return self.notify_stale_leader(from, &body);
        }
        if own_term < term {
            self.become_follower(term);
        }
        // After a voter was rolled back, a term can have a second leader. Its messages must not count for check-quorum.
        if !is_from_leader(&body) {
            self.mark_active(from);
        }
        self.handle(from, body);
    }

    /// Handles a message of the current term.
    fn handle(&mut self, from: NodeId, body: Body) {
        match body {
            Body::VoteRequest { .. } => unreachable!("handled for any term"),
            Body::VoteResponse { pre_vote, granted } => self.handle_vote_response(from, pre_vote, granted),
            Body::AppendRequest { prev_index, prev_term, entries, commit, quiet } => {
                if self.follow(from) {
                    self.handle_append_entries(from, (prev_index, prev_term), entries, commit, quiet);
                }
            }
            Body::Heartbeat { commit, round } => {
                if self.follow(from) {
                    self.handle_heartbeat(from, commit, round);
                }
            }
            Body::Snapshot { meta } => {
                if self.follow(from) {
                    self.handle_snapshot(from, meta);
                }
            }
            Body::AppendAccepted { matched } => self.handle_append_accepted(from, matched),
            Body::AppendRejected { needs_snapshot: true, .. } => self.handle_snapshot_request(from),
            Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: false } => {
                self.handle_append_rejected(from, prev_index, hint_index, hint_term);
            }
            Body::TimeoutNow => {
                if self.follow(from) {
                    self.handle_timeout_now();
                }
            }
            Body::HeartbeatResponse { round } => self.handle_heartbeat_response(from, round),
            Body::ReadRequest { context } => self.handle_read_request(from, context),
            Body::ReadResponse { context, index } => self.handle_read_response(from, context, index),
            Body::Propose { data } => {
                // If the leader is busy or this member is not the leader, the proposal is dropped and its client times
                // out.
                let _ = self.propose(data, false);
            }
        }
    }

    /// Tells the leader of an older term about the current term. Otherwise that leader and a member that returns with a
    /// newer term would ignore each other forever.
    fn notify_stale_leader(&mut self, from: NodeId, body: &Body) {
        if is_from_leader(body) {
            self.send(from, Body::AppendAccepted { matched: Index(0) });
        }
    }
}

fn is_from_leader(body: &Body) -> bool {
    matches!(body, Body::AppendRequest { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. })
}

/// Whether a correct member could send this.
fn is_well_formed(message: &Message) -> bool {
    let term = message.term;
    let is_position =
        |index: Index, of: Term| index.0 <= NUMBER_MAX && of.0 <= NUMBER_MAX && (index.0 == 0) == (of.0 == 0);
    let body_is_well_formed = match &message.body {
        Body::VoteRequest { last_index, last_term, .. } => is_position(*last_index, *last_term) && *last_term < term,
        Body::AppendRequest { prev_index, prev_term, entries, .. } => {
            is_position(*prev_index, *prev_term)
                && *prev_term <= term
                && are_contiguous(*prev_index, *prev_term, entries, term)
        }
        Body::AppendAccepted { matched } => matched.0 <= NUMBER_MAX,
        Body::AppendRejected { prev_index, hint_index, .. } => prev_index.0 <= NUMBER_MAX && hint_index.0 <= NUMBER_MAX,
        Body::Snapshot { meta } => {
            is_position(meta.index, meta.term) && meta.term <= term && meta.configuration.is_valid()
        }
        Body::VoteResponse { .. }
        | Body::Heartbeat { .. }
        | Body::HeartbeatResponse { .. }
        | Body::ReadRequest { .. }
        | Body::ReadResponse { .. }
        | Body::TimeoutNow
        | Body::Propose { .. } => true,
    };
    0 < term.0 && term.0 <= NUMBER_MAX && body_is_well_formed
}

fn are_contiguous(prev_index: Index, prev_term: Term, entries: &[Entry], term: Term) -> bool {
    let mut index = prev_index;
    let mut newest = prev_term;
    entries.iter().all(|entry| {
        let is_valid = entry.index == index.next() && newest <= entry.term && 0 < entry.term.0 && entry.term <= term;
        let is_valid =
            is_valid && !matches!(&entry.payload, Payload::Config(config) if !config.configuration.is_valid());
        (index, newest) = (entry.index, entry.term);
        is_valid
    })
}
