//! Tests that the old and the current spelling of every renamed name describe the same run.

use evenkeel_scenario::renamed::{ALL, EVENTS, FAILPOINTS, KEYS, KEYWORDS, LIMITS, PROBES, Renamed};
use evenkeel_scenario::{Decisions, Resolved, Scenario, schema};

/// For each renamed key, a part of a file that sets it, with `@` in place of the key. Values are random where possible.
fn setting(old: &str) -> String {
    let client = |value: &str| format!("[[client]]\nid = 'c'\n@ = {value}");
    let disk = |value: &str| step(&format!("do = 'disk'\nnode = 'n1'\n@ = {value}"));
    match old {
        "calm" => "[swarm]\n@ = '0.1..0.9'".to_owned(),
        "copied" | "put_back" => disk("[true, false]"),
        "damaged" => disk("'1..900'"),
        "rot" => disk("'0.1..0.9'"),
        "names" => format!("[cluster.disk]\n@ = ['1ms', '2ms']\n{}", disk("['3ms', '4ms']")),
        "key_form" => client("['nested', 'long']"),
        "value_form" => client("['dots', 'bytes']"),
        "lease_names" => client("'1..900'"),
        "lease_renew_at" | "lease_renewals" | "txn_spans" => client("[0.25, 0.5]"),
        "point" => step("do = 'stall'\n@ = 'wal.synced'"),
        "share" => step("do = 'drop'\nlink = 'n1 -> n2'\n@ = '0.1..0.9'"),
        "way" => step("do = 'cut_clients'\nnode = 'n1'\n@ = ['both', 'requests']"),
        "snapshot_piece" | "watch_log" => "[cluster]\n@ = '5000..9000'".to_owned(),
        _ => panic!("the key {old} has no test"),
    }
}

fn step(rest: &str) -> String {
    format!("[[step]]\nid = 's'\nat = '1s'\n{rest}\n")
}

fn file(part: &str) -> String {
    format!("scn = 1\nname = 'x'\n{part}\n")
}

fn error(part: &str) -> String {
    Scenario::parse(&file(part), "x.toml").expect_err(part)[0].message.clone()
}

/// Returns the run of a file and the labels of its random decisions.
fn resolve(part: &str) -> (Resolved, Vec<String>) {
    let scenario = Scenario::parse(&file(part), "x.toml").unwrap_or_else(|problems| panic!("{part}: {problems:?}"));
    let mut decisions = Decisions::new(7);
    let run = scenario.resolve(&scenario.cells()[0], &mut decisions);
    let labels = decisions.drawn().map(|(label, _)| label.to_owned()).collect();
    (run, labels)
}

fn schema_accepts(part: &str) -> bool {
    thread_local!(static VALIDATOR: jsonschema::Validator = jsonschema::draft7::new(&schema::schema()).unwrap());
    VALIDATOR.with(|validator| validator.is_valid(&toml::from_str(&file(part)).unwrap()))
}

/// Checks that both spellings of each name in place of `@` give the same run, which prints with the current spelling,
/// and that everything that the run's hash depends on has the old spelling.
fn assert_aliases(names: Renamed, part: impl Fn(&str) -> String) {
    for (old, current) in names.pairs {
        let [with_old, with_current] = [old, current].map(|name| part(old).replace('@', name));
        let (run, labels) = resolve(&with_old);
        let (other, other_labels) = resolve(&with_current);
        assert_eq!((run.to_toml(), &labels), (other.to_toml(), &other_labels));
        assert!(run.to_toml().contains(current), "{current} is missing from {}", run.to_toml());
        let arguments: Vec<String> = other.steps.iter().map(|step| step.action.arguments()).collect();
        assert!(!labels.iter().chain(&arguments).any(|text| text.contains(current)), "{labels:?} {arguments:?}");
        assert!(schema_accepts(&with_old) && schema_accepts(&with_current), "{with_old}");
    }
}

#[test]
fn no_name_is_listed_twice() {
    for names in ALL {
        let all: std::collections::BTreeSet<_> = names.pairs.iter().flat_map(|(old, new)| [old, new]).collect();
        assert_eq!(all.len(), 2 * names.pairs.len(), "{}", names.kind);
    }
}

#[test]
fn old_keys_are_aliases() {
    assert_aliases(KEYS, setting);
}

#[test]
fn old_values_are_aliases() {
    assert_aliases(KEYWORDS, |old| match old {
        "answers" => step("do = 'cut_clients'\nnode = 'n1'\ndirection = '@'"),
        _ => step("do = 'cut'\nlink = 'n1 -> n2'\nmatch = 'raft.vote, @'"),
    });
}

#[test]
fn old_probes_and_events_are_aliases() {
    assert_aliases(PROBES, |_| "[[expect]]\nid = 'e'\nalways = '@'".to_owned());
    assert_aliases(PROBES, |_| "opt_out = ['@']".to_owned());
    assert!(resolve("opt_out = ['durability']").0.default_expects().iter().all(|expect| expect.id != "ledger"));
    assert_aliases(EVENTS, |_| step("do = 'transfer'") + "[[expect]]\nid = 'e'\nnever = 's.@'");
}

#[test]
fn old_limits_are_aliases() {
    assert_aliases(LIMITS, |_| "[cluster]\nlimits = { @ = 5 }".to_owned());
    let (run, _) = resolve("[cluster]\nlimits = { gc_interval = 5 }");
    assert_eq!(run.cluster.limits.iter().collect::<Vec<_>>(), [("collect_look", 5)]);
}

#[test]
fn old_failpoints_are_aliases() {
    assert_aliases(FAILPOINTS, |_| step("do = 'stall'\nfailpoint = '@'"));
    assert_aliases(FAILPOINTS, |_| "[[expect]]\nid = 'e'\nnever = \"fp('@')\"".to_owned());
    let scenario = Scenario::parse(&file(&step("do = 'stall'\npoint = 'collect.*'")), "x.toml").unwrap();
    assert_eq!(scenario.check_failpoints(&["gc.index_updated"]), []);
    assert_eq!(scenario.check_failpoints(&["wal.notified"]).len(), 1);
}

#[test]
fn a_matrix_sets_a_renamed_key_under_either_name() {
    for name in ["watch_log", "watch_buffer"] {
        let (run, _) = resolve(&format!("[matrix]\n{name} = [5, 6]"));
        assert_eq!(run.cluster.watch_log, 5);
        Scenario::parse(&run.to_toml(), "x.toml").expect("a printed run is valid");
    }
    assert!(error("[cluster]\nwatch_log = 1\n[matrix]\nwatch_buffer = [5]").contains("also set in [cluster]"));
}

#[test]
fn both_names_of_a_key_are_an_error() {
    let message = |old, new| format!("`{old}` is the old name of `{new}`, and both are set: remove one of them");
    for (old, current) in KEYS.pairs {
        let part = setting(old);
        let line = part.lines().find(|line| line.starts_with('@')).unwrap();
        let both = part.replacen(line, &format!("{}\n{line}", line.replace('@', old)), 1).replace('@', current);
        assert_eq!(error(&both), message(*old, *current));
        assert!(!schema_accepts(&both), "{both}");
    }
    assert_eq!(error("[cluster]\nlimits = { log_queue = 1, wal_queue = 2 }"), message("log_queue", "wal_queue"));
    assert_eq!(error("[matrix]\nwatch_log = [1]\nwatch_buffer = [2]"), message("watch_log", "watch_buffer"));
}

#[test]
fn a_file_can_still_use_the_names_for_its_own_steps_and_members() {
    let bind = "[[step]]\nid = 'durability'\nat = '1s'\ndo = 'bind'\nshare = 'n1'\nfraction = 'n2'\n";
    let (run, _) = resolve(&format!("{bind}[[expect]]\nid = 'e'\nat_end = 'durability && share != fraction'"));
    assert!(run.to_toml().contains("\nshare = \"n1\"\nfraction = \"n2\"\n"), "{}", run.to_toml());
    assert!(run.mentions("step"));
}
