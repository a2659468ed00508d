//! The deterministic simulator: it runs a whole cluster in one thread, and one seed decides every random choice.
//!
//! Its interface is the `sim` program. This library only joins four internal crates, and re-exports their modules:
//!
//! - `evenkeel-sim-tools` generates, schedules, shrinks and explains runs.
//! - `evenkeel-sim-engine` executes one run, and `evenkeel-sim-drills` adds scripted incidents to it.
//! - `evenkeel-sim-base` has what the tools and the engine share.

#[doc(hidden)]
pub use evenkeel_sim_base::{error, os, record};
#[doc(hidden)]
pub use evenkeel_sim_engine::{cluster, env, nemesis, observe, program, workload};
#[doc(hidden)]
pub use evenkeel_sim_tools::{cli, generate, report, runner, search, triage};

#[doc(hidden)]
pub mod catalog {
    pub use evenkeel_sim_base::catalog::*;
    pub use evenkeel_sim_engine::cluster::mutant_config;

    pub mod mutant_gate {
        use super::mutants::{Mutant, find};

        pub fn expected_detection(mutant: Mutant) -> Option<(u64, &'static str)> {
            find(mutant.name())?.gate
        }
    }

    pub mod limits {
        pub use evenkeel_sim_base::catalog::limits::*;
        #[cfg(madsim)]
        pub use evenkeel_sim_engine::cluster::simulated::limits::set;
    }
}

#[doc(hidden)]
pub mod run {
    pub use evenkeel_sim_engine::run::*;

    #[cfg(madsim)]
    pub mod simulated {
        pub use evenkeel_sim_engine::run::simulated::*;

        /// The simulated cluster, with the drills.
        pub const WORLD: crate::record::World = world(|input| run(input, evenkeel_sim_drills::run));
    }
}
