//! Works out which client groups, members and moment a failure is about, and describes their state.
//!
//! For an expectation, these come from the values that decided it. For a checker, they come from the members and
//! operations that its message names. A probe that this module does not know is treated by its arguments: as a question
//! about a client group, about a member, or about the whole cluster.

use std::collections::BTreeSet;

use evenkeel_scenario::Selector;
use evenkeel_sim_base::record::trace_reader::Line;

use super::clients::{awaited_start, experience, failing_since};
use super::evidence::{Evidence, Reading};
use super::members::Members;
use super::setup::Setup;
use super::{member_list, seconds};

/// The maximum number of client groups whose experience is described.
const GROUPS_MAX: usize = 3;
/// The probes that depend on how far each member has got.
const PROGRESS: [&str; 6] = ["converged", "applied", "commit", "revision", "term", "hash_agree"];
/// The probes that depend on the release of each member.
const VERSIONS: [&str; 2] = ["cluster_version", "downgrade.enabled"];

/// What a failure is about.
#[derive(Debug, Default)]
pub(super) struct Focus {
    pub groups: BTreeSet<String>,
    pub members: BTreeSet<u64>,
    /// The beginning of the period in question.
    pub from_ns: u64,
    /// The moment whose state explains the failure best.
    pub at_ns: u64,
    /// The length of the stall or the slow request whose middle is `at_ns`, or 0 if the failure is not about one.
    pub wait_ns: u64,
    /// The reason that members gave, if they rejected the requests in question.
    pub rejection: Option<String>,
    /// The client group in question and its `start`, if it has not begun at `at_ns`.
    pub awaited_start: Option<(String, u64)>,
    /// When the requests in question began to fail, if none has ever succeeded.
    pub failing_since_ns: Option<u64>,
    pub is_about_latency: bool,
    /// Whether a built-in check found that the cluster does not serve its clients.
    pub is_outage: bool,
    /// Whether a safety check found observations that contradict each other.
    pub is_contradiction: bool,
}

/// Returns the focus of a checker's failure at the time `at_ns`, whose message contains the identifiers `named`.
pub(super) fn of_checker(trace: &[Line], setup: &Setup, named: &BTreeSet<String>, at_ns: u64) -> Focus {
    let mut focus = Focus { from_ns: at_ns, at_ns, is_contradiction: true, ..Focus::default() };
    focus.members = named.iter().filter_map(|name| name.strip_prefix('n')?.parse().ok()).collect();
    let leases: Vec<String> =
        named.iter().filter_map(|name| Some(format!("lease L{} ", name.strip_prefix("lease")?))).collect();
    let grants_one = |line: &&Line| leases.iter().any(|lease| line.text("answer").starts_with(lease));
    let grants: BTreeSet<u64> = trace.iter().filter(grants_one).map(|line| line.number("op")).collect();
    for line in trace {
        if line.kind() == "call" && grants.contains(&line.number("op")) {
            focus.groups.extend(setup.group_of(line).map(str::to_owned));
        }
        let name = match line.kind() {
            "call" => format!("op{}", line.number("op")),
            "watch" | "watching" => format!("watch{}", line.number("watch")),
            _ => continue,
        };
        if named.contains(&name) {
            focus.groups.extend(setup.group_of(line).map(str::to_owned));
            focus.members.extend(Some(line.number("node")).filter(|node| *node != 0));
        }
    }
    focus
}

/// Returns the focus of a failed expectation, and the sentences that describe its client groups and members.
pub(super) fn of_expectation(trace: &[Line], setup: &Setup, evidence: &Evidence, end_ns: u64) -> (Focus, Vec<String>) {
    let mut focus = Focus::default();
    let mut sentences = Vec::new();
    let mut moment = None;
    for reading in evidence.blamed() {
        let Some(group) = &reading.group else { continue };
        if !focus.groups.insert(group.clone()) || GROUPS_MAX < focus.groups.len() {
            continue;
        }
        let found = experience(trace, setup, group, reading, evidence.load_end_ns.unwrap_or(end_ns));
        let mut members = found.members;
        let mut sentence = found.sentence;
        if members.is_empty() {
            let on = setup.groups.iter().find(|(id, _)| id == group).map_or(&Selector::All, |(_, on)| on);
            members = selected(on, trace, found.at_ns);
            sentence += &format!(" These clients use {}.", member_list(&members));
        }
        if let Some(location) = setup.locations.get(group) {
            sentence += &format!(" They are located at {location}, and share its links to the other members.");
        }
        if let Some(user) = setup.users.get(group).filter(|_| found.rejection.as_deref() == Some("denied")) {
            sentence += &format!(" {user}");
        }
        sentences.push(sentence);
        focus.members.extend(members);
        focus.rejection = focus.rejection.or(found.rejection);
        focus.is_about_latency |= reading.name == "latency";
        if moment.is_none() {
            (moment, focus.wait_ns) = (Some((reading.from_ns, found.at_ns)), found.wait_ns);
            focus.awaited_start = awaited_start(trace, setup, group, found.at_ns).map(|at| (group.clone(), at));
            focus.failing_since_ns = failing_since(trace, setup, group, found.at_ns);
        }
    }
    // An occurrence is more specific than the count that it belongs to.
    let occurred = evidence.blamed().find(|reading| reading.occurrences.as_ref().is_some_and(|it| it.at_ns.is_some()));
    let other = occurred.or(evidence.blamed().next()).map(|reading| (reading.from_ns, deciding_moment(reading)));
    (focus.from_ns, focus.at_ns) = moment.or(other).unwrap_or((end_ns, end_ns));
    focus.members.extend(evidence.blamed().filter_map(|reading| reading.node));

    let members = Members::at(trace, focus.at_ns);
    let everyone = match evidence.members.is_empty() {
        true => members.numbers(),
        false => evidence.members.iter().copied().collect(),
    };
    let reads_any = |probes: &[&str]| evidence.blamed().any(|reading| probes.contains(&reading.name.as_str()));
    if reads_any(&PROGRESS) {
        let mut stragglers = members.stragglers(if focus.members.is_empty() { &everyone } else { &focus.members });
        if focus.members.len() == 1 {
            stragglers = members.stragglers(&everyone);
            stragglers.retain(|number, _| focus.members.contains(number));
        }
        if !stragglers.is_empty() {
            focus.members = stragglers.keys().copied().collect();
            let clauses: Vec<String> = stragglers.into_values().collect();
            sentences.push(format!("At {} {}.", seconds(focus.at_ns), clauses.join("; ")));
        }
    }
    if reads_any(&VERSIONS) {
        sentences.push(releases(trace, &everyone));
    }
    if focus.members.is_empty() {
        focus.members = everyone;
    }
    sentences.extend(state(trace, &focus));
    (focus, sentences)
}

/// Describes the members in question at the deciding moment.
pub(super) fn state(trace: &[Line], focus: &Focus) -> Vec<String> {
    let members = Members::at(trace, focus.at_ns);
    // Without a leader, the state of every member matters.
    let mut subjects = focus.members.clone();
    if members.leader().is_none() {
        subjects.extend(members.numbers());
    }
    [members.in_words(&subjects)].into_iter().chain(members.rejected_votes(&subjects)).collect()
}

/// Returns the time of an unwanted event, and otherwise the middle of the reading's period.
fn deciding_moment(reading: &Reading) -> u64 {
    let occurrence = reading.occurrences.as_ref().filter(|it| !it.is_awaited).and_then(|it| it.at_ns);
    occurrence.unwrap_or(reading.from_ns.midpoint(reading.to_ns))
}

/// Returns the members that a client group can use at the time `at_ns`.
fn selected(on: &Selector, trace: &[Line], at_ns: u64) -> BTreeSet<u64> {
    let members = Members::at(trace, at_ns);
    let mut numbers = members.numbers();
    match (on, members.leader()) {
        (Selector::Node(number), _) => numbers = [*number].into(),
        (Selector::Several(parts), _) => numbers = parts.iter().flat_map(|it| selected(it, trace, at_ns)).collect(),
        (Selector::Leader, Some(leader)) => numbers = [leader].into(),
        (Selector::Follower | Selector::Followers | Selector::RandomFollower, Some(leader)) => {
            numbers.remove(&leader);
        }
        (Selector::Bound(bound), _) => {
            let binds = |line: &&Line| line.kind() == "bound" && line.text("name") == bound.name && line.at_ns <= at_ns;
            if let Some(last) = trace.iter().rfind(binds) {
                let together = trace.iter().filter(binds).filter(|line| line.at_ns == last.at_ns);
                numbers = together.map(|line| line.number("node")).collect();
            }
        }
        _ => {}
    }
    numbers
}

/// Says which release each member last started with.
fn releases(trace: &[Line], members: &BTreeSet<u64>) -> String {
    let release = |number: &u64| {
        let start = trace.iter().rfind(|line| line.kind() == "starting" && line.number("node") == *number)?;
        Some(format!("n{number} runs {}", start.text("release")))
    };
    format!("The releases are: {}.", members.iter().filter_map(release).collect::<Vec<_>>().join(", "))
}
