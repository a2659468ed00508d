//! The world of a run when it is real: server processes of this machine on loopback, real disks, real time.
//!
//! The load, the script, the expectations and the oracles are those of [`crate::run`]; this is what stands in its
//! place where a simulated world would be.
//!
//! - [`members`]: the members, as processes that are started, killed, paused and told to stop.
//! - [`child`]: one of them; [`ports`]: where they listen.
//! - [`observer`]: what is known of a member, by asking it again and again; [`metrics`]: its metrics.

pub mod child;
pub mod members;
pub mod metrics;
pub mod observer;
pub mod ports;
