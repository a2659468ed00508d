//! Supports searches over many generated runs: fuzzing campaigns and mutation testing.
//!
//! - [`result`] defines a campaign's result file, and [`result_footer`] defines the line that marks it as complete.
//! - [`repeats`] checks that a seed which ran twice produced the same run.
//! - [`unfinished`] ends a search after too many consecutive runs could not be completed.
//! - [`mutant_trial`] runs seeds until one detects a mutant, [`mutant_rate`] estimates the detection rate, and
//!   [`mutant_repro`] shrinks the run that detected it.

pub mod mutant_rate;
pub mod mutant_repro;
pub mod mutant_trial;
pub mod repeats;
pub mod result;
pub mod result_footer;
pub mod unfinished;
