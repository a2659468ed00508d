//! Installs the allocator. These symbols affect a whole program, so only the binary may define them.
#![allow(unsafe_code, reason = "replaces a function of the C library")]

use std::ffi::{c_int, c_void};

#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

/// Overrides the C library's `madvise`, which mimalloc uses to return pages. The kernel rejects that call for locked
/// pages, so with `--memory-mlock` memory would never be returned. This version unlocks such pages for the call, which
/// discards their contents anyway.
///
/// # Safety
///
/// The requirements are those of the function that it replaces.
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
