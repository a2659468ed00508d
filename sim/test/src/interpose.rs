//! Replaces the functions of the C library through which time, randomness and the network reach a program.
//!
//! The replacements take effect only on the thread that runs the instances, and forward every other call. Tokio and the
//! libraries above it therefore run unmodified:
//!
//! - `clock_gettime` returns simulated time, and `getrandom` returns bytes that the seed determines.
//! - `connect` to a member turns the socket into one end of a socket pair, whose other end the simulator gets. Such a
//!   pair delivers data synchronously, so the order of events does not depend on the kernel's timing.
//! - `epoll_wait` never blocks. Where it would, the instance is idle, and the timeout reveals its next timer.
//! - `pthread_create`, and `connect` to any other address, are reported, because they would make runs differ.
#![allow(unsafe_code, reason = "defines functions of the C library")]

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::task::Waker;
use std::time::Duration;

/// The wall-clock time at which every run starts: 2026-01-01.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The monotonic time at which every run starts. It is not zero, because programs subtract from instants.
const BOOT: Duration = Duration::from_secs(30 * 24 * 3600);
/// An instance that polls this many times in one turn without becoming idle is given a millisecond of simulated time.
const BUSY_POLLS_MAX: u32 = 10_000;

thread_local! {
    /// The simulated time, on the thread that runs the instances.
    pub static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The state of the random number generator.
    pub static RANDOM: Cell<u64> = const { Cell::new(0) };
    pub static EFFECTS: RefCell<Effects> = RefCell::default();
}

/// What the current instance has done through the C library.
#[derive(Default)]
pub struct Effects {
    /// The IP addresses and ports of the members.
    pub members: Vec<std::net::SocketAddrV4>,
    /// The new connections, each with the number of its member.
    pub connections: Vec<(u8, UnixStream)>,
    /// Set when the instance is idle, to the time until its next timer if it has one.
    pub idle: Option<Option<Duration>>,
    /// The task to wake when the instance is idle.
    pub driver: Option<Waker>,
    pub polls: u32,
    /// The first thing that it did that cannot be simulated.
    pub escape: Option<String>,
}

fn is_simulated() -> bool {
    NOW.get().is_some()
}

fn escape(what: String) {
    EFFECTS.with_borrow_mut(|effects| _ = effects.escape.get_or_insert(what));
}

/// Defines a function of the C library. Inside its body, `real` calls the original with the same arguments.
macro_rules! interpose {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty = |$real:ident| $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            static ORIGINAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
            // SAFETY: the symbol is the C library's function of this name and signature, and the caller upholds its
            // contract for the arguments.
            let $real = || unsafe {
                if ORIGINAL.load(Ordering::Relaxed).is_null() {
                    let name = concat!(stringify!($name), "\0");
                    ORIGINAL.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Ordering::Relaxed);
                }
                let original: unsafe extern "C" fn($($type),*) -> $result = std::mem::transmute(ORIGINAL.load(Ordering::Relaxed));
                original($($argument),*)
            };
            $body
        }
    )*};
}

interpose! {
    fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int = |real| {
        let Some(now) = NOW.get() else { return real() };
        let now = now + if matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) { EPOCH } else { BOOT };
        // SAFETY: the caller passes a pointer to a `timespec`.
        unsafe { time.write(libc::timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() }) };
        0
    }

    fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize = |real| {
        if !is_simulated() {
            return real();
        }
        for index in 0..length {
            // SplitMix64.
            RANDOM.set(RANDOM.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
            let mixed = (RANDOM.get() ^ (RANDOM.get() >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            // SAFETY: the caller passes a buffer of `length` bytes.
            unsafe { buffer.add(index).write((mixed >> 56) as u8) };
        }
        length as isize
    }

    // Version 0.2 of the crate `getrandom`, and so `rand` 0.8, makes the system call itself. On x86-64 and AArch64, the
    // arguments of this variadic function are passed like fixed ones.
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long = |real| {
        // SAFETY: these are the arguments of that system call.
        if number == libc::SYS_getrandom && is_simulated() { unsafe { getrandom(a as *mut u8, b, 0) as c_long } } else { real() }
    }

    fn epoll_wait(epoll: c_int, events: *mut libc::epoll_event, capacity: c_int, timeout_ms: c_int) -> c_int = |real| {
        if !is_simulated() {
            return real();
        }
        // SAFETY: only the timeout differs from the caller's arguments.
        let count = unsafe { libc::epoll_pwait(epoll, events, capacity, 0, std::ptr::null()) };
        let driver = EFFECTS.with_borrow_mut(|effects| {
            effects.polls += 1;
            effects.idle = match u64::try_from(timeout_ms) {
                _ if BUSY_POLLS_MAX < effects.polls => Some(Some(Duration::from_millis(1))),
                _ if count != 0 || timeout_ms == 0 => return None,
                timeout => Some(timeout.ok().map(Duration::from_millis)),
            };
            effects.driver.take()
        });
        driver.into_iter().for_each(Waker::wake);
        count
    }

    fn connect(socket: c_int, address: *const libc::sockaddr, length: libc::socklen_t) -> c_int = |real| {
        if !is_simulated() {
            return real();
        }
        // SAFETY: the caller passes an address, which is a `sockaddr_in` if its family says so.
        let target = unsafe {
            (c_int::from((*address).sa_family) == libc::AF_INET).then(|| address.cast::<libc::sockaddr_in>().read_unaligned())
        };
        let target = target.map(|it| std::net::SocketAddrV4::new(Ipv4Addr::from(u32::from_be(it.sin_addr.s_addr)), u16::from_be(it.sin_port)));
        let member = EFFECTS.with_borrow(|effects| effects.members.iter().position(|it| Some(*it) == target));
        let Some(member) = member else {
            let target = target.map_or("a real socket".to_owned(), |it| format!("the real address {it}"));
            escape(format!("connects to {target}, but only the members in `Instance::endpoints` are simulated"));
            // SAFETY: the pointer is to this thread's `errno`.
            unsafe { *libc::__errno_location() = libc::ECONNREFUSED };
            return -1;
        };
        let Ok((ours, theirs)) = UnixStream::pair() else { return -1 };
        // SAFETY: both descriptors are open. The caller's now refers to the new socket.
        if ours.set_nonblocking(true).and(theirs.set_nonblocking(true)).is_err()
            || unsafe { libc::dup3(theirs.as_raw_fd(), socket, libc::O_CLOEXEC) } < 0
        {
            return -1;
        }
        EFFECTS.with_borrow_mut(|effects| effects.connections.push((member as u8 + 1, ours)));
        0
    }

    // A socket pair has no TCP options.
    fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const c_void, length: libc::socklen_t) -> c_int = |real| {
        if is_simulated() && level == libc::IPPROTO_TCP { 0 } else { real() }
    }

    fn pthread_create(thread: *mut c_void, attributes: *const c_void, start: *const c_void, argument: *mut c_void) -> c_int = |real| {
        if is_simulated() {
            escape("starts a thread, which cannot be simulated; `spawn_blocking`, `tokio::fs` and host name lookups do that too".to_owned());
        }
        real()
    }
}
