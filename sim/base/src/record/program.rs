//! The result of a run with a program under test, apart from its verdict.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{RunReport, wire};

/// The name under which a report's metrics hold the summary, as JSON.
const METRIC: &str = "program";

/// What a run has shown about a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramSummary {
    /// Why the run could not be checked, if it could not.
    pub obstacle: Option<String>,
    /// The instance that the first failure is about.
    pub failed_instance: Option<String>,
    /// The name and the message of each warning.
    pub warnings: Vec<(String, String)>,
    /// For each of those, the option that changes whether it fails a run.
    pub options: Vec<String>,
    /// For each `sometimes` assertion, whether it was ever true.
    pub sometimes: BTreeMap<String, bool>,
    /// The number of calls and watches.
    pub calls: u64,
    /// The number of assertions.
    pub assertions: u64,
    /// How often an instance failed and was restarted.
    pub restarts: u64,
    /// The number of connections whose traffic could not be decoded.
    pub opaque_connections: u64,
    /// If the program exited on its own, the milliseconds from its first connection until then.
    pub exited_after_ms: Option<u64>,
    /// The kinds of call that it made.
    pub groups: Vec<CallGroup>,
    /// What it has done, for a comparison with other runs.
    pub activity: Baseline,
    /// If its work has stopped, the length of the run without faults that would show whether it hangs or has finished.
    pub needs_baseline_ms: Option<u64>,
}

/// What the programs have done in a run. Times are in milliseconds, and count as those of steps do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The length of the run.
    pub length_ms: u64,
    /// Whether it ended because the programs had exited.
    pub has_exited: bool,
    /// Each kind of work of each program.
    pub work: Vec<Work>,
}

/// Similar successful calls of one program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The index of the program.
    pub program: usize,
    /// What the calls do, such as `change keys`.
    pub action: String,
    /// The first segment of their keys.
    pub prefix: String,
    /// The number of calls.
    pub count: usize,
    /// The longest time from the start of a process to its first call.
    pub startup_ms: u64,
    /// The longest time between two calls.
    pub gap_ms: u64,
    /// Whether the calls continued until the end, and whether those of each instance did.
    pub continues: (bool, bool),
}

/// The calls of one program that have the same kind and similar keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallGroup {
    /// The name of the program.
    pub program: String,
    /// The kind, as a step's `call` argument spells it.
    pub kind: String,
    /// The common prefix of the keys, which may be empty.
    pub prefix: String,
    /// Whether any of the calls is a write.
    pub is_write: bool,
    /// The number of calls.
    pub count: u64,
    /// When the first of them and the third were sent, or the last if there are fewer.
    pub sent_ms: (u64, u64),
}

impl ProgramSummary {
    /// Returns the summary as an entry of a run's metrics.
    pub fn to_metric(&self) -> (String, evenkeel_scenario::Value) {
        let json = serde_json::to_string(self).expect("a summary can be written as JSON");
        (METRIC.to_owned(), evenkeel_scenario::Value::Text(json))
    }

    /// Returns the summary in a report, if its run had a program.
    pub fn of(report: &RunReport) -> Option<ProgramSummary> {
        let wire::Value::Text(json) = report.metrics.get(METRIC)? else { return None };
        serde_json::from_str(json).ok()
    }
}
