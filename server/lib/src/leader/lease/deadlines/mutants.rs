//! The deliberately wrong renewal that a `mutant!` statement calls.

use std::time::Duration;

use evenkeel_mvcc::LeaseId;

use super::Deadlines;

impl Deadlines {
    /// Renews a lease without clearing its checkpoint.
    pub(crate) fn renew_keeping_checkpoint(&self, id: LeaseId, now: Duration) {
        let mut leader_term = self.lock();
        let Some(leader_term) = leader_term.as_mut() else { return };
        if let Some(timed) = leader_term.leases.get_mut(&id) {
            timed.renewed = now;
            let deadline = now + timed.ttl;
            leader_term.move_deadline(id, deadline);
        }
    }
}
