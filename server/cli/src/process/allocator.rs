//! Makes [the allocator](evenkeel_allocator) return free memory to the operating system periodically.
//!
//! mimalloc releases free pages only while it allocates, so a member that becomes idle after a burst would keep them
//! all. In addition, only the thread that owns a page can notice that other threads have freed its contents. Each
//! runtime thread therefore collects once per round before it parks, which returns all pages that are free by then.
//! Threads that would sleep through a round are woken up.
#![allow(unsafe_code, reason = "the allocator's library has no safe call for this")]
#![allow(clippy::disallowed_methods, reason = "holds worker threads briefly, so that each of them collects")]

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The length of a round. It is long enough that a busy member rarely makes the kernel zero a page that it has just
/// returned.
const INTERVAL: Duration = Duration::from_secs(5);
/// The interval between attempts to wake the threads that have not collected yet, and the number of attempts per round.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
const WAKE_ATTEMPTS: usize = 4;
/// A wake-up task blocks its thread for this long, so that the next such task has to wake another thread.
const WAKE_HOLD: Duration = Duration::from_millis(1);

/// Free pages that have not been reused for this many milliseconds are returned. With mimalloc's default of one second,
/// the buffers of a write burst add a third to a small member's memory. With 0, the kernel would zero pages constantly.
const PURGE_DELAY_MILLIS: std::ffi::c_long = 100;
/// The delay for a member with at least [`LARGE_BYTES`] of resident memory. The buffers are a small part of that, and faulting
/// their pages in again would take 6% of the CPU time under Kubernetes' traffic.
const LONG_PURGE_DELAY_MILLIS: std::ffi::c_long = 2_000;
const LARGE_BYTES: u64 = 128 << 20;
/// The long delay applies only while the memory limit is at least this many times the resident memory.
const HEADROOM_FACTOR: u64 = 8;
/// The smallest free range that is returned. By default, mimalloc keeps ranges below 2 MiB so as not to split huge
/// pages, but a member disables those.
const PURGE_KIB_MIN: std::ffi::c_long = 4;

static ROUND: AtomicU64 = AtomicU64::new(0);
/// The number of threads that have collected in this round.
static COLLECTED_THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The last round in which this thread collected.
    static LAST_COLLECTED_ROUND: Cell<u64> = const { Cell::new(0) };
}

/// Makes mimalloc return free pages sooner than it does by default. Its environment variables, such as
/// `MIMALLOC_PURGE_DELAY`, take precedence.
pub fn configure_purging() {
    for (option, value) in [
        (libmimalloc_sys::mi_option_purge_delay, PURGE_DELAY_MILLIS),
        // By default, arenas wait four times as long.
        (libmimalloc_sys::mi_option_arena_purge_mult, 1),
        (libmimalloc_sys::mi_option_arena_purge_min_size, PURGE_KIB_MIN),
    ] {
        // SAFETY: these options are numbers that are read when pages are freed, and they may change at any time.
        unsafe { libmimalloc_sys::mi_option_set_default(option, value) }
    }
}

/// Adapts the delay of [`configure_purging`] to the member's size at each interval.
pub async fn adapt_purge_delay() {
    let limit_bytes = super::memory_limit().unwrap_or(u64::MAX);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let delay = purge_delay_millis(resident_bytes().unwrap_or(0), limit_bytes);
        // SAFETY: as in `configure_purging`.
        unsafe { libmimalloc_sys::mi_option_set_default(libmimalloc_sys::mi_option_purge_delay, delay) }
    }
}

fn purge_delay_millis(resident_bytes: u64, limit_bytes: u64) -> std::ffi::c_long {
    match (LARGE_BYTES..=limit_bytes / HEADROOM_FACTOR).contains(&resident_bytes) {
        true => LONG_PURGE_DELAY_MILLIS,
        false => PURGE_DELAY_MILLIS,
    }
}

fn resident_bytes() -> Option<u64> {
    super::bytes_in("/proc/self/status", "VmRSS:")
}

/// Collects this thread's free memory, at most once per round. Called when the thread is about to park.
pub fn collect_if_due() {
    let round = ROUND.load(Ordering::Relaxed);
    if LAST_COLLECTED_ROUND.replace(round) != round {
        COLLECTED_THREADS.fetch_add(1, Ordering::Relaxed);
        evenkeel_allocator::give_back();
        // SAFETY: it takes no pointer, and may be called by any thread at any time.
        unsafe { libmimalloc_sys::mi_collect(true) }
    }
}

/// Starts a new round at each interval, for a runtime with this many worker threads.
pub async fn keep_collecting(threads: usize) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        COLLECTED_THREADS.store(0, Ordering::Relaxed);
        ROUND.fetch_add(1, Ordering::Relaxed);
        let some_sleep = move || COLLECTED_THREADS.load(Ordering::Relaxed) < threads;
        // The threads of a busy member collect on their own, so they are never blocked here.
        for _ in 0..WAKE_ATTEMPTS {
            tokio::time::sleep(WAKE_INTERVAL).await;
            for _ in (0..threads).take_while(|_| some_sleep()) {
                tokio::spawn(async move {
                    collect_if_due();
                    if some_sleep() {
                        std::thread::sleep(WAKE_HOLD);
                    }
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_member_far_from_its_limit_keeps_free_pages_longer() {
        let delay = |(resident, limit): (u64, u64)| purge_delay_millis(resident << 20, limit << 20);
        assert_eq!([(127, 8_192), (128, 512), (256, 2_048), (257, 2_048)].map(delay), [100, 100, 2_000, 100]);
        assert!((1 << 20..1 << 30).contains(&resident_bytes().unwrap()));
    }
}
