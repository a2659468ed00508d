//! Continuous backup and point-in-time restore. All I/O goes through [`mod@env`], so the same code runs in the simulator.
//!
//! The modules form layers, and each imports only from those below it. From the top: [`agent`], which writes an archive,
//! [`reader`], which restores from it, and [`undo`]; `expiry` and `history`, which decide without I/O what is deleted and which
//! cluster is followed; [`catalog`], which tells from the names of the objects what is restorable; `archive`, which reads and writes single objects; [`mod@format`] and [`mod@env`]; `error`.

pub mod agent;
mod archive;
pub mod catalog;
pub mod env;
mod error;
mod expiry;
pub mod format;
mod history;
pub mod reader;
pub mod undo;

pub use archive::Archive;
pub use error::{Error, Problem, Result};
