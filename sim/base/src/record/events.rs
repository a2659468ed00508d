//! The events of a run, read back from its trace.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One event, as `--trace` writes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The sequence number, starting at 0.
    pub n: u64,
    /// The simulated time, in nanoseconds.
    pub at_ns: u64,
    /// The kind of event.
    #[serde(rename = "event")]
    pub kind: String,
    /// The fields of the event, by name.
    #[serde(flatten)]
    pub fields: BTreeMap<String, Value>,
}

impl Event {
    /// Returns a string field, or an empty string if there is none.
    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns an unsigned integer field, or 0 if there is none.
    pub fn number(&self, name: &str) -> u64 {
        self.fields.get(name).and_then(Value::as_u64).unwrap_or(0)
    }

    /// Returns a signed integer field, or 0 if there is none.
    pub fn signed(&self, name: &str) -> i64 {
        self.fields.get(name).and_then(Value::as_i64).unwrap_or(0)
    }
}

/// Reads all events of a trace, and skips its asides.
pub fn read(trace: impl BufRead) -> io::Result<Vec<Event>> {
    let read = |line: io::Result<String>| Ok(serde_json::from_str::<serde_json::Map<String, Value>>(&line?)?);
    let lines = trace.lines().map(read).filter(|line| !matches!(line, Ok(line) if line.contains_key("aside")));
    lines.map(|line: io::Result<_>| Ok(serde_json::from_value(Value::Object(line?))?)).collect()
}
