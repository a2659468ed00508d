//! The input and the result of a run. The runner prints the result, and `--format json` writes it as one object per
//! run.
//!
//! - [`trace`] records the events of a run and hashes them. [`trace_reader`] and [`events`] read a trace back.
//! - [`signature`] decides whether two failures are the same.
//! - [`wire`] serializes outcomes and values, and [`real_outcome`] describes a run with real servers.
//! - [`spec`] lists the programs under test, and [`program`] describes a run with them.
//! - [`inspection`] is the state of a run at one moment.
//! - [`counters`] names the statistics that simulated and real runs share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_scenario::{Decisions, Expr, Outcome, Resolved, Value};
use evenkeel_types::limits::Limit;
use serde::{Deserialize, Serialize};

use self::trace::{ChainSummary, Recorder};

pub mod counters;
pub mod events;
pub mod inspection;
pub mod program;
pub mod real_outcome;
pub mod signature;
pub mod spec;
pub mod trace;
pub mod trace_reader;
pub mod wire;

/// The event log of a run. The world writes it, and the runner reads it, even after a panic.
pub type SharedRecorder = Arc<Mutex<Recorder>>;

/// The values of the terms of expectations, as lines such as `disk_bytes(n3) = 2.4 MB`. Those of the expectation that failed
/// the run are stored under the failure's name, and those of a `sometimes` or `ratio` under its ID.
pub type Terms = BTreeMap<String, Vec<String>>;

/// The failure name used when a checker cannot reach a verdict. It indicates a limit of the checker, not a server bug.
pub const INCONCLUSIVE: &str = "inconclusive";
/// The failure name of a run that ended too early to decide an expectation.
pub const UNDECIDED: &str = "undecided";
/// The prefix of the name of a step's outcome. The step ID follows it.
pub const STEP_CLAIM: &str = "step ";
/// The reason in the untested outcome of a step whose trigger did not occur.
pub const STEP_NEVER_FIRED: &str = "it never fired";
/// The reason in the untested outcome of a step that found no target.
pub const STEP_MISSED: &str = "it affected no member";
/// The prefix of the name of the outcome of a client group that has a `start`. The group's ID follows it.
pub const CLIENT_OUTCOME: &str = "client ";
/// A client that continues without waiting for a response adds this to its ID, so that each ID has at most one
/// outstanding operation.
pub const CLIENT_ID_STRIDE: u64 = 10_000;
/// The detail of the `violation` event that says whether a drill has reported it.
pub const IN_DRILL: &str = "in_drill";
/// The kind of the events that describe the actions of a drill. The first action of each drill is [`DRILL_BEGINS`].
pub const DRILL_ACTION: &str = "drill";
/// See [`DRILL_ACTION`].
pub const DRILL_BEGINS: &str = "a drill begins";
/// The kind of the events that describe what happens to an instance of a program under test.
pub const INSTANCE: &str = "instance";
/// The kind of the asides that hold the warnings of a separate cluster's members.
pub const SIDE_WARNING: &str = "side_warning";
/// The kind of the asides that hold the members' log messages.
pub const LOG: &str = "log";
/// The kind of the aside that says that the workload has stopped.
pub const LOAD_ENDS: &str = "load_ends";
/// The kind of the aside with the `frames` of a panic, innermost first.
pub const PANIC: &str = "panic";
/// The names of the machines of a separate cluster begin with this.
pub const SIDE_MACHINE: &str = "restored";

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Verdict {
    /// All checks and expectations passed.
    Pass,
    /// An expectation or a checker failed.
    Violation {
        /// The ID of the expectation or the name of the checker.
        what: String,
        /// The simulated time of the failure.
        at_ns: u64,
        /// A one-sentence description.
        message: String,
        /// The last relevant events, oldest first.
        events: Vec<String>,
    },
    /// A task panicked, which also counts as a failure.
    Panic {
        /// The panic message and its source location.
        message: String,
        /// Simulated time of the last event.
        at_ns: u64,
        /// The last events, oldest first.
        events: Vec<String>,
    },
    /// The process of the run crashed, hung or could not be started.
    Error {
        /// The cause, followed by the last part of the process's output.
        message: String,
    },
}

impl Verdict {
    /// Whether the run passed.
    pub fn passed(&self) -> bool {
        *self == Verdict::Pass
    }
}

/// The input that the world receives for a run.
pub struct RunInput {
    /// The scenario, with all random settings resolved.
    pub resolved: Resolved,
    /// Named expressions to evaluate at the end of the run, for comparisons between cells.
    pub metrics: Vec<(String, Expr)>,
    /// The source of the random choices that remain after resolving the scenario.
    pub decisions: Decisions,
    /// The event log.
    pub recorder: SharedRecorder,
    /// The simulated time after which the verdict is of no use. The run may then end with a panic.
    pub time_limit: Option<Duration>,
    /// The moment at which the members' state is wanted.
    pub inspection: Option<inspection::Request>,
}

/// The result that the world returns for a run.
#[derive(Clone, Debug)]
pub struct RunEnd {
    /// The verdict.
    pub verdict: Verdict,
    /// The elapsed simulated time.
    pub simulated: Duration,
    /// The outcome of each expectation, including the default ones.
    pub outcomes: Vec<(String, Outcome)>,
    /// The values of [`RunInput::metrics`].
    pub metrics: BTreeMap<String, Value>,
    /// See [`Terms`].
    pub terms: Terms,
    /// Counters of events, failpoint visits, fsyncs and operations.
    pub counters: BTreeMap<String, u64>,
    /// The coverage points that the run reached.
    pub coverage: Vec<u32>,
}

/// Everything the command line needs from the simulated world.
#[derive(Clone, Copy)]
pub struct World {
    /// Runs one seed to completion. A panic in this function fails the run.
    pub run: fn(RunInput) -> RunEnd,
    /// The mutants that scenarios may enable.
    pub mutants: fn() -> Vec<&'static str>,
    /// The mechanisms that scenarios may switch off.
    pub switches: fn() -> Vec<&'static str>,
    /// The limits that scenarios may set.
    pub limits: fn() -> Vec<Limit>,
    /// The failpoints that scenarios may wait for, each with a one-line description.
    pub points: &'static [(&'static str, &'static str)],
    /// The counter names of all RPCs and request fields.
    pub api: fn() -> Vec<String>,
    /// Makes all later runs of this process test these programs, in place of the scenarios' clients.
    pub test_programs: fn(spec::Spec),
    /// Present in the build that can start real servers.
    pub run_real: Option<RealRunner>,
}

/// Executes one run against this server binary. It also returns the parts of the scenario that were skipped.
pub type RealRunner = fn(RunInput, PathBuf) -> (RunEnd, Vec<real_outcome::Skipped>);

/// The report of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunReport {
    /// The scenario file.
    pub file: String,
    /// The matrix cell, `name=value` separated by commas; empty without a matrix.
    pub cell: String,
    /// The seed.
    pub seed: u64,
    /// The verdict.
    pub verdict: Verdict,
    /// The elapsed simulated time.
    pub simulated_ns: u64,
    /// CPU time of the run's process.
    pub cpu_ns: u64,
    /// The peak resident memory of the run's process.
    pub memory_bytes: u64,
    /// The hashes and event count that identify the run.
    pub chain: ChainSummary,
    /// See [`RunEnd::outcomes`].
    pub outcomes: Vec<(String, wire::Outcome)>,
    /// See [`RunEnd::metrics`].
    pub metrics: BTreeMap<String, wire::Value>,
    /// See [`Terms`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub terms: Terms,
    /// See [`RunEnd::counters`].
    pub counters: BTreeMap<String, u64>,
    /// See [`RunEnd::coverage`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub coverage: Vec<u32>,
    /// The events in the requested window, as text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub window: Vec<String>,
}
