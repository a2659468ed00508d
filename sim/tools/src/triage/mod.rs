//! Investigates one failing run.
//!
//! - [`replay`] checks whether a run still matches its repro file.
//! - [`concrete`] turns a run into a scenario that lists every operation, and [`shrink`] minimizes that scenario.
//! - [`explain`] describes a run in sentences. [`step_text`] and [`event_text`] describe single steps and events, and
//!   [`faults`] finds the periods in which faults were active. `settings` lists those that differ from the defaults.
//! - [`variants`] repeats a run with something changed, such as one of the random choices that [`draws`] finds.
//! - [`nearest_pass`] looks for the most similar run that passes, and [`trace_diff`] shows where the two diverge.
//! - [`failure_curve`] estimates how likely the failure was at each moment of the run.

pub mod concrete;
pub mod draws;
pub mod event_text;
pub mod explain;
pub mod failure_curve;
pub mod faults;
pub mod nearest_pass;
mod placeholder;
pub mod replay;
mod settings;
pub mod shrink;
pub mod step_text;
pub mod trace_diff;
pub mod variants;
