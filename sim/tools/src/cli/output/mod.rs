//! Formats the results of commands.
//!
//! - [`text`] and [`json`] print the results of runs, and [`page`] writes the HTML page for `--report`.
//! - [`measurements`] prints the tables of what the runs have measured.
//! - [`campaign`] summarizes a fuzzing campaign, and [`parity`] compares simulated runs with real ones.
//! - [`table`] aligns columns, and [`progress`] shows the progress of a long command.

pub mod campaign;
pub mod comparison;
pub mod json;
pub mod measurements;
pub mod page;
pub mod parity;
pub mod progress;
pub mod table;
pub mod text;
