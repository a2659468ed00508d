//! Generates a complete scenario from a seed.

use evenkeel_scenario::Scenario;
use evenkeel_scenario::Selector::{self, Follower, Followers, Leader, Minority, Others, RandomFollower};
use evenkeel_scenario::cluster::MutantList;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::exclusions::reconcile;
use super::knobs::{Frame, cluster};
use super::profile::{Family, Focus, PLAIN, Profile, SPECIAL, STAGED};
use super::single_fault;
use super::value::{Value, list, ms, secs};
use super::verb::Verb;
use super::{faults, liveness, load, locks, misbehavior, operations, proxy, quota, recovery, sequences, users};

/// The ID, and failure signature, of the expectation that a run did a minimum amount of work.
pub const IDLE: &str = "idle";

/// The ID of the expectation that no member exits with an error unless it has an excuse.
pub const ENDS: &str = "ends";

/// The IDs of the default expectations about the recovery after `quiesce`.
const CONVERGED: &str = "converged";
const HEALS: &str = "heals";

/// The base length of the fault-free phase, in election timeouts. It matches how long the default expectations wait.
const RECOVERY_ELECTIONS: f64 = 10.0;
/// Additional time in that phase: what the default expectations allow for one more operation, plus a margin.
const RECOVERY_MARGIN_MS: f64 = 5_000.0;
/// How long after the faults end a run may stop early, if the cluster has recovered.
const SETTLE: Value = secs(1.5);
/// The fraction of runs that use the whole fault-free phase. Some permanent stalls are detected only at its end.
const FULL_RECOVERY_FRACTION: f64 = 0.125;
/// The fraction of runs whose clients keep their full rate after the cluster has recovered. In the others, time passes with a light load.
const FULL_LOAD_FRACTION: f64 = 0.05;
/// The fraction of the default profile's random runs that require service while faults last, if their cluster is large enough.
const LIVENESS_FRACTION: f64 = 0.68;
/// The fraction of the others that change the cluster version, which most of the profiles that it uses never do.
const RELEASES_FRACTION: f64 = 0.12;
/// The fraction of the runs with the server's peer transport in which proxies are between the members.
const PROXIED: f64 = 0.3;
/// The fraction of those runs in which a peer port outlasts its process.
const LINGERING_PORTS: f64 = 0.5;
/// The longest `port_linger`. It is longer than the server's limit for a dying process, so that runs fall on both sides of that.
const LINGER_MAX_MS: f64 = 2_000.0;
/// The fraction of random runs that use the server's peer transport.
const CONNECTIONS: f64 = 0.55;
/// The maximum time that a joining member spends looking for its peers before it is restarted.
const JOIN_MS: f64 = 12_000.0;
/// The time allowed for a rolling upgrade.
const ROLL_MS: f64 = 60_000.0;

/// Generates the scenario of a seed, with the given mutants enabled. Run it with the same seed.
///
/// # Panics
/// If the result is not a valid scenario, which is a bug in the generator.
pub fn generate(profile: &Profile, seed: u64, mutants: &MutantList) -> Scenario {
    parse(&draft(profile, seed, mutants))
}

/// Parses a draft into a scenario.
///
/// # Panics
/// If the draft is not a valid scenario.
pub fn parse(draft: &Draft) -> Scenario {
    let text = draft.text();
    Scenario::parse(&text, &draft.name).unwrap_or_else(|problems| {
        let messages: Vec<String> = problems.iter().map(ToString::to_string).collect();
        panic!("the generator produced an invalid scenario:\n{text}\n{}", messages.join("\n"))
    })
}

/// Works like [`generate`], and returns the scenario as a draft.
pub fn draft(profile: &Profile, seed: u64, mutants: &MutantList) -> Draft {
    let mut draft = draw(profile, seed, mutants);
    draft.expects.push(table! { id = ENDS, never = "unexplained_exit" });
    draft
}

fn draw(profile: &Profile, seed: u64, mutants: &MutantList) -> Draft {
    let is_default = *profile == Profile::default();
    let is_staged = *profile == STAGED;
    let choices = &mut Choices::new(seed, if is_staged { Profile::default().name } else { profile.name });
    let name = format!("{}-{seed}", profile.name);
    let selection = if mutants.0.is_empty() {
        Table::new()
    } else {
        table! { mutants = list(&mutants.0) }
    };
    let empty = Draft { name: name.clone(), seed, cluster: selection.clone(), ..Draft::default() };
    if let Some(draft) = single_fault::generate(profile, empty, choices) {
        return draft;
    }
    let checks_liveness =
        profile.focus == Some(Focus::Liveness) || is_default && choices.chance("liveness", LIVENESS_FRACTION);
    let profile = if is_default && !checks_liveness && choices.chance("releases", RELEASES_FRACTION) {
        Profile::find("releases").expect("it is one of the profiles")
    } else if choices.chance("plain", profile.plain) {
        &PLAIN
    } else if choices.chance("special", profile.special) {
        Profile::find(choices.pick("special/profile", &SPECIAL)).expect("it is one of the profiles")
    } else {
        profile
    };
    let mut frame = Frame::draw(profile, choices);
    let has_features = profile.focus != Some(Focus::Faults);
    let has_all_features = has_features && profile.focus != Some(Focus::Upgrades);
    if !is_staged {
        frame.stretch(choices);
        frame.has_gray_failures = true;
        frame.uses_connections =
            profile.focus == Some(Focus::Connections) || has_all_features && choices.chance("connections", CONNECTIONS);
    }
    if checks_liveness {
        liveness::plan(&mut frame, choices);
    }
    let diverges = has_all_features && recovery::plan_divergence(&mut frame, choices);
    let stalls = has_all_features && misbehavior::plan_stall(&mut frame, choices);
    let mut cluster = cluster(&frame, profile.swarm, choices);
    cluster.copy("mutants", &selection);
    let clients = load::clients(profile, &frame, choices);
    let mut steps = faults::steps(&frame, profile.swarm, choices);
    steps.extend(operations::steps(&frame, choices));
    let recovery_ms = RECOVERY_ELECTIONS * frame.election_ms * 1.1
        + RECOVERY_MARGIN_MS.max(load::slowest_calls_ms(&clients) + 1_000.0);
    let usual_ms = frame.until_ms / frame.time_scale;
    // A rolling upgrade may wait for the end of the faults, and `quiesce` waits for the upgrade.
    let rolls_ms = if frame.has(Family::Releases) { ROLL_MS + frame.until_ms - usual_ms } else { 0.0 };
    let joins_ms = if frame.has(Family::Membership) { JOIN_MS } else { 0.0 };
    let mut run = table! { for = ms(frame.until_ms + rolls_ms + recovery_ms + joins_ms) };
    let within_ms = (recovery_ms + joins_ms - 1_000.0).round();
    let mut expects = vec![load::minimum(&clients, &cluster, &timed_verbs(&steps), usual_ms, within_ms)];
    steps.push(quiesce(&frame, &steps));
    if frame.has(Family::Membership) {
        expects.extend(recovery_expects(within_ms));
    }
    if !choices.chance("patient", FULL_RECOVERY_FRACTION) {
        run.set("settle", SETTLE);
    }
    let features = frame.families.iter().map(|family| format!("{family:?}").to_lowercase()).collect();
    let mut draft = Draft { name, about: String::new(), features, seed, run, cluster, expects, clients, steps };
    if has_features {
        // Most sequences need failpoints, which the profile `no-points` leaves out.
        if 0.0 < profile.probability(Family::Points) {
            sequences::add(&mut draft, &frame, choices);
        }
        users::add(&mut draft, &frame, choices);
        locks::add(&mut draft, &frame, choices);
        if has_all_features {
            recovery::add(&mut draft, &frame, diverges, choices);
            misbehavior::add(&mut draft, &frame, stalls, choices);
        }
        faults::lose_entries(&mut draft, &frame, choices);
        quota::add(&mut draft, &frame, choices);
        proxy::add(&mut draft, &frame, choices);
    }
    if has_all_features {
        super::gateway::add(&mut draft, choices);
        super::migration::add(&mut draft, &frame, choices);
    }
    if profile.focus == Some(Focus::Upgrades) {
        super::upgrades::add(&mut draft, &frame, choices);
    }
    if let Some(check) = frame.liveness {
        draft.run.set("settle", SETTLE);
        liveness::add(&mut draft, &frame, check, choices);
    }
    if !is_staged {
        super::knobs::thresholds(&mut draft, choices);
        if has_features {
            faults::outlast_timeouts(&mut draft, &frame, choices);
            sequences::depose_leaders(&mut draft, &frame, choices);
            super::churn::add(&mut draft, &frame, choices);
            users::narrow(&mut draft, &frame, choices);
        }
        load::thin_out(&mut draft, &frame);
        load::slow_clients(&mut draft, &frame, choices);
        draft.clients.iter_mut().filter(|it| it.has("lock_services")).for_each(|it| it.set("rare_options", 0.3));
        if frame.uses_connections {
            let has_proxies = choices.chance("connections/proxied", PROXIED);
            draft.cluster.set("transport", if has_proxies { "proxied" } else { "connections" });
            if choices.chance("connections/lingers", LINGERING_PORTS) {
                draft.cluster.set("port_linger", ms(choices.log("connections/linger", 1.0, LINGER_MAX_MS)));
            }
            draft.mention("connections");
        }
    }
    reconcile(&mut draft);
    if has_features {
        super::bandwidth::add(&mut draft, &frame, choices);
    }
    if !choices.chance("patient/busy", FULL_LOAD_FRACTION) {
        draft.clients.iter_mut().for_each(load::slow_down_after_recovery);
    }
    draft.about = format!("Generated: {}.", std::mem::take(&mut draft.features).join(", "));
    draft
}

/// Returns the expectations that replace the default ones about the recovery after `quiesce`.
fn recovery_expects(within_ms: f64) -> [Table; 2] {
    [(CONVERGED, "converged"), (HEALS, "all(served)")]
        .map(|(id, that)| table! { id = id, after = "quiesce", within = ms(within_ms), that = that })
}

/// Gives the cluster more time to recover, for an operator's work that may still be in progress at `quiesce`.
pub(super) fn wait_for_operator(draft: &mut Draft, more_ms: f64) {
    let later = |time: Option<f64>| time.expect("generated times are in milliseconds") + more_ms;
    let within_ms = later(draft.expects[0].millis("within"));
    draft.run.set("for", ms(later(draft.run.millis("for"))));
    draft.expects[0].set("within", ms(within_ms));
    draft.expects.retain(|expect| !expect.is("id", CONVERGED) && !expect.is("id", HEALS));
    draft.expects.extend(recovery_expects(within_ms));
}

/// Returns the time of the `quiesce` step, or its delay if it waits for a rolling upgrade.
pub(super) fn until_ms(steps: &[Table]) -> Option<f64> {
    quiesce_ms(steps, "at").or(quiesce_ms(steps, "delay"))
}

/// Returns a time that the `quiesce` step sets.
pub(super) fn quiesce_ms(steps: &[Table], key: &str) -> Option<f64> {
    steps.iter().find(|step| step.does(Verb::Quiesce))?.millis(key)
}

/// Returns the step that ends all faults, after the last fault has started and any rolling upgrade has finished.
fn quiesce(frame: &Frame, steps: &[Table]) -> Table {
    let rolls = steps.iter().rfind(|step| step.does(Verb::Roll));
    match rolls {
        None => Table::step(frame.until_ms, Verb::Quiesce),
        Some(roll) => {
            let id = roll.get("id").expect("a roll has a name");
            table! { after = id, delay = ms(frame.until_ms), do = Verb::Quiesce }
        }
    }
}

/// Returns the verbs of the steps that are certain to fire.
fn timed_verbs(steps: &[Table]) -> Vec<Verb> {
    let shrinks = steps.iter().any(|step| step.is("change", "remove"));
    // A role may have no member. After a removal, the first side of a link may be the whole cluster, so there are no others.
    let may_be_empty = |members: &Selector| {
        matches!(members, Leader | Follower | Followers | RandomFollower | Minority) || (shrinks && *members == Others)
    };
    let may_lack_target = |step: &Table| match step.get("link") {
        Some(Value::Link(link)) => may_be_empty(&link.from) || may_be_empty(&link.to),
        _ => step.does(Verb::Transfer) || step.members("node").is_some_and(may_be_empty),
    };
    let timed = steps.iter().filter(|step| step.has("at") && !may_lack_target(step));
    let mut verbs = Vec::from_iter(timed.filter_map(Table::verb));
    verbs.sort_unstable();
    verbs.dedup();
    verbs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::profile::PROFILES;
    use crate::generate::value::micros;
    use evenkeel_scenario::Decisions;

    /// Enough for every combination of two families to occur.
    const SEEDS: u64 = 300;

    fn nothing() -> MutantList {
        MutantList::default()
    }

    #[test]
    fn every_seed_of_every_profile_is_a_scenario_that_resolves() {
        for profile in PROFILES {
            for seed in (0..SEEDS).filter(|seed| evenkeel_sim_base::os::rotation::is_due(*seed)) {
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
    fn enabling_a_mutant_changes_nothing_else() {
        let mutants =
            MutantList(vec![evenkeel_scenario::cluster::MutantSelection::new("ack-before-fsync", Selector::All)]);
        for seed in 0..20 {
            let plain = draft(&Profile::default(), seed, &nothing()).text();
            let with = draft(&Profile::default(), seed, &mutants).text();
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
            let of_size = |draft: &&Draft| draft.cluster.is("nodes", nodes);
            assert!(drafts.iter().any(|draft| of_size(&draft)), "no seed has {nodes} members");
        }
        for (family, _) in Family::ALL {
            let name = format!("{family:?}").to_lowercase();
            let with = drafts.iter().filter(|draft| draft.about.contains(&name)).count();
            assert!((1..drafts.len()).contains(&with), "{with} seeds have {name}");
        }
    }

    #[test]
    fn a_third_of_the_default_seeds_has_lasting_faults_and_a_third_the_peer_transport() {
        let drafts = Vec::from_iter((0..1_500).map(|seed| draft(&Profile::default(), seed, &nothing())));
        let lasting =
            drafts.iter().filter(|draft| draft.steps.iter().any(|step| step.is("liveness", "lasting_faults")));
        let connected = drafts.iter().filter(|draft| draft.cluster.has("transport"));
        let counts = [lasting.count(), connected.count()];
        assert!(counts.iter().all(|count| drafts.len() <= 3 * count), "{counts:?} of {}", drafts.len());
    }

    #[test]
    fn consecutive_seeds_include_every_single_fault_and_every_rare_situation() {
        let abouts = |profile, seeds: std::ops::Range<u64>| -> std::collections::BTreeSet<String> {
            seeds.map(|seed| draft(Profile::find(profile).unwrap(), seed, &nothing()).about).collect()
        };
        assert!(abouts("single-fault", 0..100).is_subset(&abouts("default", 1_234..1_234 + 105)));
        assert!(abouts("operations", 0..100).is_subset(&abouts("staged", 1_234..1_234 + 150)));
        assert!(abouts("rare", 0..100).is_subset(&abouts("staged", 1_234..1_234 + 225)));
        assert!(abouts("races", 0..100).is_subset(&abouts("staged", 1_234..1_234 + 225)));
        assert!(abouts("imports", 0..100).is_subset(&abouts("staged", 1_234..1_234 + 150)));
        assert!(abouts("topologies", 0..100).is_subset(&abouts("default", 1_234..1_234 + 240)));
    }

    #[test]
    fn the_default_profile_generates_every_operation_and_every_step_except_drills() {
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
        let clients = || drafts.iter().flat_map(|draft| &draft.clients);
        let verbs = evenkeel_scenario::verb::names()
            .filter(|verb| steps().all(|step| step.verb().unwrap().to_string() != *verb));
        let operations = evenkeel_scenario::client::Operation::ALL.iter().map(|(name, _)| *name);
        let operations = operations.filter(|name| clients().all(|client| client.inner("mix", name).is_none()));
        assert_eq!(verbs.chain(operations).collect::<Vec<_>>(), ["drill"], "add these to the generator");
    }

    #[test]
    fn small_appends_are_never_combined_with_few_appends_in_flight() {
        for seed in (0..SEEDS).chain([17_011_563]) {
            let cluster = draft(&Profile::default(), seed, &nothing()).cluster;
            let has = |limit| cluster.inner("limits", limit).is_some();
            assert!(!(has("append_bytes") && has("inflight_appends")), "{seed}");
        }
    }

    #[test]
    fn a_short_wal_queue_is_kept_only_with_fast_disks() {
        let drawn = table! { burst = 11, log_queue = 1 };
        for (low, high, limits) in [(29_240.0, 116_958.0, table! { burst = 11 }), (500.0, 2_000.0, drawn.clone())] {
            let disk = table! { fsync = micros(low)..micros(high), torn = true };
            let cluster = table! { disk = disk, limits = drawn.clone() };
            let mut draft = Draft { cluster, clients: vec![table! { timeout = ms(1_881.0) }], ..Draft::default() };
            reconcile(&mut draft);
            assert_eq!(draft.cluster.get("limits"), Some(&limits.into()));
        }
    }

    #[test]
    fn every_fault_begins_before_quiesce() {
        for seed in 0..SEEDS {
            let Draft { steps, .. } = draft(&Profile::default(), seed, &nothing());
            let end_ms = until_ms(&steps).expect("every run has a quiesce step");
            let timed = steps.iter().filter(|step| !step.does(Verb::Quiesce));
            let late = timed.filter_map(|step| step.millis("at")).filter(|at| end_ms <= *at).count();
            assert_eq!(late, 0, "{seed}");
        }
    }

    #[test]
    fn a_disk_is_lost_only_where_a_majority_keeps_theirs() {
        for profile in PROFILES {
            for seed in 0..SEEDS {
                let draft = draft(profile, seed, &nothing());
                let nodes = draft.cluster.number("nodes").unwrap() as u64;
                let changes = |change: &str| draft.steps.iter().filter(|step| step.is("change", change)).count();
                assert!(draft.steps.iter().all(|step| !step.has("wiped")));
                assert!(draft.replaced_voters() <= usize::from(nodes >= 3));
                assert!(draft.replaced_voters() == 0 || changes("remove") == 0);
            }
        }
    }
}
