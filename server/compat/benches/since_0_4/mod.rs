//! The API that every release has had since 0.4.0. These files are frozen.

mod client;
pub mod program;
mod server;
mod testbed;
