//! Reads `--client-limits-file`, and reads it again when it changes.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the operator's file is not member state")]

use std::io::{self, Read};
use std::time::Duration;

use evenkeel_server::config::client_limits::ClientLimits;

/// A text is used once two polls have seen it, so that a file that is being written does not lift the limits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads the limits, and starts the thread that keeps them current. A hanging file system then stops only that thread.
pub fn follow(path: &str) -> Result<ClientLimits, String> {
    let limits = ClientLimits::default();
    let first = read(path);
    load(&limits, path, &first).map_err(|error| format!("cannot use --client-limits-file {path}: {error}"))?;
    let current = limits.clone();
    let path = path.to_owned();
    let thread = std::thread::Builder::new().name("client limits".into());
    thread.spawn(move || poll(&current, &path, first)).map_err(|error| format!("cannot start a thread: {error}"))?;
    Ok(limits)
}

fn poll(limits: &ClientLimits, path: &str, mut loaded: Result<String, String>) {
    let mut previous = loaded.clone();
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let text = read(path);
        if text == previous && text != loaded {
            if let Err(error) = load(limits, path, &text) {
                tracing::error!(
                    path,
                    error,
                    "cannot use --client-limits-file, so the previous limits stay; correct it"
                );
            }
            loaded = text.clone();
        }
        previous = text;
    }
}

fn load(limits: &ClientLimits, path: &str, text: &Result<String, String>) -> Result<(), String> {
    let text = text.as_ref().inspect_err(|_| limits.mark_outdated())?;
    let rules = limits.replace(text).map_err(|error| error.to_string())?;
    tracing::info!(path, rules, "loaded the limits on clients");
    Ok(())
}

fn read(path: &str) -> Result<String, String> {
    let describe = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => "it does not exist; an empty file sets no limits".to_owned(),
        _ => error.to_string(),
    };
    if !std::fs::metadata(path).map_err(describe)?.is_file() {
        return Err("it is not a regular file".into());
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(describe)?;
    if FILE_BYTES_MAX < bytes.len() as u64 {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("line {line}: the text is not UTF-8; save the file in that encoding")
    })
}
