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

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

pub(crate) use driver::Driver;
pub use exchange::Sender;
pub(crate) use exchange::{Attempt, Exchange, Shape};
use state::{Locked, State};
use tokio::sync::Notify;

use crate::address::Address;
use crate::balancer::lanes::Pool;
use crate::options::ConnectOptions;
use crate::time::Clock;
use crate::{locked, mutant};

/// The flow-control window of a stream: how much a member may send before the caller reads.
const WINDOW_BYTES: usize = 1 << 20;
/// The windows of a stream and of a unary call in a lane. A proxy must set this much aside for each call.
pub(crate) const LANE_WINDOW_BYTES: (usize, usize) = (4 << 10, 16 << 10);
/// The size of the flag and the length that precede a gRPC message.
pub(crate) const PREFIX_BYTES: usize = 5;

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
    pub url: String,
    /// A main connection has a pool of connections for lanes, each of which refers back to it.
    pub pool: Mutex<Pool>,
    main: Option<Weak<Link>>,
    scheme: &'static str,
    authority: String,
}

impl Link {
    pub fn new(
        url: &str,
        address: &Address<'_>,
        options: Arc<ConnectOptions>,
        clock: Clock,
        main: Option<&Arc<Link>>,
    ) -> Link {
        let ping_interval = options.ping_interval;
        mutant!(options, NeverLeavesBlackHole, when ping_interval.is_some() => let ping_interval = None);
        let limits = evenkeel_http2::Limits {
            stream_window: main.map_or(WINDOW_BYTES, |_| LANE_WINDOW_BYTES.0) as u32,
            ping_interval,
            ping_timeout: options.ping_timeout,
            ..Default::default()
        };
        Link {
            state: Mutex::new(State::new(evenkeel_http2::Connection::client(limits, clock.now()))),
            worsened: Notify::new(),
            options,
            clock,
            url: url.to_owned(),
            pool: Mutex::default(),
            main: main.map(Arc::downgrade),
            scheme: if address.has_tls { "https" } else { "http" },
            authority: address.authority().to_owned(),
        }
    }

    fn state(&self) -> Locked<'_> {
        Locked::new(&self.state)
    }

    pub fn pooled(&self) -> Vec<Arc<Link>> {
        locked(&self.pool).links()
    }

    fn uses_gzip(&self) -> bool {
        self.options.gzip && self.main.is_none()
    }

    /// Whether a call that began by this time is an unfinished unary call, or has data that its caller is not reading.
    pub fn has_backlog(&self, began_by: Duration) -> bool {
        let state = self.state();
        let mut old = state.calls.values().filter(|call| call.began <= began_by && call.end.is_none());
        old.any(|call| call.is_unary || call.caller.is_none() && LANE_WINDOW_BYTES.0 / 2 <= call.data.len())
    }

    pub fn streams_max(&self) -> usize {
        self.state().core.peer_streams_max()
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
        if let Some(main) = self.main.as_ref().and_then(Weak::upgrade) {
            main.doubt(health);
        }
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
        self.pooled().iter().any(|link| link.has_listeners())
            || self.state().calls.values().any(|call| call.is_movable && call.end.is_none())
    }

    /// Resets the record of which calls have received data. Called at the start of a health check.
    pub fn forget_arrivals(&self) {
        self.pooled().iter().for_each(|link| link.forget_arrivals());
        self.state().calls.values_mut().for_each(|call| call.is_answered = false);
    }

    /// Ends the calls that can continue on another member. A call that is receiving data stays, because its large
    /// response may be what delayed the health check.
    pub fn evict(&self) {
        self.pooled().iter().for_each(|link| link.evict());
        self.state().evict("the member fails its health check", &|call| !call.is_answered);
    }

    /// Stops accepting calls, and closes the connection after the last call has ended.
    pub fn retire(&self) {
        self.state().drain();
    }
}
