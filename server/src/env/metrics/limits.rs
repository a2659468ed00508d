//! The limits that clients can reach: how high each is, how much of it is used, and how often it was reached.

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::{Maker, as_gauge};

/// One limit.
#[derive(Clone, Debug)]
pub struct LimitMetrics {
    most: IntGauge,
    /// How much is used now.
    pub used: IntGauge,
    /// How often somebody was refused, or had to wait.
    pub reached: IntCounter,
}

impl LimitMetrics {
    /// Says how high it is.
    pub fn set(&self, most: usize) {
        self.most.set(as_gauge(most as u64));
    }
}

macro_rules! limits {
    ($($name:ident),*) => {
        /// All of them, by their labels. The flag of each is `--max-LABEL`.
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
            &make.gauges("evenkeel_limit", "How high a limit is.", &["limit"]),
            &make.gauges("evenkeel_limit_used", "How much of a limit is used.", &["limit"]),
            &make.counters("evenkeel_limit_reached_total", "Refusals and waits on account of a limit.", &["limit"]),
        )
    }
}
