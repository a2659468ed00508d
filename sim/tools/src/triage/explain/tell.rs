//! Turns events into the facts of a timeline, and gives each fact its weight and wording.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::trace_reader::Line;

use super::diagnosis::Focus;
use super::duration;
use super::facts::{Fact, Group, Noun};
use super::leadership::PreVotePeriod;
use super::object::Objects;
use super::setup::Setup;
use super::steps::Step;
use crate::triage::placeholder::REMOVED;

/// The weight of anything that the failure message names.
const NAMED: u32 = 10;
/// The weight of a read that the failure message does not name.
const READ: u32 = 2;
/// The weight of a write whose revision the failure message names.
const TOUCHED: u32 = 7;

const REVISIONS: Noun = (", at revision", ", at revisions");
const TERMS: Noun = (", in term", ", in terms");
const ENTRIES: Noun = (", at index", ", at indexes");
const NONE: Noun = ("", "");

/// Collects the facts of a run, and weights them by what the failure message names.
pub(super) struct FactCollector<'a> {
    pub setup: &'a Setup,
    pub focus: &'a Focus,
    pub objects: Objects,
    /// The identifiers in the failure message, such as `n2`, `op17` and `watch1`.
    pub named: BTreeSet<String>,
    /// Whether a liveness check failed.
    pub is_stuck: bool,
    /// Whether the failure concerns the results of reads.
    pub reads_matter: bool,
    /// Whether an expectation failed. Single operations say little about such a failure.
    pub is_expectation: bool,
    pub facts: Vec<Fact>,
}

impl FactCollector<'_> {
    /// Returns all facts of a run. `causes` holds the places of the steps that probably caused the failure.
    pub fn told(mut self, events: &[&Line], steps: &[Step<'_>], causes: &BTreeSet<usize>) -> Vec<Fact> {
        self.operations(events);
        self.watches(events);
        self.members(events);
        self.asking(events);
        self.script(events, steps, causes);
        for (event, text) in self.objects.history(events) {
            self.tell(event, NAMED - 1, text);
        }
        if self.focus.is_contradiction {
            self.prefer_members_in_question(events, steps);
        }
        self.facts
    }

    /// A wrong state often comes from the files or the Raft snapshot that a member loaded last. That event, and the steps that
    /// selected only this member, therefore rank above the exits of other members.
    fn prefer_members_in_question(&mut self, events: &[&Line], steps: &[Step<'_>]) {
        let members = &self.focus.members;
        let concerns = |event: &Line| members.is_empty() || members.contains(&event.number("node"));
        let loads = |event: &&&Line| matches!(event.kind(), "booted" | "snapshot_installed") && concerns(event);
        let own = steps.iter().filter(|step| !step.members.is_empty() && step.members.is_subset(members));
        let raised = BTreeSet::from_iter(own.map(|step| step.line.n).chain(events.iter().rfind(loads).map(|it| it.n)));
        let others = events.iter().filter(|event| event.kind() == "fatal" && !concerns(event));
        let lowered = BTreeSet::from_iter(others.map(|event| event.n));
        for fact in &mut self.facts {
            if raised.contains(&fact.n) {
                fact.weight = fact.weight.max(NAMED - 1);
            } else if lowered.contains(&fact.n) {
                fact.weight = fact.weight.min(TOUCHED);
            }
        }
    }

    fn tell(&mut self, event: &Line, weight: u32, text: String) -> &mut Fact {
        self.facts.push(Fact {
            n: event.n,
            at_ns: (event.at_ns, event.at_ns),
            weight,
            text,
            equal: None,
            alike: None,
            count: 1,
            numbers: None,
            kinds: BTreeMap::new(),
        });
        self.facts.last_mut().expect("a fact was just pushed")
    }

    fn names(&self, prefix: &str, number: u64) -> bool {
        self.named.contains(&format!("{prefix}{number}"))
    }

    /// Whether `text` mentions a lease that the failure message names.
    fn names_lease_of(&self, text: &str) -> bool {
        let leases = self.named.iter().filter_map(|name| name.strip_prefix("lease"));
        leases
            .into_iter()
            .any(|id| text.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.strip_prefix('L') == Some(id)))
    }

    fn operations(&mut self, events: &[&Line]) {
        let returns: BTreeMap<u64, &&Line> =
            events.iter().filter(|event| event.kind() == "return").map(|event| (event.number("op"), event)).collect();
        for call in events.iter().filter(|event| event.kind() == "call") {
            let op = call.number("op");
            let what = call.text("what");
            let group = self.setup.group_of(call);
            let is_in_focus = self.focus.groups.is_empty() || group.is_some_and(|it| self.focus.groups.contains(it));
            if self.is_expectation && !is_in_focus {
                continue;
            }
            let of = group.map_or_else(String::new, |group| format!(" of `{group}`"));
            let ended = Ended::of(call, returns.get(&op).map(|event| **event));
            let answer = returns.get(&op).map_or("", |ended| ended.text("answer"));
            let weight = match ended.kind {
                _ if self.names("op", op) || self.names_lease_of(what) || self.names_lease_of(answer) => NAMED,
                _ if self.is_expectation => READ,
                _ if !self.reads_matter && matches!(verb(what), "get" | "range") => READ,
                "done" | "answered" => match ended.revision {
                    Some(revision) if ended.kind == "done" && self.names("r", revision.unsigned_abs()) => TOUCHED,
                    _ => 4,
                },
                "pending" => 3,
                _ => 1,
            };
            if weight < TOUCHED && !self.objects.is_empty() && !self.objects.are_changed_by(what) {
                continue;
            }
            let text = format!("a client{of} sends `{what}` (op{op}) to {}; {}", asked(call), ended.words);
            let is_expectation = self.is_expectation;
            let fact = self.tell(call, weight, text);
            fact.numbers = ended.revision.map(|revision| (revision, revision));
            if TOUCHED <= weight {
                continue;
            }
            // Group operations by verb and key, and ignore options such as the value size.
            let about: Vec<&str> = what.split(' ').take(2).collect();
            let about = if about[0] == "txn" { what.to_owned() } else { about.join(" ") };
            let told = match ended.kind {
                "answered" => format!("returns `{answer}`"),
                "rejected" => format!("is rejected: {answer}"),
                "done" => "succeeds".to_owned(),
                kind => format!("is {kind}"),
            };
            fact.equal = Some(Group {
                key: format!("{of} {about} {told}"),
                many: format!("clients{of} send `{about}` {{count}} times; each request {told}{{numbers}}"),
                noun: REVISIONS,
            });
            fact.kinds = [(verb(what), 1), (ended.kind, 1)]
                .into_iter()
                .filter(|(kind, _)| *kind != "done" && *kind != "answered")
                .collect();
            fact.alike = Some(Group {
                key: format!("asks{of}"),
                many: format!("clients{of} send {{count}} requests ({{kinds}}){{numbers}}"),
                noun: REVISIONS,
            });
            if is_expectation {
                fact.equal.clone_from(&fact.alike);
            }
        }
    }

    fn watches(&mut self, events: &[&Line]) {
        // A resumed watch gets a new number. If the failure names a watch, its predecessors count as named too.
        let in_message = self.named.clone();
        for event in events.iter().rev().filter(|event| event.kind() == "watch") {
            if self.names("watch", event.number("watch")) && event.number("resumes") > 0 {
                self.named.insert(format!("watch{}", event.number("resumes")));
            }
        }
        let owners = events.iter().filter(|event| event.kind() == "watching");
        let setup = self.setup;
        let owners: BTreeMap<u64, &str> =
            owners.filter_map(|event| Some((event.number("watch"), setup.group_of(event)?))).collect();
        // For each resumed watch, the number with which it was opened.
        let mut originals = BTreeMap::new();
        for event in events {
            let watch = event.number("watch");
            let node = asked(event);
            let what = event.text("what");
            let named = self.names("watch", watch);
            let of = || owners.get(&watch).map_or_else(String::new, |group| format!(" of `{group}`"));
            // An expectation says which clients it is about, and a checker names its watch.
            let is_related =
                named || self.is_expectation && owners.get(&watch).is_some_and(|it| self.focus.groups.contains(*it));
            match event.kind() {
                _ if !is_related && (self.is_expectation || self.is_stuck || !self.objects.is_empty()) => {}
                "watch" if event.number("resumes") > 0 => {
                    let original = originals.get(&event.number("resumes")).copied().unwrap_or(event.number("resumes"));
                    originals.insert(watch, original);
                    let text =
                        format!("a client{} resumes watch {original} as watch {watch} on {node}: `{what}`", of());
                    if in_message.contains(&format!("watch{watch}")) {
                        self.tell(event, NAMED, text);
                        continue;
                    }
                    let fact = self.tell(event, if named { 6 } else { 2 }, text);
                    let many = "interrupted watches resume {count} times".to_owned();
                    let both = Group { key: format!("goes on {named}"), many, noun: NONE };
                    (fact.equal, fact.alike) = (Some(both.clone()), Some(both));
                }
                "watch" => {
                    let weight = if named { NAMED } else { 3 };
                    let text = format!("a client{} opens watch {watch} on {node}: `{what}`", of());
                    let fact = self.tell(event, weight, text);
                    let many = "clients open {count} watches".to_owned();
                    fact.alike = Some(Group { key: "opens".to_owned(), many, noun: NONE });
                }
                "watch_reopened" if named => {
                    let text = format!("the client library has resumed watch {watch} on {node} after its stream broke");
                    let many = format!("the client library resumes watch {watch} {{count}} times");
                    self.tell(event, NAMED - 1, text).alike =
                        Some(Group { key: format!("reopened {watch}"), many, noun: NONE });
                }
                "watch_events" if named => {
                    let count = event.number("count");
                    let revision = signed(event, "revision");
                    let events = if count == 1 { "an event".to_owned() } else { format!("{count} events") };
                    let fact = self.tell(event, 6, format!("watch {watch} receives {events}, at revision {revision}"));
                    fact.numbers = Some((revision, revision));
                    let many = format!("watch {watch} receives events {{count}} times{{numbers}}");
                    fact.equal = Some(Group { key: format!("shows {watch}"), many, noun: REVISIONS });
                }
                "watch_canceled" => {
                    let weight = if named { NAMED } else { 3 };
                    let why = match (event.text("reason"), event.number("compacted")) {
                        ("", 0) => String::new(),
                        ("", revision) => format!(": the history is compacted at revision {revision}"),
                        (reason, _) => format!(": {reason}"),
                    };
                    let fact = self.tell(event, weight, format!("watch {watch} is cancelled{why}"));
                    let many = "the server cancels {count} watches".to_owned();
                    fact.alike = Some(Group { key: "cancelled".to_owned(), many, noun: NONE });
                }
                _ => {}
            }
        }
    }

    fn members(&mut self, events: &[&Line]) {
        let mut booted = BTreeSet::new();
        let mut previous = BTreeSet::new();
        let mut leader = BTreeMap::new();
        for event in events {
            let node = event.number("node");
            let term = event.number("term");
            let about = if self.names("n", node) { 2 } else { 0 };
            let group = |key: String, many: String, noun| Some(Group { key, many, noun });
            match event.kind() {
                "booted" if !booted.insert(node) => {
                    let text = format!("n{node} restarts with term {term} and last log index {}", event.number("last"));
                    let fact = self.tell(event, 5 + about, text);
                    fact.alike = group(format!("boots {node}"), format!("n{node} restarts {{count}} times"), NONE);
                }
                "booted" if self.names("n", node) && !leader.is_empty() => {
                    self.tell(event, NAMED, format!("n{node} starts for the first time"));
                }
                "standing" if event.text("role") == "leader" && leader.insert(term, node) != Some(node) => {
                    let known = if self.names("t", term) { 2 } else { 0 };
                    let fact =
                        self.tell(event, 6 + about + known, format!("n{node} becomes the leader of term {term}"));
                    fact.numbers = Some((term as i64, term as i64));
                    let many = "a new leader is elected {count} times{numbers}".to_owned();
                    fact.alike = group("leads".to_owned(), many, TERMS);
                }
                "standing" if event.text("role") == "candidate" => {
                    let fact = self.tell(event, 2 + about, format!("n{node} starts an election in term {term}"));
                    fact.numbers = Some((term as i64, term as i64));
                    let many = format!("n{node} starts {{count}} elections{{numbers}}");
                    fact.equal = group(format!("votes {node}"), many, TERMS);
                    let many = "members start {count} elections{numbers}".to_owned();
                    fact.alike = group("votes".to_owned(), many, TERMS);
                }
                "happened" if event.text("what") == "step_down" => {
                    let fact = self.tell(event, 3 + about, format!("n{node} steps down as leader"));
                    let many = "leaders step down {count} times".to_owned();
                    fact.alike = group("steps down".to_owned(), many, NONE);
                }
                "snapshot_installed" => {
                    let index = signed(event, "index");
                    let fact = self.tell(event, 6 + about, format!("n{node} installs a snapshot at index {index}"));
                    fact.numbers = Some((index, index));
                    let many = format!("n{node} installs {{count}} snapshots{{numbers}}");
                    fact.alike = group(format!("snapshots {node}"), many, ENTRIES);
                }
                "starting" if event.get("previous") == !previous.contains(&node) => {
                    let is_upgrade = previous.remove(&node);
                    previous.extend((!is_upgrade).then_some(node));
                    let build = if is_upgrade { "the current source" } else { "the previous release" };
                    let fact = self.tell(event, 7 + about, format!("n{node} starts {build}"));
                    fact.alike = group(build.to_owned(), format!("members change to {build} {{count}} times"), NONE);
                }
                "distrusted" => {
                    _ = self.tell(event, 7 + about, format!("n{node} finds corrupt data: {}", event.text("reason")))
                }
                "lease_expired" => {
                    let lease = format!("L{}", signed(event, "lease"));
                    let named = self.names_lease_of(&lease);
                    if !named && !self.objects.is_empty() {
                        continue;
                    }
                    let weight = if named { NAMED } else { 3 };
                    let fact = self.tell(event, weight, format!("n{node} finds that lease {lease} has expired"));
                    if !named {
                        let many = format!("n{node} finds that {{count}} leases have expired");
                        fact.equal = group(format!("expires {node}"), many.clone(), NONE);
                        fact.alike = group(format!("expires {node}"), many, NONE);
                    }
                }
                "configured" if event.number("index") > 1 && event.n > 0 => {
                    let index = signed(event, "index");
                    let text = format!("n{node} adopts the membership configuration at index {index}");
                    let fact = self.tell(event, 2 + about, text);
                    fact.numbers = Some((index, index));
                    let many = "members adopt a new membership configuration {count} times{numbers}".to_owned();
                    fact.alike = group("configured".to_owned(), many, ENTRIES);
                }
                "liveness" => {
                    let quorum = event.text("quorum");
                    self.tell(
                        event,
                        NAMED - 1,
                        format!("the quorum {quorum} is free of faults, and must serve without the other members"),
                    );
                }
                "fatal" | "refused" => {
                    self.tell(event, 9, format!("n{node} exits with an error: {}", event.text("reason")));
                }
                _ => {}
            }
        }
        // The last message that a member received often explains what it did next. That is not true of peer RPCs, or of
        // a liveness failure, where the member does nothing.
        let heard = |event: &&&Line| event.kind() == "arrive" && self.names("n", event.number("to"));
        let last = events.iter().rev().find(heard).filter(|event| event.text("kind") != "peer.ask");
        let last = last.filter(|_| self.focus.is_contradiction);
        if let Some(event) = last {
            let from = event.number("from");
            let to = event.number("to");
            let kind = event.text("kind");
            self.tell(event, 5, format!("n{to} receives a message from n{from} ({kind})"));
        }
    }

    /// Adds a fact for each period of repeated pre-votes without an election.
    fn asking(&mut self, events: &[&Line]) {
        for asked in PreVotePeriod::all(events) {
            let goes_on = self.is_stuck && asked.goes_on;
            let fact = self.tell(asked.first, if goes_on { NAMED } else { 5 }, asked.in_words());
            (fact.at_ns.1, fact.count) = (asked.last_ns, asked.times);
            let many = "members start {count} pre-vote rounds".to_owned();
            fact.alike = Some(Group { key: "asks who".to_owned(), many, noun: NONE });
        }
    }

    fn script(&mut self, events: &[&Line], steps: &[Step<'_>], causes: &BTreeSet<usize>) {
        for (place, event) in events.iter().enumerate().filter(|(_, event)| event.kind() == "down") {
            let node = event.number("node");
            let how = match event.text("kind") {
                "power_loss" => "loses power",
                "clean" => "is shut down gracefully",
                _ => "is killed",
            };
            let down = down_for(event, &events[place + 1..]);
            let weight = if self.objects.is_empty() || self.focus.members.contains(&node) { 8 } else { 6 };
            let fact = self.tell(event, weight, format!("n{node} {how} and is down {down}"));
            let many = format!("n{node} {how} {{count}} times");
            fact.alike = Some(Group { key: format!("{how} {node}"), many, noun: NONE });
        }
        for step in steps.iter().filter(|step| step.line.text("verb") != "restart") {
            let verb = step.line.text("verb");
            let weight = match causes.contains(&step.place) {
                _ if verb == "mark" && step.line.text("arguments").contains(REMOVED) => continue,
                true => 9,
                false if self.objects.is_empty() => 8,
                false if self.setup.cleared_steps.contains(step.line.text("step")) => continue,
                false => 6,
            };
            let fact = self.tell(step.line, weight, step.words.clone());
            let many = format!("the scenario runs a `{verb}` step {{count}} times");
            fact.alike = Some(Group { key: format!("does {verb}"), many, noun: NONE });
        }
    }
}

fn signed(line: &Line, name: &str) -> i64 {
    line.get(name).as_i64().unwrap_or(0)
}

/// Describes how long a member is down: the time that the step specifies, or less if the member restarts earlier, for
/// example because all faults end.
fn down_for(down: &Line, after: &[&Line]) -> String {
    let node = down.number("node");
    let meant = down.number("down_ns");
    let again = after.iter().find(|event| event.kind() == "booted" && event.number("node") == node);
    match again.map(|again| again.at_ns - down.at_ns) {
        Some(real) if real < meant => {
            let meanwhile = || after.iter().take_while(|event| event.at_ns <= down.at_ns + real);
            let is_hit_again = meanwhile().any(|event| event.kind() == "down" && event.number("node") == node);
            let why = match meanwhile().any(|event| event.kind() == "acts" && event.text("verb") == "quiesce") {
                true => "all faults end",
                false if is_hit_again => "another restart step starts it",
                false => "the scenario ends",
            };
            format!("for {} instead of {}, because {why}", duration(real), duration(meant))
        }
        None if after.last().is_none_or(|last| last.at_ns < down.at_ns + meant) => {
            format!("until the run fails (planned: {})", duration(meant))
        }
        _ => format!("for {}", duration(meant)),
    }
}

/// How an operation ended.
struct Ended {
    /// A short name for the outcome.
    kind: &'static str,
    /// The outcome as a clause.
    words: String,
    /// The revision in the response.
    revision: Option<i64>,
}

impl Ended {
    fn of(call: &Line, ended: Option<&Line>) -> Ended {
        let Some(ended) = ended else {
            return Ended {
                kind: "pending",
                words: "it is still pending at the end of this timeline".to_owned(),
                revision: None,
            };
        };
        let later = duration(ended.at_ns - call.at_ns);
        let answer = ended.text("answer");
        let revision = signed(ended, "revision");
        match ended.text("result") {
            "ok" if answer == "ok" => {
                let words = format!("it succeeds {later} later, at revision {revision}");
                Ended { kind: "done", words, revision: Some(revision) }
            }
            "ok" => {
                let words = format!("it returns `{answer}` {later} later, at revision {revision}");
                Ended { kind: "answered", words, revision: Some(revision) }
            }
            "refused" => {
                Ended { kind: "rejected", words: format!("it is rejected {later} later: {answer}"), revision: None }
            }
            doubt => {
                let words = format!("the client gives up {later} later, and the outcome is unknown ({doubt})");
                Ended { kind: "in doubt", words, revision: None }
            }
        }
    }
}

/// The kind of an operation.
fn verb(what: &str) -> &'static str {
    let known =
        ["put", "get", "range", "delete", "txn", "cas", "compact", "grant", "keep_alive", "revoke", "time_to_live"];
    known.into_iter().find(|verb| what.split(' ').next() == Some(verb)).unwrap_or("other")
}

/// Names the member that a request was sent to. A load-balancing client does not record one.
fn asked(event: &Line) -> String {
    match event.number("node") {
        0 => "any member".to_owned(),
        number => format!("n{number}"),
    }
}
