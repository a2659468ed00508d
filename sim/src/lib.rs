//! The deterministic simulator: it runs a whole cluster in one thread, and one seed decides every random choice.
//!
//! The modules form layers, listed here from the top. A module imports only from the layers below its own, so everything
//! under [`cli`] is usable as a library. The test `imports_run_down` in `server/tests/tidy.rs` enforces this.
//!
//! 1. [`cli`] parses arguments, implements the subcommands and prints their results.
//! 2. [`report`] renders runs and campaigns as HTML pages, and exports runs to Perfetto and ShiViz.
//! 3. [`search`] handles many runs: the result files of fuzzing campaigns, and mutation testing.
//! 4. [`triage`] handles one failure: it replays, shrinks and explains it.
//! 5. [`runner`] loads scenarios and repro files, and executes each run in a child process.
//! 6. [`run`] drives one run from boot to verdict, and [`generate`] turns a seed into a scenario.
//! 7. [`nemesis`] injects faults. Below it, [`workload`] runs the clients and [`program`] runs a user's program in their
//!    place. Below those, [`cluster`] runs the members.
//! 8. [`observe`] collects what happens in a run and passes it to the checkers.
//! 9. [`env`](mod@env) simulates networks, disks and clocks, and [`catalog`] lists the mutants and the limits.
//! 10. [`record`] defines the data that a run produces. At the bottom are [`os`], for the real process, and [`error`].
//!
//! Decision logic does not depend on a runtime and takes the time as an argument, so it is tested in both build
//! configurations. The code that simulates tasks and timers exists only with `--cfg madsim`, and the code that starts
//! real servers exists only without it.

pub mod catalog;
pub mod cli;
pub mod cluster;
pub mod env;
pub mod error;
pub mod generate;
pub mod nemesis;
pub mod observe;
pub mod os;
pub mod program;
pub mod record;
pub mod report;
pub mod run;
pub mod runner;
pub mod search;
pub mod triage;
pub mod workload;
