//! Tests the measurements and the terms that `run` prints. In the toy world, they follow from the seed and `pre_vote`.

use std::collections::BTreeMap;

use evenkeel_scenario::Resolved;
use evenkeel_sim::record::counters::{ELECTIONS, FAILED_CALLS, LATENCIES, NEW_TERMS, UNWRITTEN, of_group};

use super::{Files, MATRIX, PLAIN, with_mutant};

/// Returns the counters of a toy run.
pub fn counters(resolved: &Resolved) -> BTreeMap<String, u64> {
    let elections = if resolved.cluster.pre_vote { 0 } else { resolved.seed };
    let of_cluster = [
        ("toys", 1),
        (ELECTIONS, 1 + elections),
        (NEW_TERMS, 2 * elections),
        (UNWRITTEN, 20_000 + 1_500_000 * elections),
        (FAILED_CALLS, 10 * elections),
        (LATENCIES.0, 4_200),
    ];
    let of_groups = resolved.clients.iter().zip(5..).map(|(group, calls)| (of_group(FAILED_CALLS, &group.id), calls));
    of_cluster.map(|(name, value)| (name.to_owned(), value)).into_iter().chain(of_groups).collect()
}

/// Returns the lines of an output, with single spaces between the columns.
fn rows(out: &str) -> String {
    out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

pub fn measurements_have_units_and_a_row_for_each_cell() {
    let files = Files::new(&[("b", MATRIX)]);
    let (_, out) = files.sim("run @/b.toml --seed 3");
    let expected = "\
b, seed 3
                         new    longest time  failed  latency  latency
  pre_vote  elections  terms  without writes   calls      p50      p99
  true              0      0           20 ms       0   4.2 ms        -
  false             3      6          4.52 s      30   4.2 ms        -
";
    assert!(out.starts_with(expected), "{out}");
    let out = rows(&files.sim("run @/b.toml --seeds 5").1);
    let (median, worst) = out.split_once("b, worst of 5 seeds\n").expect("a second table");
    assert!(median.starts_with("b, median of 5 seeds\n") && median.contains("\nfalse 2 4 3.02 s 20 "), "{out}");
    assert!(worst.contains("\nfalse 4 8 6.02 s 40 "), "{out}");
    assert!(worst.contains("b, mean of 5 seeds\npre_vote count(elected)\ntrue 1.00\nfalse 5.00\n"), "{out}");
    let (_, out) = files.sim("run @/b.toml --seeds 2");
    assert!(out.starts_with("b, worst of 2 seeds\n") && !out.contains("median"), "{out}");
}

pub fn client_groups_have_their_own_rows() {
    let (_, out) = Files::new(&[("a", "client = [{ id = 'east' }, { id = 'west' }]")]).sim("run @/a.toml --seed 1");
    assert!(rows(&out).contains("\nall 0 0 20 ms 0 4.2 ms -\neast - - - 5 - -\nwest - - - 6 - -\n"), "{out}");
}

pub fn a_large_selection_has_one_row_for_each_file() {
    let names = Vec::from_iter((0..11).map(|number| format!("s{number}")));
    let files =
        Files::new(&Vec::from_iter(names.iter().map(|name| (name.as_str(), "matrix.pre_vote = [true, false]"))));
    let out = rows(&files.sim("run @ --seeds 3").1);
    assert_eq!(out.matches(" 2 4 3.02 s 20 4.2 ms -\n").count(), 11, "{out}");
    assert!(!out.contains("pre_vote"), "{out}");
}

pub fn a_failed_expectation_prints_its_terms_instead_of_events() {
    let expect = |id: &str, keys: &str| format!("[[expect]]\nid = '{id}'\n{keys}\n");
    let file = with_mutant("toy-violation") + &expect("toy", "always = 'converged'");
    let (_, out) = Files::new(&[("a", &file)]).sim("run @/a.toml --seed 1");
    assert!(out.contains("must not be odd\n    seed = 1\n  replay: ") && !out.contains("last events"), "{out}");

    // The condition of a ratio is true for odd seeds.
    for (bound, seed) in [("at_least = 0.99", 0), ("at_most = 0.01", 1)] {
        let file = PLAIN.to_owned() + &expect("share", &format!("ratio = 'converged'\n{bound}"));
        let (code, out) = Files::new(&[("a", &file)]).sim("run @/a.toml");
        assert!(code == 1 && out.contains(&format!("  at the end of seed {seed}:\n    seed = {seed}\n")), "{out}");
    }
    let (_, out) = Files::new(&[("b", &MATRIX.replace(") < mean", ") > mean"))]).sim("run @/b.toml");
    assert!(out.contains("\n    mean(true: count(elected)) = 1\n    mean(false: count(elected)) = 5\n"), "{out}");
    assert!(!out.contains("at the end of seed"), "an expectation that holds has no terms: {out}");
}
