//! What the cluster knows about itself: members, versions, alarms. Part of the replicated state.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_proto::{etcdserverpb as pb, store as storepb};
use evenkeel_raft::{Configuration, NodeId};

use super::level;
use crate::release::{Release, Version};

/// A member as the cluster knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its name; empty until it has started once.
    pub name: String,
    /// Where it listens for members.
    pub peer_urls: Vec<String>,
    /// Where it listens for clients.
    pub client_urls: Vec<String>,
    /// It does not vote.
    pub is_learner: bool,
    /// The leader promotes it as soon as it has caught up.
    pub promote_when_ready: bool,
    /// The voter whose vote it takes when it is promoted. That one is a member until then.
    pub replaces: Option<u64>,
}

impl MemberInfo {
    /// It has started once.
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// It votes, or it is a learner that the leader promotes automatically. A replacement keeps this role.
    pub fn is_meant_to_vote(&self) -> bool {
        !self.is_learner || self.promote_when_ready
    }

    /// As stored and sent.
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

    /// Back from [`MemberInfo::to_proto`].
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

    /// As clients see it.
    pub fn to_client(&self, id: u64) -> pb::Member {
        let MemberInfo { name, peer_urls, client_urls, is_learner, .. } = self.clone();
        pb::Member { id, name, peer_urls, client_urls, is_learner }
    }
}

/// What the cluster knows about itself.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// By member id.
    pub members: BTreeMap<u64, MemberInfo>,
    /// Agreed API version; none before the first leader set it. Decides what entries mean and what is stored.
    pub version: Option<Version>,
    /// Where an enabled downgrade goes.
    pub downgrade: Option<Version>,
    /// Revision and hash of the state right after the newest compaction. Kept, so that members can be compared at a
    /// point that all of them pass, even after restarts. From cluster version 3.7 on.
    pub compaction: Option<(i64, u128)>,
    /// Active alarms: member and kind.
    pub alarms: BTreeSet<(u64, i32)>,
    /// Ids that were removed; they never return.
    pub removed: BTreeSet<u64>,
    /// Who votes and who learns, as of the last applied entry; joint in the middle of a change.
    pub configuration: Configuration,
}

impl Cluster {
    /// A new cluster of these members.
    pub fn founded(members: BTreeMap<u64, MemberInfo>) -> Cluster {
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

    /// It is a member, and votes.
    pub fn is_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|info| !info.is_learner)
    }

    /// It is a member, and does not vote.
    pub fn is_learner(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|info| info.is_learner)
    }

    /// The voter whose vote this member is to take.
    pub fn predecessor(&self, id: u64) -> Option<u64> {
        self.members.get(&id)?.replaces
    }

    /// Another member is to take the vote of this one.
    pub fn has_successor(&self, id: u64) -> bool {
        self.members.values().any(|info| info.replaces == Some(id))
    }

    /// The members as they are stored and sent, by id.
    pub fn records(&self) -> Vec<storepb::Member> {
        self.members.iter().map(|(id, info)| info.to_proto(*id)).collect()
    }

    /// The members as clients see them, by id.
    pub fn for_clients(&self) -> Vec<pb::Member> {
        self.members.iter().map(|(id, info)| info.to_client(*id)).collect()
    }

    /// The level that the cluster version turns on.
    pub fn level(&self) -> Release {
        Release::turned_on_by(self.version)
    }

    /// An alarm of this kind is active somewhere.
    pub fn alarmed(&self, kind: pb::AlarmType) -> bool {
        self.alarms.iter().any(|(_, active)| *active == kind as i32)
    }

    /// As stored in checkpoints and snapshots. Nothing here is newer than the cluster version.
    pub fn to_proto(&self) -> storepb::CheckpointMeta {
        assert!(self.compaction.is_none() || level::COMPACTION_HASH <= self.level(), "stored at this cluster version");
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

    /// Back from [`Cluster::to_proto`].
    pub fn from_proto(meta: storepb::CheckpointMeta) -> Cluster {
        let ids = |ids: Vec<u64>| ids.into_iter().map(NodeId).collect();
        let version: Option<Version> = meta.cluster_version.parse().ok();
        let turned_on = level::COMPACTION_HASH <= Release::turned_on_by(version);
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
