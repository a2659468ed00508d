//! Small helpers, mostly for concurrency and scheduling, that know nothing about a member.

pub mod blocking_drop;
pub(crate) mod duty_cycle;
pub mod lock;
pub mod poll_on_wake;
pub(crate) mod random;
pub mod rate_limiter;
mod size;

pub use size::size;
