//! The process and its host: the allocator, the runtime and cgroups.

pub mod allocator;
pub mod machine;
pub mod runtime;

use std::path::PathBuf;

/// How the binary was built.
#[derive(Clone, Copy, Debug)]
pub struct Build {
    /// The Git commit, for `--version`.
    pub commit: &'static str,
    /// Whether the compiler optimized the code.
    pub is_optimized: bool,
}

/// The name by which the program was called.
pub fn program() -> String {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

// Reads the configuration file and kernel files about this process, never a member's data.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
pub fn read_file(path: &str) -> std::io::Result<Vec<u8>> {
    std::fs::read(path)
}

/// The memory limit of the cgroup that this process runs in.
pub fn memory_limit() -> Option<u64> {
    crate::flags::cgroup::memory_limit_in(|path| read_file(path.to_str()?).ok())
}

/// Reads the size that follows `label` in a file of `/proc`.
fn bytes_in(path: &str, label: &str) -> Option<u64> {
    let text = String::from_utf8(read_file(path).ok()?).ok()?;
    let kibibytes: u64 = text.split_once(label)?.1.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}
