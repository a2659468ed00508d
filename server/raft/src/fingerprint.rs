//! The state hash that the model checker uses to recognize states that it has already explored.
//!
//! The hash omits the member's limits and candidacy, which are constant in a model, as well as the last reported soft
//! state, the RNG and the randomized parts of the timers. Two states with equal hashes behave the same on the same
//! inputs, provided that a follower's time advances in only two ways: past its leader lease, or past its election
//! timeout ([`Raft::advance_election_clock`] with a large value, then a tick to start the campaign).

use core::hash::{Hash, Hasher};

use crate::Raft;
use crate::role::{RoleState, Ticks};

impl Hash for Raft {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Raft { config, configurations, hard_state, state, ticks, random: _, log, pending_writes, .. } = self;
        (configurations, hard_state, state, log, pending_writes, self.missing, self.contradicted_by).hash(hasher);
        let Raft { committed, delivered, applied, messages, read_states, snapshots_wanted, .. } = self;
        (committed, self.last_protected(), delivered, applied, messages, read_states, snapshots_wanted).hash(hasher);
        let Ticks { elapsed, timeout: _, since_heartbeat, leaderless: _, fast_timeouts_left, abstention_left } = ticks;
        match state {
            RoleState::Leader(_) => (elapsed, since_heartbeat).hash(hasher),
            _ => (config.election_ticks <= *elapsed, fast_timeouts_left, abstention_left).hash(hasher),
        }
    }
}
