//! Network listeners and outgoing connections: gRPC and plain HTTP on the client port, HTTP only on the metrics port,
//! and the streams between members (`peers`).
//!
//! Start reading at `client`. An incoming connection passes through `socket`, `handshake` (with `tls`) and `listen`,
//! and is then served by `connection` (HTTP/2) or `http1`. `routes` maps each RPC to its service.
//!
//! [`Listeners`] has two implementations with the same interface. Production builds use real sockets (`client`).
//! Simulator builds use simulated byte streams (`simulated`), without TLS or plain HTTP. Real ports are bound first and
//! served later. A port conflict is therefore detected before any data is modified, and early clients wait instead of
//! being refused.
//!
//! This module imports `service` and `env`. It accesses the member only through the services.

#[cfg(not(madsim))]
mod browsers;
#[cfg(not(madsim))]
mod client;
pub mod connection;
#[cfg(not(madsim))]
pub mod dial;
pub mod generated;
#[cfg(not(madsim))]
mod handshake;
#[cfg(not(madsim))]
pub mod http;
#[cfg(not(madsim))]
mod http1;
#[cfg(not(madsim))]
pub mod listen;
#[cfg(not(madsim))]
pub mod peers;
mod routes;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
pub mod socket;
#[cfg(not(madsim))]
pub mod tls;

#[cfg(not(madsim))]
pub use client::{BindError, Listeners, bind};
#[cfg(madsim)]
pub use simulated::{BindError, Listeners, bind};
