//! Everything that entries change: the key space with its leases, users and roles, and what the cluster knows about itself.
//!
//! Applying reads nothing local: equal entries give equal states, and equal hashes, on every member.
//!
//! Begin with [`entry`], what a request does, and [`shared`], how everybody else reads. [`from_wire`], [`to_wire`] and [`rows`] translate;
//! the bytes of values stay in the log ([`values`], [`lookup`]).
//!
//! Imports `env`.

pub mod auth;
pub mod buffers;
mod cluster;
pub mod entry;
pub mod format;
pub mod from_wire;
pub mod hash_kv;
pub mod layout;
pub mod level;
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

use crate::error::RequestError;
use auth::needs::Needs;

pub use cluster::{Cluster, MemberInfo};

/// The replicated state. Cloning is cheap: the key space is copy-on-write.
#[derive(Clone)]
pub struct State {
    /// Keys, versions, leases.
    pub store: Store,
    cluster: Cluster,
    cluster_hash: u128,
    /// From data format 2 on.
    auth: Option<Arc<Auth>>,
    auth_hash: u128,
}

impl State {
    /// A state with these parts.
    pub fn new(store: Store, cluster: Cluster) -> State {
        let cluster_hash = cluster.hash();
        State { store, cluster, cluster_hash, auth: None, auth_hash: 0 }
    }

    /// What the cluster knows about itself.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// It, and the entry as of which it is so.
    pub fn members(&self) -> (Index, &Cluster) {
        (Index(self.store.applied().0), &self.cluster)
    }

    /// Changes it.
    pub fn change_cluster(&mut self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster);
        self.cluster_hash = self.cluster.hash();
    }

    /// The data format that it needs.
    pub fn format(&self) -> u32 {
        if self.auth.is_some() { format::USERS } else { format::FIRST }
    }

    /// Users and roles, once the format has them.
    pub fn auth(&self) -> Option<&Arc<Auth>> {
        self.auth.as_ref()
    }

    /// Replaces them.
    pub fn set_auth(&mut self, auth: Auth) {
        self.auth_hash = hash_of(&auth::stored::to_proto(&auth));
        self.auth = Some(Arc::new(auth));
    }

    /// Whether `caller` may ask this state for `request`.
    pub fn authorise(&self, caller: &Caller, request: &impl Needs) -> Result<(), RequestError> {
        let Some(auth) = &self.auth else { return Ok(()) };
        Ok(auth.authorise(caller, &request.needs(), self)?)
    }

    /// What members compare: keys, leases, users and roles. Not the list of members, which each founder spells as its flags do.
    pub fn data_hash(&self) -> u64 {
        let hash = self.store.state_hash() ^ self.auth_hash;
        (hash >> 64) as u64 ^ hash as u64
    }

    /// Equal on all members at an equal applied index.
    pub fn hash(&self) -> u128 {
        self.store.state_hash() ^ self.cluster_hash ^ self.auth_hash
    }
}

/// A part's share of the state's hash.
fn hash_of(part: &impl prost::Message) -> u128 {
    u128::from_le_bytes(Sha1::digest(part.encode_to_vec())[..16].try_into().expect("20 bytes"))
}
