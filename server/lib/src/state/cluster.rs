//! The cluster metadata in the replicated state: members, versions and alarms.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_proto::{etcdserverpb as pb, store as storepb};
use evenkeel_raft::{Configuration, NodeId};

use super::feature_gates;
use crate::release::{Release, Version};

/// A member's record in the cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// The member's name, which is empty until its first start.
    pub name: String,
    /// The URLs at which peers reach the member.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach the member.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which does not vote.
    pub is_learner: bool,
    /// Whether the leader promotes this learner as soon as it has caught up.
    pub promote_when_ready: bool,
    /// The voter that this learner replaces when it is promoted. That voter remains a member until then.
    pub replaces: Option<u64>,
}

impl MemberInfo {
    /// Whether the member has ever started.
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether the member is a voter, or a learner that the leader promotes automatically. A replacement keeps this
    /// role.
    pub fn is_meant_to_vote(&self) -> bool {
        !self.is_learner || self.promote_when_ready
    }

    /// Converts to the format used on disk and between members.
    pub fn to_proto(&self, id: u64) -> storepb::Member {
        storepb::Member {
            id,
            name: self.name.clone(),
            peer_urls: self.peer_urls.clone(),
            client_urls: self.client_urls.clone(),
            is_learner: self.is_learner,
            promote_when_ready: self.promote_when_ready,
            replaces: self.replaces.unwrap_or(0),
        }
    }

    /// The inverse of [`MemberInfo::to_proto`].
    pub fn from_proto(member: storepb::Member) -> (u64, MemberInfo) {
        let info = MemberInfo {
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
            promote_when_ready: member.promote_when_ready,
            replaces: (member.replaces != 0).then_some(member.replaces),
        };
        (member.id, info)
    }

    /// Converts to the client API's format.
    pub fn to_client(&self, id: u64) -> pb::Member {
        let MemberInfo { name, peer_urls, client_urls, is_learner, .. } = self.clone();
        pb::Member { id, name, peer_urls, client_urls, is_learner }
    }
}

/// The cluster metadata.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The members, by ID.
    pub members: BTreeMap<u64, MemberInfo>,
    /// The cluster version, or `None` until the first leader sets it. It determines how entries are applied and what is
    /// stored.
    pub version: Option<Version>,
    /// The target version of the enabled downgrade, if any.
    pub downgrade: Option<Version>,
    /// The compact revision and the state hash just after the latest compaction. This gives members a common point of
    /// comparison, even after restarts. It is stored from cluster version 3.7 on.
    pub compaction: Option<(i64, u128)>,
    /// The active alarms, as member ID and alarm type.
    pub alarms: BTreeSet<(u64, i32)>,
    /// The IDs of removed members, which are never reused.
    pub removed: BTreeSet<u64>,
    /// The Raft configuration as of the last applied entry. It is a joint configuration during a change.
    pub configuration: Configuration,
}

impl Cluster {
    /// The metadata of a cluster that is bootstrapped with these members.
    pub fn bootstrap(members: BTreeMap<u64, MemberInfo>) -> Cluster {
        let ids = |learner| {
            let chosen = members.iter().filter(move |(_, info)| info.is_learner == learner);
            chosen.map(|(id, _)| NodeId(*id)).collect()
        };
        let configuration = Configuration { voters: ids(false), outgoing: BTreeSet::new(), learners: ids(true) };
        Cluster { members, configuration, ..Cluster::default() }
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = (u64, &MemberInfo)> {
        self.members.iter().filter(|(_, info)| !info.is_learner).map(|(id, info)| (*id, info))
    }

    /// Whether `id` is a voting member.
    pub fn is_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|info| !info.is_learner)
    }

    /// Whether `id` is a learner.
    pub fn is_learner(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|info| info.is_learner)
    }

    /// The voter that member `id` is going to replace, if any.
    pub fn predecessor(&self, id: u64) -> Option<u64> {
        self.members.get(&id)?.replaces
    }

    /// Whether another member is going to replace member `id`.
    pub fn has_successor(&self, id: u64) -> bool {
        self.members.values().any(|info| info.replaces == Some(id))
    }

    /// The members in the format used on disk and between members, ordered by ID.
    pub fn records(&self) -> Vec<storepb::Member> {
        self.members.iter().map(|(id, info)| info.to_proto(*id)).collect()
    }

    /// The members in the client API's format, ordered by ID.
    pub fn for_clients(&self) -> Vec<pb::Member> {
        self.members.iter().map(|(id, info)| info.to_client(*id)).collect()
    }

    /// The release whose features the cluster version enables.
    pub fn level(&self) -> Release {
        Release::turned_on_by(self.version)
    }

    /// Whether any member has an active alarm of this type.
    pub fn alarmed(&self, kind: pb::AlarmType) -> bool {
        self.alarms.iter().any(|(_, active)| *active == kind as i32)
    }

    /// Converts to the format of checkpoints and Raft snapshots. The result has nothing newer than the cluster version.
    pub fn to_proto(&self) -> storepb::CheckpointMeta {
        assert!(
            self.compaction.is_none() || feature_gates::COMPACTION_HASH <= self.level(),
            "the compaction hash needs version 3.7"
        );
        storepb::CheckpointMeta {
            members: self.records(),
            cluster_version: self.version.map(|version| version.to_string()).unwrap_or_default(),
            downgrade_target: self.downgrade.map(|version| version.to_string()).unwrap_or_default(),
            compaction: self.compaction.map(|(revision, hash)| storepb::CompactionHash {
                revision,
                state_hash: hash.to_le_bytes().to_vec().into(),
            }),
            alarms: self.alarms.iter().map(|(id, kind)| storepb::Alarm { member_id: *id, kind: *kind }).collect(),
            voters: self.configuration.voters.iter().map(|id| id.0).collect(),
            outgoing: self.configuration.outgoing.iter().map(|id| id.0).collect(),
            learners: self.configuration.learners.iter().map(|id| id.0).collect(),
            removed: self.removed.iter().copied().collect(),
            ..Default::default()
        }
    }

    /// The inverse of [`Cluster::to_proto`].
    pub fn from_proto(meta: storepb::CheckpointMeta) -> Cluster {
        let ids = |ids: Vec<u64>| ids.into_iter().map(NodeId).collect();
        let version: Option<Version> = meta.cluster_version.parse().ok();
        let turned_on = feature_gates::COMPACTION_HASH <= Release::turned_on_by(version);
        Cluster {
            configuration: Configuration {
                voters: ids(meta.voters),
                outgoing: ids(meta.outgoing),
                learners: ids(meta.learners),
            },
            members: meta.members.into_iter().map(MemberInfo::from_proto).collect(),
            removed: meta.removed.into_iter().collect(),
            version,
            downgrade: meta.downgrade_target.parse().ok(),
            compaction: meta.compaction.filter(|_| turned_on).and_then(|compaction| {
                Some((compaction.revision, u128::from_le_bytes(compaction.state_hash[..].try_into().ok()?)))
            }),
            alarms: meta.alarms.into_iter().map(|a| (a.member_id, a.kind)).collect(),
        }
    }

    pub(super) fn hash(&self) -> u128 {
        super::hash_of(&self.to_proto())
    }
}
