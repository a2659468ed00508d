//! The rules for entries that etcd wrote, and that an import has translated (`etcd_data/translate.rs`).
//!
//! Members import at different log indexes, so one finds the effect of an entry in etcd's database file while another
//! applies the entry. Both must reach the same state, but the file lacks part of that state: when leases were granted,
//! their remaining TTL, when users were added, and the hash at the last compaction. Applying an imported entry
//! therefore *normalizes* the state, which sets all of these to values that follow from the file alone.

use evenkeel_auth::{Caller, Proof};
use evenkeel_mvcc::LeaseId;
use evenkeel_proto::etcdserverpb as pb;

use super::{State, format};

/// The `granted_at` of every lease that etcd has had. No entry has this index.
pub const GRANTED_BY_ETCD: u64 = u64::MAX;

/// Returns whether etcd wrote the entry of this request.
pub fn is_imported(request: &pb::InternalRaftRequest) -> bool {
    request.data_format == format::IMPORTED
}

/// Returns a caller whom Evenkeel authorizes exactly if etcd would authorize the request.
pub(crate) fn caller(state: &State, request: &pb::InternalRaftRequest) -> Caller {
    let user = |proof: fn(u64) -> Proof| match &request.header {
        Some(header) if !header.username.is_empty() => {
            Caller::User(header.username.as_str().into(), proof(header.auth_revision))
        }
        _ => Caller::Nobody,
    };
    // etcd rejects an outdated auth revision when it checks a key, but not when it checks for the root role.
    let for_keys = || user(Proof::Signed);
    let for_root = || user(|_| Proof::Certificate);
    if request.put.is_some() || request.delete_range.is_some() || request.txn.is_some() {
        return for_keys();
    }
    let Some(auth) = state.auth() else { return Caller::Member };
    if let Some(revoke) = &request.lease_revoke {
        let is_root = state.authorise(&for_root(), &pb::AuthEnableRequest {}).is_ok();
        let has_keys = state.store.lease(LeaseId(revoke.id)).is_some_and(|lease| 0 < lease.key_count());
        let is_current = request.header.as_ref().is_some_and(|header| auth.revision() <= header.auth_revision);
        return match (is_root || !has_keys, is_current) {
            (true, _) => Caller::Member,
            (false, true) => for_root(),
            (false, false) => Caller::BadToken,
        };
    }
    if super::auth::after(auth, request).is_some() { for_root() } else { Caller::Member }
}

/// Called after any request has been applied. Normalizes the state if the request was imported.
pub(super) fn applied(state: &mut State, request: &pb::InternalRaftRequest, has_changed_users: bool) {
    if !is_imported(request) {
        state.is_normalized = false;
    } else if !state.is_normalized || has_changed_users || request.compaction.is_some() {
        normalize(state);
    } else if let Some(grant) = &request.lease_grant {
        state.store.rewrite_lease(LeaseId(grant.id), 0, GRANTED_BY_ETCD);
    }
}

/// Returns whether the last request that this copy of the state has applied was imported.
pub fn is_normalized(state: &State) -> bool {
    state.is_normalized
}

/// Resets everything that etcd's database file does not record.
pub fn normalize(state: &mut State) {
    for id in Vec::from_iter(state.store.leases().map(|(id, _)| id)) {
        state.store.rewrite_lease(id, 0, GRANTED_BY_ETCD);
    }
    state.set_auth(state.auth().cloned().unwrap_or_default().without_history());
    state.change_cluster(|cluster| cluster.compaction = None);
    state.is_normalized = true;
}
