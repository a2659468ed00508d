//! The values that `--table`, `--floods`, `--phases` and `--memory-pressure` accept.

use clap::ValueEnum;
use clap::builder::PossibleValuesParser;
use evenkeel_raw_client::frames::Flood;
use evenkeel_raw_client::matrix::MATRIX;
use evenkeel_raw_client::misbehavior::{MISBEHAVIORS, Misbehavior};

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Part {
    /// Requests, watches and memory on one member
    Small,
    /// Puts, gets and memory on three members
    Three,
    /// Memory, ranges, restart, backup and restore of a large store
    Large,
    /// A full range, puts, ranges of scattered values and a compaction in a large store; takes several minutes
    Compaction,
    /// Gets and puts through the JSON gateway of one member
    Gateway,
    /// Watch events through the gRPC proxy
    Proxy,
    /// Ranges, a Kubernetes-like mix, memory and a new member, with values that were written in random order
    Objects,
    /// The rows of `objects` that need three members.
    #[value(skip)]
    ObjectsOnThree,
    /// The rows of `objects` with 600-byte values.
    #[value(skip)]
    SmallObjects,
    /// The largest Kubernetes cluster that three members with mutual TLS and an aged store hold; has one round and takes hours
    Nodes,
}

impl Part {
    /// Returns whether the part has its own generated section, which can be written without the default parts.
    pub fn is_kubernetes(self) -> bool {
        matches!(self, Part::Objects | Part::Nodes)
    }

    /// Returns the size of each cluster that the part needs, and what runs on it.
    pub fn steps(self) -> Vec<(usize, Part)> {
        match self {
            Part::Three => vec![(3, self)],
            Part::Objects => vec![(1, self), (1, Part::SmallObjects), (3, Part::ObjectsOnThree)],
            Part::Nodes => Vec::new(),
            _ => vec![(1, self)],
        }
    }
}

pub fn has_default_parts(parts: &[Part]) -> bool {
    [Part::Small, Part::Three, Part::Large].iter().all(|part| parts.contains(part))
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Phase {
    Keys,
    Watchers,
    Streams,
    Leases,
}

#[derive(Clone, Copy)]
pub enum PressureKind {
    Misbehavior(Misbehavior),
    Flood(Flood),
}

/// A client that is slow, but never pauses.
#[derive(Clone, Copy)]
pub struct SlowClient {
    /// It uses gRPC instead of JSON over HTTP/1.
    pub is_grpc: bool,
    /// It sends a large request instead of reading a large response.
    pub uploads: bool,
}

/// The rows of the matrix in which no client misbehaves.
pub const SLOW_CLIENTS: [(&str, SlowClient); 4] = [
    ("grpc-slow-reader", SlowClient { is_grpc: true, uploads: false }),
    ("grpc-slow-upload", SlowClient { is_grpc: true, uploads: true }),
    ("http1-slow-reader", SlowClient { is_grpc: false, uploads: false }),
    ("http1-slow-upload", SlowClient { is_grpc: false, uploads: true }),
];

/// The name that selects every case of [`MATRIX`] and [`SLOW_CLIENTS`].
pub const WHOLE_MATRIX: &str = "matrix";

const FLOODS: [(&str, Flood); 5] = [
    ("resets", Flood::Resets),
    ("continuations", Flood::Continuations),
    ("pings", Flood::Pings),
    ("settings", Flood::Settings),
    ("empty-frames", Flood::EmptyFrames),
];

/// Returns the name of each case of `--memory-pressure` and the kinds of connections that it uses.
pub fn pressure_cases() -> Vec<(&'static str, Vec<PressureKind>)> {
    let requests = MISBEHAVIORS.map(|(name, misbehavior)| (name, PressureKind::Misbehavior(misbehavior)));
    let kinds =
        Vec::from_iter(requests.into_iter().chain(FLOODS.map(|(name, flood)| (name, PressureKind::Flood(flood)))));
    let mixed = ("mixed", kinds.iter().map(|&(_, kind)| kind).collect());
    kinds.into_iter().map(|(name, kind)| (name, vec![kind])).chain([mixed, ("idle", Vec::new())]).collect()
}

/// Returns the case of `--memory-pressure` that a kind of `--floods` stands for.
pub fn flood_case(kind: &str) -> Result<String, &'static str> {
    Ok(String::from(match kind {
        "idle" | "quiet" => "idle",
        "zero-window" | "shut-windows" | "unread-ranges" | "unread-lists" => "lists",
        "unread-watches" => "watches",
        _ if FLOODS.iter().any(|(name, _)| *name == kind) => kind,
        _ => return Err("there is no such kind; see --memory-pressure"),
    }))
}

pub fn pressure_case_names() -> PossibleValuesParser {
    let matrix =
        MATRIX.into_iter().map(|(name, ..)| name).chain(SLOW_CLIENTS.map(|(name, _)| name)).chain([WHOLE_MATRIX]);
    PossibleValuesParser::new(pressure_cases().into_iter().map(|(name, _)| name).chain(matrix))
}
