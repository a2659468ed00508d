//! The client's mutants: deliberate bugs that show that the simulator can detect them.

use std::sync::Arc;

use crate::ConnectOptions;

/// A mutant: a bug that etcd clients have had, which tests can enable to verify that the simulator detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// All calls go to the first endpoint that accepts a connection, even if it returns errors.
    StaysOnPartitionedMember,
    /// Missing responses never mark an endpoint as unhealthy, and no pings are sent.
    NeverLeavesBlackHole,
    /// A watch does not require a leader, and stays on its member as long as the connection is open.
    WatchHangsWithoutLeader,
    /// A write with an unknown outcome is retried like a read.
    RepeatsDoubtfulWrite,
    /// A waiter takes the lock when its predecessor's key is deleted, without checking for older keys.
    LockSkipsRecheck,
    /// A session relies on its keep-alive task to notice that the lease may have expired.
    SessionIgnoresPause,
}

impl ConnectOptions {
    /// Enables mutants. The client calls `is_on` at each point where a mutant would change its behavior.
    pub fn with_mutants(self, is_on: Arc<dyn Fn(Mutant) -> bool + Send + Sync>) -> Self {
        Self { mutants: Some(is_on), ..self }
    }

    pub(crate) fn has(&self, mutant: Mutant) -> bool {
        self.mutants.as_ref().is_some_and(|is_on| is_on(mutant))
    }
}
