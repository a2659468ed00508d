//! Applies a scenario's limits to a member's configuration.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel_scenario::Limits as Settings;
use evenkeel_types::thresholds;

/// Sets all limits that the scenario names.
pub fn set(settings: &Settings, config: &mut Config) {
    settings.iter().for_each(|(name, value)| set_one(name, value, config));
}

/// Sets one limit of the catalog.
pub fn set_one(name: &str, value: u64, config: &mut Config) {
    macro_rules! assign {
        ($($name:literal => $($field:ident).+, $usual:expr, $least:expr, $about:literal;)+) => {
            match name {
                $($name => config.$($field).+ = value as _,)+
                _ => set_other(name, value, config),
            }
        };
    }
    evenkeel_sim_base::config_limits!(assign);
}

fn set_other(name: &str, value: u64, config: &mut Config) {
    let time = Duration::from_millis(value);
    match name {
        "keep_alive_interval" => config.grpc_keepalive_interval = time,
        "keep_alive_timeout" => config.grpc_keepalive_timeout = time,
        "downgrade_check_interval" => config.downgrade_check_time = time,
        "compaction_check_interval" => config.checks.after_compaction = config.checks.after_compaction.and(Some(time)),
        "slow_request_warning" => (config.warning_apply_duration, config.warning_unary_request_duration) = (time, time),
        "read_cache" => config.read_cache_bytes = Some(value as usize),
        "backup_slice_versions" => config.backup_slice_versions = value as usize,
        "extensive_metrics" => config.extensive_metrics = 0 < value,
        _ => assert!(config.limits.set(name, value) || thresholds::set(name, value), "unknown limit {name}"),
    }
}
