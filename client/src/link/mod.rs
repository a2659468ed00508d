//! One connection to one member.
//!
//! Callers write their frames into the HTTP/2 core themselves, under a lock ([`exchange`]); one task moves the bytes and keeps the
//! only timer ([`driver`]); [`state`] is what both see. So a call costs no task, channel or timer, and whatever was called since the
//! last write leaves in the next.
//!
//! Absent: retries, and any knowledge of other members.

mod driver;
mod exchange;
mod state;

use std::sync::{Arc, Mutex};

pub(crate) use driver::Driver;
pub use exchange::Sender;
pub(crate) use exchange::{Attempt, Exchange, Shape};
use state::{Locked, State};
use tokio::sync::Notify;

use crate::address::Address;
use crate::options::{ConnectOptions, Mutant};
use crate::time::Clock;

/// What a member may send on a stream that nobody reads.
const WINDOW_BYTES: usize = 1 << 20;

/// Says nothing about the member's health.
pub(crate) const BUSY: &str = "the member takes no more calls at once";

/// The life of a connection, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The member has not spoken yet. That its system takes connections says nothing.
    Greeting,
    Open,
    /// Finishes its calls, and takes no new ones.
    Draining,
    Closed,
}

/// What is known of a member, best first. Calls make it worse; only a check makes it better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Well,
    /// It has failed a call, or is back from an absence.
    Doubted,
    /// It keeps calls waiting. That is worse: a write that is refused can go elsewhere.
    Silent,
}

pub(crate) struct Link {
    state: Mutex<State>,
    /// The health has become worse.
    pub worsened: Notify,
    pub options: Arc<ConnectOptions>,
    pub clock: Clock,
    scheme: &'static str,
    authority: String,
}

impl Link {
    pub fn new(address: &Address<'_>, options: Arc<ConnectOptions>, clock: Clock) -> Link {
        let limits = evenkeel_http2::Limits {
            stream_window: WINDOW_BYTES as u32,
            ping_interval: options.ping_interval.filter(|_| !options.has(Mutant::NeverLeavesBlackHole)),
            ping_timeout: options.ping_timeout,
            ..Default::default()
        };
        Link {
            state: Mutex::new(State::new(evenkeel_http2::Connection::client(limits, clock.now()))),
            worsened: Notify::new(),
            options,
            clock,
            scheme: if address.has_tls { "https" } else { "http" },
            authority: address.authority().to_owned(),
        }
    }

    fn state(&self) -> Locked<'_> {
        Locked::new(&self.state)
    }

    /// None if it takes no calls.
    pub fn health(&self) -> Option<Health> {
        let state = self.state();
        (state.phase == Phase::Open).then_some(state.health)
    }

    pub fn set_health(&self, health: Health) {
        self.state().health = health;
    }

    /// The member is no better than this.
    pub fn doubt(&self, health: Health) {
        let mut state = self.state();
        if state.health < health {
            state.health = health;
            drop(state);
            self.worsened.notify_one();
        }
    }

    /// The same, for an answer that did not come.
    fn miss(&self, health: Health) {
        if !self.options.has(Mutant::NeverLeavesBlackHole) {
            self.doubt(health);
        }
    }

    /// Whether anybody waits here who could go elsewhere if the member were stuck.
    pub fn has_listeners(&self) -> bool {
        self.state().calls.values().any(|call| call.is_movable && call.end.is_none())
    }

    /// A check begins.
    pub fn forget_arrivals(&self) {
        self.state().calls.values_mut().for_each(|call| call.is_answered = false);
    }

    /// Ends the calls that can go on elsewhere. One whose answer is arriving stays: its size may be what kept the check waiting.
    pub fn evict(&self) {
        self.state().evict("the member fails its health check", &|call| !call.is_answered);
    }

    /// Takes no more calls, and closes after the last.
    pub fn retire(&self) {
        self.state().drain();
    }
}
