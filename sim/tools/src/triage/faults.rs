//! Finds the faults in a trace, each with the interval in which it was really active and the step that started it.

use std::collections::BTreeMap;

use evenkeel_sim_base::record::trace_reader::Line;
use serde_json::Value;

use super::event_text;

/// A fault, with the interval in which it was active.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// `cut`, `slow`, `pause`, `disk` and so on.
    pub what: String,
    /// The start time.
    pub from: u64,
    /// The end time, or the end of the run if the fault stayed active.
    pub until: u64,
    /// The members concerned. Empty for a pause of clients.
    pub nodes: Vec<u64>,
    /// A description of the fault.
    pub text: String,
    /// The links concerned, each as sender and receiver. Empty for a fault of a member.
    pub links: Vec<(u64, u64)>,
    /// The ID of the step that started it, or an empty string if that is not known.
    pub step: String,
    /// The index of the trace line at which it started.
    pub line: usize,
}

impl Fault {
    /// Describes the fault and its step in one line.
    pub fn in_words(&self) -> String {
        let member = self.nodes.first().filter(|_| self.links.is_empty()).map(|number| format!("n{number}"));
        let step = (!self.step.is_empty()).then(|| format!("(step {})", self.step));
        let text = Some(self.text.clone()).filter(|text| !text.is_empty());
        Vec::from_iter([Some(format!("{}:", self.what)), member, text, step].into_iter().flatten()).join(" ")
    }

    /// Returns whether this fault is a pause of the client group with this ID.
    pub fn pauses(&self, group: &str) -> bool {
        self.text == of_group(group)
    }

    /// Returns whether `line`, which resumes or heals a member or a client group, ends this fault.
    pub fn is_ended_by(&self, line: &Line) -> bool {
        let is_own = self.nodes == [line.number("node")];
        self.until == line.at_ns
            && match line.kind() {
                "resumed" => is_own && self.what == "pause",
                "disk_relief" => is_own && self.what == "disk",
                "clients_relief" => is_own && self.text == OF_CONNECTIONS,
                "clients_resumed" => self.pauses(line.text("group")),
                _ => false,
            }
    }
}

/// The text of a fault on a member's client connections.
const OF_CONNECTIONS: &str = "and its clients";

/// Returns the text of a fault of a client group.
fn of_group(group: &str) -> String {
    format!("of the clients of `{group}`")
}

/// Collects the faults of a trace.
#[derive(Default)]
pub struct Faults {
    /// Active link faults by rule ID. Each has one link, and its text lists the affected message kinds.
    open: BTreeMap<u64, Fault>,
    /// Finished link faults by start time, end time, type, message kinds and step.
    links: BTreeMap<(u64, u64, String, String, String), Fault>,
    /// The active faults of members and client groups.
    active: Vec<Fault>,
    done: Vec<Fault>,
    /// The step that acted last, and when.
    acting: (String, u64),
    /// The step that is shutting each member down. A graceful shutdown ends some time after the step has acted.
    stopping: BTreeMap<u64, String>,
    /// The index of the current line.
    line: usize,
}

impl Faults {
    /// Returns the faults of a trace, in the order of their beginnings.
    pub fn of(trace: &[Line]) -> Vec<Fault> {
        Faults::until(trace, trace.last().map_or(0, |line| line.at_ns))
    }

    /// Like [`Faults::of`], for a trace that is cut off at the time `end`.
    pub fn until(trace: &[Line], end: u64) -> Vec<Fault> {
        let mut faults = Faults::default();
        for (place, line) in trace.iter().enumerate() {
            faults.line = place;
            faults.note(line);
        }
        faults.end(end)
    }

    fn note(&mut self, line: &Line) {
        let node = line.number("node");
        match line.kind() {
            "acts" | "chosen" | "down" | "restoring" => self.acting = (line.text("step").to_owned(), line.at_ns),
            "stopping" => _ = self.stopping.insert(node, self.step_at(line.at_ns)),
            "trouble" => {
                let kinds: Vec<&str> =
                    line.get("kinds").as_array().into_iter().flatten().filter_map(Value::as_str).collect();
                let kinds = if kinds.len() == 7 { String::new() } else { kinds.join(", ").replace("raft.", "") };
                let links = vec![(line.number("from"), line.number("to"))];
                let fault = Fault { links, ..self.started(line.text("what"), kinds, line.at_ns) };
                self.open.insert(line.number("id"), fault);
            }
            "relief" => {
                if let Some(open) = self.open.remove(&line.number("id")) {
                    self.close(open, line.at_ns);
                }
            }
            "paused" => self.begin(node, "pause", String::new(), line.at_ns),
            "resumed" => self.end_of(node, "pause", line.at_ns),
            "clients_paused" => self.active.push(self.started("pause", of_group(line.text("group")), line.at_ns)),
            "clients_resumed" => self.end_all(line.at_ns, |fault| fault.pauses(line.text("group"))),
            "overlap_ended" => {
                self.end_all(line.at_ns, |fault| fault.what != "down" && fault.step == line.text("step"))
            }
            "disk_trouble" => self.begin(node, "disk", line.text("what").to_owned(), line.at_ns),
            "clients_trouble" | "clients_relief" => {
                let verb = line.text("what");
                for what in
                    ["cut", "slow", "reset"].into_iter().filter(|what| verb.is_empty() || verb.starts_with(what))
                {
                    match line.kind() {
                        "clients_trouble" => self.begin(node, what, OF_CONNECTIONS.to_owned(), line.at_ns),
                        _ => self.end_of(node, what, line.at_ns),
                    }
                }
            }
            "disk_relief" => self.end_of(node, "disk", line.at_ns),
            "clock" => {
                let drift = line.get("drift").as_f64();
                if drift.is_some() {
                    self.end_of(node, "clock", line.at_ns);
                }
                if drift.is_some_and(|drift| drift != 0.0) {
                    self.begin(node, "clock", event_text::clock(line).replace("its clock ", ""), line.at_ns);
                }
            }
            "booted" => self.end_of(node, "down", line.at_ns),
            "fatal" | "refused" => self.begin(node, "down", "exited with an error".to_owned(), line.at_ns),
            "happened" => match line.text("what") {
                "fault.kill" => self.begin(node, "down", String::new(), line.at_ns),
                "fault.power_loss" => self.begin(node, "down", "power loss".to_owned(), line.at_ns),
                _ => {}
            },
            _ => {}
        }
    }

    fn step_at(&self, at: u64) -> String {
        if self.acting.1 == at { self.acting.0.clone() } else { String::new() }
    }

    fn started(&self, what: &str, text: String, from: u64) -> Fault {
        let what = what.to_owned();
        let step = self.step_at(from);
        let line = self.line;
        Fault { what, from, until: from, nodes: Vec::new(), text, links: Vec::new(), step, line }
    }

    fn begin(&mut self, node: u64, what: &'static str, text: String, at: u64) {
        let mut fault = Fault { nodes: vec![node], ..self.started(what, text, at) };
        if what == "down"
            && let Some(step) = self.stopping.remove(&node)
        {
            fault.step = step;
        }
        // Faults of different steps can overlap, but a member is down only once.
        let is_same =
            |other: &Fault| other.nodes == [node] && other.what == what && (what == "down" || other.step == fault.step);
        if !self.active.iter().any(is_same) {
            self.active.push(fault);
        }
    }

    fn end_of(&mut self, node: u64, what: &'static str, until: u64) {
        self.end_all(until, |fault| fault.nodes == [node] && fault.what == what);
    }

    fn end_all(&mut self, until: u64, has_ended: impl Fn(&Fault) -> bool) {
        self.done.extend(self.active.extract_if(.., |fault| has_ended(fault)).map(|fault| Fault { until, ..fault }));
    }

    fn close(&mut self, fault: Fault, until: u64) {
        let key = (fault.from, until, fault.what.clone(), fault.text.clone(), fault.step.clone());
        let links = fault.links.clone();
        self.links.entry(key).or_insert(Fault { until, links: Vec::new(), ..fault }).links.extend(links);
    }

    fn end(mut self, end: u64) -> Vec<Fault> {
        for open in std::mem::take(&mut self.open).into_values() {
            self.close(open, end);
        }
        self.end_all(end, |_| true);
        for fault in self.links.into_values() {
            let mut nodes: Vec<u64> = fault.links.iter().flat_map(|(a, b)| [*a, *b]).collect();
            nodes.sort_unstable();
            nodes.dedup();
            let (nodes, text) = event_text::links(&fault.links, nodes);
            let text = if fault.text.is_empty() { text } else { format!("{text} ({})", fault.text) };
            self.done.push(Fault { nodes, text, ..fault });
        }
        self.done.sort_by_key(|fault| (fault.from, fault.until, fault.nodes.clone()));
        self.done
    }
}
