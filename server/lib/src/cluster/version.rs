//! The member's own version, and the version that the cluster has agreed on.
//!
//! There are three versions, each represented by a [`release::Release`]:
//!
//! - A member's *release* is the feature set of its server. It is a startup option
//!   ([`Config::release`](crate::config::Config)), so that one binary can take a cluster through a rolling upgrade.
//! - The *cluster version* is the feature set that all members support. The leader decides it (`leader/version.rs`),
//!   and it is part of the replicated state. It alone, and never a member's release, determines how entries are applied
//!   and which state is stored.
//! - A member's *storage version* is the version at which its newest checkpoint was written ([`crate::disk::migrate`]).
//!
//! In an upgrade, the releases change first. The cluster version follows once every member is upgraded, and then the
//! storage version follows. In a downgrade, an operator enables the downgrade ([`super::downgrade`]), the cluster
//! version is lowered, and every member migrates its storage. Only then can the older release start on that data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, NodeId};
use futures_util::future::join_all;
use tonic::Status;

use crate::consensus::Consensus;
use crate::disk::stored::Checkpoints;
use crate::env::Event;
use crate::error::RequestError;
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::release::{self, Version};
use crate::state::shared::Shared;
use crate::state::{feature_gates, format};

/// Reports the members' versions, and handles downgrades and changes of the data format.
pub struct Versions {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) stored: Arc<Checkpoints>,
    pub(super) peer_rpcs: Arc<PeerRpcs>,
}

impl Versions {
    /// Creates the member's handle for version management.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        stored: &Arc<Checkpoints>,
        peer_rpcs: &Arc<PeerRpcs>,
    ) -> Arc<Versions> {
        Arc::new(Versions {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            stored: stored.clone(),
            peer_rpcs: peer_rpcs.clone(),
        })
    }

    /// This member's versions and, if `data_format` is set, the newest data format that it supports.
    pub fn own(&self, data_format: bool) -> evenkeel_proto::peer::VersionsTold {
        if data_format {
            self.shared.published().expect_users();
        }
        let text = |version: Option<Version>| version.map(|version| version.to_string()).unwrap_or_default();
        let status = self.consensus.raft_status();
        evenkeel_proto::peer::VersionsTold {
            server: self.context.config.release.server().to_owned(),
            cluster: text(self.shared.published().cluster_version()),
            storage: self.stored.storage().version().unwrap_or_default().to_owned(),
            downgrade_target: text(self.shared.downgrade()),
            last_index: status.last_index,
            is_synced: status.is_synced,
            data_format: if data_format { format::NEWEST } else { 0 },
            condition: None,
            fitness: None,
            has_space: self.context.space.room() == crate::member::space::FreeSpace::Enough,
        }
    }

    /// The server version of each member, or `None` for a member that does not respond.
    pub async fn releases(&self) -> BTreeMap<u64, Option<Version>> {
        let ids: Vec<u64> = self.shared.state().cluster().members.keys().copied().collect();
        let asked = ids.into_iter().map(async |id| {
            let told = match id == self.context.ids.member {
                true => Ok(self.own(false)),
                false => self.peer_rpcs.versions(&self.context, NodeId(id), false).await,
            };
            (id, told.ok().and_then(|told| told.server.parse().ok()))
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Raises the data format, if every member supports the new one. A member need not respond if it has never started, or if
    /// it was last seen with a release that has incarnations, which all support the formats so far.
    pub async fn raise_format(&self, to: u32) -> Result<(), Status> {
        assert!(to <= format::IMPORTED, "release 0.4.0 lacks format {to}, so every member must respond");
        let others = self.shared.members().into_iter().filter(|member| member.id != self.context.ids.member);
        let objections = others.map(async |pb::Member { id, name, .. }| {
            let told = self.peer_rpcs.versions(&self.context, NodeId(id), true).await;
            let may_be_silent = name.is_empty() || self.context.incarnation.is_recent(NodeId(id));
            let why = objection(to, told.map(|told| told.data_format), may_be_silent)?;
            Some(format!("{id:x} ({name}) {why}"))
        });
        if let Some(why) = join_all(objections).await.into_iter().flatten().next() {
            let needed = format!("evenkeel: this needs data format {to}, to which every member must agree once");
            return Err(Status::failed_precondition(format!("{needed}; member {why}")));
        }
        self.shared.published().expect_users();
        self.consensus.propose(format::entry(to)).await?;
        Ok(())
    }
}

/// Why a member prevents the data format `to`, given the newest one that it has reported.
fn objection(to: u32, supported: Result<u32, RequestError>, may_be_silent: bool) -> Option<&'static str> {
    match supported {
        Ok(supported) => (supported < to).then_some("runs an older build: upgrade it"),
        Err(_) if may_be_silent => None,
        Err(RequestError::TooManyRequests) => Some("was not asked because of overload: retry"),
        Err(_) => Some("does not answer: start it, or remove it"),
    }
}

/// Called before an entry is applied. Fails if the entry sets a cluster version that this member's release does not
/// support.
pub(crate) fn arrives(
    context: &Context,
    stored: &Checkpoints,
    index: Index,
    request: &pb::InternalRaftRequest,
) -> Result<(), String> {
    stored.storage().applied(index, feature_gates::needed_by(request));
    let decided = request.cluster_version_set.as_ref().and_then(|set| set.ver.parse().ok());
    release::follow(context.config.release, decided).map_err(|refused| refused.to_string())
}

/// Called after an entry is applied. Publishes any change of the cluster version or the downgrade target.
pub(crate) fn applied(context: &Context, shared: &Shared, request: &pb::InternalRaftRequest) {
    if request.cluster_version_set.is_some() || request.downgrade_info_set.is_some() {
        let version = shared.published().cluster_version();
        let downgrade = shared.downgrade();
        context.observe(Event::ClusterVersion { version, downgrade });
        shared.published().cluster_changed();
    }
}

/// Whether a forwarded proposal may be appended. An entry that cannot be decoded, or that raises the cluster version
/// above a member's release, would stop every member, and would do so again after each restart. Only the leader sets
/// the cluster version.
pub(crate) fn may_be_forwarded(data: impl AsRef<[u8]> + Send + 'static) -> bool {
    let mut request = pb::InternalRaftRequest::default();
    format::read(Bytes::from_owner(data), &mut request).is_ok() && request.cluster_version_set.is_none()
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::membershippb::ClusterVersionSetRequest;
    use prost::Message;

    use super::*;

    #[test]
    fn another_member_proposes_neither_what_nobody_can_read_nor_a_cluster_version() {
        let put = pb::InternalRaftRequest { put: Some(pb::PutRequest::default()), ..Default::default() };
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: "9.9.0".to_owned() });
        let version = pb::InternalRaftRequest { cluster_version_set, ..Default::default() };
        assert!(may_be_forwarded(put.encode_to_vec()));
        assert!(!may_be_forwarded(version.encode_to_vec()));
        assert!(may_be_forwarded(format::entry(format::NEWEST).encode_to_vec()));
        assert!(!may_be_forwarded(format::entry(format::NEWEST + 1).encode_to_vec()));
        assert!(!may_be_forwarded(vec![0xff; 4]));
    }

    #[test]
    fn only_a_member_that_was_asked_in_vain_is_advised_to_be_removed() {
        for (supported, may_be_silent, expected) in [
            (Ok(3), false, None),
            (Ok(2), true, Some("runs an older build: upgrade it")),
            (Err(RequestError::LeaderChanged), true, None),
            (Err(RequestError::LeaderChanged), false, Some("does not answer: start it, or remove it")),
            (Err(RequestError::TooManyRequests), false, Some("was not asked because of overload: retry")),
        ] {
            assert_eq!(objection(3, supported, may_be_silent), expected);
        }
    }
}
