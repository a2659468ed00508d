//! What listens or dials: gRPC and plain HTTP on one port for clients, HTTP alone for metrics, and the streams between
//! members (`peers`). Begin with `client`; a connection passes `socket`, `handshake` (with `tls`) and `listen`, and is
//! served by `connection` or `http1`. A call finds its service by `routes`.
//!
//! Two flavours with one face, [`Listeners`]: real sockets in production (`client`), and in simulation streams of
//! bytes (`simulated`), without TLS and plain HTTP. Ports are taken first and served later, so that a
//! port in use is found before anything is touched, and on sockets clients that come early wait instead of being refused.
//!
//! Imports `service` and `env`: ports see the member through the services alone.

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
