//! The client's services: thin adapters between gRPC and the member.
//!
//! They translate and never decide: what a request means is the store's business, whether it may happen Raft's. Each
//! service is one file with one handler per call; what calls have in common is in `rpc`, what messages mean in
//! [`crate::state::from_wire`] and [`crate::state::to_wire`]. Begin with `kv`.
//!
//! KV, Watch and Lease are reached by `short_way`, the rest through tonic's generated services. Either way a connection sees
//! a `call`.
//!
//! Imports `leader` and everything below it, but not `pipeline`.

mod access;
mod asker;
mod auth;
mod backup;
pub mod call;
mod cluster;
mod health;
pub mod inspect;
mod kv;
pub mod lease;
mod long_reads;
mod maintenance;
mod outlet;
mod patience;
mod peers;
mod range_stream;
mod relay;
mod rpc;
pub mod short_way;
mod stats;
mod watch;

#[cfg(all(test, not(madsim)))]
pub(crate) mod rig;
#[cfg(all(test, not(madsim)))]
mod small_disk;
#[cfg(all(test, not(madsim)))]
mod tests;

use std::sync::Arc;

use evenkeel_raft::Raft;

use crate::cluster::change::Membership;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::disk::stored::Stored;
use crate::env::Context;
use crate::integrity::Integrity;
use crate::leader::lease::Leases;
use crate::leader::transfer::LeaderTransfer;
use crate::peers::ask::Asks;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;
use relay::Relay;
use rpc::Gate;

pub use access::Origin;
pub use asker::Asker;
pub use auth::AuthService;
pub use cluster::ClusterService;
pub use health::HealthService;
pub use inspect::Inspector;
pub use kv::KvService;
pub use lease::LeaseService;
pub use maintenance::MaintenanceService;
pub use outlet::Outlet;
pub use peers::PeerService;
pub use watch::WatchService;

/// What the services ask. Each keeps the handles that it needs.
pub struct Parts<'a> {
    /// Who the member is, and its world.
    pub context: &'a Arc<Context>,
    /// The state.
    pub shared: &'a Arc<Shared>,
    /// The way into the log.
    pub consensus: &'a Arc<Consensus>,
    /// The checkpoints.
    pub stored: &'a Arc<Stored>,
    /// The watchers.
    pub hub: &'a Arc<Hub>,
    /// Questions to other members.
    pub asks: &'a Arc<Asks>,
    /// Changes of members.
    pub membership: &'a Arc<Membership>,
    /// Releases and downgrades.
    pub versions: &'a Arc<Versions>,
    /// The quota.
    pub space_alarm: &'a Arc<SpaceAlarm>,
    /// The clock of leases.
    pub leases: &'a Arc<Leases>,
    /// Gives leadership away.
    pub transfer: &'a Arc<LeaderTransfer>,
    /// Checks and repairs.
    pub integrity: &'a Arc<Integrity>,
}

/// All services of one member. Election and Lock are not offered yet.
#[derive(Clone)]
pub struct Services {
    /// Keys.
    pub kv: KvService,
    /// Changes.
    pub watch: WatchService,
    /// Leases.
    pub lease: LeaseService,
    /// Members.
    pub cluster: ClusterService,
    /// Care of this member.
    pub maintenance: MaintenanceService,
    /// Users and roles.
    pub auth: AuthService,
    /// Whether it serves.
    pub health: HealthService,
    /// Questions of other members.
    pub peers: Arc<PeerService>,
    /// What plain HTTP shows.
    pub inspector: Arc<Inspector>,
    gate: Arc<Gate>,
    relay: Arc<Relay>,
}

impl Services {
    /// The services of one member.
    pub fn new(parts: &Parts<'_>) -> Services {
        let (gate, relay) = (Arc::new(Gate::new(parts)), Arc::new(Relay::new(parts)));
        Services {
            kv: KvService::new(parts, &gate, &relay),
            watch: WatchService::new(parts, &gate),
            lease: LeaseService::new(parts, &gate, &relay),
            cluster: ClusterService::new(parts, &gate),
            maintenance: MaintenanceService::new(parts, &gate),
            auth: AuthService::new(parts, &gate, &relay),
            health: HealthService::new(&gate),
            peers: Arc::new(PeerService::new(parts, &gate.access.freshness)),
            inspector: Arc::new(Inspector::new(parts)),
            gate,
            relay,
        }
    }

    /// The task that finds out when this member's users and roles are outdated. `raft` holds the log as of startup.
    pub fn watch_users(&self, raft: &Raft) -> impl Future<Output = ()> + use<> {
        let freshness = self.gate.access.freshness.clone();
        freshness.scan_log(raft);
        freshness.run()
    }

    /// Of their member.
    pub fn context(&self) -> &Arc<Context> {
        &self.inspector.context
    }
}
