//! Helpers of the end-to-end tests. `evenkeel-harness` runs the server processes.

// Every test program compiles this module and uses a part of it.
#![allow(dead_code)]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "starts real processes, reads their real files"
)]

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use evenkeel_harness::*;

pub mod earlier;
pub mod rpc;
pub mod small_disk;

/// The server that Cargo built together with this test. In a workspace build it has failpoints.
pub const TEST_BUILD: &str = env!("CARGO_BIN_EXE_evenkeel");

/// Looks again and again at what no log tells.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let looking = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, looking).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}

/// Compiles `NAME.c` of this folder into `directory`, for `LD_PRELOAD`.
pub fn library(name: &str, directory: &Path) -> PathBuf {
    let source = format!("{}/tests/support/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = directory.join(format!("{name}.so"));
    let compiled = run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).args([&source, "-ldl"]));
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    library
}

/// Reports that the current test cannot run, or can run only in part.
///
/// # Panics
///
/// Panics if the environment variable `CI` is set, because CI must run every test.
pub fn skip(reason: &str) {
    assert!(std::env::var_os("CI").is_none(), "CI must not skip tests: {reason}");
    // The test harness would hide the output of `eprintln!`, because the test passes.
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}

/// Returns the path of a program of the reference etcd, or calls [`skip`] if it is missing.
pub fn reference(name: &str) -> Option<PathBuf> {
    oracle_program("3.7.3", name)
}

/// Returns the path of a program that `scripts/oracle VERSION` provides, or calls [`skip`] if it is missing.
pub fn oracle_program(version: &str, name: &str) -> Option<PathBuf> {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/oracle").join(version).join(name);
    if !program.exists() {
        skip(&format!("{name} is missing; run scripts/oracle {version}"));
        return None;
    }
    Some(program)
}

/// Returns the factor by which the comparisons with etcd multiply their generated spellings and certificates.
pub fn differential_rounds() -> usize {
    std::env::var("DIFFERENTIAL_ROUNDS").map_or(1, |text| text.parse().expect("DIFFERENTIAL_ROUNDS is a number"))
}
