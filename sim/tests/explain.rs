//! Tests that `sim explain` names the client group, the member and the cause of a failed expectation.

#![allow(clippy::disallowed_methods, reason = "real files and real processes, outside every run")]
#![cfg(madsim)]

#[path = "explain/inspect.rs"]
mod inspect;
#[path = "explain/what_if.rs"]
mod what_if;

use std::process::Command;

use evenkeel_scenario::registry::{ArgKind, PROBES};

/// n1 is the leader from 2 s on. The step `cable` cuts n3 off at 3 s, until all faults end at 8 s.
const CLUSTER: &str = r#"
scn = 1
name = "explained"
about = "A failure to explain."
client = [
    { id = "near", on = "n1", rate = 10, timeout = "1s" },
    { id = "far", on = "n3", rate = 10, timeout = "1s" },
    { id = "watcher", on = "n3", mix = { watch = 1 }, rate = 2 },
]
cluster = { nodes = 3 }
step = [
    { at = "2s", do = "transfer", to = "n1" },
    { id = "cable", at = "3s", do = "cut", link = "n3 -/- others", for = "20s" },
    { at = "8s", do = "quiesce" },
]
"#;
const CABLE: &str = "Likely cause: step `cable` at 3.000 s";

/// Runs seed 0, unless `more` selects others.
fn sim(command: &str, scenario: &str, more: &[&str]) -> String {
    let seed = (!more.iter().any(|option| option.starts_with("--seeds"))).then_some("--seed=0");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("scenario.toml");
    std::fs::write(&path, scenario).expect("a file");
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = sim.current_dir(&folder).args([command, "scenario.toml"]).args(seed).args(more).output();
    let output = output.expect("the simulator runs");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Asserts that the explanation of `scenario` contains each of `wanted`, and none of `unwanted` after the failure.
#[track_caller]
fn assert_explains(scenario: &str, wanted: &[&str], unwanted: &[&str]) {
    let text = sim("explain", scenario, &[]);
    let (_, diagnosis) = text.split_once("\nObserved: ").unwrap_or_else(|| panic!("no failure in:\n{text}"));
    wanted.iter().for_each(|part| assert!(text.contains(part), "no {part:?} in:\n{text}"));
    unwanted.iter().for_each(|part| assert!(!diagnosis.contains(part), "{part:?} in:\n{text}"));
}

fn expecting(keys: &str) -> String {
    format!("{CLUSTER}\n[[expect]]\nid = \"it\"\n{keys}\n")
}

#[test]
fn a_step_is_a_cause_only_if_the_failure_needs_it() {
    let failing = expecting("after = 'cut'\nwithin = '3s'\nthat = 'served(far)'");
    let with = |step: &str| failing.replace("step = [", &format!("step = [{{ id = 'other', at = '3s', {step} }},"));
    assert_explains(&with("do = 'drop', link = 'n3 <-> n1', share = 0.01"), &[CABLE], &["`other`"]);
    assert_explains(&with("do = 'cut', link = 'n3 -/- others'"), &["No single step was found"], &["Likely cause"]);
}

#[test]
fn a_step_for_a_program_is_a_usage_error() {
    let text = sim("run", &CLUSTER.replace("do = \"quiesce\"", "do = 'end_lease'"), &[]);
    assert!(text.contains("needs a program under test") && !text.contains("FAILED"), "{text}");
}

#[test]
fn the_previous_release_needs_its_own_simulator() {
    let text = sim("run", &CLUSTER.replace("nodes = 3", "build = 'either'"), &[]);
    assert!(text.contains("use scripts/sim-mixed"), "{text}");
}

#[test]
fn a_failure_about_a_key_is_told_without_the_operations_on_other_keys() {
    let ops = r#"['2s n1 put wanted', '2100ms n1 put other', '4s n1 put wanted', '5s n1 watch wanted rev=1']"#;
    let scenario =
        format!("scn = 2\nname = 'key'\ncluster.mutants = ['watch-from-now']\nclient = [{{ id = 'w', ops = {ops} }}]");
    let text = sim("explain", &scenario, &[]);
    assert!(text.contains("check fails") && text.contains("put wanted = c1") && !text.contains("put other"), "{text}");
}

#[test]
fn the_liveness_check_finds_a_member_that_is_stuck_until_a_fault_ends() {
    // The seed and the ID of the step decide the quorum.
    let lasting = CLUSTER
        .replace("n3 -/- others", "n3 -/- n1")
        .replace("\"quiesce\"", "'quiesce', id = 'c', liveness = 'lasting_faults'");
    // From this version of the language on, members relay messages by default.
    let relaying = lasting.replace("scn = 1", "scn = 2");
    let text = sim("run", &relaying.replace("nodes = 3", "nodes = 3, mutants = ['relay-counts-as-sender']"), &[]);
    assert!(text.contains("the quorum n2, n3 has had no fault for 60s, but n3 does not complete a read"), "{text}");
    // Without relaying, n3 has the excuse `no relay`, and serves once the quorum is alone.
    for scenario in [relaying, lasting] {
        let text = sim("run", &scenario, &[]);
        assert!(text.contains(" ok") && !text.contains("FAILED"), "{text}");
    }
}

#[test]
fn an_excused_quorum_must_still_serve_alone() {
    let mutants = "[{ name = 'prevote-term-echo', on = 'n2' }, { name = 'prevote-term-echo', on = 'n3' }]";
    let scenario = CLUSTER
        .replace("nodes = 3", &format!("nodes = 3, mutants = {mutants}"))
        .replace("n3 -/- others", "n3 -/- n1")
        .replace("\"quiesce\"", "'quiesce', liveness = 'lasting_faults', faulty = 'n1'");
    let text = sim("run", &scenario, &[]);
    assert!(text.contains("the quorum n2, n3 has had no fault for 60s"), "{text}");
}

#[test]
fn neither_a_slow_disk_nor_missing_relays_excuse_a_leader_that_commits_nothing() {
    const STALLED: &str = r#"
        scn = 2
        name = "stalled"
        cluster = { nodes = 5, indirect_paths = false }
        client = [{ id = "w", on = "n3", mix = { put = 1 }, value_size = "2KiB", rate = 2, timeout = "1s" }]
        step = [
            { at = "2s", do = "transfer", to = "n1" },
            { at = "3s", do = "cut", link = "n1, n2 -> n3, n4, n5", larger_than = 1400 },
            { at = "3s", do = "disk", node = "n1", fsync = "300ms" },
            { at = "4s", do = "quiesce", liveness = "lasting_faults", faulty = "n1, n2" },
        ]
    "#;
    let text = sim("run", STALLED, &["--mutant", "minority-restarts-stall-timeout"]);
    assert!(text.contains("the quorum n3, n4, n5 has had no fault for 60s"), "{text}");
    let text = sim("run", STALLED, &[]);
    assert!(text.contains(" ok") && !text.contains("FAILED"), "{text}");
    // A link that still passes the smallest requests is no `selective loss`.
    let text = sim("run", &STALLED.replace("1400", "300"), &["--mutant", "minority-restarts-stall-timeout"]);
    assert!(text.contains("the quorum n3, n4, n5 has had no fault for 60s"), "{text}");
}

#[test]
fn a_slow_leader_hands_over_to_a_quorum_with_a_voter_that_it_does_not_reach() {
    const SLOW: &str = r#"
        scn = 2
        name = "hidden"
        cluster = { nodes = 3, indirect_paths = false, transfer_slow_leader = true }
        run = { for = "200s", settle = "1s" }
        step = [
            { at = "2s", do = "transfer", to = "n1" },
            { at = "9s", do = "cut", link = "n1 -/- n2" },
            { at = "9s", do = "slow", link = "n1 <-> n3", add = "1s..2s" },
            { at = "10s", do = "quiesce", liveness = "lasting_faults", faulty = "n1" },
        ]
    "#;
    let text = sim("run", SLOW, &["--mutant", "leader-ignores-hidden-voter"]);
    assert!(text.contains("the quorum n2, n3 has had no fault for 60s"), "{text}");
    let text = sim("run", SLOW, &[]);
    assert!(text.contains(" ok") && !text.contains("FAILED"), "{text}");
}

#[test]
fn no_minority_is_taken_down_before_a_member_has_returned_from_a_clean_stop() {
    const STOPPING: &str = r#"
        scn = 2
        name = "stopping"
        cluster = { disk = { fsync = "100ms" } }
        run = { for = "100s", settle = "1s" }
        step = [
            { at = "9s", do = "restart", node = "follower", kind = "clean", down = "70s" },
            { at = "9001ms", do = "quiesce", liveness = "minority_loss" },
        ]
    "#;
    let trace = tempfile::NamedTempFile::new().expect("a temporary file");
    let text = sim("run", STOPPING, &["--trace", trace.path().to_str().expect("a plain path")]);
    assert!(text.contains(" ok") && !text.contains("FAILED"), "{text}");
    let trace = std::fs::read_to_string(trace).expect("the trace");
    let (before, _) = trace.split_once(r#""event":"liveness""#).expect("the check begins");
    assert_eq!(before.matches(r#""event":"ready""#).count(), 4, "three members start, and one starts again");
}

#[test]
fn neither_a_former_leader_nor_a_lossy_link_without_relays_excuses_a_quorum_that_elects_nobody() {
    let mutants = "[{ name = 'prevote-term-echo', on = 'n2' }, { name = 'prevote-term-echo', on = 'n3' }]";
    let scenario = CLUSTER
        .replace("do = \"cut\", link = \"n3 -/- others\"", "do = 'drop', link = 'n1 <-> others', share = 0.98")
        .replace("\"quiesce\"", "'quiesce', liveness = 'lasting_faults', faulty = 'n1'");
    let text = sim("run", &scenario.replace("nodes = 3", &format!("nodes = 3, mutants = {mutants}")), &[]);
    assert!(text.contains("the quorum n2, n3 has had no fault for 60s"), "{text}");
    let text = sim("run", &scenario, &[]);
    assert!(text.contains(" ok") && !text.contains("FAILED"), "{text}");
}

#[test]
fn a_fault_that_the_liveness_check_keeps_is_reported_with_its_real_duration() {
    let scenario = CLUSTER
        .replace("scn = 1", "scn = 2")
        .replace(
            "nodes = 3",
            "nodes = 3, watch_batch = 7, disk = { torn = true }, mutants = ['relay-counts-as-sender']",
        )
        .replace("n3 -/- others", "n3 -/- n1")
        .replace("\"quiesce\"", "'quiesce', id = 'c', liveness = 'lasting_faults'");
    let text = sim("explain", &scenario, &[]);
    assert!(
        text.contains("and n1 for 65.") && text.contains("20s, because the liveness check keeps the fault"),
        "{text}"
    );
    assert!(text.contains("These settings differ from the defaults: watch_batch = 7, disk.torn = true."), "{text}");
}

#[test]
fn a_panic_is_told_once_with_its_callers_and_its_phase() {
    let text = sim("explain", include_str!("../../scenarios/regressions/restored-member-loses-its-term.toml"), &[]);
    assert_eq!(text.matches("an entry of term").count(), 1, "{text}");
    assert!(
        text.contains("called by evenkeel_server::boot") && text.contains("It occurs while the workload"),
        "{text}"
    );
}

#[test]
fn a_shrunk_expectation_holds_once_its_cause_is_removed() {
    const SLOW: &str = r#"
        scn = 2
        name = "slow"
        cluster = { election_ticks = 40, watch_batch = 7 }
        client = [{ id = "w", rate = 20, count = 4, timeout = "500ms" }, { id = "other", rate = 20 }]
        step = [
            { at = "6s", do = "slow", link = "n1 -> n2", add = "1ms", for = "1s" },
            { at = "8s", do = "restart", node = "leader", kind = "power_loss", down = "9s" },
        ]
    "#;
    for claim in ["within = '3s'\nafter = 'restart'\nthat = 'writes(w) > 5'", "at_end = 'writes(w) in 8s..12s > 9'"] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("small.toml");
        let scenario = format!("{SLOW}\n[[expect]]\nid = 'it'\n{claim}");
        let told = sim("shrink", &scenario, &["--seconds=99", "--out", path.to_str().unwrap()]);
        let repro = std::fs::read_to_string(path).expect(&told);
        let run = |more: &[&str]| {
            let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
            sim.arg("run").arg(folder.path().join("small.toml")).args(more).output().unwrap().status.code()
        };
        assert_eq!((run(&[]), run(&["--set=election_ticks=5"])), (Some(1), Some(0)), "{repro}");
        assert!(!repro.contains("do = \"slow\"") && !repro.contains("watch_batch = 7"), "{repro}");
    }
}

#[test]
fn only_the_group_that_is_not_served_is_blamed() {
    let wanted = [
        "`served(branch_office_on_the_island)` is false",
        "the clients of `branch_office_on_the_island` make ",
        " to n3: none succeeded",
        "n3 has no leader",
        "n1 is the leader",
        "rejected by n2 (still following n1)",
        "until the run fails 6.0 s later",
        CABLE,
    ];
    assert_explains(include_str!("explain/two-sites.toml"), &wanted, &["`office`", "(office)", "longer"]);
}

#[test]
fn each_client_probe_leads_to_the_group_its_member_and_the_fault() {
    for condition in [
        "progress(far) in 4s..7s",
        "served(far) in 4s..7s",
        "stall(far) < 2s during cable",
        "stall(far) < 2s",
        "max_unavail(far) < 2s && max_unavail(near) < 2s",
        "reads(far) in 4s..7s > 0",
        "writes(far) in 4s..7s > 0",
        "acks(far) > 1000 while role(n3) == 'pre_candidate'",
        "errors(far) in 3s..8s subset ['no_space']",
    ] {
        let wanted = ["the clients of `far` make ", " to n3: ", CABLE, "instead of 20s, because all faults end"];
        assert_explains(&expecting(&format!("at_end = \"{condition}\"")), &wanted, &["`near`"]);
    }
    let wanted = ["of `watcher` (`watch ", "on n3) receives no event", CABLE];
    assert_explains(&expecting("at_end = \"watch_stall(watcher) < 3s\""), &wanted, &["`far`"]);
}

#[test]
fn a_high_latency_is_traced_to_a_slow_link() {
    let scenario = expecting("at_end = \"latency(far, max) < 100ms\"");
    let scenario = scenario.replace("do = \"cut\"", "do = \"slow\", add = \"80ms\"");
    assert_explains(&scenario, &["a client of `far` sends", "which is the max latency", CABLE], &["`near`"]);
}

/// Returns a scenario with a harmless delay on one link, and with these keys of the cluster, the clients and other steps.
fn with_harmless_delay(cluster: &str, client: &str, steps: &str, condition: &str) -> String {
    format!(
        r#"scn = 2
name = "explained"
cluster = {{ {cluster} }}
client = [{{ id = "w", {client} }}]
step = [{{ id = "harmless", at = "1s", do = "slow", link = "n1 <-> n2", add = "1ms" }}, {steps} {{ at = "8s", do = "quiesce" }}]
expect = [{{ id = "it", at_end = "{condition}" }}]
"#
    )
}

#[test]
fn a_negligible_delay_is_not_blamed_instead_of_the_cause() {
    let restore = r#"{ id = "r", at = "3s", do = "restore", age = "2s" },"#;
    let scenario = with_harmless_delay("", "rate = 20", restore, "max_unavail(w) in 2s..8s < 300ms");
    assert_explains(&scenario, &["Likely cause: step `r` at 5.0", "killed for the restore"], &["harmless"]);

    let large_puts = r#"mix = { put = 1 }, rate = 2, value_size = "200kB""#;
    for key in ["net.bandwidth", "net.client_bandwidth", "disk.bandwidth"] {
        let scenario = with_harmless_delay(&format!("{key} = '1MB'"), large_puts, "", "latency(w, p50) < 100ms");
        let cause = format!("Likely cause: the setting `{key}`, at which a value of 200000 bytes takes 200 ms.");
        assert_explains(&scenario, &[&cause], &["harmless"]);
    }

    let disks = r#"{ id = "disks", at = "2s", do = "disk", node = "all", fsync = "300ms" },"#;
    let scenario = with_harmless_delay("", "mix = { put = 1 }", disks, "latency(w, p50) in 3s..6s < 100ms");
    assert_explains(&scenario, &["Likely cause: step `disks`"], &["harmless"]);

    let scenario = with_harmless_delay("quota = '500kB'", large_puts, "", "max_unavail(w) < 2s");
    assert_explains(&scenario, &["(no space) after a NOSPACE alarm at ", "`disarm`"], &["harmless"]);
}

#[test]
fn a_fault_is_not_blamed_for_a_problem_that_it_did_not_cause() {
    let kill = r#"{ id = "kill", at = "4s", do = "restart", node = "follower", down = "1500ms" },"#;
    let pause = format!(r#"{kill} {{ id = "p", at = "4100ms", do = "pause_clients", client = "w", for = "3s" }},"#);
    for (cluster, client, steps, cause) in [
        ("", "start = '7500ms'", kill, "Likely cause: the clients of `w` wait for their `start` at 7.500 s."),
        ("", "timeout = '100us'", kill, "The requests already fail at "),
        ("", "rate = 10", &pause, "Likely cause: step `p` at 4.100 s"),
        ("quota = '4KiB'", "value_size = 200, rate = 40", kill, "after a NOSPACE alarm at "),
    ] {
        let scenario = with_harmless_delay(cluster, client, steps, "served(w) in 4500ms..6s");
        assert_explains(&scenario, &[cause], &["`kill`", "alarm at 5."]);
    }
}

#[test]
fn a_leak_is_explained_with_the_history_and_the_state_of_its_member() {
    let steps = r#"{ at = "3s", do = "member", change = "add-learner" }, { at = "4s", do = "transfer", to = "n4" },"#;
    let scenario =
        with_harmless_delay("mutants = ['no-snapshots'], limits.healthy_for = 1", "rate = 10", steps, "true");
    let text = sim("explain", &scenario, &[]);
    assert!(text.contains("n4 starts for the first time") && text.contains("but the step is rejected at"), "{text}");

    let scenario = CLUSTER.replace("nodes = 3", "nodes = 3, mutants = ['abandoned-proposal-stays']");
    assert_explains(&scenario, &["but 0 is due.\nAt "], &["Two observations"]);
}

#[test]
fn the_member_that_lags_is_named() {
    for keys in ["always = \"converged in 6s..7s\"", "always = \"max(applied) - min(applied) < 15\""] {
        assert_explains(&expecting(keys), &["n3 lags: its applied index is ", CABLE], &["n2 lags", "n1 lags"]);
    }
}

#[test]
fn a_lagging_member_is_said_to_wait_for_a_snapshot_only_while_it_does() {
    const PENDING: &str = "it has not installed the Raft snapshot that n1 began to send at 4.";
    let steps = r#"{ at = "1500ms", do = "transfer", to = "n1" }, { at = "2s", do = "cut", link = "n3 -/- others", for = "2s" }, { at = "6s", do = "cut", link = "n3 -/- others" },"#;
    let scenario = |rate: u64| {
        let cluster =
            format!("snapshot_count = 20, snapshot_catchup = 5, snapshot_chunk = 2048, snapshot_rate = {rate}");
        let client = r#"mix = { put = 1 }, rate = 40, value_size = 1000, on = "n1""#;
        with_harmless_delay(&cluster, client, steps, "converged in 6500ms..7s").replace("at_end", "always")
    };
    assert_explains(&scenario(10_000), &["n3 lags", PENDING], &[]);
    assert_explains(&scenario(10_000_000), &["n3 lags"], &["has not installed"]);
}

#[test]
fn an_event_is_located_and_a_missing_one_is_reported() {
    let scenario = expecting("never = \"step_down(any) in 3s..8s\"").replace("n3 -/- others", "n1 -/- others");
    assert_explains(&scenario, &["occurs on n1 at ", CABLE], &[]);
    let scenario = expecting("within = \"2s\"\nafter = \"cable\"\nthat = \"elected\"");
    assert_explains(&scenario, &["`elected` does not occur between 3.000 s and 5.000 s", "n1 is the leader"], &[]);
}

/// Iterates over the registry, so that it also covers probes that are added later.
#[test]
fn every_probe_gets_a_diagnosis() {
    // Two readings of `converged` can differ at the same moment, so it has a test of its own.
    for probe in PROBES.iter().filter(|probe| probe.name != "converged") {
        // Each condition is false whatever the probe returns.
        let value = probe.name;
        let condition = match probe.args.first() {
            _ if value == "latency" => "latency(near, p99) < 0s".to_owned(),
            _ if value == "errors" => "(errors subset errors) == false".to_owned(),
            Some(ArgKind::Nodes | ArgKind::Clients) => format!("any({value} != {value})"),
            _ => format!("{value} != {value}"),
        };
        let scenario = expecting(&format!("within = \"1s\"\nafter = \"cable\"\nthat = \"{condition}\""));
        let text = sim("explain", &scenario, &[]);
        assert!(text.contains("\nDecided by: `") && text.contains("n1 is the leader"), "{value}:\n{text}");
        assert!(text.contains("No single step was found") && !text.contains(CABLE), "{value}:\n{text}");
    }
}

#[test]
fn a_fault_that_outlasts_the_scenario_is_reported_with_its_real_duration() {
    let scenario = expecting("at_end = \"stall(far) < 1s\"").replace("    { at = \"8s\", do = \"quiesce\" },\n", "");
    let scenario = scenario.replace("scn = 1\n", "scn = 1\nrun = { for = \"6s\" }\n");
    assert_explains(&scenario, &["for 3.0 s instead of 20s, because the scenario ends"], &[]);
}

#[test]
fn the_mutant_is_named_as_the_cause() {
    let scenario = CLUSTER.replace("nodes = 3", "nodes = 3, mutants = [\"ack-before-fsync\"]");
    let text = sim("explain", &scenario, &[]);
    assert!(text.contains("The mutant `ack-before-fsync` is enabled: entries are acknowledged"), "{text}");
    assert!(text.contains("\nLikely cause: the mutant `ack-before-fsync`"), "{text}");
    assert!(!text.contains("Decided by"), "a checker's failure is not treated as an expectation:\n{text}");
}

#[test]
fn the_report_shows_a_pause_of_clients_and_no_fault_that_never_began() {
    let page = tempfile::NamedTempFile::with_suffix(".html").expect("a temporary file");
    let scenario = r#"scn = 2
name = "paused"
client = [{ id = "w", rate = 5 }]
step = [{ at = "1s", do = "pause_clients", client = "w", for = "5s" }, { at = "2s", do = "quiesce" }]
"#;
    let text = sim("run", scenario, &["--report", page.path().to_str().expect("a plain path")]);
    let html = std::fs::read_to_string(page.path()).expect("the report");
    assert!(html.contains("of the clients of `w`") && html.contains("the clients of `w` resume"), "{text}");
    assert!(!html.contains("disk fault ends") && !html.contains("\"resumes\""));
}

#[test]
fn recording_the_evidence_does_not_change_the_run() {
    let scenario = expecting("at_end = \"all(fsyncs < 1) || !converged\"");
    let hash = |more: &[&str]| {
        let text = sim("run", &scenario, &[&["--format", "json"], more].concat());
        let run: serde_json::Value = serde_json::from_str(text.lines().next().expect("a line")).expect("JSON");
        assert!(run["hash"].is_string() && run["verdict"]["what"] == "it", "{text}");
        run["hash"].clone()
    };
    assert_eq!(hash(&[]), hash(&["--trace", "trace.jsonl"]));
}

#[test]
fn a_failed_run_prints_its_terms_and_what_the_partition_cost() {
    let text = sim("run", &expecting("at_end = 'all(disk_bytes < 1) || writes(far) in 4s..7s > 0'"), &[]);
    for part in ["\n    disk_bytes(n3) = ", "B\n", "\n    writes(far) in 4s..7s = 0\n  replay: "] {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
    let row = text.lines().find_map(|line| line.strip_prefix("  far ")).unwrap_or_else(|| panic!("{text}"));
    let row: Vec<&str> = row.split_whitespace().collect();
    assert!(5.0 <= row[2].parse::<f64>().expect("a time") && row[3] == "s" && row[4] != "0", "{text}");
}

#[test]
fn an_unexpected_warning_is_quoted_with_its_member() {
    let scenario = format!("{CLUSTER}expect = [{{ id = 'quiet', never = 'log.warning in 3s..8s' }}]");
    assert_explains(&scenario, &["`log.warning` occurs", "on n3 at", "with the message \""], &[]);
}

#[test]
fn a_failed_drill_is_explained_by_its_own_cluster() {
    let scenario = CLUSTER.replace("do = \"transfer\", to = \"n1\"", "do = \"drill\", incident = \"full-disk\"");
    let text = sim("explain", &scenario, &["--mutant", "puts-fill-the-wal"]);
    assert!(text.contains("logs: the disk is full") && text.contains("Observed: in the drill `full-disk`"), "{text}");
    assert!(text.contains("restored201 starts") && !text.contains("cable") && !text.contains("near"), "{text}");
}

#[test]
fn a_mutant_that_changed_nothing_is_not_the_cause() {
    let scenario = format!("{CLUSTER}expect = [{{ id = \"e\", at_end = \"max_unavail(far) < 3s\" }}]");
    let text = sim("explain", &scenario, &["--mutant", "puts-fill-the-wal"]);
    assert!(text.contains(CABLE), "{text}");
}

#[test]
fn the_permissions_the_location_and_the_bandwidth_of_clients_are_named() {
    let scenario = |keys: &str| format!("scn = 2\nname = 'explained'\nabout = 'A failure.'\n{keys}");
    let user = |permissions: &str, claim: &str| {
        scenario(&format!(
            "client = [{{ id = 'u', user = 'alice', permissions = '{permissions}', location = 'n1' }}]\n\
             run.for = '6s'\nstep = [{{ at = '1s', do = 'users' }}]\nexpect = [{{ id = 'it', at_end = '{claim}' }}]"
        ))
    };
    let wanted = [
        "They are located at n1, and share its links to the other members. Their user `alice` starts with the permissions `write`.",
    ];
    assert_explains(&user("write", "served(u)"), &wanted, &[]);
    assert_explains(&user("write 0..4", "writes(u) in 3s..6s == 0"), &["succeeded"], &["reject the requests"]);
    let overload = "cluster.net.bandwidth = '55kB'\nclient = [{ id = 'w', value_size = '20kB' }]\nstep = [{ at = '10s', do = 'quiesce' }]";
    let text = sim("explain", &scenario(overload), &[]);
    assert!(text.contains("`availability`") && text.contains("Likely cause: the setting `net.bandwidth`"), "{text}");
}

#[test]
fn of_two_overlapping_faults_only_the_one_that_still_lasts_is_blamed() {
    for fault in ["do = 'pause_clients', client = 'w'", "do = 'pause', node = 'all'"] {
        let scenario = format!(
            "scn = 2\nname = 'explained'\nabout = 'A failure.'\nclient = [{{ id = 'w' }}]\n\
             step = [{{ id = 'short', at = '2s', for = '1s', {fault} }}, {{ id = 'long', at = '2500ms', for = '7s', {fault} }}]\n\
             expect = [{{ id = 'it', at_end = 'acks(w) in 6s..8s > 0' }}]"
        );
        assert_explains(&scenario, &["Likely cause: step `long`"], &["`short`"]);
    }
}

#[test]
fn the_checker_of_errors_judges_the_rejection_of_an_unread_watch() {
    const UNREAD: &str = r#"
        scn = 2
        name = "unread"
        about = "A client opens watches and leaves them unread, while three others use all streams."
        cluster = { nodes = 1, limits = { watch_streams = 3 } }
        client = [
            { id = "a", ops = ["1s watch a for=80s"] },
            { id = "b", ops = ["1s watch b for=80s"] },
            { id = "c", ops = ["1s watch c for=80s"] },
        ]
        run = { for = "60s" }
        step = [{ at = "2s", do = "misbehave", how = "unread", repeat = { every = "8s", times = 5 } }]
    "#;
    for (limit, is_reached) in [("watch_streams = 3", true), ("watch_streams = 100", false)] {
        let text = sim("run", &UNREAD.replace("watch_streams = 3", limit), &["--seeds=10", "--format=json"]);
        assert_eq!(text.matches(r#""kind":"pass""#).count(), 10, "{text}");
        assert_eq!(text.contains("rule rejections: cause of an error"), is_reached, "{text}");
    }
}

#[test]
fn a_wrong_watch_is_explained_by_the_mutant_and_the_last_snapshot_of_its_member() {
    let scenario = r#"
scn = 1
name = "rewound"
about = "A watch is rewound below the compacted revision, in a run with many unrelated steps."
cluster = { nodes = 3, snapshot_count = 5, snapshot_catchup = 1, mutants = ["watch-time-travel"] }
client = [
    { id = "w", on = "n1", mix = { put = 1 }, rate = 10 },
    { id = "watcher", on = "n3", ops = ["2s watch .. rev=1 for=8s"] },
]
step = [
    { at = "1500ms", do = "transfer", to = "n1" },
    { at = "2500ms", do = "compact", keep = 3 },
    { id = "cable", at = "3s", do = "cut", link = "n3 -/- others", for = "3s" },
    { at = "3100ms", do = "defrag", node = "n1", repeat = { every = "100ms", times = 12 } },
    { at = "9s", do = "quiesce" },
]
"#;
    let text = sim("explain", scenario, &[]);
    for part in [
        "n3 installs a snapshot",
        "is cancelled: the history is compacted at revision",
        "Likely cause: the mutant `watch-time-travel`",
        "the last related disturbance is step `cable`",
    ] {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
