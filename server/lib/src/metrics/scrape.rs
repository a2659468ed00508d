//! The work done at each scrape: reads the values that other components hold, and creates series that have no samples
//! yet.
//!
//! A rate needs a sample from before the first event, so every series whose labels are known in advance starts at zero.

use std::sync::PoisonError;

use prometheus::TextEncoder;
use prometheus::proto::MetricType;

use super::facts::{Facts, FreeSpace};
use super::limits::{WATCH_STREAM_BYTES, WATCHER_BYTES};
use super::{Metrics, RequestKind, as_gauge};

impl Metrics {
    /// Renders all metrics in the Prometheus text format. `facts` provides the values that are not counted here.
    pub fn render(&self, facts: &Facts) -> String {
        // Hold the lock for the whole scrape, because some families are cleared and refilled.
        let updates = self.before_scrape.lock().unwrap_or_else(PoisonError::into_inner);
        updates.iter().for_each(|update| update());
        self.show_zeros();
        self.show_facts(facts);
        let families = super::renamed::with_old_names(self.registry.gather());
        self.limits.calls_per_connection.used.set(0);
        self.limits.bytes_per_connection.used.set(0);
        TextEncoder::new().encode_to_string(&families).unwrap_or_default()
    }

    /// Returns the name, the label values and the value of every gauge. Unlike a scrape, this resets nothing.
    pub fn gauges(&self, facts: &Facts) -> Vec<(String, Vec<String>, f64)> {
        let _scrape = self.before_scrape.lock().unwrap_or_else(PoisonError::into_inner);
        self.show_facts(facts);
        let mut gauges = Vec::new();
        for family in self.registry.gather().iter().filter(|family| family.get_field_type() == MetricType::GAUGE) {
            gauges.extend(family.get_metric().iter().map(|series| {
                let labels = series.get_label().iter().map(|label| label.value().to_owned()).collect();
                (family.name().to_owned(), labels, series.get_gauge().get_value())
            }));
        }
        gauges
    }

    fn show_facts(&self, facts: &Facts) {
        self.show_cluster(facts);
        self.damaged.set(i64::from(facts.damaged));
        self.limits.watchers.used.set(as_gauge(facts.watchers));
        self.limits.watchers_per_stream.used.set(as_gauge(facts.watchers_of_largest_stream));
        self.limits.watch_streams.used.set(as_gauge(facts.watch_streams));
        self.limits.leases.used.set(as_gauge(facts.leases));
        self.limits.apply_backlog.used.set(as_gauge(facts.committed.saturating_sub(facts.applied)));
        self.proposals_committed.set(as_gauge(facts.committed));
        self.proposals_applied.set(as_gauge(facts.applied));
        self.is_learner.set(i64::from(facts.is_learner));
        self.has_leader.set(i64::from(facts.leader != 0));
        self.raft_term.set(as_gauge(facts.raft_term));
        self.quota_bytes.set(facts.quota_bytes.map_or(-1, as_gauge));
        self.db_total_bytes.set(as_gauge(facts.used_bytes));
        self.db_in_use_bytes.set(as_gauge(facts.used_bytes));
        self.log_disk_bytes.set(as_gauge(facts.log_disk_bytes));
        for (part, bytes) in ["index", "events", "values", "entries", "buffers"].into_iter().zip(facts.memory_bytes) {
            self.memory.with_label_values(&[part]).set(as_gauge(bytes));
        }
        let watch_bytes =
            as_gauge(facts.watchers * WATCHER_BYTES as u64 + facts.watch_streams * WATCH_STREAM_BYTES as u64);
        self.memory.with_label_values(&["watchers"]).set(watch_bytes);
        self.memory.with_label_values(&["calls"]).set((self.limits.bytes_in_flight.used.get() - watch_bytes).max(0));
        self.disk_full.set(i64::from(facts.room != FreeSpace::Enough));
        self.log_full.set(i64::from(facts.room == FreeSpace::None));
        self.data_format.set(facts.data_format.into());
        self.auth_revision.set(as_gauge(facts.auth_revision));
        self.keys.set(as_gauge(facts.keys));
        self.current_revision.set(facts.current_revision);
        self.compact_revision.set(facts.compact_revision);
        self.pending_events.set(as_gauge(facts.pending_events));
        self.watchers.set(as_gauge(facts.watchers));
        self.slow_watchers.set(as_gauge(facts.slow_watchers));
        self.watch_streams.set(as_gauge(facts.watch_streams));
        self.server_version.with_label_values(&[facts.release.server()]).set(1);
        self.server_id.with_label_values(&[&format!("{:x}", facts.member_id)]).set(1);
        self.cluster_version.reset();
        if let Some(version) = &facts.cluster_version {
            self.cluster_version.with_label_values(&[minor(version)]).set(1);
        }
    }

    fn show_zeros(&self) {
        use RequestKind::*;
        const WRITES: &[RequestKind] = &[Put, DeleteRange, Txn, Compaction, LeaseGrant, LeaseRevoke];
        self.rpc.show_all();
        self.apply_duration.show(WRITES);
        self.request_duration.show(WRITES);
        self.request_duration.show(&[Range, ReadonlyTxn]);
        for success in ["true", "false"] {
            self.range_duration.with_label_values(&[success]);
        }
        self.corruption_checks.with_label_values(&["values", "damaged"]);
        for check in ["start", "periodic", "compaction"] {
            for result in ["agreed", "damaged", "undecided"] {
                self.corruption_checks.with_label_values(&[check, result]);
            }
        }
    }

    fn show_cluster(&self, facts: &Facts) {
        let local = format!("{:x}", facts.member_id);
        self.known_peers.reset();
        for member in &facts.members {
            let remote = format!("{:x}", member.id);
            self.known_peers.with_label_values(&[&local, &remote]).set(1);
            if remote != local {
                self.snapshots_sent.show(&remote);
                self.snapshots_received.show(&remote);
            }
        }
        self.alarms.reset();
        for kind in ["NOSPACE", "CORRUPT"] {
            self.alarms.with_label_values(&[&local, kind]);
        }
        for alarm in &facts.alarms {
            self.alarms.with_label_values(&[&format!("{:x}", alarm.member_id), alarm.alarm().as_str_name()]).set(1);
        }
    }
}

/// `3.7` of `3.7.0`.
fn minor(version: &str) -> &str {
    version.match_indices('.').nth(1).map_or(version, |(at, _)| &version[..at])
}
