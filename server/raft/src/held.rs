//! Reports the sizes of the core's queues, so that its owner can detect leaks.

use crate::Raft;
use crate::role::RoleState;

/// The sizes of the core's queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The writes that were submitted to the disk and are not durable yet.
    pub writes: usize,
    /// On a leader: the read batches that wait for their read index.
    pub reads: usize,
    /// On a leader: the largest number of appends in flight to one follower.
    pub window_messages: usize,
    /// On a leader: the largest number of payload bytes in flight to one follower.
    pub window_bytes: usize,
}

impl Raft {
    /// Returns the sizes of the queues.
    pub fn held(&self) -> Held {
        let mut held = Held { writes: self.pending_writes.count(), ..Held::default() };
        if let RoleState::Leader(leader_state) = &self.state {
            held.reads = leader_state.pending_reads.len();
            for progress in leader_state.progress.values() {
                held.window_messages = held.window_messages.max(progress.window.messages.len());
                held.window_bytes = held.window_bytes.max(progress.window.bytes);
            }
        }
        held
    }
}
