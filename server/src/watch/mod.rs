//! Watchers, and what they are sent.

pub mod catch_up;
pub mod fragment;
pub mod hub;
pub mod stream;
