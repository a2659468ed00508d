//! The view of a member that the HTTP endpoints use.

use std::sync::Arc;

use evenkeel_raft::{NodeId, SoftState, mutant};
use futures_core::future::BoxFuture;

use super::Dependencies;
use super::etcd_peers::EtcdPeers;
use super::maintenance::database_bytes;
use super::reachability::Reachability;
use crate::consensus::Consensus;
use crate::consensus::soft_state::RaftStatus;
use crate::disk::stored::Checkpoints;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::metrics::Metrics;
use crate::metrics::facts::Facts;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;

/// The information about a member that the HTTP endpoints expose.
pub trait Inspect: Send + Sync + 'static {
    /// The member's counters.
    fn metrics(&self) -> &Metrics;
    /// Returns the current statistics and status.
    fn facts(&self) -> Facts;
    /// Checks that a client could read now: waits for a read barrier unless `serializable` is set. The error is the
    /// text that a client would get.
    fn read(&self, serializable: bool) -> BoxFuture<'_, Result<(), String>>;
    /// Resolves when clients should move to another member, because this one is draining or stopping.
    fn draining(&self) -> BoxFuture<'_, ()>;
    /// The record of the members that run etcd, if the implementation keeps one.
    fn etcd_peers(&self) -> Option<&EtcdPeers> {
        None
    }
    /// The state of the links between members, if the implementation knows it.
    fn reachability(&self) -> Option<Reachability> {
        None
    }
}

/// Exposes a running member to health probes, metric scrapes and the process's watchdog.
pub struct Inspector {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) stored: Arc<Checkpoints>,
    pub(super) hub: Arc<Hub>,
    pub(crate) etcd_peers: EtcdPeers,
}

impl Inspector {
    pub(super) fn new(parts: &Dependencies<'_>) -> Inspector {
        Inspector {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            stored: parts.stored.clone(),
            hub: parts.hub.clone(),
            etcd_peers: EtcdPeers::new(parts),
        }
    }

    /// Returns the term, role and leader without blocking.
    pub fn standing(&self) -> SoftState {
        self.consensus.standing()
    }

    /// Returns the positions in the Raft log without blocking.
    pub fn raft_status(&self) -> RaftStatus {
        self.consensus.raft_status()
    }

    /// Returns the usage of the member's resources. The values of the Raft driver are those of its last tick.
    pub fn resources(&self) -> Vec<Usage> {
        self.context.resources.usage()
    }

    /// Makes [`Inspector::resources`] include the values that are expensive to compute, from the next tick on.
    pub fn request_recount(&self) {
        self.context.resources.request_recount();
    }

    /// The member's state and its values.
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// The members through which this one sends its messages to `peer`, in order.
    pub fn relays_to(&self, peer: NodeId) -> Vec<NodeId> {
        self.context.links().and_then(|links| links.routes().get(&peer).cloned()).unwrap_or_default()
    }

    /// Whether the members have yet to agree on a cluster incarnation.
    pub fn lacks_incarnation(&self) -> bool {
        self.context.incarnation.record().is_unknown()
    }

    /// Whether the member knows that its data is corrupt.
    pub fn is_corrupt(&self) -> bool {
        self.context.damage.exists()
    }

    /// Whether the member has found its disk full, and has not yet seen free space again.
    pub fn lacks_space(&self) -> bool {
        self.context.space.room() != crate::member::space::FreeSpace::Enough
    }

    /// Whether the member rejects writes, because it has found its own disk or those of a quorum full.
    pub fn refuses_writes(&self) -> bool {
        self.context.space.refuses_writes()
    }

    /// Whether the member has not yet confirmed that it has caught up since its disk was full.
    pub fn is_behind(&self) -> bool {
        self.context.space.is_behind()
    }

    /// Whether the member may have lost entries that it has acknowledged, and therefore restricts its vote.
    pub fn misses_entries(&self) -> bool {
        0 < self.context.metrics.missing_entries.get()
    }

    /// Whether a checkpoint is being written. Does not block.
    pub fn writes_checkpoint(&self) -> bool {
        self.stored.is_writing()
    }
}

impl Inspect for Inspector {
    fn metrics(&self) -> &Metrics {
        &self.context.metrics
    }

    fn facts(&self) -> Facts {
        let state = self.shared.state();
        let status = self.consensus.raft_status();
        let watching = self.hub.figures();
        let cluster = state.cluster();
        let raft_term = status.term;
        mutant!(self.context.config.mutants, TermMetricLate, differs self.metrics().log_last_index.get() == 0 =>
            let raft_term = 0);
        Facts {
            member_id: self.context.ids.member,
            leader: status.leader,
            raft_term,
            committed: status.committed,
            applied: status.applied,
            is_learner: status.is_learner,
            release: self.context.config.release,
            cluster_version: cluster.version.map(|version| version.to_string()),
            storage_version: self.stored.storage().version(),
            downgrade_enabled: cluster.downgrade.is_some(),
            alarms: self.shared.alarms(),
            damaged: self.context.damage.exists(),
            leases: state.store.lease_count() as u64,
            watchers_of_largest_stream: watching.largest_stream,
            quota_bytes: self.context.config.quota_backend_bytes,
            used_bytes: database_bytes(&state),
            log_disk_bytes: self.shared.values().disk_bytes(),
            memory_bytes: [
                state.store.memory_bytes(),
                self.hub.event_bytes() as u64,
                self.shared.values().log().cached_bytes() as u64,
                self.consensus.kept_bytes(),
                self.shared.buffers().bytes() as u64,
            ],
            room: self.context.space.room(),
            data_format: state.format(),
            auth_revision: state.auth().cloned().unwrap_or_default().revision(),
            keys: state.store.key_count(),
            current_revision: state.store.revision().0,
            compact_revision: state.store.compacted().0,
            watchers: watching.watchers,
            slow_watchers: watching.slow,
            watch_streams: watching.streams,
            pending_events: watching.pending,
            members: cluster.for_clients(),
        }
    }

    fn read(&self, serializable: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if serializable {
                return Ok(());
            }
            self.consensus.read_barrier().await.map_err(|error| error.to_string())
        })
    }

    fn draining(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.context.lifecycle.draining())
    }

    fn etcd_peers(&self) -> Option<&EtcdPeers> {
        Some(&self.etcd_peers)
    }

    fn reachability(&self) -> Option<Reachability> {
        Some(Reachability::of(&self.context, &self.shared))
    }
}
