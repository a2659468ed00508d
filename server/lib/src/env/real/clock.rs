//! The production implementation of [`Clock`], which uses the system's clocks.
#![allow(clippy::disallowed_methods, reason = "this is where the real clocks are read")]

use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant, SystemTime};

use crate::env::Clock;

/// The system's clocks.
#[derive(Clone, Copy, Debug)]
pub struct RealClock {
    start: Instant,
}

impl RealClock {
    /// Its monotonic time starts now.
    pub fn new() -> RealClock {
        RealClock { start: Instant::now() }
    }
}

impl Default for RealClock {
    fn default() -> Self {
        RealClock::new()
    }
}

impl Clock for RealClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn wall(&self) -> Duration {
        // A clock that is set before 1970 reads as 1970.
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn yield_cpu(&self) {
        std::thread::yield_now();
    }

    fn blocked(&self, wait: &mut dyn FnMut()) {
        self.block_in_place(wait);
    }

    fn block_in_place(&self, wait: &mut dyn FnMut()) {
        let flavor = tokio::runtime::Handle::try_current().map(|runtime| runtime.runtime_flavor());
        match flavor {
            Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| {
                wait();
                // This thread may no longer be a worker, and only workers return their free memory when they are idle.
                evenkeel_allocator::give_back();
            }),
            _ => wait(),
        }
    }
}
