//! Finds the programs that a real run starts.
#![allow(clippy::disallowed_methods, reason = "looks for real files, outside every simulated run")]

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Finds a program as a shell would.
pub fn find(program: &Path) -> Option<PathBuf> {
    if 1 < program.components().count() {
        return std::path::absolute(program).ok().filter(|path| is_executable(path));
    }
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| is_executable(path))
}

/// Finds a program in the directory of the running one.
pub fn beside_this_program(name: &str) -> Option<PathBuf> {
    find(&std::env::current_exe().ok()?.with_file_name(name))
}
