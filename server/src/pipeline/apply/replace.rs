//! What reaches the state by another way than an entry: a snapshot, or a repair.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_storage::LogStart;

use super::Applier;
use crate::env::{Event, point};
use crate::state::received::ReceivedSnapshot;
use crate::state::values::Pin;

impl Applier {
    pub(super) async fn install(&mut self, received: ReceivedSnapshot, start: Option<LogStart>) {
        point!(self.context, "apply.before_install");
        let (index, revision, state_hash) =
            (received.meta.index, received.state.store.revision().0, received.state.hash());
        let term = received.meta.term;
        let unused = self.replace(received);
        self.context.observe(Event::StateReplaced { index, revision, state_hash });
        self.checkpointer.installed(index, start, unused);
        self.shared.published().cluster_changed();
        self.context.metrics.snapshot_applying.set(0);
        point!(self.context, "apply.installed");
        tracing::info!(
            incoming_leader_snapshot_index = index.0,
            incoming_leader_snapshot_term = term.0,
            revision,
            "applied snapshot"
        );
    }

    /// Until who asked for it has written a checkpoint, a restart finds the damaged state, whose segments stay for so long.
    pub(super) fn repair(&self, received: ReceivedSnapshot) {
        let (index, revision, state_hash) =
            (received.meta.index, received.state.store.revision().0, received.state.hash());
        // Otherwise the core has installed a snapshot of that very entry, which is still with the log task.
        if index == self.shared.applied_index() {
            self.replace(received);
            self.context.observe(Event::StateRepaired { index, revision, state_hash });
            self.shared.published().cluster_changed();
        }
    }

    /// Says in which segments none of the new state's values lies.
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

    /// An entry whose turn `began` then needs a value that cannot be read. Waits a little, if another member may still give it.
    pub(super) async fn waited_for_repair(&self, began: Duration) -> bool {
        let has_others = 1 < self.shared.published().known_cluster().1.members.len();
        self.context.config.checks.repair
            && has_others
            && self.context.since(began) < self.context.request_timeout()
            && self.context.sleep(self.context.config.heartbeat_interval).await.is_ok()
    }
}
