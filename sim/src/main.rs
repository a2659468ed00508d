//! The program `sim`: `cargo sim …` builds it in the simulator's flavour. In the other it plays with real servers.

use std::process::ExitCode;

use include_dir::{Dir, include_dir};

/// Here and not in the library: an edited scenario costs a link, not a build of minutes.
static SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../scenarios");

/// A run allocates more than it computes.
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
