//! Everything that entries change: the key space with its leases, and what the cluster knows about itself.
//!
//! Applying reads nothing local: equal entries give equal states, and equal hashes, on every member.
//!
//! Begin with [`entry`], what a request does, and [`shared`], how everybody else reads. [`from_wire`] and [`to_wire`] translate;
//! the bytes of values stay in the log ([`values`], [`lookup`]).
//!
//! Imports `env`.

mod cluster;
pub mod entry;
pub mod from_wire;
pub mod hash_kv;
pub mod level;
pub mod lookup;
pub mod published;
pub mod quota;
pub mod received;
pub mod shared;
pub mod to_wire;
pub mod values;

use evenkeel_mvcc::Store;
use evenkeel_raft::Index;

pub use cluster::{Cluster, MemberInfo};

/// The replicated state. Cloning is cheap: the key space is copy-on-write.
#[derive(Clone)]
pub struct State {
    /// Keys, versions, leases.
    pub store: Store,
    cluster: Cluster,
    cluster_hash: u128,
}

impl State {
    /// A state with these parts.
    pub fn new(store: Store, cluster: Cluster) -> State {
        let cluster_hash = cluster.hash();
        State { store, cluster, cluster_hash }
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

    /// Equal on all members at an equal applied index.
    pub fn hash(&self) -> u128 {
        self.store.state_hash() ^ self.cluster_hash
    }
}
