//! Tests `sim inspect`.

use std::process::Command;

use serde_json::Value;

use super::{CLUSTER, expecting, sim};

fn json(text: &str) -> Value {
    serde_json::from_str(text.lines().next().unwrap_or_default()).unwrap_or_else(|_| panic!("{text}"))
}

fn inspect(scenario: &str, more: &[&str]) -> Value {
    json(&sim("inspect", scenario, &[more, &["--format=json"]].concat()))
}

#[test]
fn a_member_behind_a_partition_lags_and_has_not_diverged() {
    let at = inspect(CLUSTER, &["--at=7s", "--prefix=k/", "--log", "--members=n3", "--since=3s"]);
    let [n1, n3] = [0, 2].map(|place| &at["members"][place]);
    assert_eq!((&n1["role"], &n3["role"]), (&"leader".into(), &"pre-candidate".into()), "{at}");
    assert!(n3["state"]["applied_index"].as_u64() < n1["state"]["applied_index"].as_u64(), "{at}");
    assert_eq!(at["faults"][0]["text"], "cut: n3 from and to all others (step cable)");
    assert_eq!(at["listing"]["revision"], n1["state"]["revision"]);
    let differences = at["differences"].as_array().unwrap();
    let log = at["log"].as_array().unwrap();
    assert!(!differences.is_empty() && differences.iter().all(|it| it["why"] == "lag"), "{at}");
    let is_selected = |it: &Value| it["member"] == "n3" && (3e9..=7e9).contains(&it["at_ns"].as_f64().unwrap());
    assert!(!log.is_empty() && log.iter().all(is_selected), "{at}");

    let end = inspect(CLUSTER, &[]);
    assert_eq!((&end["faults"], &end["differences"]), (&json("[]"), &json("[]")), "{end}");
}

#[test]
fn the_default_moment_is_the_failure_and_an_event_has_taken_effect() {
    let failing = inspect(&expecting("after = 'cut'\nwithin = '3s'\nthat = 'served(far)'"), &[]);
    assert_eq!(failing["at_ns"], failing["verdict"]["at_ns"]);
    let elected = inspect(CLUSTER, &["--at=elected"]);
    assert!(elected["members"].as_array().unwrap().iter().any(|it| it["role"] == "leader"), "{elected}");
}

#[test]
fn a_key_that_has_diverged_is_named() {
    let scenario = CLUSTER.replace("nodes = 3", "nodes = 3, corrupt_check = '60s'").replace(
        "do = \"cut\", link = \"n3 -/- others\", for = \"20s\"",
        "do = 'corrupt', node = 'n3', what = 'write'",
    );
    let text = sim("inspect", &scenario, &["--at=5s"]);
    assert!(text.lines().any(|line| line.contains("k/00") && line.contains("DIVERGED")), "{text}");
}

#[test]
fn inspecting_a_generated_seed_leaves_its_hash_unchanged() {
    let run = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    };
    let folder = tempfile::tempdir().unwrap();
    run(&["fuzz", "--seeds=6", "--out", folder.path().to_str().unwrap()]);
    let results = std::fs::read_to_string(folder.path().join("results.ndjson")).unwrap();
    let results = Vec::from_iter(results.lines().map(json).filter(|line| line["seed"].is_u64()));
    for result in &results {
        let seed = result["seed"].to_string();
        let at = format!("--at={}ns", result["simulated_ns"].as_u64().unwrap() / 3);
        assert_eq!(
            json(&run(&["inspect", &seed, &at, "--prefix=", "--log=trace", "--format=json"]))["hash"],
            result["hash"]
        );
    }
    assert_eq!(results.len(), 6);
}

#[test]
fn a_moment_or_a_member_that_the_run_lacks_is_an_error() {
    for (options, message) in [
        (&["--at=1h"][..], "the run ends at"),
        (&["--at=failure"], "the run does not fail"),
        (&["--at=99999999"], "a time needs a unit"),
        (&["--at=electd"], "its event names are"),
        (&["--log", "--members=n4"], "choose from n1, n2, n3"),
        (&["--export=."], "is not empty"),
        (&["--at=0s", "--export=unused"], "no member has any data"),
    ] {
        let text = sim("inspect", CLUSTER, options);
        assert!(text.contains(message) && !text.contains("Members"), "{text}");
    }
}
