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
use crate::responses::lists;

/// Whether a log that ends at `last_index` is blank, in a cluster of which some founders have `record`.
fn is_blank(record: &Record, last_index: u64) -> bool {
    record.follows_from_cluster_id() && last_index <= u64::from(record.kind() == Kind::Restored)
}

/// Whether the responder's history shows that `member` has served.
fn is_named(answer: &QueryAnswer, member: u64) -> bool {
    answer.members.iter().any(|it| it.id == member && !it.name.is_empty())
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

    /// Whether the responder is on the other side, and does not know an earlier directory of this member.
    pub fn may_join(&self, answer: &QueryAnswer) -> bool {
        self.record_in(answer).is_some_and(|theirs| match self.record.is_unknown() {
            true => {
                is_blank(&theirs, self.last_index) && (!theirs.has_founder(self.id) || self.record.has_left(&theirs))
            }
            false => {
                theirs.is_unknown()
                    && is_blank(self.record, self.last_index)
                    && (!is_named(answer, self.id) || self.record.has_left(&theirs))
            }
        })
    }

    /// Whether this member has left the responder's incarnation `theirs` for a history that has adopted it since.
    pub fn may_return(&self, answer: &QueryAnswer, theirs: &Record) -> bool {
        self.record.has_left(theirs)
            && theirs.has_founder(self.id)
            && (theirs.has_founder(self.record.followed()) || is_named(answer, self.id))
    }

    /// The record with which this member changes sides, if it should. It has recorded the start of the members `started`.
    pub fn choose(&self, answers: &[QueryAnswer], started: &BTreeSet<u64>) -> Option<Record> {
        let peers = answers.iter().filter_map(|answer| Some((answer, self.record_in(answer)?)));
        let (ours, others): (Vec<_>, Vec<_>) = peers.partition(|peer| peer.1.is_unknown() == self.record.is_unknown());
        if !others.iter().all(|peer| self.may_join(peer.0)) {
            return None;
        }
        let new = if self.record.is_unknown() { &others.first()?.1 } else { self.record };
        // A member that is installing a snapshot reports no index.
        let has_entries =
            |peer: &&(&QueryAnswer, Record)| !peer.0.log_is_empty && !is_blank(new, peer.0.last_index.max(1));
        let (answer, theirs) = if self.record.is_unknown() {
            others.iter().find(has_entries).or(others.first().filter(|_| !ours.iter().any(|it| has_entries(&it))))?
        } else {
            // Such a peer is about to adopt this incarnation, and may have nobody else to adopt it from.
            let adopts = |id| started.contains(&id) && !self.record.has_founder(id);
            others.iter().find(has_entries).filter(|_| !others.iter().any(|peer| adopts(peer.0.from)))?
        };
        Some(self.record.moved_to(theirs, answer.from))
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
        let (own, new, old) = (&founded_by(&[1 << 32]), &founded_by(&[2 << 32]), &Record::unknown(7));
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
    fn a_founder_returns_to_a_side_only_with_the_directory_that_left_it() {
        let (own, new, old) = (&founded_by(&[1 << 32]), &founded_by(&[1 << 32, 2 << 32]), &Record::unknown(7));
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
