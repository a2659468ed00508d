//! The whole state, for a member that lags.

mod assembly;
pub mod receive;
pub mod send;
pub mod values;
mod window;
