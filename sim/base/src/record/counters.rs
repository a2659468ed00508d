//! The names of the counters that mean the same in simulated and real runs.

/// The number of acknowledged operations.
pub const OPERATIONS: &str = "operations";
/// The number of elections won, including the first one.
pub const ELECTIONS: &str = "figure elections";
/// The number of terms that began after that of the first leader, whether or not they got a leader.
pub const NEW_TERMS: &str = "figure new terms";
/// The number of calls that timed out or failed with an error, after the cluster's first successful response.
pub const FAILED_CALLS: &str = "figure failed calls";
/// The number of graceful leader changes, and their mean duration in microseconds.
pub const HANDOVERS: (&str, &str) = ("figure hand-overs", "figure hand-over us");
/// The number of leader failures, and the mean time until a new leader was elected, in microseconds.
pub const FAILOVERS: (&str, &str) = ("figure failovers", "figure failover us");
/// The number of leader failures that were followed by an acknowledged write, and the mean time from the failure to
/// that write, in microseconds.
pub const FAILOVERS_WRITE: (&str, &str) = ("figure failovers to write", "figure failover to write us");
/// The longest time without an acknowledged write from any client, in microseconds.
pub const UNWRITTEN: &str = "figure unwritten us";
/// The longest time between two acknowledged operations of any group of clients, in microseconds.
pub const UNAVAILABLE: &str = "figure unavailable us";
/// Latencies of acknowledged operations, in microseconds: the median, and the 99th percentile.
pub const LATENCIES: (&str, &str) = ("figure latency p50 us", "figure latency p99 us");

/// The prefix of the counter, with the value 1, of each feature that a run's scenario has.
pub const FEATURE: &str = "feature ";
/// The prefix of the counters of a rule's observations. The rule's name follows, and for those that were excused also
/// [`EXCUSED_BY`] and the cause.
pub const RULE: &str = "rule ";
/// See [`RULE`].
pub const EXCUSED_BY: &str = " excused by ";

/// Returns the name of a counter for one client group. A run with several groups has these counters for [`UNWRITTEN`],
/// [`FAILED_CALLS`] and [`LATENCIES`].
pub fn of_group(counter: &str, group: &str) -> String {
    format!("{counter} of {group}")
}
