//! Handles input from the network: records contact with peers, filters their messages, and dispatches them.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_proto::peer::Ask;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::ready::Input as RaftInput;
use evenkeel_raft::{NodeId, Role, mutant};

use super::Driver;
use crate::cluster::{first_start, query, version};
use crate::env::Inbound;
use crate::integrity::contradiction;
use crate::member::incarnation;
use crate::member::space::FreeSpace;
use crate::peers::{message, relay};
use crate::pipeline::parking::Parked;

impl Driver {
    pub(super) fn inbound(&mut self, inbound: Inbound) {
        match inbound {
            // This concerns only the direct link.
            Inbound::Down { peer } if self.context.links().is_some_and(|links| links.routes().contains_key(&peer)) => {}
            Inbound::Down { peer } => self.raft.step(RaftInput::Unreachable { peer }),
            Inbound::Reset { peer } => self.peer_exited(peer),
            Inbound::Message { from, bytes } => self.message(from, &bytes, None),
            Inbound::Query { bytes, reply } => {
                self.loss.note_replacement(&self.raft, &self.roster, &bytes);
                query::answer(&self.membership, &self.raft, bytes, reply);
            }
        }
    }

    fn reject(&mut self, from: NodeId, reason: impl Display) {
        if self.roster.may_log_refusal(self.context.now()) {
            tracing::warn!(%reason, peer = %from, "dropped a message from a peer");
        }
    }

    /// Handles a message from `from`. `last_relay` is the member that has passed it on, unless it has arrived directly.
    fn message(&mut self, from: NodeId, bytes: &Bytes, last_relay: Option<NodeId>) {
        let now = self.context.now();
        let (urls, content) = match message::decode(bytes, self.context.ids, from) {
            Ok(decoded) => decoded,
            Err(reason) => return self.reject(from, reason),
        };
        // The trailer of a relayed message is checked by its final receiver.
        if !matches!(content, message::Content::Relayed(_)) && !self.has_same_history(from, bytes) {
            return;
        }
        // Probes and relayed messages say nothing about their carrier's part in Raft, so they do not count as contact.
        let content = match content {
            message::Content::Ask(Ask { question: Some(Question::LinkProbe(probe)), .. }) => {
                if let Some(mut links) = self.context.links().filter(|_| last_relay.is_none()) {
                    links.received_probe(from, probe);
                }
                return;
            }
            message::Content::Relayed(relayed) if last_relay.is_none() => {
                return match relay::received(&self.context, from, relayed) {
                    Ok(Some((sender, bytes))) => self.message(sender, &bytes, Some(from)),
                    Ok(None) => {}
                    Err(reason) => self.reject(from, reason),
                };
            }
            content => content,
        };
        if !self.roster.admits(&self.context, &self.consensus, from, &urls) {
            return self.reject(from, "the sender is not a member of this cluster");
        }
        if let message::Content::Raft(Message { body: Body::Heartbeat { .. } | Body::HeartbeatResponse { .. }, .. }) =
            content
            && last_relay.is_none()
        {
            relay::received_heartbeat(&self.context, from, bytes);
        }
        mutant!(self.context.config.mutants, RelayCountsAsSender, when last_relay.is_some() =>
            let from = last_relay.unwrap_or(from));
        self.roster.contacts().heard(from, now);
        if let message::Content::Raft(message) = &content {
            self.handover.received(from, message, now);
        }
        match content {
            // A new member neither votes nor accepts entries before a quorum has recorded its start.
            message::Content::Raft(_) | message::Content::SnapshotChunk(_) if !self.takes_part() => {}
            // Apply backpressure. The others continue without this member or, if they need it, at its pace.
            message::Content::Raft(message) if self.is_backlogged() && brings_entries(&message) => {}
            // The proposing member detects on its own that nothing is being committed.
            message::Content::Raft(Message { body: Body::Propose { .. }, .. })
                if self.context.space.refuses_writes() => {}
            message::Content::Raft(Message { body: Body::Propose { data }, .. })
                if !version::may_be_forwarded(Arc::clone(&data)) =>
            {
                if self.roster.may_log_refusal(now) {
                    tracing::warn!(peer = %from, bytes = data.len(), "dropped a proposal that no member could apply");
                }
            }
            message::Content::Raft(Message { term, body: Body::Propose { data } }) if self.must_wait(term) => {
                // If too many requests are parked, the proposal is dropped and its proposer times out.
                let _ = self.parking.park(data, Parked::Forwarded(term), now);
            }
            message::Content::Raft(Message { term, body: Body::Propose { data } })
                if self.throttle(&data, term, Parked::Forwarded(term)) || self.rejects_proposals() => {}
            message::Content::Raft(message) => {
                self.raft.step(RaftInput::Message { from, message });
                self.loss.report_revealed_loss(&self.raft);
                if self.raft.contradicting_leader().is_some() {
                    self.stop_as_contradicted();
                }
            }
            message::Content::SnapshotChunk(chunk) => self.receiver.chunk(from, chunk),
            message::Content::SnapshotAck(ack) => self.transfers.acknowledged(from, ack),
            message::Content::Ask(Ask { question: Some(Question::Appointment(it)), .. }) => self.handover.appointed(it),
            message::Content::Ask(Ask { question: Some(Question::PendingProposal(it)), .. }) => {
                self.handover.received_pending(from, it)
            }
            message::Content::Ask(question) => (self.answer)(from, question),
            message::Content::Answer(answer) => self.peer_rpcs.answered(from, answer),
            message::Content::Relayed(_) => self.reject(from, "a relayed message inside another one"),
        }
    }

    /// Checks the trailer of an envelope.
    fn has_same_history(&mut self, from: NodeId, envelope: &[u8]) -> bool {
        let Ok(trailer) = self.context.incarnation.receive_trailer(from, envelope) else { return false };
        if let Some(id) = &trailer.incarnation {
            if self.context.incarnation.is_unknown() && !id.nonces.is_empty() {
                self.peer_check.hurry();
            }
            if !incarnation::admits(&self.context, from.0, id) {
                self.reject(from, "the sender is of another cluster incarnation");
                return false;
            }
        }
        if self.roster.members().any(|member| member == from) {
            self.peer_check.heard(from, self.context.now());
        } else if self.roster.is_removed(from) {
            self.context.incarnation.forget_peer(from);
        } else if self.is_foreign(from) {
            incarnation::report_mismatch(
                &self.context,
                from.0,
                &incarnation::Record::unknown(self.context.ids.cluster),
            );
            return false;
        }
        let samples = trailer.samples.filter(|_| !self.roster.is_removed(from));
        if samples.is_some_and(|leader| self.samples.are_contradicted_by(&self.context, &self.raft, &leader)) {
            self.stop_as_contradicted();
            return false;
        }
        true
    }

    /// An earlier release names no incarnation. But the only voter of a cluster has added all members itself, so a sender
    /// that it has never known has another history.
    fn is_foreign(&self, from: NodeId) -> bool {
        self.context.incarnation.is_earlier(from)
            && first_start::decides_alone(&self.context, &self.raft)
            && !self.raft.configuration().members().contains(&from)
    }

    fn stop_as_contradicted(&self) {
        if self.context.damage.set_contradicted() {
            tokio::spawn(contradiction::stop(self.context.clone()));
        }
    }

    /// Whether unapplied entries, or entries that are waiting for disk space, have reached their memory limit.
    fn is_backlogged(&self) -> bool {
        let waits = self.context.space.room() == FreeSpace::None;
        let most = self.context.config.limits.unapplied_bytes;
        // A leader parks proposals instead.
        let is_full = self.raft.soft_state().role != Role::Leader && most < self.apply_queue.counted_bytes();
        is_full || waits && most + self.context.config.raft_log_bytes < self.raft.log_bytes()
    }
}

fn brings_entries(message: &Message) -> bool {
    match &message.body {
        Body::AppendRequest { entries, .. } => !entries.is_empty(),
        body => matches!(body, Body::Propose { .. }),
    }
}
