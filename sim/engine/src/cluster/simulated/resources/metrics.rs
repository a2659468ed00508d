//! Checks a member's metrics against its state, its configuration and the events that it has reported.

use std::time::Duration;

use evenkeel::env::Event;
use evenkeel::metrics::Metrics;
use evenkeel::service::Inspector;
use evenkeel_mvcc::EventKind;
use evenkeel_raft::{NodeId, Role};

use super::{Findings, Machine, SimHost};
use crate::observe::scrape::Scrape;

/// The range of the memory that the index may report for each version or lease, not counting the key.
const ITEM_BYTES: (u64, u64) = (16, 512);

/// The number of events of each kind that the running process has reported.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    leader: Option<NodeId>,
    leader_changes: u64,
    wal_batches: u64,
    /// The number of distinct times at which batches became durable, and the last of them.
    group_commits: u64,
    last_commit: Duration,
    wal_bytes: u64,
    checkpoints: u64,
    snapshots_sent: u64,
    snapshots_installed: u64,
    repairs: u64,
    puts: u64,
    /// The entries that deleted keys, except for lease revocations.
    deletions: u64,
    revocations: u64,
    expirations: u64,
}

impl Tally {
    pub(super) fn note(&mut self, event: &Event<'_>, now: impl FnOnce() -> Duration) {
        match *event {
            Event::Booted { .. } => *self = Tally::default(),
            Event::Standing(standing) => {
                self.leader_changes += u64::from(standing.leader.is_some() && standing.leader != self.leader);
                self.leader = standing.leader;
            }
            Event::Placed { len, .. } => {
                let now = now();
                self.group_commits += u64::from(std::mem::replace(&mut self.last_commit, now) != now);
                (self.wal_batches, self.wal_bytes) = (self.wal_batches + 1, self.wal_bytes + len);
            }
            Event::Checkpoint { .. } => self.checkpoints += 1,
            Event::SnapshotSent { .. } => self.snapshots_sent += 1,
            Event::SnapshotInstalled { .. } => self.snapshots_installed += 1,
            Event::Repaired => self.repairs += 1,
            Event::LeaseExpired { .. } => self.expirations += 1,
            Event::Applied { lease_revoked: Some(_), .. } => self.revocations += 1,
            Event::Applied { changes: Some(changes), .. } => {
                let puts = changes.events.iter().filter(|event| event.kind == EventKind::Put).count();
                self.puts += puts as u64;
                self.deletions += u64::from(puts < changes.events.len());
            }
            _ => {}
        }
    }
}

/// A scrape, and the metrics in it that are wrong.
struct Page<'a> {
    scrape: Scrape,
    findings: &'a mut Findings,
}

impl Page<'_> {
    fn within(&mut self, name: &str, least: u64, most: u64) {
        let value = self.scrape.sum(name);
        if value.is_none_or(|value| value < least || most < value) {
            let due = match most {
                _ if least == most => least.to_string(),
                u64::MAX => format!("at least {least}"),
                _ => format!("between {least} and {most}"),
            };
            self.findings.add(
                format_args!("the metric {name}"),
                value.map_or("missing".into(), |it| it.to_string()),
                due,
            );
        }
    }

    fn exactly(&mut self, name: &str, due: impl Into<u64> + Copy) {
        self.within(name, due.into(), due.into());
    }

    fn at_least(&mut self, name: &str, least: u64) {
        self.within(name, least, u64::MAX);
    }
}

/// Scrapes an idle member, and records the metrics that are wrong.
pub(super) fn check(findings: &mut Findings, machine: &Machine<SimHost>, inspector: &Inspector, tally: Tally) {
    let mut page = Page { scrape: Scrape::of(inspector), findings };
    check_raft(&mut page, machine, inspector);
    check_store(&mut page, inspector);
    check_limits(&mut page, machine);
    check_counters(&mut page, tally);
}

fn check_raft(page: &mut Page<'_>, machine: &Machine<SimHost>, inspector: &Inspector) {
    let (standing, committed, applied) = machine.observer.with(|seen| (seen.standing, seen.committed, seen.applied));
    page.exactly("etcd_server_has_leader", standing.leader.is_some());
    page.exactly("etcd_server_is_leader", standing.role == Role::Leader);
    page.exactly("evenkeel_raft_term", standing.term.0);
    page.within("etcd_server_proposals_committed_total", applied, committed.max(applied));
    page.exactly("etcd_server_proposals_applied_total", applied);
    let state = inspector.shared().state();
    page.exactly("etcd_network_known_peers", state.cluster().members.len() as u64);
    page.exactly("etcd_debugging_server_alarms", state.cluster().alarms.len() as u64);
    page.exactly("etcd_server_id", 1_u64);
    page.exactly("etcd_server_version", 1_u64);
    page.exactly("evenkeel_cluster_id", 1_u64);
}

fn check_store(page: &mut Page<'_>, inspector: &Inspector) {
    let state = inspector.shared().state();
    let store = &state.store;
    let usage = state.store.usage();
    page.exactly("etcd_debugging_mvcc_current_revision", store.revision().0 as u64);
    page.exactly("etcd_debugging_mvcc_keys_total", store.key_count());
    if let Ok(compacted @ 1..) = u64::try_from(store.compacted().0) {
        page.exactly("etcd_debugging_mvcc_compact_revision", compacted);
    }
    page.exactly(r#"evenkeel_limit_used{limit="leases""#, store.lease_count() as u64);
    for name in ["etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"] {
        page.at_least(name, 1 + usage.key_bytes + usage.value_bytes);
    }
    page.at_least(
        "evenkeel_wal_disk_bytes",
        inspector.shared().values().log().segments().iter().map(|it| it.live_bytes).sum(),
    );
    let items = usage.versions + store.lease_count() as u64;
    let keys = store.index_entries().0 as u64;
    let longest_key = store.versions().map(|row| row.key.len() as u64).max().unwrap_or(0);
    let most = items.max(keys) * ITEM_BYTES.1 + keys * longest_key;
    page.within(r#"evenkeel_memory_bytes{part="index""#, items * ITEM_BYTES.0, most);
}

fn check_limits(page: &mut Page<'_>, machine: &Machine<SimHost>) {
    let config = &machine.config;
    let capacity = machine.config.capacity;
    let limits = [
        ("apply_backlog", config.limits.apply_backlog),
        ("bytes_in_flight", capacity.bytes_in_flight),
        ("bytes_per_connection", capacity.bytes_per_connection),
        ("calls_in_flight", capacity.calls_in_flight),
        ("calls_per_connection", capacity.calls_per_connection),
        ("leases", capacity.leases),
        ("long_reads", capacity.long_reads),
        ("waiting_reads", config.limits.waiting_reads),
        ("watch_streams", capacity.watch_streams),
        ("watchers", capacity.watchers),
        ("watchers_per_stream", capacity.watchers_per_stream),
    ];
    for (name, limit) in limits {
        page.exactly(&format!("evenkeel_limit{{limit=\"{name}\""), limit as u64);
    }
    if let Some(quota) = config.quota_backend_bytes {
        page.exactly("etcd_server_quota_backend_bytes", quota);
    }
}

fn check_counters(page: &mut Page<'_>, tally: Tally) {
    page.exactly("etcd_server_leader_changes_seen_total", tally.leader_changes);
    page.exactly("etcd_mvcc_put_total", tally.puts);
    page.exactly("etcd_debugging_lease_revoked_total", tally.revocations);
    // A deletion that finds no key is counted, but changes nothing.
    page.at_least("etcd_mvcc_delete_total", tally.deletions);
    // The revocation of an expired lease can fail.
    page.within("etcd_debugging_server_lease_expired_total", 0, tally.expirations);
    // One group commit can span several segments.
    page.within("etcd_disk_wal_fsync_duration_seconds_count", tally.group_commits, tally.wal_batches);
    page.at_least("etcd_disk_wal_write_bytes_total", tally.wal_bytes);
    // These also count migrations, rejoins, and snapshots that arrive too late to be installed.
    page.at_least("evenkeel_checkpoint_duration_seconds_count", tally.checkpoints);
    page.at_least("evenkeel_repairs_total", tally.repairs);
    for (direction, count) in [("send", tally.snapshots_sent), ("receive", tally.snapshots_installed)] {
        // A member without peers has no such series.
        if 0 < count {
            page.at_least(&format!("etcd_network_snapshot_{direction}_success"), count);
        }
    }
    // Every call that has started is counted once when it ends.
    page.exactly("grpc_server_handled_total", page.scrape.sum("grpc_server_started_total").unwrap_or(0));
}

/// Returns the sum of the counters that report failed, slow or throttled work.
pub(super) fn problems(metrics: &Metrics) -> u64 {
    let limits = &metrics.limits;
    let counters = [
        &metrics.heartbeat_send_failures,
        &metrics.proposals_failed,
        &metrics.slow_apply,
        &metrics.slow_read_indexes,
        &metrics.read_indexes_failed,
        &metrics.logins_failed,
        &metrics.repairs,
    ];
    let reached = [
        &limits.apply_backlog,
        &limits.bytes_in_flight,
        &limits.bytes_per_connection,
        &limits.calls_in_flight,
        &limits.calls_per_connection,
        &limits.leases,
        &limits.long_reads,
        &limits.waiting_reads,
        &limits.watch_streams,
        &limits.watchers,
        &limits.watchers_per_stream,
    ];
    counters.into_iter().chain(reached.map(|limit| &limit.reached)).map(|counter| counter.get()).sum()
}
