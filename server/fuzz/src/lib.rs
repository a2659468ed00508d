//! Fuzz targets for the server's parsers. Each target accepts arbitrary bytes and panics if one of its invariants is
//! violated.
//!
//! The targets fix up checksums before the parser sees its input, and they generate their seed inputs in code. Both
//! depend on the formats, so `tests/seeds.rs` checks that they stay up to date. Only `examples/fuzz.rs` depends on
//! libFuzzer.
#![cfg(not(madsim))]

mod checkpoint;
mod config;
mod etcd_wal;
mod gateway;
mod host;
mod http1;
mod http2;
mod log;
pub mod parts;
mod peer;
mod txn;

use evenkeel_storage::{Disk, OpenMode};
use evenkeel_storage_fixtures::{TestDisk, run};

/// A fuzz target: a parser and the invariants that are checked for it.
pub struct Target {
    /// The name by which `scripts/fuzz` selects the target.
    pub name: &'static str,
    /// Checks the invariants for one input. An error means that the input was rejected, which is not a bug.
    pub check: fn(&[u8]) -> Verdict,
    /// Returns valid inputs for the seed corpus.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Whether inputs consist of [`parts`].
    pub has_parts: bool,
}

/// `Ok` if an input was accepted, or the reason why it was rejected.
pub type Verdict = Result<(), Box<dyn std::error::Error>>;

/// All fuzz targets.
pub static TARGETS: [Target; 13] = [
    Target { name: "log", check: log::check, seeds: log::seeds, has_parts: true },
    Target { name: "checkpoint", check: checkpoint::check, seeds: checkpoint::seeds, has_parts: true },
    Target { name: "etcd-wal", check: etcd_wal::check, seeds: etcd_wal::seeds, has_parts: true },
    Target { name: "peer", check: peer::check, seeds: peer::seeds, has_parts: true },
    Target { name: "txn", check: txn::check, seeds: txn::seeds, has_parts: true },
    Target { name: "config", check: config::check, seeds: config::seeds, has_parts: false },
    Target { name: "http2", check: http2::check, seeds: http2::seeds, has_parts: true },
    Target { name: "json", check: gateway::check_json, seeds: gateway::json_seeds, has_parts: false },
    Target { name: "websocket", check: http1::check_websocket, seeds: http1::websocket_seeds, has_parts: false },
    Target { name: "http1", check: http1::check, seeds: http1::seeds, has_parts: false },
    Target { name: "arguments", check: host::check_arguments, seeds: host::arguments_seeds, has_parts: false },
    Target { name: "cgroup", check: host::check_cgroup, seeds: host::cgroup_seeds, has_parts: false },
    Target { name: "dns", check: host::check_dns, seeds: host::dns_seeds, has_parts: false },
];

/// Writes a file to an in-memory disk.
fn plant(disk: &TestDisk, path: &str, content: &[u8]) {
    run(async {
        disk.create_dir_all(path.rsplit_once('/').expect("the path has a directory").0).await?;
        disk.open(path, OpenMode::Create).await?.write_at_and_sync(0, content.to_vec().into()).await
    })
    .expect("the disk has no faults");
}
