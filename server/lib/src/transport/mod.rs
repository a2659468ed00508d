//! Sockets, TLS, HTTP and gRPC framing. This module knows no service: a listener passes each call to its
//! [`connection::Router`], and the handler responds through the types in [`call`].
//!
//! An incoming connection passes through `socket`, `handshake` (with `tls`) and `listen`, and is then served by
//! [`connection`], whether it speaks HTTP/2 or [`http1`]. `dial` opens outgoing connections, and `dns` looks up
//! the records that the C library does not offer. Simulator builds use only [`connection`] and [`http1`], over
//! simulated byte streams.

pub mod call;
mod call_info;
pub mod connection;
#[cfg(not(madsim))]
pub mod dial;
#[cfg(not(madsim))]
pub mod dns;
pub mod generated;
#[cfg(not(madsim))]
pub(crate) mod handshake;
pub mod http1;
#[cfg(not(madsim))]
pub mod http_client;
#[cfg(not(madsim))]
pub mod listen;
mod response_allowance;
#[cfg(not(madsim))]
pub mod socket;
#[cfg(not(madsim))]
pub mod tls;

pub use call_info::{CallInfo, Origin, UnidentifiedPeer};
pub(crate) use call_info::{ClientName, Transport};
pub use response_allowance::ResponseAllowance;
