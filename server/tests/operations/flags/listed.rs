//! Tests that no etcd feature is overlooked: all of its RPCs are listed in `docs/etcd.md`, and all of its flags are in
//! our flag table, which is compared with that page.

use std::process::Command;

use super::said;
use crate::support::rpc::METHODS;
use crate::support::{evenkeel, reference};

#[test]
fn every_call_has_its_row() {
    for (name, _) in METHODS.iter() {
        let (service, method) = name.split_once('/').unwrap();
        let rows = include_str!("../../../../docs/etcd.md")
            .lines()
            .filter_map(|row| row.strip_prefix(&format!("| {service} |"))?.split('|').next());
        assert_eq!(rows.filter(|calls| calls.contains(&format!("`{method}`"))).count(), 1, "{name}");
    }
}

#[test]
fn every_flag_that_etcd_names_is_known() {
    let Some(etcd) = reference("etcd") else { return };
    let theirs = said(Command::new(etcd).arg("--help"));
    let ours = said(&mut evenkeel(["--help"]));
    let flags: Vec<_> = theirs.lines().filter_map(|line| line.strip_prefix("  --")?.split([' ', '=']).next()).collect();
    assert!(90 < flags.len(), "{theirs}");
    // Its help still has these two, which it refuses.
    for flag in flags.into_iter().filter(|flag| !matches!(*flag, "discovery" | "discovery-proxy")) {
        assert!(ours.contains(&format!("  --{flag} ")), "--{flag}");
    }
}
