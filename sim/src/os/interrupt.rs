//! Ctrl-C: the first one asks for what there is so far, the second one ends the process.
//!
//! What runs already comes to its end: the children of the runner take the first one in the same way.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::SIGINT;
use signal_hook::flag;

static ASKED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// From now on the first Ctrl-C only shows in [`is_asked`].
pub fn heed() -> io::Result<()> {
    let asked = ASKED.get_or_init(Arc::default);
    flag::register_conditional_default(SIGINT, Arc::clone(asked))?;
    flag::register(SIGINT, Arc::clone(asked))?;
    Ok(())
}

/// Whether somebody wants an end.
pub fn is_asked() -> bool {
    ASKED.get().is_some_and(|asked| asked.load(Ordering::Relaxed))
}
