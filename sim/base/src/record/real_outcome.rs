//! The request and the response of the helper process that runs a scenario against real servers.

use serde::{Deserialize, Serialize};

use super::RunReport;

/// The request to the helper process, which reads it as one JSON object from standard input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RealRunRequest {
    /// The path of the server binary.
    pub server: String,
    /// The scenario file.
    pub path: String,
    /// The keys and values of `--set`.
    #[serde(default)]
    pub overrides: Vec<(String, String)>,
    /// The index of the matrix cell.
    pub cell: usize,
    /// The seed. Random choices that do not depend on the course of the run are the same as in a simulated run.
    pub seed: u64,
}

/// The part of a scenario that was skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Part {
    /// The step with this ID.
    Step(String),
    /// The expectation with this ID.
    Expectation(String),
    /// Some conditions of the expectation with this ID.
    Conditions(String),
    /// The client group with this ID, or one of its options.
    Client(String),
    /// The gRPC proxy of the client group with this ID.
    Proxy(String),
    /// The key and the value of a cluster setting.
    Setting(String, String),
}

/// A step or setting that was skipped, or an expectation that was not evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The skipped part.
    pub part: Part,
    /// That part in words, such as `step cut1`.
    pub what: String,
    /// The reason.
    pub why: String,
}

impl Skipped {
    /// Records that `part` was skipped for the reason `why`.
    pub fn new(part: Part, why: String) -> Skipped {
        let what = match &part {
            Part::Step(id) => format!("step {id}"),
            Part::Expectation(id) => format!("expectation {id}"),
            Part::Conditions(id) => format!("expectation {id}, in part"),
            Part::Client(id) => format!("client {id}"),
            Part::Proxy(id) => format!("the proxy of client {id}"),
            Part::Setting(key, value) => format!("setting {key} = {value}"),
        };
        Skipped { part, what, why }
    }
}

/// The result of a run against real servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RealRunResult {
    /// The report, in the same form as for a simulated run, but with wall-clock times.
    pub report: RunReport,
    /// The parts of the scenario that were skipped or not evaluated.
    pub skipped: Vec<Skipped>,
}
