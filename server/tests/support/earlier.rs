//! The server of an earlier release, which `EVENKEEL_TEST_OLD` names. CI uses the last release, and `scripts/check-long`
//! also older ones.

use std::path::{Path, PathBuf};

use super::{program, run, skip};

/// Returns the path of that server, or calls [`skip`] if the variable is not set.
pub fn server() -> Option<PathBuf> {
    let old = std::env::var_os("EVENKEEL_TEST_OLD").map(PathBuf::from);
    if old.is_none() {
        skip("set EVENKEEL_TEST_OLD to the path that scripts/last-release prints");
    }
    old
}

/// Whether `server` is older than 0.4.0, and so knows neither incarnations nor incremental checkpoints.
pub fn is_before_0_4(server: &Path) -> bool {
    let output = String::from_utf8(run(&mut program(server, ["--version"])).stdout).unwrap();
    let version = output.lines().find_map(|line| line.strip_prefix("Evenkeel Version: ")).expect(&output);
    ["0.1.", "0.2.", "0.3."].iter().any(|prefix| version.starts_with(prefix))
}
