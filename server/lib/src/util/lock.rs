//! Acquires a blocking lock without starving other tasks of their worker thread.

use std::sync::{LockResult, TryLockError, TryLockResult};

use crate::env::Clock;

/// The number of times to spin on the lock. That takes longer than applying most entries.
const SPINS: usize = 1_000;
/// The number of times to yield the CPU after spinning, in case the lock holder is waiting for one.
const YIELDS: usize = 100;

/// Acquires a lock that may be held for seconds while a slow entry is applied. Such a long wait must not take a thread
/// away from the Raft driver, which sends heartbeats. `block_in_place` is only the last resort, however, because
/// short-lived threads leave memory behind in the allocator.
pub fn acquire<G>(clock: &dyn Clock, look: impl Fn() -> TryLockResult<G>, wait: impl Fn() -> LockResult<G>) -> G {
    for turn in 0..SPINS + YIELDS {
        match look() {
            Ok(guard) => return guard,
            Err(TryLockError::WouldBlock) if turn < SPINS => std::hint::spin_loop(),
            Err(TryLockError::WouldBlock) => std::thread::yield_now(),
            Err(TryLockError::Poisoned(_)) => break,
        }
    }
    let mut guard = None;
    clock.block_in_place(&mut || guard = Some(wait().expect("not poisoned")));
    guard.expect("the closure has acquired the lock")
}
