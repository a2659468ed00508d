//! Processes the Raft core's `Ready` output, with one function per field, in the order that the core defines.

use evenkeel_raft::ready::{Input as RaftInput, Ready, Role, Write};
use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{Configuration, NodeId, mutant};

use super::Driver;
use crate::env::Event;
use crate::member::failpoint;
use crate::member::lifecycle::Stopped;
use crate::state::received::ReceivedSnapshot;

/// The maximum number of received snapshots that wait for the core's decision.
const RECEIVED_MAX: usize = 2;

impl Driver {
    /// Processes all of the core's pending output, including any that this processing causes.
    pub(super) async fn process_ready(&mut self) -> Result<(), Stopped> {
        loop {
            while let Some(ready) = self.raft.take_ready() {
                self.process(ready).await?;
            }
            self.drop_passed_snapshots();
            let Some(context) = self.reads.next_batch(self.context.now()) else { return Ok(()) };
            self.raft.step(RaftInput::Read { context });
        }
    }

    async fn process(&mut self, ready: Ready) -> Result<(), Stopped> {
        let Ready { standing: soft_state, configuration, messages, write, committed, reads, snapshots_wanted } = ready;
        if let Some(soft_state) = soft_state {
            self.soft_state_changed(soft_state);
        }
        if let Some(configuration) = configuration {
            self.reconfigured(&configuration);
        }
        self.samples.prepare_messages(&self.context, &self.raft);
        messages.iter().for_each(|(to, message)| self.handover.sent(*to, message));
        self.spool.send(&self.raft, messages);
        failpoint!(self.context, "node.sent");
        if let Some(write) = write {
            self.submit_write(write).await?;
        }
        if !committed.is_empty() {
            failpoint!(self.context, "node.committed");
            self.samples.committed(&committed);
            self.apply_queue.release(committed);
        }
        reads.into_iter().for_each(|state| self.reads.resolve(state));
        snapshots_wanted.into_iter().for_each(|peer| self.send_snapshot(peer));
        // Do not publish a commit index beyond the entries that were passed to the WAL task.
        self.last_submitted = self.last_submitted.min(self.raft.submitted());
        let committed = self.raft.committed().min(self.last_submitted);
        self.consensus.publish_progress(committed, self.raft.persisted(), self.raft.last_index());
        Ok(())
    }

    fn soft_state_changed(&mut self, soft_state: evenkeel_raft::SoftState) {
        tracing::info!(
            term = soft_state.term.0,
            role = ?soft_state.role,
            leader = soft_state.leader.map_or_else(|| "none".into(), |id| id.to_string()),
            "raft term, role or leader changed"
        );
        let leader_term_began = soft_state.role == Role::Leader && soft_state.term.0 != self.last_term;
        if soft_state.role == Role::Leader {
            self.last_term = soft_state.term.0;
        }
        self.consensus.publish_soft_state(soft_state);
        if leader_term_began {
            self.handover.begin(Some(soft_state.term));
            self.expect_logged_users();
            self.leader_tasks.begin();
        } else if soft_state.role != Role::Leader {
            self.handover.begin(None);
            self.leader_tasks.end();
        }
        if soft_state.leader.is_some() {
            self.unpark();
            self.reads.leader_known();
            mutant!(self.context.config.mutants, RetryInDoubt => self.propose_again(soft_state.term));
        }
    }

    fn reconfigured(&mut self, Configuration { voters, outgoing, learners }: &Configuration) {
        tracing::info!(?voters, ?outgoing, ?learners, "raft configuration changed");
        self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
    }

    async fn submit_write(&mut self, write: Write) -> Result<(), Stopped> {
        let received = write.snapshot.as_ref().map(|meta| self.take_snapshot(meta)).transpose()?;
        // If a write has both a snapshot and entries, the entries follow the snapshot.
        if let Some(last) = write.entries.last() {
            self.last_submitted = last.index;
            self.context.observe(Event::Appended { entries: &write.entries });
        }
        mutant!(let seq = write.seq);
        self.writes.submit(&write, || self.context.now());
        // If committed entries waited too, a member with a full WAL queue would apply only one batch per fsync.
        tokio::select! {
            biased;
            queued = self.log.write(write, received) => queued?,
            stopped = self.apply_queue.keep_sending() => return Err(stopped),
        }
        failpoint!(self.context, "node.queued_for_wal");
        mutant!(self.context.config.mutants, SyncInDriver => {
            drop(self.writes.persisted.wait_for(|durable| seq <= *durable).await);
            self.completed();
        });
        Ok(())
    }

    /// Called when the core replaces its log with this snapshot. Returns the received state.
    fn take_snapshot(&mut self, meta: &SnapshotMeta) -> Result<Box<ReceivedSnapshot>, Stopped> {
        self.last_submitted = meta.index;
        self.apply_queue.skip_to(meta.index);
        self.consensus.waiters().in_doubt_until(meta.term);
        let Some(received) = self.received.drain(..).find(|received| received.meta == *meta) else {
            self.context.fail("the core installed a snapshot that has not arrived".into());
            return Err(Stopped);
        };
        self.receiver.installs();
        self.context.metrics.snapshot_applying.set(1);
        let revision = received.state.store.revision().0;
        self.context.observe(Event::SnapshotInstalled { index: meta.index, term: meta.term, revision });
        Ok(received)
    }

    /// Called after the newest snapshot was offered to the core. If the core does not install it, a repair may use it.
    pub(super) fn offer_for_repair(&mut self) {
        let installs = self.raft.pending_snapshot();
        let serves =
            |new: &ReceivedSnapshot| installs != Some(&new.meta) && self.apply_queue.can_repair_at(new.meta.index);
        if let Some(received) = self.received.pop_if(|new| serves(new)) {
            self.receiver.installs();
            self.apply_queue.repair_with(received);
        }
    }

    pub(super) fn send_snapshot(&mut self, peer: NodeId) {
        mutant!(self.context.config.mutants, NoSnapshots => return);
        if self.context.damage.differs() {
            // Do not spread a corrupt state. The next leader sends its own snapshot.
            return self.raft.step(RaftInput::SnapshotDone { peer });
        }
        let index = self.transfers.begin(peer, self.raft.first_index());
        mutant!(self.context.config.mutants, SnapshotNoRetention => return);
        self.retention.began(peer, index);
    }

    /// Drops received snapshots that the core has moved past and will never install.
    fn drop_passed_snapshots(&mut self) {
        let committed = self.raft.committed();
        let writing = self.raft.pending_snapshot();
        self.received.retain(|received| writing == Some(&received.meta) || committed < received.meta.index);
        if RECEIVED_MAX < self.received.len() {
            self.received.remove(0);
        }
    }
}
