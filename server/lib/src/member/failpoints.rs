//! Failpoints: named places in the code that a scenario can wait for, as in `when = "fp(wal.before_write) on leader"`.
//!
//! Failpoints are placed where an interruption is worth testing: just before or after something becomes durable, or
//! between a check and the action that depends on it. A task that reaches one pauses until the scenario has injected
//! its fault (such as cutting a link or the power), and then continues if it still exists. A failpoint is one line,
//! `failpoint!(context, "NAME");`, and compiles to nothing in a release build of the server.

pub use evenkeel_types::failpoints::{POINTS, Point};

/// Declares a failpoint ([`crate::member::failpoints::POINTS`]) at which a scenario can pause this task, or crash the
/// member: `failpoint!(context, "NAME");`. Without the feature `mutants` it expands to nothing, and not even the name
/// remains in the binary.
macro_rules! failpoint {
    ($context:expr, $name:literal) => {
        #[cfg(feature = "mutants")]
        $context.pause_at($name).await;
    };
}

pub(crate) use failpoint;

#[cfg(feature = "mutants")]
impl crate::env::Env {
    /// Pauses this task at a failpoint for as long as the scenario requires; see `point`.
    pub(crate) async fn pause_at(&self, name: &'static str) {
        if let Some(pause) = self.observer.point(name) {
            pause.await;
        }
    }
}

#[cfg(feature = "mutants")]
impl super::Context {
    /// Pauses this task at a failpoint, for code that runs after boot and has a `Context`.
    pub(crate) async fn pause_at(&self, name: &'static str) {
        self.env.pause_at(name).await;
    }
}
