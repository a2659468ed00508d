//! What the core owes, carried out: a function for each field of its `Ready`, in the core's order.

use evenkeel_raft::ready::{Input as RaftInput, Ready, Role, Write, WriteSeq};
use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{Configuration, Mutant, NodeId};
use tokio::sync::mpsc::error::TrySendError;

use super::Driver;
use super::repair::Repair;
use crate::env::life::Stopped;
use crate::env::{Event, point};
use crate::peers::message;
use crate::pipeline::apply::ApplyWork;
use crate::state::received::ReceivedSnapshot;

/// Snapshots that have arrived and wait for the core's decision.
const RECEIVED_MAX: usize = 2;

impl Driver {
    /// Carries out everything the core owes, and what that leads to.
    pub(super) async fn discharge(&mut self) -> Result<(), Stopped> {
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
        point!(self.context, "node.sent");
        if let Some(write) = write {
            self.hand_to_log(write).await?;
        }
        if !committed.is_empty() {
            point!(self.context, "node.committed");
            self.release(committed);
        }
        reads.into_iter().for_each(|state| self.reads.resolve(state));
        snapshots_wanted.into_iter().for_each(|peer| self.send_snapshot(peer));
        // An entry the log task has not been given yet is not known outside the core.
        self.consensus.publish_progress(self.raft.committed().min(self.handed), self.raft.last_index());
        Ok(())
    }

    fn standing_changed(&mut self, standing: evenkeel_raft::Standing) {
        tracing::info!(
            term = standing.term.0,
            role = ?standing.role,
            leader = standing.leader.map_or_else(|| "none".into(), |id| id.to_string()),
            "raft standing changed"
        );
        self.led_by(standing.leader);
        let reign_began = standing.role == Role::Leader && standing.term.0 != self.last_term;
        if standing.role == Role::Leader {
            self.last_term = standing.term.0;
        }
        self.consensus.publish_standing(standing);
        if reign_began {
            self.duties.begin();
        } else if standing.role != Role::Leader {
            self.duties.end();
        }
        if standing.leader.is_some() {
            self.unpark();
            self.reads.leader_known();
            if self.context.config.mutants.on(Mutant::RetryInDoubt) {
                self.propose_again(standing.term);
            }
        }
    }

    fn reconfigured(&mut self, Configuration { voters, outgoing, learners }: &Configuration) {
        tracing::info!(?voters, ?outgoing, ?learners, "raft configuration in force");
        self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
    }

    async fn hand_to_log(&mut self, write: Write) -> Result<(), Stopped> {
        let received = write.snapshot.as_ref().map(|meta| self.take_snapshot(meta)).transpose()?;
        // Behind the snapshot, when one write holds both.
        if let Some(last) = write.entries.last() {
            self.handed = last.index;
            self.context.observe(Event::Appended { entries: &write.entries });
        }
        let seq = write.seq;
        self.writing = seq;
        self.silent_since.get_or_insert_with(|| self.context.now());
        self.log.write(write, received).await?;
        point!(self.context, "node.handed_to_log");
        if self.context.config.mutants.on(Mutant::SyncInDriver) {
            self.wait_for_disk(seq).await;
        }
        Ok(())
    }

    /// The core replaces its log by this snapshot: gives the state that came with it.
    fn take_snapshot(&mut self, meta: &SnapshotMeta) -> Result<Box<ReceivedSnapshot>, Stopped> {
        self.handed = meta.index;
        // The snapshot stands for them; after it they would come too late.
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

    /// The planted bug of a driver that syncs by itself: nothing else happens meanwhile.
    async fn wait_for_disk(&mut self, seq: WriteSeq) {
        let _ = self.persisted.wait_for(|upto| seq <= *upto).await.is_ok();
        self.completed();
    }

    /// In order, and without waiting.
    pub(super) fn hand_to_apply(&mut self, work: ApplyWork) {
        let left = if self.unapplied.is_empty() {
            match self.apply.try_send(work) {
                Err(TrySendError::Full(work)) => work,
                _ => return, // A closed queue means that the member goes down.
            }
        } else {
            work
        };
        self.unapplied_bytes += left.size_bytes();
        self.unapplied.push_back(left);
    }

    pub(super) fn send_snapshot(&mut self, peer: NodeId) {
        let mutants = self.context.config.mutants;
        if mutants.on(Mutant::NoSnapshots) {
            return;
        }
        if self.context.damage.differs() {
            // It would spread. The next leader sends its own.
            return self.raft.step(RaftInput::SnapshotDone { peer });
        }
        let index = self.transfers.begin(peer, self.raft.first_index());
        if !mutants.on(Mutant::SnapshotNoRetention) {
            self.retention.began(peer, index);
        }
    }

    /// What the core has moved past it will never take.
    fn drop_passed_snapshots(&mut self) {
        let (committed, writing) = (self.raft.committed(), self.raft.pending_snapshot());
        self.received.retain(|received| writing == Some(&received.meta) || committed < received.meta.index);
        if RECEIVED_MAX < self.received.len() {
            self.received.remove(0);
        }
    }
}
