//! Process metrics from the operating system, and the number of client connections.

use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;

use super::Metrics;
use crate::env::real::files;

/// The standard `process_…` metrics, and the file descriptor metrics again under etcd's names.
struct Process {
    usual: ProcessCollector,
    again: [(&'static str, IntGauge); 2],
}

impl Metrics {
    /// Registers the process metrics.
    pub fn show_process(&self) {
        let gauge = |name, help| IntGauge::new(name, help).expect("the names are constants");
        let again = [
            ("process_open_fds", gauge("os_fd_used", "File descriptors that this process has open.")),
            ("process_max_fds", gauge("os_fd_limit", "File descriptors that this process may have open at once.")),
        ];
        self.register(Box::new(Process { usual: ProcessCollector::for_self(), again }));
        let counted = self.limits.client_connections.clone();
        self.before_each_scrape(move || counted.set_client_usage(&files::of_this_process().client_usage()));
    }
}

impl super::limits::LimitMetrics {
    pub(crate) fn set_client_usage(&self, usage: &files::ClientUsage) {
        self.set(usage.limit);
        self.used.set(usage.used as i64);
        self.reached.inc_by(usage.waits.saturating_sub(self.reached.get()));
    }
}

impl Collector for Process {
    fn desc(&self) -> Vec<&Desc> {
        self.again.iter().flat_map(|(_, gauge)| gauge.desc()).chain(self.usual.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.usual.collect();
        for (usual, gauge) in &self.again {
            let found =
                families.iter().find(|family| family.name() == *usual).and_then(|family| family.get_metric().first());
            gauge.set(found.map_or(0, |metric| metric.get_gauge().get_value() as i64));
            families.extend(gauge.collect());
        }
        families
    }
}
