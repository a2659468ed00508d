//! Checks the rows of the table of mutants, and generates `scenarios/MUTANTS.md` from them.

use std::collections::BTreeSet;

use evenkeel_mutants::{CATALOG, Mutant, MutantInfo, Origin};

fn is_known(info: &MutantInfo) -> bool {
    matches!(info.origin, Origin::Known { .. })
}

#[test]
fn every_mutant_is_listed_once_with_a_name_and_a_description() {
    let mut listed: Vec<Mutant> = CATALOG.iter().map(|info| info.mutant).collect();
    listed.sort_unstable();
    assert_eq!(listed, Mutant::ALL);
    assert_eq!(CATALOG.iter().map(|info| info.name).collect::<BTreeSet<_>>().len(), CATALOG.len());
    assert!(CATALOG.iter().all(|info| !info.about.is_empty()));
}

#[test]
fn the_twenty_nine_known_bugs_come_first() {
    let (known, others) = CATALOG.split_at(29);
    assert!(known.iter().all(is_known) && !others.iter().any(is_known));
}

#[test]
fn known_bugs_have_a_gate_and_controls_have_none() {
    for MutantInfo { name, origin, gate, .. } in CATALOG {
        match origin {
            Origin::Known { .. } => assert!(gate.is_some(), "add `gate` to the row of {name}"),
            // `sim/tests/regressions.rs` requires a gate, a model, a test, a scenario or a repro file.
            Origin::Own => {}
            Origin::Benign | Origin::Canary => assert!(gate.is_none(), "the gate runs {name} without a seed"),
        }
    }
}

fn detected_by(info: &MutantInfo) -> String {
    match info.origin {
        Origin::Benign => "no run, because it is harmless".to_owned(),
        Origin::Canary => "every run".to_owned(),
        Origin::Own
            if info.gate.is_none() && info.model.is_none() && info.test.is_none() && info.scenarios.is_empty() =>
        {
            "a [repro file](regressions/README.md)".to_owned()
        }
        Origin::Known { .. } | Origin::Own => {
            let scenarios = info.scenarios.iter().map(|test| format!("`{}`", test.scenario));
            let searches = [
                info.gate.map(|_| "fuzzing"),
                info.model.map(|_| "the model of histories"),
                info.test.map(|_| "a unit test"),
            ];
            scenarios.chain(searches.into_iter().flatten().map(String::from)).collect::<Vec<_>>().join(", ")
        }
    }
}

#[test]
fn the_page_of_mutants_is_up_to_date() {
    let mut page = format!(
        "# Mutants

This page is generated from the [table of mutants](../server/mutants/src/table.rs) by `UPDATE_EXPECT=1 cargo test -p evenkeel-mutants`.

A mutant is a bug that a scenario can enable on purpose, to verify that the tests detect it. There are {} of them, numbered from 0.
The last column lists the tests that must detect each one. \"Fuzzing\" means the generated runs of `cargo sim mutants --gate`.

| Mutant | What is wrong | Detected by |
|---|---|---|
",
        CATALOG.len()
    );
    for info in CATALOG {
        let (first, rest) = info.about.split_at(1);
        page += &format!("| `{}` | {}{rest} | {} |\n", info.name, first.to_uppercase(), detected_by(info));
    }
    expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/MUTANTS.md")].assert_eq(&page);
}
