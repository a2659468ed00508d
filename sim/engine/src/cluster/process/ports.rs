//! Allocates loopback ports that members keep across restarts.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};

/// These ports lie below the kernel's ephemeral range, so an outgoing connection cannot take one while its member is
/// down.
const PORTS: Range<u16> = 20_000..32_000;

/// Returns a free port, and reserves it against other runs for as long as this process lives. The reservation is a UDP
/// socket with the same number, because the TCP port is unbound whenever its member is down.
///
/// # Panics
/// Panics if no port in the range is free.
pub fn free() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let width = PORTS.end - PORTS.start;
    let start = (std::process::id().wrapping_mul(97) % u32::from(width)) as u16;
    let mut tried = PORTS.map(|_| PORTS.start + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % width);
    let reserve = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).and(UdpSocket::bind(("127.0.0.1", *port)));
    tried.find(|port| reserve(port).map(std::mem::forget).is_ok()).expect("a port is free")
}
