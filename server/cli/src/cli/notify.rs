//! The notification protocol of the service manager (systemd): see sd_notify(3) and sd_watchdog_enabled(3).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// A socket for notifying the service manager.
pub struct Manager {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl Manager {
    /// Creates a socket for sending to `path`, the value of `NOTIFY_SOCKET`.
    pub fn at(path: &OsStr) -> io::Result<Manager> {
        let address = match path.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            _ => SocketAddr::from_pathname(path)?,
        };
        let socket = UnixDatagram::unbound()?;
        // A service manager that does not read must not block this process.
        socket.set_nonblocking(true)?;
        Ok(Manager { socket, address })
    }

    /// Sends one or more `NAME=value` lines.
    pub fn send(&self, lines: &str) -> io::Result<()> {
        self.socket.send_to_addr(lines.as_bytes(), &self.address).map(|_| ())
    }
}

/// The service manager's watchdog timeout for the process `own`, if the watchdog is enabled for it. `usec` and `pid`
/// are the values of `WATCHDOG_USEC` and `WATCHDOG_PID`.
pub fn watchdog(usec: Option<&str>, pid: Option<&str>, own: u32) -> Result<Option<Duration>, String> {
    let Some(usec) = usec else { return Ok(None) };
    let interval = usec.parse().ok().filter(|usec| (1..u64::MAX).contains(usec));
    let interval =
        interval.ok_or_else(|| format!("WATCHDOG_USEC is {usec:?}, which is not a positive number of microseconds"))?;
    let is_ours = match pid {
        None => true,
        Some(pid) => {
            pid.parse::<u32>().map_err(|_| format!("WATCHDOG_PID is {pid:?}, which is not a process ID"))? == own
        }
    };
    Ok(is_ours.then_some(Duration::from_micros(interval)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watchdog_is_on_when_the_manager_waits_for_this_process() {
        for (usec, pid, interval) in [
            (None, None, Ok(None)),
            (None, Some("7"), Ok(None)),
            (Some("3000000"), None, Ok(Some(Duration::from_secs(3)))),
            (Some("3000000"), Some("7"), Ok(Some(Duration::from_secs(3)))),
            (Some("3000000"), Some("8"), Ok(None)),
        ] {
            assert_eq!(watchdog(usec, pid, 7), interval, "{usec:?} {pid:?}");
        }
        for (usec, pid) in
            [("", None), ("0", None), ("-1", None), ("3s", None), ("18446744073709551615", None), ("1", Some("x"))]
        {
            assert!(watchdog(Some(usec), pid, 7).is_err(), "{usec:?} {pid:?}");
        }
    }
}
