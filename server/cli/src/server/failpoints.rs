//! Failpoints for tests of the real process. This module exists only with the feature `mutants`.
//!
//! `EVENKEEL_STAND_AT` names a file. While the file contains `NAME waits`, a task that reaches the
//! [failpoint](evenkeel_server::member::failpoints) of that name waits there forever. With `NAME blocks` it also blocks its
//! thread, and with `NAME panics` it panics. Setting the variable also shortens the watchdog's timeouts.

use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_server::env::{Event, NoopObserver, Observer};

use super::stuck_detector::{WATCHDOG_TIMEOUTS, WatchdogTimeouts};

const VARIABLE: &str = "EVENKEEL_STAND_AT";

struct FailpointFile(String);

impl Observer for FailpointFile {
    fn observe(&self, _: Event<'_>) {}

    fn point(&self, name: &'static str) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let text = crate::process::read_file(&self.0).unwrap_or_default();
        let text = String::from_utf8_lossy(text.as_ref());
        let how = text.trim().strip_prefix(name)?;
        match how {
            " waits" => Some(Box::pin(pending())),
            " panics" => panic!("planted at {name}"),
            " blocks" => loop {
                std::thread::park();
            },
            _ => None,
        }
    }
}

/// The observer that triggers the failpoints, if the variable is set.
pub fn observer() -> Arc<dyn Observer> {
    std::env::var(VARIABLE).map_or_else(|_| Arc::new(NoopObserver) as _, |file| Arc::new(FailpointFile(file)) as _)
}

/// The watchdog's timeouts.
pub fn timeouts() -> WatchdogTimeouts {
    let is_short = std::env::var_os(VARIABLE).is_some();
    let short =
        WatchdogTimeouts { silence: Duration::from_secs(3), doubt: Duration::from_secs(1), ..WATCHDOG_TIMEOUTS };
    if is_short { short } else { WATCHDOG_TIMEOUTS }
}
