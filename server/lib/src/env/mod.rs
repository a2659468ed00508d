//! A member's environment: one trait for each kind of I/O, passed to [`crate::serve`].
//!
//! `main` provides real files, sockets and clocks, and the simulator provides simulated ones. Tasks and timers have no
//! trait here, because Cargo selects their implementation (the dependency named `tokio`).
//!
//! This module contains the traits, their production implementations in `real`, and the few types that a caller of
//! [`crate::serve`] handles: a network's [`queue`], peer URLs ([`address`]), [`Ids`] and the [`task_probe`].

pub mod address;
mod event;
mod network;
mod old_paths;
pub mod queue;
#[cfg(not(madsim))]
pub mod real;
pub mod secrets;
pub mod task_probe;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_storage::Disk;

pub use evenkeel_history::Ids;
#[doc(hidden)]
pub use event::Nobody;
pub use event::{Event, InjectedFault, NoopObserver, Observer, Occasion, StateView};
pub use network::{Accepted, Inbound, MessageKind, Network, Peer, QUERY_TIMEOUT};
pub use old_paths::*;

/// Everything that a member can access outside its own memory.
#[derive(Clone)]
pub struct Env {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// The network to the other members.
    pub network: Arc<dyn Network>,
    /// Its clocks.
    pub clock: Arc<dyn Clock>,
    /// The seed of its pseudo-random number generators.
    pub seed: u64,
    /// Cryptographic randomness, password hashing and token signatures.
    pub secrets: Arc<dyn secrets::Secrets>,
    /// The observer of its events. [`NoopObserver`] in production.
    pub observer: Arc<dyn Observer>,
}

/// A member's clocks. Both may run too fast or too slow in simulation, and the wall clock may jump.
pub trait Clock: Send + Sync {
    /// Time since an arbitrary start. It never goes backwards.
    fn monotonic(&self) -> Duration;
    /// Time since the Unix epoch. It may jump.
    fn wall(&self) -> Duration;
    /// Resolves after `duration` of this member's monotonic time.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
    /// Calls `wait`, which may block this thread. In production, the thread's other tasks move to another thread in the
    /// meantime. The simulator has only one thread, so it just calls `wait`.
    fn block_in_place(&self, wait: &mut dyn FnMut()) {
        self.blocked(wait);
    }
    /// Lets other threads that wait for this CPU run first.
    fn yield_cpu(&self) {}
    /// The name under which a clock written for release 0.1 implements [`Clock::block_in_place`].
    #[doc(hidden)]
    fn blocked(&self, wait: &mut dyn FnMut()) {
        wait();
    }
}

/// Runs `work` and returns its result. If `takes_long` is set, other tasks do not wait for this thread in the meantime;
/// see [`Clock::block_in_place`].
pub fn block_in_place<A>(clock: &dyn Clock, takes_long: bool, work: impl FnOnce() -> A) -> A {
    if !takes_long {
        return work();
    }
    let mut work = Some(work);
    let mut done = None;
    clock.block_in_place(&mut || done = work.take().map(|work| work()));
    done.expect("the closure was called")
}
