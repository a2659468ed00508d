//! Tests how many seeds `run` uses. In the toy world, the condition of a `ratio` or a `sometimes` is true for odd seeds.

use serde_json::Value;

use super::Files;

fn ratio(count: u64, bound: &str) -> String {
    format!("[seeds]\ncount = {count}\n[[expect]]\nid = 'share'\nratio = 'elected'\n{bound}\n")
}

/// Runs a file, and returns the exit code, the number of runs and the number of undecided expectations.
fn sampled(text: &str, options: &str) -> (u8, u64, u64) {
    let (code, out) = Files::new(&[("a", text)]).sim(&format!("run @/a.toml --format json {options}"));
    let summary: Value = serde_json::from_str(out.lines().last().expect("a summary")).unwrap();
    let number = |key: &str| summary["scenarios"][0][key].as_u64().unwrap();
    (code, number("runs"), number("undecided"))
}

pub fn too_few_seeds_leave_an_expectation_undecided() {
    let files = Files::new(&[("a", &ratio(500, "between = [0.1, 0.35]"))]);
    let (code, out) = files.sim("run @/a.toml --seeds 10..18 --strict");
    assert!(code == 0 && out.contains("a: undecided share: 0.500 of 8 runs"), "{out}");
    assert!(out.trim_end().ends_with("ok, 1 expectation undecided (too few seeds)"), "{out}");
    assert_eq!(sampled(&ratio(500, "at_least = 0.99"), "--seeds 8"), (1, 8, 0));
}

pub fn sampling_stops_at_the_verdict_with_any_number_of_jobs() {
    for jobs in ["--jobs 1", "--jobs 7"] {
        assert_eq!(sampled(&ratio(500, "at_least = 0.1"), jobs), (0, 50, 0));
        assert_eq!(sampled(&ratio(500, "at_most = 0.35"), jobs), (1, 147, 0));
    }
    assert_eq!(sampled(&ratio(60, "at_least = 0.5"), ""), (0, 60, 0), "the seeds of the file give a verdict");
    assert_eq!(sampled(&ratio(10, "at_most = 0.35"), ""), (1, 147, 0), "a narrow miss gets more seeds");
    assert_eq!(sampled(&ratio(500, "at_least = 0.1"), "--seeds 70"), (0, 70, 0), "--seeds runs all of its seeds");
    let sometimes = "[seeds]\ncount = 70\n[[expect]]\nid = 'seen'\nsometimes = 'elected'\n";
    assert_eq!(sampled(sometimes, ""), (0, 70, 0), "a search for bugs runs all of its seeds");
}

pub fn decide_adds_seeds_only_for_expectations_in_doubt() {
    let expect = |keys: &str| format!("[seeds]\ncount = 9\n[[expect]]\nid = 'e'\n{keys}\n");
    assert_eq!(sampled(&ratio(500, "at_least = 0.2"), "--seeds 3 --decide"), (0, 3, 1));
    assert_eq!(sampled(&ratio(500, "at_least = 0.9"), "--seeds 3 --decide"), (1, 12, 0));
    assert_eq!(sampled(&expect("sometimes = 'elected'"), "--seed 0 --decide"), (0, 2, 0));
    let untested = expect("within = '1s'\nafter = 'elected'\nthat = 'converged'");
    assert_eq!(sampled(&untested, "--seeds 3 --decide --strict"), (1, 9, 0));
    let compare = expect("across = 'pre_vote'\ncompare = 'mean(true: restarts) > mean(false: restarts)'");
    let compare = format!("[matrix]\npre_vote = [true, false]\n{compare}");
    assert_eq!(sampled(&compare, "--seeds 3"), (0, 6, 1));
    assert_eq!(sampled(&compare, "--seeds 3 --decide"), (1, 18, 0));
}

pub fn rotate_takes_consecutive_seeds_of_the_file() {
    let seeds = |expect: &str, options: &str| {
        let files = Files::new(&[("a", &format!("seeds = {{ first = 10, count = 5 }}\n{expect}"))]);
        let (_, out) = files.sim(&format!("run @/a.toml --jobs 1 --format json {options}"));
        Vec::from_iter(out.lines().filter_map(|line| serde_json::from_str::<Value>(line).unwrap()["seed"].as_u64()))
    };
    assert_eq!(seeds("", "--seeds 2 --rotate 0"), [10, 11]);
    assert_eq!(seeds("", "--seeds 3 --rotate 18"), [13, 14, 10]);
    assert_eq!(seeds("", "--seeds 9 --rotate 1"), [11, 12, 13, 14, 10]);
    let untested = "expect = [{ id = 'e', within = '1s', after = 'elected', that = 'converged' }]";
    assert_eq!(seeds(untested, "--seeds 1 --rotate 3 --decide"), [13, 14, 10, 11, 12]);

    let files = Files::new(&[("a", "seeds = { first = 10, count = 5 }")]);
    assert_eq!(files.sim("run @/a.toml --seeds 1..3 --rotate 1").0, 2);
    let (code, out) = files.sim("check-determinism @/a.toml --seeds 2 --rotate 4 --mutant toy-salt");
    assert!(code == 1 && out.contains("a.toml seed 14\n") && out.contains("a.toml seed 10\n"), "{out}");
}
