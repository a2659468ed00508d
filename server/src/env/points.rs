//! Points: named places in the code that a scenario can wait for, `when = "fp(wal.before_sync) on leader"`.
//!
//! A point stands where being interrupted is worth a story: just before or after something becomes durable, or between
//! looking and acting. The task that comes to one waits there until the scenario has done what it wants (cut a link,
//! taken the power), and goes on if it still exists. A call is one line, `point!(context, "NAME");`, and is nothing at all in a
//! server release.

/// A named place in the code ([`crate::env::points::POINTS`]) at which a scenario may stop this task, and perhaps the whole
/// member: `point!(context, "NAME");`. Without the feature `mutants` it expands to nothing, and not even the name is left.
macro_rules! point {
    ($context:expr, $name:literal) => {
        #[cfg(feature = "mutants")]
        $context.stand_at($name).await;
    };
}

pub(crate) use point;

#[cfg(feature = "mutants")]
impl super::Env {
    /// Waits for as long as a scenario wants this task to stand here; see `point`.
    pub(crate) async fn stand_at(&self, name: &'static str) {
        if let Some(pause) = self.observer.point(name) {
            pause.await;
        }
    }
}

#[cfg(feature = "mutants")]
impl super::Context {
    /// The same, once the member has booted.
    pub(crate) async fn stand_at(&self, name: &'static str) {
        self.env.stand_at(name).await;
    }
}

/// A point: its name, and where it is.
pub type Point = (&'static str, &'static str);

/// All of them, by name.
pub const POINTS: &[Point] = &[
    ("alarm.before_raise", "the alarm that space is used up is about to be proposed"),
    ("apply.answered", "a batch is applied, and who asked for it was told"),
    ("apply.batch_applied", "a batch is applied; nobody was told"),
    ("apply.before_batch", "a batch of committed entries is about to be applied"),
    ("apply.before_config", "a configuration is about to be applied"),
    ("apply.before_install", "a received snapshot is durable; the state is still the old one"),
    ("apply.configured", "a configuration is applied; nobody was told"),
    ("apply.installed", "the state is the received one"),
    ("boot.before_log", "a member that comes back has read its checkpoint, but not its log"),
    ("boot.log_read", "it has read its log as well; nothing runs yet"),
    ("checkpoint.before_release", "a checkpoint is durable; the log before it is about to be let go"),
    ("checkpoint.before_rename", "the records are written; the checkpoint does not exist yet"),
    ("checkpoint.before_write", "a checkpoint is about to be written"),
    ("checkpoint.pruned", "older checkpoints are gone; the log before the newest is still there"),
    ("checkpoint.written", "the checkpoint is durable; older ones and the log before it are still there"),
    ("collect.before_moves", "values are about to be moved out of segments that are mostly garbage"),
    ("collect.carried", "moved values are durable at the end of the log; the index points to their old places"),
    ("collect.moved", "the index points to their new places"),
    ("compaction.before_propose", "a compaction is about to be proposed"),
    ("compaction.sweeping", "a compaction is applied; some of the versions that it has left dead are still in memory"),
    ("lease.before_checkpoint", "what long leases have left is about to be proposed"),
    ("lease.before_revoke", "a leader that was just confirmed is about to propose the revocation of due leases"),
    ("lease.before_take_back", "a renewal is about to take back what the log says the lease has left"),
    ("lease.checkpointed", "what leases have left is in the log; the leader has not noted it"),
    ("lease.renewal_confirmed", "a leader that was just confirmed is about to look for the lease to renew"),
    ("lease.revoked", "revocations were answered"),
    ("membership.appended", "a change of membership is in the leader's log"),
    ("membership.applied", "it is applied"),
    ("membership.before_ask", "a member that joins is about to ask another one who it is"),
    ("membership.before_propose", "the leader is about to propose a change"),
    ("membership.joint.appended", "a joint change is in the leader's log; others may have it or not"),
    ("membership.told", "a member that joins has an answer"),
    ("node.committed", "entries are committed; nobody was told"),
    ("node.handed_to_log", "entries were handed to the log task"),
    ("node.sent", "messages that need not wait for the disk were sent; what goes with them is not written"),
    ("propose.answered", "a proposal was answered, or given up"),
    ("propose.before", "a request is about to be proposed"),
    ("publish.before_propose", "a member is about to tell its name"),
    ("read.before_index", "a linearizable read is about to ask for its index"),
    ("read.confirmed", "it has its index"),
    ("snapshot.before_carry", "values of a received piece are about to be stored"),
    ("snapshot.before_install", "a received snapshot is about to replace log and state"),
    ("snapshot.before_piece", "a piece of a snapshot is about to be sent"),
    ("snapshot.before_send", "a snapshot for a member that lags is about to be sent"),
    ("snapshot.ended", "a transfer of a snapshot has ended, one way or the other"),
    ("snapshot.handed_over", "the installed snapshot was handed to who applies; its marker is not in the log"),
    ("snapshot.installed", "its checkpoint is durable; the log does not say so yet"),
    ("snapshot.piece_arrived", "pieces of a snapshot have arrived"),
    ("snapshot.staged", "all pieces are here; the core does not know"),
    ("snapshot.term_written", "the term that came with a snapshot is durable, the snapshot is not"),
    ("storage.migrate.after_commit", "the level has changed; nobody was told"),
    ("storage.migrate.before_checkpoint", "stored data is about to be written at another level"),
    ("storage.migrate.before_commit", "it is written; the checkpoint of the old level still counts"),
    ("transfer.before", "a hand-over of leadership is about to begin"),
    ("transfer.begun", "it has begun"),
    ("version.before_propose", "the cluster version is about to be proposed"),
    ("wal.before_carry", "values without entries are about to be written to the log"),
    ("wal.before_release", "segments are about to be freed"),
    ("wal.before_write", "a batch is about to be written to the log"),
    ("wal.carried", "they are durable"),
    ("wal.released", "freed segments are gone"),
    ("wal.synced", "a batch is durable; nobody was told"),
    ("wal.told", "a batch is durable, and what waited for that was told"),
    ("watch.before_delivery", "a watch stream looks for what to send"),
    ("watch.catching_up", "a watcher that is far behind reads a part of history"),
];
