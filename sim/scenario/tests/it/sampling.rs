//! Tests when a statement about many runs holds, fails or is undecided.

use evenkeel_scenario::campaign::{SampleSize, assess};
use evenkeel_scenario::{Outcome, RunSummary, Scenario, Value};

/// Returns the first word of the verdict after `seeds` of 100 seeds, if up to `limit` may follow. `run` returns the
/// outcome and the value of `restarts` for a cell and a seed.
fn verdict(keys: &str, seeds: u64, limit: u64, run: impl Fn(usize, u64) -> (Outcome, f64)) -> String {
    let text = format!("scn = 1\nname = 'x'\n[matrix]\nside = ['a', 'b']\n[[expect]]\nid = 'e'\n{keys}");
    let scenario = Scenario::parse(&text, "x.toml").unwrap_or_else(|problems| panic!("{}", problems[0]));
    let mut runs = Vec::new();
    for (index, cell) in scenario.cells().into_iter().enumerate() {
        for seed in 0..seeds {
            let (outcome, restarts) = run(index, seed);
            let outcomes = Vec::from_iter((outcome != Outcome::Held).then(|| ("e".to_owned(), outcome)));
            let metrics = [("restarts".to_owned(), Value::Number(restarts))].into();
            runs.push(RunSummary { cell: cell.clone(), seed, outcomes, metrics });
        }
    }
    let line = assess(&scenario, &runs, SampleSize { planned: 100, limit })[0].to_string();
    line.split(' ').next().unwrap().to_owned()
}

#[test]
fn a_ratio_fails_only_if_its_interval_misses_the_range() {
    for (bound, hits, seeds, limit, expected) in [
        ("between = [0.1, 0.35]", 0, 8, 0, "undecided"),
        ("between = [0.1, 0.35]", 4, 8, 0, "undecided"),
        ("between = [0.1, 0.35]", 8, 8, 0, "FAILS"),
        ("at_least = 0.95", 3, 3, 0, "undecided"),
        ("at_least = 0.95", 4, 10, 0, "FAILS"),
        ("at_least = 1", 49, 50, 0, "FAILS"),
        ("at_most = 0.5", 5, 50, 0, "holds"),
        // All the seeds of the file have run.
        ("at_least = 0.95", 95, 100, 400, "holds"),
        ("at_least = 0.95", 80, 100, 400, "FAILS"),
        ("at_least = 0.95", 92, 100, 400, "undecided"),
        ("at_least = 0.95", 368, 400, 400, "FAILS"),
        ("at_least = 0.95", 378, 400, 400, "holds"),
        ("at_least = 0.95", 89, 100, 0, "FAILS"),
        ("at_least = 0.95", 92, 100, 0, "undecided"),
    ] {
        let found = verdict(&format!("ratio = 'elected'\n{bound}"), seeds, limit, |_, seed| {
            (Outcome::Counts(seed < hits), 0.0)
        });
        assert_eq!(found, expected, "{bound}: {hits} of {seeds}");
    }
}

#[test]
fn sometimes_fails_only_with_all_seeds() {
    for (first, seeds, expected) in [(2, 3, "holds"), (100, 99, "undecided"), (100, 100, "FAILS")] {
        let found = verdict("sometimes = 'elected'", seeds, 0, |_, seed| (Outcome::Seen(vec![seed == first]), 0.0));
        assert_eq!(found, expected, "{seeds} seeds");
    }
}

#[test]
fn a_comparison_is_decided_early_only_by_a_clear_difference() {
    // Cell a has values from 0 to 10, and cell b from 20 to 30.
    let run = |cell: usize, seed: u64| (Outcome::Held, (20 * cell as u64 + seed * 7 % 11) as f64);
    for (compare, seeds, expected) in [
        ("mean(a: @) > mean(b: @)", 3, "undecided"),
        ("mean(a: @) > mean(b: @)", 30, "FAILS"),
        ("mean(a: @) * 2 <= mean(b: @)", 30, "holds"),
        ("sum(a: @) / sum(b: @) < 0.5", 30, "holds"),
        ("p50(a: @) + 5 <= p50(b: @)", 10, "holds"),
        ("!(p50(b: @) - p50(a: @) >= 5)", 10, "FAILS"),
        ("p50(a: @) == p50(b: @)", 10, "FAILS"),
        ("p99(a: @) < p99(b: @)", 30, "undecided"),
        ("max(a: @) < 5", 3, "FAILS"),
        ("max(a: @) < 15", 99, "undecided"),
        ("max(a: @) < 15 || min(b: @) < 25", 3, "holds"),
        ("mean(a: @) + 20.5 <= mean(b: @)", 99, "undecided"),
        ("mean(a: @) + 20.5 <= mean(b: @)", 100, "FAILS"),
        ("mean(a: @) + 19.5 <= mean(b: @)", 100, "holds"),
    ] {
        let keys = format!("across = 'side'\ncompare = '{}'", compare.replace('@', "restarts"));
        assert_eq!(verdict(&keys, seeds, 0, run), expected, "{compare} with {seeds} seeds");
    }
}
