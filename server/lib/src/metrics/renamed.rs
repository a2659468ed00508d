//! The metrics that have been renamed. Each is also exported under its old name, for existing dashboards and alerts.

use prometheus::proto::MetricFamily;

/// The old and the current name of each metric.
const RENAMED: [(&str, &str); 3] = [
    ("evenkeel_damaged", "evenkeel_data_corrupt"),
    ("evenkeel_log_disk_bytes", "evenkeel_wal_disk_bytes"),
    ("evenkeel_log_full", "evenkeel_wal_full"),
];

/// Adds a copy of each renamed family under its old name.
pub(super) fn with_old_names(mut families: Vec<MetricFamily>) -> Vec<MetricFamily> {
    for (old, current) in RENAMED {
        if let Some(mut copy) = families.iter().find(|family| family.name() == current).cloned() {
            copy.set_name(old.to_owned());
            copy.set_help(format!("Deprecated: the old name of {current}."));
            families.push(copy);
        }
    }
    families.sort_by(|one, other| one.name().cmp(other.name()));
    families
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_renamed_metric_has_the_same_value_under_both_names() {
        let metrics = Metrics::new();
        metrics.damaged.set(1);
        metrics.log_disk_bytes.set(2);
        metrics.log_full.set(3);
        let families = with_old_names(metrics.registry.gather());
        let text = prometheus::TextEncoder::new().encode_to_string(&families).unwrap();
        for ((old, current), value) in RENAMED.into_iter().zip(1..) {
            for line in [
                format!("{current} {value}"),
                format!("{old} {value}"),
                format!("# HELP {old} Deprecated: the old name of {current}."),
            ] {
                assert!(text.lines().any(|found| found == line), "{line} is missing from {text}");
            }
        }
    }
}
