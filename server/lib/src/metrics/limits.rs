//! Metrics for the limits that clients can reach: each limit's value, its current usage, and how often it was reached.

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::{Maker, as_gauge};

/// The measured memory cost of a watcher.
pub(crate) const WATCHER_BYTES: usize = 500;
/// The measured memory cost of a watch stream without its watchers.
pub(crate) const WATCH_STREAM_BYTES: usize = 3_500;

/// One limit.
#[derive(Clone, Debug)]
pub struct LimitMetrics {
    most: IntGauge,
    /// How much is used now.
    pub used: IntGauge,
    /// How often a request was rejected or had to wait.
    pub reached: IntCounter,
}

impl LimitMetrics {
    /// Sets the value of the limit.
    pub fn set(&self, most: usize) {
        self.most.set(as_gauge(most as u64));
    }

    /// Raises the value of the limit, or lowers it if `by` is negative.
    pub(crate) fn raise(&self, by: i64) {
        self.most.add(by);
    }
}

macro_rules! limits {
    ($($name:ident),*) => {
        /// The metrics of all limits. Each field name is a label value, and the limit's flag is `--max-` followed by
        /// that name with hyphens.
        #[derive(Clone, Debug)]
        #[allow(missing_docs)]
        pub struct Limits { $(pub $name: LimitMetrics,)* }

        impl Limits {
            fn of(most: &IntGaugeVec, used: &IntGaugeVec, reached: &IntCounterVec) -> Limits {
                let one = |name| LimitMetrics {
                    most: most.with_label_values(&[name]),
                    used: used.with_label_values(&[name]),
                    reached: reached.with_label_values(&[name]),
                };
                Limits { $($name: one(stringify!($name)),)* }
            }
        }
    };
}

limits!(
    watchers,
    watchers_per_stream,
    watch_streams,
    leases,
    long_reads,
    client_connections,
    calls_in_flight,
    calls_per_connection,
    bytes_in_flight,
    bytes_per_connection,
    apply_backlog,
    waiting_reads
);

impl Limits {
    pub(super) fn new(make: &Maker<'_>) -> Limits {
        Limits::of(
            &make.gauges("evenkeel_limit", "The configured value of each limit.", &["limit"]),
            &make.gauges("evenkeel_limit_used", "The current usage of each limit.", &["limit"]),
            &make.counters(
                "evenkeel_limit_reached_total",
                "The total number of times that a request was rejected or had to wait because of each limit.",
                &["limit"],
            ),
        )
    }
}
