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
    /// The index of the matrix cell.
    pub cell: usize,
    /// The seed. Random choices that do not depend on the course of the run are the same as in a simulated run.
    pub seed: u64,
}

/// A step or setting that was skipped, or an expectation that was not evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The skipped item, such as `step cut1`.
    pub what: String,
    /// The reason.
    pub why: String,
}

/// The result of a run against real servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RealRunResult {
    /// The report, in the same form as for a simulated run, but with wall-clock times.
    pub report: RunReport,
    /// The parts of the scenario that were skipped or not evaluated.
    pub skipped: Vec<Skipped>,
}
