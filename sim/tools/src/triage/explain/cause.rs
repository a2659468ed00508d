//! Picks the faults and steps that most likely caused a failure.
//!
//! The ranking leaves out what [`super::counterfactual`] has cleared. A fault counts if it was active at the deciding moment, and counts more if it
//! affected the members in question, their leader, or a link between them. A step that leaves no record of a fault in
//! the trace is ranked by the members and client groups that it names, so a new kind of step needs no code here.
//!
//! If clients had to wait, a delay that is much shorter than their wait is not a suspect. If no severe fault is active in
//! the middle of the wait, one that ended earlier in it counts as active, because the cluster needs time to recover.
//!
//! A fault is no suspect either if the problem existed before it: the clients had not started, the alarm was already raised,
//! or their requests had always failed.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::trace_reader::Line;

use super::clients::{alarm_since, longest_request};
use super::diagnosis::Focus;
use super::members::Members;
use super::setup::Setup;
use super::steps::Step;
use super::{duration, member_list, seconds};
use crate::triage::faults::{Fault, Faults};
use crate::triage::{event_text, step_text};

/// The maximum number of faults and steps that a cause lists separately.
const LISTED_MAX: usize = 3;
/// The faults that delay progress without preventing it.
const MILD: [&str; 4] = ["slow", "dup", "reorder", "clock"];
/// The steps that do not disturb the cluster.
const HARMLESS: [&str; 3] = ["bind", "mark", "quiesce"];
/// A delay cannot explain a wait that is this many times as long. A request needs only a few messages and fsyncs.
const NEGLIGIBLE_FACTOR: u64 = 20;
/// A delay of this length is never negligible, because it can cause timeouts and elections.
const SIGNIFICANT_NS: u64 = 50_000_000;

fn is_negligible(delay_ns: u64, wait_ns: u64) -> bool {
    delay_ns < SIGNIFICANT_NS.min(wait_ns / NEGLIGIBLE_FACTOR)
}

/// The likely cause of a failure.
#[derive(Debug)]
pub struct Cause {
    /// The cause in words.
    pub text: String,
    /// The index of the trace line at which the cause takes effect. It is `None` if the failure is a contradiction
    /// between observations, which are then the place to start.
    pub place: Option<usize>,
    /// Whether that line starts a fault or a step. Otherwise it is the moment that decided the failure.
    pub is_disturbance: bool,
    /// The time by which its effect is visible.
    pub effect_ns: u64,
    /// The indexes of the trace lines of the steps that it names.
    pub(super) steps: BTreeSet<usize>,
    /// The members whose own process, disk or clock has one of the faults that it names.
    pub(super) members: BTreeSet<u64>,
}

/// A fault or step that may be the cause.
struct Suspect<'a> {
    place: usize,
    from_ns: u64,
    until_ns: u64,
    step: Option<&'a Step<'a>>,
    fault: Option<&'a Fault>,
    /// Whether it affected the members or client groups in question.
    is_direct: bool,
}

impl Suspect<'_> {
    fn is_mild(&self, focus: &Focus) -> bool {
        !focus.is_about_latency && self.fault.is_some_and(|fault| MILD.contains(&fault.what.as_str()))
    }

    fn is_negligible(&self, focus: &Focus) -> bool {
        let delay = |step: &Step<'_>| step_text::delay(step.line.text("verb"), step.line.text("arguments"));
        self.step.and_then(delay).is_some_and(|delay| is_negligible(delay, focus.wait_ns))
    }

    fn rank(&self, focus: &Focus) -> u8 {
        // The state of the members does not matter to clients that are paused.
        let pauses_clients = self.fault.is_some_and(|fault| focus.groups.iter().any(|group| fault.pauses(group)));
        4 * u8::from(pauses_clients) + 2 * u8::from(!self.is_mild(focus)) + u8::from(self.is_direct)
    }

    fn in_words(&self) -> String {
        let at = seconds(self.from_ns);
        let own = |fault: &Fault| {
            let text = if fault.text.is_empty() { String::new() } else { format!(", {}", fault.text) };
            match fault.what.as_str() {
                "down" => format!("n{} goes down{text}", fault.nodes[0]),
                what if fault.links.is_empty() && !fault.nodes.is_empty() => {
                    format!("{what} fault on n{}{text}", fault.nodes[0])
                }
                what => format!("{what} fault{text}"),
            }
        };
        match (self.step, self.fault) {
            (Some(step), Some(fault)) if fault.what == "down" && step.line.text("verb") != "disk" => {
                let is_restore = step.line.text("verb") == "restore";
                let what = if is_restore { "all members are killed for the restore".to_owned() } else { own(fault) };
                format!("step `{}` at {at}, when {what}", step.line.text("step"))
            }
            (Some(step), _) => format!("step `{}` at {at}, when {}", step.line.text("step"), step.words),
            (None, fault) => format!("the fault at {at} ({})", fault.map(own).unwrap_or_default()),
        }
    }
}

/// Returns the likely cause of a failure at the time `end_ns`. Returns `None` if a safety check failed and no mutant,
/// fault or step preceded it.
pub(super) fn likely(
    trace: &[Line],
    setup: &Setup,
    mutants: impl Iterator<Item = String>,
    steps: &[Step<'_>],
    focus: &Focus,
    end_ns: u64,
) -> Option<Cause> {
    let faults = Faults::until(trace, end_ns);
    let alarm_ns =
        focus.rejection.as_ref().filter(|it| *it == "no space").and_then(|_| alarm_since(trace, focus.at_ns));
    let onset_ns = alarm_ns.or(focus.failing_since_ns).unwrap_or(focus.at_ns);
    let (negligible, suspects): (Vec<_>, Vec<_>) = suspects(&faults, steps, focus, &Members::at(trace, focus.at_ns))
        .into_iter()
        .filter(|it| it.from_ns <= onset_ns && focus.awaited_start.is_none())
        .filter(|it| it.step.map_or(!setup.tests_causes, |step| !setup.cleared_steps.contains(step.line.text("step"))))
        .partition(|it| it.is_negligible(focus));
    let has_severe = suspects.iter().any(|it| focus.at_ns <= it.until_ns && !it.is_mild(focus));
    let wait_began_ns = focus.at_ns - focus.wait_ns / 2;
    let is_active = |it: &&Suspect<'_>| {
        let is_recent = it.fault.is_some() && !it.is_mild(focus) && wait_began_ns <= it.until_ns;
        focus.at_ns <= it.until_ns || is_recent && !has_severe
    };
    let rank = suspects.iter().filter(is_active).map(|it| it.rank(focus)).max();
    let active: Vec<&Suspect<'_>> =
        suspects.iter().filter(is_active).filter(|it| Some(it.rank(focus)) == rank).collect();
    // The trace does not say which member a load-balancing client has used.
    let is_anywhere = focus.is_contradiction && focus.members.is_empty();
    let earlier =
        suspects.iter().max_by_key(|it| (it.is_direct || is_anywhere, it.until_ns)).filter(|_| active.is_empty());

    let rejection = focus.rejection.iter().map(|reason| rejected(reason, alarm_ns));
    let late =
        |(group, at): &(String, u64)| format!("the clients of `{group}` wait for their `start` at {}", seconds(*at));
    let known: Vec<String> = focus.awaited_start.iter().map(late).chain(rejection).collect();
    let wait_ns = if focus.is_outage { longest_request(trace, focus.at_ns) } else { focus.wait_ns };
    let is_slow = known.is_empty() && 0 < wait_ns && (focus.is_about_latency || active.is_empty());
    let limits = bandwidth_limits(setup, wait_ns).filter(|_| is_slow);
    let causes: Vec<String> = known.into_iter().chain(mutants).chain(listed(&active)).chain(limits).collect();
    let mut sentences = Vec::new();
    if !causes.is_empty() {
        sentences.push(format!("Likely cause: {}.", causes.join("; ")));
    }
    let severe = if negligible.is_empty() { "" } else { " that is severe enough" };
    let no_fault = format!("No fault{severe} is active at {}", seconds(focus.at_ns));
    let fine = match focus.failing_since_ns {
        Some(at) => format!("The requests already fail at {}, before any fault{severe}", seconds(at)),
        None => format!("{no_fault} or before"),
    };
    match earlier {
        // Faults were active, so the sentences below would be false.
        Some(it) if !setup.cleared_steps.is_empty() => sentences.push(format!("The failure needs {}.", it.in_words())),
        None if causes.is_empty() && !setup.cleared_steps.is_empty() => sentences.push(
            "No single step was found that the failure needs. Either it needs no fault, or several can each cause it."
                .to_owned(),
        ),
        Some(it) => {
            let ended = format!(" It ends at {}.", seconds(it.until_ns));
            let ended = if it.from_ns < it.until_ns { ended.as_str() } else { "" };
            sentences.push(format!("{no_fault}; the last related disturbance is {}.{ended}", it.in_words()));
        }
        None if causes.is_empty() && focus.is_contradiction => return None,
        None if causes.is_empty() => {
            sentences.push(format!("{fine}, so look for the cause in the workload, the settings or the expectation."))
        }
        None => {}
    }
    let named: Vec<&Suspect<'_>> = active.into_iter().chain(earlier).collect();
    // If members reject requests, a disturbance that is over says less about where to look than the rejections do.
    let start = named.iter().filter(|it| focus.rejection.is_none() || is_active(it)).map(|it| it.place).max();
    let effect = trace.partition_point(|line| line.at_ns <= focus.at_ns).saturating_sub(1);
    Some(Cause {
        text: sentences.join(" "),
        place: (!focus.is_contradiction).then_some(start.unwrap_or(effect)),
        is_disturbance: start.is_some(),
        effect_ns: focus.at_ns,
        members: named
            .iter()
            .filter_map(|it| it.fault)
            .filter(|it| it.links.is_empty())
            .flat_map(|it| it.nodes.clone())
            .collect(),
        steps: named.iter().filter_map(|it| Some(it.step?.place)).collect(),
    })
}

/// Describes the rejection of the requests in question.
fn rejected(reason: &str, alarm_ns: Option<u64>) -> String {
    let since =
        |at| format!(" after a NOSPACE alarm at {} (see the setting `quota` and the step `disarm`)", seconds(at));
    format!("the members reject the requests ({reason}){}", alarm_ns.map(since).unwrap_or_default())
}

/// Describes the bandwidth limits in `[cluster]` at which one value takes long enough to explain the wait.
fn bandwidth_limits(setup: &Setup, wait_ns: u64) -> impl Iterator<Item = String> {
    let bytes = setup.value_bytes_max;
    setup.bandwidths.iter().filter_map(move |(key, rate)| {
        let nanos = (bytes as f64 / *rate as f64 * 1e9) as u64;
        (!is_negligible(nanos, wait_ns))
            .then(|| format!("the setting `{key}`, at which a value of {bytes} bytes takes {}", duration(nanos)))
    })
}

/// Returns all faults and steps, in order.
fn suspects<'a>(faults: &'a [Fault], steps: &'a [Step<'a>], focus: &Focus, members: &Members<'_>) -> Vec<Suspect<'a>> {
    let leaders = members.leaders_of(&focus.members);
    // Without a leader, any fault can be what prevents an election.
    let concerns = |node: &u64| members.leader().is_none() || focus.members.contains(node) || leaders.contains(node);
    let separates = |a: &u64, b: &u64| leaders.contains(a) && (focus.members.contains(b) || focus.members.contains(a));
    let mut suspects = Vec::new();
    for fault in faults {
        let is_direct = match fault.links.is_empty() || members.leader().is_none() {
            true if fault.what == "pause" && fault.nodes.is_empty() && !focus.groups.is_empty() => {
                focus.groups.iter().any(|group| fault.pauses(group))
            }
            true => fault.nodes.is_empty() || fault.nodes.iter().any(concerns),
            false => fault.links.iter().any(|(a, b)| separates(a, b) || separates(b, a)),
        };
        let step = steps.iter().rfind(|step| step.line.text("step") == fault.step && step.place <= fault.line);
        let place = step.filter(|step| step.line.at_ns == fault.from).map_or(fault.line, |step| step.place);
        // A step such as copying a disk is over at once, although the trace marks the disk until all faults end.
        let is_instant = fault.what == "disk" && fault.text.is_empty();
        let from_ns = fault.from;
        let until_ns = if is_instant { fault.from } else { fault.until };
        suspects.push(Suspect { place, from_ns, until_ns, step, fault: Some(fault), is_direct });
    }
    let with_fault: BTreeSet<usize> = suspects.iter().filter_map(|it| Some(it.step?.place)).collect();
    for step in steps.iter().filter(|step| !with_fault.contains(&step.place)) {
        let names = |group: &String| step.line.text("arguments").contains(&format!("\"{group}\""));
        let is_direct = step.members.is_empty() || step.members.iter().any(concerns) || focus.groups.iter().any(names);
        if !HARMLESS.contains(&step.line.text("verb")) {
            let place = step.place;
            let from_ns = step.line.at_ns;
            let until_ns = step.until_ns;
            suspects.push(Suspect { place, from_ns, until_ns, step: Some(step), fault: None, is_direct });
        }
    }
    suspects.sort_by_key(|it| it.place);
    suspects
}

/// Describes the suspects. If there are many, faults of the same kind are described together.
fn listed(suspects: &[&Suspect<'_>]) -> Vec<String> {
    let mut separate: Vec<String> = suspects.iter().map(|it| it.in_words()).collect();
    separate.dedup();
    if separate.len() <= LISTED_MAX {
        return separate;
    }
    let mut by_kind: BTreeMap<&str, Vec<&Suspect<'_>>> = BTreeMap::new();
    for suspect in suspects {
        let verb = suspect.step.map_or("", |step| step.line.text("verb"));
        by_kind.entry(suspect.fault.map_or(verb, |fault| &fault.what)).or_default().push(suspect);
    }
    let together = |(kind, alike): (&str, Vec<&Suspect<'_>>)| {
        let [_, .., last] = alike[..] else { return alike[0].in_words() };
        let faults = alike.iter().filter_map(|it| it.fault);
        let links: Vec<(u64, u64)> = faults.clone().flat_map(|fault| fault.links.clone()).collect();
        let selected = alike.iter().filter(|it| it.fault.is_none()).filter_map(|it| it.step).flat_map(|it| &it.members);
        let nodes: BTreeSet<u64> = faults.flat_map(|fault| &fault.nodes).chain(selected).copied().collect();
        let on =
            if links.is_empty() { member_list(&nodes) } else { event_text::links(&links, Vec::from_iter(nodes)).1 };
        format!("{} `{kind}` faults, the last of them at {} ({on})", alike.len(), seconds(last.from_ns))
    };
    by_kind.into_iter().map(together).collect()
}
