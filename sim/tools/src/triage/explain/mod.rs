//! Describes a run as a timeline of plain sentences, based on its trace, and explains its failure.
//!
//! The timeline starts with the cluster size and the mutants. The `tell` module then turns each event before the
//! failure into a fact with a weight. Anything that the failure names has the highest weight, followed by faults,
//! leader changes and client operations. If the failure has an `object`, operations on others are left out.
//! The `facts` module merges repeated facts and selects the most important ones.
//!
//! The timeline ends with the check that failed and what it observed. `diagnosis` adds the client groups and members
//! that the failure is about, using `evidence`, `clients` and `members`, and `cause` names the likely cause,
//! which `counterfactual` tests.

mod cause;
mod clients;
mod counterfactual;
mod diagnosis;
mod drill;
mod evidence;
mod facts;
mod leadership;
mod members;
mod object;
mod program;
mod setup;
mod steps;
mod tell;

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use evenkeel_scenario::Resolved;
use evenkeel_scenario::defaults::{DEFAULTS, RESOURCES};
use evenkeel_sim_base::record::trace_reader::{self, Line};
use evenkeel_sim_base::record::{LOAD_ENDS, PANIC, RunReport, Verdict, World, wire};

pub use self::cause::Cause;
pub use self::counterfactual::tested_setup;
use self::evidence::Evidence;
use self::leadership::Leadership;
use self::members::Members;
use self::object::Objects;
pub use self::setup::Setup;
use self::tell::FactCollector;
use crate::runner::attempt::Attempt;
use crate::runner::pool::Extras;

/// The maximum number of characters quoted from a failure message.
const MESSAGE_MAX: usize = 300;
/// The number of sentences that a timeline aims at. It is longer if fewer than `FACTS_MIN` would remain for facts.
const SENTENCES: usize = 15;
/// The bounds of the limit on the facts between the opening sentences and the closing ones.
const FACTS_MIN: usize = 8;
const FACTS_MAX: usize = 11;
/// The limit for a timeline that follows an object, and has no unrelated operations.
const OBJECT_FACTS_MAX: usize = 18;

/// Returns the property that the checker or default expectation named `what` verifies.
pub fn property(what: &str) -> Option<&'static str> {
    PROMISES.iter().chain(evenkeel_check::program::CHECKS).find(|(name, _)| *name == what).map(|(_, promise)| *promise)
}

const PROMISES: &[(&str, &str)] = &[
    ("ledger", "data is durable before anything depends on it"),
    ("raft", "each term has at most one leader, Raft logs match, and no committed entry is lost"),
    ("leaders_per_term", "each term has at most one leader"),
    ("log_match", "Raft logs match wherever they have an entry with the same index and term"),
    ("committed_never_lost", "no committed entry is lost"),
    ("linearizable", "all responses are consistent with a single order of operations that respects real time"),
    ("audit", "every acknowledged change has a record in an audit log"),
    ("read-quorum", "a quorum confirms the leader after each linearizable read is called"),
    ("watch", "a watch delivers every event exactly once and in order"),
    ("watch_ok", "a watch delivers every event exactly once and in order"),
    ("lease", "a lease expires neither early nor late, and its keys are deleted with it"),
    ("lease_ok", "a lease expires neither early nor late, and its keys are deleted with it"),
    ("state-hash", "members that have applied the same entries have the same state"),
    ("hash_agree", "members that have applied the same entries have the same state"),
    ("overstays", "a member shuts down after it is removed from the cluster"),
    ("roles", "a learner votes only after it has been promoted"),
    ("admission", "a new member is accepted while enough voters are connected"),
    ("trust", "a member reports corruption only if its disk failed, and leaves the cluster only if it was removed"),
    ("availability", "the cluster responds while no fault is active"),
    ("converged", "all members converge to the same state after the faults have ended"),
    ("hash-kv", "members return the same hash for the same history"),
    ("headers", "each response has the ID of the member that sent it, and a term that does not decrease"),
    ("access", "a request succeeds only if its user has permission, and is denied only if not"),
    ("rejections", "every error has a cause, and a request that must be rejected is rejected"),
    ("locks", "a lock has one holder at a time and is passed on, and a session ends before its lease does"),
    ("detection", "corruption is detected and repaired in time, by the member that has it"),
    (
        "resources",
        "a member keeps its limits, stores what it has in memory, and releases all resources after the clients have left",
    ),
    ("inspection", "a member reports its status, the membership and its health correctly"),
    ("recovery", "the members and the offline tools handle an incident as the manual says"),
    ("protocol", "a member follows HTTP/2 and gRPC, and a misbehaving client cannot block the others"),
    ("backup", "a cluster restored from a backup has the same data as the original"),
    ("heals", "every client makes progress after the faults have ended"),
];

/// The liveness checks. When one of them fails, the timeline also says which member is the leader, if any.
const STUCK: [&str; 2] = ["availability", "heals"];

/// The explanation of a run.
#[derive(Debug, Default)]
pub struct Explanation {
    /// The timeline. For a failure, it ends with the text of the cause, if there is one.
    pub sentences: Vec<String>,
    /// The likely cause of the failure.
    pub cause: Option<Cause>,
    /// The members that the failure is about.
    pub members: BTreeSet<u64>,
    /// The IDs of the client groups that the failure is about.
    pub groups: BTreeSet<String>,
}

/// Executes `attempt`, whose scenario is `resolved`, with a trace. Returns its report and its timeline.
pub fn timeline(attempt: &Attempt, resolved: &Resolved, world: &World) -> io::Result<(RunReport, Vec<String>)> {
    let file = tempfile::NamedTempFile::new()?;
    let report = attempt.run(&Extras { trace: Some(file.path().to_owned()), ..Extras::default() }, world);
    let trace = match report.verdict {
        Verdict::Error { .. } => Vec::new(),
        _ => trace_reader::read(file.path())?,
    };
    let sentences = explain(&trace, &report, &tested_setup(attempt, resolved, &trace, &report, world)).sentences;
    Ok((report, sentences))
}

/// Explains the run that produced `trace`.
pub fn explain(trace: &[Line], report: &RunReport, setup: &Setup) -> Explanation {
    let (what, failed_ns, message) = match &report.verdict {
        Verdict::Violation { what, at_ns, message, .. } => (what.as_str(), Some(*at_ns), message.as_str()),
        Verdict::Panic { at_ns, message, .. } => ("", Some(*at_ns), message.as_str()),
        Verdict::Pass => ("", None, ""),
        Verdict::Error { message } => ("", None, message.as_str()),
    };
    let evidence = Evidence::of(trace);
    let at_ns = failed_ns.unwrap_or_else(|| trace.last().map_or(0, |line| line.at_ns));
    let mut end = closing(report, setup, trace, at_ns, message);
    let trace = &trace[..trace.partition_point(|line| line.at_ns <= at_ns)];
    if drill::has_failed(trace, what) {
        return drill::explain(trace, setup, at_ns, &plain(message));
    }
    if !setup.instances.is_empty() {
        return program::explain(trace, report, setup, evidence.load_end_ns, at_ns);
    }
    let before: Vec<&Line> = trace.iter().collect();
    let load_end_ns = evidence.load_end_ns.or(failed_ns.is_none().then_some(at_ns)).filter(|end| *end <= at_ns);
    let steps = steps::executed(trace, setup, load_end_ns, at_ns);

    let is_stuck = STUCK.contains(&what);
    let is_expectation = !evidence.readings.is_empty();
    let mut named = named(message);
    let focus = if is_expectation {
        let (focus, sentences) = diagnosis::of_expectation(trace, setup, &evidence, at_ns);
        end.extend(evidence.in_words(message).into_iter().chain(sentences));
        named = focus.members.iter().map(|number| format!("n{number}")).collect();
        focus
    } else {
        let mut focus = diagnosis::of_checker(trace, setup, &named, at_ns);
        if is_stuck {
            (focus.is_contradiction, focus.is_outage) = (false, true);
            if focus.members.is_empty() {
                focus.members = Members::at(trace, at_ns).numbers();
            }
            end.insert(0, Leadership::after(&before).in_words());
        }
        if is_stuck || what == RESOURCES && !focus.members.is_empty() {
            end.extend(diagnosis::state(trace, &focus));
        }
        focus
    };
    let cause = failed_ns
        .and_then(|_| cause::likely(trace, setup, setup.harmful_mutants(&report.counters), &steps, &focus, at_ns));
    end.extend(cause.as_ref().map(|cause| cause.text.clone()));

    let mut sentences = vec![opening(setup)];
    sentences.extend(setup.deviations());
    sentences.extend(failed_ns.and_then(|_| setup.settings()));
    let reads_matter = what == "linearizable";
    let facts = Vec::new();
    let objects =
        if focus.is_contradiction { Objects::of(trace, message, &named, &focus.members) } else { Objects::default() };
    let most = match objects.is_empty() {
        true => SENTENCES.saturating_sub(sentences.len() + end.len()).clamp(FACTS_MIN, FACTS_MAX),
        false => OBJECT_FACTS_MAX,
    };
    let collector =
        FactCollector { setup, objects, focus: &focus, named, is_stuck, reads_matter, is_expectation, facts };
    let facts = collector.told(&before, &steps, &cause.as_ref().map(|it| it.steps.clone()).unwrap_or_default());
    sentences.extend(facts::chosen(facts, report.verdict.passed(), most));
    sentences.extend(end);
    // The member that served a slow request may be healthy.
    let faulty = cause.as_ref().map(|it| it.members.clone()).filter(|it| focus.is_about_latency && !it.is_empty());
    Explanation { sentences, cause, members: faulty.unwrap_or(focus.members), groups: focus.groups }
}

/// Returns the identifiers that a message mentions, such as `n2`, `op17` and `t3`.
fn named(message: &str) -> BTreeSet<String> {
    let words = message.split(|c: char| !c.is_ascii_alphanumeric());
    let is_name = |word: &&str| {
        let digits = word.trim_start_matches(|c: char| c.is_ascii_lowercase());
        digits.len() < word.len() && !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
    };
    words.filter(is_name).map(str::to_owned).collect()
}

fn opening(setup: &Setup) -> String {
    match setup.members {
        0 => "The cluster starts.".to_owned(),
        1 => "A cluster of one member starts.".to_owned(),
        count => format!("A cluster of {count} members starts."),
    }
}

/// Says in which phase of the run a panic has occurred, and in which functions.
fn panic_context(trace: &[Line]) -> Vec<String> {
    let find = |kind: &str| trace.iter().find(|line| line.kind() == kind);
    let has_quiesced = trace.iter().any(|line| line.kind() == "acts" && line.text("verb") == "quiesce");
    let phases = [
        (find(LOAD_ENDS).is_some(), "during the final checks, after the workload has stopped"),
        (find("liveness").is_some(), "after the liveness check has begun"),
        (has_quiesced, "during the recovery, after all faults have ended"),
        (find("ready").is_some(), "while the workload and the steps run"),
    ];
    let phase = phases.into_iter().find(|(has_begun, _)| *has_begun).map_or("before any member is ready", |it| it.1);
    let frames = find(PANIC).and_then(|line| line.get("frames").as_array()).into_iter().flatten();
    let frames = Vec::from_iter(frames.filter_map(|frame| frame.as_str())).join(", called by ");
    let place = (!frames.is_empty()).then(|| format!("The panic is in {frames}."));
    place.into_iter().chain([format!("It occurs {phase}.")]).collect()
}

fn closing(report: &RunReport, setup: &Setup, trace: &[Line], at_ns: u64, message: &str) -> Vec<String> {
    match &report.verdict {
        Verdict::Pass => return passing(report),
        Verdict::Error { .. } => return vec![format!("The process for this run fails: {message}.")],
        Verdict::Panic { .. } => {
            let who =
                if message.contains("(sim/") { "the simulator itself panics, not a member" } else { "a member panics" };
            return [vec![format!("At {} {who}: {message}.", seconds(at_ns))], panic_context(trace)].concat();
        }
        Verdict::Violation { .. } => {}
    }
    let Verdict::Violation { what, .. } = &report.verdict else { return Vec::new() };
    let plain = plain(message);
    // A scenario can replace a default expectation, for example to allow more time. It still means the same.
    let is_own = setup.expectations.contains(what) && DEFAULTS.iter().all(|default| default.name != what);
    let mut sentences = vec![match property(what).filter(|_| !is_own) {
        Some(promise) => format!("At {} the `{what}` check fails. It requires that {promise}.", seconds(at_ns)),
        None if is_own => format!("At {} the scenario's expectation \"{what}\" fails.", seconds(at_ns)),
        None if what == "undecided" => format!("At {} the run ends too early to be decided.", seconds(at_ns)),
        None => format!("At {} the `{what}` check fails.", seconds(at_ns)),
    }];
    let turn = [", but ", ", although ", "; but "].into_iter().find_map(|turn| plain.split_once(turn));
    // A leak is one observation, although its message has two parts.
    match turn.filter(|_| what != RESOURCES) {
        Some((one, other)) => {
            sentences.push(format!("Two observations conflict. First: {one}."));
            sentences.push(format!("Second: {}.", other.trim_end_matches('.')));
        }
        None => sentences.push(format!("Observed: {}.", plain.trim_end_matches('.'))),
    }
    sentences
}

/// Returns the closing sentences of a run that passes. It can still count against an expectation about all runs.
fn passing(report: &RunReport) -> Vec<String> {
    let unmet = report.outcomes.iter().filter_map(|(id, outcome)| match outcome {
        wire::Outcome::Counts(false) => Some(format!("The condition of the ratio \"{id}\" is false in this run.")),
        wire::Outcome::Seen(seen) if seen.contains(&false) => {
            Some(format!("A `sometimes` condition of \"{id}\" is never true in this run."))
        }
        _ => None,
    });
    unmet.chain(["The run passes all checks.".to_owned()]).collect()
}

/// Strips the checker name, the timestamp and the trailing `(see …)` list from a violation message.
fn plain(message: &str) -> String {
    let body = match message.strip_prefix('[').and_then(|rest| rest.split_once(": ")) {
        Some((_, body)) => body,
        None => message,
    };
    let body = body.rsplit_once(" (see ").map_or(body, |(body, _)| body);
    // The timeline calls a lease `L7`, as operations do.
    let renamed = |word: &str| match word.strip_prefix("lease") {
        Some(id) if id.starts_with(|c: char| c.is_ascii_digit()) => format!("lease L{id}"),
        _ => word.to_owned(),
    };
    let body = body.split_whitespace().map(renamed).collect::<Vec<_>>().join(" ");
    match body.char_indices().nth(MESSAGE_MAX) {
        Some((end, _)) => format!("{}…", &body[..end]),
        None => body,
    }
}

fn seconds(at_ns: u64) -> String {
    format!("{:.3} s", Duration::from_nanos(at_ns).as_secs_f64())
}

/// Formats a count with its noun, such as `1 request` or `2 requests`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats members as `n1, n2 and n3`.
fn member_list(numbers: &BTreeSet<u64>) -> String {
    let names: Vec<String> = numbers.iter().map(|number| format!("n{number}")).collect();
    match names.split_last() {
        None => "no member".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

/// Formats a duration, rounded to a readable unit.
pub(super) fn duration(nanos: u64) -> String {
    match nanos {
        0..1_000_000 => format!("{} µs", nanos / 1_000),
        1_000_000..1_000_000_000 => format!("{} ms", nanos / 1_000_000),
        _ => format!("{:.1} s", nanos as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    use evenkeel_sim_base::record::trace::ChainSummary;
    use expect_test::expect;

    fn report(verdict: Verdict) -> RunReport {
        RunReport {
            file: "a.toml".into(),
            cell: String::new(),
            seed: 0,
            verdict,
            simulated_ns: 0,
            cpu_ns: 0,
            memory_bytes: 0,
            chain: ChainSummary::default(),
            outcomes: vec![],
            metrics: BTreeMap::new(),
            terms: BTreeMap::new(),
            counters: BTreeMap::new(),
            coverage: Vec::new(),
            window: vec![],
        }
    }

    #[test]
    fn who_leads_what_breaks_and_what_contradicts_is_told_in_order() {
        let log = r#"
            {"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":1000000,"event":"booted","node":2,"term":0,"last":0}
            {"n":2,"at_ns":900000000,"event":"standing","node":1,"term":2,"role":"leader","leader":1}
            {"n":3,"at_ns":1000000000,"event":"call","op":1,"client":1,"node":1,"request":"put","what":"put k"}
            {"n":4,"at_ns":1020000000,"event":"return","op":1,"result":"ok","revision":2,"answer":"ok"}
            {"n":5,"at_ns":1100000000,"event":"acts","step":"cut1","verb":"cut","arguments":"link = \"leader -/- others\", for = \"2s\""}
            {"n":6,"at_ns":1100000000,"event":"chosen","step":"cut1","selector":"leader","members":"n1"}
            {"n":7,"at_ns":1200000000,"event":"down","step":"r","node":2,"kind":"power_loss","begin_ns":0,"down_ns":310000000}
            {"n":8,"at_ns":1510000000,"event":"booted","node":2,"term":2,"last":0}
            {"n":9,"at_ns":1600000000,"event":"call","op":2,"client":2,"node":2,"request":"range","what":"get k"}
            {"n":10,"at_ns":9000000000,"event":"call","op":3,"client":2,"node":2,"request":"range","what":"get late"}
        "#;
        let events = self::log(log);
        let verdict = Verdict::Violation {
            what: "ledger".into(),
            at_ns: 1_700_000_000,
            message: "[ledger] 1.700000s#190: n2 accepts entries up to i1, but only i0 are durable (see n2, i1)".into(),
            events: vec![],
        };
        expect![[r#"
            The cluster starts.
            At 0.900 s n1 becomes the leader of term 2.
            At 1.100 s messages are dropped between n1 and others until the run fails 600 ms later.
            At 1.200 s n2 loses power and is down for 310 ms.
            At 1.510 s n2 restarts with term 2 and last log index 0.
            At 1.700 s the `ledger` check fails. It requires that data is durable before anything depends on it.
            Two observations conflict. First: n2 accepts entries up to i1.
            Second: only i0 are durable.
            Likely cause: step `cut1` at 1.100 s, when messages are dropped between n1 and others until the run fails 600 ms later."#]]
        .assert_eq(&timeline(&events, &report(verdict)).join("\n"));
        assert_eq!(timeline(&events, &report(Verdict::Pass)).last().unwrap(), "The run passes all checks.");
    }

    fn log(text: &str) -> Vec<Line> {
        let mut lines: Vec<Line> = text.trim().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        lines.sort_by_key(|line| line.at_ns);
        lines
    }

    fn timeline(trace: &[Line], report: &RunReport) -> Vec<String> {
        explain(trace, report, &Setup::default()).sentences
    }

    fn broken(what: &str, at_ns: u64, message: &str) -> RunReport {
        report(Verdict::Violation { what: what.into(), at_ns, message: message.into(), events: vec![] })
    }

    #[test]
    fn the_watch_that_a_failure_names_is_told_and_equal_operations_are_one_sentence() {
        let mut text = String::from(
            r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":200000000,"event":"watch","watch":1,"node":1,"what":"watch a rev=1","resumes":0}
            {"n":2,"at_ns":300000000,"event":"watch","watch":2,"node":1,"what":"watch a rev=1","resumes":1}
            "#,
        );
        for op in 1..=12_u64 {
            let n = 1 + 2 * op;
            let at = 400_000_000 + op * 10_000_000;
            let revision = op + 20;
            text += &format!(
                r#"{{"n":{n},"at_ns":{at},"event":"call","op":{op},"client":1,"node":1,"what":"put a size={op}"}}
                {{"n":{},"at_ns":{},"event":"return","op":{op},"result":"ok","revision":{revision},"answer":"ok"}}
                "#,
                n + 1,
                at + 5_000_000
            );
        }
        text += r#"{"n":40,"at_ns":700000000,"event":"watch_events","watch":2,"count":1,"revision":3}"#;
        let report =
            broken("watch", 700_000_000, "[watch] 0.7s#40: watch2 got b\"a\" at r3 where b\"a\" at r2 was next");
        expect![[r#"
            The cluster starts.
            At 0.200 s a client opens watch 1 on n1: `watch a rev=1`.
            At 0.300 s a client resumes watch 1 as watch 2 on n1: `watch a rev=1`.
            From 0.410 s to 0.520 s clients send `put a` 12 times; each request succeeds, at revisions 21 to 32.
            At 0.700 s watch 2 receives an event, at revision 3.
            At 0.700 s the `watch` check fails. It requires that a watch delivers every event exactly once and in order.
            Observed: watch2 got b"a" at r3 where b"a" at r2 was next."#]]
        .assert_eq(&timeline(&log(&text), &report).join("\n"));
    }

    #[test]
    fn a_segment_and_a_resumed_watch_are_followed() {
        let trace = log(r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":2000000,"event":"placed","node":1,"path":"wal/000000000000001a.seg"}
            {"n":2,"at_ns":3000000,"event":"file_removed","node":1,"path":"wal/000000000000001a.seg"}
            {"n":3,"at_ns":4000000,"event":"file_removed","node":1,"path":"wal/000000000000001b.seg"}
            {"n":4,"at_ns":5000000,"event":"watch_reopened","node":1,"watch":4}"#);
        let told = |what, message| timeline(&trace, &broken(what, 9_000_000, message)).join(" ");
        let segment = told("trust", "n1 lacks segment 1a");
        assert!(segment.contains("n1 releases wal/000000000000001a.seg"), "{segment}");
        assert!(!segment.contains("1b.seg") && !segment.contains("watch 4"), "{segment}");
        assert!(told("watch", "watch4 skips an event").contains("has resumed watch 4 on n1"));
    }

    #[test]
    fn a_member_is_down_for_as_long_as_it_really_is() {
        let text = r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":500000000,"event":"down","step":"r","node":1,"kind":"kill","begin_ns":0,"down_ns":1000000000}
            {"n":2,"at_ns":626000000,"event":"booted","node":1,"term":1,"last":6}"#;
        let told = timeline(&log(text), &broken("raft", 900_000_000, "n1 is wrong"));
        assert_eq!(
            told[1],
            "At 0.500 s n1 is killed and is down for 126 ms instead of 1.0 s, because the scenario ends."
        );
        let quiet = text.replacen(
            r#"{"n":2,"#,
            "{\"n\":2,\"at_ns\":620000000,\"event\":\"acts\",\"step\":\"q\",\"verb\":\"quiesce\",\"arguments\":\"\"}\n{\"n\":3,",
            1,
        );
        let told = timeline(&log(&quiet), &broken("raft", 900_000_000, "n1 is wrong"));
        assert_eq!(told[1], "At 0.500 s n1 is killed and is down for 126 ms instead of 1.0 s, because all faults end.");
        let told = timeline(&log(text), &broken("raft", 600_000_000, "n1 is wrong"));
        assert_eq!(told[1], "At 0.500 s n1 is killed and is down until the run fails (planned: 1.0 s).");
    }

    #[test]
    fn an_unknown_step_and_an_unknown_check_are_described() {
        let text = r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":500000000,"event":"acts","step":"s","verb":"melt","arguments":"node = \"any\", for = \"2s\""}
            {"n":2,"at_ns":500000000,"event":"chosen","step":"s","selector":"any","members":"n1"}"#;
        expect![[r#"
            The cluster starts.
            At 0.500 s the scenario runs the step `melt` on n1 (node = "any", for = "2s") until the run fails 400 ms later.
            At 0.900 s the `heat` check fails.
            Observed: n1 is too hot.
            Likely cause: step `s` at 0.500 s, when the scenario runs the step `melt` on n1 (node = "any", for = "2s") until the run fails 400 ms later."#]]
        .assert_eq(&timeline(&log(text), &broken("heat", 900_000_000, "n1 is too hot")).join("\n"));
    }

    #[test]
    fn a_cluster_that_does_not_get_on_is_told_with_its_leader_or_that_it_has_none() {
        let mut text = String::from(
            r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":1000000,"event":"booted","node":2,"term":0,"last":0}
            {"n":2,"at_ns":500000000,"event":"standing","node":1,"term":0,"role":"pre-candidate","leader":0}
            "#,
        );
        for (place, from) in [1, 2, 1, 2].into_iter().enumerate() {
            let n = 3 + 2 * place;
            let at = 500_000_000 + place * 700_000_000;
            text += &format!(
                r#"{{"n":{n},"at_ns":{at},"event":"send","from":{from},"to":{},"kind":"raft.vote","detail":{{"say":"pre-vote"}}}}
                {{"n":{},"at_ns":{at},"event":"arrive","from":1,"to":2,"kind":"peer.ask"}}
                "#,
                3 - from,
                n + 1
            );
        }
        let stuck = |text: &str| {
            timeline(&log(text), &broken("availability", 9_000_000_000, "with all faults healed, n2 does not answer"))
        };
        expect![[r#"
            The cluster starts.
            From 0.500 s to 2.600 s n1 and n2 start 4 pre-vote rounds while there is no leader.
            No leader was ever elected.
            At 9.000 s the `availability` check fails. It requires that the cluster responds while no fault is active.
            Observed: with all faults healed, n2 does not answer.
            At 9.000 s n1 and n2 have no leader (since 0.001 s); no running member is the leader.
            No fault is active at 9.000 s or before, so look for the cause in the workload, the settings or the expectation."#]]
        .assert_eq(&stuck(&text).join("\n"));
        text += r#"{"n":20,"at_ns":4000000000,"event":"standing","node":2,"term":3,"role":"leader","leader":2}"#;
        assert!(
            stuck(&text).contains(&"The current leader is n2 (term 3, since 4.000 s).".to_owned()),
            "{:?}",
            stuck(&text)
        );
        text += "\n";
        text += r#"{"n":21,"at_ns":5000000000,"event":"standing","node":2,"term":3,"role":"follower","leader":0}"#;
        let told = "There is no leader. The last leader was n2 (term 3, until 5.000 s).";
        assert!(stuck(&text).contains(&told.to_owned()), "{:?}", stuck(&text));
    }

    #[test]
    fn a_long_run_in_which_nothing_is_wrong_is_told_in_sums() {
        let mut text = String::from(
            r#"{"n":0,"at_ns":1000000,"event":"booted","node":1,"term":0,"last":0}
            {"n":1,"at_ns":200000000,"event":"standing","node":1,"term":1,"role":"leader","leader":1}
            {"n":99,"at_ns":9000000000,"event":"acts","step":"cut1","verb":"cut","arguments":"link = \"n1 -/- n2\""}
            "#,
        );
        for op in 1..=60_u64 {
            let n = 10 + 3 * op;
            let at = op * 300_000_000;
            let what = ["put", "get", "delete"][(op % 3) as usize];
            text += &format!(
                r#"{{"n":{n},"at_ns":{at},"event":"call","op":{op},"client":1,"node":1,"what":"{what} k/{op}"}}
                {{"n":{},"at_ns":{at},"event":"return","op":{op},"result":"ok","revision":{op},"answer":"ok"}}
                {{"n":{},"at_ns":{at},"event":"lease_expired","node":1,"lease":{op}}}
                "#,
                n + 1,
                n + 2
            );
        }
        expect![[r#"
            The cluster starts.
            At 0.200 s n1 becomes the leader of term 1.
            From 0.300 s to 18.000 s clients send 60 requests (20 delete, 20 get, 20 put), at revisions 1 to 60.
            From 0.300 s to 18.000 s n1 finds that 60 leases have expired.
            At 9.000 s messages are dropped between n1 and n2.
            The run passes all checks."#]]
        .assert_eq(&timeline(&log(&text), &report(Verdict::Pass)).join("\n"));
    }
}
