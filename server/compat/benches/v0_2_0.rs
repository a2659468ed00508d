//! The frozen program of release 0.2.0, which is commit f348a43. It is type-checked, but never run.
#![cfg(not(madsim))]

#[macro_use]
mod api;
mod since_0_1;
mod since_0_2;

// These items are missing from at least one later release.
api! { evenkeel::config::url:
    struct Url { is_tls, is_unix, place }
    impl Url { of(_), host(_) }
}
api! { evenkeel::env::address: fn { told(_) } }
api! { evenkeel::env::files: impl Files { show(_, _), free_seat(_, _), seat(_, _) } }
api! { evenkeel::env::metrics:
    impl Durations { observe(_, _, _, _) }
    fields Metrics { limits, has_leader, is_leader, is_learner, leader_changes, heartbeat_send_failures,
        proposals_committed, proposals_applied, proposals_pending, connections_closed, proposals_failed, slow_apply,
        slow_read_indexes, read_indexes_failed, apply_duration, request_duration, range_duration, features, alarms,
        learner_refusals, damaged, corruption_checks, repairs, checkpoint_duration, memory, health_success,
        health_failures, healthcheck, healthchecks, server_version, server_id, cluster_version, quota_bytes,
        snapshot_applying, learner_promotions, puts, deletes, txns, ranges, log_disk_bytes, disk_full, log_full,
        db_total_bytes, db_in_use_bytes, data_format, auth_revision, logins_failed, backups, hash_duration,
        hash_kv_duration, keys, current_revision, compact_revision, events, pending_events, watchers, slow_watchers,
        watch_streams, leases_granted, leases_revoked, leases_renewed, leases_expired, wal_fsync, wal_write,
        backup_duration, lease_ttl, wal_bytes, backend_commit, defrag_inflight, client_sent_bytes,
        client_received_bytes, known_peers, snapshots_sent, snapshots_received }
    impl Metrics { show_process(_), render(_, _), new(), of(_), client_request(_, _, _), rpc(_, _, _, _),
        received(_, _, _, _), sent(_, _, _, _), proposal_pending(_, _), proposal_failed(_), standing(_, _, _, _),
        applied_command(_, _), wal_synced(_, _, _), register(_, _) }
    struct PeerIn { failures, received_bytes }
    impl PeerMetrics { new(), show_in(_, _), out(_, _, _), inbound(_, _) }
    struct PeerOut { active, disconnected, failures, round_trip, sent_bytes }
    enum RequestKind { Alarm, AuthDisable, AuthEnable, AuthRoleAdd, AuthRoleDelete, AuthRoleGrantPermission,
        AuthRoleRevokePermission, AuthUserAdd, AuthUserChangePassword, AuthUserDelete, AuthUserGrantRole,
        AuthUserRevokeRole, Authenticate, ClusterMemberAttrSet, ClusterVersionSet, Compaction, DeleteRange,
        DowngradeInfoSet, LeaseCheckpoint, LeaseGrant, LeaseRevoke, Put, Range, ReadonlyTxn, Txn, Unknown }
    impl RequestKind { of(_) }
    impl RpcGuard { received(_), sent(_), took(_, _), done(_, _) }
    impl SnapshotUnderWay { whole(_, _) }
    impl Snapshots { begin(_, _, _) }
}
api! { evenkeel::env::metrics::facts:
    struct Facts { alarms, applied, auth_revision, cluster_version, committed, compact_revision, current_revision,
        damaged, data_format, downgrade_enabled, is_learner, keys, leader, leases, log_disk_bytes, member_id, members,
        memory_bytes, pending_events, quota_bytes, raft_term, release, room, slow_watchers, storage_version, used_bytes,
        watch_streams, watchers, watchers_of_largest_stream }
}
api! { evenkeel::env::metrics::limits:
    fields LimitMetrics { used, reached }
    impl LimitMetrics { set(_, _) }
    struct Limits { apply_backlog, bytes_in_flight, bytes_per_connection, calls_in_flight, calls_per_connection,
        client_connections, leases, long_reads, waiting_reads, watch_streams, watchers, watchers_per_stream }
}
api! { evenkeel::env::points: use { POINTS, Point } }
api! { evenkeel::env::space: enum Room { Enough, Low, None, Short } }
api! { evenkeel::ports::tls: impl Tls { for_calls(_, _, _) } }
