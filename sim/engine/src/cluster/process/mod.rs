//! A cluster of real server processes on the loopback interface, with real disks and real time.
//!
//! It replaces the simulated cluster. The workload, steps, expectations and checkers are still those of [`crate::run`].
//!
//! - [`members`] starts, kills, pauses and stops the members.
//! - [`store`] describes a kind of server, and `command` builds a member's command line from that.
//! - [`proxy`] injects network faults, and [`tls`] generates certificates.
//! - [`child`] manages one process, and [`ports`] allocates the ports that the processes listen on.
//! - [`observer`] polls a member's status, and [`metrics`] reads its metrics.

pub mod child;
mod command;
pub mod members;
pub mod metrics;
pub mod observer;
pub mod ports;
pub mod proxy;
pub mod store;
pub mod tls;
