//! Parses a trace into a model: messages with their send and arrival times, operations with their responses, the state
//! changes of each member, and the duration of each fault.

use std::collections::BTreeMap;

use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{CLIENT_ID_STRIDE, PANIC};
use serde_json::{Map, Value, json};

use crate::triage::event_text;
use crate::triage::faults::{Fault, Faults};

/// A position in the trace, with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The index of the trace line.
    pub line: usize,
    /// The simulated time, in nanoseconds.
    pub at: u64,
}

/// A message between members.
#[derive(Clone, Debug)]
pub struct Message {
    /// When it was sent.
    pub sent: Mark,
    /// Every time it arrived: once, twice, or never.
    pub arrived: Vec<Mark>,
    /// Sender and receiver.
    pub link: (u64, u64),
    /// The message type.
    pub say: String,
    /// The delivery outcome.
    pub fate: String,
    /// Its term; 0 when it has none.
    pub term: u64,
    /// A description of its contents.
    pub text: String,
    /// The operations whose writes it carries.
    pub ops: Vec<u64>,
}

/// A client's operation.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Its number.
    pub op: u64,
    /// When it was called.
    pub called: Mark,
    /// When its response arrived.
    pub returned: Option<Mark>,
    /// The client that sent it.
    pub client: u64,
    /// The member that it was sent to.
    pub node: u64,
    /// The request.
    pub text: String,
    /// The keys and ranges it names.
    pub keys: Vec<String>,
    /// Whether it is a serializable read, which a member serves from its local state.
    pub local: bool,
    /// `ok`, `refused`, or the reason why the outcome is unknown.
    pub result: String,
    /// The response.
    pub answer: String,
    /// The revision it saw.
    pub revision: i64,
}

/// Any other event. Most belong to one member.
#[derive(Clone, Debug)]
pub struct Happening {
    /// When.
    pub mark: Mark,
    /// The member, or 0 if the event belongs to none.
    pub node: u64,
    /// The kind of event.
    pub kind: String,
    /// A description of the event.
    pub text: String,
    /// The operations it concerns.
    pub ops: Vec<u64>,
    /// What it changed about the member.
    pub change: Map<String, Value>,
}

/// A parsed trace.
#[derive(Debug, Default)]
pub struct Model {
    /// Lines in the trace.
    pub lines: usize,
    /// For each line, the number of events before it, not counting asides.
    pub numbers: Vec<u64>,
    /// In the order of sending.
    pub messages: Vec<Message>,
    /// In the order of calls.
    pub operations: Vec<Operation>,
    /// In order.
    pub happenings: Vec<Happening>,
    /// In the order of their beginnings.
    pub faults: Vec<Fault>,
    /// The line of the violation.
    pub violation: Option<Mark>,
    /// The time of the last line.
    pub end: u64,
}

/// Builds the model from the lines of a trace.
pub fn parse_trace(lines: &[Line]) -> Model {
    let mut model = Model { lines: lines.len(), end: lines.last().map_or(0, |line| line.at_ns), ..Model::default() };
    model.faults = Faults::of(lines);
    let mut by_id: BTreeMap<u64, usize> = BTreeMap::new();
    let mut by_op: BTreeMap<u64, usize> = BTreeMap::new();
    for (place, line) in lines.iter().enumerate() {
        let mark = Mark { line: place, at: line.at_ns };
        model.numbers.push(line.n);
        match (line.event.is_some(), line.kind()) {
            (true, "send" | "lost") => {
                by_id.insert(line.number("id"), model.messages.len());
                model.messages.push(message(line, mark));
            }
            (true, "arrive") => {
                if let Some(message) = by_id.get(&line.number("id")) {
                    let message = &mut model.messages[*message];
                    message.arrived.push(mark);
                    if line.text("fate") == "full" {
                        message.fate = "full".to_owned();
                    }
                }
            }
            (true, "call") => {
                by_op.insert(line.number("op"), model.operations.len());
                model.operations.push(operation(line, mark));
            }
            (true, "return") => {
                if let Some(operation) = by_op.get(&line.number("op")) {
                    let operation = &mut model.operations[*operation];
                    operation.returned = Some(mark);
                    operation.result = line.text("result").to_owned();
                    operation.answer = line.text("text").to_owned();
                    operation.revision = line.get("revision").as_i64().unwrap_or(0);
                }
            }
            // These lines serve the failure analysis and are not displayed.
            (_, "draws" | "watching" | "ending" | "evidence" | PANIC) => {}
            // When all faults end, every member is resumed and healed, whether or not it had a fault.
            (_, "resumed" | "disk_relief" | "clients_relief" | "clients_resumed")
                if !model.faults.iter().any(|fault| fault.is_ended_by(line)) => {}
            (_, kind) => {
                if kind == "violation" {
                    model.violation.get_or_insert(mark);
                }
                model.happenings.push(happening(line, mark));
            }
        }
    }
    model
}

fn message(line: &Line, sent: Mark) -> Message {
    Message {
        sent,
        arrived: Vec::new(),
        link: (line.number("from"), line.number("to")),
        say: line.text("say").to_owned(),
        fate: line.text("fate").to_owned(),
        term: line.number("term"),
        text: line.text("text").to_owned(),
        ops: line.numbers("ops"),
    }
}

fn operation(line: &Line, called: Mark) -> Operation {
    let keys = line
        .get("keys")
        .as_array()
        .map_or_else(Vec::new, |keys| keys.iter().filter_map(|key| key.as_str().map(str::to_owned)).collect());
    Operation {
        op: line.number("op"),
        called,
        returned: None,
        client: line.number("client") % CLIENT_ID_STRIDE,
        node: line.number("node"),
        text: line.text("text").to_owned(),
        keys,
        local: line.get("local").as_bool().unwrap_or(false),
        result: String::new(),
        answer: String::new(),
        revision: 0,
    }
}

fn happening(line: &Line, mark: Mark) -> Happening {
    let kind = match line.kind() {
        "happened" => line.text("what"),
        kind => kind,
    };
    Happening {
        mark,
        node: line.number("node"),
        kind: kind.to_owned(),
        text: event_text::describe_event(kind, line),
        ops: line.numbers("ops").into_iter().chain(line.get("op").as_u64()).collect(),
        change: change(kind, line),
    }
}

/// Clears all that a process has reported. The next one reports what it has found on the disk, which may be something else.
fn without_process(mut change: Value) -> Value {
    const REPORTED: &str = "term vote leader last last_term durable commit applied revision state checkpoint";
    REPORTED.split(' ').for_each(|name| change[name] = Value::from(""));
    change
}

/// What an event changes about its member.
fn change(kind: &str, line: &Line) -> Map<String, Value> {
    let get = |name: &str| line.get(name).clone();
    let change = match kind {
        "standing" => json!({"term": get("term"), "role": get("role"), "leader": get("leader")}),
        "starting" => without_process(json!({"role": "booting", "release": get("release")})),
        "booted" => json!({
            "role": "follower", "leader": 0, "term": get("term"), "vote": get("vote"), "last": get("last"),
            "last_term": get("last_term"), "durable": get("last"), "applied": get("applied"), "commit": get("applied"),
            "checkpoint": get("applied"), "storage": get("storage"), "release": get("release"),
        }),
        "state_loaded" => json!({"applied": get("index"), "revision": get("revision"), "state": get("state")}),
        "fault.kill" | "fault.power_loss" => without_process(json!({"role": "down", "paused": false})),
        "fatal" | "refused" => without_process(json!({"role": "failed"})),
        "paused" => json!({"paused": true}),
        "resumed" => json!({"paused": false}),
        "appended" => json!({"last": get("last"), "last_term": get("term")}),
        "committed" => json!({"commit": get("index")}),
        "durable" => {
            let mut change = json!({});
            for (from, to) in [("index", "durable"), ("vote", "vote")] {
                if line.detail.contains_key(from) {
                    change[to] = get(from);
                }
            }
            change
        }
        "applied" => json!({"applied": get("index"), "revision": get("revision"), "state": get("state")}),
        "snapshot_installed" => json!({
            "applied": get("index"), "commit": get("index"), "last": get("index"), "last_term": get("term"),
            "durable": get("index"), "revision": get("revision"),
        }),
        "checkpoint" => json!({"checkpoint": get("index")}),
        "storage_migrated" => json!({"storage": get("to")}),
        "disk_trouble" => json!({"disk": get("what")}),
        "disk_relief" => json!({"disk": ""}),
        _ => json!({}),
    };
    match change {
        Value::Object(change) => change,
        _ => unreachable!("every change is an object"),
    }
}
