//! The registry of the probes, events and functions that expressions can use. An unknown name is a load error, which
//! suggests the closest valid name.
//!
//! A *probe* has a value at each moment. An *event* occurs at particular moments. Used as a condition, an event is true
//! once it has occurred (within the window, if there is one). Some names are both: the probe `leader` is the current
//! leader, and the event `leader` is the election of one. A probe of members or clients that has no arguments returns a
//! list with a value for each of them, as in `all(release == '3.5')`.

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// True or false.
    Bool,
    /// A number.
    Number,
    /// A duration.
    Duration,
    /// A string.
    Text,
}

impl Kind {
    /// Returns the type's name for error messages and the reference.
    pub fn words(self) -> &'static str {
        match self {
            Kind::Bool => "true or false",
            Kind::Number => "a number",
            Kind::Duration => "a duration",
            Kind::Text => "a string",
        }
    }
}

/// The type of a probe's argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgKind {
    /// A member selector. The default is all members.
    Nodes,
    /// The ID of a client group, or `all`, which is the default.
    Clients,
    /// One of these keywords. The argument is optional.
    Word(&'static [&'static str]),
    /// One of these keywords. The argument is required.
    NeededWord(&'static [&'static str]),
}

/// The definition of a probe.
#[derive(Clone, Copy, Debug)]
pub struct ProbeDoc {
    /// The name used in expressions.
    pub name: &'static str,
    /// The positional arguments.
    pub args: &'static [ArgKind],
    /// The properties that can be tested by name, as in `leader(release: '3.6')`.
    pub tests: &'static [(&'static str, Kind)],
    /// The type of the result for one member or client group.
    pub kind: Kind,
    /// The strings that the probe can return. Empty if they are not a fixed set.
    pub values: &'static [&'static str],
    /// Whether the probe aggregates over time, so that `in A..B` can restrict it to a window.
    pub windowed: bool,
    /// A one-line description for the reference.
    pub doc: &'static str,
}

/// The definition of an event.
#[derive(Clone, Copy, Debug)]
pub struct EventDoc {
    /// The name used in expressions.
    pub name: &'static str,
    /// Whether the event occurs on a particular member, as in `step_down(leader)` or `fp(point) on n2`.
    pub at_node: bool,
    /// The property that an unnamed argument tests: `swapped(1)` means `swapped(n: 1)`.
    pub positional: Option<(&'static str, Kind)>,
    /// The properties that can be tested by name.
    pub tests: &'static [(&'static str, Kind)],
    /// The event for which this name is an alias.
    pub alias_of: Option<&'static str>,
    /// Whether the event belongs to a step, as in `down.swapped(1)`.
    pub of_step: bool,
    /// Whether the event has a duration, so that it can follow `during` or `while`.
    pub lasts: bool,
    /// A one-line description for the reference.
    pub doc: &'static str,
}

/// A function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// True for every element.
    All,
    /// True for at least one element.
    Any,
    /// The smallest element.
    Min,
    /// The largest element.
    Max,
    /// The average.
    Mean,
    /// The median.
    P50,
    /// The 99th percentile.
    P99,
    /// The sum.
    Sum,
    /// True unless the value has decreased since the previous observation.
    Monotone,
    /// The number of occurrences of an event, or the number of true elements.
    Count,
    /// The time from the first `from` event (or the start of the run) to the next matching event.
    TimeTo,
}

/// All functions, with their names and one-line descriptions.
pub const FUNCTIONS: &[(&str, Function, &str)] = &[
    ("all", Function::All, "Whether every element of a list is true."),
    ("any", Function::Any, "Whether at least one element of a list is true."),
    ("min", Function::Min, "The minimum of a list, or over the runs of a cell."),
    ("max", Function::Max, "The maximum of a list, or over the runs of a cell."),
    ("mean", Function::Mean, "The mean of a list, or over the runs of a cell."),
    ("p50", Function::P50, "The median of a list, or over the runs of a cell."),
    ("p99", Function::P99, "The 99th percentile of a list, or over the runs of a cell."),
    ("sum", Function::Sum, "The sum of a list, or over the runs of a cell."),
    ("monotone", Function::Monotone, "True unless the value has decreased since it was last evaluated."),
    ("count", Function::Count, "The number of occurrences of an event, or of true elements in a list."),
    (
        "time_to",
        Function::TimeTo,
        "The time from the first `from` event (by default, the start of the run) to the next matching event.",
    ),
];

const fn probe(
    name: &'static str,
    args: &'static [ArgKind],
    kind: Kind,
    windowed: bool,
    doc: &'static str,
) -> ProbeDoc {
    ProbeDoc { name, args, tests: &[], kind, values: &[], windowed, doc }
}

const NODE: &[ArgKind] = &[ArgKind::Nodes];
const CLIENT: &[ArgKind] = &[ArgKind::Clients];
const PERCENTILES: &[&str] = &["p50", "p90", "p99", "max"];
const ROLES: &[&str] = &["leader", "follower", "candidate", "pre_candidate", "learner"];
const BRANCHES: &[&str] = &["then", "else"];
const MESSAGE_TYPES: &[&str] =
    &["raft.vote", "raft.heartbeat", "raft.append", "raft.read", "raft.propose", "raft.snapshot", "peer.rpc"];
const RELEASES: &[&str] = &["3.5", "3.6", "3.7"];
/// The error kinds that `errors` can be compared with. The probe reports the last two as `unavailable`; they are listed
/// so that files that use them remain valid.
const ERRORS: &[&str] = &[
    "timeout",
    "unavailable",
    "leader_changed",
    "cancelled",
    "overloaded",
    "no_space",
    "invalid",
    "not_allowed",
    "other",
    "connection_reset",
    "stopped",
];

/// The probes.
pub const PROBES: &[ProbeDoc] = &[
    ProbeDoc {
        tests: &[("release", Kind::Text)],
        ..probe(
            "leader",
            &[],
            Kind::Text,
            false,
            "The leader of the highest term, such as 'n2'. As a condition, it is false if there is no leader.",
        )
    },
    probe(
        "who",
        NODE,
        Kind::Text,
        false,
        "A member's name, such as 'n2'. A name from `bind`, used on its own, has the same value.",
    ),
    probe("term", NODE, Kind::Number, false, "A member's current Raft term."),
    ProbeDoc { values: ROLES, ..probe("role", NODE, Kind::Text, false, "A member's Raft role.") },
    probe("commit", NODE, Kind::Number, false, "A member's commit index."),
    probe("applied", NODE, Kind::Number, false, "A member's applied index."),
    probe("revision", NODE, Kind::Number, false, "A member's store revision."),
    ProbeDoc {
        values: RELEASES,
        ..probe("release", NODE, Kind::Text, false, "The etcd release that a member behaves as.")
    },
    ProbeDoc {
        values: RELEASES,
        ..probe("storage_version", NODE, Kind::Text, false, "A member's storage schema version.")
    },
    ProbeDoc { values: RELEASES, ..probe("cluster_version", &[], Kind::Text, false, "The cluster version.") },
    probe("downgrade.enabled", &[], Kind::Bool, false, "Whether a downgrade is in progress."),
    probe(
        "progress",
        CLIENT,
        Kind::Bool,
        true,
        "Whether an operation of a client has succeeded. In a `that` condition, only operations since the `after` \
         event count.",
    ),
    probe(
        "served",
        CLIENT,
        Kind::Bool,
        true,
        "Whether both a write and a linearizable read of a client have succeeded, if its workload includes them. In \
         a `that` condition, only operations since the `after` event count. Once a `users` step has begun, a group with \
         a `user` needs operations that succeed after that step has enabled authentication.",
    ),
    probe("stall", CLIENT, Kind::Duration, true, "The longest time so far without a successful operation."),
    probe(
        "watch_stall",
        CLIENT,
        Kind::Duration,
        false,
        "The longest time so far that a watch waited for an event that was due to it, even across a resumption.",
    ),
    probe(
        "max_unavail",
        CLIENT,
        Kind::Duration,
        true,
        "The longest time without a successful operation (the same as `stall`).",
    ),
    probe(
        "latency",
        &[ArgKind::Clients, ArgKind::NeededWord(PERCENTILES)],
        Kind::Duration,
        true,
        "A latency percentile of successful operations: `p50`, `p90`, `p99` or `max`.",
    ),
    ProbeDoc {
        values: ERRORS,
        ..probe(
            "errors",
            CLIENT,
            Kind::Text,
            true,
            "The kinds of errors that a client received. A rejection caused by the stored data, such as a compacted \
             revision, is not counted as an error.",
        )
    },
    probe("reads", CLIENT, Kind::Number, true, "The number of successful reads."),
    probe("writes", CLIENT, Kind::Number, true, "The number of successful writes."),
    probe("acks", CLIENT, Kind::Number, true, "The number of successful operations."),
    probe("wal_appends", NODE, Kind::Number, true, "The number of entries that a member appended to its WAL."),
    probe("fsyncs", NODE, Kind::Number, true, "The number of fsync calls on a member's disk."),
    probe(
        "metrics.problems",
        NODE,
        Kind::Number,
        false,
        "The sum of a running member's counters of failed proposals, heartbeats, read indexes and logins, of slow applies \
         and read indexes, of repairs, and of reached limits. A restart resets it.",
    ),
    probe("log_entries", NODE, Kind::Number, false, "The peak number of Raft log entries in a member's memory."),
    probe("log_bytes", NODE, Kind::Number, false, "The peak payload size of the Raft log in a member's memory."),
    probe("disk_bytes", NODE, Kind::Number, false, "The total size of the files on a member's disk."),
    probe("snapshots_sent", &[], Kind::Number, true, "The number of Raft snapshots sent to lagging members."),
    probe("snapshots_installed", &[], Kind::Number, true, "The number of Raft snapshots that members installed."),
    probe("restarts", &[], Kind::Number, true, "The number of member restarts."),
    probe("leaders_per_term", &[], Kind::Number, false, "The largest number of leaders in any one term."),
    probe(
        "log_match",
        &[],
        Kind::Bool,
        false,
        "Raft's Log Matching property: logs that have an entry with the same index and term are identical up to that \
         entry.",
    ),
    probe(
        "committed_never_lost",
        &[],
        Kind::Bool,
        false,
        "Raft's Leader Completeness property: every committed entry is in the log of every later leader.",
    ),
    probe(
        "linearizable",
        &[ArgKind::Word(&["kv"])],
        Kind::Bool,
        false,
        "Whether the history of client operations so far is linearizable.",
    ),
    probe("watch_ok", &[], Kind::Bool, false, "Whether all watch guarantees have held so far."),
    probe("lease_ok", &[], Kind::Bool, false, "Whether no lease has expired too early or too late."),
    probe(
        "hash_agree",
        &[ArgKind::Word(&["index", "revision"])],
        Kind::Bool,
        false,
        "Whether members have the same state hash at the same index (or revision).",
    ),
    probe("ledger", &[], Kind::Bool, false, "The durability check: nothing was acknowledged before it was durable."),
    probe(
        "converged",
        &[],
        Kind::Bool,
        false,
        "Whether all members are up and have the same term, commit index, applied index and state. Under load, it is \
         enough that they have a leader, are in the same term, and have applied everything that was committed at the \
         previous check.",
    ),
];

const fn event(name: &'static str, at_node: bool, doc: &'static str) -> EventDoc {
    EventDoc { name, at_node, positional: None, tests: &[], alias_of: None, of_step: false, lasts: false, doc }
}

/// The name of the event that occurs when a member reaches a failpoint.
pub const POINT: &str = "fp";

/// The events. Each action name and each step ID is also an event, which occurs when the step fires or, for a
/// long-running step, when it finishes.
pub const EVENTS: &[EventDoc] = &[
    EventDoc {
        tests: &[("release", Kind::Text), ("term", Kind::Number)],
        ..event("elected", true, "A member became the leader.")
    },
    EventDoc {
        alias_of: Some("elected"),
        tests: &[("release", Kind::Text), ("term", Kind::Number)],
        ..event("leader", true, "An alias of `elected`.")
    },
    event("step_down", true, "A leader stepped down."),
    EventDoc {
        tests: &[("from", Kind::Text), ("to", Kind::Text)],
        ..event(
            "snapshot",
            true,
            "A member installed a Raft snapshot. The properties `from` and `to` are the releases of the sender and \
             the receiver.",
        )
    },
    event("snapshot_begin", true, "A leader started or restarted sending a Raft snapshot."),
    event("heal", false, "A step's fault ended."),
    event("boot", true, "A member started."),
    event("fault.power_loss", true, "A member lost power."),
    event("fault.corrupt_tail", true, "The newest write of a member's WAL was corrupted."),
    event("wal.tail_dropped", true, "A member discarded the last batch of its WAL, which it may have acknowledged."),
    event("fault.kill", true, "A member was killed."),
    event("panic", true, "A member panicked."),
    EventDoc { tests: &[("code", Kind::Number)], ..event("exit", true, "A member exited on its own.") },
    event(
        "unexplained_exit",
        true,
        "A member exited with an error, although its disk had not failed, and it was not turned away while joining or during a fault at \
         its first start.",
    ),
    event("previous_build", true, "A member started with the previous release of Evenkeel. See `build`."),
    event("login", true, "A user logged in."),
    event("denied", false, "A user was denied permission for an operation."),
    event("lock_acquired", false, "A client acquired a lock or won an election."),
    event("session_lost", false, "The client library reported that a session's lease may have expired."),
    event("alarm", true, "A member applied a NOSPACE alarm."),
    event("fault.corrupt", true, "A `corrupt` step changed a member's data."),
    event("corruption_detected", true, "A member found data to be corrupt."),
    event("rolled_back", false, "The whole cluster was restored to an earlier state."),
    event("lease_expired", false, "A lease expired."),
    event("repaired", true, "A member repaired its corrupt data from other members, and the repair is durable."),
    event("state_repaired", true, "A member replaced its corrupt state with the leader's state."),
    event("auto_compaction", true, "A leader started an automatic compaction."),
    event("watch_resumed", false, "An interrupted watch was resumed where it had stopped."),
    event("watch_compacted", false, "A watch was notified that its next revision had been compacted."),
    event("watch_cancelled", false, "The server cancelled a watch, for any reason."),
    EventDoc {
        positional: Some(("branch", Kind::Text)),
        ..event(
            "txn",
            false,
            "A client received a transaction response. The argument is the branch that ran: `then` or `else`.",
        )
    },
    EventDoc {
        positional: Some(("type", Kind::Text)),
        ..event(
            "net.sent",
            true,
            "A member sent a request or a response to a peer, even if it was lost. The argument is a message type as in \
             `match`, such as 'raft.vote' or 'peer.rpc'.",
        )
    },
    event("log.warning", true, "A member logged a warning or an error."),
    event("watch_fragment", false, "A watch stream received its first fragmented response."),
    event("checkpoint", true, "A member wrote a checkpoint."),
    event("downgrade.enabled", false, "A downgrade was enabled."),
    EventDoc {
        lasts: true,
        ..event("storage.migrate", true, "A storage schema migration. The event lasts until the migration ends.")
    },
    EventDoc { of_step: true, ..event("done", false, "The cluster carried out the step's request.") },
    EventDoc {
        positional: Some(("reason", Kind::Text)),
        of_step: true,
        ..event("refused", false, "The cluster rejected the step's request. The argument is the error.")
    },
    EventDoc {
        positional: Some(("point", Kind::Text)),
        ..event(POINT, true, "A member reached the given failpoint (see `cargo sim failpoints`).")
    },
    EventDoc {
        positional: Some(("n", Kind::Number)),
        of_step: true,
        ..event("swapped", true, "The n-th member of a `roll` is running its new release.")
    },
];

/// Looks up a probe by name.
pub fn find_probe(name: &str) -> Option<&'static ProbeDoc> {
    PROBES.iter().find(|probe| probe.name == name)
}

/// Returns the strings that a property of an event or probe can have. The result is empty if they are not a fixed set.
pub fn property_values(name: &str) -> &'static [&'static str] {
    match name {
        "release" | "from" | "to" => RELEASES,
        "branch" => BRANCHES,
        "type" => MESSAGE_TYPES,
        _ => &[],
    }
}

/// Looks up an event by name. Action names and step IDs are not included.
pub fn find_event(name: &str) -> Option<&'static EventDoc> {
    EVENTS.iter().find(|event| event.name == name)
}

/// Looks up a function by name.
pub fn find_function(name: &str) -> Option<Function> {
    FUNCTIONS.iter().find(|(function, ..)| *function == name).map(|(_, function, _)| *function)
}

impl Function {
    /// The name used in expressions.
    pub fn name(self) -> &'static str {
        FUNCTIONS.iter().find(|(_, function, _)| *function == self).expect("every function is listed").0
    }
}
