//! Executes one run, on a simulated cluster or on real processes. This crate is internal.
//!
//! A module imports only from the layers below its own. From the top:
//!
//! 1. [`run`] drives one run from boot to verdict.
//! 2. [`nemesis`] injects faults.
//! 3. [`workload`] runs the clients, and [`program`] runs a user's program in their place.
//! 4. [`cluster`] runs the members.
//! 5. [`observe`] collects what happens in a run and passes it to the checkers.
//! 6. [`env`](mod@env) simulates networks, disks and clocks.
//!
//! Decision logic does not depend on a runtime and takes the time as an argument, so it is tested in both build
//! configurations. The code that simulates tasks and timers exists only with `--cfg madsim`, and the code that starts
//! real servers exists only without it.

pub mod cluster;
pub mod env;
pub mod nemesis;
pub mod observe;
pub mod program;
pub mod run;
pub mod workload;
