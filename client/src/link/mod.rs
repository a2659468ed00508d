//! One HTTP/2 connection to one member.
//!
//! Callers write their frames directly into the HTTP/2 state machine, under a lock ([`exchange`]). One task performs
//! the socket I/O and owns the only timer ([`driver`]). Both share the [`state`]. A call therefore needs no task,
//! channel or timer of its own, and all requests since the last write are batched into the next one.
//!
//! This layer does not retry and knows nothing about other members.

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
use crate::mutant;
use crate::options::ConnectOptions;
use crate::time::Clock;

/// The flow-control window of a stream: how much a member may send before the caller reads.
const WINDOW_BYTES: usize = 1 << 20;

/// The error message for a connection at its limit of concurrent streams. It does not indicate an unhealthy member.
pub(crate) const BUSY: &str = "the member takes no more calls at once";

/// The phases of a connection, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The member has not sent its HTTP/2 settings yet. An accepted TCP connection does not show that the process
    /// works.
    Handshake,
    Open,
    /// The connection completes its calls in flight and accepts no new ones.
    Draining,
    Closed,
}

/// The known health of a member, best first. Failed or slow calls lower it, and only the health check loop raises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Healthy,
    /// A call to the member has failed, or the member has just reconnected.
    Suspect,
    /// The member leaves calls waiting. This is worse than failing them, because a rejected write can be retried
    /// elsewhere.
    Unresponsive,
}

pub(crate) struct Link {
    state: Mutex<State>,
    /// Notified when the health becomes worse.
    pub worsened: Notify,
    pub options: Arc<ConnectOptions>,
    pub clock: Clock,
    scheme: &'static str,
    authority: String,
}

impl Link {
    pub fn new(address: &Address<'_>, options: Arc<ConnectOptions>, clock: Clock) -> Link {
        let ping_interval = options.ping_interval;
        mutant!(options, NeverLeavesBlackHole, when ping_interval.is_some() => let ping_interval = None);
        let limits = evenkeel_http2::Limits {
            stream_window: WINDOW_BYTES as u32,
            ping_interval,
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

    /// Returns the member's health, or `None` if the connection does not accept calls.
    pub fn health(&self) -> Option<Health> {
        let state = self.state();
        (state.phase == Phase::Open).then_some(state.health)
    }

    pub fn set_health(&self, health: Health) {
        self.state().health = health;
    }

    /// Lowers the member's health to `health`, unless it is already that bad or worse.
    pub fn doubt(&self, health: Health) {
        let mut state = self.state();
        if state.health < health {
            state.health = health;
            drop(state);
            self.worsened.notify_one();
        }
    }

    /// Like `doubt`, for a response that did not arrive.
    fn miss(&self, health: Health) {
        mutant!(self.options, NeverLeavesBlackHole => return);
        self.doubt(health);
    }

    /// Returns whether any open call could move to another member if this one were stuck.
    pub fn has_listeners(&self) -> bool {
        self.state().calls.values().any(|call| call.is_movable && call.end.is_none())
    }

    /// Resets the record of which calls have received data. Called at the start of a health check.
    pub fn forget_arrivals(&self) {
        self.state().calls.values_mut().for_each(|call| call.is_answered = false);
    }

    /// Ends the calls that can continue on another member. A call that is receiving data stays, because its large
    /// response may be what delayed the health check.
    pub fn evict(&self) {
        self.state().evict("the member fails its health check", &|call| !call.is_answered);
    }

    /// Stops accepting calls, and closes the connection after the last call has ended.
    pub fn retire(&self) {
        self.state().drain();
    }
}
