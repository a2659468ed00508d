//! Tracks the leader, and finds periods of repeated pre-votes, for the timeline.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::trace_reader::Line;

use super::seconds;
use crate::triage::step_text::listed;

/// The number of pre-vote rounds without an election that is worth reporting. Most elections need only one.
const OFTEN: u64 = 3;

/// A leader, its term, and the time at which its leadership began (for a past leader, ended).
#[derive(Clone, Copy, Debug)]
struct Led {
    node: u64,
    term: u64,
    at_ns: u64,
}

/// The leadership of the cluster, updated event by event.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The members that consider themselves leader. There can be several if an old leader is partitioned.
    now: BTreeMap<u64, Led>,
    last: Option<Led>,
}

impl Leadership {
    /// Returns the leadership after `events`.
    pub fn after(events: &[&Line]) -> Leadership {
        let mut leads = Leadership::default();
        events.iter().for_each(|event| leads.note(event));
        leads
    }

    fn note(&mut self, event: &Line) {
        let node = event.number("node");
        let term = event.number("term");
        let at_ns = event.at_ns;
        let ends = match event.kind() {
            "standing" if event.text("role") == "leader" => {
                let led = self.now.entry(node).or_insert(Led { node, term, at_ns });
                if led.term != term {
                    *led = Led { node, term, at_ns };
                }
                false
            }
            "standing" | "booted" | "down" | "fatal" | "refused" => true,
            "happened" => matches!(event.text("what"), "step_down" | "fault.kill" | "fault.power_loss"),
            _ => false,
        };
        if ends && let Some(led) = self.now.remove(&node) {
            self.last = Some(Led { at_ns, ..led });
        }
    }

    fn nobody(&self) -> bool {
        self.now.is_empty()
    }

    /// Describes the final leadership in words.
    pub fn in_words(&self) -> String {
        match (self.now.values().max_by_key(|led| led.term), self.last) {
            (Some(Led { node, term, at_ns }), _) => {
                format!("The current leader is n{node} (term {term}, since {}).", seconds(*at_ns))
            }
            (None, Some(Led { node, term, at_ns })) => {
                format!("There is no leader. The last leader was n{node} (term {term}, until {}).", seconds(at_ns))
            }
            (None, None) => "No leader was ever elected.".to_owned(),
        }
    }
}

/// A period in which members request pre-votes but no election starts.
#[derive(Debug)]
pub(super) struct PreVotePeriod<'a> {
    /// The first event of the period.
    pub first: &'a Line,
    /// The time of the last pre-vote round.
    pub last_ns: u64,
    /// The number of pre-vote rounds.
    pub times: u64,
    /// Whether the period lasts until the end of the events.
    pub goes_on: bool,
    nodes: BTreeMap<u64, u64>,
    nobody_leads: bool,
}

impl<'a> PreVotePeriod<'a> {
    /// Returns all periods that are worth reporting.
    pub fn all(events: &[&'a Line]) -> Vec<PreVotePeriod<'a>> {
        let mut leads = Leadership::default();
        let (mut all, mut open): (Vec<PreVotePeriod<'a>>, Option<PreVotePeriod<'a>>) = (Vec::new(), None);
        for event in events {
            let role = if event.kind() == "standing" { event.text("role") } else { "" };
            if role == "candidate" || role == "leader" {
                all.extend(open.take().map(|asked| PreVotePeriod { goes_on: false, ..asked }));
            }
            leads.note(event);
            let Some(node) = asks(event, role) else { continue };
            let nobody = leads.nobody();
            open.get_or_insert_with(|| PreVotePeriod::from(event)).add(node, event.at_ns, nobody);
        }
        all.extend(open);
        all.retain(|asked| OFTEN <= asked.times);
        all
    }

    fn from(first: &'a Line) -> PreVotePeriod<'a> {
        PreVotePeriod {
            first,
            last_ns: first.at_ns,
            times: 0,
            goes_on: true,
            nodes: BTreeMap::new(),
            nobody_leads: true,
        }
    }

    fn add(&mut self, node: u64, at_ns: u64, nobody_leads: bool) {
        // A member sends its requests to all peers at the same instant, and they count as one round.
        self.times += u64::from(self.nodes.insert(node, at_ns) != Some(at_ns));
        self.last_ns = at_ns;
        self.nobody_leads &= nobody_leads;
    }

    /// Describes the period in words.
    pub fn in_words(&self) -> String {
        let names: BTreeSet<String> = self.nodes.keys().map(|node| format!("n{node}")).collect();
        let (who, are) = listed(&names.iter().map(String::as_str).collect::<Vec<_>>());
        let s = if are { "" } else { "s" };
        let nobody = if self.nobody_leads { " while there is no leader" } else { "" };
        format!("{who} start{s} {} pre-vote rounds{nobody}", self.times)
    }
}

/// Returns the requesting member if the event is a pre-vote request. A member that retries does not change its role, so
/// sent messages count as well as role changes.
fn asks(event: &Line, role: &str) -> Option<u64> {
    match event.kind() {
        _ if role == "pre-candidate" => Some(event.number("node")),
        "send" | "lost" if event.text("say") == "pre-vote" => Some(event.number("from")),
        _ => None,
    }
}
