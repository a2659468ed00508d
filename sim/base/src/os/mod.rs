//! Services of the real operating system. They support the process around a run and are never simulated.
//!
//! - [`debugger`] is where gdb stops.
//! - [`executables`] finds programs.
//! - [`fork`] runs jobs in child processes.
//! - [`panics`] records the first panic of a process.
//! - [`interrupt`] handles Ctrl-C.
//! - [`output`] prepares output files and writes messages to standard error.
//! - `processes` finds and kills trees of real processes.
//! - `program` knows the command that starts this program.
//! - [`rotation`] chooses the cases of slow tests in CI.

pub mod debugger;
pub mod executables;
pub mod fork;
pub mod interrupt;
pub mod output;
pub mod panics;
#[cfg(not(madsim))]
pub mod processes;
pub mod program;
pub mod rotation;
