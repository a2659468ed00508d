//! Processes the Raft core's `Ready` output, with one function per field, in the order that the core defines.

use evenkeel_raft::ready::{Input as RaftInput, Ready, Role, Write};
use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{Configuration, NodeId, mutant};
use tokio::sync::mpsc::error::TrySendError;

use super::Driver;
use super::repair::Repair;
use crate::env::Event;
use crate::member::failpoint;
use crate::member::lifecycle::Stopped;
use crate::peers::message;
use crate::pipeline::apply::ApplyWork;
use crate::state::received::ReceivedSnapshot;

/// The maximum number of received snapshots that wait for the core's decision.
const RECEIVED_MAX: usize = 2;

impl Driver {
    /// Processes all of the core's pending output, including any that this processing causes.
    pub(super) async fn process_ready(&mut self) -> Result<(), Stopped> {
        loop {
            while let Some(ready) = self.raft.take_ready() {
                self.carry_out(ready).await?;
            }
            self.drop_passed_snapshots();
            let Some(context) = self.reads.next_batch(self.context.now()) else { return Ok(()) };
            self.raft.step(RaftInput::Read { context });
        }
    }

    async fn carry_out(&mut self, ready: Ready) -> Result<(), Stopped> {
        let Ready { standing, configuration, messages, write, committed, reads, snapshots_wanted } = ready;
        if let Some(standing) = standing {
            self.standing_changed(standing);
        }
        if let Some(configuration) = configuration {
            self.reconfigured(&configuration);
        }
        message::send_all(&self.context, self.shared.published(), messages);
        failpoint!(self.context, "node.sent");
        if let Some(write) = write {
            self.hand_to_log(write).await?;
        }
        if !committed.is_empty() {
            failpoint!(self.context, "node.committed");
            self.release(committed);
        }
        reads.into_iter().for_each(|state| self.reads.resolve(state));
        snapshots_wanted.into_iter().for_each(|peer| self.send_snapshot(peer));
        // Do not publish a commit index beyond the entries that were passed to the WAL task.
        self.handed = self.handed.min(self.raft.submitted());
        self.consensus.publish_progress(self.raft.committed().min(self.handed), self.raft.last_index());
        Ok(())
    }

    fn standing_changed(&mut self, standing: evenkeel_raft::SoftState) {
        tracing::info!(
            term = standing.term.0,
            role = ?standing.role,
            leader = standing.leader.map_or_else(|| "none".into(), |id| id.to_string()),
            "raft term, role or leader changed"
        );
        self.led_by(standing.leader);
        let leader_term_began = standing.role == Role::Leader && standing.term.0 != self.last_term;
        if standing.role == Role::Leader {
            self.last_term = standing.term.0;
        }
        self.consensus.publish_standing(standing);
        if leader_term_began {
            self.leader_tasks.begin();
        } else if standing.role != Role::Leader {
            self.leader_tasks.end();
        }
        if standing.leader.is_some() {
            self.unpark();
            self.reads.leader_known();
            mutant!(self.context.config.mutants, RetryInDoubt => self.propose_again(standing.term));
        }
    }

    fn reconfigured(&mut self, Configuration { voters, outgoing, learners }: &Configuration) {
        tracing::info!(?voters, ?outgoing, ?learners, "raft configuration changed");
        self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
    }

    async fn hand_to_log(&mut self, write: Write) -> Result<(), Stopped> {
        let received = write.snapshot.as_ref().map(|meta| self.take_snapshot(meta)).transpose()?;
        // If a write has both a snapshot and entries, the entries follow the snapshot.
        if let Some(last) = write.entries.last() {
            self.handed = last.index;
            self.context.observe(Event::Appended { entries: &write.entries });
        }
        let seq = write.seq;
        self.writing = seq;
        self.silent_since.get_or_insert_with(|| self.context.now());
        self.log.write(write, received).await?;
        failpoint!(self.context, "node.queued_for_wal");
        mutant!(self.context.config.mutants, SyncInDriver => {
            drop(self.persisted.wait_for(|durable| seq <= *durable).await);
            self.completed();
        });
        Ok(())
    }

    /// Called when the core replaces its log with this snapshot. Returns the received state.
    fn take_snapshot(&mut self, meta: &SnapshotMeta) -> Result<Box<ReceivedSnapshot>, Stopped> {
        self.handed = meta.index;
        // The snapshot supersedes the buffered entries, which must not be applied after it.
        (self.repair, self.released) = (Repair::None, meta.index);
        self.context.damage.set_awaits_state(false);
        self.unapplied.clear();
        self.unapplied_bytes = 0;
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

    /// Passes work to the apply task in order and without blocking, buffering it if the queue is full.
    pub(super) fn hand_to_apply(&mut self, work: ApplyWork) {
        let left = if self.unapplied.is_empty() {
            match self.apply.try_send(work) {
                Err(TrySendError::Full(work)) => work,
                _ => return, // Sent, or the queue is closed because the member is stopping.
            }
        } else {
            work
        };
        self.unapplied_bytes += left.size_bytes();
        self.unapplied.push_back(left);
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
        let (committed, writing) = (self.raft.committed(), self.raft.pending_snapshot());
        self.received.retain(|received| writing == Some(&received.meta) || committed < received.meta.index);
        if RECEIVED_MAX < self.received.len() {
            self.received.remove(0);
        }
    }
}
