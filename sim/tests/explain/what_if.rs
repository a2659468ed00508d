//! Tests sites, comparisons with `--set`, and their report.

use super::sim;

const REGIONS: &str = r#"
scn = 2
name = "<regions>"
cluster = { sites = ["east", "west", "asia"], round_trips = { east-west = "100ms", east-asia = "100ms", west-asia = "100ms" } }
run = { for = "20s" }
client = [{ id = "w", on = "east", location = "east", mix = { put = 1 }, rate = 5, timeout = "1s" }]
step = [{ at = "3s", do = "transfer", to = "n1" }, { id = "loss", at = "6s", do = "cut", link = "site(leader) <-> others" },
        { at = "10s", do = "quiesce" }]
"#;

fn holds(condition: &str, options: &[&str]) -> bool {
    let text = sim("run", &format!("{REGIONS}[[expect]]\nid = 'it'\nat_end = '{condition}'"), options);
    assert!(text.contains("verdict"), "{text}");
    !text.contains("FAILED")
}

#[test]
fn a_write_takes_a_round_trip_also_after_the_faults_have_ended() {
    assert!(holds("(latency(w, p50) > 100ms && latency(w, p50) < 115ms) in 4s..6s", &[]));
    assert!(holds("(latency(w, p50) > 100ms) in 15s..20s", &[]));
    assert!(!holds("(latency(w, p50) > 100ms) in 4s..6s", &["--set=round_trips.east-west=20ms"]));
}

#[test]
fn a_step_cuts_off_all_members_of_a_site() {
    let text = sim("inspect", REGIONS, &["--set=nodes=5", "--at=9.9s"]);
    let role = |name: &str| text.lines().find_map(|line| line.trim().strip_prefix(name)?.split_whitespace().next());
    assert!(["n2", "n3", "n5"].iter().any(|name| role(name) == Some("leader")), "{text}");
    assert!(["n1", "n4"].iter().all(|name| role(name).is_some_and(|role| role != "leader")), "{text}");
    assert!(text.contains("cut: n1 ↔ n2, n1 ↔ n3, n1 ↔ n5, n2 ↔ n4, n3 ↔ n4, n4 ↔ n5 (step loss)"), "{text}");
}

#[test]
fn a_comparison_marks_what_the_server_refuses_and_has_a_chart_for_each_cell() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.html");
    let text = sim("run", REGIONS, &["--set=election_ticks=4,10", "--report", path.to_str().unwrap()]);
    assert!(text.contains("\n  4 * ") && !text.contains("10 *") && text.contains("fewer than 5 heartbeat"), "{text}");
    let page = std::fs::read_to_string(path).unwrap();
    let count = |part: &str| page.matches(part).count();
    assert_eq!((count("<svg"), count("class=\"fault\""), count("The real server cannot")), (2, 2, 1));
    assert!(
        2 <= count("class=\"failed\"") && page.contains("--set election_ticks=4,10") && !page.contains("<regions>")
    );
}

#[test]
fn a_client_at_a_site_reaches_a_member_there_while_another_one_is_cut_off() {
    let options =
        ["--seeds=8", "--set=nodes=5", "--set=client.w.on=n1", "--set=step.loss.link=n4 <-> others"].map(String::from);
    let is_served = |location: &str| {
        let location = format!("--set=client.w.location={location}");
        holds(
            "(max_unavail(w) < 2s) in 6s..10s",
            &Vec::from_iter(options.iter().chain([&location]).map(String::as_str)),
        )
    };
    assert!(is_served("east") && !is_served("n4"));
}

#[test]
fn the_report_shows_the_outage_of_each_client_group() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.html");
    let scenario = REGIONS.replace("client = [", "client = [{ id = 'other', on = 'west', mix = { put = 1 } }, ");
    sim("run", &scenario, &["--seeds=2", "--report", path.to_str().unwrap()]);
    let page = std::fs::read_to_string(path).unwrap();
    assert!(page.contains("<th>longest time without writes of w<") && page.contains("<th>failed calls of other<"));
}
