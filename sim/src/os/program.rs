//! What this program is called in the commands that it suggests, so that they can be copied.
#![allow(clippy::disallowed_methods, reason = "the parent's side, outside every run")]

use std::fmt;

/// `cargo sim` in a checkout, `sim` once it is installed.
pub const SIM: Program = Program;

/// Shows as the words that start this program.
#[derive(Clone, Copy, Debug)]
pub struct Program;

impl Program {
    /// Those words.
    pub fn as_str(self) -> &'static str {
        if is_installed() { "sim" } else { "cargo sim" }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Neither started by cargo, nor from where cargo has built it.
pub fn is_installed() -> bool {
    let is_where_built = || std::env::current_exe().is_ok_and(|path| path.with_file_name("deps").is_dir());
    std::env::var_os("CARGO").is_none() && !is_where_built()
}
