//! Schedules the first Raft ticks after startup, and fast-forwards the election timer.
//!
//! A starting member need not wait for a full election timeout (etcd's `initial-election-tick-advance`). The only
//! member of a cluster has no leader to wait for, so it ticks immediately until it campaigns. Any other member checks
//! its connections every 50 ms for up to 5 s. Once it is connected to two or more peers it would soon hear from a
//! leader, so it skips all but two ticks of the election timeout. This never happens in a two-member cluster, where the
//! follower must not depose a leader that is merely slow and that depends on its vote. A member that has just imported
//! etcd's data instead campaigns as soon as a quorum is connected.
//!
//! The first tick comes after one interval plus a random fraction of another, so that members that start together do
//! not time out and campaign together. This jitter never makes a timeout shorter than configured.

use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::env::Clock;
use crate::util::random::RandomPurpose;

/// How often the connections are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of checks, which amounts to five seconds.
const POLLS_MAX: u32 = 100;
/// The number of connected peers at which the election timer is fast-forwarded.
const PEERS_MIN: usize = 2;

/// The delay of the first tick, which is between one and two intervals.
pub fn first(seed: u64, tick: Duration) -> Duration {
    let drawn = RandomPurpose::FirstTick.number(seed);
    tick + Duration::from_nanos(((u128::from(drawn) * tick.as_nanos()) >> 64) as u64)
}

/// Decides when a starting member fast-forwards its election timer, and by how many ticks.
pub struct FirstTicks {
    state: State,
    election_ticks: u32,
    /// The number of connected peers at which the timer is fast-forwarded, and by how many ticks.
    advance: (usize, u32),
    clock: Arc<dyn Clock>,
}

enum State {
    /// This is the only member of the cluster.
    Alone,
    Looks {
        left: u32,
        next: Pin<Box<dyn Future<Output = ()> + Send>>,
    },
    Over,
}

impl FirstTicks {
    /// Creates the schedule for a member that is starting now. `members` is the cluster's size, including learners.
    pub fn new(config: &Config, clock: Arc<dyn Clock>, members: usize) -> FirstTicks {
        let state = match members {
            0 | 1 => State::Alone,
            _ if !config.initial_election_tick_advance && !config.campaign_at_start => State::Over,
            _ => State::Looks { left: POLLS_MAX, next: clock.sleep(POLL_INTERVAL) },
        };
        let election_ticks = config.election_ticks();
        let advance = match config.campaign_at_start {
            true => (members / 2, 2 * election_ticks),
            false => (PEERS_MIN, election_ticks - 2),
        };
        FirstTicks { state, election_ticks, advance, clock }
    }

    /// Whether the fast-forward has happened or can no longer happen.
    pub fn are_over(&self) -> bool {
        matches!(self.state, State::Over)
    }

    /// Resolves, at most once, with the maximum number of ticks to fast-forward. It is cancel-safe.
    pub async fn due(&mut self, connected: impl Fn() -> usize) -> u32 {
        loop {
            match &mut self.state {
                State::Over => return pending().await,
                State::Alone => {
                    self.state = State::Over;
                    return 2 * self.election_ticks;
                }
                State::Looks { left, next } => {
                    next.as_mut().await;
                    *left -= 1;
                    if self.advance.0 <= connected() {
                        self.state = State::Over;
                        return self.advance.1;
                    }
                    if *left == 0 {
                        self.state = State::Over;
                    } else {
                        *next = self.clock.sleep(POLL_INTERVAL);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
