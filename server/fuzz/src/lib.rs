//! Fuzz targets for what parses. Each takes any bytes, and panics when a claim about them does not hold.
//!
//! Checksums are put right before the parser sees its input, and seeds are made by code: both follow the formats, which
//! `tests/seeds.rs` watches over. libFuzzer is named in `examples/fuzz.rs` alone.
#![cfg(not(madsim))]

mod checkpoint;
mod config;
mod http2;
mod log;
pub mod parts;
mod peer;
mod txn;

#[allow(dead_code, unused_imports, reason = "the server uses the rest")]
#[path = "../../src/process/flags/mod.rs"]
mod flags;
#[path = "../../storage/tests/common/mod.rs"]
mod storage;

use evenkeel_storage::{Disk, OpenMode};

/// A parser, and what is claimed about it.
pub struct Target {
    /// What `scripts/fuzz` calls it.
    pub name: &'static str,
    /// Checks the claims for one input. The error is the parser's refusal, which is no finding.
    pub check: fn(&[u8]) -> Verdict,
    /// Inputs that are not refused.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Whether inputs consist of [`parts`].
    pub has_parts: bool,
}

/// Whether an input was taken, or why not.
pub type Verdict = Result<(), Box<dyn std::error::Error>>;

/// All of them.
pub static TARGETS: [Target; 6] = [
    Target { name: "log", check: log::check, seeds: log::seeds, has_parts: true },
    Target { name: "checkpoint", check: checkpoint::check, seeds: checkpoint::seeds, has_parts: true },
    Target { name: "peer", check: peer::check, seeds: peer::seeds, has_parts: true },
    Target { name: "txn", check: txn::check, seeds: txn::seeds, has_parts: true },
    Target { name: "config", check: config::check, seeds: config::seeds, has_parts: false },
    Target { name: "http2", check: http2::check, seeds: http2::seeds, has_parts: true },
];

/// Puts a file on a disk in memory.
fn plant(disk: &storage::TestDisk, path: &str, content: &[u8]) {
    storage::run(async {
        disk.create_dir_all(path.rsplit_once('/').expect("in a folder").0).await?;
        disk.open(path, OpenMode::Create).await?.write_at_and_sync(0, content.to_vec().into()).await
    })
    .expect("the disk has no faults");
}
