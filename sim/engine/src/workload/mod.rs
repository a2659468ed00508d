//! The clients of a run. They send requests through the client library and record each call and its result.
//!
//! - [`client`] runs one client. `target` chooses the member that it calls, and `balanced` leaves that to the library.
//! - [`watcher`], [`leases`], `transactions` and [`users`] add watches, leases, transactions and authentication.
//! - `locks` uses the library's sessions, and locks and elections through `lock_calls`.
//! - `inspect` sends the read-only RPCs of operators, and `invalid` sends requests that must be rejected.
//! - [`scripted`] sends the operations that a scenario lists explicitly.
//! - [`location`] provides each client's connections, and `proxy` a gRPC proxy for them.
//! - `keys` generates keys and values.

mod balanced;
pub mod bindings;
pub mod client;
mod inspect;
mod invalid;
mod invalid_admin;
pub(crate) mod keys;
pub mod leases;
pub mod location;
mod lock_calls;
mod locks;
mod privileged;
pub mod proxy;
pub mod scripted;
mod target;
mod transactions;
pub mod users;
pub mod watcher;
