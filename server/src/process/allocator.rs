//! When [the allocator](evenkeel_allocator) gives memory back to the system.
//!
//! mimalloc looks for free pages while it allocates, so a member that falls idle after a burst would keep them all. And only the
//! thread that has a page can learn that others have freed what lay in it. So each thread of the runtime looks now and then before it
//! goes to sleep, and one of them has all that is free by then given back. Threads that sleep through a round are woken for it.
#![allow(unsafe_code, reason = "the allocator's library has no safe call for this")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

/// Seldom enough that a busy member hardly ever has a page cleared again that it has just given back.
const INTERVAL: Duration = Duration::from_secs(5);
/// Between two attempts to wake the threads that have not looked yet, and how many attempts a round has.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
const WAKE_ATTEMPTS: usize = 4;
/// A task that wakes a thread keeps it for so long, so that the next such task has to wake another one.
const WAKE_HOLD: Duration = Duration::from_millis(1);

/// Free pages that nobody has taken again for so many milliseconds go back. With mimalloc's own second, the buffers of a
/// burst of writes add a third to a small member's memory; with 0 the kernel would clear pages all day.
const PURGE_DELAY_MILLIS: std::ffi::c_long = 100;
/// Its number among mimalloc's options, which the library does not name.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

static ROUND: AtomicU64 = AtomicU64::new(0);
/// How many threads have looked in this round.
static HAVE_LOOKED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The last round in which this thread has looked.
    static LOOKED: Cell<u64> = const { Cell::new(0) };
}

/// `MIMALLOC_PURGE_DELAY` in the environment goes first.
pub fn give_back_soon() {
    // SAFETY: an option is a number that is read when pages are freed; any is legal at any time.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MILLIS) }
}

/// For a thread that has nothing to do.
pub fn collect_if_due() {
    let round = ROUND.load(Ordering::Relaxed);
    if LOOKED.replace(round) != round {
        HAVE_LOOKED.fetch_add(1, Ordering::Relaxed);
        evenkeel_allocator::give_back();
        // SAFETY: it takes no pointer, and may be called by any thread at any time.
        unsafe { libmimalloc_sys::mi_collect(true) }
    }
}

/// Begins round after round for a runtime of so many threads.
pub async fn keep_collecting(threads: usize) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        HAVE_LOOKED.store(0, Ordering::Relaxed);
        ROUND.fetch_add(1, Ordering::Relaxed);
        let some_sleep = move || HAVE_LOOKED.load(Ordering::Relaxed) < threads;
        // The threads of a busy member look by themselves, and are not held.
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

/// Takes the place of the C library's `madvise`, with which mimalloc gives pages back. The kernel rejects that for locked pages, so
/// with `--memory-mlock` memory would never return. Such pages are unlocked for the call, which discards their content anyway.
///
/// # Safety
///
/// The same as for the function that it replaces.
#[unsafe(no_mangle)]
unsafe extern "C" fn madvise(address: *mut c_void, len: usize, advice: c_int) -> c_int {
    // SAFETY: the caller vouches for the range and the advice. Locking changes no content.
    unsafe {
        let advise = || libc::syscall(libc::SYS_madvise, address, len, advice) as c_int;
        let result = advise();
        if result == 0 || advice != libc::MADV_DONTNEED || libc::munlock(address, len) != 0 {
            return result;
        }
        let result = advise();
        if result == 0 {
            libc::syscall(libc::SYS_mlock2, address, len, libc::MLOCK_ONFAULT);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_option_is_the_one_that_is_meant() {
        // SAFETY: it reads a number.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(super::PURGE_DELAY) }, 1_000, "mimalloc's own delay");
    }
}
