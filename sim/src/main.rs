//! The `sim` program. `cargo sim …` builds it with `--cfg madsim`, as the simulator. Without that flag, it runs
//! scenarios against real servers.

use std::process::ExitCode;

use include_dir::{Dir, include_dir};

/// The scenarios are embedded here and not in the library, so that editing one does not recompile the library.
static SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../scenarios");

/// Memory allocation dominates the cost of a run.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

#[cfg(madsim)]
fn main() -> ExitCode {
    evenkeel_sim::runner::input::bundle(&SCENARIOS);
    evenkeel_sim::cli::main(&evenkeel_sim::run::simulated::WORLD)
}

#[cfg(not(madsim))]
fn main() -> ExitCode {
    evenkeel_sim::runner::input::bundle(&SCENARIOS);
    evenkeel_sim::cli::main(&evenkeel_sim::run::real::WORLD)
}
