//! The gRPC proxy of a client group, which reaches the members over the same network as those clients. The checkers see
//! only what the clients see through it.

#[cfg(not(madsim))]
mod process;
#[cfg(madsim)]
mod simulated;

#[cfg(not(madsim))]
pub(super) use process::{Launcher, Sidecar};
#[cfg(madsim)]
pub(super) use simulated::Launcher;
#[cfg(madsim)]
pub use simulated::Sidecar;
