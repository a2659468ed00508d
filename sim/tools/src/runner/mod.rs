//! Loads scenarios and executes each run in a child process.
//!
//! The runner starts a run through a [`World`](evenkeel_sim_base::record::World), so tests can substitute their own.
//!
//! - [`input`] reads scenario files, and [`plan`] expands them into runs: one for each matrix cell and seed.
//! - [`pool`] executes runs in parallel, and [`order`] returns their results in the order in which they started.
//! - [`aggregate`] evaluates the expectations that span several runs, and [`sampling`] decides how many seeds they need.
//! - [`examples`] chooses a run that illustrates the failure of such an expectation.
//! - [`repro_file`] stores everything that a failing run depends on, and [`repro_schema`] is its JSON Schema.
//! - [`attempt`] executes one run from a scenario's text, a seed and overridden random choices.

pub mod aggregate;
pub mod attempt;
pub mod examples;
pub mod input;
pub mod order;
pub mod plan;
pub mod pool;
pub mod repro_file;
pub mod repro_schema;
pub mod sampling;
