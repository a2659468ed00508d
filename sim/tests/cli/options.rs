//! Tests the options that several commands share, in the spellings that people type.

use std::fs;
use std::time::Duration;

use evenkeel_sim::cli::args;

use super::{Files, PLAIN};

pub fn seeds_are_a_number_or_a_range() {
    for (text, seeds) in
        [("5", 0..5), ("..5", 0..5), ("3..5", 3..5), ("3..=5", 3..6), ("3-5", 3..6), ("1_000", 0..1000)]
    {
        assert_eq!(args::seed_range(text), Ok(seeds), "{text}");
    }
    for text in ["", "0", "-5", "5..", "5-3", "1,2", "0..=18446744073709551615"] {
        assert!(args::seed_range(text).is_err(), "{text}");
    }
    let files = Files::new(&[("a", PLAIN)]);
    for command in ["run", "check-determinism"] {
        let (code, out) = files.sim(&format!("{command} @/a.toml --seeds 5"));
        let row: Vec<&str> = out.lines().last().unwrap().split_whitespace().take(3).collect();
        assert_eq!((code, row), (0, vec!["a", "1", "5"]), "{out}");
    }
    assert_eq!(files.sim("fuzz --seeds 7..9 --out @/f").0, 0);
    let results = fs::read_to_string(files.path("f/results.ndjson")).unwrap();
    assert!(results.lines().count() == 3 && results.contains("\"seed\":7,") && results.contains("\"seed\":8,"));
    assert_eq!(files.sim("fuzz --seeds 7..9 --first 2").0, 2);
}

pub fn times_have_units_and_cells_are_read_as_printed() {
    assert_eq!((args::seconds("2min"), args::minutes("90s")), (Ok(120), Ok(Duration::from_secs(90))));
    assert!(args::seconds("500ms").is_err() && args::seconds("-1s").is_err());
    for text in ["a=1 b=two", "a=1, b=two"] {
        assert_eq!(args::cell(text), args::cell("a=1,b=two"));
    }
}

pub fn every_command_that_runs_a_scenario_takes_a_mutant() {
    let files = Files::new(&[("a", PLAIN)]);
    let (code, out) = files.sim("run @/a.toml --mutant toy-violation");
    assert_eq!(code, 1, "{out}");
    for command in ["run", "explain", "shrink"] {
        assert!(out.contains(&format!("cargo sim {command} @/a.toml --seed 1 --mutant toy-violation\n")), "{out}");
    }
    assert_eq!(files.sim("run @/a.toml --mutant toy-violatoin").0, 2);
    let (_, out) = files.sim("explain @/a.toml --seed 1 --mutant toy-violation");
    assert!(out.contains("a toy must not be odd"), "{out}");
    assert_eq!(files.sim("check-determinism @/a.toml --seed 1 --mutant toy-salt").0, 1);
    let (_, out) = files.sim("export @/a.toml --format ndjson --mutant toy-salt");
    assert_ne!(out, files.sim("export @/a.toml --format ndjson").1);

    assert_eq!(files.sim("shrink @/a.toml --seed 1 --mutant toy-violation --seconds 1 --out @/repro.toml").0, 0);
    assert_eq!(files.sim("run @/repro.toml").0, 1, "the repro file keeps the mutant");
    assert!(files.sim("explain @/repro.toml --mutant toy-panic").1.contains("the toy broke"));
    // `toy` is the name of the failed check.
    assert_eq!(files.sim("replay @/repro.toml --until toy"), files.sim("replay @/repro.toml --until failure"));
}
