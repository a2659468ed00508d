//! The `sim` program. `cargo sim …` builds it with `--cfg madsim`, as the simulator. Without that flag, it runs
//! scenarios against real servers.

use std::process::ExitCode;

#[cfg(not(madsim))]
use evenkeel_sim::run::real::WORLD;
#[cfg(madsim)]
use evenkeel_sim::run::simulated::WORLD;
use include_dir::{Dir, include_dir};

/// The scenarios are embedded here and not in the library, so that editing one does not recompile the library.
static SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../scenarios");

/// Memory allocation dominates the cost of a run.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

fn main() -> ExitCode {
    evenkeel_sim::runner::input::bundle(&SCENARIOS);
    evenkeel_sim::cli::args::set_commit(evenkeel_commit::commit!());
    evenkeel_sim::cli::main(&WORLD)
}
