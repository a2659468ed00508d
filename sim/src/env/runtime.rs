//! The deterministic runtime of one run.
//!
//! A run gets a thread of its own: the random state of the standard library's maps belongs to the thread, and the
//! runtime can seed it only where nothing has used it yet. [`SALT`](crate::os::fork::SALT) in the environment changes it once
//! more: nothing that happens may depend on the order of such a map, and `check-determinism` makes sure.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use madsim::Config;
use madsim::runtime::{Handle, NodeHandle, Runtime};

use super::timer::SimTime;

/// Stack of the run's thread.
const STACK_BYTES: usize = 64 << 20;

/// How often the list of finished tasks is swept; the runtime never does it by itself.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// What the runtime must know.
#[derive(Clone, Debug)]
pub struct RuntimeOptions {
    /// The seed of everything that is not a labelled decision: the order of ready tasks, and libraries' randomness.
    pub seed: u64,
    /// A run that is longer panics.
    pub limit: Duration,
}

/// Runs `world` to its end, on a fresh thread.
///
/// # Panics
/// With the panic of any task, and when the run is longer than the limit or can never go on.
pub fn run<T, F, Fut>(options: RuntimeOptions, world: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = T> + 'static,
{
    run_salted(options, crate::os::fork::salt(), world)
}

/// As [`run`], with another order of the standard library's maps than this process was given.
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
    #[expect(clippy::disallowed_methods, reason = "the one thread of the run, while this one waits for it")]
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(body).expect("one thread can be started");
    match thread.join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Gives the maps that this thread makes from now on another order than `seed` alone does.
#[expect(clippy::disallowed_types, reason = "it is the default hasher that is to be changed")]
fn salt_maps(seed: u64, salt: u16) {
    // The first runtime of a thread seeds its maps.
    drop(Runtime::with_seed_and_config(seed, Config::default()));
    // tokio takes the seed of its own random generator, by which waiters of a channel are chosen, from a hasher made when
    // the generator is asked for first. It may not be another one for another salt: so it is asked for now.
    let (_sender, mut receiver) = tokio::sync::watch::channel(());
    let mut change = std::pin::pin!(receiver.changed());
    let _ = change.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
    // Each map's keys are those of the map before, and one.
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
    let (time, handle) = (SimTime::current(), Handle::current());
    loop {
        time.sleep(SWEEP_EVERY).await;
        handle.metrics().num_tasks();
    }
}
