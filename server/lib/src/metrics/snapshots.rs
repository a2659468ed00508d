//! Metrics for Raft snapshot transfers in one direction: sent or received.

use std::time::Duration;

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

use super::Maker;

/// The metric families, labeled by peer.
#[derive(Clone)]
pub struct Snapshots {
    whole: IntCounterVec,
    failed: IntCounterVec,
    in_flight: IntGaugeVec,
    duration: HistogramVec,
}

impl Snapshots {
    pub(super) fn new(make: &Maker<'_>, prefix: &str, what: &str, label: &str) -> Snapshots {
        let name = |end| format!("{prefix}_{end}");
        let help = |end| format!("{what}: {end}.");
        Snapshots {
            whole: make.counters(&name("success"), &help("the number that have completed"), &[label]),
            failed: make.counters(&name("failures"), &help("the number that have failed"), &[label]),
            in_flight: make.gauges(&name("inflights_total"), &help("the number in progress"), &[label]),
            duration: make.histograms(
                &name("total_duration_seconds"),
                &help("the duration of completed ones, in seconds"),
                0.1,
                10,
                &[label],
            ),
        }
    }

    /// Creates the series for a peer before its first snapshot.
    pub(super) fn show(&self, peer: &str) {
        self.whole.with_label_values(&[peer]);
        self.failed.with_label_values(&[peer]);
        self.in_flight.with_label_values(&[peer]);
    }

    /// Records the start of a transfer.
    pub fn begin(&self, peer: u64, now: Duration) -> SnapshotTransfer {
        let peer = format!("{peer:x}");
        self.in_flight.with_label_values(&[&peer]).inc();
        SnapshotTransfer { families: self.clone(), peer, began: now, ended: None }
    }
}

/// A transfer in progress. It counts as failed if it is dropped before it is [marked
/// complete](SnapshotTransfer::whole).
pub struct SnapshotTransfer {
    families: Snapshots,
    peer: String,
    began: Duration,
    ended: Option<Duration>,
}

impl SnapshotTransfer {
    /// Marks the transfer as complete: its last chunk has arrived.
    pub fn whole(mut self, now: Duration) {
        self.ended = Some(now);
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        let Snapshots { whole, failed, in_flight, duration } = &self.families;
        let peer = &[&self.peer];
        in_flight.with_label_values(peer).dec();
        let Some(ended) = self.ended else { return failed.with_label_values(peer).inc() };
        whole.with_label_values(peer).inc();
        duration.with_label_values(peer).observe(ended.saturating_sub(self.began).as_secs_f64());
    }
}
