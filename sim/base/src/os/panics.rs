//! Records the first panic of a process, with its source location and its callers.

use std::backtrace::Backtrace;
use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::Mutex;

static FIRST: Mutex<Option<String>> = Mutex::new(None);
static CALLERS: Mutex<Option<Backtrace>> = Mutex::new(None);

/// The maximum number of callers that are reported.
const CALLERS_MAX: usize = 4;

/// Installs a panic hook that records the first panic and prints each panic as one line on standard error.
pub fn install_hook() {
    panic::set_hook(Box::new(|info| {
        let note = describe(info);
        // Ignore write errors, because a panic inside the hook would abort the process.
        let _ = writeln!(io::stderr(), "panic: {note}");
        if let Ok(mut first) = FIRST.lock() {
            first.get_or_insert(note);
        }
        if let Ok(mut callers) = CALLERS.lock() {
            callers.get_or_insert_with(Backtrace::force_capture);
        }
        super::debugger::stop_here();
    }));
}

/// Returns the first panic since the last call, formatted as `message (file:line)`.
pub fn take_first() -> Option<String> {
    FIRST.lock().ok()?.take()
}

/// Returns our own innermost functions on the stack of the first panic. It reads the program's symbols, which takes a while.
pub fn take_callers() -> Vec<String> {
    let stack = CALLERS.lock().ok().and_then(|mut callers| callers.take()).map(|it| it.to_string()).unwrap_or_default();
    let functions = stack.lines().filter_map(|line| Some(line.split_once(": ")?.1.replace("::{{closure}}", "")));
    let is_ours =
        |name: &String| name.trim_start_matches('<').starts_with("evenkeel") && !name.contains(module_path!());
    let mut callers = Vec::from_iter(functions.filter(is_ours));
    callers.dedup();
    callers.truncate(CALLERS_MAX);
    callers
}

fn describe(info: &PanicHookInfo<'_>) -> String {
    let message = info.payload_as_str().unwrap_or("a panic without a message");
    match info.location() {
        Some(location) => format!("{message} ({}:{})", location.file(), location.line()),
        None => message.to_owned(),
    }
}
