//! A client for Evenkeel and etcd that stands failures.
//!
//! From the top: `api/` has the typed calls of [`Client`]; `raw/` decides about attempts, tokens and resuming; `balancer/` chooses a
//! member; `link/` is one connection. Bytes come from a [`Connector`], time from tokio and chance from a seed, so the same code runs
//! in the simulator.
//!
#![doc = include_str!("../../docs/client.md")]

mod address;
mod api;
mod balancer;
mod call;
mod connector;
mod error;
mod link;
mod messages;
mod options;
pub mod raw;
#[cfg(not(madsim))]
mod socket;
mod time;
#[cfg(not(madsim))]
mod tls;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use api::*;
pub use connector::{Connector, Duplex};
pub use error::{Error, Result};
pub use messages::Messages;
pub use options::ConnectOptions;
#[cfg(feature = "mutants")]
pub use options::Mutant;
pub use raw::watch::Watcher;
#[cfg(not(madsim))]
pub use tls::TlsOptions;
pub use tonic::{Code, Status};

/// Locks are taken in destructors, where a second panic would end the process.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
