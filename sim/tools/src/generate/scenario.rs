//! Generates a complete scenario from a seed.

use evenkeel_scenario::Scenario;
use evenkeel_scenario::cluster::MutantList;

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::{Frame, cluster};
use super::profile::{Family, PARTIAL, PLAIN, Profile, SPECIAL};
use super::single_fault;
use super::{corruption, faults, load, locks, misbehavior, operations, proxy, quota, recovery, sequences, users};

/// The ID, and failure signature, of the expectation that a run did a minimum amount of work.
pub const IDLE: &str = "idle";

/// The ID of the expectation that no member exits with an error unless a step gives it a reason to.
pub const ENDS: &str = "ends";

/// The base length of the fault-free phase, in election timeouts. It matches how long the default expectations wait.
const CALM_ELECTIONS: f64 = 10.0;
/// Additional time in that phase: what the default expectations allow for one more operation, plus a margin.
const CALM_MORE_MS: f64 = 5_000.0;
/// How long after the faults end a run may stop early, if the cluster has recovered.
const SETTLE: &str = "\"1.5s\"";
/// The fraction of runs that use the whole fault-free phase. Some permanent stalls are detected only at its end.
const FULL_RECOVERY_FRACTION: f64 = 0.125;
/// The fraction of runs whose clients keep their full rate after the cluster has recovered. In the others, time passes with a light load.
const FULL_LOAD_FRACTION: f64 = 0.05;
/// The maximum time that a joining member spends looking for its peers before it is restarted.
const JOIN_MS: f64 = 12_000.0;
/// The time allowed for a rolling upgrade.
const ROLL_MS: f64 = 60_000.0;

/// The selectors that choose members by their current role.
const ROLES: [&str; 3] = ["leader", "follower", "minority"];

/// Generates the scenario of a seed, with the given mutants enabled. Run it with the same seed.
///
/// # Panics
/// If the result is not a valid scenario, which is a bug in the generator.
pub fn generate(profile: &Profile, seed: u64, planted: &MutantList) -> Scenario {
    parse(&draft(profile, seed, planted))
}

/// Parses a draft into a scenario.
///
/// # Panics
/// If the draft is not a valid scenario.
pub fn parse(draft: &Draft) -> Scenario {
    let text = draft.text();
    Scenario::parse(&text, &draft.name).unwrap_or_else(|problems| {
        let told: Vec<String> = problems.iter().map(ToString::to_string).collect();
        panic!("the generator produced an invalid scenario:\n{text}\n{}", told.join("\n"))
    })
}

/// Works like [`generate`], and returns the scenario as a draft.
pub fn draft(profile: &Profile, seed: u64, planted: &MutantList) -> Draft {
    let choices = &mut Choices::new(seed, profile.name);
    let name = format!("{}-{seed}", profile.name);
    let mutants = planted.toml().map_or_else(Table::new, |plants| Table::new().with("mutants", plants));
    let empty = Draft { name: name.clone(), seed, cluster: mutants, ..Draft::default() };
    if let Some(draft) = single_fault::generate(profile, empty, choices) {
        return draft;
    }
    let profile = if choices.chance("plain", profile.plain) {
        &PLAIN
    } else if choices.chance("special", profile.special) {
        Profile::find(choices.pick("special/profile", &SPECIAL)).expect("it is one of the profiles")
    } else {
        profile
    };
    let mut frame = Frame::draw(profile, choices);
    // The other profiles combine partial partitions with all features. This one leaves them out, to make more runs.
    let has_features = profile.name != PARTIAL;
    let diverges = has_features && recovery::plan_divergence(&mut frame, choices);
    let stalls = has_features && misbehavior::plan_stall(&mut frame, choices);
    let mut cluster = cluster(&frame, profile.swarm, choices);
    if let Some(plants) = planted.toml() {
        cluster.set("mutants", plants);
    }
    let clients = load::clients(profile, &frame, choices);
    let mut steps = faults::steps(&frame, profile.swarm, choices);
    steps.extend(operations::steps(&frame, choices));
    let calm_ms =
        CALM_ELECTIONS * frame.election_ms * 1.1 + CALM_MORE_MS.max(load::slowest_calls_ms(&clients) + 1_000.0);
    let rolls_ms = if frame.has(Family::Releases) { ROLL_MS } else { 0.0 };
    let joins_ms = if frame.has(Family::Membership) { JOIN_MS } else { 0.0 };
    let mut run = Table::new().with("for", ms(frame.until_ms + rolls_ms + calm_ms + joins_ms));
    let calm_within = ms(calm_ms + joins_ms - 1_000.0);
    let mut expects = vec![load::minimum(&clients, &cluster, &timed_verbs(&steps), frame.until_ms, &calm_within)];
    steps.push(quiesce(&frame, &steps));
    if frame.has(Family::Membership) {
        expects.extend(recovery_expects(&calm_within));
    }
    if !choices.chance("patient", FULL_RECOVERY_FRACTION) {
        run.set("settle", SETTLE);
    }
    let families: Vec<String> = frame.families.iter().map(|family| format!("{family:?}").to_lowercase()).collect();
    let mut draft = Draft {
        name,
        about: format!("Generated: {}.", families.join(", ")),
        seed,
        run,
        cluster,
        expects,
        clients,
        steps,
    };
    if has_features {
        // Most sequences need failpoints, which the profile `no-points` leaves out.
        if 0.0 < profile.probability(Family::Points) {
            sequences::add(&mut draft, &frame, choices);
        }
        users::add(&mut draft, &frame, choices);
        locks::add(&mut draft, &frame, choices);
        recovery::add(&mut draft, &frame, diverges, choices);
        misbehavior::add(&mut draft, &frame, stalls, choices);
        faults::lose_entries(&mut draft, &frame, choices);
        quota::add(&mut draft, &frame, choices);
        proxy::add(&mut draft, &frame, choices);
        super::migration::add(&mut draft, &frame, choices);
    }
    reconcile(&mut draft);
    if has_features {
        super::bandwidth::add(&mut draft, &frame, choices);
    }
    if !choices.chance("patient/busy", FULL_LOAD_FRACTION) {
        draft.clients.iter_mut().for_each(load::slow_down_after_recovery);
    }
    draft
}

/// Returns the expectations that replace the default ones about the recovery after `quiesce`.
fn recovery_expects(within: &str) -> [Table; 2] {
    let expect = |id| Table::new().text("id", id).text("after", "quiesce").with("within", within);
    [expect("converged").text("that", "converged"), expect("heals").text("that", "all(served)")]
}

/// Gives the cluster more time to recover, for an operator's work that may still be in progress at `quiesce`.
pub(super) fn wait_for_operator(draft: &mut Draft, more_ms: f64) {
    let later = |time: Option<&str>| {
        let millis = time.and_then(|time| time.strip_suffix("ms")?.parse::<f64>().ok());
        ms(millis.expect("generated times are in milliseconds") + more_ms)
    };
    let within = later(draft.expects[0].get_text("within"));
    draft.run.set("for", later(draft.run.get_text("for")));
    draft.expects[0].set("within", &within);
    draft.expects.retain(|expect| !matches!(expect.get_text("id"), Some("converged" | "heals")));
    draft.expects.extend(recovery_expects(&within));
}

/// Returns the time of the `quiesce` step, or its delay if it waits for a rolling upgrade.
pub(super) fn until_ms(steps: &[Table]) -> Option<f64> {
    let calm = steps.iter().find(|step| step.get_text("do") == Some("quiesce"))?;
    millis(calm.get("at").or(calm.get("delay"))?)
}

/// Enforces the constraints between the parts of a scenario, whether they were generated or mutated.
pub(super) fn reconcile(draft: &mut Draft) {
    // The client library keeps retrying a watch that these limits reject, which the checker cannot tell from a hang.
    if draft.clients.iter().any(|group| group.get("balanced") == Some("true")) {
        Draft::lift_limits(&mut draft.cluster, &["watch_streams", "watchers"]);
    }
    keep_writes_within_timeouts(draft);
    proxy::log_in_if_required(draft);
    super::bandwidth::keep_recoverable(draft);
    single_fault::remove_expectations(draft);
    let Draft { cluster, clients, steps, expects, .. } = draft;
    corruption::limit_to_one_disk(steps);
    recovery::keep_repairable(cluster, steps);
    super::migration::keep_possible(cluster, steps);
    start_before_quiesce(steps);
    // A client that is pinned to named members would have no endpoint left if those were removed.
    if steps.iter().any(|step| step.get_text("change") == Some("remove")) {
        let alone = clients.iter_mut().filter(|client| client.get_text("on").is_some_and(|on| on.starts_with('n')));
        alone.for_each(|client| client.set("on", "\"any\""));
    }
    // Snapshots must be fast enough to send all written data to a whole minority within half of the fault-free phase.
    let until_ms = until_ms(steps);
    let number = |key: &str| cluster.get(key).and_then(|value| value.parse::<f64>().ok());
    if let (Some(rate), Some(nodes), Some(until_ms)) = (number("snapshot_rate"), number("nodes"), until_ms) {
        let written = load::bytes_per_second(clients) * until_ms / 1000.0;
        let minority = ((nodes - 1.0) / 2.0).floor().max(1.0);
        cluster.set("snapshot_rate", rate.max(written * minority / 2.0) as u64);
    }
    // A member may exit if its disk fails or is corrupt, or if it is not part of the cluster. A full disk is no reason
    // to exit.
    let disk_fails = |step: &Table| {
        step.get_text("error") == Some("eio") || ["rot", corruption::KEY].iter().any(|key| step.get(key).is_some())
    };
    let may_end = |step: &Table| {
        disk_fails(step) || step.get_text("do") == Some("member") || step.get_text("what") == Some("value")
    };
    expects.retain(|expect| expect.get_text("id") != Some(ENDS));
    if !steps.iter().any(may_end) {
        expects.push(Table::new().text("id", ENDS).text("never", "exit(code != 0)"));
    }
}

/// Gives the WAL queue its usual length if the healthy disks are too slow for a short one.
///
/// A member handles no message while that queue is full, so a forwarded write can wait for eight group commits in a row. Each
/// of them needs five fsyncs if it begins a new segment.
fn keep_writes_within_timeouts(draft: &mut Draft) {
    const FSYNCS_PER_WRITE: f64 = 8.0 * 5.0;
    let slowest = super::bandwidth::inner(&draft.cluster, "disk", "fsync").and_then(|range| range.rsplit("..").next());
    let Some(fsync_us) = slowest.and_then(|time| time.strip_suffix("us\"")?.parse::<f64>().ok()) else { return };
    let mut timeouts_ms = draft.clients.iter().filter_map(|group| millis(group.get("timeout")?));
    if timeouts_ms.any(|timeout| timeout < FSYNCS_PER_WRITE * fsync_us / 1_000.0) {
        Draft::lift_limits(&mut draft.cluster, &["log_queue"]);
    }
}

/// Moves each step that is due at or after `quiesce`, and so would never fire, to just before it.
fn start_before_quiesce(steps: &mut [Table]) {
    let is_quiesce = |step: &Table| step.get_text("do") == Some("quiesce");
    let at = |step: &Table| millis(step.get("at")?);
    let Some(end) = steps.iter().find(|step| is_quiesce(step)).and_then(at) else { return };
    for step in steps.iter_mut().filter(|step| !is_quiesce(step) && at(step).is_some_and(|at| end <= at)) {
        step.set("at", ms(end - 1.0));
    }
}

/// Parses a duration in milliseconds, in the format that drafts use.
pub(super) fn millis(value: &str) -> Option<f64> {
    value.trim_matches('"').strip_suffix("ms")?.parse().ok()
}

/// Returns the step that ends all faults, after the last fault has started and any rolling upgrade has finished.
fn quiesce(frame: &Frame, steps: &[Table]) -> Table {
    let rolls = steps.iter().rfind(|step| step.get_text("do") == Some("roll"));
    match rolls {
        None => Table::new().with("at", ms(frame.until_ms)).text("do", "quiesce"),
        Some(roll) => {
            let id = roll.get_text("id").expect("a roll has a name");
            Table::new().text("after", id).with("delay", ms(frame.until_ms)).text("do", "quiesce")
        }
    }
}

/// Returns the verbs of the steps that are certain to fire.
pub(super) fn timed_verbs(steps: &[Table]) -> Vec<&str> {
    // A step that targets a role does nothing while no member has that role.
    let of_a_role = |step: &Table| {
        let whom = ["node", "link"].iter().filter_map(|key| step.get(key));
        step.get_text("do") == Some("transfer")
            || whom.into_iter().any(|whom| ROLES.iter().any(|role| whom.contains(role)))
    };
    // After a removal the first side of a link may be the whole cluster, and then there are no others.
    let shrinks = steps.iter().any(|step| step.get_text("change") == Some("remove"));
    let needs_others = |step: &Table| shrinks && step.get("link").is_some_and(|link| link.contains("others"));
    let timed = steps.iter().filter(|step| step.get("at").is_some() && !of_a_role(step) && !needs_others(step));
    let mut verbs: Vec<&str> = timed.filter_map(|step| step.get_text("do")).collect();
    verbs.sort_unstable();
    verbs.dedup();
    verbs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::profile::{IMPORTS, OPERATIONS, PROFILES, RACES, RARE, SINGLE_FAULT, TOPOLOGIES};
    use evenkeel_scenario::Decisions;

    /// Enough for every combination of two families to occur.
    const SEEDS: u64 = 300;

    fn nothing() -> MutantList {
        MutantList::default()
    }

    #[test]
    fn every_seed_of_every_profile_is_a_scenario_that_resolves() {
        for profile in PROFILES {
            for seed in 0..SEEDS {
                let scenario = generate(profile, seed, &nothing());
                let cell = &scenario.cells()[0];
                let resolved = scenario.resolve(cell, &mut Decisions::new(seed));
                let again = Scenario::parse(&resolved.to_toml(), "resolved").expect("a resolved file is a scenario");
                assert_eq!(again.resolve(cell, &mut Decisions::new(seed)), resolved, "{} {seed}", profile.name);
            }
        }
    }

    #[test]
    fn the_same_seed_is_the_same_scenario_and_another_one_is_not() {
        let text = |seed| draft(&Profile::default(), seed, &nothing()).text();
        assert_eq!(text(7), text(7));
        assert_ne!(text(7), text(8));
    }

    #[test]
    fn planting_a_bug_changes_nothing_else() {
        let planted = MutantList(vec![evenkeel_scenario::cluster::MutantSelection::new(
            "ack-before-fsync",
            evenkeel_scenario::Selector::All,
        )]);
        for seed in 0..20 {
            let plain = draft(&Profile::default(), seed, &nothing()).text();
            let with = draft(&Profile::default(), seed, &planted).text();
            let without: String = with
                .lines()
                .filter(|line| !line.starts_with("mutants"))
                .fold(String::new(), |all, line| all + line + "\n");
            assert_eq!(plain, without);
        }
    }

    #[test]
    fn sizes_and_families_all_occur() {
        let drafts: Vec<Draft> = (0..SEEDS).map(|seed| draft(&Profile::default(), seed, &nothing())).collect();
        for nodes in 1..=7 {
            let of_size = |draft: &&Draft| draft.cluster.get("nodes") == Some(&nodes.to_string());
            assert!(drafts.iter().any(|draft| of_size(&draft)), "no seed has {nodes} members");
        }
        for (family, _) in Family::ALL {
            let name = format!("{family:?}").to_lowercase();
            let with = drafts.iter().filter(|draft| draft.about.contains(&name)).count();
            assert!((1..drafts.len()).contains(&with), "{with} seeds have {name}");
        }
    }

    #[test]
    fn consecutive_seeds_include_every_single_fault_and_every_rare_situation() {
        let abouts = |profile, seeds: std::ops::Range<u64>| -> std::collections::BTreeSet<String> {
            seeds.map(|seed| draft(Profile::find(profile).unwrap(), seed, &nothing()).about).collect()
        };
        assert!(abouts(SINGLE_FAULT, 0..100).is_subset(&abouts("default", 1_234..1_234 + 105)));
        assert!(abouts(OPERATIONS, 0..100).is_subset(&abouts("default", 1_234..1_234 + 150)));
        assert!(abouts(RARE, 0..100).is_subset(&abouts("default", 1_234..1_234 + 225)));
        assert!(abouts(RACES, 0..100).is_subset(&abouts("default", 1_234..1_234 + 225)));
        assert!(abouts(IMPORTS, 0..100).is_subset(&abouts("default", 1_234..1_234 + 150)));
        assert!(abouts(TOPOLOGIES, 0..100).is_subset(&abouts("default", 1_234..1_234 + 210)));
    }

    #[test]
    fn the_default_profile_generates_every_step_and_every_operation() {
        use evenkeel_scenario::Word;
        let drafts: Vec<Draft> = (0..SEEDS).map(|seed| draft(&Profile::default(), seed, &nothing())).collect();
        // The steps that need a program under test can only be part of the default faults for programs.
        let programs = (0..SEEDS).flat_map(|seed| crate::generate::program::random(seed, Default::default()).steps);
        let needs_program = |step: &Table| {
            let alone = Draft { name: "one".into(), steps: vec![step.clone()], ..Draft::default() };
            let scenario = parse(&alone);
            let resolved = scenario.resolve(&scenario.cells()[0], &mut evenkeel_scenario::Decisions::new(0));
            resolved.steps[0].action.instance().is_some()
        };
        let of_programs: Vec<Table> = programs.filter(needs_program).collect();
        let steps = || drafts.iter().flat_map(|draft| &draft.steps).chain(&of_programs);
        let mixes = || drafts.iter().flat_map(|draft| &draft.clients).filter_map(|client| client.get("mix"));
        let verbs =
            evenkeel_scenario::verb::names().filter(|verb| steps().all(|step| step.get_text("do") != Some(verb)));
        let operations = evenkeel_scenario::client::Operation::ALL.iter().map(|(name, _)| *name);
        let operations = operations.filter(|name| mixes().all(|mix| !mix.contains(&format!(" {name} ="))));
        assert_eq!(verbs.chain(operations).collect::<Vec<_>>(), [""; 0], "add these to the generator");
    }

    #[test]
    fn a_member_may_end_by_itself_only_where_something_gives_it_a_reason() {
        let reason = |step: &Table| {
            let disk_fails = step.get_text("error") == Some("eio")
                || ["rot", corruption::KEY].iter().any(|key| step.get(key).is_some());
            disk_fails || step.get_text("do") == Some("member") || step.get_text("what") == Some("value")
        };
        let mut watched = 0;
        for seed in 0..SEEDS {
            let draft = draft(&Profile::default(), seed, &nothing());
            let ends = draft.expects.iter().find(|expect| expect.get_text("id") == Some(ENDS));
            assert_eq!(ends.is_some(), !draft.steps.iter().any(reason), "{seed}");
            watched += usize::from(ends.is_some_and(|ends| ends.get_text("never") == Some("exit(code != 0)")));
        }
        assert!(50 < watched, "{watched} of {SEEDS}");
    }

    #[test]
    fn small_appends_are_never_combined_with_few_appends_in_flight() {
        for seed in (0..SEEDS).chain([17_011_563]) {
            let cluster = draft(&Profile::default(), seed, &nothing()).cluster;
            let limits = cluster.get("limits").unwrap_or_default();
            assert!(!(limits.contains("append_bytes") && limits.contains("inflight_appends")), "{seed}");
        }
    }

    #[test]
    fn a_short_wal_queue_is_kept_only_with_fast_disks() {
        for (fsync, limits) in
            [("29240us..116958us", "{ burst = 11 }"), ("500us..2000us", "{ burst = 11, log_queue = 1 }")]
        {
            let cluster = Table::new().with("disk", format!("{{ fsync = {fsync:?}, torn = true }}"));
            let cluster = cluster.with("limits", "{ burst = 11, log_queue = 1 }");
            let mut draft =
                Draft { cluster, clients: vec![Table::new().text("timeout", "1881ms")], ..Draft::default() };
            reconcile(&mut draft);
            assert_eq!(draft.cluster.get("limits"), Some(limits));
        }
    }

    #[test]
    fn every_fault_begins_before_the_calm() {
        for seed in 0..SEEDS {
            let Draft { steps, .. } = draft(&Profile::default(), seed, &nothing());
            let calm = until_ms(&steps).expect("every run has its calm");
            let timed = steps.iter().filter(|step| step.get_text("do") != Some("quiesce"));
            let late = timed.filter_map(|step| millis(step.get("at")?)).filter(|at| calm <= *at).count();
            assert_eq!(late, 0, "{seed}");
        }
    }

    #[test]
    fn a_disk_is_lost_only_where_a_majority_keeps_theirs() {
        for profile in PROFILES {
            for seed in 0..SEEDS {
                let draft = draft(profile, seed, &nothing());
                let nodes: u64 = draft.cluster.get("nodes").unwrap().parse().unwrap();
                let changes =
                    |change: &str| draft.steps.iter().filter(|step| step.get_text("change") == Some(change)).count();
                assert!(draft.steps.iter().all(|step| step.get("wiped").is_none()));
                assert!(draft.replaced_voters() <= usize::from(nodes >= 3));
                assert!(draft.replaced_voters() == 0 || changes("remove") == 0);
            }
        }
    }
}
