//! The simulated environment of a member: implementations of the server's I/O traits, with fault injection.
//!
//! - [`net`], `disk`, [`clock`] and `secrets` implement the traits of the same names.
//! - [`rng`] makes every random choice of a run, each under a label.
//! - [`timer`] provides the time of a run, and `runtime` provides its deterministic executor.
//!
//! `disk`, `secrets` and `runtime` exist only under `--cfg madsim`.

pub mod clock;
#[cfg(madsim)]
pub mod disk;
pub mod net;
pub mod rng;
#[cfg(madsim)]
pub mod runtime;
#[cfg(madsim)]
pub mod secrets;
pub mod timer;
