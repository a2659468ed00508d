//! The exceptions to the rule that an idle member holds nothing, each with its reason.

/// Groups of names, and the reason that applies to each group.
type Exceptions = &'static [(&'static [&'static str], &'static str)];

pub(super) fn is_listed(exceptions: Exceptions, name: &str) -> bool {
    exceptions.iter().any(|(names, _)| names.contains(&name))
}

/// The resources that must be free as soon as the clients' calls have ended, although their connections are still open.
pub(super) const HELD_BY_CALLS: &[&str] = &[
    "lock_calls",
    "logins",
    "long_reads",
    "reserved_bytes",
    "waiting_reservations",
    "watch_slices",
    "watch_stream_permits",
    "watch_streams",
    "watcher_bytes",
    "watchers",
];

/// The resources that must only stay within their limits.
pub(super) const ONLY_BOUNDED: Exceptions = &[
    (
        &[
            "value_cache",
            "hot_value_cache",
            "free_buffer_bytes",
            "recent_changes",
            "recent_events",
            "encoded_event_bytes",
        ],
        "a cache stays filled",
    ),
    (&["peak_bytes_in_flight"], "a maximum never decreases"),
];

/// The limits for which a member's inventory has no resource of the same name.
pub(super) const LIMITS_WITHOUT_RESOURCE: Exceptions = &[
    (
        &[
            "append_bytes",
            "burst",
            "collect_segments",
            "collect_values",
            "committed_bytes",
            "group_commit",
            "group_commit_bytes",
            "lease_checkpoints",
            "mended_values",
            "revoked_per_look",
            "snapshot_store_bytes",
            "swept_versions",
        ],
        "the size of a batch, which nothing holds once the batch is done",
    ),
    (
        &[
            "collect_look",
            "disk_patience",
            "following_patience",
            "healthy_for",
            "lease_look",
            "promote_look",
            "version_look",
        ],
        "a duration",
    ),
    (&["collect_slack", "whole_list_bytes"], "a threshold that selects a behavior"),
    (&["retained_bytes"], "it bounds raft_log_entries while there are snapshot_receivers"),
    (&["snapshot_bytes", "snapshot_pieces"], "the window belongs to the task of a transfer, and tasks are counted"),
    (&["stream_renewals"], "the renewals belong to a call or a task, and count as lease_renewals or open_asks"),
    (&["revoking"], "the revocations count as waiting_proposals"),
];

/// The gauges that need not be zero. A name can be followed by a space and the value of the first label.
const GAUGES: Exceptions = &[
    (
        &[
            "etcd_cluster_version",
            "etcd_network_known_peers",
            "etcd_server_feature_enabled",
            "etcd_server_id",
            "etcd_server_quota_backend_bytes",
            "etcd_server_version",
            "evenkeel_cluster_id",
            "evenkeel_data_format",
            "evenkeel_etcd_peers",
            "evenkeel_limit",
            "evenkeel_relaying_enabled",
        ],
        "the member's identity or configuration",
    ),
    (
        &["etcd_debugging_server_alarms", "etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_is_learner"],
        "the member's role, or the cluster's alarms",
    ),
    (
        &[
            "etcd_debugging_auth_revision",
            "etcd_debugging_mvcc_compact_revision",
            "etcd_debugging_mvcc_current_revision",
            "etcd_debugging_mvcc_db_compaction_last",
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "etcd_disk_wal_write_bytes_total",
            "etcd_server_proposals_applied_total",
            "etcd_server_proposals_committed_total",
            "evenkeel_log_last_index",
            "evenkeel_log_last_revision",
            "evenkeel_log_last_term",
            "evenkeel_raft_term",
        ],
        "a position, a time or a total",
    ),
    (
        &[
            "etcd_debugging_mvcc_keys_total",
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "evenkeel_memory_bytes entries",
            "evenkeel_memory_bytes index",
            "evenkeel_wal_disk_bytes",
        ],
        "derived from the store, the Raft log or the WAL, which are checked directly",
    ),
    (&["evenkeel_limit_used leases"], "the lease checker decides which leases may exist"),
    (
        &["evenkeel_memory_bytes buffers", "evenkeel_memory_bytes events", "evenkeel_memory_bytes values"],
        "a cache, whose limit is checked in the inventory",
    ),
    (
        &["evenkeel_limit_used bytes_per_connection", "evenkeel_limit_used calls_per_connection"],
        "the maximum since the last scrape",
    ),
];

pub(super) fn is_exempt_gauge(name: &str, labels: &[String]) -> bool {
    is_listed(GAUGES, name) || labels.first().is_some_and(|label| is_listed(GAUGES, &format!("{name} {label}")))
}

/// Returns how many of the tasks that `file` spawns may remain on an idle member.
pub(super) fn tasks_due(file: &str, loses_queries: bool, is_leader: bool, peers: usize, start_records: usize) -> usize {
    match file {
        // The tasks that run as long as the member.
        "server/lib/src/lib.rs" => 12,
        // The simulator's task that owns the server.
        "sim/engine/src/cluster/simulated/members.rs" => 1,
        // The tasks of the current term.
        "server/lib/src/leader/mod.rs" if is_leader => 4,
        // The task of the last incoming snapshot responds to repeated chunks for a minute. If the transfer is incomplete, its
        // pins show in the live bytes until then.
        "server/lib/src/peers/snapshot/receive.rs" => 1,
        // A task passes each start record on to the other members.
        "server/lib/src/cluster/started.rs" => start_records,
        // Such a member queries its peers up to twice a second, and a lost query takes 8 s.
        "server/lib/src/cluster/peer_check.rs" if loses_queries => 17,
        // Each link has two lanes.
        "server/lib/src/ports/peers/link.rs" => 2 * peers,
        // The peers' lanes, the listener and the observer of arrivals.
        "sim/engine/src/env/net/sim_net/transport.rs" => 2 * peers + 2,
        // A proxy carries each lane.
        "sim/engine/src/env/net/sim_net/sidecar.rs" => 2 * peers,
        _ => 0,
    }
}

/// The files that an idle member may have besides its WAL segments and start records, and how many of each.
const FILES: &[(&str, usize)] = &[
    ("*.ckpt", 1),
    ("*.delta", 16),
    ("checkpoint/deltas.tmp", 1),
    // Two are ready for reuse, and one is being filled.
    ("*.spare", 3),
    // The record of the WAL's end.
    ("wal-end", 1),
    // The keys that each repair of a diverged state has replaced.
    ("*.db", 3),
    // These tell the member's history from others.
    ("incarnation", 1),
    ("incarnation.copy", 1),
    ("log-samples", 1),
    // These make etcd and older releases refuse the directory.
    ("snap", 1),
    ("wal/.evenkeel.wal", 1),
    ("wal/0000000000000000.seg", 1),
];

/// Returns the pattern in [`FILES`] that matches a path, or else the path.
pub(super) fn kind_of_file(path: &str) -> &str {
    let matches = |pattern: &&str| pattern.strip_prefix('*').is_some_and(|suffix| path.ends_with(suffix));
    FILES.iter().map(|(pattern, _)| *pattern).find(matches).unwrap_or(path)
}

pub(super) fn files_due(kind: &str) -> usize {
    FILES.iter().find(|(pattern, _)| *pattern == kind).map_or(0, |(_, count)| *count)
}
