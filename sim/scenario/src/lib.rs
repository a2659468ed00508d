//! The scenario language: parses and validates the TOML files that describe simulation tests, and resolves them to
//! single runs.
//!
//! A file that `Scenario::parse` accepts can be resolved for every matrix cell and seed without an error. Errors in a
//! rejected file give the file name, line, column and closest valid name. Resolving picks a value for every range and
//! choice from labelled random decisions, so a seed yields the same values in every cell. A resolved run prints as a
//! valid scenario of exactly that run. Expressions are checked against a registry of probes and events, and are
//! evaluated through the `Probes` trait, which the simulator implements.
//!
//! `tree` parses the TOML text, `paths` puts the matrix's values in place, and `flags` translates the server's flag names. `read`, `field` and `section` check the
//! keys and types and produce a `Scenario`. `unread` finds its inputs that have no effect, and `resolve` turns it into
//! a `Resolved` run. The simulator executes the run, uses a `Monitor` to check each expectation as the run proceeds,
//! and uses `campaign` to evaluate expectations over all runs.
//!
//! The crate does not use an async runtime, a clock, a source of entropy or the file system. The caller supplies the
//! text and the seed.

mod builds;
pub mod campaign;
pub mod client;
pub mod cluster;
pub mod decision;
pub mod defaults;
pub mod expect;
pub mod expr;
mod field;
mod flags;
pub mod limits;
pub mod matrix;
pub mod monitor;
pub mod ops;
mod paths;
pub mod permissions;
mod problem;
mod read;
pub mod reference;
pub mod registry;
pub mod renamed;
mod resolve;
mod scalar;
mod scenario;
pub mod schema;
mod section;
mod select;
pub mod sites;
pub mod stats;
pub mod step;
pub mod swarm;
mod time;
mod tree;
mod unread;
mod value;
pub mod verb;

#[doc(hidden)]
pub use campaign::Judgement;
pub use campaign::{ExpectationVerdict, RunSummary, judge};
pub use client::{Client, KeyShape, Mix, Operation};
#[doc(hidden)]
pub use cluster::Plant;
#[doc(hidden)]
pub use cluster::Planted;
pub use cluster::{Cluster, MutantList, MutantSelection, Release};
pub use decision::{Decisions, Label};
pub use defaults::WHITE_BOX;
pub use expect::{Expect, ExpectKind};
pub use expr::eval::{EvalError, Occurrence, Probes};
pub use expr::{Event, EventFilter, Expr, ProbeCall, Window};
pub use field::{Bytes, Scalar, Setting, Share, Spread, Word, quote};
pub use limits::Limits;
pub use matrix::{Cell, ParamValue};
#[doc(hidden)]
pub use monitor::Watch;
pub use monitor::{Monitor, Outcome, Violation, WhenTrigger};
pub use paths::{split_list, with_overrides};
pub use problem::{Problem, nearest};
pub use resolve::{Resolved, RunLength};
pub use scenario::{Scenario, Seeds, VERSION};
pub use section::KeyDoc;
pub use select::{Bound, Link, MessageKind, Messages, Selector};
pub use step::{Repeat, Step, Trigger};
pub use swarm::{FaultFamily, Swarm};
pub use time::Nanos;
pub use value::Value;
pub use verb::Action;
