//! Differential tests: the same requests are sent to Evenkeel and to the reference etcd, and the responses are compared
//! field by field. A quarter of the requests go through the JSON gateways. See `docs/etcd.md`.
//!
//! `DIFFERENTIAL_CALLS` and `DIFFERENTIAL_SEED` select the calls. `DIFFERENTIAL_VERSION` selects an older etcd and its
//! release level, and `scripts/check-long` compares responses and flags with 3.5.21 and 3.6.8.
//!
//! Further tests give both programs generated JSON values, command lines, collector addresses, resolver configurations
//! and certificate hierarchies. `DIFFERENTIAL_ROUNDS=20` selects their long variants, which `scripts/check-long` runs.

mod cases;
mod command_lines;
mod fields;
mod gateway;
mod grammar;
mod json_spellings;
mod known;
mod listed;
mod older;
mod older_cases;
mod pair;
mod session;
mod tally;
mod watchers;

use std::path::Path;

use evenkeel::release::Release;
use session::Session;
use tally::Tally;

use crate::support::rpc::METHODS;
use crate::support::{oracle_program, program, run, server};

const USUAL_CALLS: usize = 3_000;
/// Calls to one pair of servers. Then a new pair gets the next seed.
const SESSION_CALLS: usize = 4_000;

const NEWEST: &str = "3.7.3";

/// The version of etcd to compare with. Evenkeel runs at its release level.
fn version() -> String {
    std::env::var("DIFFERENTIAL_VERSION").unwrap_or(NEWEST.into())
}

fn setting(name: &str, usual: usize) -> usize {
    std::env::var(name).map_or(usual, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[tokio::test]
async fn random_requests_are_answered_as_by_etcd_but_for_what_is_listed() {
    let calls = setting("DIFFERENTIAL_CALLS", USUAL_CALLS);
    let mut seed = setting("DIFFERENTIAL_SEED", 1) as u64;
    let mut tally = Tally::default();
    while tally.calls < calls && tally.left.is_empty() {
        let share = SESSION_CALLS.min(calls - tally.calls);
        let Some(session) = Session::start(&version(), seed, &[], &mut tally).await else { return };
        session.run("$CALL", share).await;
        println!("seed {seed}: {} calls so far", tally.calls);
        seed += 1;
    }
    println!("{tally}");
    assert!(tally.left.is_empty(), "mend these, or list them:\n{}", tally.left.join("\n"));
    tally.not_sent.keys().for_each(|name| assert_documented(name));
    for (method, _) in METHODS.iter() {
        assert!(calls < USUAL_CALLS || tally.outcomes.contains_key(method), "{method} was never called");
    }
}

#[tokio::test]
async fn a_downgrade_is_answered_as_by_etcd() {
    let mut tally = Tally::default();
    let Some(session) = Session::start(NEWEST, 1, &[], &mut tally).await else { return };
    session.downgrade().await;
    assert!(tally.left.is_empty(), "{}", tally.left.join("\n"));
}

#[tokio::test]
async fn a_planted_difference_is_found() {
    let mut tally = Tally::default();
    // The shortest lease is a second longer.
    let Some(session) = Session::start(NEWEST, 1, &["--election-timeout=4000"], &mut tally).await else { return };
    session.run("Lease/ $OF_LEASES", 200).await;
    assert!(tally.left.iter().any(|left| left.contains("/TTL: ours 6, etcd's 5")), "{:?}", tally.left);
}

fn assert_documented(name: &str) {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/etcd.md")).unwrap();
    assert!(manual.contains(&format!("\n| `{name}` |")), "give {name} a row in docs/etcd.md");
}

#[test]
fn every_exemption_is_in_the_manual() {
    for (name, ..) in older::listed(Release::V3_5).chain(listed::LISTED.iter().copied()) {
        assert_documented(name);
    }
}

/// Each flag gets the default value that etcd's help text shows. `--version` ends both programs once they have parsed it.
#[test]
fn every_flag_that_etcd_accepts_is_accepted() {
    let Some(etcd) = oracle_program(&version(), "etcd") else { return };
    let help = run(&mut program(&etcd, ["--help"]));
    let help = String::from_utf8([help.stdout, help.stderr].concat()).unwrap();
    let with_default = |line: &str| {
        let name = line.trim_start().strip_prefix("--")?.split([' ', '=']).next()?;
        let default = line.split('\'').nth(1).or(line.split_whitespace().nth(1));
        Some(format!("--{name}={}", default.unwrap_or("0")))
    };
    let mut flags = Vec::from_iter(help.lines().filter_map(with_default));
    assert!(70 < flags.len(), "{help}");
    let accepts = |path: &Path, flag: &str| run(&mut program(path, [flag, "--version"])).status.success();
    flags.retain(|flag| !accepts(&server(), flag) && accepts(&etcd, flag));
    assert_eq!(flags, [""; 0]);
}
