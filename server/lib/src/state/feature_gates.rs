//! Feature gates by cluster version: which entries require each version, and which parts of the state it stores.
//!
//! | From | Entries | Stored state |
//! |---|---|---|
//! | 3.5 | everything else | everything else |
//! | 3.6 | lease checkpoints | the storage version; the remaining TTL of leases |
//! | 3.7 | the proposing member in the header | the state hash at the latest compaction |
//!
//! The state contains exactly what its cluster version stores, whichever release the member runs. A checkpoint at that
//! version therefore loses nothing, and members of different releases have equal hashes and can exchange Raft
//! snapshots.
//!
//! An enabled downgrade is stored at every version, as in etcd 3.5. It must survive the downgrade to 3.5, or the
//! cluster version would immediately increase again.
//!
//! The cluster version in the state decides whether an entry has an effect ([`takes_effect`]), so that a member with a
//! newer release does not apply something that the others cannot.

use evenkeel_proto::etcdserverpb as pb;

use super::State;
use crate::release::{Release, Version};

/// The first version that records the storage version.
pub const STORAGE_VERSION: Release = Release::V3_6;
/// The first version that stores the remaining TTL of leases.
pub const LEASE_TIME: Release = Release::V3_6;
/// The first version whose entries identify the proposing member.
pub const PROPOSER: Release = Release::V3_7;
/// The first version that stores the state hash at the latest compaction.
pub const COMPACTION_HASH: Release = Release::V3_7;

/// The oldest release that understands every part of the request.
pub fn needed_by(request: &pb::InternalRaftRequest) -> Release {
    let named = |version: &str| Release::turned_on_by(version.parse().ok());
    let proposer = request.header.as_ref().is_some_and(|header| header.requester_member_id != 0);
    let parts = [
        proposer.then_some(PROPOSER),
        request.lease_checkpoint.as_ref().map(|_| LEASE_TIME),
        request.cluster_version_set.as_ref().map(|set| named(&set.ver)),
        request.downgrade_version_test.as_ref().map(|test| named(&test.ver)),
    ];
    parts.into_iter().flatten().max().unwrap_or(Release::V3_5)
}

/// Whether a request has an effect at this cluster version.
pub fn takes_effect(request: &pb::InternalRaftRequest, cluster: Release) -> bool {
    request.lease_checkpoint.is_none() || LEASE_TIME <= cluster
}

/// Whether keys-only responses include leases at this cluster version. A new cluster, whose version is undecided, omits them.
pub(super) fn keys_only_has_leases(cluster: Option<Version>) -> bool {
    cluster.is_some_and(|version| Version::LOWEST < version && version < Release::V3_7.version())
}

/// Applies a new cluster version, and drops the parts of the state that it does not store. It ignores a version that
/// cannot be parsed, and an increase while a downgrade is enabled.
pub fn set_cluster_version(state: &mut State, text: &str) {
    let Ok(version) = text.parse::<Version>() else { return };
    let before = state.cluster().version;
    if state.cluster().downgrade.is_some() && before.is_some_and(|before| before < version) {
        return;
    }
    let level = Release::turned_on_by(Some(version));
    state.change_cluster(|cluster| {
        cluster.version = Some(version);
        cluster.compaction = cluster.compaction.filter(|_| COMPACTION_HASH <= level);
    });
    if level < LEASE_TIME {
        state.store.clear_lease_checkpoints();
    }
    match before {
        None => tracing::info!(cluster_version = %version, "set initial cluster version"),
        Some(from) if from != version => tracing::info!(%from, to = %version, "updated cluster version"),
        Some(_) => {}
    }
}

/// Records the state hash after a compaction, if cluster version `level` stores it.
pub fn compacted(state: &mut State, level: Release) {
    if COMPACTION_HASH <= level {
        let revision = state.store.compacted().0;
        let hash = state.hash();
        state.change_cluster(|cluster| cluster.compaction = Some((revision, hash)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Cluster;
    use evenkeel_mvcc::{Command, LeaseCheckpoint, LeaseId, Revision, Store, ValueRef, Values};
    use evenkeel_proto::membershippb;

    fn request(fill: impl FnOnce(&mut pb::InternalRaftRequest)) -> pb::InternalRaftRequest {
        let mut request = pb::InternalRaftRequest::default();
        fill(&mut request);
        request
    }

    fn version_set(text: &str) -> pb::InternalRaftRequest {
        let ver = text.to_owned();
        request(|r| r.cluster_version_set = Some(membershippb::ClusterVersionSetRequest { ver }))
    }

    fn version_test(text: &str) -> pb::InternalRaftRequest {
        let ver = text.to_owned();
        request(|r| r.downgrade_version_test = Some(pb::DowngradeVersionTestRequest { ver }))
    }

    #[test]
    fn entries_need_the_level_of_their_newest_part() {
        let header = |requester_member_id| Some(pb::RequestHeader { requester_member_id, ..Default::default() });
        for (level, request) in [
            (Release::V3_5, request(|r| r.put = Some(pb::PutRequest::default()))),
            (Release::V3_5, request(|r| r.downgrade_info_set = Some(membershippb::DowngradeInfoSetRequest::default()))),
            (Release::V3_5, request(|r| r.header = header(0))),
            (Release::V3_6, request(|r| r.lease_checkpoint = Some(pb::LeaseCheckpointRequest::default()))),
            (Release::V3_7, request(|r| r.header = header(7))),
            (Release::V3_5, version_set("3.0.0")),
            (Release::V3_6, version_set("3.6.0")),
            (Release::V3_7, version_test("3.7.0")),
        ] {
            assert_eq!(needed_by(&request), level, "{request:?}");
        }
    }

    /// A value source that panics, because these tests read no values.
    struct Nothing;

    impl Values for Nothing {
        type Error = std::convert::Infallible;

        fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Self::Error> {
            panic!("{at:?} is read")
        }
    }

    fn state(version: &str) -> State {
        let mut store = Store::new();
        let grant = Command::LeaseGrant { id: LeaseId(7), ttl_seconds: 60 };
        let checkpoint = LeaseCheckpoint { id: LeaseId(7), remaining_seconds: 40, granted_at: None };
        for (index, command) in (1..).zip([grant, Command::LeaseCheckpoint(vec![checkpoint])]) {
            let outcome = store.apply(index, 1, &command, &Nothing).expect("nothing is read");
            assert!(outcome.result.is_ok());
        }
        State::new(store, Cluster { version: version.parse().ok(), ..Cluster::default() })
    }

    fn remaining(state: &State) -> i64 {
        state.store.lease(LeaseId(7)).expect("granted").remaining_seconds
    }

    #[test]
    fn the_content_hash_does_not_depend_on_the_hash_that_a_compaction_recorded() {
        let with = |compaction| {
            let mut state = state("3.7.0");
            state.change_cluster(|cluster| cluster.compaction = Some(compaction));
            state
        };
        assert_ne!(with((1, 7)).hash(), with((1, 8)).hash());
        assert_eq!(with((1, 7)).content_hash(), with((1, 8)).content_hash());
        assert_ne!(with((1, 7)).content_hash(), with((2, 7)).content_hash());
    }

    #[test]
    fn a_falling_cluster_version_takes_what_it_does_not_store_with_it() {
        let mut state = state("3.7.0");
        compacted(&mut state, Release::V3_7);
        assert!(state.cluster().compaction.is_some_and(|(revision, _)| revision == state.store.compacted().0));
        set_cluster_version(&mut state, "3.6.0");
        assert_eq!((state.cluster().compaction, remaining(&state)), (None, 40));
        set_cluster_version(&mut state, "3.5.0");
        assert_eq!(remaining(&state), 0);
        let level = state.cluster().level();
        compacted(&mut state, level);
        assert_eq!(state.cluster().compaction, None);
        assert_eq!(state.store.revision(), Revision(1), "nothing of this is a change of keys");
    }

    #[test]
    fn the_cluster_version_does_not_rise_while_a_downgrade_is_enabled() {
        let mut state = state("3.7.0");
        state.change_cluster(|cluster| cluster.downgrade = Some(Release::V3_6.version()));
        for (text, now) in [("3.7.0", "3.7.0"), ("3.6.0", "3.6.0"), ("3.7.0", "3.6.0"), ("nonsense", "3.6.0")] {
            set_cluster_version(&mut state, text);
            assert_eq!(state.cluster().version.map(|v| v.to_string()).as_deref(), Some(now), "{text}");
        }
        state.change_cluster(|cluster| cluster.downgrade = None);
        set_cluster_version(&mut state, "3.7.0");
        assert_eq!(state.cluster().level(), Release::V3_7);
    }

    #[test]
    fn a_lease_checkpoint_means_nothing_to_a_cluster_of_3_5() {
        let checkpoint = request(|r| r.lease_checkpoint = Some(pb::LeaseCheckpointRequest::default()));
        assert_eq!(Release::ALL.map(|level| takes_effect(&checkpoint, level)), [false, true, true]);
    }
}
