//! Reads a trace file: the events and asides of a run, in order.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value};

/// One line of a trace.
#[derive(Clone, Debug, Deserialize)]
pub struct Line {
    /// The sequence number of the event, starting at 0. An aside has the number of the preceding event.
    pub n: u64,
    /// Nanoseconds of simulated time.
    pub at_ns: u64,
    /// What kind of event it is; absent in an aside.
    pub event: Option<String>,
    /// What kind of aside it is; absent in an event.
    pub aside: Option<String>,
    /// Additional information that is written to the trace but not hashed.
    #[serde(default)]
    pub detail: Map<String, Value>,
    /// The event's values.
    #[serde(flatten)]
    pub values: Map<String, Value>,
}

impl Line {
    /// The kind of event or aside.
    pub fn kind(&self) -> &str {
        self.event.as_deref().or(self.aside.as_deref()).unwrap_or_default()
    }

    /// Returns the value or detail with this name, or null.
    pub fn get(&self, name: &str) -> &Value {
        self.values.get(name).or_else(|| self.detail.get(name)).unwrap_or(&Value::Null)
    }

    /// Returns the number with this name, or 0 if there is none.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).as_u64().unwrap_or(0)
    }

    /// Returns the string with this name, or an empty string if there is none.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).as_str().unwrap_or_default()
    }

    /// Returns the list of numbers with this name.
    pub fn numbers(&self, name: &str) -> Vec<u64> {
        self.get(name).as_array().map_or_else(Vec::new, |list| list.iter().filter_map(Value::as_u64).collect())
    }
}

/// Reads a trace file. A truncated last line, which a crash can leave, is ignored. So are the members' log
/// messages, which are not events of the run.
pub fn read(path: &Path) -> io::Result<Vec<Line>> {
    read_if(path, |line| line.kind() != super::LOG)
}

/// Reads the wanted lines of a trace file.
#[expect(clippy::disallowed_methods, reason = "reads real files in the parent, outside every run")]
pub fn read_if(path: &Path, is_wanted: impl Fn(&Line) -> bool) -> io::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for line in BufReader::new(File::open(path)?).lines() {
        match serde_json::from_str::<Line>(&line?) {
            Ok(line) => lines.extend(Some(line).filter(&is_wanted)),
            Err(error) if error.is_eof() => break,
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
    Ok(lines)
}
