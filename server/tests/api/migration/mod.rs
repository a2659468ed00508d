//! End-to-end tests of the migration in place, from real etcd to Evenkeel and back.

mod directories;
mod load;
mod past;
mod rolling;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Node, evenkeel, run};

const IMPORTED: &str = "imported etcd's data directory";

/// What a command prints, or its exit code and its error message.
fn output(command: &mut Command) -> Result<String, String> {
    let output = run(command);
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(printed.into()) } else { Err(format!("{}: {printed}{errors}", output.status)) }
}

fn util(command: &str, node: &Node) -> Command {
    let mut util = evenkeel(["util", command, "--data-dir"]);
    util.arg(node.data());
    util
}

/// Makes Evenkeel the program of the next start. etcd only warns about the variable, so it can stay.
fn switch_to_evenkeel(node: &mut Node) {
    node.program = crate::support::server();
    node.environment("ETCD_IMPORT_ETCD_DATA", Path::new("true"));
}

fn switch_to_etcd(node: &mut Node, etcd: &Path) {
    output(&mut util("export-etcd", node)).unwrap();
    node.program = etcd.into();
}

/// The length and the checksum of every file below `dir`, and the directories.
fn tree(dir: &Path) -> BTreeMap<PathBuf, (usize, u32)> {
    let mut all = BTreeMap::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let bytes = if path.is_dir() { Vec::new() } else { std::fs::read(&path).unwrap() };
        all.extend(if path.is_dir() { tree(&path) } else { BTreeMap::new() });
        all.insert(path, (bytes.len(), crc32c::crc32c(&bytes)));
    }
    all
}
