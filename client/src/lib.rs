//! A fault-tolerant client for Evenkeel and etcd.
//!
//! The crate has four layers. `api/` contains the typed methods of [`Client`]. `raw/` handles retries, auth tokens and
//! the resumption of watches. `balancer/` chooses a member, and `link/` implements one connection. I/O goes through a
//! [`Connector`], time comes from tokio and randomness from a seed, so the same code runs in the simulator.
//!
#![cfg_attr(any(doc, doctest), doc = include_str!("../../docs/client.md"))]

mod address;
mod api;
mod balancer;
mod call;
mod connector;
mod error;
mod link;
mod messages;
#[cfg(feature = "mutants")]
mod mutants;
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
#[cfg(feature = "mutants")]
pub use mutants::Mutant;
pub use options::ConnectOptions;
pub use raw::watch::Watcher;
#[cfg(not(madsim))]
pub use tls::TlsOptions;
pub use tonic::{Code, Status};

/// Injects a mutant, like the server's macro of the same name: `mutant!(options, Name, when condition => action);`.
/// Deleting the statement leaves the correct program, and without the feature `mutants` it expands to nothing.
macro_rules! mutant {
    ($options:expr, $name:ident $(, when $when:expr)? => let $variable:ident = $value:expr) => {
        #[cfg(feature = "mutants")]
        let $variable = if $($when &&)? $options.has($crate::Mutant::$name) { $value } else { $variable };
    };
    ($options:expr, $name:ident $(, when $when:expr)? => $action:expr) => {
        #[cfg(feature = "mutants")]
        if $($when &&)? $options.has($crate::Mutant::$name) {
            $action;
        }
    };
}
use mutant;

/// Locks a mutex and ignores poisoning. Destructors take locks, and a second panic there would abort the process.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
