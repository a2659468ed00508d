//! Handles Ctrl-C. The first one requests a graceful stop with the results so far, and the second terminates the
//! process.
//!
//! Runs that are in progress finish, because the runner's child processes inherit the same handler.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::SIGINT;
use signal_hook::flag;

static ASKED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Installs the handler. From then on, the first Ctrl-C only sets the flag that [`is_asked`] returns.
pub fn install_handler() -> io::Result<()> {
    let asked = ASKED.get_or_init(Arc::default);
    flag::register_conditional_default(SIGINT, Arc::clone(asked))?;
    flag::register(SIGINT, Arc::clone(asked))?;
    Ok(())
}

/// Whether the user has pressed Ctrl-C.
pub fn is_asked() -> bool {
    ASKED.get().is_some_and(|asked| asked.load(Ordering::Relaxed))
}
