//! The file of `--audit-log-path`. Like the other logs, it drops and counts records instead of making the member wait.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "logs are not member state")]

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use evenkeel_server::config::audit::{AuditConfig, AuditSink};

use super::output::{Output, SinkKind};
use super::rotation::RotatingFile;
use crate::flags::log::{AuditSettings, LogOutput, LogSettings};

/// The records of about a second at the highest rate of writes, or of minutes at a usual one.
const QUEUE_BYTES: usize = 16 << 20;

/// The output of this process, which is flushed at its exit.
static OUTPUT: OnceLock<Arc<Output>> = OnceLock::new();

impl AuditSink for Output {
    fn write(&self, record: &str) {
        Output::write(self, record);
    }

    fn lost(&self) -> u64 {
        self.all_lost()
    }
}

pub(super) fn output() -> Option<&'static Output> {
    OUTPUT.get().map(|output| &**output)
}

/// Opens the audit log. Call it once per process, after logging has started.
pub fn start(settings: &AuditSettings, log: &LogSettings) -> Result<AuditConfig, String> {
    let path = &settings.path;
    let is_audit_log = |output: &LogOutput| matches!(output, LogOutput::File(other, _) if is_same_file(path, other));
    if log.outputs.iter().any(is_audit_log) {
        return Err(format!("{path} is in --log-outputs too; give --audit-log-path a file of its own"));
    }
    let loss = |records| {
        let time = jiff::Timestamp::now();
        format!("{{\"time\":\"{time:.6}\",\"operation\":\"RecordsLost\",\"lostRecords\":{records}}}\n")
    };
    let output = open(settings).and_then(|(file, kind)| Output::new(file, kind, loss));
    let output =
        output.map_err(|error| format!("cannot write the audit log to {path}: {error}; check --audit-log-path"))?;
    let mut config = AuditConfig::new(OUTPUT.get_or_init(|| Arc::new(output.with_queue_bytes(QUEUE_BYTES))).clone());
    config.reads = settings.reads;
    config.prefixes = settings.prefixes.iter().map(|prefix| prefix.clone().into_bytes()).collect();
    Ok(config)
}

fn is_same_file(one: &str, other: &str) -> bool {
    let id = |path| Path::new(path).metadata().ok().filter(|it| it.is_file()).map(|it| (it.dev(), it.ino()));
    id(one).is_some() && id(one) == id(other)
}

fn open(settings: &AuditSettings) -> io::Result<(OwnedFd, SinkKind)> {
    // With read access, opening a named pipe does not wait for its reader.
    let existing = |path| File::options().read(true).append(true).open(path);
    match settings.path.as_str() {
        "-" | "stdout" | "/dev/stdout" => Ok((io::stdout().as_fd().try_clone_to_owned()?, SinkKind::Plain)),
        "stderr" | "/dev/stderr" => Ok((io::stderr().as_fd().try_clone_to_owned()?, SinkKind::Plain)),
        path if Path::new(path).metadata().is_ok_and(|it| !it.is_file()) => {
            Ok((existing(path)?.into(), SinkKind::Plain))
        }
        path => {
            let (directory, rotor) = RotatingFile::open(path, settings.rotation)?;
            prepare(&existing(path)?);
            Ok((directory, SinkKind::Rotated(rotor)))
        }
    }
}

/// Hides an existing file from other users, and ends a line that a crash has cut off. A full disk must not prevent the start.
fn prepare(mut file: &File) {
    if let Err(error) = file.set_permissions(Permissions::from_mode(0o600)) {
        tracing::warn!(%error, "cannot set the mode of the audit log to 0600; check the owner of the file");
    }
    let mut last = *b"\n";
    let length = file.metadata().map_or(0, |it| it.len());
    _ = file.read_at(&mut last, length.saturating_sub(1));
    if last != *b"\n" {
        _ = file.write_all(b"\n");
    }
}
