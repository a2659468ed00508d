//! Waiting for a lock without keeping other tasks from their thread.

use std::sync::{LockResult, TryLockError, TryLockResult};

use super::Clock;

/// Looks at a lock before somebody waits for it: longer than most entries take to apply.
const SPINS: usize = 1_000;
/// Then its core is given away so often, for who holds the lock may be without one.
const YIELDS: usize = 100;

/// Takes a lock which an entry that takes long may hold for seconds. Whoever waits that long must not keep the
/// driver, which sends heartbeats, from a thread. But a thread of its own is the last resort: threads that come and go leave
/// memory behind in the allocator.
pub fn taken<G>(clock: &dyn Clock, look: impl Fn() -> TryLockResult<G>, wait: impl Fn() -> LockResult<G>) -> G {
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
    guard.expect("it was waited for")
}
