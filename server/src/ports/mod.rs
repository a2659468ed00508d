//! The ports for clients and operators: gRPC and plain HTTP on the same port, and HTTP alone for metrics.
//!
//! Two flavours with one face, [`Listeners`]: real sockets in production (`real`), and in simulation tonic's
//! simulated server (`simulated`), which knows no plain HTTP. Ports are taken first and served later, so that a
//! port in use is found before anything is touched, and clients that come early wait instead of being refused.
//!
//! The front sees the member through [`Inspect`] and the services alone.

#[cfg(not(madsim))]
mod client;
#[cfg(not(madsim))]
mod compression;
#[cfg(not(madsim))]
pub mod http;
#[cfg(not(madsim))]
pub mod listen;
#[cfg(not(madsim))]
pub mod peers;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod tuning;

#[cfg(not(madsim))]
pub use client::{BindError, Listeners, bind};
#[cfg(madsim)]
pub use simulated::{BindError, Listeners, bind};
