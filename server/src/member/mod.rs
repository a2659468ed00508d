//! The state that all components of one member share.
//!
//! Start with [`Context`], which every component has. It holds the member's IDs, configuration, environment and
//! metrics, its [`lifecycle`], and what it knows about its disk ([`space`] and [`corruption`]) and the network
//! ([`links`]).

pub mod budget;
mod context;
pub mod corruption;
pub mod failpoints;
pub mod lifecycle;
pub mod links;
pub mod resources;
pub mod space;

pub use crate::env::{Ids, address};
pub use context::Context;
pub(crate) use failpoints::failpoint;
