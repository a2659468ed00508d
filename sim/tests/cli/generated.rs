//! Tests that generated scenarios pass the validation of `run` and `lint`. No simulation runs.

use evenkeel_scenario::MutantList;
use evenkeel_sim::generate::profile::{PROFILES, STAGED};
use evenkeel_sim::generate::{Profile, draft};
use evenkeel_sim::runner::plan::{lint, render_problems};

use super::TOY;

pub fn every_generated_scenario_passes_lint() {
    let default = Profile::default();
    let others = PROFILES.iter().flat_map(|profile| (0..100).map(move |seed| (profile, seed)));
    for (profile, seed) in (100_000..102_000).map(|seed| (&default, seed)).chain(others) {
        let draft = draft(profile, seed, &MutantList::default());
        if let Err(problems) = lint(&draft.text(), &draft.name, &TOY) {
            panic!("{}", render_problems(&problems));
        }
    }
}

pub fn a_run_that_allows_no_warning_sends_no_invalid_request() {
    let texts = (0..450).map(|seed| draft(&STAGED, seed, &MutantList::default()).text());
    let quiet = Vec::from_iter(texts.filter(|text| text.contains("no member logs a warning")));
    assert!(4 <= quiet.len(), "only {} runs allow no warning", quiet.len());
    assert_eq!(quiet.iter().find(|text| text.contains("invalid =")), None);
}
