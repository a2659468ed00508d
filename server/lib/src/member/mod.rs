//! The state that all components of one member share.
//!
//! Start with [`Context`], which every component has. It holds the member's IDs, configuration, environment and
//! metrics, its [`incarnation`] and [`lifecycle`], and what it knows about its disk ([`space`] and [`corruption`]) and the network
//! ([`links`]).

pub mod audit;
pub mod budget;
mod context;
pub mod corruption;
pub mod failpoints;
pub mod incarnation;
pub mod lifecycle;
pub mod links;
pub mod resources;
pub(crate) mod small_file;
pub mod space;

pub use crate::env::{Ids, address};
pub use context::Context;
pub(crate) use failpoints::failpoint;
