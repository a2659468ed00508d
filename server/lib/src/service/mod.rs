//! The client-facing gRPC services: thin adapters between gRPC and the member.
//!
//! The services only translate. The store defines what a request means, and Raft decides whether it takes effect. Each
//! service is a module with one handler per RPC. Code that all RPCs share is in [`middleware`], and messages are converted in
//! [`crate::state::from_wire`] and [`crate::state::to_wire`]. Start reading at `kv`.
//!
//! The frequent KV, Watch and Lease RPCs take the fast path in `middleware::fast_path`; the others go through tonic's generated
//! services. In both cases a connection uses the interface in [`crate::transport::call`].
//!
//! This module imports `leader` and every layer below it, but not `pipeline`.

mod auth;
mod backup;
mod changes;
mod cluster;
mod concurrency;
pub mod etcd_peers;
mod health;
pub mod inspect;
mod kv;
pub mod lease;
mod maintenance;
pub mod middleware;
mod peers;
mod range_stream;
pub mod reachability;
mod resources;
mod sorted_stream;
pub mod top;
mod watch;

#[cfg(all(test, not(madsim)))]
pub(crate) mod tests;

use std::sync::Arc;

use evenkeel_raft::Raft;

use crate::cluster::change::Membership;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::disk::stored::Checkpoints;
use crate::integrity::Integrity;
use crate::leader::lease::Leases;
use crate::leader::transfer::LeaderTransfer;
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;
use concurrency::Concurrency;
use middleware::relay::Relay;
use middleware::rpc::Gate;

pub use auth::AuthService;
pub use changes::ChangesService;
pub use cluster::ClusterService;
pub use health::HealthService;
pub use inspect::Inspector;
pub use kv::KvService;
pub use lease::LeaseService;
pub use maintenance::MaintenanceService;
pub use peers::PeerService;
pub use top::TopService;
pub use watch::WatchService;

/// The components that the services depend on. Each service keeps the handles that it needs.
pub struct Dependencies<'a> {
    /// The member's identity, configuration and environment.
    pub context: &'a Arc<Context>,
    /// The applied state.
    pub shared: &'a Arc<Shared>,
    /// Submits proposals and read barriers to Raft.
    pub consensus: &'a Arc<Consensus>,
    /// The checkpoints.
    pub stored: &'a Arc<Checkpoints>,
    /// The watchers.
    pub hub: &'a Arc<Hub>,
    /// Sends RPCs to peers.
    pub peer_rpcs: &'a Arc<PeerRpcs>,
    /// Performs membership changes.
    pub membership: &'a Arc<Membership>,
    /// Manages the cluster version and downgrades.
    pub versions: &'a Arc<Versions>,
    /// Enforces the storage quota.
    pub space_alarm: &'a Arc<SpaceAlarm>,
    /// Tracks lease expiry.
    pub leases: &'a Arc<Leases>,
    /// Transfers leadership.
    pub transfer: &'a Arc<LeaderTransfer>,
    /// Detects and repairs corruption.
    pub integrity: &'a Arc<Integrity>,
}

/// All services of one member.
#[derive(Clone)]
pub struct Services {
    /// The KV service.
    pub kv: KvService,
    /// The Watch service.
    pub watch: WatchService,
    /// The Lease service.
    pub lease: LeaseService,
    /// The Cluster service, which manages membership.
    pub cluster: ClusterService,
    /// The Maintenance service.
    pub maintenance: MaintenanceService,
    /// The Auth service, which manages users and roles.
    pub auth: AuthService,
    /// The gRPC health service.
    pub health: HealthService,
    /// Handles RPCs from peers.
    pub peers: Arc<PeerService>,
    /// Supplies the data for the plain HTTP endpoints.
    pub inspector: Arc<Inspector>,
    /// The service behind `evenkeel top`.
    pub top: TopService,
    /// The service behind `evenkeel-backup`.
    pub changes: ChangesService,
    /// The state of the Lock and Election services.
    concurrency: Concurrency,
    gate: Arc<Gate>,
    relay: Arc<Relay>,
}

impl Services {
    /// Creates the services of one member.
    pub fn new(parts: &Dependencies<'_>) -> Services {
        resources::track(parts);
        let gate = Arc::new(Gate::new(parts));
        let relay = Arc::new(Relay::new(parts));
        Services {
            kv: KvService::new(parts, &gate, &relay),
            top: TopService::new(parts, &gate),
            changes: ChangesService::new(parts, &gate),
            watch: WatchService::new(parts, &gate),
            lease: LeaseService::new(parts, &gate, &relay),
            cluster: ClusterService::new(parts, &gate),
            maintenance: MaintenanceService::new(parts, &gate),
            auth: AuthService::new(parts, &gate, &relay),
            health: HealthService::new(&gate),
            peers: Arc::new(PeerService::new(parts, &gate.access.freshness)),
            inspector: Arc::new(Inspector::new(parts)),
            concurrency: Concurrency::new(parts.context),
            gate,
            relay,
        }
    }

    /// Returns the task that detects when this member's users and roles are outdated. `raft` holds the Raft log as of
    /// startup.
    pub fn watch_users(&self, raft: &Raft) -> impl Future<Output = ()> + use<> {
        let freshness = self.gate.access.freshness.clone();
        freshness.scan_log(raft);
        freshness.run()
    }

    /// Returns the member's context.
    pub fn context(&self) -> &Arc<Context> {
        &self.inspector.context
    }
}
