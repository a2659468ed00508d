//! Publishes the resources that the driver and the Raft core own.

use evenkeel_raft::Index;

use super::Driver;
use crate::config::REQUEST_OVERHEAD_BYTES;
use crate::member::resources::Usage;

impl Driver {
    pub(super) fn publish_resources(&self) {
        let raft = &self.raft;
        let held = self.raft.held();
        let config = &self.context.config;
        let limits = &config.limits;
        let entry_bytes = config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
        let (parked, parked_bytes) = self.parking.size();
        let entries_after = |index: Index| (raft.last_index().0 - index.0) as usize;
        let usage = [
            // Lease operations have twice the limit.
            Usage::of("waiting_reads", self.reads.len()).at_most(limits.waiting_reads.saturating_mul(2)),
            Usage::of("read_indexes", held.reads).at_most(limits.read_indexes),
            Usage::of("parked", parked).at_most(limits.parked),
            Usage::of("parked_bytes", parked_bytes).at_most(limits.parked_bytes.max(entry_bytes)),
            Usage::of("inflight_appends", held.window_messages).at_most(limits.inflight_appends),
            // The message that fills a window may go beyond it.
            Usage::of("inflight_bytes", held.window_bytes)
                .at_most(limits.inflight_bytes.saturating_add(limits.append_bytes.max(entry_bytes))),
            Usage::of("uncommitted_bytes", raft.uncommitted_bytes()),
            Usage::of("pending_writes", held.writes),
            Usage::of("unapplied_bytes", self.apply_queue.bytes()),
            Usage::of("apply_backlog", entries_after(raft.applied())),
            Usage::of("raft_log_entries", entries_after(raft.first_index().prev())),
            Usage::of("snapshot_receivers", self.retention.count()),
            Usage::of("outgoing_snapshots", self.transfers.count()),
            Usage::of("received_snapshots", self.received.len()),
            Usage::of("received_snapshot_values", self.receiver.remembered_values()),
        ];
        let miscounted = self.context.resources.wants_recount().then(|| {
            let entries = (raft.first_index().0..=raft.last_index().0).filter_map(|index| raft.entry(Index(index)));
            let bytes: usize = entries.map(|entry| entry.payload.size_bytes()).sum();
            Usage::of("miscounted_raft_log_bytes", raft.log_bytes().abs_diff(bytes))
        });
        self.context.resources.publish(usage.into_iter().chain(self.spool.usage()).chain(miscounted));
    }
}
