//! Tests matrix parameters that are paths, the values of `--set`, and sites.

use evenkeel_scenario::{Decisions, Resolved, Scenario, with_overrides};

const FILE: &str = r#"
scn = 2
name = "f"
cluster = { nodes = 3, net = { loss = 0.01 } }
client = [{ id = "w", rate = 5 }]
step = [{ id = "cable", at = "1s", do = "cut", link = "n1 <-> n2", for = "1s" }, { at = "2s", do = "pause", node = "n1", for = "1s" }]
expect = [{ id = "v1.2 resumes", within = "1s", after = "cable", that = "progress(w)" }]
"#;

fn parse(text: &str, overrides: &[&str]) -> Result<Scenario, String> {
    let overrides =
        overrides.iter().map(|it| it.split_once('=').unwrap()).map(|(key, value)| (key.into(), value.into()));
    Scenario::parse(&with_overrides(text, &Vec::from_iter(overrides)), "f").map_err(|problems| problems[0].to_string())
}

/// The run of each cell, as a file without its matrix.
fn runs(scenario: &Scenario) -> Vec<String> {
    let run = |cell| Resolved { cell: Default::default(), ..scenario.resolve(cell, &mut Decisions::new(0)) }.to_toml();
    scenario.cells().iter().map(run).collect()
}

#[test]
fn an_override_gives_the_run_of_a_file_with_that_value() {
    for (set, old, new) in [
        ("cluster.nodes=5", "nodes = 3", "nodes = 5"),
        ("nodes=5", "nodes = 3", "nodes = 5"),
        ("release=3.6", "nodes = 3", "release = '3.6'"),
        ("election-timeout=2000", "nodes = 3", "election_ticks = 20"),
        ("election-timeout=2s", "nodes = 3", "election_ticks = 20"),
        ("net.latency=1ms..9ms", "loss = 0.01", "loss = 0.01, latency = '1ms..9ms'"),
        ("net={ reorder = 0.5, duplicate = 0.1 }", "loss = 0.01", "reorder = 0.5, duplicate = 0.1"),
        ("cluster.disk.fsync=5ms", "nodes = 3", "disk = { fsync = '5ms' }"),
        ("sites=['a', 'b']", "nodes = 3", "sites = ['a', 'b']"),
        ("run.for=1min", "scn = 2", "scn = 2\nrun = { for = '60s' }"),
        ("client.w.mix={ put = 1, get = 2 }", "rate = 5", "rate = 5, mix = { put = 1, get = 2 }"),
        ("step.cable.link=n1 -> n3", "n1 <-> n2", "n1 -> n3"),
        ("step.pause1.node='n2, n3'", "node = \"n1\"", "node = 'n2, n3'"),
        ("expect.v1.2 resumes.within=3s", "within = \"1s\"", "within = '3s'"),
    ] {
        let overridden = parse(FILE, &[set]).expect(set);
        let edited = parse(&FILE.replace(old, new), &[]).expect(new);
        assert_eq!(runs(&overridden), runs(&edited), "{set}");
        assert_ne!(runs(&overridden), runs(&parse(FILE, &[]).unwrap()), "{set}");
        assert_eq!(overridden.warnings(), [], "{set}");
    }
}

#[test]
fn each_cell_has_its_own_values_and_prints_as_a_file_of_the_same_run() {
    let text =
        format!("{FILE}[matrix]\nstep.cable.for = ['2s', '3s']\npre_vote = [true, false]\n'client.w.rate' = [1, 2]");
    let scenario = parse(&text, &["client.w.rate=7,8.5", "client.w.rate=9"]).unwrap();
    assert_eq!(scenario.cells().len(), 12);
    for cell in scenario.cells() {
        let run = scenario.resolve(&cell, &mut Decisions::new(0));
        let hold = run.steps[0].action.hold().unwrap();
        let rate = run.clients[0].knobs.rate;
        assert_eq!(
            format!("step.cable.for={hold} pre_vote={} client.w.rate={rate}", run.cluster.pre_vote),
            cell.to_string()
        );
        let saved = parse(&run.to_toml(), &[]).unwrap();
        assert_eq!(saved.resolve(&saved.cells()[0], &mut Decisions::new(0)).to_toml(), run.to_toml());
    }
}

#[test]
fn a_wrong_override_is_reported_at_the_command_line() {
    for (set, message) in [
        ("node=5", "did you mean \"nodes\"?"),
        ("net.latncy=5ms", "did you mean \"latency\"?"),
        ("net.latency=5ms,soon", "soon"),
        ("step.cabel.for=5s", "unknown step ID \"cabel\", did you mean \"cable\"?"),
        ("step.cable=5s", "write step.ID.KEY, with one of these IDs: cable, pause1"),
        ("step.cable.for.ever=5s", "is a string, not a table"),
        ("client.w.rate=0", "rate must be greater than 0"),
        ("nodes=3,3", "given twice"),
    ] {
        let problem = parse(FILE, &[set]).map(drop).expect_err(set);
        assert!(problem.starts_with("--set:1:") && problem.contains(message), "{set}: {problem}");
    }
    let values = Vec::from_iter((1..=40).map(|it| format!("{it}s"))).join(",");
    let problem = parse(FILE, &[&format!("step.cable.for={values}"), &format!("step.cable.at={values}")]);
    assert!(problem.map(drop).unwrap_err().contains("1600 cells"));
}

#[test]
fn members_are_in_their_sites_at_the_stated_distance() {
    let trips = "round_trips={ a-b = '70ms' }";
    for (sites, expected) in
        [("sites=['a', 'b']", ["a", "b", "a"]), ("sites={ a = 'n3', b = 'n1, n2' }", ["b", "b", "a"])]
    {
        let scenario = parse(FILE, &[sites, trips, "step.cable.link=site(leader) <-> a"]).unwrap();
        let run = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(0));
        assert_eq!([1, 2, 3].map(|number| run.cluster.sites.as_ref().unwrap().of(number).unwrap()), expected);
        assert_eq!(run.cluster.round_trip(3, 2).unwrap().high.to_string(), "70ms");
        assert_eq!(run.cluster.round_trip(1, 1), None);
        assert_eq!(runs(&parse(&run.to_toml(), &[]).unwrap()), runs(&scenario));
    }
}

#[test]
fn sites_that_do_not_fit_the_cluster_are_rejected() {
    for (overrides, message) in [
        (&["sites={ a = 'n1, n2' }"][..], "n3 is in no site"),
        (&["sites={ a = 'n1, n2', b = 'n3' }", "nodes=3,5"], "n4 is in no site"),
        (&["sites={ a = 'n1, n2', b = 'n2, n3' }"], "n2 is in two sites"),
        (&["sites=['a', 'b', 'c', 'd']"], "\"d\" has no member"),
        (&["sites=['leader']"], "already a selector"),
        (&["sites=['cable']"], "a step also uses the name"),
        (&["round_trips.a-b=5ms"], "round trips need sites"),
        (&["sites=['a', 'b', 'c']", "round_trips.a-b=5ms"], "`a-c` is missing"),
        (&["sites=['east', 'west']", "round_trips.east-wets=5ms"], "did you mean \"west\"?"),
        (&["sites=['a']", "client.w.location=site(leader)"], "a client does not move"),
        (&["step.pause1.node=site(leader)"], "unknown selector"),
    ] {
        let problem = parse(FILE, overrides).map(drop).expect_err(message);
        assert!(problem.contains(message), "{problem}");
    }
}

#[test]
fn only_the_cells_that_the_server_refuses_are_marked() {
    for (set, expected) in [
        ("election_ticks=4,5", [true, false]),
        ("heartbeat_ticks=3,2", [true, false]),
        ("tick=6s,5s", [true, false]),
        ("tick=500us,1ms", [true, false]),
        ("check_quorum=false,true", [true, false]),
    ] {
        let scenario = parse(FILE, &[set]).unwrap();
        assert_eq!(
            Vec::from_iter(scenario.cells().iter().map(|cell| scenario.server_refusal(cell).is_some())),
            expected
        );
    }
}

#[test]
fn a_wrong_round_trip_is_the_only_problem_and_is_shown_where_it_was_given() {
    let file =
        FILE.replace("nodes = 3", "sites = ['a', 'b'], round_trips = { a-b = '5ms' }").replace("n1 <-> n2", "a <-> b");
    let text = with_overrides(&file, &[("round_trips.a-b".into(), "0ms".into())]);
    let problems = Scenario::parse(&text, "f").map(drop).unwrap_err();
    assert!(problems.len() == 1 && problems[0].to_string().starts_with("--set:"), "{problems:?}");
}
