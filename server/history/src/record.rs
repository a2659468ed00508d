//! The cluster incarnation, which tells apart histories that have the same cluster ID and member IDs.
//!
//! Each bootstrap, restore and forced recovery begins an incarnation. Its ID has two parts:
//!
//! - The *origin* identifies the initial data, so the founders can compute it independently.
//! - Each founder draws a *nonce* at its first start. Members send all nonces that they know with every message, and keep
//!   those that they receive. A member that is added later copies the ID.
//!
//! Two IDs match unless they differ in the origin, or in the nonce of a founder. This needs no Raft entry, which earlier
//! releases and etcd would have to carry. The first leader has the nonces of a quorum of the founders, and every member
//! stores them before its next write to the WAL. Two histories of one origin therefore both know a nonce of some founder.
//! These differ unless one directory has taken part in both, which it would have refused.
//!
//! Data from etcd or an earlier release has an *unknown* incarnation, without nonces. [`crate::peer`] gives it one.
//! Messages of earlier releases have no ID, and are accepted.

use std::fmt;

use evenkeel_proto::store::incarnation::Kind;
use evenkeel_proto::store::{Incarnation, IncarnationId};
use evenkeel_types::ids::cluster_id as hash_of;

/// The maximum number of nonces in an ID, and the maximum length of a record's other lists.
const LIST_MAX: usize = 16;

/// The record of an incarnation.
#[derive(Clone, Debug, PartialEq)]
pub struct Record(Incarnation);

fn founder(nonce: u64) -> u32 {
    (nonce >> 32) as u32
}

fn has_nonce(id: &IncarnationId, member: u64) -> bool {
    id.nonces.iter().any(|nonce| founder(*nonce) == member as u32)
}

/// What two IDs show about their histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    /// The origins differ, or the IDs share no nonce and know different directories of a founder.
    Different,
    /// The origin is the same, but no founder has a nonce in both. The founders have not met yet.
    Unconnected,
    /// The IDs share a nonce or one has none, and no nonces conflict.
    Same,
    /// The IDs share a nonce, but know different directories of a founder, which lost its first one before it had an entry.
    SameWithConflict,
}

impl Relation {
    fn of(one: &IncarnationId, other: &IncarnationId) -> Relation {
        if one.origin != other.origin {
            return Relation::Different;
        }
        if one.nonces.is_empty() || other.nonces.is_empty() {
            return Relation::Same;
        }
        let theirs = || other.nonces.iter().take(LIST_MAX);
        let ours = || one.nonces.iter().take(LIST_MAX);
        let share_nonce = ours().any(|a| theirs().any(|b| a == b));
        let have_conflict = ours().any(|a| theirs().any(|b| founder(*a) == founder(*b) && a != b));
        match (share_nonce, have_conflict) {
            (false, true) => Relation::Different,
            (false, false) => Relation::Unconnected,
            (true, false) => Relation::Same,
            (true, true) => Relation::SameWithConflict,
        }
    }

    /// Whether nothing in one ID contradicts the other.
    fn is_compatible(self) -> bool {
        matches!(self, Relation::Unconnected | Relation::Same)
    }

    /// Whether both IDs are known to name one history.
    fn is_one_history(self) -> bool {
        matches!(self, Relation::Same | Relation::SameWithConflict)
    }
}

impl From<Incarnation> for Record {
    fn from(mut record: Incarnation) -> Record {
        record.id.get_or_insert_default();
        record.ancestors.truncate(LIST_MAX);
        record.id.iter_mut().chain(&mut record.ancestors).for_each(|id| id.nonces.truncate(LIST_MAX));
        Record(record)
    }
}

impl Record {
    fn new(cluster_id: u64, kind: Kind, origin: u64, parent: Option<&Record>) -> Record {
        // Without a nonce, a restored ID would stand for every cluster that was restored from the same file.
        let started = parent.filter(|it| !it.is_unstarted()).map(Record::id);
        let mut ancestors =
            Vec::from_iter(started.into_iter().chain(parent.iter().flat_map(|it| &it.0.ancestors)).cloned());
        // A --force-new-cluster that is left on adds one at each start, which must not push out the original cluster.
        if LIST_MAX < ancestors.len() {
            ancestors.remove(LIST_MAX / 2);
        }
        let id = Some(IncarnationId { origin, nonces: Vec::new() });
        Record(Incarnation { cluster_id, id, kind: kind.into(), ancestors, ..Incarnation::default() })
    }

    /// The record of data that has none.
    pub fn unknown(cluster_id: u64) -> Record {
        // All members compute this origin alike, and it differs from that of a bootstrap, which is the cluster ID itself.
        let origin = !cluster_id;
        Record::new(cluster_id, Kind::Inherited, origin, None)
    }

    /// Begins an incarnation without data.
    pub fn bootstrapped(cluster_id: u64) -> Record {
        Record::new(cluster_id, Kind::Bootstrapped, cluster_id, None)
    }

    /// Begins an incarnation with a snapshot of `source`. The data's hash is needed unless the cluster ID depends on it.
    pub fn restored(cluster_id: u64, data_hash: Option<u64>, source: Option<&Record>) -> Record {
        Record::new(
            cluster_id,
            Kind::Restored,
            data_hash.map_or(cluster_id, |hash| hash_of([cluster_id, hash])),
            source,
        )
    }

    /// Notes the peer URLs at which the members of a restored member's source have served.
    pub fn with_source(self, mut source_peer_urls: Vec<String>) -> Record {
        source_peer_urls.truncate(if self.0.ancestors.is_empty() { 0 } else { LIST_MAX });
        Record(Incarnation { source_peer_urls, ..self.0 })
    }

    /// Those URLs, until the member has started or the operator has told it to.
    pub fn source_peer_urls(&self) -> &[String] {
        &self.0.source_peer_urls
    }

    /// Notes that the member starts at URLs where a member of its source has served, while that cluster does not respond.
    pub fn taking_over(mut self, urls: &[String]) -> Record {
        let known = &mut self.0.taken_over_urls;
        known.retain(|url| !urls.contains(url));
        known.splice(..0, urls.iter().cloned());
        known.truncate(LIST_MAX);
        self
    }

    /// All URLs at which this directory has started like that.
    pub fn taken_over_urls(&self) -> &[String] {
        &self.0.taken_over_urls
    }

    /// Begins the incarnation that a member forces in `term`. If it has no data, that is no recovery.
    pub fn forced(&self, random: u64, term: u64, has_data: bool, left: Vec<String>) -> Record {
        let record = Record::new(self.0.cluster_id, Kind::Forced, random, has_data.then_some(self));
        let taken_over_urls = self.0.taken_over_urls.clone();
        let mut former_peer_urls = left;
        former_peer_urls.truncate(LIST_MAX);
        Record(Incarnation { forced_term: term, former_peer_urls, taken_over_urls, ..record.0 })
    }

    /// Makes `member` a founder. The record must be durable before the member sends it.
    pub fn with_founder(mut self, member: u64, random: u64) -> Record {
        self.0.source_peer_urls.clear();
        if !has_nonce(self.id(), member) {
            self.learn(&IncarnationId { origin: 0, nonces: vec![member << 32 | random >> 32] });
        }
        self
    }

    /// The record with which this member follows `peer` to the incarnation `theirs`. If it returns there, it keeps its nonce.
    pub fn moved_to(&self, theirs: &Record, peer: u64) -> Record {
        let mut moved = Record(Incarnation { left: self.0.id.clone(), followed: peer, ..theirs.shared() });
        if let Some(left) = self.0.left.as_ref().filter(|_| self.has_left(theirs)) {
            moved.learn(left);
        }
        moved
    }

    /// Whether this directory had the incarnation `other` before its last move.
    pub fn has_left(&self, other: &Record) -> bool {
        self.0.left.as_ref().is_some_and(|left| Relation::of(left, other.id()).is_compatible())
    }

    /// The peer that this member followed in its last move, or 0.
    pub fn followed(&self) -> u64 {
        self.0.followed
    }

    /// The ID.
    pub fn id(&self) -> &IncarnationId {
        self.0.id.as_ref().expect("every constructor sets it")
    }

    /// The cluster ID.
    pub fn cluster_id(&self) -> u64 {
        self.0.cluster_id
    }

    /// How the incarnation began.
    pub fn kind(&self) -> Kind {
        self.0.kind()
    }

    /// Whether the data is from etcd or an earlier release, and has not adopted an incarnation yet.
    pub fn is_unknown(&self) -> bool {
        self.kind() == Kind::Inherited && self.id().nonces.is_empty()
    }

    /// Whether the data was restored, and no member has started on it.
    pub fn is_unstarted(&self) -> bool {
        self.kind() != Kind::Inherited && self.id().nonces.is_empty()
    }

    /// Whether every founder with this cluster ID has begun with the same data, whichever release it ran.
    pub fn follows_from_cluster_id(&self) -> bool {
        self.id().origin == self.0.cluster_id
    }

    /// Whether `member` is known to have stored this incarnation as a founder.
    pub fn has_founder(&self, member: u64) -> bool {
        has_nonce(self.id(), member)
    }

    /// Whether nothing shows that the two records are of different histories.
    pub fn agrees_with(&self, other: &Record) -> bool {
        Relation::of(self.id(), other.id()).is_compatible()
    }

    /// Whether a recovery from this record would stop members with the `other` one, even if the two refuse each other.
    pub fn shares_history_with(&self, other: &Record) -> bool {
        Relation::of(self.id(), other.id()).is_one_history()
    }

    /// Whether the member `own` with this record may work with a peer. A founder without its nonce has another directory now.
    pub fn matches(&self, own: u64, (peer, theirs): (u64, &IncarnationId)) -> bool {
        let has_forgotten = |member, id: &IncarnationId, other| id.nonces.is_empty() && has_nonce(other, member);
        Relation::of(self.id(), theirs).is_compatible()
            && !has_forgotten(own, self.id(), theirs)
            && !has_forgotten(peer, theirs, self.id())
    }

    /// Adds the nonces of a matching ID, and returns whether one was new.
    pub fn learn(&mut self, other: &IncarnationId) -> bool {
        let nonces = &mut self.0.id.get_or_insert_default().nonces;
        let before = nonces.len();
        for nonce in &other.nonces {
            if nonces.len() < LIST_MAX
                && let Err(place) = nonces.binary_search_by_key(&founder(*nonce), |it| founder(*it))
            {
                nonces.insert(place, *nonce);
            }
        }
        before < nonces.len()
    }

    /// Whether this incarnation is a recovery from `old`, and the operator has not overruled it there.
    pub fn supersedes(&self, old: &Record) -> bool {
        !self.agrees_with(old)
            && self.has_ancestor(old.id())
            && !old.0.overruled.iter().any(|overruled| Relation::of(overruled, self.id()).is_one_history())
    }

    /// Whether this incarnation is another recovery from the one that `other` was recovered from.
    pub fn is_rival_of(&self, other: &Record) -> bool {
        !self.agrees_with(other) && other.0.ancestors.first().is_some_and(|source| self.has_ancestor(source))
    }

    fn has_ancestor(&self, id: &IncarnationId) -> bool {
        self.0.ancestors.iter().any(|ancestor| Relation::of(ancestor, id).is_one_history())
    }

    /// Whether the member has stopped because of a recovery.
    pub fn is_superseded(&self) -> bool {
        self.0.superseded_by.is_some()
    }

    /// Notes the recovery for which the member stops.
    pub fn superseded_by(self, recovery: &Record) -> Record {
        Record(Incarnation { superseded_by: recovery.0.id.clone(), ..self.0 })
    }

    /// Lets the member start again and disregard that recovery, or lets a restored one start beside its source. Returns `None`
    /// if neither keeps it from starting.
    pub fn resumed(mut self) -> Option<Record> {
        if !self.source_peer_urls().is_empty() {
            return Some(self.with_source(Vec::new()));
        }
        self.0.overruled.insert(0, self.0.superseded_by.take()?);
        self.0.overruled.truncate(LIST_MAX);
        Some(self)
    }

    /// The term in which this member has forced the incarnation, or 0.
    pub fn forced_term(&self) -> u64 {
        self.0.forced_term
    }

    /// The peers that this member left when it forced the incarnation.
    pub fn former_peer_urls(&self) -> &[String] {
        &self.0.former_peer_urls
    }

    /// All of it, as the member's own directory has it.
    pub fn stored(&self) -> &Incarnation {
        &self.0
    }

    /// The part that holds for all members, as peers, backups and exports get it.
    pub fn shared(&self) -> Incarnation {
        let Incarnation { cluster_id, id, kind, ancestors, .. } = self.0.clone();
        Incarnation { cluster_id, id, kind, ancestors, ..Incarnation::default() }
    }
}

/// The kind, the origin and a hash of the nonces. Members show the same text once all founders have started.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_unknown() {
            return f.write_str("unknown");
        }
        let kind = self.kind().as_str_name().to_lowercase();
        let IncarnationId { origin, nonces } = self.id();
        write!(f, "{kind} {:08x}-{:08x}", origin >> 32, hash_of(nonces.iter().copied()) >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: u64 = 7;

    /// Adds the nonces of these founders, each with its random part.
    fn with(mut record: Record, founders: &[(u64, u64)]) -> Record {
        record.learn(&IncarnationId {
            origin: 0,
            nonces: founders.iter().map(|(id, random)| id << 32 | random).collect(),
        });
        record
    }

    fn bootstrapped(founders: &[(u64, u64)]) -> Record {
        with(Record::bootstrapped(CLUSTER), founders)
    }

    #[test]
    fn members_match_unless_the_origin_or_a_founders_directory_differs() {
        let unknown = Record::unknown(CLUSTER);
        let restored = |hash| Record::restored(CLUSTER, Some(hash), None);
        for (first, second, expected) in [
            (bootstrapped(&[(1, 5)]), bootstrapped(&[(2, 6), (3, 7)]), true),
            (bootstrapped(&[(1, 5), (3, 8)]), bootstrapped(&[(2, 6), (3, 7)]), false),
            (with(restored(1), &[(1, 5)]), with(restored(1), &[(2, 6)]), true),
            (with(restored(1), &[(1, 5)]), with(restored(2), &[(2, 6)]), false),
            (unknown.clone(), bootstrapped(&[(2, 6)]), false),
            (unknown.clone(), with(unknown.clone(), &[(2, 6)]), true),
            (unknown.clone(), with(unknown.clone(), &[(1, 5), (2, 6)]), false),
        ] {
            assert_eq!(
                [first.matches(1, (2, second.id())), second.matches(2, (1, first.id()))],
                [expected; 2],
                "{first:?} {second:?}"
            );
        }
    }

    #[test]
    fn a_recovery_supersedes_only_its_source_until_it_is_overruled() {
        let recover = |source: &Record, hash| with(Record::restored(CLUSTER, Some(hash), Some(source)), &[(1, hash)]);
        let source = bootstrapped(&[(1, 5), (2, 6)]);
        let recovery = recover(&source, 1);
        assert!(recovery.supersedes(&source) && !source.supersedes(&recovery));
        assert!(recovery.supersedes(&bootstrapped(&[(1, 5), (2, 9)])), "one directory has taken part in both");
        assert!(
            !recovery.supersedes(&bootstrapped(&[(1, 4), (2, 9)])) && !recovery.supersedes(&bootstrapped(&[(3, 7)]))
        );
        assert!(source.clone().resumed().is_none());
        let resumed = source.clone().superseded_by(&recovery).resumed().unwrap();
        assert!(!resumed.is_superseded() && !recovery.supersedes(&resumed) && recover(&source, 2).supersedes(&resumed));
        let distant = (2..100).fold(recovery, |record, hash| recover(&record, hash));
        assert!(distant.supersedes(&source) && distant.shared().ancestors.len() == 16);
    }
}
