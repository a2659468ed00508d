//! The frozen program of release 0.1.0, which is commit db28b96. It is type-checked, but never run.
#![cfg(not(madsim))]

#[macro_use]
mod api;
mod since_0_1;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel::env::{Env, Inbound, MessageKind, Network, Peer};
use evenkeel_raft::NodeId;

use api::{BoxFuture, any};
use since_0_1::program::{Stub, run_member};

impl Network for Stub {
    fn start(&self, _: NodeId, _: u64, _: evenkeel::queue::Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, _: Bytes) {}
    fn query(&self, _: String, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        any()
    }
}

/// Release 0.2.0 added a field to `Env` and made `Disk` asynchronous, so the other fields come from `base`.
async fn run(base: Env) -> Result<(), String> {
    run_member(Env { network: Arc::new(Stub), clock: Arc::new(Stub), seed: 1, observer: Arc::new(Stub), ..base }).await
}

// These items are missing from at least one later release.
api! { evenkeel::env:
    fn { apart(_, _, fn()) }
    trait Clock { blocked(_, _) }
}
api! { evenkeel::env::real:
    impl RealClock { new() }
    impl RealNetwork { bind(_), addresses(_), show(_, _), stop(_) }
}
api! { evenkeel::metrics:
    fields Metrics { has_leader, is_leader, is_learner, leader_changes, heartbeat_send_failures, proposals_committed,
        proposals_applied, proposals_pending, proposals_failed, slow_apply, slow_read_indexes, read_indexes_failed,
        apply_duration, health_success, health_failures, healthcheck, healthchecks, server_version, server_id,
        cluster_version, quota_bytes, snapshot_applying, learner_promotions, puts, deletes, txns, ranges,
        log_disk_bytes, db_total_bytes, db_in_use_bytes, keys, current_revision, compact_revision, events,
        pending_events, watchers, slow_watchers, watch_streams, leases_granted, leases_revoked, leases_renewed,
        leases_expired, wal_fsync, wal_bytes, backend_commit, defrag_inflight, client_sent_bytes,
        client_received_bytes }
    impl Metrics { new(), rpc(_, _, _, _), proposal_pending(_, _), proposal_failed(_), standing(_, _, _, _),
        applied_command(_, _), wal_synced(_, _, _), register(_, _), render(_, _) }
}
api! { evenkeel::points: use { POINTS, Point } }
api! { evenkeel::queue:
    use { queue }
    struct Limits { bytes, items }
    impl Receiver<evenkeel::env::Inbound> { recv(_), is_empty(_), try_recv(_) }
    impl Sender<evenkeel::env::Inbound> { try_send(_, _), send(_, _), held_bytes(_) }
    trait Weigh { weight_bytes(_) }
}
api! { evenkeel::version:
    enum Release { V3_5, V3_6, V3_7 }
    impl Release { ALL, NEWEST, minor(_), cluster(_), server(_), below(_), turned_on_by(_), version(_) }
}
api! { evenkeel::version::release:
    use { Release }
    struct NotAVersion {}
    struct Version { major, minor }
    impl Version { LOWEST }
}
api! { evenkeel_check::state_hash: impl StateHash { applied(_, _, _, _, _) } }
