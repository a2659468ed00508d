//! The name of this program in the commands that it suggests, chosen so that they can be pasted into a shell.
#![allow(clippy::disallowed_methods, reason = "used in the parent process, outside every run")]

use std::fmt;

/// `cargo sim` or `cargo sim-dev` in a checkout, `sim` once it is installed.
pub const SIM: Program = Program;

/// Displays as the command that starts this program.
#[derive(Clone, Copy, Debug)]
pub struct Program;

impl Program {
    /// Returns the command that starts this program.
    pub fn as_str(self) -> &'static str {
        // Suggesting another build than the running one would cost the user minutes.
        match std::env::current_exe() {
            _ if is_installed() => "sim",
            Ok(path) if path.ends_with("quick/sim") => "cargo sim-dev",
            Ok(path) if path.ends_with("sim-mixed") => "scripts/sim-mixed",
            _ => "cargo sim",
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether this program is installed: it was not started by Cargo and is not in a Cargo target directory.
pub fn is_installed() -> bool {
    let is_where_built = || std::env::current_exe().is_ok_and(|path| path.with_file_name(".cargo-lock").exists());
    std::env::var_os("CARGO").is_none() && !is_where_built()
}
