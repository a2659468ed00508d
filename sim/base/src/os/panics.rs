//! Records the first panic of a process, with its source location.

use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::Mutex;

static FIRST: Mutex<Option<String>> = Mutex::new(None);

/// Installs a panic hook that records the first panic and prints each panic as one line on standard error.
pub fn install_hook() {
    panic::set_hook(Box::new(|info| {
        let note = describe(info);
        // Ignore write errors, because a panic inside the hook would abort the process.
        let _ = writeln!(io::stderr(), "panic: {note}");
        if let Ok(mut first) = FIRST.lock() {
            first.get_or_insert(note);
        }
    }));
}

/// Returns the first panic since the last call, formatted as `message (file:line)`.
pub fn take_first() -> Option<String> {
    FIRST.lock().ok()?.take()
}

fn describe(info: &PanicHookInfo<'_>) -> String {
    let message = info.payload_as_str().unwrap_or("a panic without a message");
    match info.location() {
        Some(location) => format!("{message} ({}:{})", location.file(), location.line()),
        None => message.to_owned(),
    }
}
