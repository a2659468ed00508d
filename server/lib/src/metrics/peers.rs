//! Metrics for peer traffic. The production network updates them. It is created before the member, so the families are
//! added to the member's registry later.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};

use super::{Maker, Metrics};

/// The maximum number of members that get their own series during the lifetime of the process. Anyone who connects to
/// the peer port can claim a member ID, so further IDs share one series.
const NAMED_MAX: usize = 256;
const UNNAMED: &str = "other";

/// The metric families for peer traffic.
#[derive(Clone)]
pub struct PeerMetrics {
    named: Arc<Mutex<BTreeSet<u64>>>,
    sent_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_bytes: IntCounterVec,
    received_failures: IntCounterVec,
    round_trip: HistogramVec,
    active: IntGaugeVec,
    disconnected: IntCounterVec,
}

/// The metrics for outgoing traffic to one member.
#[derive(Clone)]
pub struct PeerOut {
    /// Bytes queued on its connections.
    pub sent_bytes: IntCounter,
    /// Messages dropped and connections lost.
    pub failures: IntCounter,
    /// The round-trip time.
    pub round_trip: Histogram,
    /// 1 while it can be reached.
    pub active: IntGauge,
    /// How many times it became unreachable.
    pub disconnected: IntCounter,
}

/// The metrics for incoming traffic from one member.
#[derive(Clone)]
pub struct PeerIn {
    /// Bytes received on its streams.
    pub received_bytes: IntCounter,
    /// Messages dropped because the member could not keep up.
    pub failures: IntCounter,
}

impl PeerMetrics {
    /// All at zero.
    pub fn new() -> PeerMetrics {
        let registry = Registry::new();
        let make = Maker(&registry);
        let ends = ["Local", "Remote"];
        PeerMetrics {
            named: Arc::default(),
            sent_bytes: make.counters(
                "etcd_network_peer_sent_bytes_total",
                "Bytes of messages queued for sending to each member.",
                &["To"],
            ),
            sent_failures: make.counters(
                "etcd_network_peer_sent_failures_total",
                "Dropped outgoing messages and failed connections to each member.",
                &["To"],
            ),
            received_bytes: make.counters(
                "etcd_network_peer_received_bytes_total",
                "Bytes of messages that have arrived from each member.",
                &["From"],
            ),
            received_failures: make.counters(
                "etcd_network_peer_received_failures_total",
                "Messages from each member that were dropped because this member's queue was full.",
                &["From"],
            ),
            round_trip: make.histograms(
                "etcd_network_peer_round_trip_time_seconds",
                "Seconds for a network round trip to each member.",
                0.0001,
                16,
                &["To"],
            ),
            active: make.gauges(
                "etcd_network_active_peers",
                "1 while this member is connected to the member 'Remote'. 0 otherwise.",
                &ends,
            ),
            disconnected: make.counters(
                "etcd_network_disconnected_peers_total",
                "Times that this member's last open connection to the member 'Remote' has closed.",
                &ends,
            ),
        }
    }

    /// Registers the families in `metrics`.
    pub fn register_metrics(&self, metrics: &Metrics) {
        for family in [&self.sent_bytes, &self.sent_failures, &self.received_bytes, &self.received_failures] {
            metrics.register(Box::new(family.clone()));
        }
        metrics.register(Box::new(self.round_trip.clone()));
        metrics.register(Box::new(self.active.clone()));
        metrics.register(Box::new(self.disconnected.clone()));
    }

    /// The metrics for traffic from `local` to `remote`.
    pub fn out(&self, local: u64, remote: u64) -> PeerOut {
        self.inbound(remote); // Creates the inbound series at zero.
        let local = format!("{local:x}");
        let remote = self.name(remote);
        PeerOut {
            sent_bytes: self.sent_bytes.with_label_values(&[&remote]),
            failures: self.sent_failures.with_label_values(&[&remote]),
            round_trip: self.round_trip.with_label_values(&[&remote]),
            active: self.active.with_label_values(&[&local, &remote]),
            disconnected: self.disconnected.with_label_values(&[&local, &remote]),
        }
    }

    /// The metrics for traffic from `remote`.
    pub fn inbound(&self, remote: u64) -> PeerIn {
        let remote = self.name(remote);
        PeerIn {
            received_bytes: self.received_bytes.with_label_values(&[&remote]),
            failures: self.received_failures.with_label_values(&[&remote]),
        }
    }

    fn name(&self, member: u64) -> String {
        let mut named = self.named.lock().expect("not poisoned");
        if named.len() < NAMED_MAX {
            named.insert(member);
        }
        if named.contains(&member) { format!("{member:x}") } else { UNNAMED.into() }
    }
}

impl Default for PeerMetrics {
    fn default() -> Self {
        PeerMetrics::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_non_members_share_one_series() {
        let metrics = Metrics::new();
        let peers = PeerMetrics::new();
        peers.register_metrics(&metrics);
        (1..=NAMED_MAX as u64 + 100).for_each(|id| peers.inbound(id).received_bytes.inc());
        peers.inbound(1).received_bytes.inc();
        assert_eq!(peers.received_bytes.with_label_values(&["1"]).get(), 2);
        assert_eq!(peers.received_bytes.with_label_values(&[UNNAMED]).get(), 100);
    }
}
