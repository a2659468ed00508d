//! The default expectations, which apply to every scenario unless `opt_out` names them: the safety properties, the
//! absence of panics, and recovery after all faults have ended.

use crate::client::ClientKnobs;
use crate::cluster::Cluster;
use crate::expect::{Expect, ExpectKind};
use crate::expr::{EventFilter, Expr, parse_builtin};
use crate::time::Nanos;

/// The definition of a default expectation.
#[derive(Clone, Copy, Debug)]
pub struct DefaultExpect {
    /// The name for `opt_out`.
    pub name: &'static str,
    /// The kind: `always`, `never`, or `within` (after `quiesce`).
    pub kind: &'static str,
    /// The condition.
    pub text: &'static str,
    /// A one-line description for the reference.
    pub doc: &'static str,
    /// Whether this is a white-box check, which inspects member state that clients cannot observe.
    pub inside: bool,
}

/// The `opt_out` name that disables all white-box checks, so that only behavior visible to clients is checked.
pub const WHITE_BOX: &str = "white_box";

/// The name of the white-box check that members keep their memory limits and release all resources.
pub const RESOURCES: &str = "resources";

/// Returns the names of the default expectations, [`RESOURCES`] and [`WHITE_BOX`].
pub fn opt_outs() -> impl Iterator<Item = &'static str> {
    DEFAULTS.iter().map(|default| default.name).chain([RESOURCES, WHITE_BOX])
}

/// The names that failures print for the built-in checks, with the default expectations that report each check.
const CHECKS: &[(&str, &[&str])] = &[
    ("raft", &["leaders_per_term", "log_match", "committed_never_lost"]),
    ("watch", &["watch_ok"]),
    ("lease", &["lease_ok"]),
    ("state-hash", &["hash_agree"]),
    ("availability", &["heals"]),
    ("panic", &["no_panic"]),
    ("hash-kv", &[]),
    ("headers", &[]),
    ("read-quorum", &[]),
    ("audit", &[]),
    ("access", &[]),
    ("backup", &[]),
    ("rejections", &[]),
    ("locks", &[]),
    ("detection", &[]),
    ("inspection", &[]),
    ("recovery", &[]),
    ("protocol", &[]),
    ("roles", &[]),
    ("admission", &[]),
    ("trust", &[]),
    ("overstays", &[]),
    ("answers", &[]),
    ("cluster id", &[]),
];

/// Returns the names that `opt_out` accepts: those of [`opt_outs`], and those that failures print.
pub fn check_names() -> impl Iterator<Item = &'static str> {
    opt_outs().chain(CHECKS.iter().map(|(check, _)| *check))
}

const fn inside(name: &'static str, kind: &'static str, text: &'static str, doc: &'static str) -> DefaultExpect {
    DefaultExpect { name, kind, text, doc, inside: true }
}

const fn default(name: &'static str, kind: &'static str, text: &'static str, doc: &'static str) -> DefaultExpect {
    DefaultExpect { name, kind, text, doc, inside: false }
}

/// All default expectations, starting with the safety properties.
pub const DEFAULTS: &[DefaultExpect] = &[
    inside("leaders_per_term", "always", "leaders_per_term <= 1", "Each term has at most one leader."),
    inside(
        "log_match",
        "always",
        "log_match",
        "Raft logs that have an entry with the same index and term are identical up to that entry.",
    ),
    inside("committed_never_lost", "always", "committed_never_lost", "Committed entries are never lost."),
    default("linearizable", "always", "linearizable(kv)", "The history of client operations is linearizable."),
    default("watch_ok", "always", "watch_ok", "Watches never skip, repeat or reorder events."),
    default("lease_ok", "always", "lease_ok", "Leases expire neither early nor late."),
    inside("hash_agree", "always", "hash_agree", "Members have the same state at the same applied index."),
    inside("ledger", "always", "ledger", "Nothing is acknowledged before it is durable."),
    default("no_panic", "never", "panic", "No member panics."),
    inside(
        "converged",
        "within",
        "converged",
        "After `quiesce`, all members converge to the same state. This deadline and that of `heals` move by the disk time of the WAL \
         segments that a member begins while it catches up.",
    ),
    default(
        "heals",
        "within",
        "all(served)",
        "After `quiesce`, every client can complete writes and linearizable reads. A group with a `user` needs only one \
         successful operation, because its permissions may deny the others.",
    ),
];

/// The number of election timeouts that a cluster may take to recover after the last fault.
const ELECTIONS_TO_HEAL: f64 = 10.0;
/// The minimum additional time allowed for a write and a read.
const OPERATION: Nanos = Nanos::from_secs(2);
/// Clients with a low request rate are instead allowed the time for this many requests, because one or two attempts may
/// fail.
const CALLS: f64 = 4.0;
/// The longest pause between two requests of a client, as a multiple of its mean pause.
const PAUSES: f64 = 1.5;
/// The upper bound on the time allowed for slow clients.
const CALLS_MAX: Nanos = Nanos::from_secs(600);

/// Returns the time after `quiesce` within which the cluster must recover. `calls` is the time that the slowest clients
/// need for a few requests.
pub fn heal_time(cluster: &Cluster, calls: Nanos) -> Nanos {
    cluster.tick.times(cluster.election_ticks as f64 * ELECTIONS_TO_HEAL) + OPERATION.max(calls)
}

/// Returns the time that the slowest group with a random workload needs for a few requests, or `None` if no group has a
/// random workload.
pub fn slowest_calls<'a>(groups: impl IntoIterator<Item = &'a ClientKnobs>) -> Option<Nanos> {
    let drawing = groups.into_iter().filter(|knobs| knobs.ops.0.is_empty());
    let seconds = drawing.map(|knobs| calls_seconds(knobs.count as f64, knobs.rate)).max_by(f64::total_cmp)?;
    Some(Nanos::from_secs(1).times(seconds))
}

/// Returns the seconds that a group of `count` clients needs for a few requests from each client, at a total of `rate`
/// requests per second.
pub fn calls_seconds(count: f64, rate: f64) -> f64 {
    ((CALLS + PAUSES * count) / rate).min(CALLS_MAX.as_secs_f64())
}

/// Returns the default expectations that `opt_out` does not disable. `heals` applies only if `calls` is set.
pub fn expects(cluster: &Cluster, opt_out: &[String], calls: Option<Nanos>) -> Vec<Expect> {
    let wanted = |default: &&DefaultExpect| {
        let reports = |name: &str| CHECKS.iter().any(|(check, by)| *check == name && by.contains(&default.name));
        let out = |name: &String| name == default.name || reports(name) || (name == WHITE_BOX && default.inside);
        !opt_out.iter().any(out) && (calls.is_some() || default.name != "heals")
    };
    DEFAULTS.iter().filter(wanted).map(|default| expect(default, cluster, calls)).collect()
}

fn expect(default: &DefaultExpect, cluster: &Cluster, calls: Option<Nanos>) -> Expect {
    let condition: Expr = parse_builtin(default.text);
    let kind = match default.kind {
        "always" => ExpectKind::Always(condition),
        "never" => ExpectKind::Never(condition),
        "within" => ExpectKind::Within {
            within: heal_time(cluster, calls.unwrap_or(Nanos::ZERO)),
            after: EventFilter::named("quiesce"),
            that: condition,
        },
        kind => unreachable!("no default expectation is of kind {kind}"),
    };
    Expect { id: default.name.to_owned(), kind }
}
