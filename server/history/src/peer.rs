//! What a peer's response means for a running member, and what the member says about a caller of another incarnation.
//!
//! Only a response can stop a member, because only then has it chosen the address, and verified the peer's certificate.
//!
//! A member whose incarnation is unknown adopts that of a peer that has seen it take part.

use std::collections::BTreeSet;

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store::incarnation::Kind;
use evenkeel_proto::store::{self as pb, IncarnationId};
use evenkeel_raft::{Mutants, Position, Term, mutant};

use crate::founders::Founder;
use crate::responses::{lists, member_at};
use crate::table::{Peer, State};
use crate::{Ids, Record};

/// A running member.
pub struct Member<'a> {
    /// Its IDs.
    pub ids: Ids,
    /// Its incarnation.
    pub record: &'a Record,
    /// Its peer URLs.
    pub urls: &'a [String],
    /// The end of its log, including entries that it may have lost.
    pub end: Position,
    /// It has joined, but has received nothing yet.
    pub is_joining: bool,
    /// A quorum has recorded its start.
    pub takes_part: bool,
    /// The enabled mutants.
    pub mutants: Mutants,
}

/// A response, and what the member knows about its source.
pub struct Response<'a> {
    /// The URL that was asked.
    pub url: &'a str,
    /// The response.
    pub answer: &'a QueryAnswer,
    /// The URL is that of a current member.
    pub is_configured: bool,
    /// The URL is among those that the responder [`claims`].
    pub claims_url: bool,
    /// `member update` has given the URL to a member, which has not responded there yet.
    pub is_untried: bool,
    /// The members according to this member's whole log.
    pub members: &'a [pb::Member],
    /// The member has applied the name or the removal of the responder's ID.
    pub is_known: bool,
}

impl Member<'_> {
    /// The member as a founder that may have to change sides.
    pub fn founder(&self) -> Founder<'_> {
        Founder { id: self.ids.member, record: self.record, last_index: self.end.index.0 }
    }

    /// The state of its directory.
    pub fn state(&self) -> State {
        State::of(self.record, self.end.index.0 == 0 && !self.is_joining)
    }

    /// What a response shows.
    pub fn classify(&self, response: &Response) -> Peer {
        let theirs = response.answer.incarnation.clone().map(Record::from);
        match theirs {
            _ if response.answer.error.is_empty() => self.classify_accepted(response, theirs),
            Some(theirs) => self.classify_refused(response, &theirs),
            None => Peer::Agrees,
        }
    }

    fn classify_accepted(&self, response: &Response, theirs: Option<Record>) -> Peer {
        // An earlier release that was forced separately has removed this member from another cluster.
        let is_former_peer = self.record.former_peer_urls().iter().any(|url| url == response.url);
        if response.answer.removed && (response.is_configured || !is_former_peer) {
            return Peer::HasRemoved;
        }
        match theirs.filter(|theirs| !theirs.is_unknown()) {
            Some(theirs) if response.is_configured && self.record.is_unknown() => Peer::HasIncarnation(theirs.into()),
            _ => Peer::Agrees,
        }
    }

    fn classify_refused(&self, response: &Response, theirs: &Record) -> Peer {
        let own = self.record;
        let answer = response.answer;
        // This member has adopted the incarnation while the query was in flight.
        if own.matches(self.ids.member, (answer.from, theirs.id())) {
            return Peer::Agrees;
        }
        let is_same_cluster = response.is_configured && answer.cluster_id == self.ids.cluster;
        let is_expected = self.is_joining && lists(answer, self.ids.member);
        let has_taken_part = answer.may_adopt || self.founder().may_return(answer, theirs);
        if own.is_unknown() && is_same_cluster && (has_taken_part || is_expected) {
            return Peer::HasIncarnation(own.moved_to(theirs, answer.from).into());
        }
        if self.founder().may_join(answer) {
            return Peer::Agrees;
        }
        let is_recovery = answer.is_in_use && theirs.supersedes(own);
        mutant!(self.mutants, AnyMismatchStops, differs !is_recovery => let is_recovery = true);
        mutant!(self.mutants, TwinRecoveryStops,
            when own.kind() == Kind::Restored && answer.is_in_use && !is_recovery
                && answer.incarnation.iter().flat_map(|it| &it.ancestors).any(|it| it.origin == own.id().origin) =>
            let is_recovery = true);
        mutant!(self.mutants, RecoveryIsIgnored, when is_recovery => let is_recovery = false);
        if is_recovery && response.is_configured && response.claims_url && self.has_served_at(response) {
            return Peer::IsRecovery;
        }
        // A member that is restored again has another nonce, but nothing that its cluster lacks.
        let is_restored_again =
            own.kind() == Kind::Restored && !is_in_use(own, self.end) && own.id().origin == theirs.id().origin;
        mutant!(self.mutants, RemovedRestoreStays, when answer.removed => let is_restored_again = false);
        if is_restored_again && is_same_cluster && answer.removed {
            return Peer::HasRemoved;
        }
        // In these cases the peer may be about to change its incarnation. If it cannot, its own query is reported.
        let may_adopt = theirs.is_unknown() && self.takes_part;
        let may_follow = own.is_unknown() && answer.log_is_empty && !response.is_known;
        if is_same_cluster && (may_adopt || may_follow) {
            return Peer::Agrees;
        }
        mutant!(self.mutants, BlankFounderStays, when self.state() == State::Blank => return Peer::HasOtherHistory);
        let is_listed = response.is_configured && member_at(answer, self.urls).is_some();
        if is_listed && !answer.log_is_empty { Peer::ListsThisPlace } else { Peer::HasOtherHistory }
    }

    /// Whether a member of this cluster has served at the URL, as far as either side knows. Anything else there is a separate cluster.
    fn has_served_at(&self, response: &Response) -> bool {
        mutant!(self.mutants, RecoveryObeyedAnywhere => return true);
        let mut there = response.members.iter().filter(|it| it.peer_urls.iter().any(|url| url == response.url));
        let is_taken_over = response.answer.taken_over_urls.iter().any(|url| url == response.url);
        let is_untried = response.is_untried;
        mutant!(self.mutants, UpdatedUrlCountsAsServed, when is_untried => let is_untried = false);
        is_taken_over
            || !is_untried && there.any(|member| !member.name.is_empty() || self.record.has_founder(member.id))
    }
}

/// Whether the member `own` works with a peer that has this ID and incarnation.
pub fn admits(record: &Record, own: u64, peer: (u64, &IncarnationId), mutants: Mutants) -> bool {
    if record.matches(own, peer) {
        return true;
    }
    mutant!(mutants, IncarnationIgnored => return true);
    mutant!(mutants, OnlyOriginCompared, differs peer.1.origin == record.id().origin => return true);
    false
}

/// The URLs that a responder takes for those of its own cluster. A rehearsal may merely listen on others too.
pub fn claims(answer: &QueryAnswer) -> Vec<String> {
    answer.members.iter().flat_map(|member| &member.peer_urls).chain(&answer.peer_urls).cloned().collect()
}

/// The URLs that a member claims besides those in its member list, which a restore without flags gets wrong.
pub fn claimed_urls(advertised: &[String], mutants: Mutants) -> Vec<String> {
    mutant!(mutants, RecoveryHidesUrls => return Vec::new());
    advertised.to_vec()
}

/// Removes a name that etcdutl has set from a response, because the caller takes a name for the proof of a start.
pub fn hide_given_name(record: &Record, member: &mut pb::Member, mutants: Mutants) {
    if record.kind() == Kind::Restored && member.client_urls.is_empty() && !record.has_founder(member.id) {
        mutant!(mutants, GivenNameCountsAsStart => return);
        member.name.clear();
    }
}

/// Whether a member whose incarnation is unknown founds one: all other members support incarnations, and none has one.
pub fn may_found(mut others: impl Iterator<Item = u64>, answers: &[QueryAnswer]) -> bool {
    others.all(|member| answers.iter().any(|it| it.from == member && it.error.is_empty()))
}

/// Whether a member whose log ends at `end` counts as a recovery for its source. The entries of a restore have term 1.
pub fn is_in_use(record: &Record, end: Position) -> bool {
    record.kind() == Kind::Forced || Term(1) < end.term
}

/// Whether a caller of this cluster has taken part while it ran an earlier release. `started` are the members that have.
pub fn may_adopt(record: &Record, started: &BTreeSet<u64>, caller: u64) -> bool {
    started.contains(&caller) && !record.has_founder(caller)
}

/// Whether a member reports a caller that it refuses. If not, one side may be about to change its incarnation.
pub fn reports_caller(record: &Record, end: Position, caller: &Record, may_adopt: bool) -> bool {
    let may_change = may_adopt || caller.agrees_with(record) || end.index.0 == 0;
    !(record.is_unknown() || caller.is_unknown() && may_change)
}
