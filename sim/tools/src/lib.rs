//! The simulator's tools. They reach the engine only through [`evenkeel_sim_base::record::World`], so a change to the
//! engine or the server does not recompile them. This crate is internal.
//!
//! A module imports only from the layers below its own. From the top:
//!
//! 1. [`cli`] parses arguments, implements the subcommands and prints their results.
//! 2. [`report`] renders runs and campaigns as HTML pages, and exports runs to Perfetto and ShiViz.
//! 3. [`search`] handles many runs: the result files of fuzzing campaigns, and mutation testing.
//! 4. [`triage`] handles one failure: it replays, shrinks and explains it.
//! 5. [`runner`] loads scenarios and repro files, and executes each run in a child process.
//! 6. [`generate`] turns a seed into a scenario.

pub mod cli;
pub mod generate;
pub mod report;
pub mod runner;
pub mod search;
pub mod triage;
