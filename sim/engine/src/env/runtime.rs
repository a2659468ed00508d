//! The deterministic runtime of one run.
//!
//! Each run has its own thread, because the standard library's hash maps take their random state from the thread, and
//! the runtime can seed that state only before its first use. The environment variable [`SALT`](evenkeel_sim_base::os::fork::SALT)
//! changes the state further. A run must not depend on the iteration order of a hash map, which `check-determinism`
//! verifies.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use madsim::Config;
use madsim::runtime::{Handle, NodeHandle, Runtime};

use super::timer::SimTime;

/// The stack size of the run's thread.
const STACK_BYTES: usize = 64 << 20;

/// The interval at which finished tasks are removed from the runtime's list. The runtime does not do this
/// automatically.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// The settings of the runtime.
#[derive(Clone, Debug)]
pub struct RuntimeOptions {
    /// The seed of everything that is not a labelled decision: the order of ready tasks, and libraries' randomness.
    pub seed: u64,
    /// The limit on simulated time. A run that exceeds it panics.
    pub limit: Duration,
}

/// Runs `world` to completion on a new thread.
///
/// # Panics
/// Panics if any task panics, if the run exceeds the time limit, or if it deadlocks.
pub fn run<T, F, Fut>(options: RuntimeOptions, world: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = T> + 'static,
{
    run_salted(options, evenkeel_sim_base::os::fork::salt(), world)
}

/// Like [`run`], but `salt` replaces this process's salt, which changes the iteration order of hash maps.
pub fn run_salted<T, F, Fut>(options: RuntimeOptions, salt: u16, world: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = T> + 'static,
{
    let body = move || {
        evenkeel_allocator::recycle();
        salt_maps(options.seed, salt);
        let mut runtime = Runtime::with_seed_and_config(options.seed, Config::default());
        runtime.set_time_limit(options.limit);
        runtime.block_on(async move {
            tokio::spawn(sweep());
            world().await
        })
    };
    // `scripts/trained-sim` builds without atomic instructions, so this thread must do nothing but wait for the other.
    #[expect(clippy::disallowed_methods, reason = "the one thread of the run, while this one waits for it")]
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(body).expect("one thread can be started");
    match thread.join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Changes the iteration order of the hash maps that this thread creates from now on.
#[expect(clippy::disallowed_types, reason = "it is the default hasher that is to be changed")]
fn salt_maps(seed: u64, salt: u16) {
    // The first runtime that a thread creates seeds the thread's hash maps.
    drop(Runtime::with_seed_and_config(seed, Config::default()));
    // tokio chooses among a channel's waiters with its own RNG, which it seeds from a new hasher on first use. That
    // seed must not depend on the salt, so use the RNG before applying the salt.
    let (_sender, mut receiver) = tokio::sync::watch::channel(());
    let mut change = std::pin::pin!(receiver.changed());
    let _ = change.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
    // Each new `RandomState` increments the thread's hash key by one.
    for _ in 0..salt {
        let _ = std::hash::RandomState::new();
    }
}

/// Creates the node `name` with the address `10.0.0.number`.
pub fn create_node(name: &str, number: u8) -> NodeHandle {
    Handle::current().create_node().name(name).ip(node_ip(number)).build()
}

/// The address of node `number`.
pub fn node_ip(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))
}

async fn sweep() {
    let time = SimTime::current();
    let handle = Handle::current();
    loop {
        time.sleep(SWEEP_EVERY).await;
        handle.metrics().num_tasks();
    }
}
