//! The replicated state machine: the key space, leases, users and roles, and cluster metadata.
//!
//! Applying an entry is deterministic. It depends on nothing local, so the same entries produce the same state and the
//! same hash on every member.
//!
//! Start reading at [`entry`], which applies a request, and [`shared`], through which other tasks read the state.
//! [`from_wire`], [`to_wire`] and [`rows`] convert to and from protobuf. Values stay in the WAL and are read through
//! [`values`] and [`lookup`].
//!
//! Imports `env`.

pub mod auth;
pub mod buffers;
mod bump;
pub mod changes;
mod cluster;
pub mod entry;
pub(crate) mod events;
pub mod evicted;
pub mod feature_gates;
pub mod format;
pub mod from_wire;
pub mod hash_kv;
pub mod imported;
pub mod layout;
pub mod lookup;
pub mod published;
pub mod quota;
pub mod received;
pub mod recent_hashes;
pub mod replay;
pub mod rows;
pub mod shared;
pub mod to_wire;
pub mod values;

use std::sync::Arc;

use evenkeel_auth::{Auth, Caller};
use evenkeel_mvcc::Store;
use evenkeel_raft::Index;
use sha1::{Digest, Sha1};

use crate::env::{Occasion, StateView};
use crate::error::RequestError;
use crate::member::Context;
use auth::needs::Needs;

pub use bump::Bump;
pub use cluster::{Cluster, MemberInfo};

/// The replicated state. Cloning is cheap: the key space is copy-on-write.
#[derive(Clone)]
pub struct State {
    /// Keys, versions, leases.
    pub store: Store,
    /// The last revision bump, which no hash of the state covers.
    pub bump: Bump,
    cluster: Cluster,
    cluster_hash: u128,
    /// Like `cluster_hash`, but without the hash that the last compaction recorded.
    cluster_content_hash: u128,
    /// Present from data format 2 on.
    auth: Option<Arc<Auth>>,
    auth_hash: u128,
    /// Whether [`imported::normalize`] is known to change nothing. This only saves work.
    is_normalized: bool,
}

impl State {
    /// Creates a state without users and roles.
    pub fn new(store: Store, cluster: Cluster) -> State {
        let mut state = State {
            store,
            bump: Bump::default(),
            cluster,
            cluster_hash: 0,
            cluster_content_hash: 0,
            auth: None,
            auth_hash: 0,
            is_normalized: false,
        };
        state.change_cluster(|_| {});
        state
    }

    /// The cluster metadata.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The applied index and the cluster metadata at that index.
    pub fn members(&self) -> (Index, &Cluster) {
        (Index(self.store.applied().0), &self.cluster)
    }

    /// Modifies the cluster metadata and updates its hash.
    pub fn change_cluster(&mut self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster);
        self.store.set_keys_only_has_leases(feature_gates::keys_only_has_leases(self.cluster.version));
        self.cluster_hash = self.cluster.hash();
        let compaction = self.cluster.compaction.map(|(revision, _)| (revision, 0));
        self.cluster_content_hash = Cluster { compaction, ..self.cluster.clone() }.hash();
    }

    /// The data format that this state requires.
    pub fn format(&self) -> u32 {
        match &self.auth {
            None => format::FIRST,
            Some(auth) if auth.is_imported() => format::IMPORTED,
            Some(_) => format::USERS,
        }
    }

    /// The users and roles, if the data format supports them.
    pub fn auth(&self) -> Option<&Arc<Auth>> {
        self.auth.as_ref()
    }

    /// Replaces the users and roles.
    pub fn set_auth(&mut self, auth: Auth) {
        self.auth_hash = hash_of(&auth::stored::comparable(&auth));
        self.auth = Some(Arc::new(auth));
    }

    /// Checks that `caller` has permission for `request` in this state.
    pub fn authorise(&self, caller: &Caller, request: &impl Needs) -> Result<(), RequestError> {
        let Some(auth) = &self.auth else { return Ok(()) };
        Ok(auth.authorise(caller, &request.needs(), self)?)
    }

    /// Shows the state to the member's observer.
    pub(crate) fn show(&self, context: &Context, occasion: Occasion) {
        let is_learner = self.cluster.members.get(&context.ids.member).map(|info| info.is_learner);
        let view =
            StateView { store: &self.store, users: self.auth.as_deref(), alarms: &self.cluster.alarms, is_learner };
        context.env.observer.state(occasion, view);
    }

    /// The hash that corruption checks compare. It covers keys, leases, users and roles. It excludes the member list,
    /// because each initial member takes the spelling of that from its own flags.
    pub fn data_hash(&self) -> u64 {
        let hash = self.store.state_hash() ^ self.auth_hash;
        (hash >> 64) as u64 ^ hash as u64
    }

    /// The hash of the whole state, which is the same on all members at the same applied index.
    pub fn hash(&self) -> u128 {
        self.store.state_hash() ^ self.cluster_hash ^ self.auth_hash
    }

    /// The hash of what the state contains now. Unlike [`State::hash`], it does not depend on the hashes that earlier
    /// compactions recorded, so it is right again once a corrupt lease or version is gone.
    pub fn content_hash(&self) -> u128 {
        self.store.state_hash() ^ self.cluster_content_hash ^ self.auth_hash
    }
}

/// Hashes one component of the state.
fn hash_of(part: &impl prost::Message) -> u128 {
    u128::from_le_bytes(Sha1::digest(part.encode_to_vec())[..16].try_into().expect("20 bytes"))
}
