//! Brings founders that began with different releases into one incarnation.
//!
//! A founder that began with an earlier release has an unknown incarnation, and the others have a new one. Once all run this
//! release, the sides refuse each other. A founder is *blank* until it has an entry from a leader. It has no history to mix
//! with another one, so it goes to the side that has entries. If neither has any, all go to the new incarnation.
//!
//! A member with entries only ever moves from the unknown incarnation to the new one, so the moves end.

use std::collections::BTreeSet;

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store::incarnation::Kind;

use crate::Record;
use crate::peer::may_adopt;
use crate::responses::lists;

/// Whether a log that ends at `last_index` is blank, in a cluster of which some founders have `record`.
fn is_blank(record: &Record, last_index: u64) -> bool {
    record.follows_from_cluster_id() && last_index <= u64::from(record.kind() == Kind::Restored)
}

/// Whether the responder's history shows that `member` has served.
fn is_named(answer: &QueryAnswer, member: u64) -> bool {
    answer.members.iter().any(|it| it.id == member && !it.name.is_empty())
}

/// The side of a founder.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    /// It has the unknown incarnation of an earlier release.
    Unknown,
    /// It has the incarnation that this release has begun.
    New,
}

impl Side {
    fn of(record: &Record) -> Side {
        if record.is_unknown() { Side::Unknown } else { Side::New }
    }
}

/// Another founder that has responded.
struct Peer<'a> {
    answer: &'a QueryAnswer,
    record: Record,
}

impl Peer<'_> {
    /// Whether it has an entry from a leader. `new` is the record of [`Side::New`].
    fn has_entries(&self, new: &Record) -> bool {
        // A member that is installing a snapshot reports no index.
        !self.answer.log_is_empty && !is_blank(new, self.answer.last_index.max(1))
    }
}

/// A member that may have to change sides.
pub struct Founder<'a> {
    /// Its member ID.
    pub id: u64,
    /// Its incarnation.
    pub record: &'a Record,
    /// The end of its log.
    pub last_index: u64,
}

impl Founder<'_> {
    fn record_in(&self, answer: &QueryAnswer) -> Option<Record> {
        let is_peer = answer.cluster_id == self.record.cluster_id() && lists(answer, self.id);
        answer.incarnation.clone().filter(|_| is_peer).map(Record::from)
    }

    /// Whether this member is blank, and the responder is on the other side and knows no earlier directory of it.
    pub fn may_join(&self, answer: &QueryAnswer) -> bool {
        let Some(theirs) = self.record_in(answer) else { return false };
        let (new, is_known_there) = match (Side::of(self.record), Side::of(&theirs)) {
            (Side::Unknown, Side::New) => (&theirs, theirs.has_founder(self.id)),
            (Side::New, Side::Unknown) => (self.record, is_named(answer, self.id)),
            (Side::Unknown, Side::Unknown) | (Side::New, Side::New) => return false,
        };
        is_blank(new, self.last_index) && (!is_known_there || self.record.has_left(&theirs))
    }

    /// Whether this member has left the responder's incarnation `theirs` for a history that has adopted it since.
    pub fn may_return(&self, answer: &QueryAnswer, theirs: &Record) -> bool {
        self.record.has_left(theirs)
            && theirs.has_founder(self.id)
            && (theirs.has_founder(self.record.followed()) || is_named(answer, self.id))
    }

    /// The record with which this member changes sides, if it should. It has recorded the start of the members `started`.
    pub fn choose(&self, answers: &[QueryAnswer], started: &BTreeSet<u64>) -> Option<Record> {
        let side = Side::of(self.record);
        let peers = answers.iter().filter_map(|answer| Some(Peer { answer, record: self.record_in(answer)? }));
        let (ours, others): (Vec<_>, Vec<_>) = peers.partition(|peer| Side::of(&peer.record) == side);
        let first = others.first()?;
        if !others.iter().all(|peer| self.may_join(peer.answer)) {
            return None;
        }
        let new = match side {
            Side::Unknown => &first.record,
            Side::New => self.record,
        };
        // Such a peer is about to adopt this incarnation, and may have no other member to adopt it from.
        let will_adopt = |peer: &Peer| may_adopt(self.record, started, peer.answer.from);
        let followed = match (side, others.iter().find(|peer| peer.has_entries(new))) {
            (Side::Unknown, Some(with_entries)) => with_entries,
            (Side::Unknown, None) if ours.iter().any(|peer| peer.has_entries(new)) => return None,
            (Side::Unknown, None) => first,
            (Side::New, Some(_)) if others.iter().any(will_adopt) => return None,
            (Side::New, Some(with_entries)) => with_entries,
            (Side::New, None) => return None,
        };
        Some(self.record.moved_to(&followed.record, followed.answer.from))
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::store::Member;

    use super::*;

    fn founded_by(nonces: &[u64]) -> Record {
        let mut record = Record::bootstrapped(7).shared();
        record.id.as_mut().unwrap().nonces = nonces.to_vec();
        record.into()
    }

    /// Each peer has a record, a last index and a name for member 1.
    fn choose(record: &Record, last_index: u64, peers: &[(&Record, u64, &str)], started: &[u64]) -> Option<Record> {
        let answer = |(from, &(record, last_index, name)): (u64, &(&Record, u64, &str))| QueryAnswer {
            from,
            cluster_id: 7,
            last_index,
            log_is_empty: last_index == 0,
            incarnation: Some(record.shared()),
            members: vec![Member { id: 1, name: name.into(), ..Member::default() }],
            ..Default::default()
        };
        let answers = Vec::from_iter((2..).zip(peers).map(answer));
        Founder { id: 1, record, last_index }.choose(&answers, &started.iter().copied().collect())
    }

    #[test]
    fn a_blank_founder_goes_to_the_entries_or_else_to_the_new_incarnation() {
        let own = &founded_by(&[1 << 32]);
        let new = &founded_by(&[2 << 32]);
        let old = &Record::unknown(7);
        assert_eq!(choose(old, 0, &[(new, 0, ""), (old, 0, "")], &[]).unwrap().id(), new.id());
        assert_eq!(choose(old, 0, &[(new, 5, ""), (old, 5, "")], &[]).unwrap().id(), new.id());
        assert_eq!(choose(old, 0, &[(new, 0, ""), (old, 5, "")], &[]), None);
        assert_eq!(choose(own, 0, &[(old, 0, ""), (old, 0, "")], &[]), None);
        assert!(choose(own, 0, &[(old, 0, ""), (old, 5, "")], &[]).unwrap().is_unknown());
        assert_eq!(choose(own, 0, &[(old, 5, "")], &[2]), None, "the peer adopts");
        assert_eq!(choose(own, 1, &[(old, 5, "")], &[]), None);
        assert_eq!(choose(old, 1, &[(new, 5, "")], &[]), None);
    }

    #[test]
    fn a_founder_with_an_entry_never_changes_sides() {
        let records = [Record::unknown(7), founded_by(&[2 << 32])];
        let peers = Vec::from_iter(records.iter().flat_map(|record| [0, 1, 5].map(|index| (record, index, ""))));
        for own in [Record::unknown(7), founded_by(&[1 << 32])] {
            let pairs = || peers.iter().flat_map(|first| peers.iter().map(|second| [*first, *second]));
            let moves = |last_index| pairs().filter_map(|pair| choose(&own, last_index, &pair, &[])).count();
            assert!(0 < moves(0), "{own}");
            assert_eq!([moves(1), moves(5)], [0, 0], "{own}");
        }
    }

    #[test]
    fn a_founder_returns_to_a_side_only_with_the_directory_that_left_it() {
        let own = &founded_by(&[1 << 32]);
        let new = &founded_by(&[1 << 32, 2 << 32]);
        let old = &Record::unknown(7);
        assert_eq!(choose(own, 0, &[(old, 5, ""), (old, 9, "a")], &[]), None);
        assert!(choose(&old.moved_to(own, 2), 0, &[(old, 9, "a")], &[]).is_some());
        assert_eq!(choose(old, 0, &[(new, 5, "")], &[]), None);
        assert_eq!(choose(&founded_by(&[1 << 32 | 1]).moved_to(old, 3), 0, &[(new, 5, "")], &[]), None);
        let returned = choose(&own.moved_to(old, 3), 0, &[(&founded_by(&[2 << 32]), 5, "")], &[]);
        assert_eq!(returned.unwrap().id(), new.id(), "it keeps its nonce");
    }

    #[test]
    fn a_founder_with_entries_returns_only_after_their_history() {
        let record = &founded_by(&[1 << 32]).moved_to(&Record::unknown(7), 3);
        let may_return = |nonces: &[u64], name: &str| {
            let members = vec![Member { id: 1, name: name.into(), ..Member::default() }];
            let answer = QueryAnswer { members, ..Default::default() };
            Founder { id: 1, record, last_index: 5 }.may_return(&answer, &founded_by(nonces))
        };
        assert!(may_return(&[1 << 32, 3 << 32], ""), "the peer that it followed has adopted the incarnation");
        assert!(may_return(&[1 << 32, 2 << 32], "a"), "it has served in that history");
        assert!(!may_return(&[1 << 32, 2 << 32], ""), "that side may have entries of its own");
        assert!(!may_return(&[1 << 32 | 1, 3 << 32], "a"), "that side knows another directory");
        assert!(!may_return(&[2 << 32, 3 << 32], "a"), "that side has never seen this directory");
    }
}
