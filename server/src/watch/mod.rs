//! Watchers, and what they are sent.
//!
//! Begin with [`hub`], where events are published. A [`stream`] pulls them, or looks for them in history ([`catch_up`]), and may
//! cut a response into pieces ([`fragment`]).
//!
//! Imports `consensus`, `state` and `env`.

pub mod catch_up;
pub mod fragment;
pub mod hub;
pub mod response;
mod rest;
mod right;
pub mod stream;
