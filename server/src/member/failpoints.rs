//! Failpoints: named places in the code that a scenario can wait for, as in `when = "fp(wal.before_write) on leader"`.
//!
//! Failpoints are placed where an interruption is worth testing: just before or after something becomes durable, or
//! between a check and the action that depends on it. A task that reaches one pauses until the scenario has injected
//! its fault (such as cutting a link or the power), and then continues if it still exists. A failpoint is one line,
//! `failpoint!(context, "NAME");`, and compiles to nothing in a release build of the server.

/// Declares a failpoint ([`crate::member::failpoints::POINTS`]) at which a scenario can pause this task, or crash the
/// member: `failpoint!(context, "NAME");`. Without the feature `mutants` it expands to nothing, and not even the name
/// remains in the binary.
macro_rules! failpoint {
    ($context:expr, $name:literal) => {
        #[cfg(feature = "mutants")]
        $context.pause_at($name).await;
    };
}

pub(crate) use failpoint;

#[cfg(feature = "mutants")]
impl crate::env::Env {
    /// Pauses this task at a failpoint for as long as the scenario requires; see `point`.
    pub(crate) async fn pause_at(&self, name: &'static str) {
        if let Some(pause) = self.observer.point(name) {
            pause.await;
        }
    }
}

#[cfg(feature = "mutants")]
impl super::Context {
    /// Pauses this task at a failpoint, for code that runs after boot and has a `Context`.
    pub(crate) async fn pause_at(&self, name: &'static str) {
        self.env.pause_at(name).await;
    }
}

/// A failpoint: its name and a description of where it is.
pub type Point = (&'static str, &'static str);

/// All failpoints, grouped by component. The simulator's generator picks them by position, so reordering them changes
/// the scenario that a seed generates.
pub const POINTS: &[Point] = &[
    ("alarm.before_raise", "the NOSPACE alarm is about to be proposed"),
    ("apply.notified", "a batch has been applied, and its waiting requests have been notified"),
    ("apply.batch_applied", "a batch has been applied; no waiting request has been notified yet"),
    ("apply.before_batch", "a batch of committed entries is about to be applied"),
    ("apply.before_config", "a configuration change is about to be applied"),
    ("apply.before_install", "a received Raft snapshot is durable; the state has not been replaced yet"),
    ("apply.configured", "a configuration change has been applied; nothing has been notified yet"),
    ("apply.installed", "the state has been replaced by a received Raft snapshot"),
    ("boot.before_wal", "a restarting member has read its checkpoint, but not its WAL"),
    ("boot.wal_read", "a restarting member has read its checkpoint and its WAL; no task is running yet"),
    ("checkpoint.before_release", "a checkpoint is durable; the WAL before it is about to be released"),
    ("checkpoint.before_rename", "a checkpoint's records have been written; it has not been renamed into place yet"),
    ("checkpoint.before_write", "a checkpoint is about to be written"),
    ("checkpoint.pruned", "older checkpoints have been removed; the WAL before the newest one still exists"),
    ("checkpoint.written", "a checkpoint is durable; older checkpoints and the WAL before it still exist"),
    ("gc.before_move", "values are about to be moved out of segments that are mostly garbage"),
    ("gc.values_written", "moved values are durable at the end of the WAL; the key index has their old locations"),
    ("gc.index_updated", "the key index has the new locations of moved values"),
    ("compaction.before_propose", "a compaction is about to be proposed"),
    ("compaction.sweeping", "a compaction has been applied; some compacted versions are still in memory"),
    ("lease.before_checkpoint", "the remaining TTLs of long leases are about to be proposed"),
    ("lease.before_revoke", "a newly confirmed leader is about to propose revoking expired leases"),
    ("lease.before_checkpoint_reset", "a keep-alive is about to clear the lease's checkpointed remaining TTL"),
    ("lease.checkpointed", "remaining TTLs are in the Raft log; the leader has not recorded that yet"),
    ("lease.keep_alive_confirmed", "a newly confirmed leader is about to look up the lease to renew"),
    ("lease.revoked", "proposed lease revocations have returned their results"),
    ("membership.appended", "a membership change is in the leader's Raft log"),
    ("membership.applied", "a membership change has been applied"),
    ("membership.before_join_request", "a joining member is about to ask another member for its identity"),
    ("membership.before_propose", "the leader is about to propose a membership change"),
    ("membership.joint.appended", "a joint configuration is in the leader's Raft log; followers may not have it"),
    ("membership.join_response", "a joining member has received a response"),
    ("node.committed", "entries have been committed; nothing has been notified yet"),
    ("node.queued_for_wal", "entries have been passed to the WAL task"),
    ("node.sent", "messages that need no fsync have been sent; the accompanying write has not been made"),
    ("propose.finished", "a proposal has returned its result or been abandoned"),
    ("propose.before", "a request is about to be proposed"),
    ("publish.before_propose", "a member is about to publish its name"),
    ("read.before_index", "a linearizable read is about to request its read index"),
    ("read.confirmed", "a linearizable read has received its read index"),
    ("snapshot.before_value_write", "the values of a received snapshot chunk are about to be stored"),
    ("snapshot.before_install", "a received Raft snapshot is about to replace the Raft log and the state"),
    ("snapshot.before_chunk", "a chunk of a Raft snapshot is about to be sent"),
    ("snapshot.before_send", "a Raft snapshot is about to be sent to a lagging member"),
    ("snapshot.ended", "a Raft snapshot transfer has succeeded or failed"),
    (
        "snapshot.queued_for_apply",
        "an installed snapshot has been passed to the apply task; its marker is not in the WAL",
    ),
    ("snapshot.installed", "a received snapshot's checkpoint is durable; the WAL does not record it yet"),
    ("snapshot.chunk_received", "chunks of a Raft snapshot have arrived"),
    ("snapshot.staged", "all chunks of a snapshot have arrived; Raft has not been notified yet"),
    ("snapshot.term_written", "the term that came with a snapshot is durable; the snapshot is not"),
    ("storage.migrate.after_commit", "the storage version has changed; nothing has been notified yet"),
    ("storage.migrate.before_checkpoint", "the data is about to be written in another storage version"),
    ("storage.migrate.before_commit", "the migrated data has been written; the old checkpoint is still in effect"),
    ("transfer.before", "a leadership transfer is about to begin"),
    ("transfer.begun", "a leadership transfer has begun"),
    ("version.before_propose", "the cluster version is about to be proposed"),
    ("wal.before_value_write", "value records (values without Raft entries) are about to be written to the WAL"),
    ("wal.before_release", "WAL segments are about to be freed"),
    ("wal.before_write", "a batch is about to be written to the WAL"),
    ("wal.values_written", "value records (values without Raft entries) are durable"),
    ("wal.released", "freed WAL segments have been removed"),
    ("wal.synced", "a WAL batch is durable; its waiters have not been notified yet"),
    ("wal.notified", "a WAL batch is durable, and its waiters have been notified"),
    ("watch.before_delivery", "a watch stream is about to look for events to send"),
    ("watch.catching_up", "a watcher that is far behind is reading a slice of history"),
];
