//! Binds the member's listeners and decides what each serves: gRPC, the JSON `gateway` and plain HTTP on the client port, HTTP only on the
//! metrics port, and the streams between members (`peers`).
//!
//! Start reading at `client`. `routes` maps each RPC to its service, `web` does the same for plain HTTP, and
//! [`crate::transport`] serves the connections.
//!
//! [`Listeners`] has two implementations with the same interface. Production builds use real sockets (`client`).
//! Simulator builds use simulated byte streams (`simulated`), without TLS. Real ports are bound first and
//! served later. A port conflict is therefore detected before any data is modified, and early clients wait instead of
//! being refused.
//!
//! This module accesses the member only through the services.

mod browsers;
#[cfg(not(madsim))]
mod client;
#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod http;
pub mod peers;
#[cfg(not(madsim))]
mod reflection;
pub(crate) mod routes;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod spans;
mod web;

#[cfg(not(madsim))]
pub use client::{BindError, Listeners, bind, bind_now};
#[cfg(madsim)]
#[doc(hidden)]
pub use simulated::accept_peer;
#[cfg(madsim)]
pub use simulated::{BindError, Listeners, bind};
// The paths under which release 0.2 exported what a caller needs to build a `peers::RealNetwork`.
#[cfg(not(madsim))]
#[doc(hidden)]
pub use crate::transport::{dial, socket, tls};
