//! Logging to the systemd journal, through the stream that `sd_journal_stream_fd` would open. The stream is written
//! like any other socket, and it survives a restart of the journal.

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

const SOCKET: &str = "/run/systemd/journal/stdout";

/// A stream whose lines have the program's name as their identifier.
pub(super) fn connect() -> io::Result<OwnedFd> {
    let mut stream = UnixStream::connect(SOCKET)?;
    // The header: no unit, default priority "warning", priority prefixes allowed, and no forwarding to syslog, the
    // kernel log or the console.
    stream.write_all(format!("{}\n\n4\n1\n0\n0\n0\n", crate::process::program()).as_bytes())?;
    Ok(stream.into())
}

/// Prefixes a line, in either format, with the syslog priority of its level.
pub(super) fn with_priority(line: &str) -> String {
    let level = if line.starts_with('{') { line.split('"').nth(3) } else { line.split('\t').nth(1) };
    let priority = match level {
        Some("debug") => 7,
        Some("info") => 6,
        Some("warn") => 4,
        Some("error") => 3,
        _ => 2,
    };
    format!("<{priority}>{line}")
}
