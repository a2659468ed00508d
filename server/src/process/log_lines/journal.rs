//! systemd's journal, by the stream that `sd_journal_stream_fd` opens: it is written to as any other socket, and outlives a restart
//! of the journal.

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

const SOCKET: &str = "/run/systemd/journal/stdout";

/// A stream whose lines have the program's name as their identifier.
pub(super) fn connect() -> io::Result<OwnedFd> {
    let mut stream = UnixStream::connect(SOCKET)?;
    // No unit; a warning unless the line says otherwise, which it may; not passed on to syslog, kernel or console.
    stream.write_all(format!("{}\n\n4\n1\n0\n0\n0\n", crate::process::program()).as_bytes())?;
    Ok(stream.into())
}

/// A line of either format, behind the priority of its level.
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
