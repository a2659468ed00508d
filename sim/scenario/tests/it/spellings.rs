//! Tests that the usual spellings of durations, sizes, fractions, links and names mean the same as the canonical ones.

use evenkeel_scenario::{Bytes, Decisions, Scenario, schema};

/// Asserts that the language and its schema accept each spelling instead of `@`, and that it resolves to the same
/// run as its canonical form.
fn assert_same(template: &str, pairs: &[(&str, &str)]) {
    let validator = jsonschema::draft7::new(&schema::schema()).expect("the schema can be used");
    let resolve = |value: &str| {
        let text = format!("scn = 1\nname = 'x'\n{}", template.replace('@', value));
        let scenario = Scenario::parse(&text, "x.toml").unwrap_or_else(|problems| panic!("{}", problems[0]));
        assert!(validator.is_valid(&toml::from_str(&text).expect("it is TOML")), "the schema rejects {value}");
        scenario.resolve(&scenario.cells()[0], &mut Decisions::new(0)).to_toml()
    };
    for (typed, canonical) in pairs {
        assert_eq!(resolve(typed), resolve(canonical), "{typed}");
    }
}

#[test]
fn durations() {
    let pairs = [
        ("10min", "600s"),
        ("2 minutes", "120s"),
        ("1m30s", "90s"),
        ("1 hr 1 sec", "3601s"),
        ("1day", "24h"),
        ("250 msec", "250ms"),
        ("9000μs", "9ms"),
        ("1 min..2 min", "60s..120s"),
    ];
    assert_same("[run]\nfor = '@'", &pairs);
}

#[test]
fn sizes() {
    let pairs = [
        ("1MB", "1000000"),
        ("1 mb", "1000000"),
        ("64kB", "64000"),
        ("64K", "64000"),
        ("64Ki", "65536"),
        ("1.5MiB", "1572864"),
        ("2GiB", "2147483648"),
        ("8192 bytes", "8192"),
        ("1MB..2MB", "1000000..2000000"),
    ];
    assert_same("[cluster]\nquota = '@'", &pairs);
    for text in ["", "MB", "1.5", "1.5B", "1m", "1iB", "1MBB", "1MB2", "-1MB", "1,5MB", "10000000TB"] {
        assert!(Bytes::parse(text).is_err(), "{text}");
    }
}

#[test]
fn bandwidths() {
    let in_bits = ["100Mbit", "100 Mbit/s", "100Mbps", "100Mb/s", "0.1Gbps"].map(|text| (text, "12500000"));
    assert_same("[cluster.net]\nbandwidth = '@'", &in_bits);
    assert_same(
        "[cluster.net]\nbandwidth = '@'",
        &[("10MB/s", "10000000"), ("1MiB/s", "1048576"), ("1MBps", "1000000")],
    );
    assert_eq!(Bytes::parse("1Gb").unwrap_err(), "\"1Gb\" is ambiguous: write GB for bytes, or Gbit for bits");
}

#[test]
fn percentages() {
    assert_same("[cluster.net]\nloss = @", &[("'5%'", "0.05"), ("'0.5 %'", "0.005"), ("'1%..10%'", "'0.01..0.1'")]);
}

#[test]
fn links() {
    let pairs = [
        ("n1 <-> n2", "n1 -/- n2"),
        ("n1<->n2", "n1 -/- n2"),
        ("n1, n2 <--> others", "n1, n2 -/- others"),
        ("n1 ↔ n2", "n1 -/- n2"),
        ("n1 -- n2", "n1 -/- n2"),
        ("n1 --> random(2)", "n1 -> random(2)"),
        ("n1 → n2", "n1 -> n2"),
        ("n1 -/-> n2", "n1 -> n2"),
        ("n1 <- n2", "n2 -> n1"),
        ("Leader -> N2", "leader -> n2"),
    ];
    assert_same("[[step]]\nat = '1s'\ndo = 'cut'\nlink = '@'", &pairs);
}

#[test]
fn expressions() {
    let pairs = [
        ("stall(w) in 1min..2min < 5 sec", "stall(w) in 60s..120s < 5s"),
        ("stall(w) < 1m30s", "stall(w) < 90s"),
        ("disk_bytes(n1) < 1MB && log_bytes(n1) < 2 KiB", "disk_bytes(n1) < 1000000 && log_bytes(n1) < 2048"),
        ("writes(w) < 5 during converged", "(writes(w) < 5) during converged"),
        ("raft && watch && lease && state-hash", "log_match && watch_ok && lease_ok && hash_agree"),
    ];
    assert_same("[[client]]\nid = 'w'\n[[expect]]\nid = 'e'\nalways = '@'", &pairs);
}

#[test]
fn scripted_operations() {
    assert_same("[[client]]\nid = 'w'\nops = ['@']", &[("1min put k size=1kB", "60s put k size=1000")]);
}
