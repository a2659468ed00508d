//! Tests the server's flag names as settings of `[cluster]` and `[matrix]`.

#![allow(clippy::disallowed_methods, reason = "reads a file of the repository")]

use evenkeel_scenario::{Cluster, Decisions, Scenario, schema};

fn text(rest: &str) -> String {
    format!("scn = 2\nname = 'x'\n{rest}")
}

fn errors(rest: &str) -> Vec<String> {
    Scenario::parse(&text(rest), "x.toml").err().into_iter().flatten().map(|problem| problem.message).collect()
}

/// Returns the settings of each cell, after checking that the file of the resolved run has the same.
fn clusters(rest: &str) -> Vec<Cluster> {
    let parse = |text: &str| Scenario::parse(text, "x.toml").unwrap_or_else(|problems| panic!("{}", problems[0]));
    let scenario = parse(&text(rest));
    let resolve = |cell| {
        let run = scenario.resolve(cell, &mut Decisions::new(0));
        let saved = parse(&run.to_toml());
        assert_eq!(saved.resolve(&saved.cells()[0], &mut Decisions::new(0)).cluster, run.cluster, "{rest}");
        run.cluster
    };
    scenario.cells().iter().map(resolve).collect()
}

#[test]
fn a_flag_gives_the_same_cluster_as_its_keys() {
    let validator = jsonschema::draft7::new(&schema::schema()).unwrap();
    for (flag, value, keys) in [
        ("pre-vote", "false", "pre_vote = false"),
        ("initial-election-tick-advance", "false", "tick_advance = false"),
        ("peer-indirect-paths", "false", "indirect_paths = false"),
        ("election-timeout", "2500", "election_ticks = 25"),
        ("election-timeout", "'30s'", "election_ticks = 300"),
        ("heartbeat-interval", "50", "tick = '50ms'\nelection_ticks = 20"),
        ("heartbeat-interval", "150", "tick = '50ms'\nheartbeat_ticks = 3\nelection_ticks = 20"),
        ("snapshot-count", "50", "snapshot_count = 50"),
        ("snapshot-catchup-entries", "7", "snapshot_catchup = 7"),
        ("snapshot-transfer-rate", "1000", "snapshot_rate = '1kB'"),
        ("quota-backend-bytes", "4096", "quota = '4KiB'"),
        ("quota-backend-bytes", "0", "quota = '2GiB'"),
        ("quota-backend-bytes", "-1", "quota = 0"),
        ("auto-compaction-retention", "2", "auto_compaction = '2h'"),
        ("auto-compaction-retention", "'5s'", "auto_compaction = '5s'"),
        ("corrupt-check-time", "'3s'", "corrupt_check = '3s'"),
        ("corrupt-check-time", "0", ""),
        ("watch-progress-notify-interval", "0", "watch_progress = '10m'"),
        ("release-level", "'3.5'", "release = '3.5'"),
        ("auth-token", "'jwt'", "auth_token = 'jwt'"),
        ("auth-token-ttl", "7", "auth_token_ttl = '7s'"),
        ("max-watchers", "9", "limits.watchers = 9"),
    ] {
        let expected = clusters(&format!("[cluster]\n{keys}"));
        for name in [flag.to_owned(), flag.replace('-', "_")] {
            for file in [format!("[cluster]\n{name} = {value}"), format!("[matrix]\n{name} = [{value}]")] {
                assert_eq!(clusters(&file), expected, "{file}");
                assert!(validator.is_valid(&toml::from_str(&text(&file)).unwrap()), "{file}");
            }
        }
    }
}

#[test]
fn flags_combine_across_both_sections() {
    for (flags, keys) in [
        (
            "cluster.heartbeat-interval = 20\nmatrix.election-timeout = [100, 400]",
            "cluster.tick = '20ms'\nmatrix.election_ticks = [5, 20]",
        ),
        (
            "cluster.auto-compaction-mode = 'revision'\nmatrix.auto-compaction-retention = [5, 9]",
            "matrix.auto_compaction_revisions = [5, 9]",
        ),
        (
            "cluster = { max-leases = 4, limits.inbox = 16 }\nmatrix.max-watchers = [9]",
            "cluster.limits = { leases = 4, inbox = 16, watchers = 9 }",
        ),
    ] {
        assert_eq!(clusters(flags), clusters(keys), "{flags}");
    }
}

#[test]
fn expressions_spell_a_flag_with_underscores() {
    let file = "matrix.election-timeout = [500, 2000]\n\
                step = [{ only = 'election_timeout > 1000', at = '1s', do = 'quiesce' }]\n\
                expect = [{ id = 'e', across = 'election-timeout', compare = 'max(500: restarts) <= max(2000: restarts)' }]";
    let scenario = Scenario::parse(&text(file), "x.toml").unwrap();
    let cells = scenario.cells();
    let steps = cells.iter().map(|cell| (cell.to_string(), scenario.resolve(cell, &mut Decisions::new(0)).steps.len()));
    assert_eq!(
        Vec::from_iter(steps),
        [("election_timeout=500".to_owned(), 0), ("election_timeout=2000".to_owned(), 1)]
    );
}

#[test]
fn a_flag_that_cannot_be_applied_is_rejected() {
    for (file, expected) in [
        ("cluster = { pre-vote = true, pre_vote = true }", "`pre-vote` and `pre_vote` set the same thing"),
        ("cluster = { tick = '1s', election-timeout = 900 }", "`tick` and `election-timeout` set the same thing"),
        ("cluster = { max-leases = 4, limits.leases = 5 }", "`leases` and `max-leases` set the same thing"),
        ("matrix = { quota = [1], quota-backend-bytes = [2] }", "`quota` and `quota-backend-bytes` set the same thing"),
        ("matrix = { election-timeout = [900], election_timeout = [900] }", "set the same thing"),
        ("cluster.release-level = '3.5'\nmatrix.release = ['3.6']", "also set in [cluster], by `release-level`"),
        ("cluster.heartbeat-interval = 500", "election-timeout (1000 ms) must be at least 5 times"),
        ("matrix.election-timeout = [1000, 60000]", "(60000 ms) must be at most 50000 ms"),
        ("cluster.election-timeout = 1001", "must be at most 1000 ticks in the simulator"),
        ("cluster.election-timeout = '500..900'", "expected one whole number of milliseconds"),
        ("cluster.heartbeat-interval = 0", "expected one whole number of milliseconds"),
        ("cluster.auto-compaction-mode = 'revision'", "needs `auto-compaction-retention`"),
        ("cluster.max_txn_ops = 5", "the simulator does not model the server's flag --max-txn-ops"),
        ("matrix.unsafe-no-fsync = [true]", "the simulator does not model the server's flag --unsafe-no-fsync"),
        ("cluster.election-timout = 5", "did you mean \"election-timeout\"?"),
        ("matrix.election-timout = [5]", "did you mean \"election-timeout\"?"),
    ] {
        let errors = errors(file);
        assert!(matches!(&errors[..], [only] if only.contains(expected)), "{file}: {errors:?}");
    }
}

#[test]
fn every_flag_of_the_server_is_known() {
    let table = concat!(env!("CARGO_MANIFEST_DIR"), "/../../server/cli/src/flags/table.rs");
    let table = std::fs::read_to_string(table).expect("the server's table of flags");
    let rows = table.lines().filter_map(|line| line.trim().strip_prefix("flag(\"")?.split_once("\", "));
    let names: Vec<&str> = rows.filter(|(_, rest)| !rest.starts_with("Ignored")).map(|(name, _)| name).collect();
    assert!(100 < names.len(), "{names:?}");
    for name in names {
        let errors = errors(&format!("cluster.{name} = true")).concat();
        assert!(!errors.contains("unknown key"), "add --{name} to sim/scenario/src/flags/table.rs");
    }
}
