//! Replaces the state with a Raft snapshot, either to catch up or to repair corruption.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_raft::mutant;
use evenkeel_storage::LogStart;

use super::Applier;
use crate::env::Event;
use crate::member::failpoint;
use crate::state::received::ReceivedSnapshot;
use crate::state::values::Pin;

impl Applier {
    pub(super) async fn install(&mut self, received: ReceivedSnapshot, start: Option<LogStart>) {
        failpoint!(self.context, "apply.before_install");
        let index = received.meta.index;
        let revision = received.state.store.revision().0;
        let state_hash = received.state.content_hash();
        let term = received.meta.term;
        let unused = self.replace(received);
        self.context.observe(Event::StateReplaced { index, revision, state_hash });
        self.checkpointer.installed(index, start, unused);
        self.shared.published().cluster_changed();
        self.context.metrics.snapshot_applying.set(0);
        failpoint!(self.context, "apply.installed");
        tracing::info!(
            incoming_leader_snapshot_index = index.0,
            incoming_leader_snapshot_term = term.0,
            revision,
            "applied snapshot"
        );
    }

    /// Replaces a corrupt state in memory. Until the integrity task has written a checkpoint, a restart loads the
    /// corrupt state, so its segments are kept until then.
    pub(super) fn repair(&self, received: ReceivedSnapshot) {
        let index = received.meta.index;
        let revision = received.state.store.revision().0;
        let state_hash = received.state.content_hash();
        // If the indexes differ, the core has installed a snapshot at this index, and the WAL task is still processing
        // it.
        if index == self.shared.applied_index() {
            self.replace(received);
            self.context.observe(Event::StateRepaired { index, revision, state_hash });
            self.shared.published().cluster_changed();
        }
    }

    /// Replaces the state, and returns the WAL segments that hold none of the new state's values.
    fn replace(&self, ReceivedSnapshot { meta, state, pins, .. }: ReceivedSnapshot) -> BTreeSet<u32> {
        pins.into_iter().for_each(Pin::keep);
        self.places.forget_upto(meta.index);
        let unused = self.writer.replace(state, |store| {
            self.hub.reset(store, self.context.config.mutants);
            self.leases.deadlines().replaced(store, self.leases.now());
        });
        self.members_changed();
        self.writer.publish_applied(meta.index);
        unused
    }

    /// Called when an entry whose processing started at `began` needs an unreadable value. Waits briefly and returns
    /// true if another member may still supply the value.
    pub(super) async fn waited_for_repair(&self, began: Duration) -> bool {
        mutant!(self.context.config.mutants, ApplySkipsRepair => return false);
        let has_others = 1 < self.shared.published().known_cluster().1.members.len();
        self.context.config.checks.repair
            && has_others
            && self.context.since(began) < self.context.request_timeout()
            && self.context.sleep(self.context.config.heartbeat_interval).await.is_ok()
    }
}
