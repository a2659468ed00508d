//! The world a member lives in: one seam per effect, handed to [`crate::serve`].
//!
//! `main` fills it with real files, sockets and clocks; the simulator with its own. Tasks and timers
//! switch by Cargo (the name `tokio`), so they are not here.
//!
//! Begin with [`Context`], which every part has: the seams, the [`metrics`], and the [`life`] of the process.
//!
//! Imports no other folder but `config`.

pub mod address;
pub mod budget;
pub mod bulky;
#[cfg(not(madsim))]
pub mod clock;
mod context;
pub mod damage;
mod event;
#[cfg(not(madsim))]
pub mod files;
pub mod life;
pub mod lock;
pub mod metrics;
mod network;
pub mod pace;
#[cfg(not(madsim))]
pub mod patient_disk;
pub mod points;
pub mod pulse;
pub mod queue;
pub(crate) mod random;
pub mod secrets;
pub mod seldom;
pub mod space;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_storage::Disk;

pub use context::{Context, Ids};
pub use event::{Event, Nobody, Observer};
pub use network::{Accepted, Inbound, MessageKind, Network, Peer, QUERY_TIMEOUT};
pub(crate) use points::point;

/// Everything a member may touch outside its own memory.
#[derive(Clone)]
pub struct Env {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// The way to the other members.
    pub network: Arc<dyn Network>,
    /// Its clocks.
    pub clock: Arc<dyn Clock>,
    /// Where its randomness starts.
    pub seed: u64,
    /// What must not be guessed.
    pub secrets: Arc<dyn secrets::Secrets>,
    /// Who watches. [`Nobody`] in production.
    pub observer: Arc<dyn Observer>,
}

/// A member's clocks. Both may run too fast or too slow in simulation, and the wall clock may jump.
pub trait Clock: Send + Sync {
    /// Time since an arbitrary start. Never goes back.
    fn monotonic(&self) -> Duration;
    /// Time since 1970. May jump.
    fn wall(&self) -> Duration;
    /// Resolves after `duration` of this member's monotonic time.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
    /// Calls `wait`, which blocks this thread until another one is done with something. In production, tasks that were
    /// to run on this thread run on another one meanwhile; in simulation there is no other one to wait for.
    fn block_in_place(&self, wait: &mut dyn FnMut()) {
        wait();
    }
}

/// What `work` comes to. If it may take long, other tasks do not wait for this thread meanwhile: see [`Clock::block_in_place`].
pub fn block_in_place<A>(clock: &dyn Clock, takes_long: bool, work: impl FnOnce() -> A) -> A {
    if !takes_long {
        return work();
    }
    let (mut work, mut done) = (Some(work), None);
    clock.block_in_place(&mut || done = work.take().map(|work| work()));
    done.expect("it was called")
}
