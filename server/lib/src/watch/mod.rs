//! The watch subsystem: a member's watchers and the responses that they receive.
//!
//! Start with [`hub`], where events are published. A [`stream`] pulls events from the hub or searches for them in the
//! revision history ([`catch_up`]), and may split a response into fragments ([`fragment`]).
//!
//! This module imports `consensus`, `state` and `env`.

pub mod catch_up;
mod encodings;
mod fast_path;
pub mod fragment;
pub mod hub;
mod permission;
pub mod response;
mod slices;
pub mod stream;
mod withheld;
