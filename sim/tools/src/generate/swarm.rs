//! Implements the `[swarm]` section, which adds random faults to a written scenario for each seed.
//!
//! The generator creates the faults and adds them before the scenario is resolved. They are therefore ordinary steps,
//! and anything derived from the steps, such as the length of the run, accounts for them. They depend on the seed, and
//! on the matrix cell only if cells differ in their cluster size or timing.
//!
//! The generated steps are named `swarm_1`, `swarm_2` and so on.

use evenkeel_scenario::{Action, Cell, Decisions, FaultFamily, Resolved, RunLength, Scenario, Setting, Swarm};

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::knobs::{Frame, limits, small_thresholds};
use super::profile::Family;
use super::scenario::parse;
use super::{faults, operations};

/// The prefix of the IDs of generated steps.
const PREFIX: &str = "swarm_";
/// The probability that a family is enabled for a seed.
const FAMILY_PROBABILITY: f64 = 0.5;
/// The `strength` at which faults are as intense as in generated scenarios.
const USUAL_STRENGTH: f64 = 0.5;
/// The fraction of the request rate that remains in a seed with a light workload.
const LIGHT_LOAD_RATE: f64 = 0.2;
/// The number of election timeouts allowed for bootstrap before faults start.
const BOOTSTRAP_ELECTIONS: f64 = 3.0;
/// The minimum election timeout by which faults are scaled.
const ELECTION_MIN_MS: f64 = 20.0;
/// The fraction of a run without `quiesce` during which faults may start.
const FAULTY_PART: f64 = 0.6;
/// How long faults may keep starting if the time of `quiesce` or of the end of the run is not known in advance.
const FAULTY_MS: f64 = 8_000.0;
/// This setting is never varied, because a suitable value depends on how much the scenario writes.
const NOT_VARIED: &str = "snapshot_rate";

/// Works like [`Scenario::resolve`], and adds the faults and settings that `[swarm]` requests.
pub fn resolve(scenario: &Scenario, cell: &Cell, decisions: &mut Decisions) -> Resolved {
    if scenario.swarm.is_none() {
        return scenario.resolve(cell, decisions);
    }
    let mut script = scenario.resolve(cell, &mut decisions.clone());
    let swarm = script.swarm.take().expect("a file with the section has its values");
    extended(scenario, &script, &swarm).resolve(cell, decisions)
}

fn extended(scenario: &Scenario, script: &Resolved, swarm: &Swarm) -> Scenario {
    let choices = &mut Choices::new(script.seed, "around");
    let frame = frame(script, swarm, choices);
    let mut drawn = Draft { name: script.name.clone(), about: "around a script".into(), ..Draft::default() };
    drawn.cluster.set("nodes", frame.nodes);
    if !frame.families.is_empty() {
        drawn.steps = faults::steps(&frame, true, choices);
        drawn.steps.extend(operations::steps(&frame, choices));
    }
    let mut names = (1..).map(|number| format!("{PREFIX}{number}"));
    let mut renamed = Vec::new();
    for step in &mut drawn.steps {
        let is_free = |name: &String| scenario.steps.iter().all(|step| step.id != *name);
        let name = names.by_ref().find(is_free).expect("there is always another");
        renamed.extend(step.get("id").map(|old| (old.to_owned(), name.clone())));
        step.set("id", name);
    }
    for step in &mut drawn.steps {
        if let Some((_, name)) = renamed.iter().find(|(old, _)| step.is("after", old)) {
            step.set("after", name.as_str());
        }
    }
    let mut small = Table::new();
    if swarm.knobs {
        small_thresholds(&mut small, choices);
        limits(&mut small, choices);
        small.remove(NOT_VARIED);
        small.entries().for_each(|(key, value)| drawn.cluster.set(key, value));
    }
    let drawn = parse(&drawn);

    let mut scenario = scenario.clone();
    scenario.swarm = None;
    scenario.steps.extend(drawn.steps);
    let defaults =
        parse(&Draft { name: "defaults".into(), about: "nothing is set".into(), ..Draft::default() }).cluster;
    for (key, _) in small.entries() {
        let mut unset = scenario.cluster.clone();
        unset.copy_key(key, &defaults);
        if unset == scenario.cluster {
            scenario.cluster.copy_key(key, &drawn.cluster);
        }
    }
    if choices.chance("calm", swarm.calm.0) {
        for (client, resolved) in scenario.clients.iter_mut().zip(&script.clients) {
            client.knobs.rate = Setting::Fixed(LIGHT_LOAD_RATE * resolved.knobs.rate);
        }
    }
    scenario
}

fn frame(script: &Resolved, swarm: &Swarm, choices: &mut Choices) -> Frame {
    let cluster = &script.cluster;
    let millis = |nanos: i64| nanos as f64 / 1e6;
    let election_ms = (millis(cluster.tick.0) * cluster.election_ticks as f64).max(ELECTION_MIN_MS);
    let from_ms = BOOTSTRAP_ELECTIONS * election_ms;
    let quiesce = script.steps.iter().position(|step| matches!(step.action, Action::Quiesce(_)));
    let until_ms = match (quiesce, script.run) {
        (Some(index), _) => script.start_times()[index].map(|at| millis(at.0)),
        (None, RunLength::For(length)) => Some(FAULTY_PART * millis(length.0)),
        (None, RunLength::Settled { .. }) => None,
    };
    let until_ms = until_ms.unwrap_or(from_ms + FAULTY_MS).max(from_ms + 1.0);
    let mut families = Vec::new();
    for family in &swarm.faults.0 {
        if choices.chance(&format!("family/{family:?}"), FAMILY_PROBABILITY) {
            families.extend(families_of(*family).iter().copied().filter(|it| it.fits(cluster.nodes)));
        }
    }
    let strength = swarm.strength.0 / USUAL_STRENGTH;
    Frame { strength, ..Frame::plain(cluster.nodes, election_ms, from_ms..until_ms, families) }
}

/// Maps a `[swarm]` fault family to the generator's families. Membership and release changes are left to the scenario.
fn families_of(family: FaultFamily) -> &'static [Family] {
    match family {
        FaultFamily::Network => &[Family::Cuts, Family::Mess],
        FaultFamily::Crash => &[Family::Crash],
        FaultFamily::Power => &[Family::Power],
        FaultFamily::Pause => &[Family::Pause, Family::Stalls],
        FaultFamily::Disk => &[Family::SlowDisk, Family::BadDisk],
        FaultFamily::Clock => &[Family::Clock],
        FaultFamily::Leadership => &[Family::Transfer],
        FaultFamily::Maintenance => &[Family::Maintenance],
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_scenario::Trigger;

    use super::*;

    const SCRIPT: &str = r#"
        scn = 2
        name = "script"
        about = "A leader is killed, and who knows what else happens."
        [cluster]
        nodes = 3
        snapshot_count = 77
        [matrix]
        pre_vote = [true, false]
        [[client]]
        id = "w"
        mix = { put = 1 }
        rate = 50
        [[step]]
        at = "5s"
        do = "restart"
        node = "leader"
        [[step]]
        at = "12s"
        do = "quiesce"
    "#;

    fn with(section: &str) -> Scenario {
        Scenario::parse(&format!("{SCRIPT}\n{section}"), "script.toml").unwrap()
    }

    fn drawn(scenario: &Scenario, cell: usize, seed: u64) -> Resolved {
        resolve(scenario, &scenario.cells()[cell], &mut Decisions::new(seed))
    }

    #[test]
    fn a_script_without_the_section_is_exactly_that_script() {
        let scenario = with("");
        let plain = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(3));
        assert_eq!(drawn(&scenario, 0, 3), plain);
    }

    #[test]
    fn every_seed_adds_steps_of_the_named_families_before_quiesce() {
        let scenario = with("[swarm]\nfaults = [\"network\", \"power\"]");
        let mut verbs = std::collections::BTreeSet::new();
        let mut without = 0;
        for seed in 0..60 {
            let run = drawn(&scenario, 0, seed);
            let added = &run.steps[2..];
            without += usize::from(added.is_empty());
            for step in added {
                let Trigger::At(at) = step.trigger else { panic!("{step:?}") };
                assert!(at.0 <= 12_000_000_000, "{step:?}");
                verbs.insert(step.action.verb());
            }
        }
        assert!((5..30).contains(&without), "a family is off in half of the seeds: {without} of 60 have neither");
        let allowed = ["cut", "swizzle", "drop", "dup", "reorder", "slow", "reset", "restart"];
        assert!(verbs.len() >= 6 && verbs.iter().all(|verb| allowed.contains(verb)), "{verbs:?}");
    }

    #[test]
    fn cells_agree_and_the_run_reads_back_as_a_scenario() {
        let scenario = with("[swarm]\nknobs = true\ncalm = 0.5");
        let plain = drawn(&with(""), 0, 0);
        let mut light_load = 0;
        let mut small = 0;
        for seed in 0..40 {
            let run = drawn(&scenario, 0, seed);
            assert_eq!(run.steps, drawn(&scenario, 1, seed).steps, "{seed}");
            assert_eq!(run.cluster.snapshot_count, 77, "what the file says stays");
            small += usize::from(run.cluster.segment_bytes < plain.cluster.segment_bytes);
            let text = run.to_toml();
            let again = Scenario::parse(&text, "again.toml").unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
            assert_eq!(again.resolve(&again.cells()[0], &mut Decisions::new(seed)).steps, run.steps, "{seed}");
            light_load += usize::from(run.clients[0].knobs.rate < 50.0);
        }
        assert!((8..32).contains(&light_load), "{light_load} of 40 seeds have a light load");
        assert!(20 < small, "{small} of 40 seeds have small segments");
    }

    #[test]
    fn a_higher_strength_adds_more_faults() {
        let steps = |strength: &str| {
            let scenario = with(&format!("[swarm]\nstrength = {strength}"));
            (0..40).map(|seed| drawn(&scenario, 0, seed).steps.len()).sum::<usize>()
        };
        assert!(steps("0.05") * 3 < steps("1.0") * 2, "{} {}", steps("0.05"), steps("1.0"));
    }

    #[test]
    fn scenarios_with_unusual_timing_or_names_still_get_faults() {
        for (change, section) in [
            (("nodes = 3", "nodes = 3\ntick = \"1ms\"\nelection_ticks = 3"), ""),
            (("at = \"12s\"", "when = \"count(restart) >= 1\"\ndelay = \"5s\""), ""),
            (("nodes = 3", "nodes = 3\nmutants = [{ name = \"ack-before-fsync\", on = \"n4\" }]"), JOINS),
            (("[[client]]", "[[step]]\nid = \"swarm_1\"\nat = \"1s\"\ndo = \"transfer\"\n[[client]]"), ""),
        ] {
            let text = SCRIPT.replace(change.0, change.1) + section + "\n[swarm]\nknobs = true";
            let scenario = Scenario::parse(&text, "script.toml").unwrap_or_else(|problems| panic!("{problems:?}"));
            let steps: usize = (0..40).map(|seed| drawn(&scenario, 0, seed).steps.len()).sum();
            assert!(40 * scenario.steps.len() + 100 < steps, "{} {steps}", change.1);
            let text = drawn(&scenario, 0, 1).to_toml();
            Scenario::parse(&text, "again.toml").unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
        }
    }

    const JOINS: &str = "\n[[step]]\nat = \"6s\"\ndo = \"member\"\nchange = \"add\"\n";
}
